//! How much a bucket or an account may hold.

use super::Usage;

/// The quota of a bucket, or of all buckets of an account together. It counts versions and their
/// bytes, and the parts of open uploads. Delete markers do not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Quota {
    /// Maximum number of bytes.
    pub bytes: Option<u64>,
    /// Maximum number of objects. Each version of a key counts as one.
    pub objects: Option<u64>,
}

impl Quota {
    /// Whether there is no limit.
    pub const fn is_none(&self) -> bool {
        self.bytes.is_none() && self.objects.is_none()
    }

    /// Returns the limit that a write would exceed by adding `added` to `used`. `of` names the
    /// quota's holder: `bucket` or `account`. A write that adds nothing never exceeds a limit.
    pub fn exceeded_by(&self, of: &'static str, used: Usage, added: Usage) -> Option<OverQuota> {
        let check_limit = |what, used: u64, added: u64, limit: Option<u64>| {
            let limit = limit.filter(|limit| added > 0 && used.saturating_add(added) > *limit)?;
            Some(OverQuota { of, what, limit })
        };
        check_limit("bytes", used.bytes, added.bytes, self.bytes)
            .or_else(|| check_limit("objects", used.versions, added.versions, self.objects))
    }
}

/// An account's quota, and the totals of all its buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccountUsage {
    /// Its quota.
    pub quota: Quota,
    /// The usage that counts against the quota.
    pub used: Usage,
}

/// The remaining quota of a bucket's account at the time when a command locked the bucket. `None`
/// means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemainingQuota {
    pub(crate) bytes: Option<u64>,
    pub(crate) objects: Option<u64>,
}

impl RemainingQuota {
    pub(crate) fn fits(self, added: Usage) -> bool {
        self.bytes.is_none_or(|remaining| added.bytes <= remaining)
            && self
                .objects
                .is_none_or(|remaining| added.versions <= remaining)
    }
}

/// The quota limit that a write would exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OverQuota {
    /// Whose quota it is: `bucket` or `account`.
    pub of: &'static str,
    /// Which limit is exceeded: `bytes` or `objects`.
    pub what: &'static str,
    /// The value of the limit.
    pub limit: u64,
}
