//! Steps that set a quota close to a bucket's usage, remove it, and compare the totals with a
//! recount. Each write step checks that the quota is enforced.

use serde_json::{Value, json};

use super::sharing::SHARED;
use crate::plan::Feature;
use crate::reference::{Amount, Bucket, Quota, UploadState};
use crate::run::{LIMITED, Run};

impl Run {
    pub(crate) fn quota(&mut self) {
        let other = self
            .some_bucket_where(Bucket::is_ordinary)
            .filter(|_| self.random.percent(30));
        let bucket = other.as_deref().unwrap_or(LIMITED);
        if self.is_busy(bucket) {
            return;
        }
        let is_lifted = bucket != LIMITED && self.buckets[bucket].has_quota();
        let quota = if is_lifted {
            Quota::default()
        } else {
            self.some_quota(bucket)
        };
        let view = self.admin(
            "PUT",
            &format!("buckets/{bucket}/quota"),
            json!({"bytes": quota.bytes, "objects": quota.objects}),
        );
        self.bucket_mut(bucket).quota = quota;
        self.lift_history_limit(bucket);
        self.compare_totals(&view);
    }

    /// Sometimes sets an unreachably high quota, because a fork or an import counts only the
    /// objects that it has copied in. The count is compared once it has them all.
    pub(crate) fn maybe_set_high_quota(&mut self, bucket: &str) {
        const OBJECTS: u64 = 1_000_000;
        if self.random.percent(50) && self.plan.has(Feature::Quotas) {
            self.admin(
                "PUT",
                &format!("buckets/{bucket}/quota"),
                json!({"objects": OBJECTS}),
            );
            self.bucket_mut(bucket).quota.objects = Some(OBJECTS);
        }
    }

    /// Draws a quota slightly above the current usage, or sometimes below it, so that it is reached
    /// soon.
    fn some_quota(&mut self, bucket: &str) -> Quota {
        let Amount { objects, bytes } = self.buckets[bucket].stored();
        let mut near = |stored: u64, room: u64| {
            let limit = stored * 9 / 10 + self.random.below(stored / 10 + room);
            self.random.percent(60).then_some(limit)
        };
        Quota {
            bytes: near(bytes, bytes + 20_000),
            objects: near(objects, 8),
        }
    }

    /// Compares the server's totals for a bucket with the reference.
    fn compare_totals(&mut self, view: &Value) {
        let name = view["name"].as_str().expect("a bucket has a name");
        let held = &self.buckets[name];
        let told = |count: &Value| Amount {
            objects: count["count"].as_u64().expect("a count"),
            bytes: count["bytes"].as_u64().expect("bytes"),
        };
        let stored = held.stored();
        let quota = (held.quota.bytes, held.quota.objects);
        assert_eq!(view["quota"]["bytes"].as_u64(), quota.0, "{view:#}");
        assert_eq!(view["quota"]["objects"].as_u64(), quota.1, "{view:#}");
        if quota != (None, None) {
            assert_eq!(told(&view["counted"]), stored, "{view:#}");
        }
        let open = held.uploads.values();
        let open = open.filter(|upload| upload.state == UploadState::Open);
        let parts = open.flat_map(|upload| upload.parts.values());
        let of_parts: u64 = parts.map(|part| part.body.len() as u64).sum();
        let of_versions = Amount {
            bytes: stored.bytes - of_parts - held.staged_bytes(None),
            ..stored
        };
        assert_eq!(told(&view["objects"]), of_versions, "{view:#}");
    }

    /// Compares the totals of all buckets with a recount.
    pub(crate) fn compare_all_totals(&mut self) {
        let list = self.report("buckets");
        let views = list["buckets"].as_array().expect("buckets are listed");
        let views: Vec<_> = views.iter().filter(|view| view["name"] != SHARED).collect();
        assert_eq!(
            views.len(),
            self.buckets_where(|it| !it.is_snapshot()).len() + self.other_buckets.len()
        );
        for view in views {
            let held = self
                .buckets
                .get(view["name"].as_str().expect("a bucket has a name"));
            // Forks and imports count only the objects that they have copied in.
            if held.is_some_and(|it| !it.is_busy && !it.is_fork() && !it.is_importing()) {
                self.compare_totals(view);
            }
        }
    }
}
