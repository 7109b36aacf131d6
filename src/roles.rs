//! Starts and stops the gateway and the worker of a process, for `holdfast serve` and for clusters.
//!
//! Every such process has a [`Gateway`], because the worker reads and writes objects through it.
//! It serves S3 only if the caller gives it a listener. The worker is optional. Both use the
//! [`Drives`] of a storage node in this process, or those of a cluster's nodes. The caller opens
//! the database and the drives before [`Roles::start`], and closes them after [`Roles::stop`].

pub(crate) mod admin;
pub(crate) mod console;
mod drives;
pub(crate) mod gateway;
pub(crate) mod reads;
mod shared_compat;
pub(crate) mod storage_node;
pub(crate) mod worker;

use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use holdfast_admin::settings::https::Https;
use holdfast_admin::settings::master_keys::MasterKeys;
use holdfast_admin::storage::nodes::NodeReadiness;
use holdfast_admin::{Admin, AdminFacts, RequestHealth};
use holdfast_gateway::usage::Usage;
use holdfast_iam::oidc::Watched;
use holdfast_metadata::Metadata;
use holdfast_types::{Clock, ClusterId, Layout, Region};
use holdfast_workers::{ClockWatch, Marks};

pub(crate) use self::drives::Drives;
use self::gateway::Gateway;
use self::reads::ReadsReporter;
use self::worker::{Worker, WorkerContext};
use crate::start::Settings;

/// The context that all roles share.
#[derive(Clone)]
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    /// The region in which the cluster was created. S3 clients use its name for the store in every
    /// region.
    pub(crate) first_region: Region,
    /// The region that this process is in.
    pub(crate) region: Region,
    /// The default layout, which a policy can override.
    pub(crate) layout: Layout,
    pub(crate) metadata: Metadata,
    pub(crate) master_keys: Arc<MasterKeys>,
    pub(crate) root_access_key: String,
    pub(crate) clock: Arc<dyn Clock>,
    /// Reports the running reads of this process, so that other processes don't delete their data.
    /// `None` for `serve`, which has no other processes.
    pub(crate) reads: Option<ReadsReporter>,
    pub(crate) https: Https,
    pub(crate) requests: RequestHealth,
    /// Usage counters. A gateway that ran earlier on a database standby could not save its counts,
    /// so it shares them with its successor.
    pub(crate) usage: Usage,
}

impl Cluster {
    /// Describes this process for the admin API. Its uptime counts from this call.
    pub(crate) fn facts(&self, settings: &Settings) -> AdminFacts {
        AdminFacts {
            version: env!("CARGO_PKG_VERSION"),
            cluster: self.id,
            first_region: self.first_region.clone(),
            region: self.region.clone(),
            layout: self.layout,
            root_access_key: self.root_access_key.clone(),
            metrics_readers: settings.metrics_readers.clone(),
            https: self.https.clone(),
            requests: self.requests.clone(),
            began: Instant::now(),
            began_at: SystemTime::now(),
        }
    }
}

/// The inputs of [`Roles::start`].
pub(crate) struct RoleParts<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) settings: &'a Settings,
    pub(crate) drives: Drives<'a>,
    /// The database standby from which the gateway reads its settings, if there is no leader.
    pub(crate) standby: Option<&'a Metadata>,
    /// The OpenID Connect providers that the gateway monitors.
    pub(crate) providers: Watched,
    /// `None` if the process has no worker.
    pub(crate) worker: Option<WorkerParts<'a>>,
}

/// The inputs that only the worker needs.
pub(crate) struct WorkerParts<'a> {
    pub(crate) data_folder: &'a Path,
    /// Detects a replaced or rolled-back database. See [`WorkerContext::marks`].
    pub(crate) marks: Option<Marks>,
}

/// The running roles of a process.
pub(crate) struct Roles {
    pub(crate) gateway: Gateway,
    worker: Option<WorkerRole>,
}

/// The background workers, and the admin API that manages them.
struct WorkerRole {
    worker: Worker,
    admin: Arc<Admin>,
    clock_watch: ClockWatch,
}

impl Roles {
    /// Starts the gateway, and then the worker. After an error neither is running, so the call can
    /// be retried.
    pub(crate) async fn start(parts: RoleParts<'_>) -> anyhow::Result<Self> {
        let (cluster, settings, drives) = (parts.cluster, parts.settings, parts.drives);
        let gateway = Gateway::start(&parts).await?;
        let Some(WorkerParts { data_folder, marks }) = parts.worker else {
            return Ok(Self {
                gateway,
                worker: None,
            });
        };
        // The clock watch detects jumps of the clock, and records the time since which the clock
        // has been trustworthy. It must start before any worker deletes expired data.
        let clock_watch = ClockWatch::start(cluster.metadata.clone()).await;
        let context = WorkerContext {
            cluster,
            settings,
            gateway: &gateway,
            drives,
            fragments: drives.store_for_region(cluster),
            data_folder,
            marks,
        };
        let worker = match Worker::start(&context).await {
            Ok(worker) => worker,
            Err(error) => {
                gateway.drain().await;
                clock_watch.stop().await;
                return Err(error);
            }
        };
        let admin = admin::api(&context, &worker);
        if let Some(nodes) = admin.nodes.clone() {
            let readiness = NodeReadiness::new(nodes, admin.marks.clone());
            worker.workers.start(readiness);
        }
        let worker = Some(WorkerRole {
            worker,
            admin,
            clock_watch,
        });
        Ok(Self { gateway, worker })
    }

    /// Returns the full admin API, which only a process with a worker has.
    pub(crate) fn admin(&self) -> Option<&Arc<Admin>> {
        self.worker.as_ref().map(|role| &role.admin)
    }

    /// Stops the background work, and then the tasks that requests left running. The listeners must
    /// have stopped already.
    pub(crate) async fn stop(self) {
        let mut clock_watch = None;
        if let Some(role) = self.worker {
            role.admin.verification.close();
            role.worker.stop().await;
            clock_watch = Some(role.clock_watch);
        }
        self.gateway.drain().await;
        if let Some(clock_watch) = clock_watch {
            clock_watch.stop().await;
        }
        self.gateway.stop().await;
    }
}
