//! `GET /admin/v1/space`: the size of each kind of data, and the command that frees it.
//!
//! The sizes come from the counters and queries behind the status and each topic's own commands. Kinds without a counter
//! are read up to [`MAX_COUNTED_ROWS`] rows, unless the caller lifts that limit.
//!
//! The constants at the end list the kinds. A *safe point* is a bucket's newest automatic snapshot
//! whose objects have all reached a region. A *loss point* is a snapshot that is kept for recovery
//! after the loss of a region. A *fallback* is an overwritten version that is kept for a region
//! that lacks the new one. The *spool* is a node's cache of blocks that were just read from another
//! region.

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::status::SpaceView;
use holdfast_admin_api::storage::space::{Bound, LargestView, SpaceReportView, SpaceUseView};
use holdfast_metadata::Metadata;
use holdfast_metadata::model::{Accuracy, MAX_COUNTED_ROWS};
use holdfast_metadata::repair::OldCopies;

use crate::http::route::{Call, Reply, handlers};
use crate::snapshots::history;
use crate::state::Admin;

handlers!(Admin: space);

/// A row limit that exceeds the size of any table and is still a valid `LIMIT`.
const NO_LIMIT: u64 = u64::MAX >> 2;

async fn space(admin: &Admin, call: &Call<api::GetSpace>) -> Reply<SpaceReportView> {
    let max_rows = match call.params.count_all {
        Some(_) => NO_LIMIT,
        None => MAX_COUNTED_ROWS,
    };
    let (metadata, facts) = (&admin.metadata, admin.gather_facts().await);
    let mut uses = Vec::from(bucket_uses(metadata, max_rows).await?);
    let histories = history::all(metadata).await?.into_iter();
    uses.push(SNAPSHOTS.sum_shares(histories.map(|it| (it.bucket, it.kept.bytes))));
    let has_regions = facts.regions().len() > 1;
    let regional = regional_uses(admin, max_rows).await?.into_iter();
    uses.extend(regional.filter(|it| has_regions || it.bytes > 0));
    uses.extend(deleted_data_uses(metadata, facts.old_copies(), max_rows).await?);
    uses.push(ORPHANS.not_counted());
    if let Some(to_free) = facts.advice_on_minio_files() {
        uses.push(SpaceUseView {
            to_free,
            ..MINIO_FILES.not_counted()
        });
    }
    Ok(SpaceReportView {
        uses,
        drives: drives_by_region(admin),
    })
}

async fn bucket_uses(metadata: &Metadata, max_rows: u64) -> Reply<[SpaceUseView; 3]> {
    let buckets = metadata.bucket_space().await?;
    let old = metadata.noncurrent_bytes(&buckets, max_rows).await?;
    let old_bytes = BTreeMap::from_iter(old.by_bucket);
    let current = buckets.iter().map(|it| {
        let old_bytes = old_bytes.get(&it.name).copied().unwrap_or(0);
        (it.name.clone(), it.version_bytes.saturating_sub(old_bytes))
    });
    Ok([
        with_bound(OBJECTS.sum_shares(current), old.is_partial, Bound::AtMost),
        with_bound(
            OLD_VERSIONS.sum_shares(old_bytes),
            old.is_partial,
            Bound::AtLeast,
        ),
        OPEN_UPLOADS.sum_shares(buckets.into_iter().map(|it| (it.name, it.part_bytes))),
    ])
}

async fn regional_uses(admin: &Admin, max_rows: u64) -> Reply<[SpaceUseView; 4]> {
    let (points, loss_points, fallbacks, copies) = tokio::try_join!(
        admin.metadata.safe_points(),
        admin.metadata.loss_points(),
        admin.metadata.fallback_bytes(max_rows),
        admin.metadata.demand_usage(),
    )?;
    // Each point reports the total for its whole bucket, so keep one value per bucket.
    let mut by_bucket =
        BTreeMap::from_iter(points.into_iter().map(|it| (it.bucket, it.kept.bytes)));
    by_bucket.extend(loss_points.into_iter().map(|it| (it.bucket, it.kept_bytes)));
    let nodes = admin.nodes.iter().flat_map(|it| it.store.nodes());
    let spools = nodes.filter_map(|(_, view)| {
        let view = view.ok()?;
        Some((view.region.to_string(), view.spool?.bytes))
    });
    Ok([
        SAFE_POINTS.sum_shares(by_bucket),
        with_bound(
            FALLBACKS.sum_shares(fallbacks.by_bucket),
            fallbacks.is_partial,
            Bound::AtLeast,
        ),
        CACHED_COPIES.sum_shares(copies.iter().map(|it| (it.region.to_string(), it.bytes))),
        SPOOL.sum_shares(spools),
    ])
}

/// Divides the deleted data into the part that metadata backups keep, and the part that only awaits
/// deletion.
async fn deleted_data_uses(
    metadata: &Metadata,
    moved: OldCopies,
    max_rows: u64,
) -> Reply<[SpaceUseView; 3]> {
    let (totals, backups, restore_points, reconcile) = tokio::try_join!(
        metadata.totals_up_to(max_rows),
        metadata.backups(),
        metadata.restore_points(),
        metadata.reconcile_pending(),
    )?;
    let is_partial = totals.garbage_accuracy != Accuracy::Exact;
    let all_bytes = totals.garbage.bytes;
    let mut kind = BACKUPS;
    let held_bytes = if reconcile.is_some() {
        kind.to_free = UNCONFIRMED_RESTORE;
        all_bytes
    } else if !restore_points.is_empty() {
        kind.to_free = RESTORE_POINTS;
        all_bytes
    } else if is_partial {
        // There is too much garbage to count, and `bytes_held_by_backups` would read all of it.
        0
    } else {
        let held = metadata.bytes_held_by_backups(&backups).await?;
        held.into_iter().max().unwrap_or(0)
    };
    let may_hold_more = is_partial && (held_bytes > 0 || !backups.is_empty());
    let garbage = GARBAGE.with_bytes(all_bytes.saturating_sub(held_bytes));
    Ok([
        with_bound(kind.with_bytes(held_bytes), may_hold_more, Bound::AtLeast),
        with_bound(garbage, is_partial, Bound::AtLeast),
        with_bound(
            MOVED_FRAGMENTS.with_bytes(moved.bytes),
            moved.is_partial,
            Bound::AtLeast,
        ),
    ])
}

fn drives_by_region(admin: &Admin) -> BTreeMap<String, SpaceView> {
    let spaces = match &admin.nodes {
        Some(nodes) => {
            let views = nodes.store.nodes().into_iter().filter_map(|it| it.1.ok());
            views.map(|it| (it.region, it.space)).collect()
        }
        None => vec![(admin.facts.region.clone(), admin.space())],
    };
    let mut by_region = BTreeMap::new();
    for (region, space) in spaces {
        let sum = by_region.entry(region.to_string()).or_insert(SpaceView {
            capacity_bytes: 0,
            free_bytes: 0,
        });
        sum.capacity_bytes += space.capacity_bytes;
        sum.free_bytes += space.free_bytes;
    }
    by_region
}

fn with_bound(mut view: SpaceUseView, is_partial: bool, bound: Bound) -> SpaceUseView {
    view.bound = is_partial.then_some(bound);
    view
}

struct SpaceCategory {
    name: &'static str,
    title: &'static str,
    to_free: &'static str,
}

impl SpaceCategory {
    fn with_bytes(&self, bytes: u64) -> SpaceUseView {
        SpaceUseView {
            kind: self.name.to_owned(),
            title: self.title.to_owned(),
            bytes,
            bound: None,
            largest: None,
            to_free: self.to_free.to_owned(),
        }
    }

    fn not_counted(&self) -> SpaceUseView {
        with_bound(self.with_bytes(0), true, Bound::NotCounted)
    }

    /// Sums the bytes of each bucket or region, and notes the largest. A name may occur several
    /// times.
    fn sum_shares(&self, shares: impl IntoIterator<Item = (String, u64)>) -> SpaceUseView {
        let mut by_name = BTreeMap::<_, u64>::new();
        for (name, bytes) in shares.into_iter().filter(|it| it.1 > 0) {
            *by_name.entry(name).or_default() += bytes;
        }
        let mut view = self.with_bytes(by_name.values().sum());
        let largest = by_name.into_iter().max_by_key(|it| it.1);
        view.largest = largest.map(|(name, bytes)| LargestView { name, bytes });
        view
    }
}

const OBJECTS: SpaceCategory = SpaceCategory {
    name: "objects",
    title: "objects",
    to_free: "`aws s3 rm s3://BUCKET/KEY`, or a lifecycle rule. Versioning and snapshots keep a deleted object.",
};

const OLD_VERSIONS: SpaceCategory = SpaceCategory {
    name: "old-versions",
    title: "old versions",
    to_free: "`aws s3api delete-object --bucket BUCKET --key KEY --version-id ID`, or a lifecycle rule with \
              NoncurrentVersionExpiration.",
};

const OPEN_UPLOADS: SpaceCategory = SpaceCategory {
    name: "open-uploads",
    title: "open uploads",
    to_free: "`aws s3api abort-multipart-upload --bucket BUCKET --key KEY --upload-id ID`, or a lifecycle rule with \
              AbortIncompleteMultipartUpload.",
};

const SNAPSHOTS: SpaceCategory = SpaceCategory {
    name: "snapshots",
    title: "snapshots and forks",
    to_free: "`holdfast admin snapshot delete BUCKET NAME`, `holdfast admin history set BUCKET --window off` or \
              `holdfast admin fork delete NAME`, which also deletes the fork's own objects. Each needs --yes.",
};

const SAFE_POINTS: SpaceCategory = SpaceCategory {
    name: "safe-points",
    title: "snapshots: safe points",
    to_free: "It is freed when the regions catch up, or by `holdfast admin bucket safe-points BUCKET off`, after which the \
              loss of a region leaves no consistent state of the bucket. After such a loss, delete the snapshot loss-TIME once you \
              have recovered from it.",
};

const FALLBACKS: SpaceCategory = SpaceCategory {
    name: "fallbacks",
    title: "snapshots: fallbacks",
    to_free: "An overwritten version is freed when every region has the new one. `holdfast admin replication status` shows \
              the backlog.",
};

const CACHED_COPIES: SpaceCategory = SpaceCategory {
    name: "cached-copies",
    title: "regional cache: copies",
    to_free: "`holdfast admin policy update POLICY --no-copies-on-demand`, and for pinned ones \
              `holdfast pin release s3://BUCKET/PREFIX --region REGION`.",
};

const SPOOL: SpaceCategory = SpaceCategory {
    name: "spool",
    title: "regional cache: spool",
    to_free: "It is freed after an idle hour, and when a drive is nearly full.",
};

const BACKUPS: SpaceCategory = SpaceCategory {
    name: "metadata-backups",
    title: "kept for metadata backups",
    to_free: "`holdfast admin metadata backups forget ID`, after which that backup can't bring back deleted objects. \
              `holdfast admin metadata backups list` shows what each keeps.",
};

const RESTORE_POINTS: &str = "No space is freed while there is a restore point: \
                              `holdfast admin metadata restore-point release NAME` ends one.";

const UNCONFIRMED_RESTORE: &str = "No space is freed until you have checked the restored metadata: \
                                   `holdfast admin metadata reconcile`.";

const GARBAGE: SpaceCategory = SpaceCategory {
    name: "garbage",
    title: "garbage",
    to_free: "It is freed after the grace period, unless a metadata backup keeps it then. If it stays, look for the worker \
              sweep in `holdfast admin worker list`.",
};

const MOVED_FRAGMENTS: SpaceCategory = SpaceCategory {
    name: "moved-fragments",
    title: "garbage: moved fragments",
    to_free: "It is freed like garbage. If it stays, look for the worker repair in `holdfast admin worker list`.",
};

const ORPHANS: SpaceCategory = SpaceCategory {
    name: "orphans",
    title: "garbage: orphans",
    to_free: "Data that the metadata does not know. It is small, except after a restore of the metadata: then it holds all later \
              writes. It is freed when `holdfast admin metadata reconcile` is confirmed, the backup has expired, and a \
              quarantine of a week has ended.",
};

const MINIO_FILES: SpaceCategory = SpaceCategory {
    name: "minio-files",
    title: "MinIO's files",
    // The advice is filled in later, because it depends on the drives and the imports.
    to_free: "",
};
