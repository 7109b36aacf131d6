//! Network partitions under client load. Neither side of a partition may damage data.

use std::thread;
use std::time::{Duration, Instant};

use super::impatient::{self, Impatient};
use super::load::Load;
use super::{CONFIG, DEADLINE, seeds};
use crate::support::cluster::{Cluster, ZONES};
use crate::support::links::Cut;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

/// The target that becomes unreachable or slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Zone,
    Database,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The named process is cut off.
    Cut(&'static str, Target, Cut),
    /// The process's open connections silently drop all traffic, but new ones work.
    Silent(&'static str, Target),
    /// The database, or one node of a zone, responds late to all processes.
    Slow(Target),
}

#[test]
#[ignore = "long: use tests/run"]
fn f39_f40_a_process_is_cut_off_from_a_zone_or_the_database() {
    let faults: Vec<Fault> = ["g1", "w1"]
        .into_iter()
        .flat_map(|name| [(name, Target::Zone), (name, Target::Database)])
        .flat_map(|(name, to)| [Cut::Everything, Cut::Answers].map(|cut| Fault::Cut(name, to, cut)))
        .collect();
    story("partitions", &faults);
}

#[test]
#[ignore = "long: use tests/run"]
fn links_to_nodes_and_the_database_are_slow_or_fall_silent() {
    let faults = [Target::Zone, Target::Database].map(|to| {
        [
            Fault::Slow(to),
            Fault::Silent("g1", to),
            Fault::Silent("w1", to),
        ]
    });
    story("slow-links", &faults.concat());
}

/// Injects all `faults`, in an order that the seed decides.
fn story(name: &str, faults: &[Fault]) {
    for seed in seeds() {
        let server = Server::prepare(name).in_cluster().with_links();
        let mut server = server.with_config(CONFIG);
        server.restart();
        server.client().create_bucket(impatient::BUCKET);
        let mut impatient =
            Impatient::new(vec![server.client_of("g1"), server.client_of("g2")], seed);
        let verdict = VerdictWatch::of(&mut server);
        let load = Load::new(server.client(), seed);
        let (mut random, mut left) = (Random::new(seed), faults.to_vec());
        impatient.during(|| {
            load.during(|load| {
                load.await_each_kind("before");
                while !left.is_empty() {
                    let fault = left.swap_remove(random.below(left.len() as u64) as usize);
                    println!("seed {seed}: {fault:?}");
                    inject(fault, server.cluster(), load, &mut random);
                }
            });
        });
        load.check();
        impatient.check();
        verdict.end();
        server.finish_and_verify(DEADLINE);
    }
}

fn inject(fault: Fault, cluster: &mut Cluster, load: &Load, random: &mut Random) {
    let zone = ZONES[random.below(ZONES.len() as u64) as usize];
    let (when, began) = (format!("{fault:?}, zone {zone}"), Instant::now());
    let mut between_ms = |least, most| Duration::from_millis(random.between(least, most));
    match fault {
        Fault::Cut(name, Target::Zone, cut) => cluster.cut_from_zone(name, zone, cut),
        Fault::Cut(name, Target::Database, cut) => cluster.cut_from_database(name, cut),
        Fault::Silent(name, Target::Zone) => {
            cluster.cut_from_zone(name, zone, Cut::OpenedBefore(began))
        }
        Fault::Silent(name, Target::Database) => {
            cluster.cut_from_database(name, Cut::OpenedBefore(began))
        }
        Fault::Slow(Target::Zone) => {
            let node = cluster.zone(zone).next().expect("a zone has nodes");
            node.link().delay_answers(between_ms(300, 700));
        }
        Fault::Slow(Target::Database) => cluster.database_link().delay_answers(between_ms(20, 80)),
    }
    if !matches!(fault, Fault::Cut(_, Target::Zone, _)) {
        thread::sleep(between_ms(1000, 3500));
    }
    // Without a database, requests wait until it responds again.
    if !matches!(fault, Fault::Cut(_, Target::Database, _)) {
        load.await_each_kind(&when);
    }
    println!("{when}: healed after {:.1?}", began.elapsed());
    cluster.heal();
    load.await_each_kind(&format!("{when}, and back"));
}
