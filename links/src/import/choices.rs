//! Records how a key differs from the source of an import, and carries out the operator's choice.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. The *switch* is the moment from which, according to the operator, no client writes to the
//! source. A [`Finding`] is a difference in one version. All findings of a key share one stored
//! record, for which the operator can choose to keep the state `here`, the one `there` at the
//! source, or `both`, which accepts the difference.
//!
//! A *pass* is one walk over the source's listing. Each pass compares a key that has a record byte
//! by byte, so the record is cleared only when a repair or a choice has really removed the
//! difference.

use futures::FutureExt;
use holdfast_metadata::imports::{KeyState, RecordReason, SourceState};
use holdfast_metadata::links::{
    Choice, Difference, DifferenceKind, DifferenceRecord, Pair, Subject,
};
use holdfast_metadata::model::Version;
use holdfast_metadata::objects::foreign::ImportPosition;
use md5::{Digest, Md5};
use serde_json::{Value, json};

use super::copy::CopyMode;
use super::source::Source;
use super::sync_key::{Depth, KeySync, Mode, UNREADABLE, listed_fields};
use crate::remote::{Result, TransferError};

/// Why a version differs. "Here" is this store, and `theirs` is the state at the source.
pub(super) enum Cause {
    /// The copy is missing or outdated. Copying again repairs it, unless a client has changed the
    /// version.
    Outdated(&'static str),
    /// A client has changed the key here, and the source has a later object that this store never
    /// saw.
    BothWrote,
    /// A client wrote the version to the source after the switch.
    AfterSwitch,
    /// The source has an older object than the one that was copied.
    Older(ImportPosition),
    /// The version's tags or object lock differ. `theirs` has the source's tags and lock.
    Labels {
        theirs: SourceState,
        is_conflict: bool,
    },
    /// At the source, the version has an object lock that this store can't represent. The text
    /// lists the lock's headers.
    UnknownLock(String),
    /// The source deleted the version before the switch, so clients no longer see its copy.
    Deleted,
    /// The source lost the version, or deleted it after the switch.
    Absent,
    /// The version is lost here, and can't be imported again.
    Lost,
    /// A noncurrent version exists only at the source, and the key's local changes are sent back to
    /// the source. The version can't be ordered among the local versions.
    Unknown,
    /// A noncurrent version was sent back to the source, and a client has since changed its tags or
    /// its lock at the source. The field has the new values.
    RelabelledCopy(SourceState),
}

pub(super) struct Finding {
    pub(super) cause: Cause,
    /// The source's version. For `Deleted`, `Absent` and `Lost`, the local version.
    pub(super) version: Version,
    /// The local version that the source's version would replace.
    pub(super) own: Option<Version>,
}

/// The result for one key, which is added to the totals of the pass.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) problem: Option<String>,
    pub(super) deleted_at_source: u64,
    pub(super) removed: u64,
    pub(super) set_aside: u64,
    pub(super) unfit_bytes: u64,
}

impl Finding {
    const fn kind(&self) -> DifferenceKind {
        match self.cause {
            Cause::Outdated(_)
            | Cause::Deleted
            | Cause::Lost
            | Cause::Labels {
                is_conflict: false, ..
            } => DifferenceKind::Mismatch,
            Cause::Unknown | Cause::RelabelledCopy(_) => DifferenceKind::LeftOut,
            _ => DifferenceKind::Conflict,
        }
    }

    const fn is_absent(&self) -> bool {
        matches!(self.cause, Cause::Deleted | Cause::Absent)
    }

    /// Whether this store may have the only copy of the object.
    const fn may_be_only_copy(&self) -> bool {
        self.is_absent() || matches!(self.cause, Cause::Older(_))
    }

    /// Returns the kind to use in the fingerprint. `Deleted` and `Absent` get the same kind, so
    /// that a choice stays valid if a later pass changes one into the other.
    const fn kind_for_choice(&self) -> DifferenceKind {
        match self.is_absent() {
            true => DifferenceKind::Conflict,
            false => self.kind(),
        }
    }

    fn reason(&self) -> String {
        let reason = match self.cause {
            Cause::Outdated(reason) => reason,
            Cause::BothWrote => "it was changed both here and directly at the source",
            Cause::AfterSwitch => {
                "it was written directly to the source after the switch, so a client still uses the source"
            }
            Cause::Deleted => {
                "the source has deleted it: `import sync --delete` removes its copy, and --keep here brings it back"
            }
            Cause::Older(_) => {
                "the source has an older object than before, so it may have gone back in time"
            }
            Cause::Labels {
                is_conflict: false, ..
            } => "its tags or object lock were changed at the source",
            Cause::Labels { .. } => {
                "its tags or object lock were changed on both sides, or the source may have gone back in time: it has fewer tags, earlier tags or a weaker lock"
            }
            Cause::Absent => "the source has deleted or lost it, so this may be the only copy",
            Cause::Unknown => {
                "it was written directly to the source, and is an old version there by now: download it if you need it, then accept the conflict with --keep both"
            }
            Cause::RelabelledCopy(_) => {
                "this old version has tags or an object lock only at the source: set them on the version with the same ETag here, or accept the conflict with --keep both"
            }
            Cause::UnknownLock(ref headers) => &unknown_lock_reason(headers),
            Cause::Lost => &format!(
                "{UNREADABLE}, and the key was changed here: unless the region comes back, \
                 download it from the source and upload it here. The source may have it under the key that it was \
                 copied from. If it is an old version, use another key, or it becomes current. Then delete the \
                 unreadable version, if it is still there"
            ),
        };
        match &self.version.version_id {
            id if id.is_null() => reason.to_owned(),
            id => format!("version {}: {reason}", id.0),
        }
    }

    fn source_state(&self) -> SourceState {
        match &self.cause {
            Cause::Labels { theirs, .. } | Cause::RelabelledCopy(theirs) => theirs.clone(),
            _ => SourceState::from(&self.version),
        }
    }
}

pub(super) fn unknown_lock_reason(headers: &str) -> String {
    format!(
        "Holdfast can't keep its object lock ({headers}). Set a legal hold or a retention here if it needs one, then \
         accept the conflict with --keep both"
    )
}

pub(super) fn digest(state: &Value) -> String {
    hex::encode(Md5::digest(state.to_string()))
}

/// Returns a digest of both sides' states, to which a choice is bound. A choice that keeps the
/// local state stays valid while only that state changes. Otherwise a frequently written key could
/// never be resolved.
fn fingerprint(findings: &[Finding], record: Option<&DifferenceRecord>) -> String {
    let source_digest = digest(
        &findings
            .iter()
            .map(|it| {
                json!([
                    it.kind_for_choice(),
                    listed_fields(&it.version),
                    it.source_state()
                ])
            })
            .collect(),
    );
    if let Some(record) =
        record.filter(|it| keeps_local(it) && it.difference.fingerprint.starts_with(&source_digest))
    {
        return record.difference.fingerprint.clone();
    }
    let own = findings.iter().flat_map(|it| &it.own);
    source_digest
        + &digest(
            &own.map(|it| json!([it.uid.to_string(), SourceState::from(it)]))
                .collect(),
        )
}

/// Whether the operator has chosen to keep the local state.
pub(super) const fn keeps_local(record: &DifferenceRecord) -> bool {
    matches!(record.choice, Some(Choice::Here | Choice::Both))
}

impl KeySync<'_> {
    /// Compares the key during a pass, carries out the operator's recorded choice, and updates the
    /// key's difference record.
    pub(super) async fn reconcile(
        &self,
        mut listed: Option<(Vec<Version>, KeyState)>,
        record: Option<&DifferenceRecord>,
    ) -> Result<Outcome> {
        let (metadata, pair) = (&self.engine.metadata, Pair::import(self.source.bucket));
        let is_left_out = |it: &DifferenceRecord| it.difference.kind == DifferenceKind::LeftOut;
        let source = &Source {
            checks_etags: !record
                .is_some_and(|it| is_left_out(it) && it.choice == Some(Choice::There)),
            ..self.source.clone()
        };
        let keeps_local_state = record.is_some_and(|it| keeps_local(it) && !is_left_out(it));
        // The operator has accepted that this key can't be copied. Even a verification then tries
        // to copy it, because it would otherwise report the key as missing.
        let is_accepted_as_left_out = record.is_some_and(|it| keeps_local(it) && is_left_out(it));
        let mode = Mode {
            depth: record.map_or(self.mode.depth, |_| Depth::Bytes),
            repairs: self.mode.repairs && !keeps_local_state || is_accepted_as_left_out,
            deletes: self.mode.deletes && !keeps_local_state,
            is_disputed: record.is_some_and(|it| it.difference.kind == DifferenceKind::Conflict),
            late_writes_conflict: record.is_none_or(|it| it.choice != Some(Choice::There)),
            ..self.mode
        };
        let (sync, mut outcome) = (
            KeySync {
                source,
                mode,
                ..*self
            },
            Outcome::default(),
        );
        // The second round checks the result of a choice.
        for is_first_round in [true, false] {
            let compared = sync.run(listed.take()).boxed().await?;
            if compared.needs_mirror {
                metadata.compare_mirrored_key(pair.bucket, self.key).await?;
            }
            let findings = &compared.findings;
            let absent = findings.iter().filter(|it| it.is_absent()).count();
            outcome.set_aside += compared.set_aside;
            outcome.removed += compared.removed;
            outcome.deleted_at_source = absent as u64;
            let Some(difference) = self.combine_findings(findings, record) else {
                if record.is_some() || !is_first_round {
                    metadata
                        .clear_difference(pair, Subject::Key(self.key.to_owned()))
                        .await?;
                }
                break;
            };
            let confirmed = (mode.allows_empty && absent == findings.len()).then_some(Choice::Both);
            match metadata
                .record_difference(pair, difference.clone())
                .await?
                .or(confirmed)
            {
                Some(Choice::Here) if is_first_round => {
                    for finding in findings {
                        sync.keep_local(finding).await?;
                    }
                    if findings.iter().any(Finding::may_be_only_copy) {
                        metadata.compare_mirrored_key(pair.bucket, self.key).await?;
                    }
                    continue;
                }
                Some(Choice::There) if is_first_round => {
                    for finding in findings {
                        sync.keep_source(finding).boxed().await?;
                    }
                    outcome.removed += absent as u64;
                    continue;
                }
                Some(Choice::Here | Choice::Both) => drop(
                    metadata
                        .choose(pair, vec![difference], Choice::Both)
                        .await?,
                ),
                _ => outcome.problem = Some(difference.reason),
            }
            break;
        }
        Ok(outcome)
    }

    /// Records that the source lacks an imported version. Other differences are left to the next pass.
    pub(super) async fn record_loss_at_source(&self) -> Result<()> {
        let (metadata, pair) = (&self.engine.metadata, Pair::import(self.source.bucket));
        let findings = self.run(None).boxed().await?.findings;
        if findings.iter().any(Finding::may_be_only_copy) {
            let record = metadata
                .difference(pair, &Subject::Key(self.key.to_owned()))
                .await?;
            if let Some(difference) = self.combine_findings(&findings, record.as_ref()) {
                metadata.record_difference(pair, difference).await?;
            }
        }
        Ok(())
    }

    /// Combines a key's findings into the one difference that is stored for the key.
    fn combine_findings(
        &self,
        findings: &[Finding],
        record: Option<&DifferenceRecord>,
    ) -> Option<Difference> {
        let worst = findings.iter().min_by_key(|it| it.kind())?;
        Some(Difference {
            subject: Subject::Key(self.key.to_owned()),
            kind: worst.kind(),
            reason: match findings.len() - 1 {
                0 => worst.reason(),
                more => format!("{} (and {more} more in this key)", worst.reason()),
            },
            fingerprint: fingerprint(findings, record),
        })
    }

    /// Records that the key can't be copied or compared. If the operator has accepted that, copies
    /// those of the key's versions that can be copied.
    pub(super) async fn leave_out(&self, error: &TransferError) -> Result<Outcome> {
        let (metadata, pair) = (&self.engine.metadata, Pair::import(self.source.bucket));
        let versions = self.source.versions_of(self.key).await.unwrap_or_default();
        let reason = match versions.len() {
            0 | 1 => error.to_string(),
            _ => format!("{error}. The key's older versions may be missing too"),
        };
        let difference = Difference {
            subject: Subject::Key(self.key.to_owned()),
            kind: DifferenceKind::LeftOut,
            reason: reason.clone(),
            fingerprint: digest(&versions.iter().map(|it| json!(listed_fields(it))).collect()),
        };
        let is_accepted = metadata.record_difference(pair, difference).await? == Some(Choice::Both);
        if is_accepted && !error.is_transient() {
            let mode = Mode {
                skips_refused: true,
                ..Mode::FETCH_ALL
            };
            let remaining_sync = KeySync { mode, ..*self };
            if let Err(error) = remaining_sync.run(None).boxed().await
                && error.is_transient()
            {
                return Ok(Outcome {
                    problem: Some(error.to_string()),
                    ..Outcome::default()
                });
            }
        }
        Ok(Outcome {
            problem: (!is_accepted).then_some(reason),
            ..Outcome::default()
        })
    }

    async fn keep_local(&self, finding: &Finding) -> Result<()> {
        let reason = match finding.cause {
            // The difference stays recorded, as accepted.
            Cause::Lost
            | Cause::Unknown
            | Cause::UnknownLock(_)
            | Cause::RelabelledCopy(_)
            | Cause::Outdated(_) => {
                return Ok(());
            }
            // With versioning, the source's object is still imported, as a noncurrent version.
            Cause::BothWrote => RecordReason::Latest,
            _ => RecordReason::Rejected,
        };
        Ok(self
            .engine
            .metadata
            .record_import_seen(&finding.version, finding.source_state(), reason)
            .await?)
    }

    async fn keep_source(&self, finding: &Finding) -> Result<()> {
        let (engine, version) = (self.engine, &finding.version);
        match (&finding.cause, &finding.own) {
            (Cause::Deleted | Cause::Absent, _) => {
                engine.metadata.retract_imported(version).await?
            }
            (Cause::Older(position), _) => {
                engine
                    .copy_version(self.source, version, CopyMode::Import(position.clone()))
                    .await?
            }
            (Cause::Labels { theirs, .. }, Some(own)) => {
                engine
                    .metadata
                    .relabel_imported(own, theirs.clone(), theirs.clone())
                    .await?
            }
            (Cause::BothWrote, _) => self.copy_as_current_version(finding).await?,
            // After a sync, a copy is still outdated only if a client has changed it.
            (Cause::Outdated(_), Some(own))
                if self.mode.repairs && own.is_current && own.version_id.is_null() =>
            {
                self.copy_as_current_version(finding).await?
            }
            _ => {}
        }
        Ok(())
    }

    /// Writes the source's version as an ordinary new object, which becomes current here.
    async fn copy_as_current_version(&self, finding: &Finding) -> Result<()> {
        let mode = CopyMode::on_top_of(finding.own.as_ref());
        self.engine
            .copy_version(self.source, &finding.version, mode)
            .await?;
        self.engine.record_read(&finding.version).await
    }
}
