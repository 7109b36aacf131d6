//! GetObjectAttributes: returns a version's attributes and, on request, a page of its parts.

use holdfast_metadata::model::{ObjectPart, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::PartNumber;
use holdfast_s3::op::{
    GetObjectAttributesInput, GetObjectAttributesOutput, ObjectAttribute, ObjectPartEntry,
    ObjectPartsPage,
};

use super::version::{MAX_LOOKUPS, kept_changing};
use crate::ops::encryption::check_key;
use crate::ops::error::{Target, corrupt};
use crate::ops::multipart::part::NoPartNumber;
use crate::ops::{Handler, convert};

impl Handler {
    pub(crate) async fn get_object_attributes(
        &self,
        input: &GetObjectAttributesInput,
    ) -> Result<GetObjectAttributesOutput, S3Error> {
        for _ in 0..MAX_LOOKUPS {
            let found = self
                .find(&input.bucket, &input.key, input.version_id.as_ref())
                .await?;
            let stored = &found.version.attributes;
            check_key(stored, input.customer_key.as_ref())?;
            let parts = match (
                input.wants(ObjectAttribute::ObjectParts),
                found.version.parts,
            ) {
                (true, Some(total)) => match self.parts_page(input, &found.version, total).await? {
                    Some(page) => Some(page),
                    // The version was deleted after the lookup.
                    None => continue,
                },
                _ => None,
            };
            let (etag, last_modified) = found.validators();
            return Ok(GetObjectAttributesOutput {
                version_id: found.shown_id()?,
                last_modified,
                etag,
                checksum: stored
                    .checksum
                    .as_ref()
                    .map(convert::object_checksum)
                    .transpose()?,
                storage_class: convert::storage_class(stored.storage_class.as_deref())?,
                object_len: found.version.size,
                parts,
            });
        }
        Err(kept_changing())
    }

    /// Returns a page of a version's parts, or `None` if its parts no longer exist.
    async fn parts_page(
        &self,
        input: &GetObjectAttributesInput,
        version: &Version,
        total: u32,
    ) -> Result<Option<ObjectPartsPage>, S3Error> {
        let target = Target::object(&input.bucket, &input.key, input.version_id.as_ref());
        // One extra entry shows whether another page follows. This also works for a page size of 0.
        let limit = input.max_parts as usize;
        let after = input.part_number_marker;
        let mut found = if version.is_at_source() {
            self.source()?
                .parts(self, version, after, limit + 1)
                .await?
        } else {
            let found = self
                .metadata
                .object_parts(version.uid, after, limit + 1)
                .await;
            found.map_err(|e| target.error(e))?
        };
        if found.is_empty() && !version.is_at_source() {
            // Either the marker is past the last part, or the version was deleted.
            let first = self.metadata.object_parts(version.uid, 0, 1).await;
            if first.map_err(|e| target.error(e))?.is_empty() {
                return Ok(None);
            }
        }
        let is_truncated = found.len() > limit;
        found.truncate(limit);
        let next = found
            .last()
            .filter(|_| is_truncated)
            .map(|last| last.part_number);
        Ok(Some(ObjectPartsPage {
            total,
            parts: found.iter().map(part_entry).collect::<Result<_, _>>()?,
            next_part_number_marker: next,
        }))
    }
}

fn part_entry(part: &ObjectPart) -> Result<ObjectPartEntry, S3Error> {
    Ok(ObjectPartEntry {
        part_number: PartNumber::new(part.part_number)
            .ok_or_else(|| corrupt(NoPartNumber(part.part_number)))?,
        size: part.size,
        checksum: part
            .checksum
            .as_ref()
            .map(convert::part_checksum)
            .transpose()?,
    })
}
