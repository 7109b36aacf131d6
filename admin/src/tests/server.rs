//! A test server with real components and in-memory drives, and helpers that send requests to it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode,
};
use aws_sigv4::sign::v4;
use bytes::Bytes;
use holdfast_admin_api::{ADMIN_SERVICE, DEFAULT_POLICY};
use holdfast_codec::Reference;
use holdfast_erasure::{Blobs, NoObserver};
use holdfast_gateway::credentials::MetadataCredentials;
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::ops::{Gateway, GatewayParts};
use holdfast_gateway::rate::RateLimitReloader;
use holdfast_metadata::model::{AccessKey, Policy};
use holdfast_metadata::{Metadata, MetadataConfig};
use holdfast_s3::sigv4::Verifier;
use holdfast_storage_node::memory::MemoryStore;
use holdfast_storage_node::{LocalStore, StoreConfig};
use holdfast_types::{
    Clock, ClusterId, Drive, DriveClass, DriveId, DriveState, FailureDomain, FragmentStore, Layout,
    ManualClock, Region, SizeRule,
};
use holdfast_workers::healing::verify::Verifier as StoreVerifier;
use holdfast_workers::{
    CommonEventFields, DrainHandle, Misplaced, Notifier, RebalanceHandle, ReencodeHandle,
    RepairHandle, Risk, SpreadHandle, Workers,
};
use http::header::CACHE_CONTROL;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full};
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::watch;

use crate::catalog::AdminFacts;
use crate::http::open::MetricsReaders;
use crate::http::server::Api;
use crate::maintenance::backups::keeper::Backups;
use crate::maintenance::control::Maintenance;
use crate::maintenance::verification::live::LiveVerification;
use crate::metrics::sources::Sources;
use crate::settings::master_keys::{KeyLocations, MasterKeys};
use crate::state::Admin;
use crate::storage::drives::local::LocalDrives;
use crate::storage::drives::set::DriveSet;

/// 2026-01-01T00:00:00Z.
pub(super) const NOW_SECS: u64 = 1_767_225_600;
pub(super) const ROOT: (&str, &str) = ("ROOTKEY", "root-secret-key");

pub(super) struct Server {
    pub(super) api: Api,
    pub(super) admin: Arc<Admin>,
    pub(super) folder: TempDir,
}

/// The parameters with which a test request is signed.
pub(super) struct Signing<'a> {
    pub(super) key: (&'a str, &'a str),
    pub(super) service: &'a str,
    pub(super) region: &'a str,
    pub(super) at_secs: u64,
}

impl Default for Signing<'_> {
    fn default() -> Self {
        Self {
            key: ROOT,
            service: ADMIN_SERVICE,
            region: "us-east-1",
            at_secs: NOW_SECS,
        }
    }
}

pub(super) fn drive(number: u8, state: DriveState) -> Drive {
    Drive {
        id: DriveId::from_bytes([number; 16]),
        region: Region::parse("us-east-1").unwrap(),
        zone: "local".to_owned(),
        node: "local".to_owned(),
        class: DriveClass::DEFAULT,
        state,
        reason: if state == DriveState::Online {
            ""
        } else {
            "it was pulled"
        }
        .to_owned(),
        path: format!("/d/{number:02}"),
        capacity_bytes: 1_000_000,
        free_bytes: 400_000,
        reserve_bytes: 0,
    }
}

pub(super) fn drives(missing: u8) -> Vec<Drive> {
    (1..=6)
        .map(|n| {
            drive(
                n,
                if n <= missing {
                    DriveState::Missing
                } else {
                    DriveState::Online
                },
            )
        })
        .collect()
}

/// Returns the policy that a store creates at its first start.
pub(super) fn default_policy() -> Policy {
    Policy::new(
        "default".to_owned(),
        SizeRule::new("4+2".parse().unwrap()),
        FailureDomain::Drive,
    )
}

impl Server {
    pub(super) async fn start(drives: Vec<Drive>) -> Self {
        let folder = TempDir::new().unwrap();
        let clock: Arc<dyn Clock> = Arc::new(ManualClock::new(NOW_SECS * 1000));
        let region = Region::parse("us-east-1").unwrap();
        let url = format!("sqlite:{}", folder.path().join("m.db").display());
        let config = MetadataConfig::new(url);
        let metadata = Metadata::open(&config, region.clone(), Arc::clone(&clock))
            .await
            .unwrap();
        for (access_key, secret_key) in [ROOT, ("OTHERKEY", "other-secret-key")] {
            metadata
                .create_key(AccessKey::root(
                    access_key.to_owned(),
                    secret_key.to_owned(),
                    String::new(),
                    5,
                ))
                .await
                .unwrap();
        }
        let cluster = ClusterId::from_bytes([9; 16]);
        let layout: Layout = "4+2".parse().unwrap();
        let facts = AdminFacts {
            requests: crate::RequestHealth::new(String::new(), std::time::Duration::MAX),
            https: crate::settings::https::Https::default(),
            version: "0.1.0",
            cluster,
            first_region: region.clone(),
            region: region.clone(),
            layout,
            root_access_key: ROOT.0.to_owned(),
            metrics_readers: MetricsReaders {
                token_file: Some(folder.path().join("token")),
                networks: ["198.51.100.0/24".parse().unwrap()].into_iter().collect(),
            },
            began: Instant::now(),
            began_at: SystemTime::now(),
        };
        let drives: Arc<dyn FragmentStore> = Arc::new(MemoryStore::new(drives));
        let blobs = Blobs::new(
            Arc::clone(&drives),
            Arc::new(Reference::new()),
            &holdfast_erasure::Config::default(),
            Arc::new(NoObserver),
        );
        let places = KeyLocations {
            cluster: facts.cluster,
            file: folder.path().join("master-keys"),
            drives: Vec::new(),
            unrecorded_drives: Vec::new(),
            server_folders: Vec::new(),
        };
        let master_keys = MasterKeys::open(places, None, &metadata, &clock).await;
        let master_keys = Arc::new(master_keys.unwrap());
        master_keys.admit().await.unwrap();
        let metrics = Metrics::new();
        let gateway = Gateway::new(GatewayParts {
            metadata: metadata.clone(),
            blobs: blobs.clone(),
            region: region.clone(),
            default_policy: DEFAULT_POLICY.to_owned(),
            metrics: metrics.clone(),
            keyring: master_keys.keyring(),
            new_bucket_ownership: Default::default(),
        });
        let maintenance_control = maintenance_control(&metadata, &clock, folder.path()).await;
        let verification = Arc::new(LiveVerification::new(StoreVerifier {
            metadata: metadata.clone(),
            blobs: blobs.clone(),
            store: Arc::clone(&drives),
            journal: Arc::new(Vec::new),
            clock: Arc::clone(&clock),
            region: region.clone(),
            grace_ms: 0,
            is_live: true,
            wait_budget: Duration::ZERO,
        }));
        let backups = Backups {
            metadata: metadata.clone(),
            cluster,
            verification: Arc::clone(&verification),
            gateway,
            clock: Arc::clone(&clock),
            maintenance_control: Arc::clone(&maintenance_control),
        };
        let events = CommonEventFields {
            region: region.clone(),
            owner_id: "owner".to_owned(),
        };
        let wait_budget = Duration::from_secs(60);
        let (_, webhooks) =
            Notifier::new(metadata.clone(), events, Arc::clone(&clock), wait_budget);
        let risk = Risk {
            weakest: None,
            max_parity: 0,
            as_of_ms: 1,
            blobs: 10,
            at_risk_by_spares: [(1, 4)].into(),
            unknown: 0,
            misplaced: Misplaced::default(),
            trusted_drives: [].into(),
        };
        let credentials = Arc::new(MetadataCredentials::new(metadata.clone()));
        let admin = Admin {
            findings: crate::findings::facts::Sources::start(&drives, &Default::default()),
            lag_history: Arc::default(),
            space_history: Arc::default(),
            catalog: Arc::new(crate::catalog::Catalog {
                traffic: crate::status::traffic::TrafficHistory::start(
                    Default::default(),
                    Arc::clone(&clock),
                ),
                issuers: Arc::default(),
                operations: backups.gateway.clone(),
                kms_failure: holdfast_gateway::kms::RecentFailure::default(),
                audit: holdfast_gateway::audit::AuditLog::in_memory(
                    String::new(),
                    Arc::clone(&clock),
                ),
                facts,
                metadata: metadata.clone(),
                rate_limits: Arc::new(RateLimitReloader::new(metadata.clone())),
                verifier: Verifier::new(
                    ADMIN_SERVICE,
                    region.as_str().to_owned(),
                    credentials,
                    Arc::clone(&clock),
                ),
                clock,
            }),
            drives,
            risk: watch::channel(Some(risk)).1,
            marks: None,
            maintenance_control,
            nodes: None,
            links: holdfast_links::Engine::new(backups.gateway.clone()),
            backups,
            verification,
            master_keys,
            webhooks,
            metrics: Sources {
                gateway: metrics,
                blobs,
                rebalance: RebalanceHandle::default(),
                spread: SpreadHandle::default(),
                reencode: ReencodeHandle::default(),
                inventory: watch::channel(Default::default()).1,
                lifecycle: watch::channel(Default::default()).1,
                samples: watch::channel(Default::default()).1,
                parity: watch::channel(Default::default()).1,
                lag: Default::default(),
                tables: Default::default(),
            },
            policies: crate::status::writability::PolicyCache::start(metadata.clone()),
        };
        let admin = Arc::new(admin);
        let api = Api::new(Arc::clone(&admin));
        Self { api, admin, folder }
    }

    /// Sends a request from another machine.
    pub(super) async fn send(&self, request: Request<Full<Bytes>>) -> (StatusCode, Value) {
        self.send_from(request, "192.0.2.7:5000").await
    }

    pub(super) async fn send_from(
        &self,
        mut request: Request<Full<Bytes>>,
        peer: &str,
    ) -> (StatusCode, Value) {
        request
            .extensions_mut()
            .insert(peer.parse::<SocketAddr>().unwrap());
        let response = self.api.handle(request).await;
        assert!(response.headers().contains_key("x-holdfast-request-id"));
        assert_eq!(response.headers()[CACHE_CONTROL], "no-store");
        let status = response.status();
        let bytes = response.into_body().collect().await.unwrap().to_bytes();
        let value = serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| Value::String(String::from_utf8_lossy(&bytes).into_owned()));
        (status, value)
    }

    pub(super) async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.send(signed("GET", path, "", &Signing::default()))
            .await
    }
}

pub(super) fn unsigned(method: &str, path: &str) -> Request<Full<Bytes>> {
    Request::builder()
        .method(method)
        .uri(path)
        .header("host", "admin.example")
        .body(Full::default())
        .unwrap()
}

/// Builds a request signed by AWS's own signer.
pub(super) fn signed(
    method: &str,
    path: &str,
    body: &str,
    signing: &Signing<'_>,
) -> Request<Full<Bytes>> {
    let identity = Credentials::new(signing.key.0, signing.key.1, None, None, "test").into();
    let mut settings = SigningSettings::default();
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    let params = v4::SigningParams::builder()
        .identity(&identity)
        .region(signing.region)
        .name(signing.service)
        .time(UNIX_EPOCH + Duration::from_secs(signing.at_secs))
        .settings(settings)
        .build()
        .unwrap()
        .into();
    let uri = format!("http://admin.example{path}");
    let signable = SignableRequest::new(
        method,
        &uri,
        [("host", "admin.example")].into_iter(),
        SignableBody::Bytes(body.as_bytes()),
    )
    .unwrap();
    let (instructions, _) = aws_sigv4::http_request::sign(signable, &params)
        .unwrap()
        .into_parts();
    let mut request = unsigned(method, path);
    *request.body_mut() = Full::new(Bytes::from(body.to_owned()));
    let (headers, _) = instructions.into_parts();
    for header in &headers {
        request.headers_mut().insert(
            http::HeaderName::from_bytes(header.name().as_bytes()).unwrap(),
            header.value().parse().unwrap(),
        );
    }
    request
}

/// Builds background maintenance with no running workers and no drives.
async fn maintenance_control(
    metadata: &Metadata,
    clock: &Arc<dyn Clock>,
    data: &Path,
) -> Arc<Maintenance> {
    let workers = Workers::new();
    let cluster = ClusterId::from_bytes([9; 16]);
    let store = LocalStore::open(cluster, Vec::new(), StoreConfig::default()).await;
    let local = LocalDrives {
        metadata: metadata.clone(),
        store: Arc::new(store.unwrap()),
        workers: workers.clone(),
        file_systems: Arc::default(),
        clock: Arc::clone(clock),
        cluster,
        region: Region::parse("us-east-1").unwrap(),
        zone: "local".to_owned(),
        node: "local".to_owned(),
        data: data.to_owned(),
        link: |_, _| {},
        scrubs: HashMap::new().into(),
    };
    let drives = Arc::new(DriveSet {
        journal: None,
        metadata: metadata.clone(),
        host: Arc::new(local),
        workers: workers.clone(),
        change_lock: tokio::sync::Mutex::new(()),
    });
    Arc::new(Maintenance {
        metadata: metadata.clone(),
        workers: workers.table(),
        repair: RepairHandle::default(),
        drain: DrainHandle::default(),
        drives,
        clock: Arc::clone(clock),
    })
}
