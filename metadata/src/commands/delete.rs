//! DeleteObject: a marker appears, or a version goes.

use async_trait::async_trait;
use uuid::Uuid;

use crate::command::{DeleteObject, DeleteOutcome};
use crate::commands::Apply;
use crate::commands::condition;
use crate::commands::group_staging::{Staged, Staging};
use crate::commands::open::{Keys, Open, Opened};
use crate::commands::outcomes::Recorded;
use crate::error::MetadataError;
use crate::groups::GroupWrite;
use crate::imports::overrides;
use crate::model::{Attributes, ChangeCause, ChangeEvent, LockState, OpId, VersionId, Versioning};
use crate::sql::{Counts, Tx, Writes};
use crate::versions::write::{self, NewVersion, Removal};

#[async_trait]
impl Apply for DeleteObject {
    type Outcome = DeleteOutcome;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![&self.key]
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<DeleteOutcome, MetadataError> {
        let version = self.version.exact();
        let keys = match version {
            Some(_) => Keys::Known,
            None => Keys::KnownOrVersioned,
        };
        let open = Open::new(&self.bucket, &self.key, keys).of_version(version);
        let mut opened = open.run(tx).await?;
        if opened.head.is_none() && opened.bucket.mode.is_importing() {
            // The key's lock orders this delete and the import of the key.
            opened = Open::new(&self.bucket, &self.key, Keys::All)
                .of_version(version)
                .run(tx)
                .await?;
        }
        let existing = opened.existing.as_ref();
        condition::check_delete(&self.condition, existing)?;
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &self.op, tx.now_ms());
        let (mut changed, outcome) = match (version, opened.bucket.versioning) {
            (Some(version_id), _) => {
                let outcome = DeleteOutcome {
                    version_id: Some(version_id.clone()),
                    delete_marker: existing.is_some_and(|existing| existing.is_marker),
                };
                (self.remove(tx, &opened, writes).await?, outcome)
            }
            (None, Versioning::Unversioned) => {
                let outcome = DeleteOutcome {
                    version_id: None,
                    delete_marker: false,
                };
                (self.remove(tx, &opened, writes).await?, outcome)
            }
            (None, Versioning::Enabled | Versioning::Suspended) => {
                self.put_marker(tx, &opened, writes).await?
            }
        };
        recorded.check(&mut changed)?;
        Ok(outcome)
    }
}

#[async_trait]
impl Apply for Staged<DeleteObject> {
    type Outcome = DeleteOutcome;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.write.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<DeleteOutcome, MetadataError> {
        let delete = &self.write;
        if delete.version.exact().is_some() {
            return Err(MetadataError::NoSuchVersion);
        }
        let place = (delete.bucket.as_str(), &self.group, delete.key.as_slice());
        let staging = Staging::begin(tx, place, None).await?;
        let write = GroupWrite {
            condition: delete.condition.clone(),
            ..staging.write(ChangeEvent::Delete)
        };
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &delete.op, tx.now_ms());
        let (mut changed, staged) = staging.finish(tx, write, writes).await?;
        recorded.check(&mut changed)?;
        Ok(DeleteOutcome {
            delete_marker: staged.version_id.is_some(),
            version_id: staged.version_id,
        })
    }
}

impl DeleteObject {
    fn removal(&self) -> Removal<'_> {
        Removal {
            bypass: self.bypass,
            logged: self.origin.logs(match self.origin.cause {
                ChangeCause::Lifecycle => ChangeEvent::ExpireDelete,
                ChangeCause::Request | ChangeCause::Form | ChangeCause::Copy => ChangeEvent::Delete,
            }),
        }
    }

    /// Removes the version that was found, if one was.
    async fn remove(
        &self,
        tx: &mut Tx<'_>,
        opened: &Opened,
        writes: Writes<'_>,
    ) -> Result<Counts, MetadataError> {
        match &opened.existing {
            Some(existing) => {
                let writing = opened.writing(&self.key)?;
                write::remove(tx, writing, existing, self.removal(), writes).await
            }
            None => {
                let (bucket, names_null) = (
                    &opened.bucket,
                    self.version.exact().is_none_or(VersionId::is_null),
                );
                if bucket.mode.is_importing()
                    && bucket.versioning == Versioning::Unversioned
                    && names_null
                {
                    let writing = opened.writing(&self.key)?;
                    let hidden =
                        overrides::hide_at_source(&writing, self.removal().logged, tx.now_ms());
                    tx.execute_all(&hidden).await?;
                }
                tx.execute_batch(&writes).await
            }
        }
    }

    /// Puts a marker on the key; where versioning is suspended it takes the null version's place.
    async fn put_marker(
        &self,
        tx: &mut Tx<'_>,
        opened: &Opened,
        writes: Writes<'_>,
    ) -> Result<(Counts, DeleteOutcome), MetadataError> {
        let uid = Uuid::now_v7();
        let attributes = Attributes::default();
        let marker = NewVersion {
            uid,
            version_id: write::new_version_id(opened.bucket.versioning, &uid),
            is_marker: true,
            size: 0,
            etag: "",
            of_parts: 0,
            parts: None,
            attributes: &attributes,
            lock: LockState::default(),
            is_owed: false,
            logged: self.origin.logs(match self.origin.cause {
                ChangeCause::Lifecycle => ChangeEvent::ExpireMarker,
                ChangeCause::Request | ChangeCause::Form | ChangeCause::Copy => ChangeEvent::Marker,
            }),
        };
        let (writing, current) = (opened.writing(&self.key)?, opened.existing.as_ref());
        let changed = write::replace(tx, writing, current, &marker, writes).await?;
        let outcome = DeleteOutcome {
            version_id: Some(marker.version_id),
            delete_marker: true,
        };
        Ok((changed, outcome))
    }
}
