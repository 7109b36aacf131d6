//! Produces events to a Kafka topic. An event is taken when all in-sync replicas have it.
//!
//! The hash of `BUCKET/KEY` picks the partition. Each partition has one request in flight, and the
//! events that arrive meanwhile form its next batch, so no event waits for a timer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use holdfast_model::notification::SaslMechanism;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio::sync::{OnceCell, mpsc, oneshot};
use tokio::task::JoinSet;

use super::{CheckedServer, Message, PostOutcome, Refusal, Settings};

/// The connections to a topic's brokers. Dropping it closes them.
pub(super) struct Producer {
    /// One queue for each partition. The delivery's limit on posts in flight bounds them.
    queues: Vec<mpsc::UnboundedSender<Queued>>,
    _tasks: JoinSet<()>,
}

type Queued = (Record, oneshot::Sender<PostOutcome>);

impl Producer {
    pub(super) async fn connect(
        settings: &Settings,
        servers: &[CheckedServer],
    ) -> Result<Self, Refusal> {
        let client = builder(settings, servers).build().await.map_err(refusal)?;
        let (client, name) = (Arc::new(client), &settings.topic);
        let topics = client.list_topics().await.map_err(refusal)?;
        let topic = topics.into_iter().find(|it| it.name == *name);
        let Some(topic) = topic.filter(|it| !it.partitions.is_empty()) else {
            return Err(Refusal(format!(
                "Kafka has no topic {name}: create it, or allow this user to write to it"
            )));
        };
        let (mut queues, mut tasks) = (Vec::new(), JoinSet::new());
        for partition in topic.partitions {
            let (sender, queue) = mpsc::unbounded_channel();
            tasks.spawn(run(Arc::clone(&client), name.clone(), partition, queue));
            queues.push(sender);
        }
        Ok(Self {
            queues,
            _tasks: tasks,
        })
    }

    pub(super) async fn publish(&self, message: &Message) -> PostOutcome {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let record = Record {
            key: Some(message.key.clone().into_bytes()),
            value: Some(message.body.clone().into_bytes()),
            headers: BTreeMap::from([(ID_HEADER.to_owned(), message.id.clone().into_bytes())]),
            timestamp: DateTime::UNIX_EPOCH + now,
        };
        let (reply, outcome) = oneshot::channel();
        let queue = &self.queues[partition_of(&message.key, self.queues.len())];
        // If the partition's task has ended, the reply is dropped, and that is reported below.
        let _sent = queue.send((record, reply));
        outcome.await.unwrap_or_else(|_| {
            PostOutcome::Failing(Refusal("the Kafka client has stopped".to_owned()), None)
        })
    }
}

fn builder(settings: &Settings, servers: &[CheckedServer]) -> ClientBuilder {
    // With TLS, the library needs the name that the certificate must have.
    let addresses = servers.iter().flat_map(|server| {
        server.addresses.iter().map(|it| match settings.tls {
            Some(_) => format!("{}:{}", server.host, it.port()),
            None => it.to_string(),
        })
    });
    let mut builder = ClientBuilder::new(addresses.collect())
        .client_id("holdfast")
        .backoff_config(BACKOFF);
    if let Some(tls) = &settings.tls {
        builder = builder.tls_config(Arc::clone(tls));
    }
    if let Some(user) = &settings.user {
        let password = settings.password.clone().unwrap_or_default();
        let credentials = Credentials::new(user.clone(), password);
        builder = builder.sasl_config(match settings.sasl {
            SaslMechanism::Plain => SaslConfig::Plain(credentials),
            SaslMechanism::ScramSha256 => SaslConfig::ScramSha256(credentials),
            SaslMechanism::ScramSha512 => SaslConfig::ScramSha512(credentials),
        });
    }
    builder
}

/// Sends one partition's queue in batches.
async fn run(
    client: Arc<Client>,
    topic: String,
    partition: i32,
    mut queue: mpsc::UnboundedReceiver<Queued>,
) {
    // The leader is looked up for the first event, because a topic may have thousands of partitions.
    let (leader, mut batch) = (OnceCell::new(), Vec::new());
    let find_leader = || async {
        let found = client.partition_client(&topic, partition, UnknownTopicHandling::Error);
        found.await.map_err(refusal)
    };
    while queue.recv_many(&mut batch, MAX_BATCH).await > 0 {
        let leader = leader.get_or_init(find_leader).await;
        let records = batch.iter().map(|it| it.0.clone()).collect();
        let outcome = produce(leader, records).await;
        // If the batch is too large, each of its events may still fit.
        let is_split = batch.len() > 1 && matches!(outcome, PostOutcome::Poison(_));
        for (record, reply) in std::mem::take(&mut batch) {
            let outcome = match is_split {
                true => produce(leader, vec![record]).await,
                false => outcome.clone(),
            };
            let _timed_out_if_it_fails = reply.send(outcome);
        }
    }
}

async fn produce(leader: &Result<PartitionClient, Refusal>, records: Vec<Record>) -> PostOutcome {
    let leader = match leader {
        Ok(leader) => leader,
        Err(refusal) => return PostOutcome::Failing(refusal.clone(), None),
    };
    match leader.produce(records, Compression::NoCompression).await {
        Ok(_offsets) => PostOutcome::Taken,
        Err(Error::ServerError {
            protocol_error: ProtocolError::MessageTooLarge | ProtocolError::RecordListTooLarge,
            ..
        }) => PostOutcome::Poison(Refusal(
            "the event is too large for the Kafka topic: raise its max.message.bytes".to_owned(),
        )),
        Err(error) => PostOutcome::Failing(refusal(error), None),
    }
}

fn refusal(error: Error) -> Refusal {
    Refusal(match error {
        Error::ServerError { protocol_error, .. } => {
            format!("Kafka responded with {protocol_error}")
        }
        error => {
            // The cause follows the library's account of its retries, and may list all brokers.
            let text = error.to_string();
            let cause = text.rsplit("Source: ").next().unwrap_or_default();
            format!("can't connect to Kafka; check the address, TLS and sign-in: {cause:.500}")
        }
    })
}

/// The absolute value of the key's 32-bit FNV-1a hash, modulo the number of partitions.
fn partition_of(key: &str, partitions: usize) -> usize {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(16_777_619);
    let hash = key.bytes().fold(2_166_136_261, step);
    hash.cast_signed().unsigned_abs() as usize % partitions
}

const ID_HEADER: &str = "holdfast-event-id";
/// Maximum number of events in a request. Events of usual size stay far below Kafka's default limit
/// of 1 MB.
const MAX_BATCH: usize = 256;
/// By default the library retries forever. This lets it follow a new leader, and otherwise report
/// its error before the post's deadline.
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(50),
    max_backoff: Duration::from_millis(500),
    base: 2.0,
    deadline: Some(Duration::from_secs(1)),
};

#[cfg(test)]
mod tests {
    use super::partition_of;

    /// A new hash would move keys to other partitions, and so break their order.
    #[test]
    fn the_partition_follows_from_fnv_1a() {
        assert_eq!(partition_of("a", 1 << 31), (1 << 32) - 0xe40c_292c);
        assert_eq!(partition_of("foobar", 1 << 31), (1 << 32) - 0xbf9c_f968);
    }
}
