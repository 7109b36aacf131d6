//! The documents of snapshots and of the change feed.

use holdfast_model::change::{Change, ChangeEvent, ChangeKind};
use holdfast_model::history::point::Point;
use holdfast_model::history::snapshot::Snapshot;
use holdfast_model::timestamp::Timestamp;

use super::listing::NameEncoding;
use super::writer::XmlWriter;
use crate::encode::{fits_xml, token};
use crate::name::BucketName;
use crate::op::{
    CreateSnapshotOutput, Encoding, ListChangesInput, ListChangesOutput, ListSnapshotsInput,
    ListSnapshotsOutput,
};

/// The response to CreateSnapshot.
pub fn create_snapshot(output: &CreateSnapshotOutput) -> String {
    XmlWriter::document("Snapshot", |xml| {
        snapshot(xml, &output.bucket, &output.snapshot)
    })
}

/// The response to ListSnapshots.
pub fn list_snapshots(input: &ListSnapshotsInput, page: &ListSnapshotsOutput) -> String {
    XmlWriter::document("ListSnapshotsResult", |xml| {
        xml.leaf("Bucket", input.bucket.as_str());
        xml.boolean("IsTruncated", page.next.is_some());
        if let Some(next) = &page.next {
            xml.leaf("NextContinuationToken", &token(&next.0));
        }
        for entry in &page.snapshots {
            xml.element("Snapshot", |xml| snapshot(xml, &input.bucket, entry));
        }
    })
}

/// The response to ListChanges. As in a listing, all keys are URL-encoded if XML can't represent
/// one of them.
pub fn list_changes(input: &ListChangesInput, page: &ListChangesOutput) -> String {
    let fits = |it: &Change| fits_xml(&String::from_utf8_lossy(&it.key));
    let all_fit = page.changes.iter().all(fits);
    let names = NameEncoding(if all_fit {
        input.encoding
    } else {
        Encoding::Url
    });
    XmlWriter::document("ListChangesResult", |xml| {
        xml.leaf("Bucket", input.bucket.as_str());
        xml.leaf("NextCursor", &page.next.to_string());
        xml.boolean("IsTruncated", page.has_more);
        names.encoding_type(xml);
        for entry in &page.changes {
            xml.element("Change", |xml| change(xml, names, entry));
        }
    })
}

fn snapshot(xml: &mut XmlWriter, bucket: &BucketName, snapshot: &Snapshot) {
    xml.leaf("Name", snapshot.name.as_str());
    xml.leaf(
        "Alias",
        &Point::Snapshot(snapshot.name.clone()).alias(bucket.as_str()),
    );
    exact_time(xml, "Time", snapshot.taken_ms);
    if let Some(until_ms) = snapshot.locked_until_ms {
        exact_time(xml, "LockedUntil", until_ms);
    }
    for copy in &snapshot.copies {
        xml.element("Region", |xml| {
            xml.leaf("Name", copy.region.as_str());
            xml.boolean("IsComplete", copy.complete_ms.is_some());
        });
    }
}

fn change(xml: &mut XmlWriter, names: NameEncoding, change: &Change) {
    names.leaf(xml, "Key", &String::from_utf8_lossy(&change.key));
    xml.leaf("Event", event_name(change.event));
    xml.leaf("Kind", kind_name(change.kind));
    xml.leaf("VersionId", &change.version_id.0);
    if !change.etag.is_empty() {
        xml.number("Size", change.size);
        xml.quoted_leaf("ETag", &change.etag);
    }
    xml.leaf_if("StorageClass", change.storage_class.as_deref());
    exact_time(xml, "Time", change.at_ms);
    xml.number("Sequence", change.sequence);
}

fn exact_time(xml: &mut XmlWriter, element: &str, ms: u64) {
    xml.leaf(element, &Timestamp::from_ms(ms).iso8601_exact());
}

const fn kind_name(kind: ChangeKind) -> &'static str {
    match kind {
        ChangeKind::Put => "Put",
        ChangeKind::Marker => "DeleteMarker",
        ChangeKind::Delete => "Delete",
        ChangeKind::Update => "Update",
    }
}

/// Returns the `eventName` that a notification would have. Lock changes send no notification, so
/// their names are Holdfast's own.
const fn event_name(event: ChangeEvent) -> &'static str {
    match event {
        ChangeEvent::Put => "ObjectCreated:Put",
        ChangeEvent::Post => "ObjectCreated:Post",
        ChangeEvent::Copy => "ObjectCreated:Copy",
        ChangeEvent::Complete => "ObjectCreated:CompleteMultipartUpload",
        ChangeEvent::Delete => "ObjectRemoved:Delete",
        ChangeEvent::Marker => "ObjectRemoved:DeleteMarkerCreated",
        ChangeEvent::ExpireDelete => "LifecycleExpiration:Delete",
        ChangeEvent::ExpireMarker => "LifecycleExpiration:DeleteMarkerCreated",
        ChangeEvent::Transition => "LifecycleTransition",
        ChangeEvent::PutTags => "ObjectTagging:Put",
        ChangeEvent::DeleteTags => "ObjectTagging:Delete",
        ChangeEvent::PutRetention => "ObjectRetention:Put",
        ChangeEvent::PutLegalHold => "ObjectLegalHold:Put",
    }
}
