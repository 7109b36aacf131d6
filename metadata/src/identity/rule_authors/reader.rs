//! Decides whether an event may carry an object's metadata: only if the rule's author could read
//! that object now.
//!
//! Unlike the announcement of a key, this needs an Allow. A condition that depends on a request, such
//! as its address, counts against the author, and a deleted author may read nothing.

use std::sync::Arc;

use holdfast_identity::{Identity, ObjectAccess, Query, arn, evaluate};
use holdfast_macros::boxed;

use super::{Author, AuthoredKey, KnownConditions, identity};
use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::identity::BucketContext;
use crate::links::RuleAuthor;
use crate::model::{BucketId, Encryption, Version};

/// A rule's author with its current rights, in one bucket.
pub struct ObjectReader {
    author: Author,
    bucket: Arc<BucketContext>,
}

impl ObjectReader {
    /// Whether a HeadObject of the author would succeed. With SSE-C it would need the customer's key.
    pub fn may_read(&self, version: &Version) -> bool {
        let (attributes, access) = (&version.attributes, &self.bucket.access);
        let key = String::from_utf8_lossy(&version.key);
        let action = match version.is_current {
            true => "s3:GetObject",
            false => "s3:GetObjectVersion",
        };
        let authored = AuthoredKey {
            author: &self.author,
            key: &key,
            tags: Some(&attributes.tags),
        };
        let conditions = KnownConditions {
            of: &authored,
            action,
            bucket: Some(&*self.bucket),
        };
        let private = || ObjectAccess::private(access.owner.clone());
        let object = attributes.access.clone().unwrap_or_else(private);
        let resource = arn::object(&self.bucket.bucket.name, &key);
        let query = Query {
            principal: &self.author.0,
            action,
            resource: &resource,
            bucket: Some(access),
            object: Some(&object),
            conditions: &conditions,
        };
        !matches!(attributes.encryption, Some(Encryption::CustomerKey { .. }))
            && evaluate(&query).is_allowed()
    }
}

impl Metadata {
    /// Returns `None` if the author or the bucket has been deleted.
    #[boxed]
    pub async fn object_reader(
        &self,
        bucket: BucketId,
        bucket_name: &str,
        author: &RuleAuthor,
    ) -> Result<Option<ObjectReader>> {
        let context = self.request_context(None, Some(bucket_name)).await?;
        let Some(bucket) = context.bucket.filter(|it| it.bucket.id == bucket) else {
            return Ok(None);
        };
        let parsed = &self.inner.parsed_policies;
        let current = match author {
            RuleAuthor::Account => Some(Identity::root(bucket.access.owner.clone(), "")),
            _ => run_query!(self.reader(Lookup), identity(None, author, parsed))?,
        };
        Ok(current.map(|it| ObjectReader {
            author: it.into(),
            bucket,
        }))
    }
}
