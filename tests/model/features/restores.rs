//! Restores of snapshots: ordinary copies and deletes, which the server makes and counts.

use std::collections::BTreeSet;

use serde_json::json;

use super::kms::KMS_KEY;
use super::snapshots::{are_alike, split_alias};
use crate::outcome::Span;
use crate::reference::{Bucket, Version, Versioning};
use crate::requests::{items, text};
use crate::run::{ENCRYPTION, Run};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Scope {
    prefix: &'static str,
    keeps_new: bool,
}

impl Run {
    pub(crate) fn restore(&mut self) {
        let Some(alias) = self.some_bucket_where(Bucket::is_snapshot) else {
            return;
        };
        let (bucket, _) = split_alias(&alias).unwrap();
        if self.is_busy(bucket) {
            return;
        }
        let scope = Scope {
            prefix: self.random.pick::<&str>(&["", "", "a", "b/"]),
            keeps_new: self.random.percent(25),
        };
        let undoes = self.random.percent(40);
        let undo = self.restore_snapshot(&alias, scope);

        if undoes {
            self.restore_snapshot(
                &undo,
                Scope {
                    keeps_new: false,
                    ..scope
                },
            );
        }
        self.trim_snapshots();
    }

    /// Restores a snapshot. Returns the alias of the snapshot that undoes the restore.
    pub(crate) fn restore_snapshot(&mut self, alias: &str, scope: Scope) -> String {
        let (bucket, name) = split_alias(alias).unwrap();
        let path = format!("buckets/{bucket}/restore");
        let started = self.admin(
            "POST",
            &path,
            json!({"point": name, "prefix": scope.prefix, "keep_new": scope.keeps_new}),
        );
        let sent_ms = self.span.sent_ms;
        let undo = self.record_snapshot(bucket, &text(&started["undo_snapshot"]));
        self.wake("history");
        let report = self.await_report(&path, |it| it["state"] == "done");
        let span = Span {
            sent_ms,
            ..self.span
        };

        let [past, before] = [alias, bucket].map(|it| self.buckets[it].clone());
        let mut keys: BTreeSet<&String> = past.keys.keys().chain(before.keys.keys()).collect();
        assert_eq!(report["skipped"], items(&report["skipped_keys"]).len());
        for skipped in items(&report["skipped_keys"]) {
            let (key, reason) = (text(&skipped["key"]), text(&skipped["reason"]));
            // The reference does not know the last state of a deleted key.
            let may_be_encrypted = before.current(&key).is_none_or(is_encrypted);
            assert!(
                before.has_quota() && reason.contains("is limited to")
                    || may_be_encrypted && reason.contains("encrypted since"),
                "{report}"
            );
            keys.remove(&key);
        }
        let listed = self.all_versions(bucket, "");
        let (mut deleted, mut restored, mut maybe_restored) = (0, 0, 0);
        for key in keys.into_iter().filter(|it| it.starts_with(scope.prefix)) {
            let id = listed
                .iter()
                .find(|it| it.key == *key)
                .map(|it| it.id.as_str());
            match (past.current(key), before.current(key)) {
                (None, Some(_)) if !scope.keeps_new => {
                    deleted += 1;
                    self.bucket_mut(bucket).delete(key, id);
                }
                (None, _) => {}
                // A null version may have been replaced by an equal one, for example with another data key.
                (Some(old), Some(new))
                    if are_alike(Some(old), Some(new)) && id == Some(&new.id) =>
                {
                    if before.versioning != Versioning::Enabled {
                        maybe_restored += 1;
                        let kept = self.bucket_mut(bucket).version_mut(key, &new.id).unwrap();
                        (kept.last_modified, kept.written.answered_ms) = (None, span.answered_ms);
                        kept.checksum.clone_from(&old.checksum);
                    }
                }
                (Some(old), new) => {
                    assert!(
                        new.is_none_or(|new| is_as_guarded(old, new)),
                        "the restore has undone the encryption of {key}"
                    );
                    restored += 1;
                    self.span = span;
                    self.publish(
                        bucket,
                        key,
                        Version {
                            last_modified: None,
                            ..old.clone()
                        },
                        id.filter(|it| *it != "null"),
                    );
                }
            }
        }
        assert_eq!(report["deleted"], deleted, "{report}");
        assert!(
            (restored..=restored + maybe_restored).contains(&report["restored"].as_u64().unwrap()),
            "not {restored}: {report}"
        );
        self.compare_listing(bucket);
        for (key, _) in past
            .visible()
            .filter(|it| !are_alike(Some(it.1), before.current(it.0)))
        {
            self.compare_current("GET", bucket, key);
        }
        undo
    }
}

fn is_encrypted(version: &Version) -> bool {
    version.customer_key.is_some() || version.headers.contains_key(ENCRYPTION)
}

/// Whether a reader of `old` needs a key if a reader of `new` does, and `old` is encrypted if `new` is.
fn is_as_guarded(old: &Version, new: &Version) -> bool {
    let needs_key = |it: &Version| it.customer_key.is_some() || it.headers.contains_key(KMS_KEY);
    (is_encrypted(old) || !is_encrypted(new)) && (needs_key(old) || !needs_key(new))
}
