//! Keeps a bucket's settings in sync with the source of its import, in each pass over the bucket.
//!
//! The merge is three-way. The *base* is the pair of documents as last merged: the local one
//! (`here`) and the source's (`there`). A change at the source is applied unless the setting was
//! changed locally too. That is a conflict, for which the operator chooses a side. If the source is
//! the drive folders of a stopped MinIO, a *return* means that MinIO has run on them again.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use holdfast_metadata::Metadata;
use holdfast_metadata::imports::{Import, SeenSetting};
use holdfast_metadata::links::{Choice, Difference, DifferenceKind, Pair, Subject};
use holdfast_metadata::model::BucketId;
use parking_lot::Mutex;
use serde_json::json;

use super::setting::{SETTINGS, Setting};
use crate::Engine;
use crate::import::choices::digest;
use crate::import::source::Source;
use crate::remote::{Result, TransferError, retrying};

/// Number of earlier documents of a setting that are remembered, to detect that the source has
/// reverted to one.
const MAX_EARLIER_DOCUMENTS: usize = 8;
const EARLIER_DOCUMENT: &str =
    "the source has an earlier document again, so it may have gone back in time";

/// Whether a recorded conflict says that the source has reverted a setting to an earlier document.
pub(crate) async fn has_earlier_setting(metadata: &Metadata, bucket: BucketId) -> Result<bool> {
    for setting in SETTINGS.into_iter().filter(|it| it.is_risky()) {
        let subject = Subject::Setting(setting.name.to_owned());
        let record = metadata.difference(Pair::import(bucket), &subject).await?;
        if record.is_some_and(|it| it.difference.reason == EARLIER_DOCUMENT) {
            return Ok(true);
        }
    }
    Ok(false)
}

struct SettingSync<'a> {
    engine: &'a Engine,
    source: &'a Source,
    setting: Setting,
    /// The setting as last merged. `None` if the import was started by a release that did not
    /// record it.
    base: Option<&'a SeenSetting>,
    /// MinIO has run again since this setting was last compared, so a change here is a conflict.
    is_after_return: bool,
}

enum MergeResult {
    Agreed(SeenSetting),
    Accepted,
    Differs(String),
}

impl Engine {
    /// Applies the source's changes of the bucket's settings now, instead of in the next pass.
    pub fn refresh_settings<'a>(&'a self, import: &'a Import) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.follow_settings(import).await.map(drop) })
    }

    /// Merges the source's settings into the bucket. Returns the settings that still differ, each
    /// with the reason.
    pub(crate) async fn follow_settings(
        &self,
        import: &Import,
    ) -> Result<Vec<(&'static str, String)>> {
        let (source, pair) = (&self.source_of(import).await?, Pair::import(import.bucket));
        let (mut seen, mut problems) = (
            self.metadata.import_settings(import.bucket).await?,
            Vec::new(),
        );
        for setting in source.imported_settings() {
            // A *stamp* identifies one run of MinIO. This extra record holds the stamp of the run
            // after which the setting was last merged.
            let stamp_key = format!("after-return:{}", setting.name);
            let current_stamp = SeenSetting {
                there: Some(source.stamp().to_owned()),
                ..SeenSetting::default()
            };
            let sync = SettingSync {
                is_after_return: source.returned_ms().is_some()
                    && seen.get(&stamp_key) != Some(&current_stamp),
                engine: self,
                source,
                setting,
                base: seen.get(setting.name),
            };
            match retrying(TransferError::is_brief, |_| sync.run()).await? {
                MergeResult::Agreed(base) => {
                    if sync.base != Some(&base) || sync.is_after_return {
                        let stamp_key = sync.is_after_return.then_some((stamp_key, current_stamp));
                        seen.extend(stamp_key);
                        seen.insert(setting.name.to_owned(), base);
                        self.metadata
                            .save_import_settings(import.bucket, seen.clone())
                            .await?;
                    }
                    let subject = Subject::Setting(setting.name.to_owned());
                    if self.metadata.difference(pair, &subject).await?.is_some() {
                        self.metadata.clear_difference(pair, subject).await?;
                    }
                }
                MergeResult::Accepted => {}
                MergeResult::Differs(mut reason) => {
                    if source.remote.volume.is_some() && setting.name == "policy" {
                        if let Some(base) = sync.remove_imported_policy().await? {
                            seen.insert(setting.name.to_owned(), base);
                            self.metadata
                                .save_import_settings(import.bucket, seen.clone())
                                .await?;
                        }
                        if self.local_setting(source, setting).await?.is_none() {
                            reason += ". Meanwhile the bucket has no policy";
                        }
                    }
                    problems.push((setting.name, reason));
                }
            }
        }
        Ok(problems)
    }
}

impl SettingSync<'_> {
    fn canonical_form(&self, document: Option<&str>) -> Option<String> {
        self.setting.canonical_form(self.source, document)
    }

    async fn run(&self) -> Result<MergeResult> {
        let Self {
            engine,
            source,
            setting,
            base,
            is_after_return,
        } = *self;
        let mut left_out = Vec::new();
        let there = match source.document(setting, &mut left_out).await {
            Err(error) if !error.is_transient() => {
                let reason = format!("it can't be read from the source: {error}");
                return Ok(
                    match self
                        .record(DifferenceKind::LeftOut, &reason, String::new())
                        .await?
                    {
                        Some(Choice::Both) => MergeResult::Accepted,
                        _ => MergeResult::Differs(reason),
                    },
                );
            }
            document => document?,
        };
        for note in left_out {
            log_once(format!("bucket {}: {note}", source.name.as_str()));
        }
        let (there, theirs) = (there.as_deref(), self.canonical_form(there.as_deref()));
        let base_if_source_unchanged =
            base.filter(|it| self.canonical_form(it.there.as_deref()) == theirs);
        if let Some(base) = base_if_source_unchanged.filter(|_| !is_after_return) {
            return Ok(MergeResult::Agreed(base.clone()));
        }
        let here = engine.local_setting(source, setting).await?;
        let ours = self.canonical_form(here.as_deref());
        let mut reason = match base {
            _ if ours == theirs || setting.has_local_kms_key(here.as_deref()) => {
                return self.merged_result(there).await;
            }
            Some(base) if base_if_source_unchanged.is_some() => {
                if self.canonical_form(base.here.as_deref()) == ours {
                    return Ok(MergeResult::Agreed(base.clone()));
                }
                "it was changed here before MinIO ran again".to_owned()
            }
            None if there.is_none() && !setting.is_risky() => {
                return self.merged_result(there).await;
            }
            None => "it differs, and either side may have changed it".to_owned(),
            Some(base) if self.canonical_form(base.here.as_deref()) != ours => {
                if source
                    .is_older_rewrite(setting, base.there.as_deref())
                    .await?
                {
                    return Ok(MergeResult::Agreed(
                        self.next_base(there, base.here.clone()),
                    ));
                }
                "it was changed both here and at the source".to_owned()
            }
            Some(base)
                if base
                    .earlier
                    .iter()
                    .any(|it| self.canonical_form(Some(it)) == theirs) =>
            {
                EARLIER_DOCUMENT.to_owned()
            }
            Some(_) => match engine.store_setting(source, setting, there).await {
                Ok(()) => return self.merged_result(there).await,
                Err(error) => rejected_change_reason(error)?,
            },
        };
        match self
            .record(
                DifferenceKind::Conflict,
                &reason,
                digest(&json!([ours, theirs])),
            )
            .await?
        {
            // Record the source's document as the base of both sides. The setting here then still
            // differs from its base, so the source's next change does not replace it.
            Some(Choice::Here) => {
                return Ok(MergeResult::Agreed(
                    self.next_base(there, there.map(str::to_owned)),
                ));
            }
            Some(Choice::There) => match engine.force_setting(source, setting, there).await {
                Ok(_) => return self.merged_result(there).await,
                Err(error) => reason = rejected_change_reason(error)?,
            },
            Some(Choice::Both) => return Ok(MergeResult::Accepted),
            None => {}
        }
        Ok(MergeResult::Differs(reason))
    }

    /// Removes the bucket policy here if it was imported from MinIO's volume and has not been
    /// changed here, and returns the new base. Called when MinIO's policy has changed and can't be
    /// taken over. The old policy only grants rights to anonymous callers, and would expose MinIO's
    /// new objects to them too.
    async fn remove_imported_policy(&self) -> Result<Option<SeenSetting>> {
        let here = self.engine.local_setting(self.source, self.setting).await?;
        let is_unchanged = |base: &&SeenSetting| {
            here.is_some()
                && self.canonical_form(base.here.as_deref()) == self.canonical_form(here.as_deref())
        };
        let Some(base) = self.base.filter(is_unchanged) else {
            return Ok(None);
        };
        self.engine
            .store_setting(self.source, self.setting, None)
            .await?;
        Ok(Some(SeenSetting {
            earlier: base.earlier.clone(),
            ..SeenSetting::default()
        }))
    }

    async fn record(
        &self,
        kind: DifferenceKind,
        reason: &str,
        fingerprint: String,
    ) -> Result<Option<Choice>> {
        let difference = Difference {
            subject: Subject::Setting(self.setting.name.to_owned()),
            kind,
            reason: reason.to_owned(),
            fingerprint,
        };
        Ok(self
            .engine
            .metadata
            .record_difference(Pair::import(self.source.bucket), difference)
            .await?)
    }

    async fn merged_result(&self, there: Option<&str>) -> Result<MergeResult> {
        let here = self.engine.local_setting(self.source, self.setting).await?;
        Ok(MergeResult::Agreed(self.next_base(there, here)))
    }

    fn next_base(&self, there: Option<&str>, here: Option<String>) -> SeenSetting {
        let base = self.base.filter(|_| self.setting.is_risky());
        let earlier = base
            .iter()
            .flat_map(|it| it.there.iter().chain(&it.earlier));
        SeenSetting {
            there: there.map(str::to_owned),
            here,
            earlier: earlier.take(MAX_EARLIER_DOCUMENTS).cloned().collect(),
        }
    }
}

fn rejected_change_reason(error: TransferError) -> Result<String> {
    match &error {
        TransferError::Local(local) if error.is_transient() && local.status() != 501 => Err(error),
        _ => Ok(format!(
            "it was changed at the source, and this store refuses the change: {error}"
        )),
    }
}

/// Logs a warning once per process, because every pass finds the same left-out tags again.
fn log_once(message: String) {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().insert(message.clone()) {
        tracing::warn!("{message}");
    }
}
