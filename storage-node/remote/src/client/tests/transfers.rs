//! Tests which path blocks take, and how many requests, connections and copies they need.

use std::net::SocketAddr;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_net::peers::{Authority, PeerFiles, PeersConfig};
use holdfast_net::server::{HttpService, Refusal, RequestBody, RequestId};
use holdfast_types::mark::{Epoch, Mark};
use http::header::TRANSFER_ENCODING;
use http::{Request, Response};
use parking_lot::Mutex;

use super::*;
use crate::message::STORED;

/// A second listener of a node, which records the requests for fragments.
struct Recorder {
    api: Arc<NodeApi>,
    requests: Mutex<Vec<&'static str>>,
    clients: Mutex<BTreeSet<SocketAddr>>,
    /// Drops the `holdfast-stored` header, as if either side ran a release that does not know it.
    drops_stored: AtomicBool,
    /// Sends responses with chunked encoding, as a proxy might.
    sends_chunks: AtomicBool,
    refuses_polls: AtomicBool,
    delays_polls: AtomicBool,
}

impl HttpService for Recorder {
    type Body = <NodeApi as HttpService>::Body;
    const SPLICES: bool = true;

    async fn call(&self, mut request: Request<RequestBody>) -> Response<Self::Body> {
        if !request.uri().path().contains("/fragments/") {
            if self.delays_polls.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            if self.refuses_polls.load(Ordering::Relaxed) {
                request.extensions_mut().remove::<SocketAddr>();
            }
            return self.api.call(request).await;
        }
        if self.drops_stored.load(Ordering::Relaxed) {
            request.headers_mut().remove(STORED);
        }
        self.clients
            .lock()
            .extend(request.extensions().get::<SocketAddr>());
        let mut response = self.api.call(request).await;
        let is_spliced = response.headers().contains_key(STORED);
        self.requests
            .lock()
            .push(if is_spliced { "spliced" } else { "copied" });
        if self.sends_chunks.load(Ordering::Relaxed) {
            response
                .headers_mut()
                .insert(TRANSFER_ENCODING, "chunked".parse().unwrap());
        }
        response
    }

    fn refuse(&self, refusal: Refusal, id: RequestId) -> Response<Self::Body> {
        self.api.refuse(refusal, id)
    }
}

/// A node with one fragment that is as long as three pipes.
struct Lab {
    folder: TempDir,
    node: Served,
    recorder: Arc<Recorder>,
    store: RemoteStore,
    drive: DriveId,
    sample: Sample,
}

impl Lab {
    async fn start() -> Self {
        Self::start_with(None).await
    }

    async fn with_tls() -> Self {
        let authority = Authority::open(&Authority::create("lab").unwrap()).unwrap();
        Self::start_with(Some(["node/n1", "gateway/g1"].map(|peer| {
            let (peer, folder) = (peer.parse().unwrap(), TempDir::new().unwrap());
            let (issued, files) = (
                authority.issue(&peer).unwrap(),
                PeerFiles::in_folder(folder.path()),
            );
            std::fs::write(&files.authority, authority.pem()).unwrap();
            std::fs::write(files.revoked.as_ref().unwrap(), "").unwrap();
            std::fs::write(&files.cert, &issued.certificate).unwrap();
            std::fs::write(&files.key, issued.key.as_str()).unwrap();
            PeerIdentity::load(&PeersConfig::Tls(files), peer).unwrap()
        })))
        .await
    }

    /// `peers` are the node and its client.
    async fn start_with(peers: Option<[PeerIdentity; 2]>) -> Self {
        let folder = TempDir::new().unwrap();
        let mut node = Served::with_folders("n1", folder.path(), &["1"], "127.0.0.1:0").await;
        let (tls, api, client) = match peers {
            Some([own, client]) => (
                own.server_tls(),
                Arc::new(NodeApi::new(Arc::clone(&node.node), own)),
                client,
            ),
            None => (
                None,
                node.api.upgrade().unwrap(),
                PeerIdentity::loopback_only(),
            ),
        };
        let recorder = Arc::new(Recorder {
            api,
            requests: Mutex::default(),
            clients: Mutex::default(),
            drops_stored: false.into(),
            sends_chunks: false.into(),
            refuses_polls: false.into(),
            delays_polls: false.into(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        node.member.address = listener.local_addr().unwrap().to_string().parse().unwrap();
        let (service, never) = (Arc::clone(&recorder), std::future::pending());
        tokio::spawn(serve(
            listener,
            Transport {
                tls,
                ..Transport::default()
            },
            service,
            Limits::default(),
            never,
        ));
        let store = joined_as(client, &[&node], ClusterId::generate()).await;
        let (drive, sample) = (store.drives()[0].id, Sample::new("4+2", 9_000_003, 1));
        sample.put(&store, drive).await.unwrap();
        recorder.clients.lock().clear();
        Self {
            folder,
            node,
            recorder,
            store,
            drive,
            sample,
        }
    }

    /// Reads the fragment, of which exactly the blocks `bad` must be missing. Returns the requests that this took.
    async fn read(&self, bad: &[usize]) -> Vec<&'static str> {
        self.recorder.requests.lock().clear();
        let mut expected = self.sample.whole();
        bad.iter().for_each(|at| expected[*at] = None);
        assert!(self.sample.read(&self.store, self.drive).await.unwrap() == expected);
        self.recorder.requests.lock().clone()
    }

    /// The fragment's file and its length.
    fn file(&self) -> (std::fs::File, u64) {
        let id = &self.sample.header.id;
        let path = format!("1/fragments/{:02x}/{id}", id.blob.as_bytes()[15]);
        let file = std::fs::File::options()
            .write(true)
            .open(self.folder.path().join(path))
            .unwrap();
        let len = file.metadata().unwrap().len();
        (file, len)
    }

    fn bad_blocks(&self) -> u64 {
        self.node.node.store().unwrap().stats()[0].1.bad_blocks
    }
}

#[tokio::test]
async fn long_reads_are_spliced_and_share_one_connection() {
    let lab = Lab::start().await;
    // More pipes than may be open at once.
    for _ in 0..20 {
        assert_eq!(lab.read(&[]).await, ["spliced"]);
    }
    let absent = Sample::new("copies:2", 1, 2);
    let error = absent.read(&lab.store, lab.drive).await.unwrap_err();
    assert!(matches!(error, StoreError::NotFound { .. }), "{error}");
    let middle = lab.store.read(lab.drive, &lab.sample.header, 3, 9).await;
    assert!(middle.unwrap().blocks == lab.sample.whole()[3..12]);
    assert_eq!(lab.recorder.clients.lock().len(), 1);
}

#[tokio::test]
async fn damage_in_spliced_blocks_is_withheld_and_counted_on_the_node() {
    let lab = Lab::start().await;
    let (file, len) = lab.file();
    file.write_all_at(b"damage", 200_000).unwrap();
    assert_eq!(lab.read(&[1]).await, ["spliced", "copied"]);
    assert_eq!(lab.bad_blocks(), 1);
    // The stored checksum of block 0.
    file.write_all_at(b"damage", 4096).unwrap();
    assert_eq!(lab.read(&[0, 1]).await, ["spliced", "copied"]);
    file.set_len(len - 5000).unwrap();
    assert_eq!(lab.read(&[0, 1, 17]).await, ["copied"]);
    assert_eq!(lab.bad_blocks(), 6);
}

#[tokio::test]
async fn with_tls_only_the_reader_verifies_long_reads() {
    let lab = Lab::with_tls().await;
    for _ in 0..2 {
        assert_eq!(lab.read(&[]).await, ["spliced"]);
    }
    assert_eq!(lab.recorder.clients.lock().len(), 1);
    lab.file().0.write_all_at(b"damage", 200_000).unwrap();
    assert_eq!(lab.read(&[1]).await, ["spliced", "copied"]);
    assert_eq!(lab.bad_blocks(), 1);
}

#[tokio::test]
async fn older_releases_and_proxies_get_verified_blocks() {
    let lab = Lab::start().await;
    lab.file().0.write_all_at(b"damage", 200_000).unwrap();
    lab.recorder.drops_stored.store(true, Ordering::Relaxed);
    assert_eq!(lab.read(&[1]).await, ["copied"]);
    lab.recorder.sends_chunks.store(true, Ordering::Relaxed);
    assert_eq!(lab.read(&[1]).await, ["copied", "copied"]);
}

#[tokio::test]
async fn own_drives_are_used_directly_only_while_polls_reach_this_node() {
    let (lab, namesake) = (Lab::start().await, Lab::start().await);
    lab.store.set_own_node(namesake.node.api.clone());
    assert_eq!(lab.read(&[]).await, ["spliced"]);

    lab.store.set_own_node(lab.node.api.clone());
    assert!(lab.read(&[]).await.is_empty());
    Sample::new("4+2", 600_000, 2)
        .put(&lab.store, lab.drive)
        .await
        .unwrap();
    assert!(lab.recorder.requests.lock().is_empty());

    lab.recorder.refuses_polls.store(true, Ordering::Relaxed);
    lab.store.look().await;
    assert_eq!(lab.read(&[]).await, ["spliced"]);
}

#[tokio::test]
async fn own_drives_keep_their_fence_and_their_epoch() {
    let lab = Lab::start().await;
    let (store, drive) = (&lab.store, lab.drive);
    store.set_own_node(lab.node.api.clone());
    let moved = Sample::new("copies:2", 1000, 2);
    moved.put(&*store.under(5).unwrap(), drive).await.unwrap();
    let stale = store.under(4).unwrap();
    let error = stale
        .delete(drive, &lab.sample.header.id)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("generation 5"), "{error}");

    let [older, epoch] = [1, 2].map(|it| format!("{it}-{it:032}").parse::<Epoch>().unwrap());
    store
        .marks()
        .advance(drive, None, Mark { epoch, counter: 1 })
        .await
        .unwrap();
    store.marks().use_epoch(older);
    let read = moved.read(store, drive).await.unwrap_err();
    let write = Sample::new("copies:2", 1, 3)
        .put(store, drive)
        .await
        .unwrap_err();
    for error in [read, write] {
        assert!(
            error.to_string().contains("refuses this process"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_drives_are_a_fragment_store() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    store.set_own_node(node.api.clone());
    conformance::all(&store).await;
    node.stop().await;
}

#[tokio::test]
async fn late_polls_take_a_node_offline_only_if_no_blocks_arrive() {
    let lab = Lab::start().await;
    lab.recorder.delays_polls.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        let mut poll = lab.store.look();
        assert!(futures::poll!(&mut poll).is_pending());
        lab.read(&[]).await;
        poll.await;
        assert!(!lab.store.is_on_offline_node(lab.drive));
    }
    lab.store.look().await;
    assert!(lab.store.is_on_offline_node(lab.drive));
}
