//! Small objects of GetObjects: their stored bytes (*blobs*) are read together, then decrypted and
//! verified as GetObject does.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_erasure::Blobs;
use holdfast_metadata::model::{LocatedSlice, Version};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::op::BufferedObject;
use holdfast_sealing::Open;
use holdfast_types::BlobLocation;

use crate::ops::Handler;
use crate::ops::get::verify::verify_whole_object;

/// A range of an object that lies in one small blob.
pub(super) struct SmallRead {
    row: Arc<(Version, Option<LocatedSlice>)>,
    range: Range<u64>,
}

impl SmallRead {
    /// Returns `None` unless the object is small and the range is not empty.
    pub(super) fn new(
        row: &Arc<(Version, Option<LocatedSlice>)>,
        range: Range<u64>,
    ) -> Option<Self> {
        let is_small = Blobs::is_small(&row.1.as_ref()?.blob) && !range.is_empty();
        is_small.then(|| Self {
            row: Arc::clone(row),
            range,
        })
    }

    pub(super) fn location(&self) -> &BlobLocation {
        &self.slice().blob
    }

    fn slice(&self) -> &LocatedSlice {
        self.row.1.as_ref().expect("`new` has checked it")
    }
}

impl Handler {
    /// Reads the objects, in order. `None` means that GetObject must read the object or report its
    /// error.
    pub(super) async fn read_small(&self, reads: &[&SmallRead]) -> Vec<Option<BufferedObject>> {
        // Register as a running read, because background repair slows down while clients read.
        let _in_progress = self.blobs.readers().begin();
        let locations: Vec<_> = reads.iter().map(|read| read.location()).collect();
        let blobs = self.blobs.get_small(&locations).await;
        let mut objects = Vec::with_capacity(reads.len());
        for (read, blob) in reads.iter().zip(blobs) {
            objects.push(match blob {
                Some(blob) => self.content_of(read, &blob).await,
                None => None,
            });
        }
        objects
    }

    async fn content_of(&self, read: &SmallRead, blob: &Bytes) -> Option<BufferedObject> {
        let (version, slice) = (&read.row.0, read.slice());
        let range = slice.blob_offset + read.range.start..slice.blob_offset + read.range.end;
        let slice_of_blob = |range: Range<u64>| {
            let is_within = range.end <= blob.len() as u64;
            is_within.then(|| blob.slice(range.start as usize..range.end as usize))
        };
        let mut bytes = match &slice.seal {
            None => vec![slice_of_blob(range)?],
            Some(seal) => {
                let key = self.unseal(slice.blob.blob, seal, None).ok()?;
                let read_ciphertext = |range| stream::iter(slice_of_blob(range).map(Ok::<_, !>));
                let open = Open::range(&key, seal.content_len, &range, read_ciphertext)?;
                open.try_collect().await.ok()?
            }
        };
        let len = read.range.end - read.range.start;
        if len == version.size {
            let body = stream::iter(bytes).map(Ok).boxed();
            // The name for the error message is empty, because this error is discarded. GetObject
            // then reads the object again, and reports the failure with its name.
            let verified = verify_whole_object(version, String::new(), body)
                .await
                .ok()?;
            bytes = verified.try_collect().await.ok()?;
        }
        self.metrics.bytes_out.inc_by(len);
        Some(BufferedObject {
            last_modified: Timestamp::from_ms(version.last_modified_ms),
            bytes,
        })
    }
}
