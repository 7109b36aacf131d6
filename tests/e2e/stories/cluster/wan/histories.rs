//! Clients in all regions see one consistent history while links, workers and the database's leader
//! fail.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use super::bodies::Scan;
use super::clients::{Clients, Operation};
use super::watermark::Auditor;
use super::{ASYNC, await_copies, create_buckets, items};
use crate::stories::cluster::impatient::{self, Impatient};
use crate::stories::cluster::seeds;
use crate::support::cluster::Role;
use crate::support::lab::network::Quality;
use crate::support::lab::{Lab, Site, THREE_REGIONS, TWO_REGIONS, wait_until};
use crate::support::random::Random;
use crate::support::verdict::VerdictWatch;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// All links lose 1 % of their packets.
    PacketLoss,
    /// All connections between sites break.
    ConnectionReset,
    /// A region without the database's leader is cut off.
    Partition,
    /// A region's requests reach the leader's site, but the responses are dropped.
    OneWayPartition,
    WorkerKilled,
    /// The leader's site is cut off, a standby is promoted, and the old leader returns.
    LeaderFailover,
    /// A region's link to the leader's site has a round trip of up to half a second.
    Slow,
    /// A region's open connections to other sites silently drop all traffic, but new ones work.
    Silent,
}

/// Each run has all of these, in an order that the seed decides.
const FAULTS: [Fault; 7] = [
    Fault::PacketLoss,
    Fault::ConnectionReset,
    Fault::Partition,
    Fault::OneWayPartition,
    Fault::WorkerKilled,
    Fault::WorkerKilled,
    Fault::LeaderFailover,
];

const ASYNC_WRITE: Operation = Operation::AddVersion(ASYNC);
const READ_LEASE: Duration = Duration::from_secs(12);

#[test]
#[ignore = "long: use tests/run"]
fn all_regions_see_one_history_under_partitions_and_failovers() {
    story(
        THREE_REGIONS,
        &[&FAULTS[..], &[Fault::Slow, Fault::Silent]].concat(),
    );
}

#[test]
#[ignore = "long: use tests/run"]
fn two_regions_with_a_witness_see_one_history() {
    story(TWO_REGIONS, &FAULTS);
}

fn story(regions: &'static [Site], faults: &[Fault]) {
    for seed in seeds() {
        let mut lab = Lab::start("wan-histories", regions, seed);
        create_buckets(&lab);
        lab.admin(
            Site::East,
            &["bucket", "create", impatient::BUCKET, "--policy", ASYNC],
        );
        let gateways = regions.iter().map(|&site| lab.client(site));
        let mut impatient = Impatient::new(gateways.collect(), seed);
        let (clients, mut auditor) = (Clients::new(&lab, seed), Auditor::new(&lab));
        await_copies(&lab);
        lab.network.heal();
        let verdict = VerdictWatch::of_lab(&lab);
        auditor.during(&clients, || {
            clients.during(|| impatient.during(|| inject_all(&mut lab, &clients, faults, seed)))
        });
        println!("seed {seed}: {auditor}");
        clients.check(regions);
        every_debt_is_settled(&lab, &clients);
        impatient.check();
        verdict.end();
    }
}

fn inject_all(lab: &mut Lab, clients: &Clients, faults: &[Fault], seed: u64) {
    let (mut random, mut left) = (Random::new(seed), faults.to_vec());
    let mut counts: BTreeMap<Fault, u32> = BTreeMap::new();
    clients.await_full_service();
    while !left.is_empty() {
        let fault = left.swap_remove(random.below(left.len() as u64) as usize);
        let began = Instant::now();
        inject(fault, lab, clients, &mut random);
        lab.network.heal();
        let lasted = began.elapsed();
        clients.await_full_service();
        println!(
            "seed {seed}: {fault:?} for {lasted:.1?}, full service {:.1?} later",
            began.elapsed() - lasted
        );
        *counts.entry(fault).or_default() += 1;
    }
    println!(
        "seed {seed}: {} regions, faults {counts:?}, {} packets lost",
        lab.regions.len(),
        lab.network.lost_packets()
    );
}

fn inject(fault: Fault, lab: &mut Lab, clients: &Clients, random: &mut Random) {
    let leader = lab.database.leader();
    let follower = *random.pick(&regions_but(lab, leader));
    // Some partitions end before the timeouts for nodes (4 s) and the database (5 s), and some after.
    let duration = Duration::from_millis(random.between(2000, 8000));
    match fault {
        Fault::PacketLoss => {
            lab.network.set_all(Quality {
                loss_per_mille: 10,
                ..Quality::round_trip_ms(80)
            });
            clients.await_success(lab.regions, &[ASYNC_WRITE, Operation::Get]);
            wait_until("packets are lost", || lab.network.lost_packets() >= 20);
        }
        Fault::ConnectionReset => lab.network.reset_connections(),
        Fault::Partition => {
            lab.network.isolate(follower);
            let since = clients.now();
            thread::sleep(duration);
            clients.await_success(&regions_but(lab, follower), &[ASYNC_WRITE]);
            clients.await_success(&[follower], &[Operation::LocalRead]);
            assert_eq!(
                clients.served_by_leader_since(follower, since),
                [],
                "{follower:?} is cut off"
            );
        }
        Fault::OneWayPartition => {
            lab.network.cut(leader, follower);
            thread::sleep(duration);
        }
        Fault::WorkerKilled => {
            let site = *random.pick(lab.regions);
            lab.kill(site, &[Role::Worker]);
            clients.await_success(lab.regions, &[ASYNC_WRITE]);
            lab.restart(site, &[Role::Worker]);
        }
        Fault::LeaderFailover => fail_over(lab, clients),
        Fault::Slow => {
            let quality = Quality::round_trip_ms(random.between(250, 500));
            lab.network.set(leader, follower, quality);
            thread::sleep(duration);
            clients.await_success(lab.regions, &[ASYNC_WRITE, Operation::Get]);
        }
        Fault::Silent => {
            lab.network.silence(follower);
            clients.await_success(lab.regions, &[ASYNC_WRITE, Operation::List]);
        }
    }
}

/// Isolates the leader, so that its commits reach no standby. It keeps running, so only its read
/// lease stops it from serving reads once a standby is promoted. It then restarts as a leader:
/// first as the only server that its region can reach, and later next to the new leader.
fn fail_over(lab: &mut Lab, clients: &Clients) {
    let old = lab.database.leader();
    lab.network.isolate(old);
    thread::sleep(READ_LEASE);
    let since = clients.now();
    lab.database.fail_over();
    clients.await_success(&regions_but(lab, old), &[ASYNC_WRITE, Operation::Put]);
    lab.database.crash(old);
    lab.database.restart(old);
    clients.await_success(&regions_but(lab, old), &[ASYNC_WRITE, Operation::Put]);
    assert_eq!(
        clients.served_by_leader_since(old, since),
        [],
        "the old leader has served"
    );
    lab.network.heal();
    clients.await_success(lab.regions, &[ASYNC_WRITE, Operation::List]);
    lab.database.crash(old);
    lab.database.rebuild(old);
}

fn every_debt_is_settled(lab: &Lab, clients: &Clients) {
    // Only the final state matters from here on, so remove the latency to reach it sooner.
    lab.network.set_all(Quality::default());
    await_copies(lab);
    for &site in lab.regions {
        let (scan, mut missing) = (Scan::of(&lab.drives(site)), clients.acknowledged());
        missing.retain(|it| !scan.has(it.body));
        assert!(
            missing.is_empty(),
            "{site:?} is owed nothing, but lacks {missing:?}"
        );
        let plan = lab.admin(site, &["region", "plan", site.name()]);
        assert_eq!(items(&plan["buckets"]).count(), 0, "{plan}");
        lab.admin_eventually(site, &["verify", "--deep"]);
    }
}

fn regions_but(lab: &Lab, site: Site) -> Vec<Site> {
    site.others()
        .filter(|it| lab.regions.contains(it))
        .collect()
}
