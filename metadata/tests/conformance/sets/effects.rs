//! The same writes must leave the same rows, whether they run in sets or one by one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join_all;
use holdfast_metadata::buckets::lifecycle::TransitionTime;
use holdfast_metadata::model::{ListEntry, Versioning};
use holdfast_types::{BlobId, FragmentIndex};
use sqlx::AssertSqlSafe;

use super::{Distance, at_distance, sent};
use crate::destinations::copy_west;
use crate::hooks::Watch;
use crate::lifecycle::{DAY_MS, drops, expires, lone_markers, set_rules};
use crate::world::{World, policy, query};
use crate::{links, postgres_server, seals, shared_locks, snapshots, transitions};

/// `b` is being imported, and has a link.
const BUCKETS: [&str; 5] = ["b", "plain", "versioned", "suspended", "history"];

const TABLES: &str = "heads versions slices blobs placements debts strays garbage outcomes changes deleted_keys history \
     kept_versions fallbacks owed_copies import_overrides layout_checks samples totals";

/// Random ids, numbers of transactions, and values that are derived from those.
const IGNORED: &str = "{uid,owner,op_id,version_id,attributes,drives,drive_number,change_number,check_number,\
     transaction_id,last_transaction}";

#[test]
fn sets_have_every_effect_of_single_writes() {
    if postgres_server::server().is_none() {
        return;
    }
    let runs = [
        (Mode::Alone, Distance::Near),
        (Mode::Together, Distance::Near),
        (Mode::Together, Distance::Far),
    ];
    let [alone, together, far] = runs.map(|(mode, distance)| {
        let mut states = Vec::new();
        at_distance(
            distance,
            Arc::new(Watch::default()),
            async |world, watch| {
                let states = &mut states;
                Script {
                    world,
                    watch,
                    mode,
                    distance,
                    states,
                }
                .run()
                .await;
            },
        );
        states
    });
    assert_eq!([alone.len(); 2], [together.len(), far.len()]);
    for table in TABLES.split_whitespace() {
        assert!(alone.iter().any(|it| !it[table].is_empty()), "{table}");
        for (step, (alone, together)) in alone.iter().zip(&together).enumerate() {
            assert_eq!(alone[table], together[table], "{table} after step {step}");
            assert_eq!(
                alone[table], far[step][table],
                "{table} after step {step}, from afar"
            );
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Mode {
    Alone,
    Together,
}

struct Script<'s> {
    world: &'s World,
    watch: &'s Watch,
    mode: Mode,
    distance: Distance,
    /// The rows of each table after each step.
    states: &'s mut Vec<BTreeMap<&'static str, Vec<String>>>,
}

impl Script<'_> {
    async fn run(&mut self) {
        let metadata = &self.world.metadata;
        self.prepare().await;
        self.write("pppp-d").await;
        snapshots::take(metadata, "history", "first").await;
        metadata
            .set_versioning("suspended", Versioning::Enabled)
            .await
            .unwrap();
        self.write("pppdp-").await;
        metadata
            .set_versioning("suspended", Versioning::Suspended)
            .await
            .unwrap();
        self.write("pdppp-").await;
        self.write("ppdpd-").await;
        self.delete_versions().await;
        for _ in 0..5 {
            self.world.clock.advance_ms(2 * DAY_MS);
            self.lifecycle().await;
        }
    }

    async fn prepare(&self) {
        let (world, metadata) = (self.world, &self.world.metadata);
        for bucket in &BUCKETS[1..] {
            world.bucket(bucket).await;
        }
        metadata
            .set_versioning("versioned", Versioning::Enabled)
            .await
            .unwrap();
        metadata.put_policy(policy("glacier")).await.unwrap();
        links::start_mirror(world).await;
        seals::admit(world).await;
        copy_west(world, Vec::new(), Some(60)).await;
        let cooling = transitions::moves(&[("GLACIER", TransitionTime::Days(1))]);
        for bucket in ["plain", "versioned", "suspended"] {
            set_rules(
                metadata,
                bucket,
                vec![cooling.clone(), expires(3), drops(1, 1), lone_markers()],
            )
            .await;
        }
    }

    /// In each bucket, puts (`p`) or deletes (`d`) the key that is named after the letter's position.
    async fn write(&mut self, pattern: &str) {
        let (world, mut writes) = (self.world, Vec::new());
        for bucket in BUCKETS {
            for (place, letter) in pattern.char_indices().filter(|it| it.1 != '-') {
                let (key, number) = (place.to_string(), 30 * self.states.len() + writes.len());
                let mut put =
                    world.put_of(bucket, &key, 100 + number as u64, &format!("e{number}"));
                let blob = put.blob.as_mut().unwrap();
                blob.id = BlobId::from_bytes([number as u8; 16]);
                put.op = blob.id.into();
                if place == 0 {
                    let drive = blob.placement.drives[5].take();
                    blob.debts.push((FragmentIndex(5), drive));
                    blob.strays.push((FragmentIndex(5), drive.unwrap()));
                } else if place == 1 {
                    blob.seal = Some(seals::seal(Some(seals::OLD), blob.len - 16));
                }
                writes.push(async move {
                    match letter {
                        'p' => drop(world.metadata.put_object(put).await.unwrap()),
                        _ => drop(world.delete(bucket, &key).await),
                    }
                });
            }
        }
        self.step(writes).await;
    }

    /// Deletes the current version of the keys 0 and 2, and the newest noncurrent one of the others.
    async fn delete_versions(&mut self) {
        let (world, mut deletes) = (self.world, BTreeMap::new());
        for name in BUCKETS {
            let all = query(&world.metadata.bucket(name).await.unwrap(), 100);
            for entry in world.metadata.list_versions(&all).await.unwrap().entries {
                if let ListEntry::Version(it) = entry
                    && it.is_current == matches!(&it.key[..], b"0" | b"2")
                {
                    let key = String::from_utf8(it.key).unwrap();
                    deletes.entry((name, key)).or_insert(it.version_id);
                }
            }
        }
        let deletes = deletes
            .iter()
            .map(|((bucket, key), id)| world.delete_version(bucket, key, id));
        self.step(deletes.collect()).await;
    }

    async fn lifecycle(&mut self) {
        let (metadata, mut keys) = (&self.world.metadata, BTreeSet::new());
        let mut due = metadata.due_versions(None, 100).await.unwrap();
        due.retain(|it| keys.insert((it.bucket, it.key.clone())));
        let checks = due
            .into_iter()
            .map(|it| async { metadata.apply_lifecycle(it).await.unwrap() });
        self.step(checks.collect()).await;
    }

    async fn step(&mut self, commands: Vec<impl Future>) {
        self.watch.reset();
        if self.mode == Mode::Together {
            join_all(commands).await;
            let ends = ["COMMIT", "ROLLBACK"].map(|end| sent(self.watch, end));
            // Only client writes are buffered, and those to the same key run in turn, even in
            // different buckets.
            let most = if self.distance == Distance::Far {
                BUCKETS.len()
            } else {
                1
            };
            assert!(
                (1..=most).contains(&ends[0]) && ends[1] == 0,
                "step {}: {ends:?}",
                self.states.len()
            );
        } else {
            for command in commands {
                command.await;
            }
        }
        let (mut monitor, mut state) = (shared_locks::monitor(self.world).await, BTreeMap::new());
        for table in TABLES.split_whitespace() {
            let sql = format!(
                "WITH totals AS (SELECT bucket_id, SUM(versions) AS versions, SUM(bytes) AS bytes FROM usage_deltas \
                 GROUP BY 1) SELECT (to_jsonb(whole) - '{IGNORED}'::text[])::text FROM {table} AS whole ORDER BY 1"
            );
            let rows = sqlx::query_scalar(AssertSqlSafe(sql)).fetch_all(&mut monitor);
            state.insert(table, rows.await.unwrap());
        }
        self.states.push(state);
        self.world.clock.advance_ms(1000);
    }
}
