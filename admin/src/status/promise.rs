//! Computes the *promise*: how many drive losses the store survives now, for its new objects,
//! stored objects, metadata and master keys.
//!
//! The startup banner, the status, the console, `policy check` and `drive remove` all show this one
//! result. Each figure comes from the code that determines it: placement, the census (the
//! background count of blobs that lack fragments), SQLite's journal on the drives, and the secret
//! shares of the keys.
//!
//! *Spares* are the number of further drives that can be lost. A [`Scheme`] is a layout (the
//! numbers of data and parity fragments) together with the drives that it is placed on.

use std::time::Duration;

use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_admin_api::status::promise::ProtectionView;
use holdfast_admin_api::units::{bytes, count};
use holdfast_erasure::forecast::what_if::WhatIf;
use holdfast_macros::boxed;
use holdfast_metadata::model::Policy;
use holdfast_metadata::recovery::journal::{JournalState, JournalStatus};
use holdfast_types::{Drive, Layout, Scheme};
use holdfast_workers::Risk;

use crate::state::Admin;

/// Maximum size of an upload or part.
const MAX_BLOB_BYTES: u64 = 5 << 30;
/// How long to wait for the first census. It is enough for all but large stores.
const CENSUS_WAIT: Duration = Duration::from_secs(1);

impl Admin {
    /// Returns the promise for the default policy, or `None` if the policies can't be read.
    #[boxed]
    pub async fn default_promise(&self) -> Option<ProtectionView> {
        self.promise(DEFAULT_POLICY).await
    }

    pub(crate) async fn promise(&self, policy: &str) -> Option<ProtectionView> {
        self.promise_with(policy, self.metadata.journal_status())
            .await
    }

    /// Returns the default promise as it will be after a dead drive's removal. If that drive has
    /// stopped the journal, its removal lets the journal continue.
    pub(crate) async fn promise_after_removal(&self) -> Option<ProtectionView> {
        let journal = self.metadata.journal_status().map(|it| JournalStatus {
            state: JournalState::Degraded,
            ..it
        });
        self.promise_with(DEFAULT_POLICY, journal).await
    }

    /// Waits briefly for the first census after a start to finish.
    #[boxed]
    pub async fn wait_for_census(&self) {
        let mut census = self.risk.clone();
        let _in_time = tokio::time::timeout(CENSUS_WAIT, census.wait_for(Option::is_some)).await;
    }

    async fn promise_with(
        &self,
        name: &str,
        journal: Option<JournalStatus>,
    ) -> Option<ProtectionView> {
        let (mut others, region) = (self.metadata.policies().await.ok()?, &self.facts.region);
        let policy = others.remove(others.iter().position(|it| it.name == name)?);
        let drives = self.drives.drives();
        let census = self.risk.borrow().clone();
        let parity = |it: &Policy| it.schemes_in(region).iter().map(|it| it.layout.m()).min();
        let weaker = others.iter().filter(|it| parity(it) < parity(&policy));
        Some(self.with_key_promise(promise(&Facts {
            schemes: policy.schemes_in(region),
            weaker_policy: weaker.min_by_key(|it| parity(it)).map(|it| it.name.clone()),
            census: census.filter(|it| !it.is_outdated(&drives, self.marks.as_ref())),
            shared_disks: self.maintenance_control.drives.host.shared_disks(&drives),
            drives,
            journal,
        })))
    }
}

struct Facts {
    /// The policy's schemes, with the main scheme first.
    schemes: Vec<Scheme>,
    /// The name of another policy with less parity, if there is one. It is mentioned because the
    /// census may not have counted its newest objects yet.
    weaker_policy: Option<String>,
    drives: Vec<Drive>,
    shared_disks: Option<usize>,
    census: Option<Risk>,
    journal: Option<JournalStatus>,
}

fn promise(facts: &Facts) -> ProtectionView {
    let (schemes, drives) = (&facts.schemes, &facts.drives);
    let (census, journal) = (facts.census.as_ref(), facts.journal.as_ref());
    let in_pools = |it: &&Drive| schemes.iter().any(|scheme| scheme.pool.admits(it));
    let pool_drives = drives.iter().filter(in_pools);
    let online = pool_drives.clone().filter(|it| it.state.readable()).count();
    let wording = SentenceBuilder {
        main: schemes[0].layout,
        is_one_disk: facts.shared_disks == Some(1),
        online,
        has_offline: online < pool_drives.count(),
    };
    let stopped = journal.filter(|it| it.state == JournalState::Stopped);
    let protection_by_scheme: Vec<_> = schemes
        .iter()
        .map(|it| NewObjects::of(it, drives))
        .collect();
    let new = protection_by_scheme
        .iter()
        .flatten()
        .min_by_key(|it| it.spares)
        .filter(|_| stopped.is_none());
    let stored = census.and_then(|it| it.weakest);
    let metadata = journal.map(|it| it.holders.len().saturating_sub(1));

    // A figure is mentioned only if it is worse than that of new objects. If no new objects can be
    // written, every figure is mentioned.
    let is_weaker = |spares: usize| new.as_ref().is_none_or(|it| spares < it.spares);
    let mut exceptions = Vec::new();
    let refused = schemes
        .iter()
        .zip(&protection_by_scheme)
        .find(|it| it.1.is_none());
    if let Some((scheme, _)) = refused.filter(|_| new.is_some()) {
        let layout = scheme.layout;
        exceptions.push(format!(
            "Uploads that need the layout {layout} are refused."
        ));
    }
    match stored {
        None if census.is_none() => exceptions.push(COUNTING.to_owned()),
        Some((..0, _)) => exceptions.push("Some stored objects can't be read now.".to_owned()),
        Some((spares, layout)) if is_weaker(spares.unsigned_abs().into()) => {
            exceptions.push(wording.stored(spares.unsigned_abs().into(), layout));
        }
        _ => {}
    }
    if let Some(name) = &facts.weaker_policy {
        exceptions.push(format!("Objects of the policy {name} survive less."));
    }
    if let Some(spares) = metadata.filter(|it| is_weaker(*it)) {
        let loss = wording.loss(spares);
        exceptions.push(format!(
            "Without the data folder, the metadata survives {loss}."
        ));
    }
    let headline = match (&new, stopped) {
        (_, Some(journal)) => format!("the store is read-only: {}.", journal.reason),
        (None, _) => "uploads are refused: too few drives are online and have space.".to_owned(),
        (Some(new), _) => wording.new_objects(new, exceptions.is_empty(), journal.is_some()),
    };
    exceptions.extend(facts.shared_disks.map(|disks| match disks {
        1 => "All drives are on one disk: if it fails, everything is lost.".to_owned(),
        _ => "Some drives share a disk, and fail together.".to_owned(),
    }));
    let stored = stored.map(|it| usize::try_from(it.0).unwrap_or(0));
    let new = new.map(|it| it.spares);
    let survives = [new, stored, metadata].into_iter().flatten().min();
    ProtectionView {
        layout: schemes[0].layout.to_string(),
        shared_disks: facts.shared_disks,
        survives: census.map(|_| survives.unwrap_or(0)),
        new_objects: new,
        stored_objects: stored,
        metadata,
        sentences: std::iter::once(headline).chain(exceptions).collect(),
    }
}

const COUNTING: &str = "The stored objects are still being counted.";

/// The weakest protection that an accepted upload gets.
struct NewObjects {
    layout: Layout,
    spares: usize,
    /// The object size from which this protection applies. Smaller objects get more fragments.
    from_bytes: Option<u64>,
}

impl NewObjects {
    /// Computes the protection of new objects, or returns `None` if uploads are refused.
    fn of(scheme: &Scheme, drives: &[Drive]) -> Option<Self> {
        let above_reserve = |it: &Drive| Drive {
            free_bytes: it.usable_bytes(),
            reserve_bytes: 0,
            ..it.clone()
        };
        let drives: Vec<Drive> = drives.iter().map(above_reserve).collect();
        let (what_if, layout) = (WhatIf::new(&drives, scheme), scheme.layout);
        let mut worst = Self {
            layout,
            spares: what_if.spares_of_write(1)?,
            from_bytes: None,
        };
        // Each nearly full drive sets a size above which objects don't fit on it.
        let usable = drives.iter().filter(|it| scheme.pool.can_write(it, 1));
        let limits = usable.map(|it| it.free_bytes.saturating_mul(layout.k().into()));
        let mut limits: Vec<u64> = limits.filter(|it| *it < MAX_BLOB_BYTES).collect();
        limits.sort_unstable();
        for limit in limits {
            // Test an object of twice that size. Drives that fill evenly still differ a little, so
            // a size just above one drive's limit would fit on the others.
            match what_if.spares_of_write(limit * 2) {
                Some(spares) if spares < worst.spares => {
                    worst.spares = spares;
                    worst.from_bytes.get_or_insert(limit);
                }
                Some(_) => {}
                None => break,
            }
        }
        Some(worst)
    }
}

struct SentenceBuilder {
    main: Layout,
    is_one_disk: bool,
    online: usize,
    has_offline: bool,
}

impl SentenceBuilder {
    fn loss(&self, spares: usize) -> String {
        let (online, which) = (self.online, if self.has_offline { "online " } else { "" });
        match spares {
            0 => "no loss of a drive".to_owned(),
            _ => format!("the loss of any {spares} of the {online} {which}drives"),
        }
    }

    fn new_objects(&self, new: &NewObjects, has_no_exceptions: bool, has_journal: bool) -> String {
        let (loss, layout) = (self.loss(new.spares), new.layout);
        if new.spares < layout.m().into() {
            let size = new.from_bytes.map(|it| format!(" above {}", bytes(it)));
            let other = (layout != self.main).then(|| format!(" with the layout {layout}"));
            let placed = usize::from(layout.k()) + new.spares;
            return format!(
                "new objects{} get only {placed} of {}, and survive {loss}.",
                other.or(size).unwrap_or_default(),
                count(layout.width().into(), "fragment")
            );
        }
        match (has_no_exceptions, has_journal) {
            _ if layout.m() == 0 => {
                "no redundancy. If a drive fails, the objects on it are lost.".to_owned()
            }
            (true, _) if self.is_one_disk && layout.m() == 1 => {
                "objects survive a damaged block or file.".to_owned()
            }
            (true, true) => format!("objects and metadata survive {loss}."),
            (true, false) => format!("objects survive {loss}."),
            (false, _) => format!("new objects survive {loss}."),
        }
    }

    fn stored(&self, spares: usize, layout: Layout) -> String {
        let loss = self.loss(spares);
        match spares < layout.m().into() {
            true => format!("Stored objects that lack fragments survive {loss}."),
            false => format!("Stored objects with the layout {layout} survive {loss}."),
        }
    }
}

#[cfg(test)]
mod tests;
