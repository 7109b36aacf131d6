//! Tests the thresholds of the findings about PostgreSQL's health.
//! `tests/operations/test_database_diseases.py` uses real servers.

use holdfast_metadata::ConnectFailure;
use holdfast_metadata::cluster::vitals::{
    BlockingLock, Holder, ReplicationSlot, VacuumBlocker, Vitals,
};

use super::{Facts, check, cluster, refused};

impl Facts {
    pub(super) fn vitals(&mut self) -> &mut Vitals {
        self.servers()[0].vitals.get_or_insert_with(|| Vitals {
            freeze_age: 200_000_000,
            usual_log_bytes: 1 << 30,
            ..Vitals::default()
        })
    }

    fn hold_back(&mut self, holder: Holder, age: u64) {
        self.vitals().oldest.age = age;
        self.vitals().vacuum_blocker = Some(VacuumBlocker { holder, age });
    }

    fn add_slot(&mut self, retained_bytes: u64) {
        self.vitals().slots.push(ReplicationSlot {
            name: "db9".to_owned(),
            is_physical: true,
            is_active: false,
            retained_bytes: Some(retained_bytes),
        });
    }

    pub(super) fn refuse(&mut self, server: usize, failure: ConnectFailure) {
        self.servers()[server].state = refused();
        self.servers()[server].failure = Some(failure);
    }
}

fn slot() -> Holder {
    Holder::Slot {
        name: "old".to_owned(),
        is_active: false,
    }
}

#[test]
#[rustfmt::skip]
fn old_transaction_ids_are_reported_long_before_writes_stop() {
    check(cluster, &[
        ("usual", |it| it.vitals().oldest.age = 450_000_000, &[], &[]),
        ("young slot", |it| it.hold_back(slot(), 9_000_000), &[], &[]),
        ("slot", |it| it.hold_back(slot(), 11_000_000), &["warning database-vacuum-blocked"], &["pg_drop_replication_slot('old')"]),
        ("old slot", |it| it.hold_back(slot(), 500_000_000), &["warning database-wraparound"], &["slot old holds", "1644 million more"]),
        ("innocent slot", |it| {
            it.hold_back(slot(), 1000);
            (it.vitals().oldest.age, it.vitals().oldest.allows_connections) = (1_900_000_000, true);
        }, &["critical database-wraparound"], &["VACUUM", "!slot"]),
        ("stopped", |it| {
            it.hold_back(Holder::Prepared { gid: "it's".to_owned(), database: "shop".to_owned() }, 2_144_483_647);
            it.write_error = Some("no id".to_owned());
        }, &["critical database-wraparound"], &["ROLLBACK PREPARED 'it''s'", "until a vacuum"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn slots_locks_and_rows_are_reported_only_where_they_matter() {
    check(cluster, &[
        ("listed servers", |it| it.add_slot(1 << 20), &[], &[]),
        ("log", |it| it.add_slot(2 << 30), &["warning database-log-retained"], &["2.00 GiB"]),
        ("minor table", |it| it.vitals().lock = Some(BlockingLock { holder: slot(), table: Some("webhooks".to_owned()) }),
         &["warning database-locked"], &["table webhooks"]),
        ("many objects", |it| it.vitals().objects = 399_000_000, &[], &[]),
        ("and parts", |it| (it.vitals().objects, it.vitals().parts) = (300_000_000, 150_000_000), &["warning database-large"], &["80 %"]),
    ]);
}

#[test]
#[rustfmt::skip]
fn a_server_that_refuses_connections_is_not_called_offline() {
    check(cluster, &[
        ("password", |it| (0..3).for_each(|server| it.refuse(server, ConnectFailure::Password)),
         &["critical database-connection-failed"], &["db1", "db3", "Restart no gateway", "!Start PostgreSQL"]),
        ("one standby", |it| it.refuse(2, ConnectFailure::Forbidden), &["warning database-connection-failed"], &["after a failover"]),
        ("full leader", |it| it.refuse(0, ConnectFailure::TooManyConnections), &["warning database-connection-failed"], &["raise the limit"]),
        ("full leader, no query", |it| {
            it.refuse(0, ConnectFailure::TooManyConnections);
            it.records = Err("no response".to_owned());
        }, &["critical database-connection-failed"], &[]),
    ]);
}
