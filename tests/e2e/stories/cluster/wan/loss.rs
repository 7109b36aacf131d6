//! One of two regions dies at a random moment under load, with its database server. The versions
//! that Holdfast lists as lost must be exactly the unreadable ones, and must include no synchronous
//! write. The [`snapshots`] that are complete in the surviving region must stay readable and
//! restorable.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use serde_json::Value;

use super::clients::{CONTENDED, Clients, Operation};
use super::snapshots::{self, Replicated};
use super::versions::{self, Version};
use super::{ASYNC, MODES, SEMI_SYNC, SYNC, await_copies, create_buckets, items, retry};
use crate::stories::cluster::seeds;
use crate::support::client::{Call, Client};
use crate::support::lab::network::Quality;
use crate::support::lab::{ALL_ROLES, Lab, Site, TWO_REGIONS, eventually};
use crate::support::random::Random;
use crate::support::verdict::VerdictWatch;
use crate::support::xml::Element;

/// The regions die in turn. The first returns. The next one whose loss loses data is forgotten.
#[test]
#[ignore = "long: use tests/run"]
fn the_loss_list_of_a_killed_region_is_exactly_what_can_not_be_read() {
    for seed in seeds() {
        let mut lab = Lab::start("wan-loss", TWO_REGIONS, seed);
        create_buckets(&lab);
        let replicated = [(Site::East, Site::West), (Site::West, Site::East)]
            .map(|(home, other)| Replicated::create(&mut lab, home, other));
        let (clients, mut random) = (Clients::new(&lab, seed), Random::new(seed));
        for round in 0.. {
            assert!(round < 10, "no kill has hit an asynchronous copy");
            let [victim, survivor] = [0, 1].map(|it| TWO_REGIONS[(seed as usize + round + it) % 2]);
            let verdict = VerdictWatch::of_lab(&lab);
            kill_under_load(&mut lab, &clients, victim, &mut random);
            clients.check(&[survivor]);
            for bucket in &replicated {
                bucket.compare_in(&lab, survivor);
            }
            let lost = plan_is_exact(&lab, victim, survivor);
            println!(
                "seed {seed}: {victim:?} killed, {} versions are listed as lost and can't be read",
                lost.len()
            );
            if round > 0 && !lost.is_empty() {
                give_up(&lab, victim, survivor, &lost);
                let hit = replicated.iter().find(|it| it.home == victim);
                hit.unwrap().restore_in_the_other_region(&lab);
                break;
            }
            bring_back(&mut lab, victim, survivor);
            verdict.end();
        }
    }
}

fn kill_under_load(lab: &mut Lab, clients: &Clients, victim: Site, random: &mut Random) {
    lab.network.heal();
    clients.during(|| {
        clients.await_full_service();
        thread::sleep(Duration::from_millis(random.below(5000)));
        // Soon after a write, so that there is likely something to lose.
        clients.await_success(&[victim], &[Operation::AddVersion(ASYNC)]);
        thread::sleep(Duration::from_millis(random.below(300)));
        // To the other sites, the whole region stops responding at the same instant.
        lab.network.isolate(victim);
        lab.kill(victim, ALL_ROLES);
        lab.database.crash(victim);
        if lab.database.leader() == victim {
            lab.database.fail_over();
        }
    });
    // The checks need no simulated latency.
    lab.network.set_all(Quality::default());
}

/// Checks that `region plan` lists exactly the unreadable versions, and returns them.
fn plan_is_exact(lab: &Lab, victim: Site, survivor: Site) -> BTreeSet<Version> {
    let client = lab.client(survivor);
    let plan = || {
        let plan = lab.admin_eventually(survivor, &["region", "plan", victim.name(), "--list"]);
        let buckets = items(&plan["buckets"]).filter(is_of_the_load);
        let listed =
            buckets.flat_map(|of| items(&of["versions"]).map(|it| version(&of["bucket"], it)));
        listed.collect::<BTreeSet<_>>()
    };
    // A copy that has crossed the link may still be committed, and a busy gateway may refuse a read.
    eventually("the plan lists what can't be read", || {
        let listed = plan();
        let promised = listed
            .iter()
            .find(|it| [SYNC, SEMI_SYNC].contains(&&*it.bucket));
        assert_eq!(promised, None, "a synchronous write is in one region only");
        same(
            &listed,
            &versions::unreadable(&client, &all_versions(&client)?, 503)?,
        )?;
        Ok(listed)
    })
}

/// Restarts the region. It catches up without resurrecting anything that was deleted in its
/// absence.
fn bring_back(lab: &mut Lab, victim: Site, survivor: Site) {
    let client = lab.client(survivor);
    let key = format!("deleted-without-{}", victim.name());
    let put = Call::object("PUT", ASYNC, &key).body(b"short-lived");
    let [removed, _hidden] =
        [(); 2].map(|()| Version::written(ASYNC, &key, &retry(&client, &put, 200)));
    retry(&client, &removed.call("DELETE"), 204);
    retry(&client, &Call::object("DELETE", ASYNC, &key), 204);
    let markers = |client: &Client| {
        let call = Call::new("GET", &format!("/{ASYNC}"))
            .flag("versions")
            .query("prefix", &key);
        Element::parse(&retry(client, &call, 200).body)
            .all("DeleteMarker")
            .count()
    };
    let before = (
        eventually("versions are listed", || all_versions(&client)),
        markers(&client),
    );

    // Drop the data that the dead processes had in flight.
    lab.network.reset_connections();
    lab.network.heal();
    lab.network.set_all(Quality::default());
    lab.database.rebuild(victim);
    lab.restart(victim, ALL_ROLES);
    lab.await_ready();
    await_copies(lab);

    let client = lab.client(victim);
    let after = (
        eventually("versions are listed", || all_versions(&client)),
        markers(&client),
    );
    assert_eq!(after, before);
    retry(&client, &Call::object("GET", ASYNC, &key), 404);
    eventually("everything can be read", || {
        same(
            &BTreeSet::new(),
            &versions::unreadable(&client, &after.0, 503)?,
        )
    });
}

fn give_up(lab: &Lab, victim: Site, survivor: Site, planned: &BTreeSet<Version>) {
    for policy in MODES {
        lab.admin_eventually(
            survivor,
            &[
                "policy",
                "update",
                policy,
                "--commit",
                "async",
                "--region-copy",
                survivor.name(),
            ],
        );
    }
    // The command is refused until the region has been unreachable for a minute.
    lab.admin_eventually(survivor, &["region", "forget", victim.name(), "--yes"]);
    let lost = lab.admin(survivor, &["replication", "lost"]);
    let lost: BTreeSet<Version> = items(&lost["versions"])
        .filter(is_of_the_load)
        .map(|it| version(&it["bucket"], it))
        .collect();
    let client = lab.client(survivor);
    let gone = eventually("each version is read or gone", || {
        versions::unreadable(&client, &all_versions(&client)?, 410)
    });
    same(&lost, &gone).unwrap();
    assert!(
        lost.is_subset(planned),
        "{lost:?} is more than the plan's {planned:?}"
    );
}

fn is_of_the_load(entry: &&Value) -> bool {
    !entry["bucket"]
        .as_str()
        .unwrap()
        .starts_with(snapshots::PREFIX)
}

fn all_versions(client: &Client) -> Result<BTreeSet<Version>, String> {
    let mut all = versions::list(client, CONTENDED)?;
    for bucket in MODES {
        all.extend(versions::list(client, bucket)?);
    }
    Ok(all)
}

fn same(listed: &BTreeSet<Version>, unreadable: &BTreeSet<Version>) -> Result<(), String> {
    match listed == unreadable {
        true => Ok(()),
        false => Err(format!(
            "listed but readable: {:?}; unreadable but not listed: {:?}",
            listed - unreadable,
            unreadable - listed
        )),
    }
}

fn version(bucket: &Value, entry: &Value) -> Version {
    let [bucket, key, id] =
        [bucket, &entry["key"], &entry["version_id"]].map(|it| it.as_str().unwrap());
    Version::new(bucket, key, id)
}
