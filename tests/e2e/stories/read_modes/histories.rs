//! Concurrent clients in both regions, checked against the guarantees of the `session` and
//! `bounded` read modes.
//!
//! Each client increments a counter in its own key and reads all keys, so a value identifies its
//! write.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::{BUCKET, DEADLINE, Fixture, READ, SESSION, STALENESS, get, token};
use crate::support::client::Call;
use crate::support::http::Response;
use crate::support::random::Random;

const CLIENTS: usize = 3;
const BOUND_MS: u64 = 1000;

#[derive(Default)]
struct History {
    /// By key: when the values 1, 2, ... were acknowledged.
    acknowledged: Mutex<[Vec<Instant>; CLIENTS]>,
    /// The number of the west's responses of each kind.
    outcomes: Mutex<BTreeMap<&'static str, usize>>,
    is_over: AtomicBool,
}

pub(super) fn sessions_and_bounds_hold_while_replay_stops_and_goes(stage: &Fixture) {
    let history = &History::default();
    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS)
            .map(|own| scope.spawn(move || history.run_client(stage, own)))
            .collect();
        let await_more = |outcome| {
            let enough = history.count(outcome) + 10;
            while history.count(outcome) < enough
                && !clients.iter().any(|client| client.is_finished())
            {
                thread::sleep(Duration::from_millis(10));
            }
        };
        for _ in 0..2 {
            await_more("session, local");
            await_more("bounded, local");
            stage.pair.pause_standby();
            await_more("session, leader");
            await_more("bounded, leader");
            stage.pair.resume_standby();
        }
        history.is_over.store(true, Ordering::SeqCst);
    });
    println!("reads in the west: {:?}", history.outcomes.lock().unwrap());
}

impl History {
    fn run_client(&self, stage: &Fixture, own: usize) {
        let mut random = Random::new(own as u64 + 1);
        let (mut session, mut seen) = ("new".to_owned(), [0; CLIENTS]);
        let began = Instant::now();
        while !self.is_over.load(Ordering::SeqCst) {
            assert!(began.elapsed() < 3 * DEADLINE, "only {:?}", self.outcomes);
            let mut below = |end: usize| random.between(0, 59_999) as usize % end;
            let (is_west, key) = (below(3) > 0, below(CLIENTS));
            let client = if is_west { &stage.west } else { &stage.east };
            match below(5) {
                0 => {
                    seen[own] += 1;
                    let call =
                        Call::object("PUT", BUCKET, &own.to_string()).header(SESSION, &session);
                    session =
                        token(&client.expect(200, &call.body(seen[own].to_string().as_bytes())));
                    self.acknowledged.lock().unwrap()[own].push(Instant::now());
                }
                1 | 2 => {
                    let response =
                        client.send(&get(&key.to_string(), "session").header(SESSION, &session));
                    assert!(
                        value(&response) >= seen[key],
                        "after {}: {response:?}",
                        seen[key]
                    );
                    (seen[key], session) = (value(&response), token(&response));
                    if is_west {
                        self.note(&response, "session, local", "session, leader");
                    }
                }
                _ => self.read_bounded(stage, key),
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Checks a bounded read against the staleness that its response states, which is stricter than
    /// the bound.
    fn read_bounded(&self, stage: &Fixture, key: usize) {
        let sent = Instant::now();
        let response = stage
            .west
            .send(&get(&key.to_string(), &format!("bounded={BOUND_MS}ms")));
        let staleness_ms = response
            .header(STALENESS)
            .map_or(0, |ms| ms.parse().unwrap());
        assert!(staleness_ms <= BOUND_MS, "{response:?}");
        let horizon = sent - Duration::from_millis(staleness_ms);
        let due = self.acknowledged.lock().unwrap()[key].partition_point(|at| *at < horizon);
        assert!(value(&response) >= due, "{due} is due: {response:?}");
        self.note(&response, "bounded, local", "bounded, leader");
    }

    fn note(&self, response: &Response, local: &'static str, leader: &'static str) {
        let outcome = if response.header(READ).unwrap() == "strong" {
            leader
        } else {
            local
        };
        *self.outcomes.lock().unwrap().entry(outcome).or_default() += 1;
    }

    fn count(&self, outcome: &str) -> usize {
        self.outcomes
            .lock()
            .unwrap()
            .get(outcome)
            .copied()
            .unwrap_or(0)
    }
}

/// Returns the counter in a response, or 0 before the first write.
fn value(response: &Response) -> usize {
    match response.status {
        200 => String::from_utf8_lossy(&response.body).parse().unwrap(),
        404 => 0,
        _ => panic!("{}", response.shown()),
    }
}
