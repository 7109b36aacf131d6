//! A version's tags change in place, under its key's lock.

use async_trait::async_trait;

use crate::command::PutTags;
use crate::commands::Apply;
use crate::commands::lifecycle::Dating;
use crate::commands::open::{BucketRead, Keys, Open, Opened};
use crate::error::MetadataError;
use crate::imports::overrides;
use crate::model::{Attributes, ChangeEvent, VersionSelector};
use crate::queries::row_check::{self, Columns};
use crate::queries::versions;
use crate::regions::destinations::Candidate;
use crate::regions::tables::copies::Policies;
use crate::regions::{BytesOf, Turn};
use crate::snapshots::undo_log::{self, AfterCut};
use crate::sql::{Reads, Tx};
use crate::tables::versions::set_attributes;

#[async_trait]
impl Apply for PutTags {
    type Outcome = ();

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn stores(&self) -> bool {
        !self.tags.is_empty()
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let absent = || match self.version {
            VersionSelector::Current => MetadataError::NoSuchKey,
            VersionSelector::Exact(_) => MetadataError::NoSuchVersion,
        };
        let mut reads = Reads::new();
        let bucket = BucketRead::add(tx.pin, &mut reads, &self.bucket, None);
        let open = Open::new(&self.bucket, &self.key, Keys::Known);
        let key = open.of_version(self.version.exact()).add_to(tx, &mut reads);
        let policies = Policies::all(tx).map(|read| reads.add(read));
        let mut rows = tx.fetch_batch(&reads).await?;
        let opened = Opened::read(&mut rows, bucket, key)?;
        let policies = Policies::read(policies.map(|read| rows.take(read)))?;
        // A marker has no tags.
        let existing = opened.existing.as_ref();
        let existing = existing
            .filter(|existing| !existing.is_marker)
            .ok_or_else(absent)?;
        let writing = opened.writing(&self.key)?;
        // A row that was altered gets no new checksum: that would make it right.
        let version = versions::of_uid(tx, &existing.uid).await?;
        let version = version.ok_or_else(absent)?;
        let attributes = Attributes {
            tags: self.tags.clone(),
            ..version.attributes.clone()
        };
        // With these tags it may pass a filter that it did not pass before.
        let [before, mut owed] = [&version.attributes, &attributes].map(|attributes| {
            let object = Candidate::new(&self.key, attributes, version.size);
            policies.owed(&opened.bucket, &object.written_at(version.last_modified_ms))
        });
        owed.to
            .retain(|to| before.to.iter().all(|it| it.region != to.region));
        let attributes = row_check::sealed(&Columns::from(&version), &attributes)?;
        let event = if self.tags.is_empty() {
            ChangeEvent::DeleteTags
        } else {
            ChangeEvent::PutTags
        };
        let changed = existing.changed();
        let tagged = set_attributes(&existing.uid, &attributes);
        let change = changed.write(&writing, self.origin.logs(event));
        let bytes = BytesOf::Version(version.uid);
        let recorded = undo_log::record(&writing, Some(existing), AfterCut::Newest);
        let mut writes = Vec::from_iter(recorded.filter(|_| existing.is_current));
        writes.extend([tagged, change]);
        writes.extend(overrides::of_update(
            &opened.bucket,
            &existing.uid,
            tx.now_ms(),
        ));
        writes.extend(owed.stored(&bytes, Turn::Written, tx.now_ms()));
        tx.execute_all(&writes).await?;
        let dating = Dating::of(tx, &opened.bucket).await?;
        dating.other_tags(tx, &self.key, existing, &self.tags).await
    }
}
