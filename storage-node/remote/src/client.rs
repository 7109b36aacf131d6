//! The drives of all storage nodes as one fragment store.
//!
//! The caller provides the store's nodes and drives from the metadata
//! ([`RemoteStore::set_members`]). Their state is found by polling each node every second. That
//! state is only a hint for ordering and timeouts. A node that does not respond to this process may
//! respond to others, and is polled once more before a request fails for lack of its drives
//! ([`FragmentStore::probe_offline_drives`]).
//!
//! A *link* is the connection to one node, and a *view* is the status that a node reports. The
//! *spool* is a region's cache of blocks that were read from other regions.

mod batch;
mod checks;
mod drive_states;
mod files;
mod link;
mod own_node;
mod reader;
mod request_body;
mod round_trips;
mod spool;
mod writer;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_net::peers::PeerIdentity;
use holdfast_types::release::{CURRENT_RELEASE, at_least};
use holdfast_types::spool::Spool;
use holdfast_types::{
    ClusterId, Deleted, Drive, DriveClass, DriveId, DriveState, FragmentHeader, FragmentId,
    FragmentStore, FragmentWriter, Prefetched, ReadBlocks, Region, RoundTrip, StoreError,
    ZoneTraffic,
};
use http::{HeaderMap, Method};
use parking_lot::RwLock;
use tokio::time::{Instant, timeout};

use self::drive_states::{DriveStates, awaited_cluster, usable_view};
use self::link::Link;
use self::own_node::CountedWriter;
use self::reader::read_blocks;
use self::request_body::OutgoingBody;
use self::spool::RemoteSpool;
use self::zones::{Zone, Zones};
use crate::message::{
    Assessment, BAD_BLOCKS, DELETED, Failure, FormatFolders, GENERATION, MAX_LISTED, NodeView,
    PROTOCOL, SLOW_WRITE, WAITED, describe, fragment_path, fragments_path, io_error, parse_header,
};
use crate::server::{BadFragment, NodeApi};
use crate::wanted::WantedFragment;

pub use self::drive_states::{DriveConflict, NodeOffline};
pub use self::link::{NodeAddress, NodeAddressError, NodeUnreachable};

/// A storage node that belongs to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// The node's address.
    pub address: NodeAddress,
}

/// The nodes and drives of a store, as its metadata knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The nodes.
    pub nodes: Vec<Member>,
    /// The drives that were not removed, as they were last recorded.
    pub drives: Vec<Drive>,
    /// The drives that are being drained and must not receive new fragments.
    pub draining: BTreeSet<DriveId>,
    /// Nodes that have recently responded to another process.
    pub reached_by_others: BTreeSet<String>,
}

/// A fragment store backed by the storage nodes. Cheap to clone: all clones share one state.
#[derive(Clone)]
pub struct RemoteStore {
    shared: Arc<Shared>,
    /// The generation (fencing token) of the worker lease under which fragments are written and
    /// deleted.
    generation: Option<u64>,
    /// The region to which this handle's lists of drives and nodes are restricted, or `None` for
    /// all regions.
    region: Option<Region>,
    /// See [`FragmentStore::for_slow_writes`].
    allows_slow_writes: bool,
    spool: Option<Arc<RemoteSpool>>,
}

struct Shared {
    /// This process's identity towards the nodes.
    peers: PeerIdentity,
    zones: Zones,
    own_node: RwLock<Weak<NodeApi>>,
    members: RwLock<Arc<Members>>,
    /// The start time of the metadata read that `members` came from.
    members_as_of: RwLock<Option<Instant>>,
    links: RwLock<BTreeMap<String, Arc<Link>>>,
    drive_states: RwLock<Arc<DriveStates>>,
    /// The start time of the last poll of all nodes. The lock is held during a poll.
    polled_at: tokio::sync::Mutex<Option<Instant>>,
}

impl Members {
    /// Whether both have the same nodes, drives, drive classes and draining drives.
    fn is_same_as(&self, other: &Self) -> bool {
        let ids = |members: &Self| -> BTreeSet<(DriveId, String, DriveClass)> {
            let drives = members.drives.iter();
            drives
                .map(|it| (it.id, it.node.clone(), it.class.clone()))
                .collect()
        };
        self.nodes == other.nodes && self.draining == other.draining && ids(self) == ids(other)
    }
}

/// The link and zone through which a drive is reached.
#[derive(Clone)]
struct DriveRoute {
    link: Arc<Link>,
    zone: Arc<Zone>,
}

impl RemoteStore {
    /// Creates a store without nodes, for a process that authenticates to them with `peers`.
    pub fn new(peers: PeerIdentity) -> Self {
        Self::in_zone(peers, None)
    }

    /// Like `new`, for a process in `zone`, whose drives count as near.
    pub fn in_zone(peers: PeerIdentity, zone: Option<String>) -> Self {
        let shared = Shared {
            peers,
            zones: Zones::new(zone),
            own_node: RwLock::default(),
            members: RwLock::default(),
            members_as_of: RwLock::default(),
            links: RwLock::default(),
            drive_states: RwLock::default(),
            polled_at: tokio::sync::Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            generation: None,
            region: None,
            allows_slow_writes: false,
            spool: None,
        }
    }

    /// Returns a handle to the same store that lists only the drives of one region.
    #[must_use]
    pub fn in_region(&self, region: Region) -> Self {
        Self {
            region: Some(region),
            ..self.clone()
        }
    }

    /// Returns a handle for a process in `region`. The blocks that it reads from other regions are
    /// cached in the spool on that region's nodes.
    #[must_use]
    pub fn with_spool_in(&self, region: Region) -> Self {
        Self {
            spool: Some(Arc::new(RemoteSpool::new(Arc::clone(&self.shared), region))),
            ..self.clone()
        }
    }

    /// Returns the spool on the nodes of `region`.
    pub fn spool_in(&self, region: Region) -> Arc<dyn Spool> {
        Arc::new(RemoteSpool::new(Arc::clone(&self.shared), region))
    }

    /// Returns the drives outside the region to which this handle is restricted.
    pub fn drives_in_other_regions(&self) -> Vec<Drive> {
        let drives = Arc::clone(&self.shared.drive_states.read().drives);
        let other_drives = drives
            .iter()
            .filter(|drive| !self.includes_region(&drive.region));
        other_drives.cloned().collect()
    }

    /// Whether this handle lists the drives and nodes of `region`.
    fn includes_region(&self, region: &Region) -> bool {
        self.region.as_ref().is_none_or(|own| own == region)
    }

    /// Sets the nodes and drives. Their state becomes visible with the next poll.
    pub fn set_members(&self, members: Members) {
        let mut links = self.shared.links.write();
        let before = std::mem::take(&mut *links);
        for node in &members.nodes {
            let existing = before
                .get(&node.name)
                .filter(|link| link.is_for_member(node));
            let link = existing
                .cloned()
                .unwrap_or_else(|| Arc::new(Link::new(node, &self.shared.peers)));
            links.insert(node.name.clone(), link);
        }
        // Update the members while the links are locked, so that a reader of both sees a consistent
        // pair.
        *self.shared.members.write() = Arc::new(members);
        drop(links);
    }

    /// Sets the members from a metadata read that started at `began`. Does nothing if a read that
    /// started later has already set them, because that read may include a node that was just
    /// added.
    pub fn set_members_as_of(&self, members: Members, began: Instant) {
        let mut as_of = self.shared.members_as_of.write();
        if *as_of <= Some(began) {
            *as_of = Some(began);
            self.set_members(members);
        }
    }

    /// Polls the state of every node. Should be called about once a second.
    #[boxed]
    pub async fn look(&self) {
        let mut polled_at = self.shared.polled_at.lock().await;
        *polled_at = Some(Instant::now());
        self.poll_all().await;
    }

    /// Polls again if the members have changed since the last poll, so that the observed state is
    /// not older than the last call of [`set_members`](Self::set_members).
    #[boxed]
    pub async fn poll_new_members(&self) {
        let states = Arc::clone(&self.shared.drive_states.read());
        let members = Arc::clone(&self.shared.members.read());
        if !states.members.is_same_as(&members) {
            self.probe_offline_drives().await;
        }
    }

    async fn poll_all(&self) {
        let (polled_members, links) = {
            let links = self.shared.links.read();
            let members = Arc::clone(&self.shared.members.read());
            (members, links.values().cloned().collect::<Vec<_>>())
        };
        join_all(links.iter().map(|link| link.poll())).await;
        let members = Arc::clone(&self.shared.members.read());
        *self.shared.drive_states.write() = Arc::new(DriveStates {
            members: polled_members,
            ..DriveStates::of(&members, &links, &self.shared.zones)
        });
        for link in links.into_iter().filter(|link| link.last_poll_succeeded()) {
            let view = link.view().ok();
            if let Some(cluster) = view.and_then(|view| awaited_cluster(&view, &members)) {
                // Run in the background, because opening drives takes seconds and must not delay
                // the polls of other nodes.
                tokio::spawn(announce_cluster(link, cluster));
            }
        }
    }

    /// Returns the nodes of all regions, whether or not they respond.
    pub fn members(&self) -> Vec<Member> {
        self.shared.members.read().nodes.clone()
    }

    /// Returns the drives that are reported by a node other than their recorded one.
    pub fn conflicts(&self) -> Vec<DriveConflict> {
        let mut conflicts = self.shared.drive_states.read().conflicts.clone();
        conflicts.retain(|it| {
            self.includes_region(&it.recorded.region) || self.includes_region(&it.shown.region)
        });
        conflicts
    }

    /// Whether a node of any region ran an older release when it last responded.
    pub fn has_older_node(&self) -> bool {
        let links = self.shared.links.read();
        let mut views = links.values().filter_map(|link| link.last_view());
        views.any(|view| !at_least(&view.version, CURRENT_RELEASE))
    }

    /// Returns each node with its latest status, or with the reason why it counts as offline.
    pub fn nodes(&self) -> Vec<(Member, Result<NodeView, NodeOffline>)> {
        let links = self.shared.links.read();
        let members = Arc::clone(&self.shared.members.read());
        let nodes = members.nodes.iter();
        nodes
            .filter_map(|node| {
                let view = usable_view(links.get(&node.name)?, &members);
                Some((node.clone(), view.map(Arc::unwrap_or_clone)))
            })
            // Keep the nodes that don't respond, because their region is unknown.
            .filter(|(_, view)| {
                !view
                    .as_ref()
                    .is_ok_and(|view| !self.includes_region(&view.region))
            })
            .collect()
    }

    /// Returns the seconds until each peer certificate expires: this process's own (with the name
    /// `None`), and that of each responding node.
    pub fn certificates(&self) -> Vec<(Option<String>, u64)> {
        let own_certificate = self.shared.peers.certificate_seconds_left();
        let own_certificate = own_certificate.map(|seconds| (None, seconds));
        let nodes = self.nodes().into_iter().filter_map(|(node, view)| {
            let seconds = view.ok()?.certificate_seconds?;
            Some((Some(node.name), seconds))
        });
        own_certificate.into_iter().chain(nodes).collect()
    }

    /// Requests the status of a node, which need not be a member.
    ///
    /// # Errors
    /// The node does not respond, or identifies itself as a different node.
    #[boxed]
    pub async fn ask(&self, node: &Member) -> Result<NodeView, NodeUnreachable> {
        Link::new(node, &self.shared.peers).request_status().await
    }

    /// Makes a node format some of its new folders as drives. Repeating the request returns the
    /// same drives.
    ///
    /// # Errors
    /// The node does not respond or rejects the request.
    #[boxed]
    pub async fn format_folders(
        &self,
        node: &Member,
        cluster: ClusterId,
        folders: Vec<String>,
    ) -> Result<Vec<Drive>, NodeUnreachable> {
        let request = FormatFolders { cluster, folders };
        Link::new(node, &self.shared.peers)
            .post_json("drives", &request)
            .await
    }

    /// Returns the scrub findings that have not been acknowledged yet, with the node that reported
    /// them.
    #[boxed]
    pub async fn findings(&self) -> Vec<(String, Vec<BadFragment>)> {
        let links: Vec<(String, Arc<Link>)> = self
            .shared
            .links
            .read()
            .iter()
            .filter(|(_, link)| {
                link.view()
                    .is_ok_and(|node| self.includes_region(&node.region))
            })
            .map(|(name, link)| (name.clone(), Arc::clone(link)))
            .collect();
        let requests = links.into_iter().map(async |(name, link)| {
            // A node that does not respond must not delay the others. It is queried again in the
            // next round.
            let found = timeout(FINDINGS_DEADLINE, link.read_json("findings")).await;
            (
                name,
                found.map_or_else(|_| Vec::new(), Result::unwrap_or_default),
            )
        });
        let mut found: Vec<(String, Vec<BadFragment>)> = join_all(requests).await;
        found.retain(|(_, bad)| !bad.is_empty());
        found
    }

    /// Acknowledges scrub findings to a node, so that its scrubs continue.
    ///
    /// # Errors
    /// The node does not respond. It then reports the same findings again.
    #[boxed]
    pub async fn noted(&self, node: &str, findings: &[BadFragment]) -> Result<(), NodeUnreachable> {
        let link = self.shared.links.read().get(node).cloned();
        match link {
            Some(link) => link.post_json("findings/noted", &findings).await,
            None => Ok(()),
        }
    }

    /// Sends a node its current problems, or an empty list if it has none. The node uses them to
    /// answer health probes. A failure to send is ignored: the node's previous assessment expires,
    /// so it does not keep reporting itself healthy.
    #[boxed]
    pub async fn assess(&self, node: &NodeView, problems: Vec<String>) {
        let link = self.shared.links.read().get(&node.node).cloned();
        let session = node.session;
        if let Some(link) = link {
            let assessment = Assessment { session, problems };
            let sent = timeout(
                FINDINGS_DEADLINE,
                link.post_json::<()>("assessment", &assessment),
            );
            let _ignored = sent.await;
        }
    }

    fn link(&self, drive: DriveId) -> Result<Arc<Link>, StoreError> {
        self.route_to(drive).map(|route| route.link)
    }

    fn route_to(&self, drive: DriveId) -> Result<DriveRoute, StoreError> {
        let states = Arc::clone(&self.shared.drive_states.read());
        states.routes.get(&drive).cloned().ok_or_else(|| {
            let known = states.drives.iter().find(|it| it.id == drive);
            StoreError::Unavailable {
                drive,
                state: known.map_or(DriveState::Missing, |it| it.state),
                reason: known.map_or_else(
                    || "no node reports this drive".to_owned(),
                    |drive| drive.reason.clone(),
                ),
            }
        })
    }
}

/// Tells a node which cluster it belongs to, so that it opens its drives of that cluster.
async fn announce_cluster(link: Arc<Link>, cluster: ClusterId) {
    let folders = Vec::new();
    let request = FormatFolders { cluster, folders };
    if let Err(error) = link.post_json::<Vec<Drive>>("drives", &request).await {
        tracing::debug!("naming the node's cluster failed and will be retried: {error}");
    }
}

#[boxed]
impl FragmentStore for RemoteStore {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        if header.is_empty() {
            return Err(StoreError::Contract("can't store an empty fragment"));
        }
        let route = self.route_to(drive)?;
        if let Some(store) = self
            .own_store(&route.link, Method::PUT, drive, &header.id)
            .await?
        {
            let (writer, zone) = (store.create(drive, header).await?, route.zone);
            return Ok(Box::new(CountedWriter { writer, zone }));
        }
        let mut headers = HeaderMap::new();
        add_generation_header(self.generation, &mut headers);
        if self.allows_slow_writes {
            headers.insert(SLOW_WRITE, 1.into());
        }
        Ok(writer::create(route, drive, header, headers))
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        let end = first.checked_add(count);
        if end.is_none_or(|end| end > header.blocks()) {
            return Err(StoreError::Contract("the requested blocks do not exist"));
        }
        let DriveRoute { link, zone } = self.route_to(drive)?;
        let blocks = match self
            .own_store(&link, Method::GET, drive, &header.id)
            .await?
        {
            Some(store) => store.read(drive, header, first, count).await?.blocks,
            None => reader::read(&link, drive, header, first, count).await?,
        };
        for block in blocks.iter().flatten() {
            zone.count_read(block.len());
        }
        Ok(ReadBlocks { blocks })
    }

    async fn prefetch(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<Prefetched, StoreError> {
        let link = self.link(drive)?;
        let local_store = self.own_store(&link, Method::GET, drive, &header.id);
        if let Some(store) = local_store.await? {
            return store.prefetch(drive, header, first, count).await;
        }
        let path = fragment_path(drive, &header.id);
        let path = format!("{path}?first={first}&count=0&prefetch={count}");
        let describe = |headers: &mut HeaderMap| describe(header, headers);
        let request = link.send(Method::GET, &path, describe, OutgoingBody::empty());
        let response = or_store_error(request.await, drive, &header.id)?;
        Ok(match response.headers().contains_key(WAITED) {
            true => Prefetched::AfterWaiting,
            false => Prefetched::AtOnce,
        })
    }

    async fn first_bad_block(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<Option<u64>, StoreError> {
        let path = fragment_path(drive, &header.id);
        let path = format!("{path}?first={first}&count={count}&verify=");
        let link = self.link(drive)?;
        let request = link.send(
            Method::GET,
            &path,
            |it| describe(header, it),
            OutgoingBody::empty(),
        );
        let response = or_store_error(request.await, drive, &header.id)?;
        Ok(response.headers().get(BAD_BLOCKS).map(|bad| {
            let position = bad.to_str().unwrap_or_default().split(',').next();
            first.saturating_add(position.and_then(|it| it.parse().ok()).unwrap_or(0))
        }))
    }

    async fn read_many(
        &self,
        drive: DriveId,
        headers: &[FragmentHeader],
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        let wanted: Vec<_> = headers.iter().map(WantedFragment::of).collect();
        let body = serde_json::to_vec(&wanted).expect("texts and numbers are JSON");
        let path = format!("/v{PROTOCOL}/drives/{drive}/reads");
        let DriveRoute { link, zone } = self.route_to(drive)?;
        let request = link.send(
            Method::POST,
            &path,
            |_| {},
            OutgoingBody::Buffered(body.into()),
        );
        let response = match request.await {
            Ok(response) => response,
            Err(RequestError::Failed(failure)) => {
                return Err(io_error(drive, format!("{failure:?}")));
            }
            Err(RequestError::NodeUnreachable(error)) => return Err(io_error(drive, error)),
        };
        let lens = headers.iter().map(|header| header.block_len(0));
        let blocks = read_blocks(response, 0, lens.collect(), drive).await?;
        for block in blocks.iter().flatten() {
            zone.count_read(block.len());
        }
        Ok(blocks)
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        let path = format!("{}?stat=", fragment_path(drive, id));
        let link = self.link(drive)?;
        let request = link.send(Method::GET, &path, |_| {}, OutgoingBody::empty());
        let response = or_store_error(request.await, drive, id)?;
        let described = parse_header(id.clone(), response.headers());
        described.map_err(|failure| failure.into_store_error(drive, id))
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        let path = fragment_path(drive, id);
        let link = self.link(drive)?;
        let mut time_headers = HeaderMap::new();
        let result = link.add_deadline_headers(&mut time_headers).await;
        result.map_err(|error| RequestError::NodeUnreachable(error).into_store_error(drive, id))?;
        let describe = |headers: &mut HeaderMap| {
            headers.extend(time_headers);
            add_generation_header(self.generation, headers);
        };
        let request = link.send(Method::DELETE, &path, describe, OutgoingBody::empty());
        let response = or_store_error(request.await, drive, id)?;
        let deleted = response.headers().get(DELETED);
        match deleted.map(http::HeaderValue::as_bytes) {
            Some(b"removed") => Ok(Deleted::Removed),
            Some(b"absent") => Ok(Deleted::Absent),
            _ => Err(io_error(drive, "the node's response is invalid")),
        }
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        let link = self.link(drive)?;
        let mut ids: Vec<FragmentId> = Vec::new();
        loop {
            let page = (limit - ids.len()).min(MAX_LISTED);
            let after = ids.last().or(after);
            let after = after.map_or_else(String::new, |after| format!("&after={after}"));
            let path = format!("{}?limit={page}{after}", fragments_path(drive));
            let listed: Vec<String> = link.list_page(&path, drive).await?;
            let is_last = listed.len() < page;
            for id in listed {
                ids.push(id.parse().map_err(|error| io_error(drive, error))?);
            }
            if is_last || ids.len() >= limit {
                return Ok(ids);
            }
        }
    }

    async fn check_files(&self, drive: DriveId, check: u64) -> Result<bool, StoreError> {
        self.request_file_check(drive, check).await
    }

    fn drives(&self) -> Vec<Drive> {
        let drives = Arc::clone(&self.shared.drive_states.read().drives);
        let shown = drives
            .iter()
            .filter(|drive| self.includes_region(&drive.region));
        shown.cloned().collect()
    }

    fn known_drives(&self) -> Arc<Vec<Drive>> {
        match &self.region {
            None => Arc::clone(&self.shared.drive_states.read().drives),
            Some(region) => self.shared.drive_states.read().drives_in(region),
        }
    }

    fn spool_for(&self, source: &Region) -> Option<Arc<dyn Spool>> {
        let spool = self.spool.as_ref().filter(|it| it.region != *source)?;
        Some(Arc::clone(spool) as Arc<dyn Spool>)
    }

    fn is_remote(&self) -> bool {
        true
    }

    fn under(&self, generation: u64) -> Option<Arc<dyn FragmentStore>> {
        Some(Arc::new(Self {
            generation: Some(generation),
            ..self.clone()
        }))
    }

    fn may_be_lost(&self, drive: DriveId) -> bool {
        let members = Arc::clone(&self.shared.members.read());
        let states = Arc::clone(&self.shared.drive_states.read());
        let node = states.drives.iter().find(|it| it.id == drive);
        node.is_none_or(|drive| {
            // A drive is not lost if only this process is cut off from its node, while others reach
            // it. If the node responds and reports a hung disk, that report is trusted.
            let is_cut_off = states.on_offline_nodes.contains(&drive.id);
            !(is_cut_off && members.reached_by_others.contains(&drive.node))
        })
    }

    fn is_on_offline_node(&self, drive: DriveId) -> bool {
        self.shared
            .drive_states
            .read()
            .on_offline_nodes
            .contains(&drive)
    }

    fn is_near(&self, drive: DriveId) -> bool {
        let states = self.shared.drive_states.read();
        states.routes.get(&drive).is_some_and(|it| it.zone.is_near)
    }

    fn region_count(&self) -> usize {
        self.shared.drive_states.read().regions.len()
    }

    fn round_trip(&self, region: &Region) -> Option<Duration> {
        let states = self.shared.drive_states.read();
        states
            .regions
            .get(region)?
            .filter(|_| states.regions.len() > 1)
    }

    fn round_trip_to(&self, drive: DriveId) -> Option<RoundTrip> {
        self.shared
            .drive_states
            .read()
            .routes
            .get(&drive)?
            .link
            .round_trip()
    }

    fn for_slow_writes(&self) -> Option<Arc<dyn FragmentStore>> {
        Some(Arc::new(Self {
            allows_slow_writes: true,
            ..self.clone()
        }))
    }

    fn traffic(&self) -> Vec<ZoneTraffic> {
        self.shared.zones.traffic()
    }

    async fn probe_offline_drives(&self) {
        let requested_at = Instant::now();
        let mut polled_at = self.shared.polled_at.lock().await;
        // Concurrent callers that waited here share the result of one poll.
        if polled_at.is_none_or(|polled_at| polled_at < requested_at) {
            *polled_at = Some(Instant::now());
            self.poll_all().await;
        }
    }
}

fn add_generation_header(generation: Option<u64>, headers: &mut HeaderMap) {
    if let Some(generation) = generation {
        headers.insert(GENERATION, generation.into());
    }
}

/// Converts the error of a request for a fragment into a store error.
fn or_store_error<T>(
    response: Result<T, RequestError>,
    drive: DriveId,
    id: &FragmentId,
) -> Result<T, StoreError> {
    response.map_err(|error| error.into_store_error(drive, id))
}

/// Why a request to a node failed.
#[derive(Debug, Clone)]
pub(crate) enum RequestError {
    /// The node responded with an error.
    Failed(Failure),
    /// The node gave no usable response.
    NodeUnreachable(NodeUnreachable),
}

impl RequestError {
    fn into_store_error(self, drive: DriveId, id: &FragmentId) -> StoreError {
        match self {
            Self::Failed(failure) => failure.into_store_error(drive, id),
            Self::NodeUnreachable(error) => StoreError::Unavailable {
                drive,
                state: DriveState::NotResponding,
                reason: error.to_string(),
            },
        }
    }
}

/// Timeout for requests that a node answers from memory.
const FINDINGS_DEADLINE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
