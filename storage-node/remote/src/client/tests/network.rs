//! Tests network faults beyond a clean disconnect. A proxy between a process and a node truncates
//! requests, loses their responses, repeats them, and delivers some long after their sender has
//! given up.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;

/// The fault that the proxy applies to a fragment request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Way {
    Passes,
    /// The request and its response are delayed.
    Slow,
    /// The response is lost, and the request is sent again.
    Twice,
    /// The response is lost, and the connection is reset.
    Unanswered,
    /// Only half of the request arrives.
    Torn,
    /// Only half of the response arrives.
    HalfAnswered,
    /// The sending side of the connection is closed while the node responds.
    HalfClosed,
    /// The connection is reset, and the request is delivered after all others.
    Late,
}

const WAYS: [Way; 8] = [
    Way::Passes,
    Way::Slow,
    Way::Twice,
    Way::Unanswered,
    Way::Torn,
    Way::HalfAnswered,
    Way::HalfClosed,
    Way::Late,
];

/// The fault-injecting proxy.
struct Proxy {
    node: String,
    /// The fault for the next request.
    next: Mutex<Option<Way>>,
    late: Mutex<VecDeque<Vec<u8>>>,
}

impl Proxy {
    async fn before(node: &Served) -> (Arc<Self>, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let proxy = Arc::new(Self {
            node: node.member.address.to_string(),
            next: Mutex::default(),
            late: Mutex::default(),
        });
        let passing = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let proxy = Arc::clone(&passing);
                tokio::spawn(async move { proxy.pass(client).await });
            }
        });
        (proxy, address)
    }

    /// Forwards requests until either side closes the connection.
    async fn pass(&self, mut client: TcpStream) -> io::Result<()> {
        loop {
            let request = read_request(&mut client).await?;
            let next = if request.windows(11).any(|it| it == b"/fragments/") {
                self.next.lock().unwrap().take()
            } else {
                None
            };
            let way = next.unwrap_or(Way::Passes);
            let answer = match way {
                Way::Passes => self.ask(&request).await?,
                Way::Slow => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    let answer = self.ask(&request).await?;
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    answer
                }
                Way::Twice => {
                    self.ask(&request).await?;
                    self.ask(&request).await?
                }
                Way::Unanswered => {
                    self.ask(&request).await?;
                    return client.set_zero_linger();
                }
                Way::Torn => {
                    let mut node = TcpStream::connect(&self.node).await?;
                    node.write_all(&request[..request.len() / 2]).await?;
                    node.set_zero_linger()?;
                    return client.set_zero_linger();
                }
                Way::HalfAnswered => {
                    let answer = self.ask(&request).await?;
                    return client.write_all(&answer[..answer.len() / 2]).await;
                }
                Way::HalfClosed => {
                    let mut node = TcpStream::connect(&self.node).await?;
                    node.write_all(&request).await?;
                    node.shutdown().await?;
                    let mut answer = Vec::new();
                    node.read_to_end(&mut answer).await?;
                    if answer.is_empty() {
                        return Ok(());
                    }
                    answer
                }
                Way::Late => {
                    self.late.lock().unwrap().push_back(request);
                    return client.set_zero_linger();
                }
            };
            client.write_all(&answer).await?;
        }
    }

    /// Sends a request to the node and returns its entire response.
    async fn ask(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut node = TcpStream::connect(&self.node).await?;
        // The node may respond before it has read the entire request.
        let _sent = node.write_all(request).await;
        let mut answer = Vec::new();
        node.read_to_end(&mut answer).await?;
        Ok(answer)
    }

    /// Delivers the requests that were held back.
    async fn deliver_late(&self) {
        loop {
            let Some(request) = self.late.lock().unwrap().pop_front() else {
                return;
            };
            self.ask(&request).await.unwrap();
        }
    }
}

/// Reads an entire request, and marks it so that the node closes the connection afterwards.
async fn read_request(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut read = Vec::new();
    loop {
        let end = read.windows(4).position(|it| it == b"\r\n\r\n");
        if let Some(end) = end {
            let head = String::from_utf8_lossy(&read[..end]).to_lowercase();
            let len = head
                .lines()
                .find_map(|it| it.strip_prefix("content-length: "));
            let len: usize = len.map_or(0, |len| len.parse().unwrap());
            if read.len() == end + 4 + len {
                drop(read.splice(end..end, *b"\r\nconnection: close"));
                return Ok(read);
            }
        }
        if client.read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// A node with one drive, a store that reaches it directly and one that does so through the proxy.
struct Lab {
    _folder: TempDir,
    node: Served,
    proxy: Arc<Proxy>,
    drive: DriveId,
    direct: RemoteStore,
    through: RemoteStore,
    /// The duration of the longest poll of the node.
    look: Mutex<Duration>,
}

impl Lab {
    async fn start() -> Self {
        let folder = TempDir::new().unwrap();
        let node = Served::with_folders("n1", folder.path(), &["1"], "127.0.0.1:0").await;
        let direct = joined(&[&node], ClusterId::generate()).await;
        let (proxy, address) = Proxy::before(&node).await;
        let through = RemoteStore::new(PeerIdentity::loopback_only());
        let mut members = Members::clone(&direct.shared.members.read());
        members.nodes[0].address = address.to_string().parse().unwrap();
        through.set_members(members);
        let began = Instant::now();
        through.look().await;
        Self {
            look: Mutex::new(began.elapsed()),
            _folder: folder,
            drive: direct.drives()[0].id,
            node,
            proxy,
            direct,
            through,
        }
    }

    fn next(&self, way: Way) {
        *self.proxy.next.lock().unwrap() = Some(way);
    }

    /// Returns whether the fragment exists. If it does, asserts that it is complete.
    async fn has(&self, sample: &Sample) -> bool {
        match self.direct.stat(self.drive, &sample.header.id).await {
            Ok(_) => {
                let read = sample.read(&self.direct, self.drive).await;
                assert_eq!(read.unwrap(), sample.whole());
                true
            }
            Err(StoreError::NotFound { .. }) => false,
            Err(error) => panic!("{error}"),
        }
    }

    /// Waits until the node's clock has passed the latest send time that an earlier request can
    /// carry.
    async fn pass_a_look(&self) {
        let longest = *self.look.lock().unwrap();
        tokio::time::sleep(longest + Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_that_comes_late_spares_what_was_brought_back() {
    let lab = Lab::start().await;
    let store = lab.through.under(3).unwrap();
    let sample = Sample::new("copies:2", 1000, 1);
    let id = &sample.header.id;
    sample.put(&*store, lab.drive).await.unwrap();
    lab.next(Way::Late);
    assert!(store.delete(lab.drive, id).await.is_err());
    // The sender retries immediately, and later moves the fragment back.
    assert_eq!(store.delete(lab.drive, id).await.unwrap(), Deleted::Removed);
    lab.pass_a_look().await;
    sample.put(&*store, lab.drive).await.unwrap();
    lab.proxy.deliver_late().await;
    assert!(lab.has(&sample).await);
    assert_eq!(store.delete(lab.drive, id).await.unwrap(), Deleted::Removed);
    lab.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_whose_connection_is_half_closed_is_whole_or_can_be_made_again() {
    let lab = Lab::start().await;
    for number in 1..10 {
        let sample = Sample::new("4+2/4096", 300_000, number);
        lab.next(Way::HalfClosed);
        let put = sample.put(&lab.through, lab.drive).await;
        assert!(put.is_err() || lab.has(&sample).await);
        let again = async {
            while !lab.has(&sample).await {
                let _until_the_node_has_let_go = sample.put(&lab.direct, lab.drive).await;
            }
        };
        timeout(Duration::from_secs(30), again).await.unwrap();
    }
    lab.node.stop().await;
}

/// The expected state of a fragment.
struct Known {
    sample: Sample,
    is_there: bool,
    /// Whether a delete that was sent since the last write may still arrive.
    may_go: bool,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_that_are_torn_lost_late_or_repeated_do_what_was_asked_or_nothing() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let lab = Lab::start().await;
    let store = lab.through.under(3).unwrap();
    let mut all: Vec<Known> = [
        ("copies:2", 1000),
        ("4+2/4096", 300_000),
        ("copies:2", 200_000),
    ]
    .into_iter()
    .zip(1..)
    .map(|((layout, len), number)| Known {
        sample: Sample::new(layout, len, number),
        is_there: false,
        may_go: false,
    })
    .collect();
    for step in 0..200 {
        let which = random.random_range(0..all.len());
        let mut way = WAYS[random.random_range(0..WAYS.len())];
        let one = &mut all[which];
        let (sample, drive) = (&one.sample, lab.drive);
        let said = format!("step {step} of seed {seed}: {which} {way:?}");
        let what = random.random_range(0..3);
        if way == Way::HalfClosed && what < 2 {
            // The node may finish such a request without responding: see the test above.
            way = Way::Passes;
        }
        match what {
            0 => {
                lab.pass_a_look().await;
                lab.next(way);
                let put = sample.put(&*store, drive).await;
                let was_there = std::mem::replace(&mut one.is_there, lab.has(sample).await);
                one.may_go &= was_there;
                assert!(
                    one.is_there || (put.is_err() && !was_there),
                    "{said}: {put:?}"
                );
            }
            1 => {
                lab.next(way);
                let deleted = store.delete(drive, &sample.header.id).await;
                one.is_there = lab.has(sample).await;
                one.may_go |= way == Way::Late;
                assert!(!(deleted.is_ok() && one.is_there), "{said}");
            }
            _ => {
                lab.next(way);
                match sample.read(&*store, drive).await {
                    Ok(read) => assert!(one.is_there && read == sample.whole(), "{said}"),
                    Err(StoreError::NotFound { .. }) => assert!(!one.is_there, "{said}"),
                    Err(_) => assert!(!matches!(way, Way::Passes | Way::Slow), "{said}"),
                }
            }
        }
        if step % 20 == 19 {
            lab.proxy.deliver_late().await;
            for one in &mut all {
                // A late write can recreate a fragment. That is only garbage, which is found later.
                let was_there = std::mem::replace(&mut one.is_there, lab.has(&one.sample).await);
                assert!(one.is_there || !was_there || one.may_go, "{said}");
                one.may_go = false;
            }
        }
    }
    lab.node.stop().await;
}
