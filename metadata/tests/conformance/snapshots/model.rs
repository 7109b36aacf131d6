//! Random writes, snapshots, restores and forks against a model that keeps a full copy of each state.
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_HISTORY_SEEDS` their number.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{ExpectedObject, PutTags, RenameObject};
use holdfast_metadata::model::{
    Detail, ListEntry, ListQuery, OpId, Origin, Version, VersionSelector, Versioning,
};
use holdfast_metadata::objects::groups::CommitGroup;
use holdfast_metadata::snapshots::{Point, RestoreRequest};
use holdfast_types::BlobId;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{name, point, restore, restore_of, settle, take};
use crate::invariants;
use crate::world::{World, complete_of, copy_of, delete_of, query};

crate::on_both! {
    every_snapshot_and_fork_stays_as_its_copy_in_the_model,
}

const KEYS: [&str; 9] = ["a", "a/1", "a/2", "a/b/1", "a0", "b/1", "b/2", "c", "é"];
const STEPS: u32 = 150;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Object {
    etag: String,
    tags: BTreeMap<String, String>,
    blobs: Vec<BlobId>,
}

type State = BTreeMap<String, Object>;

#[derive(Default)]
struct ModelBucket {
    now: State,
    snapshots: BTreeMap<String, State>,
}

struct Run<'w> {
    world: &'w World,
    random: StdRng,
    buckets: BTreeMap<String, ModelBucket>,
    /// Unique in the run, for names and ETags.
    label: String,
}

async fn every_snapshot_and_fork_stays_as_its_copy_in_the_model(world: World) {
    let setting = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    let first: u64 = setting("HOLDFAST_SEED", 0);
    for seed in first..first + setting("HOLDFAST_HISTORY_SEEDS", 2) {
        println!("seed {seed}");
        let base = format!("base-{seed}");
        world.bucket(&base).await;
        let buckets = BTreeMap::from([(base.clone(), ModelBucket::default())]);
        let mut run = Run {
            world: &world,
            random: StdRng::seed_from_u64(seed),
            buckets,
            label: String::new(),
        };
        for step in 0..STEPS {
            run.label = format!("s{seed}-{step}");
            if seed % 2 == 1 && step % 40 == 10 {
                let versioning = if step % 80 == 10 {
                    Versioning::Enabled
                } else {
                    Versioning::Suspended
                };
                world
                    .metadata
                    .set_versioning(&base, versioning)
                    .await
                    .unwrap();
            }
            run.step().await;
            if step % 30 == 29 {
                run.check_all().await;
            }
        }
        run.delete_all().await;
        check_nothing_is_left(&world).await;
    }
}

/// Checks that all bytes are released and no row of history is left.
pub(super) async fn check_nothing_is_left(world: &World) {
    macro_rules! rows_of {
        ($($table:literal)*) => { &[$(($table, concat!("SELECT COUNT(*) FROM ", $table))),*] };
    }
    const LEFT: &[(&str, &str)] = rows_of!(
        "slices" "history" "histories" "kept_versions" "cuts" "dropped_cuts" "forks" "fork_keys" "restores"
    );
    invariants::check_none(world, LEFT).await;
}

impl Run<'_> {
    fn key(&mut self) -> String {
        KEYS[self.random.random_range(0..KEYS.len())].to_owned()
    }

    fn model(&mut self, bucket: &str) -> &mut ModelBucket {
        self.buckets.get_mut(bucket).unwrap()
    }

    fn any_snapshot(&mut self, bucket: &str) -> Option<(String, State)> {
        let (name, state) = self.buckets[bucket]
            .snapshots
            .iter()
            .choose(&mut self.random)?;
        Some((name.clone(), state.clone()))
    }

    async fn step(&mut self) {
        let bucket = self
            .buckets
            .keys()
            .choose(&mut self.random)
            .unwrap()
            .clone();
        let (metadata, label) = (&self.world.metadata, self.label.clone());
        match (self.random.random_range(0..100), self.any_snapshot(&bucket)) {
            (0..12, _) => {
                take(metadata, &bucket, &label).await;
                let model = self.model(&bucket);
                model.snapshots.insert(label, model.now.clone());
            }
            (12..18, Some((snapshot, _))) => self.delete_snapshot(&bucket, &snapshot).await,
            (18..22, Some(snapshot)) => self.restore(&bucket, snapshot).await,
            (22..26, Some((snapshot, now))) if self.buckets.len() < 4 => {
                metadata
                    .create_fork(
                        &label,
                        &bucket,
                        point(&snapshot),
                        holdfast_metadata::snapshots::BaseDenies::Keep,
                    )
                    .await
                    .unwrap();
                self.buckets.insert(
                    label,
                    ModelBucket {
                        now,
                        ..ModelBucket::default()
                    },
                );
            }
            (26..28, _) if metadata.bucket(&bucket).await.unwrap().mode.is_fork() => {
                metadata.detach_fork(&bucket).await.unwrap()
            }
            (28..38, _) => drop(metadata.maintain_history(super::ANY_KEY).await.unwrap()),
            (_, snapshot) => self.write(&bucket, snapshot).await,
        }
    }

    async fn write(&mut self, name: &str, snapshot: Option<(String, State)>) {
        let (world, metadata, etag) = (self.world, &self.world.metadata, self.label.clone());
        let (bucket, key, other) = (metadata.bucket(name).await.unwrap(), self.key(), self.key());
        metadata
            .inherit(&bucket, &[key.clone().into(), other.clone().into()])
            .await
            .unwrap();
        let (kind, now) = (
            self.random.random_range(0..9),
            &mut self.buckets.get_mut(name).unwrap().now,
        );
        let object = |etag: &str, blobs| Object {
            etag: etag.to_owned(),
            tags: BTreeMap::new(),
            blobs,
        };
        let put = world.put_of(name, &key, 10, &etag);
        let written = object(&etag, vec![put.blob.as_ref().unwrap().id]);
        match (kind, now.get(&key).cloned(), snapshot) {
            (0, ..) => {
                world.delete(name, &key).await;
                now.remove(&key);
            }
            (1, Some(object), _) => {
                let tags = BTreeMap::from([("tag".to_owned(), etag)]);
                let (bucket, version, origin) =
                    (name.to_owned(), VersionSelector::Current, Origin::default());
                metadata
                    .put_tags(PutTags {
                        bucket,
                        key: key.clone().into(),
                        version,
                        tags: tags.clone(),
                        origin,
                    })
                    .await
                    .unwrap();
                now.insert(key, Object { tags, ..object });
            }
            (2, Some(object), _) if key != other => {
                let rename = RenameObject {
                    op: OpId::generate(),
                    bucket: name.to_owned(),
                    source: world.current(&bucket, &key).await.unwrap().uid,
                    source_key: key.clone().into(),
                    key: other.clone().into(),
                    destination: ExpectedObject::Any,
                    token: None,
                    origin: Origin::default(),
                };
                metadata.rename_object(rename).await.unwrap();
                now.remove(&key);
                now.insert(other, object);
            }
            (3, ..) if key != other => {
                let group = metadata.open_group(name).await.unwrap();
                metadata.stage_put(group, put).await.unwrap();
                metadata
                    .stage_delete(group, delete_of(name, &other, None))
                    .await
                    .unwrap();
                let commit = CommitGroup {
                    op: OpId::generate(),
                    bucket: name.to_owned(),
                    group,
                    awaited: None,
                    origin: Origin::default(),
                };
                metadata.commit_group(commit).await.unwrap();
                now.remove(&other);
                now.insert(key, written);
            }
            (4, _, Some((snapshot, then))) if then.contains_key(&other) => {
                let source = metadata
                    .find_at(
                        &bucket,
                        Some(&point(&snapshot)),
                        other.as_bytes(),
                        None,
                        Detail::Plain,
                    )
                    .await;
                metadata
                    .copy_object(copy_of(&source.unwrap().version, name, &key))
                    .await
                    .unwrap();
                now.insert(key, object(&then[&other].etag, then[&other].blobs.clone()));
            }
            (5, ..) => {
                let upload = world.upload(name, &key).await;
                let parts = [1, 2].map(|number| world.part_of(name, &upload, number, 5));
                let blobs = parts
                    .iter()
                    .map(|it| it.blob.as_ref().unwrap().id)
                    .collect();
                let [first, second] = parts.map(|it| metadata.put_part(it));
                let mut complete = complete_of(
                    name,
                    &upload,
                    &[&first.await.unwrap(), &second.await.unwrap()],
                );
                complete.etag.clone_from(&etag);
                metadata.complete_upload(complete).await.unwrap();
                now.insert(key, object(&etag, blobs));
            }
            (6, ..) if bucket.versioning != Versioning::Unversioned => {
                let Ok(current) = world.current(&bucket, &key).await else {
                    return;
                };
                world.delete_version(name, &key, &current.version_id).await;
                // The model does not track noncurrent versions.
                match world
                    .current(&bucket, &key)
                    .await
                    .ok()
                    .filter(|it| !it.is_delete_marker)
                {
                    Some(older) => now.insert(key, read(world, &older).await),
                    None => now.remove(&key),
                };
            }
            _ => {
                metadata.put_object(put).await.unwrap();
                now.insert(key, written);
            }
        }
    }

    async fn delete_snapshot(&mut self, name_of_bucket: &str, snapshot: &str) {
        let metadata = &self.world.metadata;
        let bucket = metadata.bucket(name_of_bucket).await.unwrap();
        settle(self.world).await;
        let before = metadata.history(&bucket).await.unwrap().kept;
        let freed = metadata
            .freed_by_deleting(&bucket, vec![name(snapshot)])
            .await
            .unwrap();
        metadata
            .delete_snapshots(name_of_bucket, vec![name(snapshot)])
            .await
            .unwrap();
        self.model(name_of_bucket).snapshots.remove(snapshot);
        // Otherwise the pruning is interleaved with the next writes.
        if self.random.random() {
            settle(self.world).await;
            let after = metadata.history(&bucket).await.unwrap().kept;
            assert_eq!(
                (freed.versions, freed.bytes),
                (before.versions - after.versions, before.bytes - after.bytes),
                "{}",
                self.label
            );
        }
    }

    async fn restore(&mut self, name: &str, (snapshot, then): (String, State)) {
        let prefix = ["", "a/"][self.random.random_range(0..2)];
        let bucket = self.world.metadata.bucket(name).await.unwrap();
        let request = RestoreRequest {
            prefix: prefix.to_owned(),
            ..restore_of(name, point(&snapshot))
        };
        let done = restore(self.world, &bucket, request).await;
        assert_eq!(done.skipped, 0);
        let model = self.model(name);
        model
            .snapshots
            .insert(done.undo_snapshot, model.now.clone());
        model.now.retain(|key, _| !key.starts_with(prefix));
        model
            .now
            .extend(then.into_iter().filter(|(key, _)| key.starts_with(prefix)));
    }

    async fn check_all(&mut self) {
        invariants::check(self.world).await;
        for name in Vec::from_iter(self.buckets.keys().cloned()) {
            let now = self.buckets[&name].now.clone();
            self.check(&name, None, &now).await;
            for (snapshot, then) in self.buckets[&name].snapshots.clone() {
                self.check(&name, Some(&point(&snapshot)), &then).await;
                let other = self.any_snapshot(&name).filter(|_| self.random.random());
                let (to, state) = other.map_or((None, now.clone()), |(name, state)| {
                    (Some(point(&name)), state)
                });
                let differing = KEYS
                    .into_iter()
                    .filter(|key| then.get(*key) != state.get(*key));
                let found = self.diff(&name, &point(&snapshot), to.as_ref()).await;
                assert_eq!(
                    found,
                    Vec::from_iter(differing),
                    "{}: {name} from {snapshot} to {to:?}",
                    self.label
                );
            }
        }
    }

    async fn check(&mut self, name: &str, point: Option<&Point>, expected: &State) {
        let (metadata, place) = (
            &self.world.metadata,
            format!("{}: {name} at {point:?}", self.label),
        );
        let (bucket, mut found) = (metadata.bucket(name).await.unwrap(), State::new());
        for version in metadata
            .objects_at(&bucket, point, &KEYS.map(Vec::from))
            .await
            .unwrap()
        {
            found.insert(
                String::from_utf8(version.key.clone()).unwrap(),
                read(self.world, &version).await,
            );
        }
        assert_eq!(found, *expected, "{place}");

        let (prefix, has_folders) = (
            ["", "a", "a/"][self.random.random_range(0..3)],
            self.random.random::<bool>(),
        );
        let entry = |key: &String| {
            let folder = key.strip_prefix(prefix)?.find('/').filter(|_| has_folders);
            Some(folder.map_or(key.clone(), |at| key[..=prefix.len() + at].to_owned()))
        };
        let entries: BTreeSet<String> = expected.keys().filter_map(entry).collect();
        let limit = [1, 3, 1000][self.random.random_range(0..3)];
        let mut page = ListQuery {
            prefix: prefix.into(),
            delimiter: has_folders.then(|| "/".into()),
            ..query(&bucket, limit)
        };
        let mut listed = Vec::new();
        loop {
            let found = metadata.list_at(&bucket, point, &page).await.unwrap();
            assert!(found.entries.len() == limit || !found.truncated, "{place}");
            for entry in found.entries {
                let (ListEntry::Version(Version { key, .. }) | ListEntry::CommonPrefix(key)) =
                    entry;
                listed.push(String::from_utf8(key.clone()).unwrap());
                page.after = Some(key);
            }
            if !found.truncated {
                break;
            }
        }
        assert_eq!(listed, Vec::from_iter(entries), "{place}: {page:?}");
    }

    async fn diff(&self, name: &str, from: &Point, to: Option<&Point>) -> Vec<String> {
        let metadata = &self.world.metadata;
        let (bucket, mut keys, mut after) =
            (metadata.bucket(name).await.unwrap(), Vec::new(), None);
        loop {
            let page = metadata
                .diff(&bucket, (from, to), b"", after.as_ref(), 7)
                .await
                .unwrap();
            keys.extend(
                page.entries
                    .into_iter()
                    .map(|it| String::from_utf8(it.key).unwrap()),
            );
            after = page.next;
            if after.is_none() {
                keys.sort();
                return keys;
            }
        }
    }

    async fn delete_all(mut self) {
        let metadata = &self.world.metadata;
        for (bucket, model) in &self.buckets {
            metadata
                .delete_snapshots(bucket, model.snapshots.keys().map(|it| name(it)).collect())
                .await
                .unwrap();
        }
        settle(self.world).await;
        // A base can be deleted only after its forks.
        while let Some(name) = self.buckets.keys().choose(&mut self.random).cloned() {
            let bucket = metadata.bucket(&name).await.unwrap();
            let deleted = if bucket.mode.is_fork() {
                metadata.delete_fork(&name).await
            } else {
                for entry in metadata
                    .list_versions(&query(&bucket, 1000))
                    .await
                    .unwrap()
                    .entries
                {
                    let ListEntry::Version(it) = entry else {
                        unreachable!()
                    };
                    self.world
                        .delete_version(
                            &name,
                            std::str::from_utf8(&it.key).unwrap(),
                            &it.version_id,
                        )
                        .await;
                }
                metadata.delete_bucket(&name).await
            };
            if !matches!(deleted, Err(MetadataError::Conflict(_))) {
                deleted.unwrap();
                self.buckets.remove(&name);
                settle(self.world).await;
                assert_matches!(
                    metadata.bucket(&name).await,
                    Err(MetadataError::NoSuchBucket)
                );
            }
        }
    }
}

async fn read(world: &World, version: &Version) -> Object {
    let blobs = world
        .slices(version)
        .await
        .iter()
        .map(|it| it.blob.blob)
        .collect();
    Object {
        etag: version.etag.clone(),
        tags: version.attributes.tags.clone(),
        blobs,
    }
}
