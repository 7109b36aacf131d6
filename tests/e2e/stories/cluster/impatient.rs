//! A client that gives up on a write, repeats it at another gateway, and then writes a newer object.
//!
//! The abandoned request must never replace or delete the newer object. Its key is not written again, so one read at
//! the end of the story shows it.

use std::io::{self, BufReader, Write as _};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::http::{self, Response};
use crate::support::lab::eventually;
use crate::support::random::Random;

/// The calling story creates this bucket.
pub(super) const BUCKET: &str = "impatient";
const NEWER: &[u8] = b"newer";
/// The shorter ones also interrupt a healthy gateway, at any stage of a write.
const TIMEOUTS_MS: [u64; 4] = [5, 50, 500, 2000];
const PAUSE: Duration = Duration::from_millis(500);

/// A client that abandons writes after a short timeout.
pub(super) struct Impatient {
    /// The first gets the next request.
    gateways: Vec<Client>,
    random: Random,
    /// The keys below this number have had an abandoned write.
    abandoned: u64,
}

impl Impatient {
    pub(super) fn new(gateways: Vec<Client>, seed: u64) -> Self {
        Self {
            gateways,
            random: Random::new(seed),
            abandoned: 0,
        }
    }

    /// Runs the client while `faults` runs.
    pub(super) fn during(&mut self, faults: impl FnOnce()) {
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                    self.step();
                }
            });
            faults();
        });
    }

    /// Fails the test if an abandoned write took effect after the newer one.
    pub(super) fn check(&mut self) {
        for key in 0..self.abandoned {
            let found = self.repeat(&Call::object("GET", BUCKET, &key.to_string()));
            assert!(
                found.body == NEWER,
                "an abandoned write changed key {key}: {}",
                found.shown()
            );
        }
        println!("{} abandoned writes replaced nothing newer", self.abandoned);
    }

    fn step(&mut self) {
        let key = self.abandoned.to_string();
        let put = |body: &[u8]| Call::object("PUT", BUCKET, &key).body(body);
        let write = match self.random.percent(50) {
            true => put(b"older"),
            false => Call::object("DELETE", BUCKET, &key),
        };
        let timeout = Duration::from_millis(*self.random.pick(&TIMEOUTS_MS));
        self.gateways.rotate_left(1);
        if self.send(&write, timeout).is_ok() {
            return;
        }
        self.gateways.rotate_left(1);
        for call in [write, put(NEWER)] {
            let response = self.repeat(&call);
            assert!(
                response.status < 300,
                "{}: {}",
                call.shown(),
                response.shown()
            );
        }
        self.abandoned += 1;
    }

    /// Tries one gateway after another, with a growing timeout.
    fn repeat(&mut self, call: &Call) -> Response {
        let mut timeout = Duration::ZERO;
        eventually(&call.shown(), || {
            timeout += Duration::from_secs(2);
            self.send(call, timeout).map_err(|error| {
                self.gateways.rotate_left(1);
                error.to_string()
            })
        })
    }

    /// Closes the connection after `timeout`. 503 is an error too.
    fn send(&self, call: &Call, timeout: Duration) -> io::Result<Response> {
        let mut stream = http::connect(self.gateways[0].address)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(&self.gateways[0].signed(call))?;
        match http::read_response(&mut BufReader::new(stream), &call.method)? {
            response if response.status == 503 => Err(io::Error::other(response.shown())),
            response => Ok(response),
        }
    }
}
