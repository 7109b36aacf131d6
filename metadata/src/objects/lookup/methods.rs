//! Looking up many objects at once.

use holdfast_macros::boxed;

use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::model::{BucketId, LocatedSlice, Version};
use crate::objects::lookup::many;
use crate::objects::methods::unpack_slice;

/// Many objects at once.
impl Metadata {
    /// Returns the current objects of up to 1000 keys, in no particular order, using one statement.
    /// An object is returned with the location of its bytes if they are a single slice (a range of
    /// one blob) that is stored in this region and is at most `max_len` bytes long.
    #[boxed]
    pub async fn find_many(
        &self,
        bucket: BucketId,
        keys: &[&[u8]],
        max_len: u64,
    ) -> Result<Vec<(Version, Option<LocatedSlice>)>> {
        let region = &self.inner.region;
        let packed = run_query!(
            self.reader,
            many::lookup_many(bucket, keys, max_len, region)
        )?;
        let slices: Vec<Option<LocatedSlice>> = self
            .named(|numbers| {
                let slices = packed.iter().map(|(_, slice)| slice.as_ref());
                slices
                    .map(|slice| slice.map(|it| unpack_slice(numbers, it)).transpose())
                    .collect()
            })
            .await?;
        let versions = packed.into_iter().map(|(version, _)| version);
        Ok(versions.zip(slices).collect())
    }
}
