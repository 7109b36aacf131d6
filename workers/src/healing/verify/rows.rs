//! Checks the rows that are not part of a version: orphaned rows, usage totals, the change log and
//! queues. Each page is one snapshot of the metadata, so no recheck is needed.

use holdfast_erasure::MemoryUse;
use holdfast_metadata::events::CHANGE_LOG_BOUNDS;
use holdfast_metadata::model::BucketId;
use holdfast_metadata::repair::audit::{ChangeAudit, OwnerName, Totals, UsageAudit};
use holdfast_model::verification::{AffectedObject, Invariant};

use super::progress::Phase;
use super::{Run, VerifyError, affected};

/// Number of versions that one statement sums in a large bucket.
const SUMMED_AT_ONCE: usize = 10_000;

impl Run<'_> {
    /// Runs all row checks.
    pub(super) async fn rows(&mut self) -> Result<(), VerifyError> {
        self.watch.begin(Phase::Rows, 0);
        self.ownerless_slices().await?;
        self.ownerless_parts().await?;
        self.parts().await?;
        self.totals().await?;
        self.change_log().await
    }

    async fn ownerless_slices(&mut self) -> Result<(), VerifyError> {
        let mut after = None;
        loop {
            self.throttle_or_stop().await?;
            let metadata = &self.verifier.metadata;
            let (found, next) = metadata.audit_ownerless_slices(after, PAGE).await?;
            for (owner, blob) in found {
                let message = format!("a reference to blob {blob} has the missing owner {owner}");
                self.add_row_finding(Invariant::Rows, message, None);
            }
            match next {
                Some(_) => after = next,
                None => return Ok(()),
            }
        }
    }

    async fn ownerless_parts(&mut self) -> Result<(), VerifyError> {
        let mut after = None;
        loop {
            self.throttle_or_stop().await?;
            let metadata = &self.verifier.metadata;
            let (found, next) = metadata.audit_ownerless_parts(after, PAGE).await?;
            for owner in found {
                let message = format!("parts belong to the missing version {owner}");
                self.add_row_finding(Invariant::Rows, message, None);
            }
            match next {
                Some(_) => after = next,
                None => return Ok(()),
            }
        }
    }

    async fn parts(&mut self) -> Result<(), VerifyError> {
        let mut after = None;
        loop {
            self.throttle_or_stop().await?;
            let metadata = &self.verifier.metadata;
            let (found, next) = metadata.audit_bad_parts(after, PAGE).await?;
            for part in found {
                let state = part.state.as_deref().unwrap_or("missing");
                let message = format!(
                    "part {} of upload {}, which is {state}, has {} bytes, but its slices have \
                     {} bytes and {} gaps",
                    part.part_number,
                    part.upload.simple(),
                    part.size,
                    part.slices.bytes,
                    part.slices.gaps
                );
                self.add_row_finding(Invariant::Rows, message, None);
            }
            match next {
                Some(_) => after = next,
                None => return Ok(()),
            }
        }
    }

    /// Compares the usage counters (`told`), on which quotas rely, with the actual contents
    /// (`counted`). Both come from one snapshot, so they must match exactly.
    async fn totals(&mut self) -> Result<(), VerifyError> {
        let mut after = BucketId(i64::MIN);
        loop {
            self.throttle_or_stop().await?;
            let Some(mut usage) = self.verifier.metadata.audit_usage(after, 1).await?.pop() else {
                return Ok(());
            };
            after = usage.bucket;
            if usage.is_large && !self.count_large(&mut usage).await? {
                let reason = format!(
                    "the usage counters of bucket {} were not checked, because it is large and was \
                     written to meanwhile",
                    usage.name
                );
                self.report.skip(Invariant::Rows, &reason);
            } else if usage.told != usage.counted {
                let message = format!(
                    "the usage counters of bucket {} show {}, but it has {}",
                    usage.name,
                    describe_totals(usage.told),
                    describe_totals(usage.counted)
                );
                self.add_row_finding(Invariant::Rows, message, None);
            }
        }
    }

    /// Counts a large bucket in pages, and returns whether the count can be trusted. A write
    /// between two pages can distort the count. So a count that differs from the usage counters is
    /// trusted only if a second count agrees and the counters have not changed meanwhile.
    async fn count_large(&mut self, usage: &mut UsageAudit) -> Result<bool, VerifyError> {
        let first = self.count_in_pages(usage).await?;
        usage.counted = first;
        if first == usage.told {
            return Ok(true);
        }
        Ok(self.is_unchanged(usage).await?
            && self.count_in_pages(usage).await? == first
            && self.is_unchanged(usage).await?)
    }

    async fn count_in_pages(&mut self, usage: &UsageAudit) -> Result<Totals, VerifyError> {
        let (mut versions, mut bytes, mut next) = (0, 0, Some(Vec::new()));
        while let Some(after) = next {
            self.throttle_or_stop().await?;
            let metadata = &self.verifier.metadata;
            let page = metadata
                .audit_usage_page(usage.bucket, &after, SUMMED_AT_ONCE)
                .await?;
            (versions, bytes, next) = (versions + page.versions, bytes + page.bytes, page.next);
        }
        Ok(Totals {
            versions,
            bytes,
            ..usage.counted
        })
    }

    async fn is_unchanged(&mut self, usage: &UsageAudit) -> Result<bool, VerifyError> {
        let before = BucketId(usage.bucket.0 - 1);
        let current = self.verifier.metadata.audit_usage(before, 1).await?.pop();
        Ok(current
            .is_some_and(|current| current.bucket == usage.bucket && current.told == usage.told))
    }

    async fn change_log(&mut self) -> Result<(), VerifyError> {
        let mut after = 0;
        loop {
            self.throttle_or_stop().await?;
            let page = self.verifier.metadata.audit_changes(after, PAGE).await?;
            self.report.looked.changes += page.rows;
            for change in page.bad {
                self.report_bad_change(&change);
            }
            match page.next {
                Some(next) => after = next,
                None => return Ok(()),
            }
        }
    }

    fn report_bad_change(&mut self, change: &ChangeAudit) {
        let row = format!(
            "change log row {} records `{}` of version {} at sequence {}",
            change.number, change.kind, change.version_id, change.sequence
        );
        let object = affected_by_change(change);
        if change.is_contradicted() {
            let contradiction = match (change.version_sequence, change.head_sequence) {
                (_, Some(head)) if head < change.sequence => {
                    format!("its key's last sequence is {head}")
                }
                (version, _) => {
                    let version = version.unwrap_or(0);
                    format!("the version is still at sequence {version}")
                }
            };
            let message = format!("{row}, and {contradiction}");
            self.add_row_finding(Invariant::I12, message, Some(object.clone()));
        }
        if change.is_vanished {
            let message = format!("{row}, but the version is missing and no removal was logged");
            let invariant = match change.in_locked_bucket {
                true => Invariant::I17,
                false => Invariant::I12,
            };
            self.add_row_finding(invariant, message, Some(object.clone()));
        }
        if let Some(lock) = change.forbidden {
            let message = format!("{row}, but the removed version had {lock}");
            self.add_row_finding(Invariant::I17, message, Some(object));
        }
    }

    /// Checks the limits on the queues in the metadata, and on the memory buffers of a live
    /// process.
    pub(super) async fn limits(&mut self) -> Result<(), VerifyError> {
        let queues = self.verifier.metadata.audit_limits(CHANGE_LOG_BOUNDS, PAGE);
        for queue in queues.await? {
            let message = format!(
                "{}: {} rows, above the limit of {}",
                queue.what, queue.found, queue.limit
            );
            self.add_row_finding(Invariant::I21, message, None);
        }
        if !self.verifier.is_live {
            self.report.skip(
                Invariant::I21,
                "no server is running, so only the queues in the metadata were checked, not \
                 memory buffers",
            );
            return Ok(());
        }
        for message in exceeded_budgets(self.verifier.blobs.memory_use()) {
            self.add_row_finding(Invariant::I21, message, None);
        }
        Ok(())
    }
}

fn affected_by_change(change: &ChangeAudit) -> AffectedObject {
    affected(&OwnerName {
        bucket: None,
        key: change.key.clone(),
        version_id: Some(change.version_id.clone()),
    })
}

fn describe_totals(totals: Totals) -> String {
    format!(
        "{} versions of {} bytes and {} bytes of parts",
        totals.versions, totals.bytes, totals.part_bytes
    )
}

/// Returns a message for each memory budget that is exceeded.
fn exceeded_budgets(memory: MemoryUse) -> Vec<String> {
    [
        ("writes", memory.writes_bytes),
        ("reads", memory.reads_bytes),
    ]
    .into_iter()
    .filter(|(_, used)| *used > memory.limit_bytes)
    .map(|(operations, used)| {
        format!(
            "{operations} use {used} bytes of memory, above their limit of {}",
            memory.limit_bytes
        )
    })
    .collect()
}

/// Rows per page.
const PAGE: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceeded_memory_budgets_are_reported() {
        let memory = |writes_bytes, reads_bytes| MemoryUse {
            documents_bytes: 0,
            writes_bytes,
            reads_bytes,
            limit_bytes: 100,
        };
        assert!(exceeded_budgets(memory(100, 100)).is_empty());
        let messages = exceeded_budgets(memory(101, 0));
        assert_eq!(
            messages,
            ["writes use 101 bytes of memory, above their limit of 100"]
        );
        let messages = exceeded_budgets(memory(3, 102));
        assert_eq!(
            messages,
            ["reads use 102 bytes of memory, above their limit of 100"]
        );
    }
}
