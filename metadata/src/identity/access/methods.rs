//! Loads the *context* of a request (the caller with its policies, and the bucket with its
//! settings), and changes the access settings of buckets and objects.

use std::sync::Arc;

use holdfast_identity::Identity;
use holdfast_macros::boxed;

use crate::engine::sqlite::settings_cache::{Miss, SettingsCache};
use crate::error::Result;
use crate::handle::{Metadata, run_query};
use crate::identity::context::query;
use crate::identity::{
    Author, BucketContext, Caller, Context, Generation, SetObjectAcl, rule_authors,
};
use crate::links::RuleAuthor;
use crate::model::BucketId;

/// Access.
impl Metadata {
    /// Reads the result of [`Metadata::request_context`] from the database, or from SQLite's
    /// settings cache.
    pub(crate) async fn load_context(
        &self,
        access_key: Option<&str>,
        bucket: Option<&str>,
    ) -> Result<Context> {
        let cache = self.inner.engine.settings_cache();
        let miss = match cache.map(|cache| cached_context(cache, access_key, bucket)) {
            Some(Ok(context)) => return Ok(context.without_expired(self.now_ms())),
            Some(Err(miss)) => miss,
            None => None,
        };
        let (parsed, secrets) = (&self.inner.parsed_policies, &self.inner.secrets);
        let context = run_query!(
            self.reader(Lookup),
            query::context(access_key, bucket, parsed, secrets)
        )?;
        if let (Some(cache), Some(miss)) = (cache, miss) {
            if let (Some(name), Some(caller)) = (access_key, &context.caller) {
                cache.insert(&miss, name, &(context.generation, Arc::clone(caller)));
            }
            if let (Some(name), Some(bucket)) = (bucket, &context.bucket) {
                cache.insert(&miss, name, &(context.generation, Arc::clone(bucket)));
            }
        }
        Ok(context.without_expired(self.now_ms()))
    }

    /// Returns the rights of the user with this id, as an unrestricted key of that user would have
    /// them. The key id is empty.
    #[boxed]
    pub async fn user_identity(&self, user_id: &str) -> Result<Option<Identity>> {
        let parsed = &self.inner.parsed_policies;
        run_query!(self.reader(Lookup), query::user_identity(user_id, parsed))
    }

    /// Returns the principal that saved a replication or notification rule of `bucket`, with its
    /// current policies. If it has no policies any more, or was deleted, its former Deny statements
    /// are used. Returns `None` if the account itself saved the rule, or if an older release
    /// deleted the author without keeping those statements.
    #[boxed]
    pub async fn rule_author(
        &self,
        bucket: BucketId,
        author: &RuleAuthor,
    ) -> Result<Option<Author>> {
        let parsed = &self.inner.parsed_policies;
        let identity = run_query!(
            self.reader(Lookup),
            rule_authors::identity(Some(bucket), author, parsed)
        )?;
        Ok(identity.map(Author::from))
    }

    /// Replaces a version's ACL.
    ///
    /// # Errors
    /// `NoSuchBucket`; `NoSuchKey` or `NoSuchVersion`, also for a delete marker; `SourceChanged` if
    /// it is not the expected version; `Refused`.
    #[boxed]
    pub async fn set_object_acl(&self, set: SetObjectAcl) -> Result<()> {
        self.run(set).await
    }
}

/// Returns the context if its caller and its bucket are both cached, and were read from the same
/// state of the metadata (the same `Generation`).
fn cached_context(
    cache: &SettingsCache,
    access_key: Option<&str>,
    bucket: Option<&str>,
) -> Result<Context, Option<Miss>> {
    let caller: Option<(Generation, Arc<Caller>)> =
        access_key.map(|name| cache.get(name)).transpose()?;
    let bucket: Option<(Generation, Arc<BucketContext>)> =
        bucket.map(|name| cache.get(name)).transpose()?;
    let ((caller_generation, caller), (bucket_generation, bucket)) =
        (caller.unzip(), bucket.unzip());
    let generation = caller_generation.or(bucket_generation);
    let generation =
        generation.filter(|generation| bucket_generation.is_none_or(|other| other == *generation));
    Ok(Context {
        key_has_expired: false,
        generation: generation.ok_or(None)?,
        caller,
        bucket,
    })
}
