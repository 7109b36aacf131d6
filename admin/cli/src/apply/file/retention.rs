//! Parses a bucket's versioning, object lock and lifecycle rules.

use holdfast_admin_api::buckets::retention::{LifecycleRuleView, ObjectLockView, to_s3};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::BucketEntry;

impl BucketEntry {
    pub(in crate::apply) const fn has_retention(&self) -> bool {
        self.versioning.is_some() || self.object_lock.is_some() || self.lifecycle.is_some()
    }

    /// Returns the versioning setting. Object lock implies versioning.
    pub(in crate::apply) fn versioning(&self) -> Option<bool> {
        self.versioning.or(self.object_lock.flatten().map(|_| true))
    }

    /// Returns the reason why the server would refuse these settings, if the file alone shows one.
    pub(super) fn retention_problem(&self) -> Option<String> {
        if let Some(reason) = self.contradiction() {
            return Some(reason.to_owned());
        }
        let name = self.name();
        if let Some(Err(error)) = self.object_lock.flatten().map(to_s3::lock_of) {
            return Some(format!("`object_lock` of bucket {name}: {}", error.text()));
        }
        let error = to_s3::lifecycle_of(self.lifecycle.as_deref()?).err()?;
        Some(format!("`lifecycle` of bucket {name}: {}", error.text()))
    }

    fn contradiction(&self) -> Option<&'static str> {
        match self.object_lock.flatten() {
            _ if self.cache.is_some() && self.is_unfit_for_cache() => Some(
                "a `cache` can't have versioning, object lock, lifecycle rules, history or events",
            ),
            Some(_) if self.versioning == Some(false) => {
                Some("`object_lock` needs versioning: remove `versioning = false`")
            }
            Some(lock) if !lock.is_valid() => Some(ObjectLockView::RULE),
            _ => self
                .lifecycle
                .iter()
                .flatten()
                .find_map(LifecycleRuleView::contradiction),
        }
    }
}

pub(super) fn object_lock<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Option<ObjectLockView>>, D::Error> {
    match toml::Value::deserialize(deserializer)? {
        toml::Value::Boolean(is_on) => Ok(Some(is_on.then(ObjectLockView::default))),
        value @ toml::Value::Table(_) => {
            let lock = ObjectLockView::deserialize(value);
            lock.map(|it| Some(Some(it)))
                .map_err(|error| D::Error::custom(error.message()))
        }
        _ => Err(D::Error::custom(
            "`object_lock` is true, or a default retention such as { mode = \"governance\", days = 30 }",
        )),
    }
}
