//! Concurrent PUTs and DELETEs from several clients. On PostgreSQL they share a transaction, called
//! a set.
//!
//! Each write has its own key, so the reference can apply them in any order.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::thread;

use crate::outcome::now_ms;
use crate::plan::Feature;
use crate::run::Run;
use crate::s3::objects::DrawnWrite;
use crate::support::client::Client;
use crate::support::http::Response;

impl Run {
    pub(crate) fn write_concurrently(&mut self) {
        let keys = self.independent_keys();
        let draw = |(bucket, key)| match self.random.percent(60) {
            true => self.draw_put(bucket, key),
            false => self.draw_delete(bucket, key),
        };
        let writes: Vec<_> = keys.iter().cloned().map(draw).collect();
        // A set forms within one gateway.
        let gateway = *self.routing.pick(&self.connections.gateways);
        let client = self.client.through(vec![gateway]);
        let sent_ms = now_ms() - self.server.clock_off_ms();
        let responses = send_at_once(&client, &writes);
        for (write, response) in writes.into_iter().zip(responses) {
            let mut first = Some(response);
            let response = self.recorded(&write.call, |_| {
                first.take().unwrap_or_else(|| client.send(&write.call))
            });
            self.span.sent_ms = sent_ms;
            write.check(self, response);
        }
        for (bucket, key) in keys {
            self.used(&bucket, Feature::Concurrency);
            self.compare_current("GET", &bucket, &key);
            self.compare_listing_below(&bucket, key.split('\0').next().unwrap());
        }
    }

    /// Picks distinct pairs of bucket and key. A bucket with a quota occurs once, because the order
    /// would decide which write exceeds it.
    fn independent_keys(&mut self) -> BTreeSet<(String, String)> {
        let mut keys: BTreeSet<(String, String)> = BTreeSet::new();
        for _ in 0..self.random.between(6, 16) {
            let bucket = self.some_bucket();
            let key = self.some_key(&bucket);
            if !self.buckets[&bucket].has_quota() || keys.iter().all(|it| it.0 != bucket) {
                keys.insert((bucket, key));
            }
        }
        keys
    }
}

fn send_at_once(client: &Client, writes: &[DrawnWrite]) -> Vec<Response> {
    let start = &Barrier::new(writes.len());
    thread::scope(|scope| {
        let mut senders = Vec::new();
        for DrawnWrite { call, .. } in writes {
            let sender = scope.spawn(move || {
                start.wait();
                client.try_send(call)
            });
            senders.push((call, sender));
        }
        let mut responses = Vec::new();
        for (call, sender) in senders {
            match sender.join().unwrap() {
                Ok(response) => responses.push(response),
                Err(error) => panic!("no response to {}: {error}", call.shown()),
            }
        }
        responses
    })
}
