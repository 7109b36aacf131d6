//! Each kind of process is killed, restarted and frozen in turn. Clients need at most their usual
//! retries.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use super::load::Load;
use super::{DEADLINE, seeds, start};
use crate::support::cluster::Role;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

/// A fault injected into a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// `kill -9`, and a restart some time later.
    Killed,
    /// A graceful stop and an immediate start, as in an upgrade.
    Restarted,
    /// SIGSTOP, and seconds later SIGCONT.
    Frozen,
}

#[test]
#[ignore = "long: use tests/run"]
fn one_process_after_another_dies_stops_and_freezes() {
    for seed in seeds() {
        let mut server = start("processes");
        fail_in_turn(&mut server, seed);
        server.finish_and_verify(DEADLINE);
    }
}

/// Injects each fault into each kind of process, under load.
pub(super) fn fail_in_turn(server: &mut Server, seed: u64) {
    let mut random = Random::new(seed);
    let verdict = VerdictWatch::of(server);
    let load = Load::new(server.client(), seed);
    let mut done: BTreeMap<(Role, Fault), u32> = BTreeMap::new();
    load.during(|load| {
        load.await_each_kind("before");
        let mut left: Vec<(Role, Fault)> = [Role::Node, Role::Worker, Role::Gateway]
            .into_iter()
            .flat_map(|role| {
                [Fault::Killed, Fault::Restarted, Fault::Frozen].map(|fault| (role, fault))
            })
            .collect();
        while !left.is_empty() {
            let (role, fault) = left.swap_remove(random.below(left.len() as u64) as usize);
            let of_role = server.cluster().processes.iter_mut();
            let mut of_role: Vec<_> = of_role.filter(|it| it.role == role).collect();
            let which = random.below(of_role.len() as u64) as usize;
            let process = &mut of_role[which];
            let when = format!("seed {seed}: {} {fault:?}", process.name);
            println!("{when}");
            match fault {
                Fault::Killed => {
                    process.kill();
                    load.await_each_kind(&when);
                    process.restart();
                }
                Fault::Restarted => {
                    assert!(process.stop(), "{when}:\n{}", process.log());
                    process.restart();
                }
                Fault::Frozen => {
                    process.signal("STOP");
                    thread::sleep(Duration::from_millis(random.between(1000, 6000)));
                    process.signal("CONT");
                }
            }
            load.await_each_kind(&format!("{when}, and is back"));
            load.settle();
            *done.entry((role, fault)).or_default() += 1;
        }
    });
    println!("seed {seed}: {done:?}");
    load.check();
    verdict.end();
}
