//! Connections to other S3 services, shared by imports and replication.
//!
//! A *link* is the stored address and key of such a service. A process opens one [`Remote`] per
//! link, which carries that link's limits on concurrency and bandwidth.

mod description;
pub(crate) mod encoded_words;
mod error;
mod limitations;
mod line;
mod local;
pub(crate) mod volume;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use holdfast_macros::boxed;
use holdfast_metadata::links::{Link, LinkSettings};
use holdfast_model::links::NO_KEY;
use holdfast_net::Allowance;
use holdfast_runtime::TokenBucket;
use holdfast_s3::header::IMPORTER;
use holdfast_s3_client::{Client, Credentials, Endpoint, HttpTransport, Key};
use http::Method;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::Instant;

pub(crate) use self::description::Description;
pub use self::error::TransferError;
pub(crate) use self::error::retrying;
use self::limitations::Limitations;
pub(crate) use self::line::Transfer;
use self::line::TransferLimiter;
use self::volume::MinioVolume;
pub use self::volume::{NO_KMS_KEY, is_volume};
use crate::Engine;
use crate::import::{Caches, SpaceLedger};

pub(crate) type Result<T> = std::result::Result<T, TransferError>;

/// A key that should not exist, for requests of which only the error matters.
pub(crate) const ABSENT_KEY: &str = "holdfast-import-probe";
/// Parts of one object that are transferred at once.
pub(crate) const CONCURRENT_PARTS: usize = 4;
/// Under a bandwidth limit, transfers take turns in pieces of this size, so that none looks
/// stalled.
const THROTTLED_PIECE_LEN: usize = 16 << 10;
/// Unused bandwidth is saved up for this long.
const BURST: Duration = Duration::from_millis(250);

/// Another store, with the limits that all background transfers to and from it share.
pub struct Remote {
    pub(crate) client: Client,
    /// One permit for each key that is being transferred.
    pub(crate) slots: Semaphore,
    pub(crate) parallel: usize,
    pub(crate) limiter: Arc<TransferLimiter>,
    pub(crate) limitations: Limitations,
    /// Set if the store is the folders of a stopped MinIO.
    pub(crate) volume: Option<MinioVolume>,
    /// Whether requests are sent without a key.
    pub(crate) is_anonymous: bool,
    /// `None` if the requests do not leave this process.
    transport: Option<Arc<HttpTransport>>,
    bandwidth: Option<Arc<Mutex<TokenBucket>>>,
    /// Set once the store has been recognised as MinIO.
    seen_as_minio: OnceCell<()>,
}

/// The open links by name, each with the row that it was opened from.
type OpenLinks = HashMap<String, (Link, Arc<Remote>)>;

/// The connections of one process. Clones share them.
#[derive(Clone)]
pub(crate) struct Remotes {
    open: Arc<tokio::sync::Mutex<OpenLinks>>,
    own_id: Arc<OnceCell<String>>,
    /// If set, this client gets the requests of all links, and their addresses are ignored.
    override_client: Option<Client>,
    pub(crate) space: Arc<SpaceLedger>,
    pub(crate) caches: Arc<Caches>,
}

impl Remotes {
    pub(crate) fn new(override_client: Option<Client>, caches: Caches) -> Self {
        Self {
            open: Arc::default(),
            own_id: Arc::default(),
            override_client,
            space: Arc::default(),
            caches: Arc::new(caches),
        }
    }
}

impl Remote {
    /// Checks the settings. Sends nothing yet.
    #[boxed]
    pub async fn open(settings: LinkSettings, secret: String) -> Result<Arc<Self>> {
        let open = move || {
            if is_volume(&settings.url) {
                let volume = MinioVolume::open(&settings.url, &secret)?;
                let client = Client::new(volume.clone());
                return Ok(Arc::new(Self {
                    volume: Some(volume),
                    ..Self::new(client, settings.parallel, settings.bytes_per_second)
                }));
            }
            let transport = HttpTransport::new(&Endpoint {
                url: &settings.url,
                allowance: Allowance {
                    private: settings.allow_private,
                    loopback: settings.allow_loopback,
                    link_local: false,
                },
                ca_pem: settings.ca_pem.as_deref(),
                region: &settings.region,
                is_virtual_hosted: settings.is_virtual_hosted,
                credentials: credentials(&settings, &secret),
            });
            let transport = transport.map_err(|error| TransferError::Refused(error.to_string()))?;
            let transport = Arc::new(transport);
            let client = Client::new(Arc::clone(&transport));
            Ok(Arc::new(Self {
                transport: Some(transport),
                is_anonymous: settings.access_key == NO_KEY,
                ..Self::new(client, settings.parallel, settings.bytes_per_second)
            }))
        };
        tokio::task::spawn_blocking(open).await?
    }

    fn new(client: Client, parallel: usize, bytes_per_second: Option<u64>) -> Self {
        Self {
            client,
            slots: Semaphore::new(parallel),
            parallel,
            bandwidth: bytes_per_second
                .map(|rate| Arc::new(Mutex::new(TokenBucket::empty(rate, BURST, Instant::now())))),
            seen_as_minio: OnceCell::new(),
            limiter: TransferLimiter::new(),
            limitations: Limitations::default(),
            is_anonymous: false,
            transport: None,
            volume: None,
        }
    }

    /// If background transfers are running without progress, returns the reason.
    pub(crate) fn obstacle(&self) -> Option<String> {
        Some(match self.client.throttling() {
            Some(cause) => format!(
                "no progress: the other store is throttling requests ({cause}). If this lasts, raise its quota"
            ),
            None => format!(
                "no progress: {}. Check the connection, and the timeouts of proxies on the way",
                self.limiter.obstacle()?
            ),
        })
    }

    /// Lists the store's buckets. Returns `None` if the key is valid but may not list them.
    #[boxed]
    pub async fn buckets(&self) -> Result<Option<Vec<String>>> {
        match self.client.buckets().await {
            Err(error) if error.code() == "AccessDenied" => Ok(None),
            listed => Ok(Some(listed?)),
        }
    }

    /// Returns whether the store is MinIO. A proxy may replace `Server`, so MinIO's own error
    /// header counts too. Only `true` is cached, because an error page from a proxy proves nothing.
    pub(crate) async fn is_minio(&self, client: &Client, bucket: &str) -> Result<bool> {
        if self.volume.is_some() || self.seen_as_minio.initialized() {
            return Ok(true);
        }
        let is_minio = match client
            .request(Method::HEAD, bucket, ABSENT_KEY)
            .send()
            .await
        {
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(error) => {
                error.header("x-minio-error-code").is_some()
                    || error
                        .header("server")
                        .is_some_and(|it| it.starts_with("MinIO"))
            }
            Ok(_) => false,
        };
        if is_minio {
            self.seen_as_minio
                .get_or_init(|| std::future::ready(()))
                .await;
        }
        Ok(is_minio)
    }

    /// Slows `body` down to its share of the bandwidth limit.
    pub(crate) fn throttle<E: Send + 'static>(
        &self,
        body: BoxStream<'static, std::result::Result<Bytes, E>>,
    ) -> BoxStream<'static, std::result::Result<Bytes, E>> {
        let Some(bandwidth) = self.bandwidth.clone() else {
            return body;
        };
        let pieces = body.map_ok(|mut bytes| {
            stream::iter(std::iter::from_fn(move || {
                (!bytes.is_empty())
                    .then(|| Ok(bytes.split_to(bytes.len().min(THROTTLED_PIECE_LEN))))
            }))
        });
        let wait_for_bandwidth = move |piece: Bytes| {
            let pause = bandwidth.lock().reserve(piece.len() as u64, Instant::now());
            async move {
                if !pause.is_zero() {
                    tokio::time::sleep(pause).await;
                }
                Ok(piece)
            }
        };
        pieces.try_flatten().and_then(wait_for_bandwidth).boxed()
    }
}

impl Engine {
    /// Returns the connection for the link with this name, with its current settings.
    #[boxed]
    pub async fn remote(&self, name: &str) -> Result<Arc<Remote>> {
        let link = self.metadata.links(Some(name)).await?.pop();
        let link =
            link.ok_or_else(|| TransferError::Refused(format!("there is no link {name}")))?;
        self.open_link(link).await
    }

    /// Opens a link, or returns its open connection. A renewed temporary key is passed to the open
    /// connection, so that a transfer can outlast its key.
    pub(crate) async fn open_link(&self, link: Link) -> Result<Arc<Remote>> {
        let name = link.name.as_str();
        let mut open = self.remotes.open.lock().await;
        if let Some((_, remote)) = open.get(name).filter(|it| it.0 == link) {
            return Ok(Arc::clone(remote));
        }
        let secret = self.metadata.link_secret(&link).ok_or_else(|| {
            TransferError::Refused(format!(
                "this process lacks the master key for the secret of link {name}: restore it, or give the secret again with `holdfast admin link update`"
            ))
        })?;
        let settings = &link.settings;
        let renewed = open
            .get(name)
            .filter(|it| it.0.without_temporary_key() == link.without_temporary_key());
        let remote = match (renewed, &self.remotes.override_client) {
            (Some((_, remote)), _) => {
                if let Some(transport) = &remote.transport {
                    transport.renew(credentials(settings, &secret));
                }
                Arc::clone(remote)
            }
            (None, Some(client)) => Arc::new(Remote::new(
                client.clone(),
                settings.parallel,
                settings.bytes_per_second,
            )),
            (None, None) => Remote::open(settings.clone(), secret).await?,
        };
        open.insert(name.to_owned(), (link, Arc::clone(&remote)));
        Ok(remote)
    }

    /// Returns a client for the source of an import. It sends this store's id, so that this store
    /// refuses to be its own source.
    pub(crate) async fn import_client(&self, client: &Client) -> Result<Client> {
        let id = self
            .remotes
            .own_id
            .get_or_try_init(|| self.metadata.store_id())
            .await?;
        Ok(client.clone().with_header(IMPORTER.as_str(), id))
    }
}

fn credentials(settings: &LinkSettings, secret: &str) -> Credentials {
    let (secret_key, token) = settings.split_secret(secret);
    Credentials {
        key: Key {
            access_key: match settings.access_key.as_str() {
                NO_KEY => String::new(),
                access_key => access_key.to_owned(),
            },
            secret_key: secret_key.to_owned(),
        },
        session_token: token.map(str::to_owned),
    }
}

/// Returns part ranges of equal size, for an object that has no usable parts of its own.
pub(crate) fn even_parts(size: u64) -> Vec<std::ops::Range<u64>> {
    let len = size.div_ceil(10_000).max(64 << 20);
    (0..size.div_ceil(len))
        .map(|index| index * len..size.min((index + 1) * len))
        .collect()
}

/// Whether a store that treats keys as paths may take this key for another one, as in `public/../secret`.
pub(crate) fn is_ambiguous(key: &str) -> bool {
    let mut segments = key.strip_suffix('/').unwrap_or(key).split('/');
    key.contains('\\') || segments.any(|it| matches!(it.trim(), "" | "." | ".."))
}
