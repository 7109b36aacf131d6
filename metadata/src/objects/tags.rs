//! Changes a version's tags in place, under its key's lock.

use holdfast_macros::boxed;

use crate::command::PutTags;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::model::ChangeEvent;
use crate::objects::lock_key::{BucketRead, LockKey, LockScope, LockedState};
use crate::objects::lookup::versions;
use crate::objects::versions::{Edit, KeyChange, Kind};
use crate::regions::copying::table::Policies;
use crate::sql::{Reads, Tx};

#[boxed]
impl Apply for PutTags {
    type Outcome = ();

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn stores(&self) -> bool {
        !self.tags.is_empty()
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let not_found = || self.version.not_found();
        let mut reads = Reads::new();
        let bucket = BucketRead::add(tx.pin, &mut reads, &self.bucket, None);
        let lock_request = LockKey::new(&self.bucket, &self.key, LockScope::Known);
        let key = lock_request
            .of_version(self.version.exact())
            .add_to(tx, &mut reads);
        let policies = Policies::all(tx).map(|read| reads.add(read));
        let mut rows = tx.fetch_batch(&reads).await?;
        let locked = LockedState::read(&mut rows, bucket, key)?;
        let policies = Policies::read(policies.map(|read| rows.take(read)))?;
        // A delete marker has no tags.
        let existing = locked.existing.as_ref();
        let existing = existing
            .filter(|existing| !existing.is_marker)
            .ok_or_else(not_found)?;
        let target = locked.target(&self.key)?;
        // This read verifies the row's checksum. A corrupt row must not get a new checksum, which
        // would hide the corruption.
        let version = versions::of_uid(tx, &existing.uid).await?;
        let version = version.ok_or_else(not_found)?;
        let event = if self.tags.is_empty() {
            ChangeEvent::DeleteTags
        } else {
            ChangeEvent::PutTags
        };
        let edit = Edit::Tags(&self.tags, &policies, self.origin.logs(event));
        KeyChange::apply(tx, target, Kind::Update(&version, edit)).await
    }
}
