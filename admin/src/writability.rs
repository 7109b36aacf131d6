//! Whether the policies in use can be written in this region now: the part of readiness that asks placement.
//!
//! A probe must be answered while the database hangs, and any client may send one. So one read of the policies is
//! under way at most, and a probe that does not get its result in time uses the previous one.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use holdfast_erasure::what_if::Writes;
use holdfast_metadata::model::Policy;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{Drive, FailureDomain, Layout, Region, SizeRule};

use crate::DEFAULT_POLICY;
use crate::placement::{can_write, shortfall};

/// The policies as they were last read. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct PolicyCache {
    known: Arc<Mutex<Arc<KnownPolicies>>>,
    reading: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct KnownPolicies {
    all: Vec<Policy>,
    /// The policies that buckets follow. Read only while one other than the default can't be written.
    followed: BTreeSet<String>,
}

/// What placement says about writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Writability {
    /// The layout that the store was created with.
    pub(crate) layout: Layout,
    /// Whether the default policy and every policy that a bucket follows can be written.
    pub(crate) is_writable: bool,
    /// One for each policy that can't, followed or not.
    pub(crate) reasons: Vec<String>,
}

impl PolicyCache {
    /// `layout` stands for the default policy until that has been read.
    pub(crate) async fn writability(
        &self,
        metadata: &Metadata,
        layout: Layout,
        drives: &[Drive],
    ) -> Writability {
        if metadata.healthy().is_ok()
            && let Ok(only_reader) = Arc::clone(&self.reading).try_lock_owned()
        {
            let (known, metadata) = (Arc::clone(&self.known), metadata.clone());
            let drives = drives.to_vec();
            let reading = tokio::spawn(async move {
                match KnownPolicies::read(&metadata, &drives).await {
                    Ok(read) => {
                        *known.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(read)
                    }
                    Err(error) => tracing::debug!("keeping the previous policies: {error}"),
                }
                drop(only_reader);
            });
            let _in_time = tokio::time::timeout(READ_TIMEOUT, reading).await;
        }
        let known = Arc::clone(&self.known.lock().unwrap_or_else(PoisonError::into_inner));
        known.writability(metadata.region(), layout, drives)
    }
}

impl KnownPolicies {
    async fn read(metadata: &Metadata, drives: &[Drive]) -> Result<Self, MetadataError> {
        let all = metadata.policies().await?;
        let mut followed = BTreeSet::new();
        let mut others = all.iter().filter(|it| it.name != DEFAULT_POLICY);
        if others.any(|it| !can_write(it, metadata.region(), drives)) {
            let mut page = metadata.buckets("", None, PAGE).await?;
            while let Some(last) = page.last().map(|it| it.name.clone()) {
                let here = page.into_iter().filter(|it| it.admits(metadata.region()));
                followed.extend(here.map(|it| it.policy));
                page = metadata.buckets("", Some(&last), PAGE).await?;
            }
        }
        Ok(Self { all, followed })
    }

    fn writability(&self, region: &Region, layout: Layout, drives: &[Drive]) -> Writability {
        let rule = SizeRule::new(layout);
        let assumed = Policy::new(DEFAULT_POLICY.to_owned(), rule, FailureDomain::Drive);
        let mut writability = Writability {
            layout,
            is_writable: true,
            reasons: Vec::new(),
        };
        for policy in self
            .all
            .iter()
            .chain(self.all.is_empty().then_some(&assumed))
        {
            if let Some(why) = shortfall(policy, region, drives, Writes::Owing) {
                let name = &policy.name;
                writability.is_writable &= name != DEFAULT_POLICY && !self.followed.contains(name);
                writability.reasons.push(format!("policy {name}: {why}"));
            }
        }
        writability
    }
}

#[cfg(test)]
impl Writability {
    /// That of a store with only the default policy.
    pub(crate) fn of_layout(layout: Layout, drives: &[Drive]) -> Self {
        KnownPolicies::default().writability(&drives[0].region, layout, drives)
    }
}

/// Half of the second that Kubernetes gives a probe.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
/// Buckets of one query.
const PAGE: usize = 1000;
