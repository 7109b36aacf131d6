//! Drive classes and pools: which drives may take a blob's fragments.
//!
//! Every drive has exactly one class, so the pools of a region are disjoint. A *placement* (the
//! list of the drives that hold a blob's fragments) does not record its pool: the pool follows from
//! the drives that the placement names.

use std::cmp::Reverse;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{InvalidId, Region};
use crate::layout::Layout;
use crate::topology::{Drive, DriveState, FailureDomain, Placement};

/// An operator's name for a kind of drive, such as `nvme` or `hdd`: 1 to 32 characters of `a-z`, `0-9` and `-`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct DriveClass(Option<Arc<str>>);

impl DriveClass {
    /// The class `default`, of drives and policies for which no other was named.
    pub const DEFAULT: Self = Self(None);
    const DEFAULT_NAME: &str = "default";

    /// Whether it is [`DriveClass::DEFAULT`].
    pub const fn is_default(&self) -> bool {
        self.0.is_none()
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or(Self::DEFAULT_NAME)
    }

    /// The class of a blob whose drives have these classes.
    ///
    /// The classes differ only if a write raced with a change of a drive's class. The most common
    /// class is then returned. A tie goes to `default`, or else to the first class by name, so the
    /// order of the fragments does not matter.
    pub fn of_blob<'a>(drives: impl Iterator<Item = &'a Self>) -> Self {
        let mut classes: Vec<&Self> = drives.collect();
        classes.sort_unstable();
        let runs = classes.chunk_by(|a, b| a == b);
        let longest = runs.min_by_key(|run| Reverse(run.len()));
        longest.map_or(Self::DEFAULT, |run| run[0].clone())
    }
}

impl FromStr for DriveClass {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        match Region::parse(text) {
            Ok(_) => Ok(Self((text != Self::DEFAULT_NAME).then(|| text.into()))),
            Err(invalid) => Err(InvalidId {
                what: "drive class (1 to 32 characters of a-z, 0-9 and `-`)",
                ..invalid
            }),
        }
    }
}

impl fmt::Display for DriveClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl TryFrom<String> for DriveClass {
    type Error = InvalidId;

    fn try_from(text: String) -> Result<Self, InvalidId> {
        text.parse()
    }
}

impl From<DriveClass> for String {
    fn from(class: DriveClass) -> Self {
        class.as_str().to_owned()
    }
}

/// The drives of one class in one region. All fragments of a placement lie in one pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Pool {
    /// The region of its drives.
    pub region: Region,
    /// The class of its drives.
    pub class: DriveClass,
}

impl Pool {
    /// The pool of the class `default`.
    pub const fn default_in(region: Region) -> Self {
        Self {
            region,
            class: DriveClass::DEFAULT,
        }
    }

    /// The pool that a placement lies in. Cost: one pass over `drives`.
    pub fn of(placement: &Placement, drives: &[Drive]) -> Self {
        let used = drives
            .iter()
            .filter(|drive| placement.drives.contains(&Some(drive.id)));
        Self {
            region: placement.region.clone(),
            class: DriveClass::of_blob(used.map(|drive| &drive.class)),
        }
    }

    /// Whether the drive belongs to the pool, in whatever state.
    pub fn admits(&self, drive: &Drive) -> bool {
        drive.class == self.class && drive.region == self.region
    }

    /// Whether the drive belongs to the pool and can take `bytes` more now.
    pub fn can_write(&self, drive: &Drive, bytes: u64) -> bool {
        drive.state == DriveState::Online && drive.free_bytes >= bytes && self.admits(drive)
    }
}

/// How a policy stores one blob in one region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scheme {
    /// The drives that may take its fragments.
    pub pool: Pool,
    /// How it is split.
    pub layout: Layout,
    /// The failure domain whose loss must leave it readable.
    pub protect: FailureDomain,
    /// The write quorum, if the policy overrides the layout's default.
    pub quorum: Option<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_has_the_most_common_class_of_its_drives_in_any_order() {
        let of = |names: &[&str]| {
            let classes: Vec<DriveClass> = names.iter().map(|it| it.parse().unwrap()).collect();
            DriveClass::of_blob(classes.iter()).to_string()
        };
        assert_eq!(of(&["nvme", "default", "nvme"]), "nvme");
        assert_eq!(of(&["nvme", "hdd"]), "hdd");
        assert_eq!(of(&["hdd", "nvme"]), "hdd");
        assert_eq!(of(&["archive", "default"]), "default");
        assert_eq!(of(&[]), "default");
    }

    #[test]
    fn class_names_are_checked() {
        assert_eq!("default".parse::<DriveClass>(), Ok(DriveClass::DEFAULT));
        for name in ["", "NVMe", "a b", &"a".repeat(33)] {
            assert!(name.parse::<DriveClass>().is_err(), "{name}");
        }
    }
}
