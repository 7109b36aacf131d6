//! Maps drive ids to small numbers, so that a placement (the list of drives that hold a blob's
//! fragments) takes 4 bytes per fragment.
//!
//! A number is assigned once and never changes, so committed numbers can be cached indefinitely.
//! Numbers are assigned in a separate transaction, before the command that uses them. A number seen
//! inside an open transaction is never cached, because after a rollback it could be assigned to
//! another drive.

use std::collections::HashMap;

use holdfast_types::{DriveId, Generation, Layout, Placement, Region};
use parking_lot::RwLock;

use crate::error::{MetadataError, Result};

/// Bytes of a number in a packed placement; 0 stands for "no drive".
pub(crate) const NUMBER_LEN: usize = 4;

/// A two-way cache of all drive numbers seen so far.
#[derive(Debug, Default)]
pub(crate) struct DriveNumbers {
    known: RwLock<Mappings>,
}

#[derive(Debug, Default)]
struct Mappings {
    by_id: HashMap<DriveId, u32>,
    by_number: HashMap<u32, DriveId>,
}

/// A placement in the form in which its row stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PackedPlacement {
    pub(crate) region: Region,
    pub(crate) generation: Generation,
    pub(crate) layout: Layout,
    pub(crate) drives: Vec<u8>,
}

impl PackedPlacement {
    /// Returns whether there is one drive number for each fragment of the layout.
    pub(crate) fn has_valid_len(&self) -> bool {
        self.drives.len() == usize::from(self.layout.width()) * NUMBER_LEN
    }
}

/// A number that has not been read from the database yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnknownNumber(pub(crate) u32);

impl DriveNumbers {
    /// Caches committed numbers.
    pub(crate) fn remember(&self, numbers: impl IntoIterator<Item = (u32, DriveId)>) {
        let mut known = self.known.write();
        for (number, id) in numbers {
            known.by_id.insert(id, number);
            known.by_number.insert(number, id);
        }
    }

    /// Evicts every number that is not in `committed`. If the database has lost the commit that
    /// assigned a number, it will assign that number to another drive.
    pub(crate) fn keep_only(&self, committed: &HashMap<u32, DriveId>) {
        let mut known = self.known.write();
        let before = known.by_number.len();
        known
            .by_number
            .retain(|number, id| committed.get(number) == Some(id));
        known
            .by_id
            .retain(|id, number| committed.get(number) == Some(id));
        if known.by_number.len() < before {
            tracing::error!("the metadata has lost drive numbers that it assigned earlier");
        }
    }

    /// Returns a drive's number if it is cached.
    pub(crate) fn number(&self, id: DriveId) -> Option<u32> {
        let known = self.known.read();
        known.by_id.get(&id).copied()
    }

    /// Returns the number that rows store for `drive`, or 0 for no drive.
    pub(crate) fn stored_number(&self, drive: Option<DriveId>) -> Result<u32> {
        drive.map_or(Ok(0), |id| {
            self.number(id).ok_or(MetadataError::NotFound("drive"))
        })
    }

    /// The drive of a stored number: `None` for 0.
    pub(crate) fn drive(&self, number: u32) -> Result<Option<DriveId>, UnknownNumber> {
        if number == 0 {
            return Ok(None);
        }
        let known = self.known.read();
        known
            .by_number
            .get(&number)
            .copied()
            .map(Some)
            .ok_or(UnknownNumber(number))
    }

    /// The drives of a placement as 4 bytes each, big-endian.
    pub(crate) fn pack(&self, drives: &[Option<DriveId>]) -> Result<Vec<u8>> {
        let mut packed = Vec::with_capacity(drives.len() * NUMBER_LEN);
        for drive in drives {
            packed.extend_from_slice(&self.stored_number(*drive)?.to_be_bytes());
        }
        Ok(packed)
    }

    /// The reverse of [`DriveNumbers::pack`].
    pub(crate) fn unpack(&self, packed: &PackedPlacement) -> Result<Placement, UnknownNumber> {
        let drives = packed
            .drives
            .as_chunks::<NUMBER_LEN>()
            .0
            .iter()
            .map(|bytes| self.drive(u32::from_be_bytes(*bytes)))
            .collect::<Result<_, _>>()?;
        Ok(Placement {
            region: packed.region.clone(),
            generation: packed.generation,
            layout: packed.layout,
            drives,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_placement_unpacks_to_what_was_packed() {
        let numbers = DriveNumbers::default();
        let drives = [DriveId::generate(), DriveId::generate()];
        numbers.remember([(1, drives[0]), (70_000, drives[1])]);
        let placement = Placement {
            region: Region::parse("here").unwrap(),
            generation: Generation(3),
            layout: "copies:3".parse().unwrap(),
            drives: vec![Some(drives[1]), None, Some(drives[0])],
        };
        let packed = PackedPlacement {
            region: placement.region.clone(),
            generation: placement.generation,
            layout: placement.layout,
            drives: numbers.pack(&placement.drives).unwrap(),
        };
        assert_eq!(packed.drives, [0, 1, 0x11, 0x70, 0, 0, 0, 0, 0, 0, 0, 1]);
        assert_eq!(numbers.unpack(&packed), Ok(placement));
        numbers.keep_only(&HashMap::from([(1, drives[0]), (70_000, drives[0])]));
        assert_eq!(numbers.number(drives[0]), Some(1));
        assert_eq!(numbers.number(drives[1]), None);
        let empty_cache = DriveNumbers::default();
        assert_eq!(empty_cache.unpack(&packed), Err(UnknownNumber(70_000)));
    }
}
