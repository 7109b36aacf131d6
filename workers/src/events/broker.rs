//! A webhook whose address is a Kafka topic or a NATS subject.
//!
//! Posts share one connection. Each post has a deadline, and after any failure the next post
//! connects again. So no state of a client library outlives a frozen broker or a changed leader.

mod kafka;
mod nats;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_model::notification::SaslMechanism;
use holdfast_net::guard::allowed_addresses;
use holdfast_net::{Allowance, DialError, Net};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::address::{BrokerKind, Server};
use super::target::{Message, POST_DEADLINE, PostOutcome, Refusal, Target};

/// The settings of a broker's client.
pub(super) struct Settings {
    pub(super) kind: BrokerKind,
    pub(super) servers: Vec<Server>,
    pub(super) allowance: Allowance,
    /// Kafka's topic, or the subject of NATS.
    pub(super) topic: String,
    pub(super) tls: Option<Arc<rustls::ClientConfig>>,
    pub(super) user: Option<String>,
    /// Without a user, a token of NATS.
    pub(super) password: Option<String>,
    pub(super) sasl: SaslMechanism,
}

/// A server with those of its addresses that are allowed.
struct CheckedServer {
    host: String,
    addresses: Vec<SocketAddr>,
}

enum Connection {
    Kafka(kafka::Producer),
    Nats(Box<nats::Publisher>),
}

pub(super) struct BrokerTarget {
    settings: Settings,
    net: Arc<dyn Net>,
    /// Concurrent posts share one attempt to connect, and its failure too.
    connection: Mutex<Arc<OnceCell<Result<Connection, Refusal>>>>,
    attempts: AtomicUsize,
}

impl BrokerTarget {
    pub(super) fn new(settings: Settings, net: Arc<dyn Net>) -> Self {
        Self {
            settings,
            net,
            connection: Mutex::default(),
            attempts: AtomicUsize::new(0),
        }
    }

    async fn connect(&self) -> Result<Connection, Refusal> {
        let settings = &self.settings;
        let (mut servers, mut failure) = (Vec::new(), String::new());
        for checked in join_all(settings.servers.iter().map(|it| self.resolve(it))).await {
            match checked {
                Ok(server) => servers.push(server),
                Err(error) => failure = error.to_string(),
            }
        }
        if servers.is_empty() {
            return Err(Refusal(failure));
        }
        // Begin with another server each time: one may accept connections and store nothing.
        let first = self.attempts.fetch_add(1, Ordering::Relaxed) % servers.len();
        servers.rotate_left(first);
        Ok(match settings.kind {
            BrokerKind::Kafka => {
                Connection::Kafka(kafka::Producer::connect(settings, &servers).await?)
            }
            BrokerKind::Nats => Connection::Nats(Box::new(
                nats::Publisher::connect(settings, &servers).await?,
            )),
        })
    }

    async fn resolve(&self, server: &Server) -> Result<CheckedServer, DialError> {
        let (host, port) = (server.host.clone(), server.port);
        let found = allowed_addresses(&*self.net, &host, port, self.settings.allowance).await?;
        let addresses = Vec::from_iter(found.into_iter().map(|ip| SocketAddr::new(ip, port)));
        Ok(CheckedServer { host, addresses })
    }
}

#[boxed]
impl Target for BrokerTarget {
    async fn post(&self, message: &Message) -> PostOutcome {
        let used = Arc::clone(&self.connection.lock());
        let publish = async {
            // Boxed, because the future is large and most posts don't need it.
            match used.get_or_init(|| Box::pin(self.connect())).await {
                Ok(Connection::Kafka(producer)) => producer.publish(message).await,
                Ok(Connection::Nats(publisher)) => publisher.publish(message).await,
                Err(refusal) => PostOutcome::Failing(refusal.clone(), None),
            }
        };
        let outcome = tokio::time::timeout(POST_DEADLINE, publish).await;
        let outcome = outcome.unwrap_or_else(|_| {
            let seconds = POST_DEADLINE.as_secs();
            let reason = format!("the broker did not respond within {seconds} s");
            PostOutcome::Failing(Refusal(reason), None)
        });
        if matches!(outcome, PostOutcome::Failing(..)) {
            let mut current = self.connection.lock();
            if Arc::ptr_eq(&current, &used) {
                *current = Arc::default();
            }
        }
        outcome
    }
}
