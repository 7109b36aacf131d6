//! A loaded store whose maintenance is measured, a phase at a time.

use std::sync::Arc;
use std::time::Instant;

use holdfast_codec::Vectorized;
use holdfast_erasure::{Blobs, Config, NoObserver};
use holdfast_metadata::Metadata;
use holdfast_types::{Clock, FailureDomain, FragmentStore, Region};
use holdfast_workers::{Progress, Worker};
use sqlx::{Connection as _, PgConnection};

use crate::cost::{self, Cost, Counters};
use crate::database::Database;
use crate::load::{self, Size};
use crate::nodes::Nodes;

pub(crate) struct Store {
    pub(crate) size: Size,
    /// The region in which new processes run.
    pub(crate) region: Region,
    pub(crate) nodes: Nodes,
    pub(crate) database: Database,
    pub(crate) costs: Vec<Cost>,
    meter: PgConnection,
}

/// The dependencies shared by the workers of one process.
pub(crate) struct Process {
    pub(crate) metadata: Metadata,
    pub(crate) blobs: Blobs,
    pub(crate) fragments: Arc<dyn FragmentStore>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl Store {
    /// Creates and bulk-loads a store. Returns `None` if PostgreSQL is not installed.
    pub(crate) async fn load(size: Size) -> Option<Self> {
        let nodes = Nodes::new(size);
        let database = Database::new(nodes.drives(), FailureDomain::Node).await?;
        let mut connection = database.connect().await;
        load::insert_objects(&mut connection, size, &nodes.drives()).await;
        connection.close().await.unwrap();
        database.vacuum("").await;
        Some(Self {
            size,
            region: load::region(),
            nodes,
            meter: database.connect().await,
            database,
            costs: Vec::new(),
        })
    }

    pub(crate) async fn start_process(&self, nodes: Nodes) -> Process {
        let fragments: Arc<dyn FragmentStore> = Arc::new(nodes);
        let (codec, observer) = (Arc::new(Vectorized::new()), Arc::new(NoObserver));
        Process {
            metadata: self.database.open(self.region.clone()).await,
            blobs: Blobs::with_seed(
                Arc::clone(&fragments),
                codec,
                &Config::default(),
                observer,
                7,
            ),
            fragments,
            clock: Arc::clone(&self.database.clock) as Arc<dyn Clock>,
        }
    }

    /// Runs `work` in a new process and prints its cost. `work` returns how many units it has done.
    pub(crate) async fn measure(
        &mut self,
        phase: &'static str,
        unit: &'static str,
        work: impl AsyncFnOnce(&Process, &Nodes) -> u64,
    ) {
        self.database.take_slowest_statements().await;
        let before = self.counters().await;
        cost::take_peak_bytes();
        let began = Instant::now();
        let process = self.start_process(self.nodes.clone()).await;
        let units = work(&process, &self.nodes).await;
        assert!(units > 0, "{phase} did nothing");
        process.update_index().await;
        process.metadata.close().await;
        let (elapsed, peak_bytes) = (began.elapsed(), cost::take_peak_bytes());
        let after = self.counters().await;
        let cost = Cost {
            phase,
            units,
            unit,
            size: self.size,
            before,
            after,
            elapsed,
            peak_bytes,
        };
        println!("{cost}");
        for statement in self.database.take_slowest_statements().await {
            eprintln!("    {statement}");
        }
        self.costs.push(cost);
    }

    async fn counters(&mut self) -> Counters {
        let (rows, set_rows) = self.database.rows_read(&mut self.meter).await;
        Counters {
            rows,
            set_rows,
            statements: self.database.sent.statements(),
            requests: self.nodes.requests(),
            worker_cpu: cost::own_cpu_time(),
            postgres_cpu: cost::family_cpu_time(&self.database.process()),
        }
    }
}

impl Process {
    /// Updates the placement index, which a background worker does continuously in production.
    pub(crate) async fn update_index(&self) {
        while self.metadata.update_placement_index().await.unwrap() {}
    }

    /// Runs a worker until it is idle.
    pub(crate) async fn run(&self, worker: &mut impl Worker) {
        loop {
            let progress = worker.work().await.unwrap();
            self.update_index().await;
            if progress == Progress::Idle {
                return;
            }
        }
    }

    /// Runs a worker for a few rounds, until `is_done` returns true.
    pub(crate) async fn run_until(
        &self,
        worker: &mut impl Worker,
        is_done: impl AsyncFn() -> bool,
    ) {
        for _ in 0..10 {
            self.run(worker).await;
            if is_done().await {
                return;
            }
        }
        panic!("{} does not finish: {}", worker.name(), worker.doing());
    }
}
