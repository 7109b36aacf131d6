//! Detects protections that an object's past states lack. A past state keeps the tags, encryption
//! and ACL that it had, so a protection added later does not cover it.
//!
//! A past state is the bucket as of a snapshot or an earlier time.

use holdfast_metadata::model::{Attributes, Bucket, Version};
use holdfast_metadata::snapshots::{Point, loses_encryption};
use holdfast_metadata::{Metadata, MetadataError};

/// Maximum number of a key's past states that `warning` examines. Each costs a query.
const MAX_STATES: usize = 100;

/// Returns the names of the attributes that may protect `later` but do not protect `earlier` in the
/// same way: `tags`, `encryption` and `ACL`.
pub fn lost_protection(earlier: &Attributes, later: &Attributes) -> Vec<&'static str> {
    let had_grants =
        (earlier.access.as_ref()).is_some_and(|it| it.acl.grants_to_others(it.owner.id));
    // Any difference in the tags counts, because a policy can also depend on the absence of a tag.
    let lost = [
        (earlier.tags != later.tags).then_some("tags"),
        loses_encryption(earlier, later).then_some("encryption"),
        (had_grants && earlier.access != later.access).then_some("ACL"),
    ];
    lost.into_iter().flatten().collect()
}

/// Returns a warning if the object at `point` lacks a protection of the current object. Without a
/// `point`, it examines up to `MAX_STATES` past states.
pub(super) async fn warning(
    metadata: &Metadata,
    (bucket, point): (&Bucket, Option<&Point>),
    key: &str,
) -> Result<Option<String>, MetadataError> {
    if !bucket.mode.has_history() {
        return Ok(None);
    }
    let keys = [key.as_bytes().to_vec()];
    let Some(current) = metadata.objects_at(bucket, None, &keys).await?.pop() else {
        return Ok(None);
    };
    let past = match point {
        Some(_) => metadata.objects_at(bucket, point, &keys).await?,
        None => metadata.past_objects(bucket, &keys[0], MAX_STATES).await?,
    };
    let lost_by = |it: &Version| lost_protection(&it.attributes, &current.attributes);
    let mut lost: Vec<_> = past.iter().flat_map(lost_by).collect();
    lost.sort_unstable();
    lost.dedup();
    Ok((!lost.is_empty()).then(|| {
        format!(
            "the bucket's history has this object without its current {}. Readers of snapshots get that state. To \
             keep them out, deny holdfast:ReadHistory on the key",
            lost.join(" and ")
        )
    }))
}
