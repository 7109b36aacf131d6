//! The drives of all storage nodes as one fragment store.
//!
//! Which nodes there are and which drives are the store's the caller says, out of the metadata
//! ([`RemoteStore::set_members`]). How they are is seen by asking each node every second. What is seen
//! is a hint for order and patience: a node that does not answer here may answer others, and is asked
//! once more before a request fails for want of its drives ([`FragmentStore::look_again`]).

mod batch;
mod checks;
mod link;
mod own_node;
mod reader;
mod round_trips;
mod seen;
mod sent;
mod slips;
mod spool;
mod writer;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::join_all;
use holdfast_net::peers::PeerIdentity;
use holdfast_types::release::{OURS, at_least};
use holdfast_types::spool::Spool;
use holdfast_types::{
    ClusterId, Deleted, Drive, DriveClass, DriveId, DriveState, FragmentHeader, FragmentId,
    FragmentStore, FragmentWriter, Prefetched, ReadBlocks, Region, RoundTrip, StoreError,
    ZoneTraffic,
};
use http::{HeaderMap, Method};
use parking_lot::RwLock;
use tokio::time::{Instant, timeout};

use self::link::Link;
use self::own_node::CountedWriter;
use self::reader::take_blocks;
use self::seen::{Seen, awaited_cluster, usable_view};
use self::sent::Sent;
use self::spool::RemoteSpool;
use self::zones::{Zone, Zones};
use crate::message::{
    Assessment, BAD_BLOCKS, DELETED, Failure, GENERATION, MAX_LISTED, NodeView, PROTOCOL,
    SLOW_WRITE, TakeFolders, WAITED, describe, described, fragment_path, fragments_path, io_error,
};
use crate::server::{BadFragment, NodeApi};
use crate::wanted::WantedFragment;

pub use self::link::{NodeAddress, NodeAddressError, Unreached};
pub use self::seen::DriveConflict;

/// A storage node that belongs to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Where it is reached.
    pub address: NodeAddress,
}

/// The nodes and drives of a store, as its metadata knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    /// The nodes.
    pub nodes: Vec<Member>,
    /// The drives that were not removed, as they were last recorded.
    pub drives: Vec<Drive>,
    /// Those of them that are to take nothing new.
    pub draining: BTreeSet<DriveId>,
    /// Nodes that have answered another process just now.
    pub reached_by_others: BTreeSet<String>,
}

/// See the module. Cheap to clone: all clones are one.
#[derive(Clone)]
pub struct RemoteStore {
    shared: Arc<Shared>,
    /// The lease under which fragments are written and deleted.
    generation: Option<u64>,
    /// Whose drives are shown; `None`: those of all regions.
    region: Option<Region>,
    /// See [`FragmentStore::for_slow_writes`].
    writes_slowly: bool,
    spool: Option<Arc<RemoteSpool>>,
}

struct Shared {
    /// This process, as the nodes know it.
    peers: PeerIdentity,
    zones: Zones,
    own_node: RwLock<Weak<NodeApi>>,
    members: RwLock<Arc<Members>>,
    /// When the read of the metadata began that `members` are from.
    members_as_of: RwLock<Option<Instant>>,
    links: RwLock<BTreeMap<String, Arc<Link>>>,
    seen: RwLock<Arc<Seen>>,
    /// When the last look at all nodes began; held while one is under way.
    looked: tokio::sync::Mutex<Option<Instant>>,
}

impl Members {
    /// Whether both have the same nodes and drives, to be used alike.
    fn are_the_same(&self, other: &Self) -> bool {
        let ids = |members: &Self| -> BTreeSet<(DriveId, String, DriveClass)> {
            let drives = members.drives.iter();
            drives
                .map(|it| (it.id, it.node.clone(), it.class.clone()))
                .collect()
        };
        self.nodes == other.nodes && self.draining == other.draining && ids(self) == ids(other)
    }
}

/// Where a drive is.
#[derive(Clone)]
struct Place {
    link: Arc<Link>,
    zone: Arc<Zone>,
}

impl RemoteStore {
    /// A store without nodes, for a process that proves itself to them by `peers`.
    #[must_use]
    pub fn new(peers: PeerIdentity) -> Self {
        Self::in_zone(peers, None)
    }

    /// The same for a process in this zone, whose drives are near.
    #[must_use]
    pub fn in_zone(peers: PeerIdentity, zone: Option<String>) -> Self {
        let shared = Shared {
            peers,
            zones: Zones::new(zone),
            own_node: RwLock::default(),
            members: RwLock::default(),
            members_as_of: RwLock::default(),
            links: RwLock::default(),
            seen: RwLock::default(),
            looked: tokio::sync::Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
            generation: None,
            region: None,
            writes_slowly: false,
            spool: None,
        }
    }

    /// The same store for who looks after the drives of one region: it shows no others.
    #[must_use]
    pub fn in_region(&self, region: Region) -> Self {
        Self {
            region: Some(region),
            ..self.clone()
        }
    }

    /// The same store for a process in `region`, whose nodes spool the blocks that it reads from other regions.
    #[must_use]
    pub fn spooling_in(&self, region: Region) -> Self {
        Self {
            spool: Some(Arc::new(RemoteSpool::new(Arc::clone(&self.shared), region))),
            ..self.clone()
        }
    }

    /// Those that it does not show.
    #[must_use]
    pub fn drives_elsewhere(&self) -> Vec<Drive> {
        let drives = Arc::clone(&self.shared.seen.read().drives);
        let hidden = drives.iter().filter(|drive| !self.shows(&drive.region));
        hidden.cloned().collect()
    }

    fn shows(&self, region: &Region) -> bool {
        self.region.as_ref().is_none_or(|own| own == region)
    }

    /// Says which nodes and drives there are from now on. They are seen with the next look.
    pub fn set_members(&self, members: Members) {
        let mut links = self.shared.links.write();
        let before = std::mem::take(&mut *links);
        for node in &members.nodes {
            let kept = before.get(&node.name).filter(|link| link.is_to(node));
            let link = kept
                .cloned()
                .unwrap_or_else(|| Arc::new(Link::new(node, &self.shared.peers)));
            links.insert(node.name.clone(), link);
        }
        // Who reads both finds them as one: the links are still locked.
        *self.shared.members.write() = Arc::new(members);
        drop(links);
    }

    /// The same for members whose read from the metadata `began` then, unless a later read has finished first: that one
    /// may have a node that was just added.
    pub fn set_members_as_of(&self, members: Members, began: Instant) {
        let mut as_of = self.shared.members_as_of.write();
        if *as_of <= Some(began) {
            *as_of = Some(began);
            self.set_members(members);
        }
    }

    /// Asks each node how it is. To be called every second or so.
    #[boxed]
    pub async fn look(&self) {
        let mut began = self.shared.looked.lock().await;
        *began = Some(Instant::now());
        self.ask_all().await;
    }

    /// Looks once more if other nodes and drives are members than at the last look: what is seen then is not
    /// older than what [`set_members`](Self::set_members) was told.
    #[boxed]
    pub async fn look_at_new_members(&self) {
        let seen = Arc::clone(&self.shared.seen.read());
        let members = Arc::clone(&self.shared.members.read());
        if !seen.members.are_the_same(&members) {
            self.look_again().await;
        }
    }

    async fn ask_all(&self) {
        let (asked, links) = {
            let links = self.shared.links.read();
            let members = Arc::clone(&self.shared.members.read());
            (members, links.values().cloned().collect::<Vec<_>>())
        };
        join_all(links.iter().map(|link| link.look())).await;
        let members = Arc::clone(&self.shared.members.read());
        *self.shared.seen.write() = Arc::new(Seen {
            members: asked,
            ..Seen::of(&members, &links, &self.shared.zones)
        });
        for link in links.into_iter().filter(|link| link.has_answered()) {
            let view = link.view().ok();
            if let Some(cluster) = view.and_then(|view| awaited_cluster(&view, &members)) {
                // Opening drives takes seconds, which checks of other nodes must not wait for.
                tokio::spawn(name_cluster(link, cluster));
            }
        }
    }

    /// The nodes of all regions, whether they answer or not.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.shared.members.read().nodes.clone()
    }

    /// Drives that a node other than their recorded one shows.
    #[must_use]
    pub fn conflicts(&self) -> Vec<DriveConflict> {
        let mut conflicts = self.shared.seen.read().conflicts.clone();
        conflicts.retain(|it| self.shows(&it.recorded.region) || self.shows(&it.shown.region));
        conflicts
    }

    /// Whether a node of any region ran an older release when it last responded.
    #[must_use]
    pub fn has_older_node(&self) -> bool {
        let links = self.shared.links.read();
        let mut views = links.values().filter_map(|link| link.last_view());
        views.any(|view| !at_least(&view.version, OURS))
    }

    /// Each node as it described itself last, by name; `None`, and why, if it does not answer.
    #[must_use]
    pub fn nodes(&self) -> Vec<(Member, Result<NodeView, String>)> {
        let links = self.shared.links.read();
        let members = Arc::clone(&self.shared.members.read());
        let nodes = members.nodes.iter();
        nodes
            .filter_map(|node| {
                let view = usable_view(links.get(&node.name)?, &members);
                Some((node.clone(), view.map(Arc::unwrap_or_clone)))
            })
            // Where one is that does not answer nobody knows.
            .filter(|(_, view)| !view.as_ref().is_ok_and(|view| !self.shows(&view.region)))
            .collect()
    }

    /// In how many seconds the certificates end that peers are known by: this process's own (`None`), and
    /// that of each node that answers.
    #[must_use]
    pub fn certificates(&self) -> Vec<(Option<String>, u64)> {
        let own = self.shared.peers.certificate_seconds_left();
        let own = own.map(|seconds| (None, seconds));
        let nodes = self.nodes().into_iter().filter_map(|(node, view)| {
            let seconds = view.ok()?.certificate_seconds?;
            Some((Some(node.name), seconds))
        });
        own.into_iter().chain(nodes).collect()
    }

    /// Asks a node that need not be a member how it is.
    ///
    /// # Errors
    /// If it does not answer, or is another one.
    #[boxed]
    pub async fn ask(&self, node: &Member) -> Result<NodeView, Unreached> {
        Link::new(node, &self.shared.peers).ask_view().await
    }

    /// Has a node make drives of some of its new folders. Asked again, it gives the same drives.
    ///
    /// # Errors
    /// Why it did not.
    #[boxed]
    pub async fn take_folders(
        &self,
        node: &Member,
        cluster: ClusterId,
        folders: Vec<String>,
    ) -> Result<Vec<Drive>, Unreached> {
        let asked = TakeFolders { cluster, folders };
        Link::new(node, &self.shared.peers)
            .tell("drives", &asked)
            .await
    }

    /// What the nodes' scrubs found and nobody has noted, with the node that found it.
    #[boxed]
    pub async fn findings(&self) -> Vec<(String, Vec<BadFragment>)> {
        let links: Vec<(String, Arc<Link>)> = self
            .shared
            .links
            .read()
            .iter()
            .filter(|(_, link)| link.view().is_ok_and(|node| self.shows(&node.region)))
            .map(|(name, link)| (name.clone(), Arc::clone(link)))
            .collect();
        let asked = links.into_iter().map(async |(name, link)| {
            // One that does not answer holds up nobody, and is asked again with the next round.
            let found = timeout(FINDINGS_DEADLINE, link.read_json("findings")).await;
            (
                name,
                found.map_or_else(|_| Vec::new(), Result::unwrap_or_default),
            )
        });
        let mut found: Vec<(String, Vec<BadFragment>)> = join_all(asked).await;
        found.retain(|(_, bad)| !bad.is_empty());
        found
    }

    /// Tells a node that findings of its scrubs were noted: they go on.
    ///
    /// # Errors
    /// If it does not answer; it is told again with the same finding.
    #[boxed]
    pub async fn noted(&self, node: &str, findings: &[BadFragment]) -> Result<(), Unreached> {
        let link = self.shared.links.read().get(node).cloned();
        match link {
            Some(link) => link.tell("findings/noted", &findings).await,
            None => Ok(()),
        }
    }

    /// Tells a node why it is not whole, or with no `problems` that it is. A failure is not reported: the node's previous
    /// assessment expires.
    #[boxed]
    pub async fn assess(&self, node: &NodeView, problems: Vec<String>) {
        let link = self.shared.links.read().get(&node.node).cloned();
        let session = node.session;
        if let Some(link) = link {
            let assessment = Assessment { session, problems };
            let sent = timeout(
                FINDINGS_DEADLINE,
                link.tell::<()>("assessment", &assessment),
            );
            let _repeated_soon = sent.await;
        }
    }

    fn link(&self, drive: DriveId) -> Result<Arc<Link>, StoreError> {
        self.place(drive).map(|place| place.link)
    }

    fn place(&self, drive: DriveId) -> Result<Place, StoreError> {
        let seen = Arc::clone(&self.shared.seen.read());
        seen.places.get(&drive).cloned().ok_or_else(|| {
            let known = seen.drives.iter().find(|it| it.id == drive);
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

/// Has a node open its drives of this cluster.
async fn name_cluster(link: Arc<Link>, cluster: ClusterId) {
    let folders = Vec::new();
    let request = TakeFolders { cluster, folders };
    if let Err(error) = link.tell::<Vec<Drive>>("drives", &request).await {
        tracing::debug!("naming the node's cluster failed and will be retried: {error}");
    }
}

#[async_trait]
impl FragmentStore for RemoteStore {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        if header.is_empty() {
            return Err(StoreError::Contract("can't store an empty fragment"));
        }
        let place = self.place(drive)?;
        if let Some(store) = self
            .own_store(&place.link, Method::PUT, drive, &header.id)
            .await?
        {
            let (writer, zone) = (store.create(drive, header).await?, place.zone);
            return Ok(Box::new(CountedWriter { writer, zone }));
        }
        let mut headers = HeaderMap::new();
        name_generation(self.generation, &mut headers);
        if self.writes_slowly {
            headers.insert(SLOW_WRITE, 1.into());
        }
        Ok(writer::create(place, drive, header, headers))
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
        let Place { link, zone } = self.place(drive)?;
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
        let own = self.own_store(&link, Method::GET, drive, &header.id);
        if let Some(store) = own.await? {
            return store.prefetch(drive, header, first, count).await;
        }
        let path = fragment_path(drive, &header.id);
        let path = format!("{path}?first={first}&count=0&prefetch={count}");
        let describe = |headers: &mut HeaderMap| describe(header, headers);
        let asked = link.ask(Method::GET, &path, describe, Sent::nothing());
        let answer = answered(asked.await, drive, &header.id)?;
        Ok(match answer.headers().contains_key(WAITED) {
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
        let asked = link.ask(
            Method::GET,
            &path,
            |it| describe(header, it),
            Sent::nothing(),
        );
        let answer = answered(asked.await, drive, &header.id)?;
        Ok(answer.headers().get(BAD_BLOCKS).map(|bad| {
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
        let sent = serde_json::to_vec(&wanted).expect("texts and numbers are JSON");
        let path = format!("/v{PROTOCOL}/drives/{drive}/reads");
        let Place { link, zone } = self.place(drive)?;
        let asked = link.ask(Method::POST, &path, |_| {}, Sent::Whole(sent.into()));
        let answer = match asked.await {
            Ok(answer) => answer,
            Err(AskError::Failed(failure)) => return Err(io_error(drive, format!("{failure:?}"))),
            Err(AskError::Unreached(error)) => return Err(io_error(drive, error)),
        };
        let lens = headers.iter().map(|header| header.block_len(0));
        let blocks = take_blocks(answer, 0, lens.collect(), drive).await?;
        for block in blocks.iter().flatten() {
            zone.count_read(block.len());
        }
        Ok(blocks)
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        let path = format!("{}?stat=", fragment_path(drive, id));
        let link = self.link(drive)?;
        let asked = link.ask(Method::GET, &path, |_| {}, Sent::nothing());
        let answer = answered(asked.await, drive, id)?;
        let described = described(id.clone(), answer.headers());
        described.map_err(|failure| failure.into_store_error(drive, id))
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        let path = fragment_path(drive, id);
        let link = self.link(drive)?;
        let mut dated = HeaderMap::new();
        let dating = link.date(&mut dated).await;
        dating.map_err(|error| AskError::Unreached(error).into_store_error(drive, id))?;
        let describe = |headers: &mut HeaderMap| {
            headers.extend(dated);
            name_generation(self.generation, headers);
        };
        let asked = link.ask(Method::DELETE, &path, describe, Sent::nothing());
        let answer = answered(asked.await, drive, id)?;
        let deleted = answer.headers().get(DELETED);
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
            let listed: Vec<String> = link.listed(&path, drive).await?;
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
        let drives = Arc::clone(&self.shared.seen.read().drives);
        let shown = drives.iter().filter(|drive| self.shows(&drive.region));
        shown.cloned().collect()
    }

    fn known_drives(&self) -> Arc<Vec<Drive>> {
        match &self.region {
            None => Arc::clone(&self.shared.seen.read().drives),
            Some(region) => self.shared.seen.read().drives_in(region),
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
        let seen = Arc::clone(&self.shared.seen.read());
        let node = seen.drives.iter().find(|it| it.id == drive);
        node.is_none_or(|drive| {
            // A node that answers and reports a hanging disk is trusted.
            let is_cut_off = seen.on_offline_nodes.contains(&drive.id);
            !(is_cut_off && members.reached_by_others.contains(&drive.node))
        })
    }

    fn is_on_offline_node(&self, drive: DriveId) -> bool {
        self.shared.seen.read().on_offline_nodes.contains(&drive)
    }

    fn is_near(&self, drive: DriveId) -> bool {
        let seen = self.shared.seen.read();
        seen.places.get(&drive).is_some_and(|it| it.zone.is_near)
    }

    fn region_count(&self) -> usize {
        self.shared.seen.read().regions.len()
    }

    fn round_trip(&self, region: &Region) -> Option<Duration> {
        let seen = self.shared.seen.read();
        seen.regions.get(region)?.filter(|_| seen.regions.len() > 1)
    }

    fn round_trip_to(&self, drive: DriveId) -> Option<RoundTrip> {
        self.shared
            .seen
            .read()
            .places
            .get(&drive)?
            .link
            .round_trip()
    }

    fn for_slow_writes(&self) -> Option<Arc<dyn FragmentStore>> {
        Some(Arc::new(Self {
            writes_slowly: true,
            ..self.clone()
        }))
    }

    fn traffic(&self) -> Vec<ZoneTraffic> {
        self.shared.zones.traffic()
    }

    async fn look_again(&self) {
        let asked = Instant::now();
        let mut began = self.shared.looked.lock().await;
        // Many may ask at once: all that waited here for one look have what it found.
        if began.is_none_or(|began| began < asked) {
            *began = Some(Instant::now());
            self.ask_all().await;
        }
    }
}

fn name_generation(generation: Option<u64>, headers: &mut HeaderMap) {
    if let Some(generation) = generation {
        headers.insert(GENERATION, generation.into());
    }
}

/// What a node says of a fragment, or why nothing is known.
fn answered<T>(
    answer: Result<T, AskError>,
    drive: DriveId,
    id: &FragmentId,
) -> Result<T, StoreError> {
    answer.map_err(|error| error.into_store_error(drive, id))
}

/// Why there is no answer to go on with.
#[derive(Debug, Clone)]
pub(crate) enum AskError {
    /// The node said no.
    Failed(Failure),
    /// It said nothing.
    Unreached(Unreached),
}

impl AskError {
    fn into_store_error(self, drive: DriveId, id: &FragmentId) -> StoreError {
        match self {
            Self::Failed(failure) => failure.into_store_error(drive, id),
            Self::Unreached(unreached) => StoreError::Unavailable {
                drive,
                state: DriveState::NotResponding,
                reason: unreached.to_string(),
            },
        }
    }
}

/// For what a node has in memory.
const FINDINGS_DEADLINE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
