//! Read-back sampling: which writes are read again to verify them, and when.
//!
//! A fraction of all blobs is selected by their random ids, so the selection costs a write nothing.
//! A selected blob's row is inserted in the write's own transaction, so no sample is lost. The idea
//! of verifying writes in production comes from Dropbox.

pub(crate) mod commands;
mod methods;
mod queries;

use std::fmt;
use std::time::Duration;

use holdfast_types::BlobId;
use serde::{Deserialize, Serialize};

/// A fraction from 0 to 1, stored in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct Share(u32);

/// Error for a fraction that is not between 0 and 1.
#[derive(Debug, Clone, Copy, PartialEq, thiserror::Error)]
#[error("{0} is not a fraction from 0 to 1, such as 0.01 for one in a hundred")]
pub struct InvalidShare(f64);

impl Share {
    /// Selects no blob.
    pub const NONE: Self = Self(0);
    /// Selects one blob in a hundred.
    pub const PERCENT: Self = Self(10_000);
    /// Selects every blob.
    pub const ALL: Self = Self(1_000_000);

    /// Whether a blob is selected. A larger share selects every blob that a smaller share does.
    pub fn has(self, blob: &BlobId) -> bool {
        let bytes = blob.as_bytes();
        let random_bits = u32::from_be_bytes([bytes[12], bytes[13], bytes[14], bytes[15]]);
        (u64::from(random_bits) * u64::from(Self::ALL.0)) >> 32 < u64::from(self.0)
    }
}

impl TryFrom<f64> for Share {
    type Error = InvalidShare;

    fn try_from(share: f64) -> Result<Self, InvalidShare> {
        if (0.0..=1.0).contains(&share) {
            Ok(Self((share * f64::from(Self::ALL.0)).round() as u32))
        } else {
            Err(InvalidShare(share))
        }
    }
}

impl From<Share> for f64 {
    fn from(share: Share) -> Self {
        Self::from(share.0) / Self::from(Share::ALL.0)
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} %", f64::from(*self) * 100.0)
    }
}

/// Which writes are sampled, and when they are read back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SampleRule {
    /// The fraction of writes that is sampled.
    pub share: Share,
    /// The delays from the write to each read-back, in ascending order.
    pub after_seconds: [u64; 3],
}

impl Default for SampleRule {
    /// Samples one write in a hundred, after a minute, an hour and a day. These delays expose
    /// faults hidden by a cache, faults after a restart, and slow corruption.
    fn default() -> Self {
        Self {
            share: Share::PERCENT,
            after_seconds: [60, 3600, 24 * 3600],
        }
    }
}

impl SampleRule {
    /// Returns the delay from the write to read-back number `stage` (from 0), or `None` after the
    /// last.
    pub fn after(&self, stage: u32) -> Option<Duration> {
        let seconds = self.after_seconds.get(usize::try_from(stage).ok()?)?;
        Some(Duration::from_secs(*seconds))
    }
}

/// A blob that is to be read again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    /// The earliest time for the read.
    pub due_ms: u64,
    /// The blob.
    pub blob: BlobId,
    /// The number of this read-back, from 0.
    pub stage: u32,
    /// When the blob was written.
    pub written_ms: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_selects_its_fraction_and_includes_smaller_shares() {
        let blobs: Vec<BlobId> = (0..20_000).map(|_| BlobId::generate()).collect();
        let count = |share: Share| blobs.iter().filter(|blob| share.has(blob)).count();
        assert_eq!(count(Share::NONE), 0);
        assert_eq!(count(Share::ALL), blobs.len());
        let percent = count(Share::PERCENT);
        assert!((100..300).contains(&percent), "{percent} of 20,000");
        let half = Share::try_from(0.5).unwrap();
        let in_both = |blob: &&BlobId| Share::PERCENT.has(blob) && half.has(blob);
        assert_eq!(blobs.iter().filter(in_both).count(), percent);
    }

    #[test]
    fn share_converts_to_and_from_a_fraction() {
        assert_eq!(Share::try_from(0.01).unwrap(), Share::PERCENT);
        assert_eq!(f64::from(Share::PERCENT), 0.01);
        for wrong in [-0.1, 1.5, f64::NAN] {
            assert!(Share::try_from(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn default_rule_has_three_read_backs() {
        let rule = SampleRule::default();
        let delays: Vec<_> = (0..5).filter_map(|stage| rule.after(stage)).collect();
        assert_eq!(delays, [60, 3600, 86_400].map(Duration::from_secs));
    }
}
