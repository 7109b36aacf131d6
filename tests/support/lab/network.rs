//! A simulated wide-area network between three sites, built from TCP proxies on loopback. It
//! provides delay, packet loss, a bandwidth cap, partitions, and byte counters. Traffic within a
//! site passes unchanged.
//!
//! The proxies carry streams, so faults appear as they do above TCP. A lost packet delays its
//! stream by a retransmission timeout. A partition holds data back without notifying either end,
//! and delivers it when it heals. Congestion control is not modelled.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use super::Site;
use crate::random::Random;

/// The quality of the link between two sites, in each direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quality {
    pub round_trip: Duration,
    /// Packets lost per 1,000.
    pub loss_per_mille: u64,
    /// The bandwidth cap, shared by all connections.
    pub bytes_per_second: Option<u64>,
}

impl Quality {
    /// No loss and no bandwidth cap.
    pub fn round_trip_ms(ms: u64) -> Self {
        Self {
            round_trip: Duration::from_millis(ms),
            ..Self::default()
        }
    }
}

/// The categories in which bytes are counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Traffic {
    /// Requests to storage nodes and their responses, including headers, except for `Polls`.
    Storage,
    /// The status requests that gateways and workers send to storage nodes every second, regardless
    /// of load.
    Polls,
    /// Queries and the replication of PostgreSQL.
    Database,
}

/// The simulated network. Dropping it closes all listeners and connections.
pub struct Network {
    shared: Arc<Shared>,
    runtime: Runtime,
}

struct Shared {
    state: Mutex<State>,
    reset: Notify,
}

struct State {
    directions: BTreeMap<(Site, Site), Direction>,
    cut: BTreeSet<(Site, Site)>,
    /// A site whose connections opened before this time silently drop all traffic.
    silent: Option<(Site, Instant)>,
    sites_by_pid: BTreeMap<u32, Site>,
    random: Random,
    lost_packets: u64,
}

/// One direction of a link.
#[derive(Default)]
struct Direction {
    quality: Quality,
    /// The time at which all data queued under the bandwidth cap will have been sent.
    busy_until: Option<Instant>,
    bytes: BTreeMap<Traffic, u64>,
}

impl Network {
    /// A network without delay or faults. The seed decides which packets are lost.
    pub(super) fn new(seed: u64) -> Self {
        let state = Mutex::new(State {
            directions: BTreeMap::new(),
            cut: BTreeSet::new(),
            silent: None,
            sites_by_pid: BTreeMap::new(),
            random: Random::new(seed),
            lost_packets: 0,
        });
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        Self {
            shared: Arc::new(Shared {
                state,
                reset: Notify::new(),
            }),
            runtime: runtime.expect("a runtime starts"),
        }
    }

    /// The address by which all sites reach a storage node in `to`. A cluster records one address for each node, so
    /// the caller's site is found by its process id: see [`Network::register`].
    pub(super) fn route_to_node(&self, to: Site, node: SocketAddr) -> SocketAddr {
        self.listen(move |shared, caller| async move {
            let from = shared.site_of(&caller).await?;
            shared.handshake(from, to).await;
            let server = TcpStream::connect(node).await?;
            server.set_nodelay(true)?;
            shared
                .relay((from, caller), (to, server), Traffic::Storage)
                .await
        })
    }

    /// The address by which `from` reaches a PostgreSQL server in `to`.
    pub(super) fn route_to_database(&self, from: Site, to: Site, socket: PathBuf) -> SocketAddr {
        self.listen(move |shared, caller| {
            let socket = socket.clone();
            async move {
                shared.handshake(from, to).await;
                let server = UnixStream::connect(socket).await?;
                shared
                    .relay((from, caller), (to, server), Traffic::Database)
                    .await
            }
        })
    }

    fn listen<F>(&self, serve: impl Fn(Arc<Shared>, TcpStream) -> F + Send + 'static) -> SocketAddr
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let listener = self.runtime.block_on(TcpListener::bind("127.0.0.1:0"));
        let listener = listener.expect("a port is free");
        let (address, shared) = (listener.local_addr().unwrap(), self.shared.clone());
        self.runtime.spawn(async move {
            loop {
                let (caller, _) = listener
                    .accept()
                    .await
                    .expect("the limit of open files is high enough");
                tokio::spawn(serve(shared.clone(), caller));
            }
        });
        address
    }

    /// Records the site in which a process runs.
    pub(super) fn register(&self, pid: u32, site: Site) {
        self.shared.state().sites_by_pid.insert(pid, site);
    }

    /// Sets the quality of the link between two sites.
    pub fn set(&self, one: Site, other: Site, quality: Quality) {
        for ends in [(one, other), (other, one)] {
            self.shared
                .state()
                .directions
                .entry(ends)
                .or_default()
                .quality = quality;
        }
    }

    /// Sets the quality of all links.
    pub fn set_all(&self, quality: Quality) {
        for (one, other, _) in ROUND_TRIPS_MS {
            self.set(one, other, quality);
        }
    }

    /// Blocks all traffic in one direction.
    pub fn cut(&self, from: Site, to: Site) {
        self.shared.state().cut.insert((from, to));
    }

    /// Blocks all traffic between a site and the others.
    pub fn isolate(&self, site: Site) {
        for other in site.others() {
            self.cut(site, other);
            self.cut(other, site);
        }
    }

    /// Blocks the open connections between a site and the others, like a firewall that has lost its
    /// state. New connections work.
    pub fn silence(&self, site: Site) {
        self.shared.state().silent = Some((site, Instant::now()));
    }

    /// Closes all connections between sites, as a firewall does when it restarts. Data in flight is lost.
    pub fn reset_connections(&self) {
        self.shared.reset.notify_waiters();
    }

    /// Ends all faults, and gives the links their usual round trips.
    pub fn heal(&self) {
        self.shared.state().cut.clear();
        self.shared.state().silent = None;
        for (one, other, ms) in ROUND_TRIPS_MS {
            self.set(one, other, Quality::round_trip_ms(ms));
        }
    }

    /// The bytes that other sites have sent to `to` so far.
    pub fn bytes_to(&self, to: Site, traffic: Traffic) -> u64 {
        let state = self.shared.state();
        let sent = |from| state.directions.get(&(from, to))?.bytes.get(&traffic);
        to.others().filter_map(sent).sum()
    }

    pub fn lost_packets(&self) -> u64 {
        self.shared.state().lost_packets
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Returns the caller's site from its first request, whose signature names the sender as
    /// `ROLE/HOST-PID`. Looking up the socket's owner in the kernel instead would take 10 ms of CPU
    /// time per connection.
    async fn site_of(&self, caller: &TcpStream) -> io::Result<Site> {
        let mut head = [0; 1024];
        let len = caller.peek(&mut head).await?;
        let head = String::from_utf8_lossy(&head[..len]);
        let site = head
            .split_once("authorization: ")
            .and_then(|(_, signature)| {
                let (_, pid) = signature.split('/').nth(1)?.rsplit_once('-')?;
                self.state().sites_by_pid.get(&pid.parse().ok()?).copied()
            });
        site.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Opening a connection takes a round trip.
    async fn handshake(&self, from: Site, to: Site) {
        for ends in [(from, to), (to, from)] {
            let (_, arrival) = self.state().schedule(ends, Traffic::Polls, 0);
            self.await_arrival(ends, arrival).await;
        }
    }

    async fn await_arrival(&self, ends: (Site, Site), arrival: Instant) {
        if arrival > Instant::now() {
            sleep_until(arrival).await;
        }
        while self.state().cut.contains(&ends) {
            sleep(POLL).await;
        }
    }

    async fn relay(
        &self,
        (from, mut caller): (Site, TcpStream),
        (to, mut server): (Site, impl AsyncRead + AsyncWrite + Unpin),
        traffic: Traffic,
    ) -> io::Result<()> {
        caller.set_nodelay(true)?;
        if from == to {
            let copy =
                tokio::io::copy_bidirectional_with_sizes(&mut caller, &mut server, CHUNK, CHUNK);
            return copy.await.map(drop);
        }
        let (caller, server) = (caller.split(), tokio::io::split(server));
        let traffic = Mutex::new(traffic);
        let requests = self.pipe((from, to), caller.0, server.1, &traffic);
        let answers = self.pipe((to, from), server.0, caller.1, &traffic);
        tokio::select! {
            biased;
            () = self.reset.notified() => {}
            _ = async { tokio::join!(requests, answers) } => {}
        }
        Ok(())
    }

    /// Carries one direction of a connection until either side ends it. An empty chunk is the end of the stream.
    async fn pipe(
        &self,
        ends: (Site, Site),
        mut source: impl AsyncRead + Unpin,
        mut sink: impl AsyncWrite + Unpin,
        traffic: &Mutex<Traffic>,
    ) -> io::Result<()> {
        let (sender, mut in_flight) = mpsc::channel(WINDOW_CHUNKS);
        let send = async move {
            let mut buffer = vec![0; CHUNK];
            loop {
                let len = source.read(&mut buffer).await.unwrap_or(0);
                let chunk = buffer[..len].to_vec();
                let (departure, arrival) =
                    self.state()
                        .schedule(ends, classify(traffic, &chunk), len as u64);
                if sender.send((arrival, chunk)).await.is_err() || len == 0 {
                    return Ok(());
                }
                if departure > Instant::now() {
                    sleep_until(departure).await;
                }
            }
        };
        let opened = Instant::now();
        let is_silent = move || {
            let silent = self.state().silent;
            silent.is_some_and(|(site, since)| opened < since && [ends.0, ends.1].contains(&site))
        };
        let deliver = async move {
            while let Some((arrival, chunk)) = in_flight.recv().await {
                self.await_arrival(ends, arrival).await;
                while is_silent() {
                    sleep(POLL).await;
                }
                sink.write_all(&chunk).await?;
            }
            sink.shutdown().await
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

impl State {
    /// Counts `len` bytes. Returns when the first of them leaves, and when the last arrives.
    fn schedule(&mut self, ends: (Site, Site), traffic: Traffic, len: u64) -> (Instant, Instant) {
        let direction = self.directions.entry(ends).or_default();
        *direction.bytes.entry(traffic).or_default() += len;
        let (quality, now) = (direction.quality, Instant::now());
        let (mut departure, mut delay) = (now, quality.round_trip / 2);
        if let Some(rate) = quality.bytes_per_second {
            let free = direction.busy_until.map_or(now, |until| until.max(now));
            let takes = Duration::from_secs_f64(len as f64 / rate as f64);
            direction.busy_until = Some(free + takes);
            delay += takes;
            // As under fair queueing, short messages use bandwidth but don't wait behind bulk transfers.
            if traffic == Traffic::Storage && len > PACKET {
                departure = free;
            }
        }
        if self.random.below(1000) < quality.loss_per_mille * len.div_ceil(PACKET) {
            self.lost_packets += 1;
            delay += RETRANSMISSION + quality.round_trip;
        }
        (departure, departure + delay)
    }
}

/// Classifies a chunk. Each request to a storage node sets the category for itself and its
/// response.
fn classify(current: &Mutex<Traffic>, chunk: &[u8]) -> Traffic {
    let begins = |starts: &[&str]| starts.iter().any(|it| chunk.starts_with(it.as_bytes()));
    let mut current = current.lock().unwrap();
    if begins(&["GET /v1/node ", "GET /v1/findings "]) {
        *current = Traffic::Polls;
    } else if begins(&["GET /v1/", "PUT /v1/", "POST /v1/", "DELETE /v1/"]) {
        *current = Traffic::Storage;
    }
    *current
}

const ROUND_TRIPS_MS: [(Site, Site, u64); 3] = [
    (Site::East, Site::North, 40),
    (Site::East, Site::West, 60),
    (Site::West, Site::North, 80),
];
const PACKET: u64 = 1500;
/// Linux's shortest retransmission timeout.
const RETRANSMISSION: Duration = Duration::from_millis(200);
const CHUNK: usize = 32 << 10;
/// At most 4 MiB of a connection are in flight, Linux's largest send buffer by default.
const WINDOW_CHUNKS: usize = 128;
const POLL: Duration = Duration::from_millis(50);
