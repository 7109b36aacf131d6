//! A version gets another storage class, in place and under its key's lock.
//!
//! Only the row changes here. The same transaction queues the version's blobs for the re-encode workers, and adds the
//! regions of the new class to the backlog. It removes no copy and no pending copy, so no region loses the version.

use crate::error::MetadataError;
use crate::model::{Attributes, ChangeEvent, Logged};
use crate::queries::row_check::{self, Columns};
use crate::queries::versions;
use crate::regions::destinations::Candidate;
use crate::regions::tables::copies::Policies;
use crate::regions::{BytesOf, Turn};
use crate::sql::Tx;
use crate::tables::layout_checks::ClassChange;
use crate::tables::versions::set_attributes;
use crate::versions::write::{Changed, Existing, Writing};

pub(super) async fn transition(
    tx: &mut Tx<'_>,
    writing: Writing<'_>,
    existing: &Existing,
    class: &str,
) -> Result<(), MetadataError> {
    let version = versions::of_uid(tx, &existing.uid).await?;
    let version = version.ok_or(MetadataError::NoSuchVersion)?;
    let attributes = Attributes {
        storage_class: Some(class.to_owned()),
        ..version.attributes.clone()
    };
    let policies = Policies::fetch(tx).await?;
    let [before, mut owed] = [&version.attributes, &attributes].map(|attributes| {
        let object = Candidate::new(writing.key, attributes, version.size);
        policies.owed(writing.bucket, &object.written_at(version.last_modified_ms))
    });
    owed.to
        .retain(|to| before.to.iter().all(|it| it.region != to.region));
    let sealed = row_check::sealed(&Columns::from(&version), &attributes)?;
    let changed = Changed {
        storage_class: Some(class),
        ..existing.changed()
    };
    let logged = Logged {
        event: ChangeEvent::Transition,
        origin: None,
    };
    let classes = ClassChange::between(&version.attributes, &attributes);
    let bytes = BytesOf::Version(version.uid);
    let mut writes = vec![
        set_attributes(&version.uid, &sealed),
        changed.write(&writing, logged),
    ];
    writes.extend(classes.check_blobs_of(&version.uid));
    // As a backfill: a day's transitions come at once, and must not delay the copies of new writes.
    writes.extend(owed.stored(&bytes, Turn::Older, tx.now_ms()));
    tx.execute_all(&writes).await
}
