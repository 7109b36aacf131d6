//! The measured phases: a drive and a node are lost, a drive is drained, and a node is added. The
//! result of each phase is checked against the contents of the simulated nodes.

use std::time::Duration;

use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_types::{DriveId, DriveState, FragmentStore as _};
use holdfast_workers::{
    Census, Drainer, Inventory, InventoryReport, InventoryTiming, LostDrives, Progress, Rebalancer,
    RepairHandle, Repairer, Risk, Worker as _, WorkerConfig,
};

use crate::load::{self, WIDTH};
use crate::store::{Process, Store};

const DAY_MS: u64 = 24 * 3_600_000;
pub(crate) const DELETION: &str = "delete moved";

impl Store {
    pub(crate) async fn run_all_phases(&mut self) {
        self.index().await;
        let (first, second) = (self.drives_of_node(0), self.drives_of_node(1));

        self.lose("find drive", &first[..1]).await;
        // The first scan of the emptied queue would read its dead rows, which are the previous phase's cost.
        self.database.vacuum("changed_blobs").await;
        let risk = self.census("census at risk").await;
        assert_eq!(risk.at_risk(), self.nodes.fragments_on(&first[..1]));
        self.repair("repair drive", &first[..1]).await;
        self.lose("find node", &second).await;
        self.repair("repair node", &second).await;

        let drained = self.drives_of_node(2)[0];
        self.drain(drained).await;
        self.rebalance().await;
        self.delete_moved().await;
        let risk = self.census("census").await;
        assert_eq!((risk.blobs, risk.at_risk()), (self.size.objects.into(), 0));
        self.inventory().await;
    }

    pub(crate) fn drives_of_node(&self, node: usize) -> Vec<DriveId> {
        let (drives, node) = (self.nodes.drives().into_iter(), format!("node-{node}"));
        drives
            .filter(|drive| drive.node == node)
            .map(|drive| drive.id)
            .collect()
    }

    async fn index(&mut self) {
        let objects = self.size.objects.into();
        self.measure("index", "objects", async |_, _| objects).await;
        self.database.vacuum("").await;
    }

    async fn lose(&mut self, phase: &'static str, drives: &[DriveId]) {
        self.measure(phase, "fragments", async |process, nodes| {
            drives
                .iter()
                .for_each(|drive| nodes.set_state(*drive, DriveState::Missing));
            process.find_lost().await;
            nodes.fragments_on(drives)
        })
        .await;
    }

    async fn repair(&mut self, phase: &'static str, drives: &[DriveId]) {
        self.measure(phase, "fragments", async |process, nodes| {
            let (lost, before) = (nodes.fragments_on(drives), nodes.written());
            let is_done = async || nodes.written() - before >= lost;
            process.run_until(&mut process.repairer().0, is_done).await;
            assert_eq!(process.metadata.debts(None, 1).await.unwrap(), []);
            lost
        })
        .await;
        self.remove(drives).await;
    }

    /// Removes empty drives, as an operator would. A rebalance waits until they are removed.
    async fn remove(&self, drives: &[DriveId]) {
        let metadata = self.database.open(load::region()).await;
        for &drive in drives {
            let from = [DriveDuty::InUse, DriveDuty::Draining];
            assert!(
                metadata
                    .set_drive_duty(drive, &from, DriveDuty::Removed)
                    .await
                    .unwrap()
            );
            metadata.delete_stray_records(drive).await.unwrap();
            self.nodes.remove(drive);
        }
        metadata.close().await;
    }

    async fn drain(&mut self, drive: DriveId) {
        self.measure("drain", "fragments", async |process, nodes| {
            let Process {
                metadata,
                blobs,
                fragments,
                clock,
            } = process;
            let duty = metadata.set_drive_duty(drive, &[DriveDuty::InUse], DriveDuty::Draining);
            assert!(duty.await.unwrap());
            nodes.set_state(drive, DriveState::Draining);
            let (mut drainer, handle) = Drainer::new(
                metadata.clone(),
                blobs.clone(),
                fragments.clone(),
                clock.clone(),
            );
            let (held, before) = (nodes.fragments_on(&[drive]), nodes.written());
            let is_done = async || {
                handle
                    .status()
                    .get(&drive)
                    .is_some_and(|it| it.is_drained())
            };
            process.run_until(&mut drainer, is_done).await;
            assert_eq!(nodes.written() - before, held);
            held
        })
        .await;
        self.remove(&[drive]).await;
    }

    async fn rebalance(&mut self) {
        self.nodes.add_node(self.size.nodes());
        let added = self.drives_of_node(self.size.nodes());
        let metadata = self.database.open(load::region()).await;
        metadata.upsert_drives(self.nodes.drives()).await.unwrap();
        metadata.close().await;
        let share = self.fragments() * added.len() as u64 / self.nodes.drives().len() as u64;
        self.measure("rebalance", "fragments", async |process, nodes| {
            let Process {
                metadata,
                blobs,
                fragments,
                ..
            } = process;
            let (repair, before) = (process.repairer().1, nodes.written());
            let (mut rebalancer, _) = Rebalancer::new(
                metadata.clone(),
                blobs.clone(),
                fragments.clone(),
                repair,
                1,
            );
            let is_done = async || nodes.fragments_on(&added) * 10 >= share * 8;
            process.run_until(&mut rebalancer, is_done).await;
            nodes.written() - before
        })
        .await;
    }

    /// Deletes the old copies of moved fragments, which stay on their drives for the grace period.
    async fn delete_moved(&mut self) {
        self.database.clock.advance_ms(DAY_MS);
        let all: Vec<DriveId> = self.nodes.drives().iter().map(|drive| drive.id).collect();
        let surplus = self.nodes.fragments_on(&all) - self.fragments();
        self.measure(DELETION, "fragments", async |process, nodes| {
            let before = nodes.deleted();
            let is_done = async || nodes.deleted() - before == surplus;
            process.run_until(&mut process.repairer().0, is_done).await;
            surplus
        })
        .await;
    }

    async fn census(&mut self, phase: &'static str) -> Risk {
        let mut risk = None;
        self.measure(phase, "drives", async |process, nodes| {
            let Process {
                metadata,
                fragments,
                clock,
                ..
            } = process;
            let (mut census, result) =
                Census::new(metadata.clone(), fragments.clone(), clock.clone());
            process.run(&mut census).await;
            risk = result.borrow().clone();
            nodes.drives().len() as u64
        })
        .await;
        risk.unwrap()
    }

    async fn inventory(&mut self) {
        let expected = self.fragments();
        self.measure("inventory", "fragments", async |process, _| {
            let Process {
                metadata,
                fragments,
                clock,
                ..
            } = process;
            let patience = InventoryTiming::from(&WorkerConfig::default());
            let (mut inventory, report) = Inventory::new(
                metadata.clone(),
                fragments.clone(),
                clock.clone(),
                load::region(),
                patience,
            );
            // The inventory changes no placement, so the index needs no update between its steps.
            while inventory.work().await.unwrap() == Progress::Busy {}
            let complete = InventoryReport {
                as_of_ms: clock.now_ms(),
                expected,
                ..InventoryReport::default()
            };
            assert_eq!(*report.borrow(), complete);
            expected
        })
        .await;
    }

    fn fragments(&self) -> u64 {
        u64::from(self.size.objects) * WIDTH as u64
    }
}

impl Process {
    pub(crate) async fn find_lost(&self) {
        let (metadata, fragments) = (self.metadata.clone(), self.fragments.clone());
        self.run(&mut LostDrives::new(metadata, fragments, Duration::ZERO))
            .await;
    }

    pub(crate) fn repairer(&self) -> (Repairer, RepairHandle) {
        Repairer::new(
            self.metadata.clone(),
            self.blobs.clone(),
            self.fragments.clone(),
            self.clock.clone(),
        )
    }
}
