//! Records the first read of each top-level folder on each day, so that usage reports can show when
//! a folder was last read.
//!
//! Only reads of existing objects count, so clients can't invent folders. A read that exceeds the
//! limits on the number of folders or the length of a name is recorded under the name
//! [`UNRECORDED`]. Reports then say that the earlier last-read days in that bucket are uncertain.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

use holdfast_metadata::model::BucketId;
use holdfast_metadata::usage::{FolderRead, UNRECORDED};
use holdfast_model::usage::{MAX_FOLDERS, start_of_day, top_folder};
use holdfast_s3::op::OperationKind::{CopyObject, GetObject, GetObjects, UploadPartCopy};
use parking_lot::RwLock;

use crate::access::Object;
use crate::request::Request;

/// Maximum number of folders, over all buckets, that are recorded on one day. Also limits the
/// unsaved records.
const MAX_TOTAL: usize = 200_000;
const MAX_NAME_LEN: usize = 255;

#[derive(Debug, Default)]
pub(super) struct FolderReads {
    hasher: RandomState,
    table: RwLock<Table>,
}

#[derive(Debug, Default)]
struct Table {
    day_ms: u64,
    /// The reads that were recorded on this day, as hashes of the bucket, the folder and the day.
    recorded: HashSet<u64>,
    recorded_per_bucket: HashMap<BucketId, usize>,
    unsaved: Vec<FolderRead>,
}

/// Records a read of the object's folder if the request's operation reads content. Called once a
/// client has been granted access to an existing object.
pub(crate) fn record_read(request: &Request, object: Object<'_>) {
    if let Some(usage) = &request.usage
        && let GetObject | GetObjects | CopyObject | UploadPartCopy = request.facts.operation()
    {
        let (bucket, folder) = (object.bucket.bucket.id, top_folder(object.key));
        let day_ms = start_of_day(request.received.as_ms());
        usage.0.reads.record(bucket, folder, day_ms);
    }
}

impl FolderReads {
    pub(super) fn record(&self, bucket: BucketId, folder: &str, day_ms: u64) {
        let hash = self.hasher.hash_one((bucket, folder, day_ms));
        let table = self.table.read();
        if table.recorded.contains(&hash) {
            return;
        }
        let fits = folder == UNRECORDED || table.has_space_for(bucket, folder, day_ms);
        drop(table);
        if !fits {
            return self.record(bucket, UNRECORDED, day_ms);
        }
        let mut table = self.table.write();
        if table.day_ms != day_ms {
            (table.day_ms, table.recorded, table.recorded_per_bucket) =
                (day_ms, HashSet::new(), HashMap::new());
        }
        if table.recorded.insert(hash) {
            *table.recorded_per_bucket.entry(bucket).or_default() += 1;
            table.unsaved.push(FolderRead {
                bucket,
                folder: folder.to_owned(),
                day_ms,
            });
        }
    }

    /// Returns the unsaved reads, sorted so that a batch concerns few buckets.
    pub(super) fn take(&self) -> Vec<FolderRead> {
        let mut reads = std::mem::take(&mut self.table.write().unsaved);
        reads.sort_unstable();
        reads
    }
}

impl Table {
    fn has_space_for(&self, bucket: BucketId, folder: &str, day_ms: u64) -> bool {
        let in_bucket = self.recorded_per_bucket.get(&bucket).unwrap_or(&0);
        let is_day_full = self.recorded.len() >= MAX_TOTAL || *in_bucket >= MAX_FOLDERS;
        folder.len() <= MAX_NAME_LEN
            && self.unsaved.len() < MAX_TOTAL
            && !(is_day_full && day_ms == self.day_ms)
    }
}
