//! Handles imported copies whose version the source no longer has.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. The *switch* is the moment from which, according to the operator, no client writes to the
//! source. Until the switch, a copy that the source lacks is *hidden* from clients, and
//! `import sync --delete` removes it.
//!
//! A delete at the source can't be distinguished from a lost drive or a rollback. So the removed
//! copy is *set aside*: it moves to another bucket. The copy instead stays visible, as a conflict,
//! if the source shows signs of a rollback, if the source looks wiped, or if clients may have
//! relied on the copy since the switch.

use std::collections::BTreeMap;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_metadata::command::{CopyObject, CreateBucket, WriteCondition};
use holdfast_metadata::identity::{BucketAccessChange, NewBucketAccess};
use holdfast_metadata::imports::KeyState;
use holdfast_metadata::links::{DifferenceKind, DifferenceRecord, Pair};
use holdfast_metadata::model::{
    Attributes, Bucket, BucketId, LockState, OpId, Origin, RetentionMode, Version, Versioning,
};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_s3::name::BucketName;
use serde_json::json;

use super::choices::keeps_local;
use super::read_through::none_if_ended;
use super::source::Source;
use super::sync_key::KeySync;
use crate::Engine;
use crate::remote::{Result, TransferError};

/// Keys of one listing that are looked up at once.
const CONCURRENT_LOOKUPS: usize = 16;

/// The treatment of a copy that the source lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Disposal {
    /// Remove it, because a client is about to replace it.
    Remove,
    /// Move it to the set-aside bucket, because the source has deleted or lost it.
    SetAside,
    /// Record a conflict for an operator to resolve.
    RecordConflict,
}

/// The bucket for the objects that the source of an import may have lost rather than deleted.
pub fn set_aside_bucket(name: &str, id: BucketId) -> String {
    const SUFFIX: &str = "-deleted-at-source";
    const MAX_NAME_LEN: usize = 63;
    match name.len() + SUFFIX.len() <= MAX_NAME_LEN {
        true => format!("{name}{SUFFIX}"),
        false => format!("bucket-{}{SUFFIX}", id.0),
    }
}

fn keeps_copy_visible(record: &DifferenceRecord) -> bool {
    record.difference.kind == DifferenceKind::Conflict || keeps_local(record)
}

/// Returns the imported copies that no client has changed and that the source no longer has, the
/// oldest first.
fn absent_copies<'s>(state: &'s KeyState, at_source: &[Version]) -> Vec<&'s Version> {
    let ids: std::collections::HashSet<_> = at_source.iter().map(|it| &it.version_id).collect();
    let copies = state.unchanged_imports();
    let mut absent: Vec<_> = copies.filter(|it| !ids.contains(&it.version_id)).collect();
    absent.reverse();
    absent
}

impl Engine {
    /// Takes `copies` that the source lacks, and returns the ones that must be hidden from clients.
    pub(super) async fn hidden_copies<'v>(
        &self,
        source: &Source,
        mut copies: Vec<&'v Version>,
    ) -> Result<Vec<&'v Version>> {
        if copies.is_empty() || !source.propagates_deletes().await? {
            return Ok(Vec::new());
        }
        let key_of = |it: &'v Version| str::from_utf8(&it.key).unwrap_or_default();
        let keys: Vec<_> = copies.iter().map(|it| key_of(it)).collect();
        let pair = Pair::import(source.bucket);
        let records = self.metadata.differences_of_keys(pair, &keys).await?;
        copies.retain(|it| !records.get(key_of(it)).is_some_and(keeps_copy_visible));
        let mut hidden = Vec::new();
        for copy in copies {
            if !self.is_under_compliance(copy).await? {
                hidden.push(copy);
            }
        }
        Ok(hidden)
    }

    /// Removes the hidden copies from each local state in `keys`. Each entry pairs the source's
    /// versions of a key with its local state.
    pub(super) async fn hide_deleted(
        &self,
        source: &Source,
        keys: &mut BTreeMap<String, (Vec<Version>, KeyState)>,
    ) -> Result<()> {
        let candidates = keys
            .values()
            .flat_map(|(theirs, local_state)| absent_copies(local_state, theirs));
        let hidden = self.hidden_copies(source, candidates.collect()).await?;
        let hidden: std::collections::HashSet<_> = hidden.iter().map(|it| it.uid).collect();
        for (_, state) in keys.values_mut() {
            state.versions.retain(|it| !hidden.contains(&it.uid));
        }
        Ok(())
    }

    /// Returns the source's versions and the local state of keys that a listing of the source
    /// lacks, or shows only in part.
    pub(super) async fn look_up_keys(
        &self,
        source: &Source,
        states: Vec<(String, KeyState)>,
    ) -> Result<BTreeMap<String, (Vec<Version>, KeyState)>> {
        let lookups = stream::iter(states).map(|(key, state)| async move {
            let theirs = source.all_versions_of(&key, &state).await?;
            Ok::<_, TransferError>((key, (theirs, state)))
        });
        let lookups = lookups.buffer_unordered(CONCURRENT_LOOKUPS);
        lookups.boxed().try_collect().await
    }

    /// Removes a key's hidden copies, so that they do not affect a client's write.
    pub(super) async fn follow_deletes(
        &self,
        bucket: BucketId,
        key: &str,
        disposal: Disposal,
    ) -> Result<()> {
        let follow = async {
            let (source, state) = (
                self.source(bucket).await?,
                self.key_state(bucket, key).await?,
            );
            if source.facts.is_switched || state.unchanged_imports().next().is_none() {
                return Ok(());
            }
            let theirs = source.all_versions_of(key, &state).await?;
            // A copy that is older than the source's current version is not the key's current
            // state. It is left to the background sync.
            let (mut copies, current) = (absent_copies(&state, &theirs), theirs.first());
            copies
                .retain(|own| current.is_none_or(|it| own.last_modified_ms >= it.last_modified_ms));
            for copy in self.hidden_copies(&source, copies).await? {
                self.dispose_of(&source, copy, disposal).await?;
            }
            Ok::<_, TransferError>(())
        };
        none_if_ended(follow.boxed().await).map(drop)
    }

    /// Removes a copy. Fails with `Refused` if the copy should be set aside and can't be.
    pub(super) async fn dispose_of(
        &self,
        source: &Source,
        copy: &Version,
        disposal: Disposal,
    ) -> Result<()> {
        if disposal == Disposal::SetAside && !copy.is_delete_marker {
            let (bucket, metadata) = self.open_set_aside_bucket(source).await?;
            let command = CopyObject {
                op: OpId::generate(),
                source: copy.uid,
                bucket,
                key: copy.key.clone(),
                attributes: Attributes {
                    provenance: None,
                    ..copy.attributes.clone()
                },
                condition: WriteCondition::default(),
                lock: LockState::default(),
                origin: Origin::default(),
            };
            metadata.copy_object(command).await?;
        }
        Ok(self.metadata.retract_imported(copy).await?)
    }

    /// Returns the name of the set-aside bucket, and creates the bucket if needed. It has
    /// versioning. Only root keys can use it, because a policy that denies a user the imported
    /// bucket would not apply to this one.
    ///
    /// Also returns a metadata handle for it, because the handle of a client's request can change
    /// only the request's bucket.
    async fn open_set_aside_bucket(&self, source: &Source) -> Result<(String, Metadata)> {
        let imported = &self.gateway.existing_bucket(&source.name).await?.bucket;
        let name = set_aside_bucket(&imported.name, imported.id);
        let refused = |cause: &str| {
            TransferError::Refused(format!("its copy can't move to bucket {name}: {cause}"))
        };
        if !imported.regions.is_empty() {
            return Err(refused("this bucket is confined to regions"));
        }
        match self
            .metadata
            .make_bucket(bucket_spec_like(imported, &name))
            .await
        {
            Ok(_) | Err(MetadataError::BucketExists) => {}
            Err(error) => return Err(error.into()),
        }
        let parsed = BucketName::parse(&name)?;
        let found = self.gateway.existing_bucket(&parsed).await?;
        if found.bucket.owner != imported.owner {
            return Err(refused("another account has that name"));
        }
        let metadata = self.metadata.for_bucket(found.bucket.id);
        if found.access.policy.is_none() {
            let change = BucketAccessChange::Policy(Some(root_only_policy(&name)));
            metadata
                .change_bucket_access(found.bucket.id, change)
                .await?;
        }
        if found.bucket.versioning != Versioning::Enabled {
            metadata.set_versioning(&name, Versioning::Enabled).await?;
        }
        Ok((name, metadata))
    }

    /// Returns whether the copy has an active compliance retention. No client can delete such a
    /// version, so if it is absent, the source has lost it.
    async fn is_under_compliance(&self, copy: &Version) -> Result<bool> {
        let retention = self.labels_of(copy).await?.lock.retention;
        Ok(retention.is_some_and(|it| {
            it.mode == RetentionMode::Compliance && it.until_ms > self.metadata.now_ms()
        }))
    }
}

fn bucket_spec_like(bucket: &Bucket, name: &str) -> CreateBucket {
    CreateBucket {
        name: name.to_owned(),
        policy: bucket.policy.clone(),
        location: None,
        object_lock: false,
        settings: BTreeMap::new(),
        access: NewBucketAccess {
            owner: bucket.owner,
            ..NewBucketAccess::default()
        },
    }
}

fn root_only_policy(bucket: &str) -> String {
    let deny = json!({
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": [format!("arn:aws:s3:::{bucket}"), format!("arn:aws:s3:::{bucket}/*")],
        "Condition": {"StringNotEquals": {"aws:PrincipalType": "Account"}},
    });
    json!({"Version": "2012-10-17", "Statement": [deny]}).to_string()
}

impl KeySync<'_> {
    /// Decides what the background sync does with a copy that the source lacks.
    pub(super) async fn disposal_of(&self, copy: &Version) -> Result<Disposal> {
        let (source, mode) = (self.source, self.mode);
        if !mode.is_pass || self.engine.is_under_compliance(copy).await? {
            return Ok(Disposal::RecordConflict);
        }
        if mode.allows_empty {
            return Ok(if mode.deletes {
                Disposal::SetAside
            } else {
                Disposal::RecordConflict
            });
        }
        if source.facts.has_ever_switched() {
            return Ok(Disposal::RecordConflict);
        }
        let metadata = &self.engine.metadata;
        let may_be_lost_by_rollback = !source.has_later_version_than(metadata, copy).await?
            && (mode.is_disputed || source.may_have_rolled_back(metadata).await?);
        Ok(match may_be_lost_by_rollback {
            true => Disposal::RecordConflict,
            false => Disposal::SetAside,
        })
    }
}
