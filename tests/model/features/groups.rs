//! Atomic groups. A bucket's group stays open across steps, so that anything can happen between a write and its commit.

use std::collections::BTreeMap;

use crate::outcome::Refusals;
use crate::plan::Feature;
use crate::reference::{Version, Versioning};
use crate::requests::{Mode, on_bucket};
use crate::run::Run;
use crate::support::client::Call;
use crate::support::xml::Element;

#[derive(Debug, Clone, Default)]
pub(crate) struct Group {
    id: String,
    writes: BTreeMap<String, Staged>,
    /// The condition of the write that is being sent.
    pub(crate) condition: Option<(&'static str, String)>,
}

#[derive(Debug, Clone)]
struct Staged {
    /// The staged version, or a delete marker for a delete.
    version: Version,
    id: Option<String>,
    versioning: Versioning,
    condition: Option<(&'static str, String)>,
}

impl Group {
    /// The staged bytes of one key, or of all.
    pub(crate) fn bytes(&self, key: Option<&str>) -> u64 {
        let writes = self
            .writes
            .iter()
            .filter(|it| key.is_none_or(|key| key == it.0));
        writes.map(|it| it.1.version.body.len() as u64).sum()
    }
}

impl Run {
    pub(crate) fn group(&mut self) {
        let (any, open) = (
            self.some_bucket(),
            self.some_bucket_where(|it| it.group.is_some()),
        );
        let continues = self.random.percent(80) && self.focus.is_none();
        let bucket = open.filter(|_| continues).unwrap_or(any);
        let Some(group) = self.buckets[&bucket].group.clone() else {
            let opened = self.expect(200, &on_bucket("POST", &bucket).flag("x-holdfast-group"));
            let id = Element::parse(&opened.body).text_of("GroupId").to_owned();
            self.bucket_mut(&bucket).group = Some(Group {
                id: id.clone(),
                ..Group::default()
            });
            return self.stage_some_write(&bucket, id);
        };
        match self.random.below(20) {
            0 => self.abort_group(&bucket),
            1 => {
                let shown = self.expect(
                    200,
                    &on_bucket("GET", &bucket).query("x-holdfast-group", &group.id),
                );
                compare_group(&group, "Open", &shown.body);
            }
            2..8 => self.commit_group(&bucket, group),
            _ => self.stage_some_write(&bucket, group.id),
        }
    }

    fn stage_some_write(&mut self, bucket: &str, id: String) {
        let mode = std::mem::replace(&mut self.mode, Mode::Staged(id));
        let focus = self.focus.replace(bucket.to_owned());
        match (
            self.random.below(10),
            self.buckets[bucket].open_uploads().first(),
        ) {
            (0..2, Some((_, upload))) => self.complete(bucket, upload),
            (2..4, _) => self.copy(),
            (4..6, _) => {
                let key = self.some_key(bucket);
                self.bucket_mut(bucket).group.as_mut().unwrap().condition = None;
                let response = self.expect(204, &Call::object("DELETE", bucket, &key));
                self.stage(
                    bucket,
                    &key,
                    Version::marker(""),
                    response.header("x-amz-version-id"),
                );
            }
            _ => self.put(),
        }
        (self.mode, self.focus) = (mode, focus);
    }

    pub(crate) const fn is_staging(&self) -> bool {
        matches!(self.mode, Mode::Staged(_))
    }

    pub(crate) fn stage(&mut self, bucket: &str, key: &str, version: Version, id: Option<&str>) {
        let held = self.bucket_mut(bucket);
        let group = held.group.as_mut().expect("a group is open");
        let staged = Staged {
            version,
            id: id.map(str::to_owned),
            versioning: held.versioning,
            condition: group.condition.take(),
        };
        group.writes.insert(key.to_owned(), staged);
    }

    fn commit_group(&mut self, bucket: &str, group: Group) {
        let Some(response) =
            self.write(&on_bucket("POST", bucket).query("x-holdfast-group-commit", &group.id))
        else {
            return;
        };
        if !self.refusals_of_commit(bucket, &group).done(&response) {
            self.compare_listing(bucket);
            return self.abort_group(bucket);
        }
        compare_group(&group, "Committed", &response.body);
        self.bucket_mut(bucket).group = None;
        let span = self.span;
        for (key, Staged { version, id, .. }) in group.writes {
            self.span = span;
            self.used(bucket, Feature::Groups);
            match version.is_marker {
                true => self.bucket_mut(bucket).delete(&key, id.as_deref()),
                false => self.publish(bucket, &key, version, id.as_deref()),
            }
        }
    }

    fn refusals_of_commit(&self, bucket: &str, group: &Group) -> Refusals {
        let (held, mut refusals) = (&self.buckets[bucket], Refusals::default());
        let (mut added, mut removed) = (0, 0);
        for (key, write) in &group.writes {
            refusals.add_if(
                write.versioning != held.versioning,
                (409, "ConditionalRequestConflict"),
            );
            if let Some((name, value)) = &write.condition {
                let current = held.current(key);
                let matches =
                    current.is_some_and(|it| value == "*" || value.trim_matches('"') == it.etag);
                let refusal = if current.is_none() && value != "*" {
                    (404, "NoSuchKey")
                } else {
                    (412, "PreconditionFailed")
                };
                refusals.add_if(matches != (*name == "if-match"), refusal);
            }
            let replaced = held
                .version(key, "null")
                .filter(|_| held.versioning != Versioning::Enabled);
            removed += u64::from(replaced.is_some_and(|it| !it.is_marker));
            added += u64::from(!write.version.is_marker);
        }
        let is_full = held
            .quota
            .objects
            .is_some_and(|limit| held.stored().objects + added - removed > limit);
        refusals.add_if(added > removed && is_full, (403, "QuotaExceeded"));
        refusals
    }

    pub(crate) fn abort_group(&mut self, bucket: &str) {
        if let Some(group) = self.bucket_mut(bucket).group.take() {
            self.expect(
                204,
                &on_bucket("POST", bucket).query("x-holdfast-group-abort", &group.id),
            );
            let late =
                self.call(&on_bucket("POST", bucket).query("x-holdfast-group-commit", &group.id));
            self.refused(&late, (404, "NoSuchGroup"));
        }
    }
}

fn compare_group(group: &Group, status: &str, document: &[u8]) {
    let shown = Element::parse(document);
    assert_eq!(shown.text_of("Status"), status);
    let (deletes, objects): (Vec<_>, Vec<_>) = group
        .writes
        .values()
        .map(|it| &it.version)
        .partition(|it| it.is_marker);
    assert_eq!(shown.all("Deleted").count(), deletes.len(), "{shown:?}");
    let etags = shown
        .all("Object")
        .map(|it| it.text_of("ETag").trim_matches('"'));
    assert!(etags.eq(objects.iter().map(|it| &it.etag)), "{shown:?}");
}
