//! Forks: buckets that start as a copy of a snapshot, until they are detached or deleted.

use serde_json::{Value, json};

use super::snapshots::split_alias;
use crate::plan::Feature;
use crate::reference::Bucket;
use crate::requests::items;
use crate::run::Run;

/// Fewer than the levels of forks that the store allows.
const MAX_FORKS: usize = 3;

impl Run {
    pub(crate) fn fork(&mut self) {
        let ends =
            self.random.percent(30) || self.buckets_where(Bucket::is_fork).len() >= MAX_FORKS;
        let (fork, snapshot) = (
            self.some_bucket_where(Bucket::is_fork),
            self.some_bucket_where(Bucket::is_snapshot),
        );
        let base = self
            .some_bucket_where(|it| it.is_writable() && !it.is_importing())
            .unwrap();

        match (fork.filter(|_| ends), snapshot, self.random.percent(50)) {
            (Some(fork), _, true) => {
                self.compare_view(&fork);
                self.delete_bucket(&fork);
            }
            (Some(fork), ..) => self.detach(&fork),
            (None, Some(snapshot), true) => drop(self.create_fork(&snapshot)),
            (None, ..) => {
                let snapshot = self.take_snapshot(&base);
                self.create_fork(&snapshot);
                self.delete_snapshot(&snapshot);
            }
        }
    }

    pub(crate) fn create_fork(&mut self, alias: &str) -> String {
        let (base, point) = split_alias(alias).unwrap();
        let name = self.new_name("fork");
        self.admin(
            "POST",
            "forks",
            json!({"name": name, "base": base, "point": point}),
        );
        let mut configurations = self.buckets[base].configurations.clone();
        configurations.retain(|word, _| *word == "encryption");
        let fork = Bucket {
            snapshot_of: None,
            fork_of: Some(base.to_owned()),
            configurations,
            ..self.buckets[alias].clone()
        };
        self.buckets.insert(name.clone(), fork);
        self.used(base, Feature::Forks);
        self.used(&name, Feature::Forks);
        self.maybe_set_high_quota(&name);
        name
    }

    pub(crate) fn detach(&mut self, fork: &str) {
        self.admin("POST", &format!("forks/{fork}/detach"), Value::Null);
        self.wake("history");
        self.traffic(Some(fork), 10);
        self.await_end_of_fork(fork);
        self.bucket_mut(fork).fork_of = None;
        self.compare_all_totals();
    }

    pub(crate) fn await_end_of_fork(&mut self, fork: &str) {
        self.wake("history");
        self.await_report("forks", |it| {
            items(&it["forks"]).all(|it| it["name"] != fork || it["state"] == "detached")
        });
    }
}
