//! Writes in the east in each commit mode, while one or both of the other regions are slow, dying, dead or frozen.
//!
//! The other regions' workers are stopped, so whatever is on their drives was put there by the write itself. Their
//! database servers keep running: without a standby no write succeeds in any mode.

use std::io::{BufReader, Write as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use super::bodies::{Body, Scan};
use super::{
    ASYNC, MODES, SEMI_SYNC, SYNC, await_copies, confinement, create_buckets, retry, traffic,
};
use crate::support::client::Call;
use crate::support::cluster::Role;
use crate::support::http;
use crate::support::lab::Site::{self, East, North, West};
use crate::support::lab::network::{Quality, Traffic};
use crate::support::lab::{Lab, THREE_REGIONS, eventually};

const OTHERS: [Site; 2] = [West, North];
/// Several stripes, so that the first half is forwarded before the second arrives.
const LONG: u64 = 3 << 20;
const SHORT: u64 = 300_000;

#[test]
#[ignore = "long: use tests/run"]
fn commit_modes_hold_while_other_regions_are_slow_dying_or_dead() {
    let mut lab = Lab::start("wan-commit", THREE_REGIONS, 0);
    create_buckets(&lab);
    for site in OTHERS {
        lab.each(site, &[Role::Worker], |it| assert!(it.stop()));
    }
    lab.network.heal();
    let mut writes = Vec::new();
    for victims in [&OTHERS[..1], &OTHERS[..]] {
        slow(&lab, victims, &mut writes);
        dying(&mut lab, victims, &mut writes);
        unavailable(&lab, victims, &mut writes);
        victims
            .iter()
            .for_each(|&site| lab.restart(site, &[Role::Node]));
        write_until_acknowledged(&lab, SYNC, &mut writes);
    }
    lab.each(West, &[Role::Node], |node| node.signal("STOP"));
    unavailable(&lab, &[West], &mut writes);
    lab.each(West, &[Role::Node], |node| node.signal("CONT"));
    promised_writes_outlive_their_region(&mut lab, &writes);

    lab.network.set_all(Quality::default());
    OTHERS
        .into_iter()
        .for_each(|site| lab.restart(site, &[Role::Worker]));
    await_copies(&lab);
    for write in &writes {
        write.check_in(&lab, North);
    }

    // These checks reuse the lab to avoid starting another.
    confinement::canaries_stay_in_their_region(&lab);
    lab.network.heal();
    traffic::a_copy_crosses_the_link_once(&lab);
    traffic::a_remote_range_costs_the_range(&lab);
}

/// Slows the links to the victims. Writes succeed in every mode.
fn slow(lab: &Lab, victims: &[Site], writes: &mut Vec<Write>) {
    for &site in victims {
        lab.network.set(
            East,
            site,
            Quality {
                bytes_per_second: Some(500_000),
                ..Quality::round_trip_ms(300)
            },
        );
    }
    for mode in MODES {
        write_until_acknowledged(lab, mode, writes);
    }
    lab.network.heal();
}

/// The victims' nodes are killed when half of each body is sent. `semi-sync` may then fail though one region is left.
fn dying(lab: &mut Lab, victims: &[Site], writes: &mut Vec<Write>) {
    let uploads =
        MODES.map(|mode| eventually("half a body is passed on", || Upload::in_flight(lab, mode)));
    victims
        .iter()
        .for_each(|&site| lab.kill(site, &[Role::Node]));
    for upload in uploads {
        let write = upload.finish(lab);
        if !is_possible(write.mode, victims) {
            assert!(write.refusal.is_some(), "{write:?} without {victims:?}");
        }
        if write.mode == ASYNC {
            assert!(!write.blames(victims), "{write:?}");
        }
        writes.push(write);
    }
}

/// Writes in modes that need a victim fail with an error that names it. The others succeed.
fn unavailable(lab: &Lab, victims: &[Site], writes: &mut Vec<Write>) {
    for mode in MODES.into_iter().rev() {
        if is_possible(mode, victims) {
            write_until_acknowledged(lab, mode, writes);
            continue;
        }
        // On a busy machine another region may be slow too, and be named instead.
        writes.push(eventually("the refusal names the region", || {
            let write = Upload::begin(lab, mode, SHORT).finish(lab);
            assert!(write.refusal.is_some(), "{write:?} without {victims:?}");
            if write.blames(victims) {
                Ok(write)
            } else {
                Err(format!("{write:?}"))
            }
        }));
    }
}

/// Without the east's nodes, synchronous writes can be read, and asynchronous ones are 503 rather than 404.
fn promised_writes_outlive_their_region(lab: &mut Lab, writes: &[Write]) {
    lab.kill(East, &[Role::Node]);
    for write in writes.iter().filter(|it| it.refusal.is_none()) {
        match write.mode {
            ASYNC => drop(lab.client(West).expect(503, &write.get())),
            _ => write.check_in(lab, West),
        }
    }
    lab.restart(East, &[Role::Node]);
    lab.await_ready();
}

fn write_until_acknowledged(lab: &Lab, mode: &'static str, writes: &mut Vec<Write>) {
    eventually(&format!("a write to {mode} succeeds"), || {
        let write = Upload::begin(lab, mode, SHORT).finish(lab);
        let outcome = write.refusal.clone().map_or(Ok(()), Err);
        writes.push(write);
        outcome
    });
}

/// Returns how many other regions must have the bytes before the response.
fn promised_regions(mode: &str) -> usize {
    match mode {
        ASYNC => 0,
        SEMI_SYNC => 1,
        _ => OTHERS.len(),
    }
}

fn is_possible(mode: &str, victims: &[Site]) -> bool {
    promised_regions(mode) + victims.len() <= OTHERS.len()
}

/// A PUT of which the first half is sent.
struct Upload {
    mode: &'static str,
    body: Body,
    stream: TcpStream,
    rest: Vec<u8>,
}

impl Upload {
    fn begin(lab: &Lab, mode: &'static str, len: u64) -> Self {
        let (client, body) = (lab.client(East), Body::new(len));
        let mut request =
            client.signed(&Call::object("PUT", mode, &body.key()).body(&body.bytes()));
        let rest = request.split_off(request.len() / 2);
        let mut stream = http::connect(client.address).unwrap();
        // A refusal may close the connection early.
        stream.write_all(&request).ok();
        Self {
            mode,
            body,
            stream,
            rest,
        }
    }

    /// Begins an upload, and waits until bytes are flowing to as many regions as the mode requires.
    fn in_flight(lab: &Lab, mode: &'static str) -> Result<Self, String> {
        let sent = |site| lab.network.bytes_to(site, Traffic::Storage);
        let (before, began) = (OTHERS.map(|site| (site, sent(site))), Instant::now());
        let upload = Self::begin(lab, mode, LONG);
        while before
            .iter()
            .filter(|&&(site, bytes)| sent(site) > bytes + LONG / 8)
            .count()
            < promised_regions(mode)
        {
            if began.elapsed().as_secs() >= 5 {
                return Err(format!("{mode} sends nothing to other regions"));
            }
            thread::sleep(Duration::from_millis(10));
        }
        Ok(upload)
    }

    /// Sends the rest. The response must be 200 with the bytes in the regions that the mode
    /// requires, or 503 with nothing visible.
    fn finish(mut self, lab: &Lab) -> Write {
        self.stream.write_all(&self.rest).ok();
        let answer = http::read_response(&mut BufReader::new(&self.stream), "PUT").unwrap();
        let refusal =
            (answer.status != 200).then(|| String::from_utf8_lossy(&answer.body).into_owned());
        let write = Write {
            mode: self.mode,
            body: self.body,
            refusal,
        };
        if answer.status == 200 {
            let holders = OTHERS
                .iter()
                .filter(|&&site| Scan::of(&lab.drives(site)).has(self.body));
            assert!(
                holders.count() >= promised_regions(self.mode),
                "{write:?} was acknowledged too early"
            );
        } else {
            assert_eq!(answer.status, 503, "{write:?}");
        }
        write.check_in(lab, East);
        write
    }
}

/// A PUT that got a response.
#[derive(Debug)]
struct Write {
    mode: &'static str,
    body: Body,
    refusal: Option<String>,
}

impl Write {
    fn get(&self) -> Call {
        Call::object("GET", self.mode, &self.body.key())
    }

    fn blames(&self, sites: &[Site]) -> bool {
        let message = self.refusal.as_deref().unwrap_or_default();
        sites.iter().any(|site| message.contains(site.name()))
    }

    /// Checks that the object is readable in `site` if the PUT was acknowledged, and absent
    /// otherwise.
    fn check_in(&self, lab: &Lab, site: Site) {
        let status = if self.refusal.is_some() { 404 } else { 200 };
        let answer = retry(&lab.client(site), &self.get(), status);
        assert!(
            status == 404 || answer.body == self.body.bytes(),
            "{self:?} has wrong bytes"
        );
    }
}
