//! A store as `holdfast serve` assembles it, without listeners and background workers.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, SignableBody, SignableRequest, SigningSettings, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use bytes::Bytes;
use holdfast_codec::Vectorized;
use holdfast_erasure::{Blobs, Config};
use holdfast_gateway::credentials::MetadataCredentials;
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::ops::{DebtReporter, Gateway, GatewayParts};
use holdfast_gateway::pipeline::{Pipeline, PipelineParts};
use holdfast_gateway::rate::RateLimitReloader;
use holdfast_macros::boxed;
use holdfast_metadata::model::{AccessKey, Policy};
use holdfast_metadata::recovery::journal::{JournalConfig, JournalSize};
use holdfast_metadata::{Metadata, MetadataConfig, StatementHook};
use holdfast_net::server::BodyError;
use holdfast_s3::address::Addressing;
use holdfast_s3::sigv4::Verifier;
use holdfast_sealing::{Keyring, MasterKey};
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::{DriveConfig, FileStoreFolder, LocalStore, StoreConfig, format_drive};
use holdfast_types::{
    BlobId, ClusterId, DriveId, FailureDomain, FragmentStore, Region, SizeRule, SystemClock,
};
use http::Request;
use http_body::Frame;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, StreamBody};
use tempfile::TempDir;

const REGION: &str = "us-east-1";
const ACCESS_KEY: &str = "COSTSKEY";
const SECRET_KEY: &str = "costs-secret";
const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);

pub(crate) struct Store {
    pipeline: Pipeline,
    metadata: Metadata,
    drives: Arc<LocalStore>,
    statements: Arc<Statements>,
    _folder: TempDir,
}

#[derive(Default)]
struct Statements(AtomicU64);

#[boxed]
impl StatementHook for Statements {
    async fn before(&self, _sql: &str) -> Result<(), sqlx::Error> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

impl Store {
    pub(crate) async fn new() -> Self {
        // Use tmpfs if it has enough free space, so that no slow disk causes a hedged read.
        let has_room =
            rustix::fs::statvfs("/dev/shm").is_ok_and(|it| it.f_bavail * it.f_frsize > 1 << 30);
        let folder = if has_room {
            tempfile::tempdir_in("/dev/shm")
        } else {
            tempfile::tempdir()
        }
        .unwrap();
        let statements = Arc::<Statements>::default();
        let drives = open_drives(folder.path()).await;
        make_fragment_folders(&drives).await;
        let metadata = open_metadata(folder.path(), drives.clone(), statements.clone()).await;
        Self {
            pipeline: pipeline(&metadata, drives.clone()),
            metadata,
            drives,
            statements,
            _folder: folder,
        }
    }

    /// Sends a request that must succeed, and reads its whole response.
    pub(crate) async fn send(&self, request: Request<BoxBody<Bytes, BodyError>>) {
        let response = self.pipeline.serve(request).await;
        assert_eq!(response.status(), 200);
        let mut body = std::pin::pin!(response.into_body());
        while let Some(frame) = body.frame().await {
            frame.unwrap();
        }
    }

    /// Sends a request with a range, and leaves after the first piece of its response.
    pub(crate) async fn first_piece(&self, request: Request<BoxBody<Bytes, BodyError>>) {
        let response = self.pipeline.serve(request).await;
        assert_eq!(response.status(), 206);
        let mut body = std::pin::pin!(response.into_body());
        body.frame().await.transpose().unwrap();
    }

    /// Creates an object of `parts` copies of `source`.
    pub(crate) async fn concatenate(&self, target: &str, source: &str, parts: usize) {
        let element = async |request: Request<BoxBody<Bytes, BodyError>>, name: &str| {
            let body = self.pipeline.serve(request).await.into_body();
            let body = body.collect().await.unwrap().to_bytes();
            let text = str::from_utf8(&body).unwrap();
            let (_, rest) = text.split_once(&format!("<{name}>")).expect(text);
            rest.split_once('<').unwrap().0.to_owned()
        };
        let nothing = Bytes::new();
        let create = signed("POST", &format!("{target}?uploads"), &nothing);
        let upload = format!("{target}?uploadId={}", element(create, "UploadId").await);
        let mut document = "<CompleteMultipartUpload>".to_owned();
        for number in 1..=parts {
            // The query is signed, and stands for the header.
            let part = format!("{upload}&partNumber={number}&x-amz-copy-source={source}");
            let etag = element(signed("PUT", &part, &nothing), "ETag").await;
            document +=
                &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        let document = Bytes::from(document + "</CompleteMultipartUpload>");
        element(signed("POST", &upload, &document), "ETag").await;
    }

    /// Warms the caches before a round. After a stall, up to 200 lookups run on other threads, and
    /// the settings cache is emptied every second.
    pub(crate) async fn warm_up(&self) {
        for _ in 0..200 {
            self.metadata.key("UNKNOWN").await.unwrap();
        }
        self.metadata.key(ACCESS_KEY).await.unwrap();
        self.metadata.bucket("costs").await.unwrap();
        self.metadata.policy("standard").await.unwrap();
    }

    pub(crate) fn statements(&self) -> u64 {
        self.statements.0.load(Ordering::Relaxed)
    }

    pub(crate) fn disk_calls(&self) -> u64 {
        self.drives
            .stats()
            .iter()
            .map(|(_, it)| it.disk_calls)
            .sum()
    }

    pub(crate) async fn close(self) {
        self.metadata.close().await;
    }
}

fn region() -> Region {
    Region::parse(REGION).unwrap()
}

async fn open_drives(folder: &Path) -> Arc<LocalStore> {
    let drives = (0..6).map(|number| {
        let (id, path) = (DriveId::generate(), folder.join(number.to_string()));
        std::fs::create_dir(&path).unwrap();
        format_drive(&path, CLUSTER, id).unwrap();
        DriveConfig {
            id,
            path,
            region: region(),
            zone: "zone".to_owned(),
            node: "node".to_owned(),
        }
    });
    let config = StoreConfig {
        reserve_bytes: 0,
        packed_bytes: StoreConfig::PACKED_BYTES.1,
        ..StoreConfig::default()
    };
    Arc::new(
        LocalStore::open(CLUSTER, drives.collect(), config)
            .await
            .unwrap(),
    )
}

/// Creates all 256 fragment folders of each drive in advance. A drive creates them on first use,
/// and a blob's folder is random.
async fn make_fragment_folders(drives: &LocalStore) {
    let mut sample = Sample::new("copies:2", StoreConfig::PACKED_BYTES.1 + 1, 0);
    for last_byte in 0..=u8::MAX {
        sample.header.id.blob = BlobId::from_bytes([last_byte; 16]);
        let each = drives.drives().into_iter().map(async |drive| {
            sample.put(drives, drive.id).await.unwrap();
            drives.delete(drive.id, &sample.header.id).await.unwrap();
        });
        futures::future::join_all(each).await;
    }
}

async fn open_metadata(folder: &Path, drives: Arc<LocalStore>, hook: Arc<Statements>) -> Metadata {
    let config = MetadataConfig::new(format!("sqlite:{}", folder.join("costs.db").display()));
    let metadata = Metadata::open_hooked(&config, region(), Arc::new(SystemClock), Some(hook))
        .await
        .unwrap();
    metadata.upsert_drives(drives.drives()).await.unwrap();
    let policy = Policy::new(
        "standard".to_owned(),
        SizeRule::new("4+2".parse().unwrap()),
        FailureDomain::Drive,
    );
    metadata.put_policy(policy).await.unwrap();
    let key = AccessKey {
        has_iam_limit: false,
        account: holdfast_identity::AccountId::FIRST,
        user: None,
        expires_ms: None,
        access_key: ACCESS_KEY.to_owned(),
        secret_key: SECRET_KEY.to_owned(),
        description: String::new(),
        created_ms: 0,
        disabled: false,
        policy: None,
    };
    metadata.create_key(key).await.unwrap();
    let journal = JournalConfig {
        cluster: CLUSTER,
        size: JournalSize::of("4+2".parse().unwrap()),
        file_stores: Arc::new(move || drives.file_stores(FileStoreFolder::Metadata)),
        rebase_bytes: JournalConfig::REBASE_BYTES,
        check_every: JournalConfig::CHECK_EVERY,
    };
    metadata.start_journal(journal).await.unwrap();
    metadata
}

fn pipeline(metadata: &Metadata, drives: Arc<LocalStore>) -> Pipeline {
    let (metrics, clock) = (Metrics::new(), Arc::new(SystemClock));
    let (reporter, _) = DebtReporter::new(clock.clone(), metrics.clone());
    let gateway = Arc::new(Gateway::new(GatewayParts {
        metadata: metadata.clone(),
        blobs: Blobs::new(
            drives,
            Arc::new(Vectorized::new()),
            &Config::default(),
            Arc::new(reporter),
        ),
        region: region(),
        default_policy: "standard".to_owned(),
        metrics: metrics.clone(),
        keyring: Keyring::new([MasterKey::random(1)]).unwrap(),
        new_bucket_ownership: Default::default(),
    }));
    let credentials = Arc::new(MetadataCredentials::new(metadata.clone()));
    let pipeline = Pipeline::new(PipelineParts {
        service: gateway.clone(),
        verifier: Verifier::new("s3", REGION, credentials, clock.clone()),
        addressing: Addressing::new(Vec::<String>::new()),
        region: REGION.to_owned(),
        host_id: "costs".to_owned(),
        clock,
        metrics,
        limits: RateLimitReloader::new(metadata.clone()).limits().clone(),
    });
    pipeline.with_read_modes(gateway)
}

/// Builds a signed request whose body arrives in chunks of 256 KiB.
pub(crate) fn signed(
    method: &str,
    target: &str,
    body: &Bytes,
) -> Request<BoxBody<Bytes, BodyError>> {
    let identity = Credentials::from_keys(ACCESS_KEY, SECRET_KEY, None).into();
    let mut settings = SigningSettings::default();
    settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    let parameters = SigningParams::builder()
        .identity(&identity)
        .region(REGION)
        .name("s3")
        .time(SystemTime::now())
        .settings(settings);
    let url = format!("http://127.0.0.1{target}");
    let signable = SignableRequest::new(
        method,
        url,
        std::iter::empty(),
        SignableBody::UnsignedPayload,
    );
    let signature = sign(signable.unwrap(), &parameters.build().unwrap().into()).unwrap();

    let frames: Vec<_> = body
        .chunks(256 << 10)
        .map(|it| Ok(Frame::data(body.slice_ref(it))))
        .collect();
    // Send more slowly than the drives write, because a block that has to wait for its drive spawns
    // a task.
    let frames = futures::StreamExt::then(futures::stream::iter(frames), async |frame| {
        tokio::time::sleep(Duration::from_millis(2)).await;
        frame
    });
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header("host", "127.0.0.1")
        .header("content-length", body.len());
    let mut request = request.body(StreamBody::new(frames).boxed()).unwrap();
    signature
        .into_parts()
        .0
        .apply_to_request_http1x(&mut request);
    request
}
