//! A store in this process that can be rolled back, and an unreliable connection to it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_erasure::Blobs;
use holdfast_gateway::metrics::Metrics;
use holdfast_gateway::ops::{DebtReporter, Gateway, GatewayParts};
use holdfast_identity::Account;
use holdfast_links::Engine;
use holdfast_macros::boxed;
use holdfast_metadata::links::LinkSettings;
use holdfast_metadata::model::{BucketId, ListEntry, ListQuery, Policy, VersionLock};
use holdfast_metadata::{Metadata, MetadataConfig, StatementHook};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::header::REPLICA;
use holdfast_s3::name::BucketName;
use holdfast_s3::response;
use holdfast_s3_client::{Body, Client, Error, Transport};
use holdfast_sealing::{Keyring, MasterKey};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_test_support::xml::Element;
use holdfast_types::{
    ClusterId, Drive, DriveClass, DriveId, DriveState, FailureDomain, FragmentStore, Layout,
    ManualClock, Region, SizeRule,
};
use http::{Method, Request, Response};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use tempfile::TempDir;
use uuid::Uuid;

use crate::oracle::{Contents, Object};
use crate::steps::{Fault, KEYS, Key};

pub(crate) const BUCKET: &str = "films";
pub(crate) const LINK: &str = "other";

/// The connection to a store. Clones share its state.
#[derive(Clone, Default)]
pub(crate) struct Line {
    engine: Arc<Mutex<Option<Engine>>>,
    /// Hides replicas and checksums, so that the store looks like any S3 service.
    pub(crate) is_plain: bool,
    /// Pending faults. Each affects the next request for its key that it applies to.
    pub(crate) armed: Arc<Mutex<BTreeMap<Key, Fault>>>,
    pub(crate) struck: Arc<Mutex<Vec<Fault>>>,
}

impl Line {
    fn engine(&self) -> Engine {
        self.engine.lock().unwrap().clone().unwrap()
    }

    fn fault_for(&self, head: &http::request::Parts) -> Option<Fault> {
        let (mut armed, key) = (
            self.armed.lock().unwrap(),
            head.uri.path().rsplit('/').next()?,
        );
        let applies = match armed.get(key)? {
            Fault::ChangedByte => {
                head.method == Method::GET && !head.uri.to_string().contains("tagging")
            }
            Fault::LostRequest | Fault::LostResponse => !head.method.is_safe(),
        };
        let fault = applies.then(|| armed.remove(key)).flatten();
        self.struck.lock().unwrap().extend(fault);
        fault
    }
}

#[boxed]
impl Transport for Line {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let (mut head, body) = request.into_parts();
        if self.is_plain {
            head.headers.remove(REPLICA);
            head.headers.remove("x-amz-checksum-mode");
        }
        let (fault, lost) = (self.fault_for(&head), Error::Connection("lost".to_owned()));
        if fault == Some(Fault::LostRequest) {
            return Err(lost);
        }
        let gateway = self.engine().gateway().clone();
        let body = body.map_err(S3Error::internal).boxed();
        let result = gateway
            .run_for_account(&Account::first().id, &head, body)
            .await;
        let response = result.unwrap_or_else(|error| {
            response::error(&error, head.method == Method::HEAD, "", "", "")
        });
        let (mut head, body) = response.into_parts();
        let date = Timestamp::from_ms(gateway.metadata().now_ms()).http_date();
        head.headers.insert("date", date.parse().unwrap());
        head.headers.insert("x-amz-request-id", 1.into());
        let mut bytes = body
            .collect()
            .await
            .map_err(|error| Error::connection(&error))?
            .to_bytes()
            .to_vec();
        match fault {
            Some(Fault::LostResponse) => return Err(lost),
            Some(Fault::ChangedByte) if head.status.is_success() => bytes[0] = b'?',
            _ => {}
        }
        Ok(Response::from_parts(
            head,
            stream::iter([Ok(bytes.into())]).boxed(),
        ))
    }
}

/// Runs the mirror exactly when a pass checks whether the mirror has compared its keys. Running
/// both concurrently would not be deterministic.
struct MirrorOnDemand(Line);

#[boxed]
impl StatementHook for MirrorOnDemand {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql.starts_with("SELECT key, error FROM link_queue") && sql.contains("error IS NULL") {
            run_routes(&self.0.engine()).await;
        }
        Ok(())
    }
}

/// Visits each queued key once, also those that have failed.
pub(crate) async fn run_routes(engine: &Engine) {
    let metadata = engine.gateway().metadata();
    while metadata.enqueue_route_changes().await.unwrap() {}
    for route in metadata.routes(None).await.unwrap() {
        metadata.retry_route(route.id).await.unwrap();
        engine
            .clone()
            .run_route(route, metadata.clone())
            .await
            .unwrap();
    }
}

/// The state that survives a restart. Nothing is swept from the drive, so any earlier database can
/// use it.
struct Machine {
    folder: TempDir,
    drives: MemoryStore,
    keyring: Keyring,
    clock: Arc<ManualClock>,
    inbound: Line,
    outbound: Line,
}

impl Machine {
    async fn start(&self) -> Engine {
        let config = MetadataConfig::new(format!("sqlite:{}/live", self.folder.path().display()));
        let hook = Arc::new(MirrorOnDemand(self.inbound.clone()));
        let metadata = Metadata::open_hooked(&config, region(), self.clock.clone(), Some(hook))
            .await
            .unwrap();
        metadata.use_keyring(self.keyring.clone());
        metadata.upsert_drives(self.drives.drives()).await.unwrap();
        let metrics = Metrics::new();
        let (debts, _) = DebtReporter::new(self.clock.clone(), metrics.clone());
        let codec = Arc::new(holdfast_codec::Reference::default());
        let gateway = Gateway::new(GatewayParts {
            metadata,
            blobs: Blobs::new(
                Arc::new(self.drives.clone()),
                codec,
                &Default::default(),
                Arc::new(debts),
            ),
            region: region(),
            default_policy: "default".to_owned(),
            metrics,
            keyring: self.keyring.clone(),
            new_bucket_ownership: Default::default(),
        });
        let engine = Engine::with_transport(gateway, self.outbound.clone());
        *self.inbound.engine.lock().unwrap() = Some(engine.clone());
        engine
    }
}

pub(crate) struct Store {
    pub(crate) engine: Engine,
    pub(crate) bucket: BucketId,
    machine: Machine,
    /// A cache of bodies by version, so that each is read once.
    bodies: HashMap<Uuid, String>,
}

impl Store {
    /// Creates a store with an empty bucket, and a link that leads to `outbound`.
    pub(crate) async fn new(clock: &Arc<ManualClock>, inbound: &Line, outbound: &Line) -> Self {
        let drive = Drive {
            id: DriveId::generate(),
            region: region(),
            zone: "zone".to_owned(),
            node: "node".to_owned(),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            path: String::new(),
            capacity_bytes: 1 << 40,
            free_bytes: 1 << 39,
            reserve_bytes: 0,
        };
        let machine = Machine {
            folder: tempfile::tempdir_in("/dev/shm")
                .or_else(|_| tempfile::tempdir())
                .unwrap(),
            drives: MemoryStore::new(vec![drive]),
            keyring: Keyring::new([MasterKey::random(1)]).unwrap(),
            clock: Arc::clone(clock),
            inbound: inbound.clone(),
            outbound: outbound.clone(),
        };
        let engine = machine.start().await;
        let metadata = engine.gateway().metadata();
        let identity = serde_json::json!({ "cluster": ClusterId::generate() });
        metadata
            .put_setting("cluster", &identity.to_string())
            .await
            .unwrap();
        let rule = SizeRule {
            layout: Layout::copies(1).unwrap(),
            copies_up_to_bytes: 4096,
            small_copies: None,
        };
        metadata
            .put_policy(Policy::new(
                "default".to_owned(),
                rule,
                FailureDomain::Drive,
            ))
            .await
            .unwrap();
        let key = machine.keyring.wrapping().unwrap().id().to_string();
        metadata.register_master_keys(vec![key]).await.unwrap();
        let settings = LinkSettings {
            parallel: 1,
            ..LinkSettings::default()
        };
        metadata
            .put_link(LINK, settings, "secret".to_owned())
            .await
            .unwrap();
        let request =
            holdfast_gateway::request::Request::internal("model", "model", Timestamp::from_ms(0));
        let bucket = engine
            .gateway()
            .own_bucket(&request, &name())
            .await
            .unwrap()
            .bucket
            .id;
        Self {
            engine,
            bucket,
            machine,
            bodies: HashMap::new(),
        }
    }

    pub(crate) fn metadata(&self) -> &Metadata {
        self.engine.gateway().metadata()
    }

    pub(crate) async fn stop(&self) {
        *self.machine.inbound.engine.lock().unwrap() = None;
        self.engine.gateway().drain().await;
        self.metadata().clone().close().await;
    }

    /// Copies the database between `live` and `backup`. As with a snapshot of its machine, the store is not told.
    pub(crate) async fn copy_database(&mut self, from: &str, to: &str) {
        self.stop().await;
        for suffix in ["", "-wal", "-shm"] {
            let [from, to] =
                [from, to].map(|it| self.machine.folder.path().join(format!("{it}{suffix}")));
            let _may_be_absent = std::fs::remove_file(&to);
            if from.exists() {
                std::fs::copy(from, to).unwrap();
            }
        }
        self.engine = self.machine.start().await;
    }

    /// Sends a client's request, without faults. Returns the response's body.
    pub(crate) async fn send(
        &self,
        method: Method,
        key: &str,
        query: &[(&str, &str)],
        body: &str,
    ) -> Result<String, Error> {
        let line = Line {
            engine: Arc::clone(&self.machine.inbound.engine),
            ..Line::default()
        };
        let request = Client::new(line).request(method, BUCKET, key);
        let mut request = query
            .iter()
            .fold(request, |it, (name, value)| it.query(name, value));
        if !body.is_empty() {
            request = request.header("content-md5", STANDARD.encode(Md5::digest(body)));
        }
        let bytes = stream::iter([Ok(body.to_owned().into())]).boxed();
        request
            .send_body(body.len() as u64, bytes)
            .await?
            .text()
            .await
    }

    pub(crate) async fn configure(&self, setting: &str, document: &str) {
        self.send(Method::PUT, "", &[(setting, "")], document)
            .await
            .unwrap();
    }

    /// Reads the rows, because a client's request would show the source of an import, and could copy from it.
    pub(crate) async fn contents(&mut self) -> Contents {
        let gateway = self.engine.gateway();
        let query = ListQuery {
            bucket: self.bucket,
            prefix: Vec::new(),
            delimiter: None,
            after: None,
            after_version: None,
            limit: 1000,
        };
        let mut contents = Contents::default();
        for entry in gateway
            .metadata()
            .list_versions(&query)
            .await
            .unwrap()
            .entries
        {
            let ListEntry::Version(version) = entry else {
                unreachable!()
            };
            if !version.is_delete_marker && !self.bodies.contains_key(&version.uid) {
                let (owner, _) = gateway.as_owner(&name(), self.bucket).await.unwrap();
                let bytes = owner
                    .read(&name(), &version, 0..version.size)
                    .await
                    .unwrap()
                    .unwrap();
                let bytes: Vec<_> = bytes.try_collect().await.unwrap();
                self.bodies
                    .insert(version.uid, String::from_utf8(bytes.concat()).unwrap());
            }
            let VersionLock::Known(lock) = version.lock else {
                unreachable!()
            };
            let object = self.bodies.get(&version.uid).map(|body| Object {
                body: body.clone(),
                tag: version
                    .attributes
                    .tags
                    .iter()
                    .map(|it| it.1.as_str())
                    .collect(),
                is_held: lock.legal_hold == Some(true),
                retained_ms: lock.retention.map_or(0, |it| it.until_ms),
            });
            let Some(key) = KEYS.iter().find(|it| it.as_bytes() == version.key) else {
                continue;
            };
            contents
                .versions
                .entry(key)
                .or_default()
                .push((version.version_id.0, object));
        }
        let set_aside = holdfast_links::set_aside_bucket(BUCKET, self.bucket);
        if let Ok(bucket) = self.metadata().bucket(&set_aside).await {
            let query = ListQuery {
                bucket: bucket.id,
                ..query
            };
            for entry in self.metadata().list_versions(&query).await.unwrap().entries {
                let is_it = |body: &&String| matches!(&entry, ListEntry::Version(it) if it.etag == hex::encode(Md5::digest(body)));
                contents
                    .set_aside
                    .extend(self.bodies.values().find(is_it).cloned());
            }
        }
        contents.rule = match self.send(Method::GET, "", &[("lifecycle", "")], "").await {
            Err(error) if error.status() == Some(404) => None,
            document => Element::parse(document.unwrap().as_bytes())
                .child("Rule")
                .map(|it| it.text_of("ID").to_owned()),
        };
        contents
    }
}

pub(crate) fn name() -> BucketName {
    BucketName::parse(BUCKET).unwrap()
}

fn region() -> Region {
    Region::parse("us-east-1").unwrap()
}
