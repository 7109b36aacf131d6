//! Refuses to take drives out of use when writes or the stored objects' protection depend on them.
//!
//! [`DriveSet`](super::set::DriveSet) runs these checks before a drain, removal, replacement or
//! change of class. A *pool* is the drives of one class in one region. A [`Shortfall`] is a layout
//! of a policy that the drives can't hold.

use std::collections::BTreeSet;

use holdfast_erasure::forecast::what_if::{Writes, as_if_healthy};
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::model::Policy;
use holdfast_metadata::placement::index::{SetFilter, SetWalk};
use holdfast_types::{Drive, DriveClass, DriveId, FailureDomain, Pool, Region};

use super::set::failed;
use crate::maintenance::orders::CommandError;
use crate::storage::placement::{Shortfall, shortfall_in_pools};

/// A region's drives before and after some of them are taken out of use.
pub(super) struct Departure {
    policies: Vec<Policy>,
    region: Region,
    /// The classes of the departing drives. Other pools do not change, so their shortfalls are
    /// ignored.
    classes: BTreeSet<DriveClass>,
    /// All drives, as if they were healthy and in use.
    before: Vec<Drive>,
    /// The drives that stay in use, in their current state.
    remaining: Vec<Drive>,
}

impl Departure {
    pub(super) async fn of(
        metadata: &Metadata,
        mut drives: Vec<Drive>,
        leaving: &[DriveId],
    ) -> Result<Self, CommandError> {
        let before = drives.iter().map(as_if_healthy).collect();
        let records = metadata.drive_records().await.map_err(failed)?;
        let in_use = records.iter().filter(|it| it.duty == DriveDuty::InUse);
        let in_use: BTreeSet<DriveId> = in_use.map(|it| it.id).collect();
        drives.retain(|drive| in_use.contains(&drive.id) && !leaving.contains(&drive.id));
        let departing = records.iter().filter(|it| leaving.contains(&it.id));
        let classes = departing.map(|it| it.drive.as_ref().map(|drive| drive.class.clone()));
        let classes = classes.map(Option::unwrap_or_default).collect();
        Ok(Self {
            classes,
            policies: metadata.policies().await.map_err(failed)?,
            region: metadata.region().clone(),
            before,
            remaining: drives,
        })
    }

    /// Counts the drive `new`, which is about to join, among the remaining drives.
    pub(super) fn with(mut self, new: Drive) -> Self {
        self.remaining.push(new);
        self
    }

    /// Checks a drain. A drain moves fragments right away, so the remaining online drives must be
    /// able to store all fragments of a blob.
    pub(super) fn check_drain(&self) -> Result<(), CommandError> {
        for policy in &self.policies {
            let mut policy = policy.clone();
            // If this region could not meet the policy's protection against node or zone loss even
            // before, require only separate drives. The policy may be meant for another region.
            if !self.could_write(&policy) {
                policy.protect = FailureDomain::Drive;
            }
            if let Some(cause) = self.shortfall(&policy, &self.remaining, Writes::Whole) {
                return Err(CommandError::Conflict(format!(
                    "policy {} can't be met on the remaining drives: {cause}; add a drive or a \
                     node first, or replace the drive with `holdfast admin drive replace`",
                    policy.name
                )));
            }
        }
        Ok(())
    }

    /// Checks that enough drives remain for the stored objects. An object keeps the layout that it
    /// was written with, and each of its fragments needs a separate drive.
    pub(super) async fn check_stored(
        &self,
        metadata: &Metadata,
        leaving: &[DriveId],
    ) -> Result<(), CommandError> {
        let mut walk = SetWalk::new(SetFilter::OnDrives(leaving.to_vec()));
        while !walk.is_at_end() {
            for set in metadata.next_sets(&mut walk).await.map_err(failed)? {
                let placement = &set.sample.placement;
                let is_departing = |it: &&Drive| leaving.contains(&it.id) && set.is_on(it.id);
                for class in self.before.iter().filter(is_departing).map(|it| &it.class) {
                    let remaining = self
                        .remaining
                        .iter()
                        .filter(|it| it.class == *class)
                        .count();
                    if remaining < placement.drives.len() {
                        return Err(CommandError::Conflict(format!(
                            "objects are stored as {}, which needs {} drives, and {remaining} would be left: convert \
                             them first with `holdfast admin bucket reencode BUCKET` for each bucket, or add a drive. \
                             Deleted objects count until their space is freed, which a metadata backup can delay",
                            placement.layout,
                            placement.drives.len()
                        )));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks a removal or replacement. It is permanent, so writes must be possible on the
    /// remaining drives. Those drives are assumed to be healthy: dead drives are removed this way
    /// too, and one failure must not block the removal of another.
    pub(super) fn check_removal(&self) -> Result<(), CommandError> {
        let after: Vec<Drive> = self.remaining.iter().map(as_if_healthy).collect();
        let policies = self.policies.iter();
        for policy in policies.filter(|it| self.could_write(it)) {
            if let Some(cause) = self.shortfall(policy, &after, Writes::NeedsRepair) {
                return Err(CommandError::Conflict(format!(
                    "policy {} could not accept writes on the remaining drives: {cause}; add a \
                     drive or a node first, cancel a drain, or change the policy",
                    policy.name
                )));
            }
        }
        Ok(())
    }

    fn could_write(&self, policy: &Policy) -> bool {
        let cause = self.shortfall(policy, &self.before, Writes::NeedsRepair);
        cause.is_none()
    }

    fn shortfall(&self, policy: &Policy, drives: &[Drive], tolerated: Writes) -> Option<Shortfall> {
        let is_affected = |pool: &Pool| self.classes.contains(&pool.class);
        shortfall_in_pools(policy, &self.region, drives, tolerated, is_affected)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::placement::tests::{drives_of, policy_on};

    #[test]
    fn only_a_shortfall_in_its_own_pool_blocks_the_removal_of_a_drive() {
        let before = drives_of(&["hdd", "hdd", "hdd", "nvme", "nvme"]);
        let leaves = |class: &str, remaining: &[Drive]| {
            let departure = Departure {
                policies: ["hdd", "nvme", "tape"].map(policy_on).into(),
                region: before[0].region.clone(),
                classes: [class.parse().unwrap()].into(),
                before: before.clone(),
                remaining: remaining.to_vec(),
            };
            [departure.check_drain(), departure.check_removal()].map(|it| it.is_ok())
        };
        // One of the two `nvme` drives is out of use, and there is no `tape` drive.
        assert_eq!(leaves("hdd", &before[1..4]), [true; 2]);
        assert_eq!(leaves("hdd", &before[2..]), [false; 2]);
        assert_eq!(leaves("nvme", &before[..4]), [false; 2]);
    }
}
