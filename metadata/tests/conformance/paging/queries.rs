//! Every paged query, with its allowed rows per entry: one for each joined table, plus some slack.

use holdfast_identity::AccountId;
use holdfast_metadata::buckets::lifecycle::DueLifecycle;
use holdfast_metadata::events::{DeadLetter, LogBounds};
use holdfast_metadata::identity::{AccountRecord, IamUser};
use holdfast_metadata::model::{
    Bucket, Change, ChangeCursor, Debt, Garbage, ListEntry, NamedRateLimit, ObjectPart, Part,
    WrappedRow,
};
use holdfast_metadata::placement::index::{MemberWalk, SetFilter, SetWalk};
use holdfast_metadata::placement::reencode::VisitedBlob;
use holdfast_metadata::placement::walk::PlacementWalk;
use holdfast_metadata::regions::copying::{CopyPageRequest, QueuedCopy};
use holdfast_metadata::regions::{CopyPriority, PendingVersion};
use holdfast_metadata::repair::Stray;
use holdfast_metadata::repair::audit::{BlobAudit, UsageAudit, VersionAudit};
use holdfast_metadata::{Metadata, UploadEntry};
use holdfast_types::{BlobLocation, Region};
use uuid::Uuid;

use super::{Meter, PAGE, ROWS};
use crate::world::{query, region};

/// The first id of a kind in `fill.sql`.
const fn first_id(kind: u128) -> Uuid {
    Uuid::from_u128((kind << 120) | 1)
}

pub(super) async fn listings(meter: &mut Meter, [wide, deep]: &[Bucket; 2]) {
    for (name, bucket, with_versions) in [
        ("objects", wide, false),
        ("versions", wide, true),
        ("versions of one key", deep, true),
    ] {
        let page = async |metadata: &Metadata, last: Option<&ListEntry>| {
            let mut query = query(bucket, PAGE);
            if let Some(ListEntry::Version(last)) = last {
                query.after = Some(last.key.clone());
                query.after_version = with_versions.then(|| last.version_id.clone());
            }
            match with_versions {
                true => metadata.list_versions(&query).await.unwrap().entries,
                false => metadata.list_objects(&query).await.unwrap().entries,
            }
        };
        meter.pages(name, 5, page).await;
    }
    let page = async |metadata: &Metadata, last: Option<&UploadEntry>| {
        let after = match last {
            Some(UploadEntry::Upload(last)) => Some((last.key.as_slice(), Some(last.id))),
            _ => None,
        };
        metadata
            .list_uploads(wide.id, b"", None, after, PAGE)
            .await
            .unwrap()
            .entries
    };
    meter.pages("uploads", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&ListEntry>| {
        let mut query = query(deep, PAGE);
        query.delimiter = Some(b"/".to_vec());
        if let Some(ListEntry::Version(last)) = last {
            query.after = Some(last.key.clone());
            query.after_version = Some(last.version_id.clone());
        }
        metadata.list_versions(&query).await.unwrap().entries
    };
    meter.pages("versions with a delimiter", 5, page).await;
    // This query descends the index for each entry, which `pages` would mistake for skipped
    // entries.
    let mut folders = query(wide, 1000);
    folders.delimiter = Some(b"!".to_vec());
    let list = async |metadata: &Metadata| metadata.list_objects(&folders).await.unwrap();
    let (page, rows) = meter.measure(list).await;
    assert_eq!(page.entries.len(), 1000);
    assert!(rows < 2000, "objects with a delimiter: {rows} rows");
    let page = async |metadata: &Metadata, last: Option<&Part>| {
        let after = last.map_or(0, |it| it.part_number);
        metadata.parts(first_id(20), after, PAGE).await.unwrap()
    };
    meter.pages("parts of an upload", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&ObjectPart>| {
        let after = last.map_or(0, |it| it.part_number);
        metadata
            .object_parts(first_id(11), after, PAGE)
            .await
            .unwrap()
    };
    meter.pages("parts of an object", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&Bucket>| {
        let after = last.map(|it| it.name.as_str());
        metadata.buckets("", after, PAGE).await.unwrap()
    };
    meter.pages("buckets", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&Bucket>| {
        let after = last.map(|it| it.name.as_str());
        metadata
            .buckets_of(AccountId::FIRST, "", after, PAGE)
            .await
            .unwrap()
    };
    meter.pages("buckets of an account", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&Change>| {
        let after = last.map_or_else(ChangeCursor::default, |it| it.cursor);
        metadata.changes(after, PAGE).await.unwrap()
    };
    meter.pages("changes", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&DeadLetter>| {
        let after = last.map_or_else(ChangeCursor::default, |it| it.cursor);
        metadata
            .dead_letters_after("hook", after, PAGE)
            .await
            .unwrap()
    };
    meter.pages("dead letters", 5, page).await;
    let step = async |metadata: &Metadata| metadata.dead_letters("hook", PAGE).await.unwrap().len();
    meter.steps("newest dead letters", 5, step).await;
    let step =
        async |metadata: &Metadata| metadata.webhook_messages("hook", PAGE).await.unwrap().len();
    meter.steps("test messages", 5, step).await;
}

pub(super) async fn maintenance(meter: &mut Meter, buckets: &[Bucket; 2]) {
    let index = async |metadata: &Metadata| {
        while metadata.update_placement_index().await.unwrap() {}
        3 * ROWS
    };
    meter.walk("placement index", 15, index).await;
    let members = async |metadata: &Metadata| {
        let (mut walk, mut count) = (MemberWalk::default(), 0);
        let sets = metadata
            .next_sets(&mut SetWalk::new(SetFilter::Damaged))
            .await;
        sets.unwrap().into_iter().for_each(|set| walk.push(set, 0));
        while !walk.is_empty() {
            count += metadata.next_members(&mut walk, PAGE).await.unwrap().len();
        }
        count
    };
    meter.walk("members of damaged sets", 6, members).await;
    let mut placements = PlacementWalk::from_start();
    let walk = async |metadata: &Metadata| {
        let mut count = 0;
        while let Some(page) = metadata.next_placements(&placements, PAGE).await.unwrap() {
            placements.pass(&page);
            count += page.placed.len();
        }
        count
    };
    meter.walk("placements", 10, walk).await;
    let page = async |metadata: &Metadata, last: Option<&BlobLocation>| {
        let after = last.map(|it| it.blob);
        metadata.placements_page(after, PAGE).await.unwrap()
    };
    meter.pages("a page of placements", 10, page).await;
    let page =
        async |metadata: &Metadata, last: Option<&Debt>| metadata.debts(last, PAGE).await.unwrap();
    meter.pages("debts", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&Garbage>| {
        metadata.due_garbage(last, PAGE).await.unwrap()
    };
    meter.pages("garbage", 10, page).await;
    let drive = meter.world.drives[0];
    let page = async |metadata: &Metadata, last: Option<&Stray>| {
        metadata.due_strays(drive, last, PAGE).await.unwrap()
    };
    meter.pages("strays", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&DueLifecycle>| {
        metadata.due_versions(last, PAGE).await.unwrap()
    };
    meter.pages("due versions", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&DueLifecycle>| {
        metadata.due_uploads(last, PAGE).await.unwrap()
    };
    meter.pages("due uploads", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&WrappedRow>| {
        let after = last.map(|it| it.blob);
        metadata.wrapped_by("master", after, PAGE).await.unwrap()
    };
    meter.pages("rewrap", 5, page).await;
    for bucket in buckets {
        let page = async |metadata: &Metadata, last: Option<&VisitedBlob>| {
            let after = last.map(|it| &it.cursor);
            metadata
                .visited_blobs(bucket.id, b"", after, PAGE)
                .await
                .unwrap()
        };
        meter
            .pages(&format!("re-encode of {}", bucket.name), 15, page)
            .await;
    }
    let step = async |metadata: &Metadata| metadata.due_layout_checks(PAGE).await.unwrap().len();
    meter.steps("layout checks", 10, step).await;
    let step = async |metadata: &Metadata| metadata.due_samples(PAGE).await.unwrap().len();
    meter.steps("samples", 10, step).await;
}

pub(super) async fn regions(meter: &mut Meter, [wide, _]: &[Bucket; 2]) {
    let west = Region::parse("west").unwrap();
    let page = async |metadata: &Metadata, last: Option<&PendingVersion>| {
        let after = last.map(|it| &it.place);
        metadata.pending_versions(&west, after, PAGE).await.unwrap()
    };
    meter.pages("pending versions", 15, page).await;
    let page = async |metadata: &Metadata, last: Option<&PendingVersion>| {
        let after = last.map(|it| &it.place);
        metadata.lost_versions(after, PAGE).await.unwrap()
    };
    // A new connection plans its first five pages for their values, and near the end of the table then sorts all that is
    // left. With one connection, the count does not depend on when a second one opens.
    let connections = std::mem::replace(&mut meter.connections, 1);
    meter.pages("lost versions", 15, page).await;
    meter.connections = connections;
    let step = async |metadata: &Metadata| {
        metadata
            .coldest_copies("standard", PAGE)
            .await
            .unwrap()
            .len()
    };
    meter.steps("coldest copies on demand", 15, step).await;
    meter.region = west;
    let page = async |metadata: &Metadata, last: Option<&QueuedCopy>| {
        let page = CopyPageRequest {
            list: (wide.id, CopyPriority::Written),
            after: last.map(QueuedCopy::cursor),
        };
        metadata.owed_copies(&[page], PAGE).await.unwrap().remove(0)
    };
    meter.pages("copy queue", 25, page).await;
    meter.region = region();
}

pub(super) async fn audits(meter: &mut Meter, [wide, deep]: &[Bucket; 2]) {
    let page = async |metadata: &Metadata, last: Option<&VersionAudit>| {
        let after = last.map(|it| &it.at);
        metadata.audit_versions(after, PAGE).await.unwrap()
    };
    meter.pages("audit of versions", 18, page).await;
    let page = async |metadata: &Metadata, last: Option<&BlobAudit>| {
        let after = last.map(|it| it.blob);
        metadata.audit_blobs(after, PAGE).await.unwrap().blobs
    };
    meter.pages("audit of blobs", 10, page).await;
    let walk = async |metadata: &Metadata| {
        let mut after = None;
        while let (_, Some(next)) = metadata.audit_ownerless_slices(after, PAGE).await.unwrap() {
            after = Some(next);
        }
        assert!(after.is_some());
        3 * ROWS
    };
    meter.walk("audit of slices", 10, walk).await;
    let walk = async |metadata: &Metadata| {
        let mut after = None;
        while let (_, Some(next)) = metadata.audit_ownerless_parts(after, PAGE).await.unwrap() {
            after = Some(next);
        }
        assert!(after.is_some());
        ROWS
    };
    meter.walk("audit of parts of objects", 10, walk).await;
    let walk = async |metadata: &Metadata| {
        let mut after = None;
        while let (_, Some(next)) = metadata.audit_bad_parts(after, PAGE).await.unwrap() {
            after = Some(next);
        }
        assert!(after.is_some());
        ROWS
    };
    meter.walk("audit of parts of uploads", 10, walk).await;
    let page = async |metadata: &Metadata, last: Option<&UsageAudit>| {
        let after = last.map_or(deep.id, |it| it.bucket);
        metadata.audit_usage(after, PAGE).await.unwrap()
    };
    meter.pages("audit of usage", 10, page).await;
    let walk = async |metadata: &Metadata| {
        let (mut versions, mut next) = (0, Some(Vec::new()));
        while let Some(after) = next {
            let page = metadata
                .audit_usage_page(wide.id, &after, PAGE)
                .await
                .unwrap();
            (versions, next) = (versions + page.versions, page.next);
        }
        assert_eq!(usize::try_from(versions), Ok(ROWS));
        ROWS
    };
    meter.walk("audit of a large bucket", 5, walk).await;
    let walk = async |metadata: &Metadata| {
        let (mut rows, mut next) = (0, Some(0));
        while let Some(after) = next {
            let page = metadata.audit_changes(after, PAGE).await.unwrap();
            (rows, next) = (rows + page.rows, page.next);
        }
        count(rows)
    };
    meter.walk("audit of changes", 10, walk).await;
}

pub(super) async fn identities(meter: &mut Meter) {
    let page = async |metadata: &Metadata, last: Option<&AccountRecord>| {
        let after = last.map(|it| it.name.as_str());
        metadata.accounts(after, PAGE).await.unwrap()
    };
    meter.pages("accounts", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&IamUser>| {
        let after = last.map(|it| it.name.as_str());
        metadata
            .iam_list::<IamUser>(AccountId::FIRST, "/", after, PAGE)
            .await
            .unwrap()
    };
    meter.pages("users", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&IamUser>| {
        let after = last.map(|it| it.name.as_str());
        metadata
            .policy_holders::<IamUser>(AccountId::FIRST, "arn", after, PAGE)
            .await
            .unwrap()
    };
    meter.pages("holders of a policy", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&IamUser>| {
        let after = last.map(|it| it.name.as_str());
        metadata.group_members("group", after, PAGE).await.unwrap()
    };
    meter.pages("members of a group", 5, page).await;
    let page = async |metadata: &Metadata, last: Option<&NamedRateLimit>| {
        let after = last.map(|it| (it.of, it.name.as_str()));
        metadata.rate_limits(after, PAGE).await.unwrap()
    };
    meter.pages("rate limits", 5, page).await;
}

/// Measures the paged commands, which change the tables.
pub(super) async fn commands(meter: &mut Meter) {
    let walk = async |metadata: &Metadata| {
        while metadata.walk_lifecycle(PAGE).await.unwrap().is_some() {}
        3 * ROWS
    };
    meter.walk("lifecycle backfill", 15, walk).await;
    meter.region = Region::parse("west").unwrap();
    let step = async |metadata: &Metadata| {
        metadata
            .continue_backfill(PAGE)
            .await
            .unwrap()
            .map_or(0, |_| PAGE)
    };
    meter.steps("region backfill", 15, step).await;
    meter.region = region();
    let step =
        async |metadata: &Metadata| count(metadata.reclaim_heads(PAGE).await.unwrap().examined);
    meter.steps("backfill of deleted keys", 5, step).await;
    let bounds = LogBounds { age_ms: 1, rows: 1 };
    let step = async |metadata: &Metadata| {
        count(metadata.trim_changes(bounds, PAGE).await.unwrap().passed)
    };
    meter.steps("trimming changes", 10, step).await;
    let step = async |metadata: &Metadata| count(metadata.expire_outcomes(PAGE).await.unwrap());
    meter.steps("expiring outcomes", 10, step).await;
    let step = async |metadata: &Metadata| count(metadata.fold_usage(PAGE).await.unwrap());
    meter.steps("folding usage", 10, step).await;
}

fn count(entries: u64) -> usize {
    entries.try_into().unwrap()
}
