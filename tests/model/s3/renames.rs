//! RenameObject: an atomic copy and delete that keeps everything about the object except its dates
//! and locks.

use super::retention::Lock;
use crate::outcome::Refusals;
use crate::reference::{Version, Versioning};
use crate::run::Run;
use crate::support::client::{Call, encode};

impl Run {
    pub(crate) fn rename(&mut self) {
        let bucket = self.some_bucket();
        let (from, to) = (self.some_key(&bucket), self.some_key(&bucket));
        let only_if_absent = self.random.percent(30);
        let held = &self.buckets[&bucket];
        let (versioning, source) = (held.versioning, held.current(&from).cloned());
        let has_quota = held.quota.bytes.or(held.quota.objects).is_some();
        // The reference can't compute the quota when two null versions are replaced at once.
        if has_quota && versioning == Versioning::Suspended {
            return;
        }
        let mut refusals = Refusals::default();
        refusals.add_if(from == to, (400, "InvalidRequest"));
        refusals.add_if(source.is_none(), (404, "NoSuchKey"));
        let is_taken = only_if_absent && held.current(&to).is_some();
        refusals.add_if(is_taken, (412, "PreconditionFailed"));
        let len = source.as_ref().map_or(0, |source| source.body.len() as u64);
        let is_full = versioning == Versioning::Enabled && held.is_full_for(&to, len);
        refusals.add_if(is_full, (403, "QuotaExceeded"));

        let named = format!("/{bucket}/{}", encode(&from, true));
        let mut call = Call::object("PUT", &bucket, &to)
            .flag("renameObject")
            .header("x-amz-rename-source", &named);
        if only_if_absent {
            call = call.header("if-none-match", "*");
        }
        let Some(answer) = self.write(&call) else {
            return;
        };
        if !refusals.done(&answer) {
            self.refused.insert((bucket, from));
            return;
        }
        assert_eq!(answer.status, 200, "{}", answer.shown());
        let span = self.span;
        let (marker, id) = match versioning {
            Versioning::Unversioned => (None, None),
            Versioning::Suspended => (Some("null".to_owned()), None),
            Versioning::Enabled => (self.newest_id(&bucket, &from), self.newest_id(&bucket, &to)),
        };
        self.span = span;
        self.bucket_mut(&bucket).delete(&from, marker.as_deref());
        let renamed = Version {
            lock: Lock::default(),
            last_modified: None,
            ..source.expect("a source is there")
        };
        self.publish(&bucket, &to, renamed, id.as_deref());
    }

    /// Looks up the newest version id of `key`, which a rename's response omits. Unlike a HEAD,
    /// this request needs no customer key.
    fn newest_id(&mut self, bucket: &str, key: &str) -> Option<String> {
        let answer = self.call(&Call::object("GET", bucket, key).flag("tagging"));
        answer.header("x-amz-version-id").map(str::to_owned)
    }
}
