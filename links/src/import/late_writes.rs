//! Finds objects that clients wrote to a bucket at another S3 service (the *source*) after its
//! import into this store had finished.
//!
//! Dates are not enough: AWS dates a multipart object by the start of its upload, and lists whole
//! seconds. So the import's last *pass* (a walk over the source's listing) records the versions
//! that it compares. Every version that is not in that record counts as a late write.

use std::collections::BTreeSet;

use holdfast_macros::boxed;
use holdfast_metadata::imports::{Import, ImportProblem, PassCursor, VersionDigest};
use holdfast_metadata::links::{QueuedKey, Receipt};
use holdfast_metadata::model::{BucketId, Version};
use holdfast_model::timestamp::Timestamp;
use md5::{Digest, Md5};

use super::pass::page::Page;
use super::source::Source;
use super::sync_key::listed_fields;
use crate::Engine;
use crate::remote::{Result, TransferError};

/// A date in whole seconds, and the measurement of the source's clock, can each be off by a second.
const DATE_ERROR_MS: u64 = 2000;

/// One page of the scan for late writes.
#[derive(Default)]
pub struct LateWrites {
    /// Keys whose object at the source was never imported.
    pub keys: Vec<ImportProblem>,
    /// Number of versions that were checked.
    pub versions: u64,
    /// Where the next page begins.
    pub next: Option<PassCursor>,
}

/// Which versions of a page the last pass has compared.
enum ComparedVersions {
    Recorded(BTreeSet<VersionDigest>),
    /// The versions before this date. MinIO dates an object by the end of its upload.
    Before(u64),
    /// The single-part versions before this date. Multipart objects are excluded, because their
    /// upload may have ended after their date. Used for imports by releases up to 0.22, which kept
    /// no record.
    SinglePartBefore(u64),
}

impl ComparedVersions {
    fn includes(&self, version: &Version) -> bool {
        match self {
            Self::Recorded(digests) => digests.contains(&digest(version)),
            Self::Before(ms) => version.last_modified_ms < *ms,
            Self::SinglePartBefore(ms) => version.last_modified_ms < *ms && version.parts.is_none(),
        }
    }
}

impl Engine {
    /// Records a page of the last pass. The import finishes only if each key matches the source or
    /// has been resolved.
    pub(super) async fn record_at_finish(&self, bucket: BucketId, page: &Page) -> Result<()> {
        let recorded = self.metadata.record_at_finish(bucket, digests(page));
        Ok(recorded.await?)
    }

    /// Checks one page of the source of a finished import. Finds nothing if no link (a registered
    /// S3 service) has the source's address any more.
    #[boxed]
    pub async fn late_writes(&self, mut import: Import, from: PassCursor) -> Result<LateWrites> {
        let routes = self.metadata.routes(Some(import.bucket)).await?;
        let mirror = routes.iter().find(|it| it.plan.is_mirror());
        let links = self.metadata.links(None).await?.into_iter();
        let mut by_address =
            links.filter(|it| Some(&it.settings.url) == import.job.source.url.as_ref());
        let link = mirror.and_then(|it| it.plan.destination.link.clone());
        import.link = link.or_else(|| Some(by_address.next()?.name));
        let source = match self.source_of(&import).await {
            Err(TransferError::Changed) => return Ok(LateWrites::default()),
            source => source?.in_background(),
        };
        let page = Page::list(&source, &from).await?;
        let compared_versions = self.compared_versions(&import, &source, &page).await?;
        // A mirror sends this store's changes back to the source. Its earlier writes stay there as
        // old versions, of which this store may have no record any more. They would look like late
        // writes, so with a mirror only current versions are checked.
        let checks_old_versions =
            mirror.is_none() && matches!(compared_versions, ComparedVersions::Recorded(_));
        let mut found = LateWrites {
            next: page.next,
            ..LateWrites::default()
        };
        for (key, (mut listed, _)) in page.keys {
            found.versions += listed.len() as u64;
            listed.retain(|it| {
                (it.is_current || checks_old_versions)
                    && !it.is_delete_marker
                    && !compared_versions.includes(it)
            });
            if listed.is_empty() {
                continue;
            }
            let route = mirror.map(|it| it.id);
            let known = self.known_etags(import.bucket, &key, route).await?;
            if let Some(theirs) = listed.iter().find(|it| !known.contains(&it.etag)) {
                let reason = describe(theirs, &compared_versions);
                found.keys.push(ImportProblem { key, reason });
            }
        }
        Ok(found)
    }

    async fn compared_versions(
        &self,
        import: &Import,
        source: &Source,
        page: &Page,
    ) -> Result<ComparedVersions> {
        let (pass, listed) = (&import.job.pass, digests(page));
        if pass.is_recorded {
            let recorded = self.metadata.recorded_at_finish(import.bucket, &listed);
            return Ok(ComparedVersions::Recorded(recorded.await?));
        }
        let began_ms = source.facts.source_time_ms(pass.began_ms);
        Ok(match source.was_minio() {
            true => ComparedVersions::Before(began_ms),
            false => ComparedVersions::SinglePartBefore(began_ms.saturating_sub(DATE_ERROR_MS)),
        })
    }

    /// The ETags of the key's versions here, and of the objects that the mirror has sent.
    async fn known_etags(
        &self,
        bucket: BucketId,
        key: &str,
        mirror: Option<uuid::Uuid>,
    ) -> Result<BTreeSet<String>> {
        let Some(route) = mirror else {
            let versions = self.metadata.versions_of_key(bucket, key.as_bytes());
            return Ok(versions.await?.into_iter().map(|it| it.etag).collect());
        };
        let queued = QueuedKey::unqueued(route, key.as_bytes().to_vec());
        let (versions, receipts) = self.metadata.queued_key_state(bucket, &queued).await?;
        let sent = receipts.into_iter().filter(|it| it.0 != Receipt::READ);
        let etags = versions.into_iter().map(|it| it.etag);
        Ok(etags.chain(sent.map(|it| it.1.etag)).collect())
    }
}

fn describe(theirs: &Version, compared_versions: &ComparedVersions) -> String {
    let date = Timestamp::from_ms(theirs.last_modified_ms).iso8601();
    let cause = match compared_versions {
        ComparedVersions::SinglePartBefore(_) => {
            "written directly to the source, or replaced or deleted here"
        }
        _ => "written directly to the source",
    };
    match theirs.is_current {
        true => format!("{cause}, with the date {date}"),
        false => format!(
            "{cause}, with the date {date}, and is the old version {} there",
            theirs.version_id.0
        ),
    }
}

fn digests(page: &Page) -> BTreeSet<VersionDigest> {
    let listed = page.keys.values().flat_map(|it| &it.0);
    let objects = listed.filter(|it| !it.is_delete_marker);
    objects.map(digest).collect()
}

/// Returns a version's digest. Digests are stored, so the input must not change.
fn digest(version: &Version) -> VersionDigest {
    let fields = serde_json::json!([version.key, listed_fields(version)]);
    Md5::digest(fields.to_string()).into()
}
