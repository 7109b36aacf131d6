//! Tests with nodes that have real drives and real sockets.

mod network;
mod recorded;
mod slips;
mod transfers;

use std::path::Path;

use holdfast_net::server::{Limits, Stopped, Transport, serve};
use holdfast_storage_node::StoreConfig;
use holdfast_storage_node::conformance::{self, Sample};
use holdfast_types::Region;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::*;
use crate::server::{Node, NodeApi, NodeConfig};

/// A node that is served until it is stopped.
struct Served {
    node: Arc<Node>,
    api: Weak<NodeApi>,
    member: Member,
    stop: oneshot::Sender<()>,
    served: tokio::task::JoinHandle<Stopped>,
}

impl Served {
    async fn start(name: &str, machine: &Path, address: &str) -> Self {
        Self::with_folders(name, machine, &["1", "2"], address).await
    }

    async fn with_folders(name: &str, machine: &Path, folders: &[&str], address: &str) -> Self {
        Self::with_limits(name, machine, folders, address, Limits::default()).await
    }

    async fn with_limits(
        name: &str,
        machine: &Path,
        folders: &[&str],
        address: &str,
        limits: Limits,
    ) -> Self {
        let config = NodeConfig {
            version: holdfast_types::release::CURRENT_RELEASE,
            region: Region::parse("local").unwrap(),
            folders: folders.iter().map(|it| machine.join(it)).collect(),
            may_share_disk: true,
            replaces_empty_drives: false,
            store: StoreConfig {
                node: name.to_owned(),
                reserve_bytes: 0,
                ..StoreConfig::default()
            },
        };
        for folder in &config.folders {
            std::fs::create_dir_all(folder).unwrap();
        }
        let node = Node::start(config).await.unwrap();
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let api = NodeApi::new(Arc::clone(&node), PeerIdentity::loopback_only());
        let api = Arc::new(api);
        let (stop, stopped) = oneshot::channel();
        let served = tokio::spawn(serve(
            listener,
            Transport::default(),
            Arc::clone(&api),
            limits,
            async {
                let _dropped = stopped.await;
            },
        ));
        Self {
            node,
            api: Arc::downgrade(&api),
            member: Member {
                name: name.to_owned(),
                address: address.parse().unwrap(),
            },
            stop,
            served,
        }
    }

    async fn stop(self) {
        self.stop.send(()).unwrap();
        self.served.await.unwrap();
        self.node.stop().await;
    }
}

async fn joined(nodes: &[&Served], cluster: ClusterId) -> RemoteStore {
    joined_as(PeerIdentity::loopback_only(), nodes, cluster).await
}

async fn joined_as(peers: PeerIdentity, nodes: &[&Served], cluster: ClusterId) -> RemoteStore {
    let store = RemoteStore::new(peers);
    let mut members = Members::default();
    for node in nodes {
        let view = store.ask(&node.member).await.unwrap();
        let folders = view.new_folders.clone();
        let made = store.format_folders(&node.member, cluster, folders.clone());
        let made = made.await.unwrap();
        assert_eq!(made.len(), folders.len());
        let again = store.format_folders(&node.member, cluster, folders);
        let ids = |drives: &[Drive]| drives.iter().map(|it| it.id).collect::<Vec<_>>();
        assert_eq!(ids(&again.await.unwrap()), ids(&made));
        members.nodes.push(node.member.clone());
        members.drives.extend(made);
    }
    store.set_members(members);
    store.look().await;
    store
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drives_over_the_network_are_a_fragment_store() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    assert_eq!(store.drives().len(), 2);
    conformance::all(&store).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_was_away_is_asked_again_before_its_drives_are_missed() {
    let folder = TempDir::new().unwrap();
    let cluster = ClusterId::generate();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], cluster).await;
    let drive = store.drives()[0].id;
    let sample = Sample::new("4+2", 2_000_003, 1);
    sample.put(&store, drive).await.unwrap();

    let address = node.member.address.clone();
    node.stop().await;
    let refused = sample.read(&store, drive).await.unwrap_err();
    let away = |error: &StoreError| matches!(error, StoreError::Unavailable { state, .. } if *state == DriveState::NotResponding);
    assert!(away(&refused), "{refused}");
    while store.drives()[0].state == DriveState::Online {
        store.look().await;
    }
    assert_eq!(store.drives()[0].state, DriveState::NotResponding);
    assert!(store.drives()[0].reason.contains("node n1"));
    assert!(store.may_be_lost(drive));
    let mut members = Members::clone(&store.shared.members.read());
    members.reached_by_others.insert("n1".to_owned());
    store.set_members(members);
    assert!(!store.may_be_lost(drive), "another process reaches it");

    let node = Served::start("n1", folder.path(), &address.to_string()).await;
    store.probe_offline_drives().await;
    assert_eq!(store.drives()[0].state, DriveState::Online);
    assert_eq!(sample.read(&store, drive).await.unwrap(), sample.whole());
    assert_eq!(node.node.view().cluster, Some(cluster));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drives_of_a_region_are_one_list_until_the_next_check() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let mut members = Members::clone(&store.shared.members.read());
    let local = store.in_region(members.drives[0].region.clone());
    let before = local.known_drives();
    assert!(Arc::ptr_eq(&before, &local.known_drives()));

    members.draining.insert(before[0].id);
    members.drives.push(Drive {
        id: DriveId::generate(),
        region: Region::parse("west").unwrap(),
        ..before[0].clone()
    });
    store.set_members(members);
    store.look().await;
    let after = local.known_drives();
    let states: Vec<_> = after.iter().map(|it| it.state).collect();
    assert_eq!(states, [DriveState::Draining, DriveState::Online]);
    assert!(Arc::ptr_eq(&after, &local.known_drives()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_waits_for_a_node_that_has_fallen_silent() {
    // The listener accepts connections but never responds, like a node behind a network that drops
    // all packets.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let member = Member {
        name: "n1".to_owned(),
        address: listener.local_addr().unwrap().to_string().parse().unwrap(),
    };
    let link = Arc::new(Link::new(&member, &PeerIdentity::loopback_only()));
    link.poll().await;
    let waits = tokio::spawn({
        let link = Arc::clone(&link);
        async move { link.read_json::<NodeView>("node").await }
    });
    while !waits.is_finished() {
        tokio::join!(link.poll(), link.poll());
    }
    let error = waits.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("has stopped responding"), "{error}");
    drop(listener);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_moved_drive_is_used_once_it_is_recorded_on_its_new_node() {
    let (one, other) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let first = Served::start("n9", one.path(), "127.0.0.1:0").await;
    let second = Served::start("n2", other.path(), "127.0.0.1:0").await;
    let cluster = ClusterId::generate();
    let store = joined(&[&first, &second], cluster).await;
    let drives = store.drives();
    let moved = drives
        .iter()
        .find(|drive| drive.node == "n9")
        .unwrap()
        .clone();
    let sample = Sample::new("copies:2", 1000, 2);
    sample.put(&store, moved.id).await.unwrap();

    let before = first.member.clone();
    first.stop().await;
    second.stop().await;
    // Move the disk from one machine into the place of a disk of the other machine.
    let place = Path::new(&moved.path).file_name().unwrap();
    std::fs::remove_dir_all(other.path().join(place)).unwrap();
    std::fs::rename(&moved.path, other.path().join(place)).unwrap();
    let second = Served::start("n2", other.path(), "127.0.0.1:0").await;
    let mut members = Members {
        nodes: vec![before, second.member.clone()],
        drives,
        draining: BTreeSet::from([moved.id]),
        ..Members::default()
    };
    store.set_members(members.clone());
    store.look().await;
    // The moved disk is not used yet, because it could be an old copy.
    assert!(sample.read(&store, moved.id).await.is_err());
    let [conflict] = &store.conflicts()[..] else {
        panic!("{:?}", store.conflicts());
    };
    assert_eq!(
        (&*conflict.recorded.node, &*conflict.shown.node),
        ("n9", "n2")
    );
    members.drives.retain(|drive| drive.id != moved.id);
    members.drives.push(conflict.shown.clone());
    store.set_members(members);
    store.poll_new_members().await;
    assert_eq!(store.conflicts(), []);
    let now = store.drives();
    let now = now.iter().find(|drive| drive.id == moved.id).unwrap();
    assert_eq!((&*now.node, now.state), ("n2", DriveState::Draining));
    assert_eq!(sample.read(&store, moved.id).await.unwrap(), sample.whole());
    // Poll again, because a single failed poll does not mark a node offline.
    store.look().await;
    let drives = store.drives().into_iter();
    let away = drives.filter(|drive| !drive.state.readable());
    assert_eq!(
        away.count(),
        2,
        "one stayed in the machine that is off, one was put away for the other"
    );
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_members_are_seen_when_somebody_wants_to_know() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let whole = Members::clone(&store.shared.members.read());
    let drive = whole.drives[0].id;
    let state = || {
        store
            .drives()
            .iter()
            .find(|it| it.id == drive)
            .map(|it| it.state)
    };
    for (members, expected) in [
        (Members::default(), None),
        (whole.clone(), Some(DriveState::Online)),
        (
            Members {
                draining: BTreeSet::from([drive]),
                ..whole
            },
            Some(DriveState::Draining),
        ),
    ] {
        store.set_members(members);
        store.poll_new_members().await;
        assert_eq!(state(), expected);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_of_another_cluster_keeps_none_in_other_folders_from_being_opened() {
    let machines = [1, 2, 3].map(|_| TempDir::new().unwrap());
    let [ours, theirs] = [1, 2].map(|_| ClusterId::generate());
    // Format two disks on other machines.
    for (machine, cluster) in machines.iter().zip([theirs, ours]) {
        let node = Served::start("n9", machine.path(), "127.0.0.1:0").await;
        joined(&[&node], cluster).await;
        node.stop().await;
    }
    let [foreign, own, here] = machines.each_ref().map(|it| it.path());
    let folders = ["1", "2", "3"];
    let node = Served::with_folders("n1", here, &folders, "127.0.0.1:0").await;
    let store = RemoteStore::new(PeerIdentity::loopback_only());
    let last = vec![here.join("3").display().to_string()];
    store
        .format_folders(&node.member, ours, last)
        .await
        .unwrap();
    for (disk, folder) in [(foreign, "1"), (own, "2")] {
        std::fs::rename(disk.join("1"), here.join(folder)).unwrap();
    }
    let opened = async {
        while node.node.view().drives.len() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(30), opened).await.unwrap();
    node.stop().await;

    // The node also opens its own drives after a restart.
    let node = Served::with_folders("n1", here, &folders, "127.0.0.1:0").await;
    let view = node.node.view();
    assert_eq!((view.cluster, view.drives.len()), (Some(ours), 2));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_makes_drives_of_what_it_offers_and_of_nothing_else() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = RemoteStore::new(PeerIdentity::loopback_only());
    let member = node.member.clone();
    let take = async |cluster, folder: &str| {
        let folders = vec![folder.to_owned()];
        store.format_folders(&member, cluster, folders).await
    };
    let cluster = ClusterId::generate();
    let elsewhere = folder.path().display().to_string();
    let refused = take(cluster, &elsewhere).await.unwrap_err().to_string();
    assert!(
        refused.contains("is not an unused drive folder of this node"),
        "{refused}"
    );
    let offered = node.node.view().new_folders;
    assert_eq!(take(cluster, &offered[0]).await.unwrap().len(), 1);
    let refused = take(ClusterId::generate(), &offered[1]).await.unwrap_err();
    assert!(
        refused.to_string().contains("belongs to cluster"),
        "{refused}"
    );
    assert_eq!(node.node.view().new_folders, offered[1..]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_drive_takes_the_folder_of_one_that_was_wiped() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let cluster = ClusterId::generate();
    let store = joined(&[&node], cluster).await;
    let wiped = store.drives().remove(0);
    for entry in std::fs::read_dir(&wiped.path).unwrap() {
        let path = entry.unwrap().path();
        let removed = match path.is_dir() {
            true => std::fs::remove_dir_all(path),
            false => std::fs::remove_file(path),
        };
        removed.unwrap();
    }
    // The node has not yet noticed that the drive was wiped.
    let taken = store.format_folders(&node.member, cluster, vec![wiped.path.clone()]);
    let taken = taken.await.unwrap();
    assert_eq!(taken.len(), 1);
    assert_ne!(taken[0].id, wiped.id);
    assert_eq!(taken[0].state, DriveState::Online, "{}", taken[0].reason);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drive_that_is_unreadable_when_its_node_starts_is_reported_with_its_error() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let (drive, address) = (store.drives().remove(0), node.member.address.to_string());
    node.stop().await;
    std::fs::write(Path::new(&drive.path).join("holdfast-drive"), "rot").unwrap();
    let node = Served::start("n1", folder.path(), &address).await;
    store.look().await;
    let reason = store.drives().remove(0).reason;
    assert!(reason.contains("has a damaged identity file"), "{reason}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delete_under_a_lease_that_is_over_does_nothing() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let drive = store.drives()[0].id;
    let under = |generation| store.under(generation).unwrap();
    let sample = Sample::new("copies:2", 1000, 3);
    let id = &sample.header.id;
    sample.put(&*under(3), drive).await.unwrap();
    assert_eq!(under(3).delete(drive, id).await.unwrap(), Deleted::Removed);
    // Another process takes over and writes the fragment again. Then the previous holder wakes up.
    sample.put(&*under(4), drive).await.unwrap();
    let late = under(3).delete(drive, id).await.unwrap_err().to_string();
    assert!(late.contains("generation 3 has ended"), "{late}");
    assert_eq!(sample.read(&store, drive).await.unwrap(), sample.whole());

    let address = node.member.address.to_string();
    node.stop().await;
    let node = Served::start("n1", folder.path(), &address).await;
    // Wait until the store has seen the restart and the node has read its drives' fences.
    store.look().await;
    while node.node.view().highest_generation != 4 {
        store.look().await;
    }
    assert!(under(3).delete(drive, id).await.is_err(), "drives remember");
    assert_eq!(under(4).delete(drive, id).await.unwrap(), Deleted::Removed);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_write_outlasts_a_pause_that_ends_others() {
    let folder = TempDir::new().unwrap();
    let patience = Duration::from_secs(1);
    let limits = Limits {
        body_idle_timeout: patience,
        body_rate_window: patience,
        ..Limits::default()
    };
    let node = Served::with_limits("n1", folder.path(), &["1"], "127.0.0.1:0", limits).await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let drive = store.drives()[0].id;
    let write = async |store: &dyn FragmentStore, pause| {
        let sample = Sample::new("4+2", 2_000_003, 1);
        let mut writer = store.create(drive, sample.header).await?;
        tokio::time::sleep(pause).await;
        for block in sample.blocks {
            writer.write_block(block).await?;
        }
        writer.commit().await
    };
    let slow = store.for_slow_writes().unwrap();
    // A busy node may notice the pause late.
    for pause in [2, 8, 30].map(Duration::from_secs) {
        let (slow, usual) = tokio::join!(write(&*slow, pause), write(&store, pause));
        slow.unwrap();
        if usual.is_err() {
            return node.stop().await;
        }
    }
    panic!("a usual write may pause for ever");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn round_trips_are_measured_where_there_are_several_regions() {
    let folder = TempDir::new().unwrap();
    let node = Served::start("n1", folder.path(), "127.0.0.1:0").await;
    let store = joined(&[&node], ClusterId::generate()).await;
    let [local, west] = ["local", "west"].map(|name| Region::parse(name).unwrap());
    assert_eq!((store.region_count(), store.round_trip(&local)), (1, None));
    let mut members = Members::clone(&store.shared.members.read());
    members.drives.push(Drive {
        id: DriveId::generate(),
        region: west.clone(),
        ..store.drives().remove(0)
    });
    store.set_members(members);
    store.look().await;
    assert_eq!((store.region_count(), store.round_trip(&west)), (2, None));
    assert!(store.round_trip(&local).is_some());
    node.stop().await;
}

#[test]
fn a_slow_read_of_the_members_does_not_undo_a_later_one() {
    let store = RemoteStore::new(PeerIdentity::loopback_only());
    let [before, joined, left] = [0, 1, 2].map(|at| Instant::now() + Duration::from_secs(at));
    let mut members = Members::default();
    members.nodes.push(Member {
        name: "n1".to_owned(),
        address: "127.0.0.1".parse().unwrap(),
    });
    store.set_members_as_of(members, joined);
    store.set_members_as_of(Members::default(), before);
    assert_eq!(store.nodes().len(), 1);
    store.set_members_as_of(Members::default(), left);
    assert!(store.nodes().is_empty());
}
