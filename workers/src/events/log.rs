//! A webhook delivery's interface to the metadata: the change log (a row for each write and
//! delete), the notification rules, the delivery's cursor in the log, and its *dead letters*
//! (events that were set aside after repeated refusals).

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::events::{
    Backlog, ChangeConsumer, DeadLetter, DeadLetterRetry, LetterCount, Notifications, ObjectReader,
    RetryOutcome, TestMessage, Webhook,
};
use holdfast_metadata::identity::{Author, AuthoredKey, BucketContext};
use holdfast_metadata::links::RuleAuthor;
use holdfast_metadata::model::{
    Attributes, BucketId, Change, ChangeCursor, Version, VersionSelector,
};
use holdfast_metadata::{Metadata, MetadataError};
use parking_lot::Mutex;

/// The saved state from which a delivery starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SavedState {
    /// All changes up to this cursor are done.
    pub(super) cursor: ChangeCursor,
    /// The number of the webhook's dead letters.
    pub(super) letters: LetterCount,
}

/// The metadata, as one delivery sees it. A write that returns `Ok` is durable.
#[boxed]
pub(super) trait Log: Send + Sync + 'static {
    /// The webhook's name.
    fn webhook(&self) -> &str;

    /// The webhook's number.
    fn number(&self) -> u64;

    /// Returns whether this process certainly still holds the lease, and so is the only one that
    /// delivers to the webhook. Does not query the database. Nothing may be posted while this
    /// returns `false`.
    fn may_post(&self) -> bool;

    /// Reads the log after a cursor, without gaps. A key's rows are in the order of its changes.
    async fn changes(
        &self,
        after: ChangeCursor,
        limit: usize,
    ) -> Result<Vec<Change>, MetadataError>;

    /// Reads the rule set with this number.
    async fn rules(&self, number: u64) -> Result<Option<Arc<Notifications>>, MetadataError>;

    /// Returns a reason to withhold a change's event if an access policy denies the rule's author
    /// the right to list the object's key. Returns `None` unless the denial is certain.
    async fn denial(
        &self,
        author: &RuleAuthor,
        bucket_name: &str,
        change: &Change,
    ) -> Result<Option<String>, MetadataError>;

    /// Returns the attributes of a change's version, if that write still exists and the rule's author
    /// may read it. `page` is the result of the last `changes`.
    async fn attributes(
        &self,
        author: &RuleAuthor,
        bucket_name: &str,
        change: &Change,
        page: &[Change],
    ) -> Result<Option<Attributes>, MetadataError>;

    /// Saves the delivery's cursor: all changes up to `cursor` are done.
    async fn pass(&self, cursor: ChangeCursor) -> Result<(), MetadataError>;

    /// Stores a dead letter.
    async fn store_dead_letter(&self, letter: DeadLetter) -> Result<(), MetadataError>;

    /// Returns the first dead letter after a cursor whose retry an operator has requested.
    async fn next_requested_letter(
        &self,
        after: ChangeCursor,
    ) -> Result<Option<DeadLetterRetry>, MetadataError>;

    /// Records the result of retrying a dead letter.
    async fn record_retry_outcome(
        &self,
        request: DeadLetterRetry,
        outcome: RetryOutcome,
    ) -> Result<(), MetadataError>;

    /// Counts the dead letters.
    async fn letter_count(&self) -> Result<LetterCount, MetadataError>;

    /// Counts the changes after a cursor, up to `limit` rows.
    async fn backlog(&self, after: ChangeCursor, limit: usize) -> Result<Backlog, MetadataError>;

    /// Returns this consumer's state, or `None` if the webhook was deleted.
    async fn consumer(&self) -> Result<Option<ChangeConsumer>, MetadataError>;

    /// Returns the oldest pending test message.
    async fn message(&self) -> Result<Option<TestMessage>, MetadataError>;

    /// Deletes a test message that is done.
    async fn drop_message(&self, number: u64) -> Result<(), MetadataError>;
}

/// A webhook's view of the real metadata.
pub(super) struct MetadataLog {
    metadata: Metadata,
    webhook: String,
    number: u64,
    consumer: String,
    /// A cache of the access rights of the rules' authors. It is cleared for each page of changes,
    /// so that a new Deny applies to every later change.
    rights: Mutex<HashMap<(BucketId, RuleAuthor), Option<Rights>>>,
    /// The same for their rights to read objects.
    readers: Mutex<HashMap<(BucketId, RuleAuthor), Option<ObjectReader>>>,
    /// The current versions of the page's keys, read with one statement for each bucket.
    current: Mutex<HashMap<BucketId, HashMap<Vec<u8>, Version>>>,
}

/// A rule's author, and its bucket unless that has been deleted.
type Rights = (Author, Option<Arc<BucketContext>>);

impl MetadataLog {
    pub(super) fn new(metadata: Metadata, webhook: &Webhook) -> Self {
        Self {
            metadata,
            webhook: webhook.name.clone(),
            number: webhook.number,
            consumer: webhook.consumer(),
            rights: Mutex::default(),
            readers: Mutex::default(),
            current: Mutex::default(),
        }
    }

    /// Returns the version that a change wrote or updated, unless it was deleted or overwritten.
    async fn version_of(
        &self,
        change: &Change,
        page: &[Change],
    ) -> Result<Option<Version>, MetadataError> {
        let (bucket, key) = (change.bucket, change.key.as_slice());
        if !self.current.lock().contains_key(&bucket) {
            let in_bucket = page.iter().filter(|it| it.bucket == bucket);
            let mut keys = Vec::from_iter(in_bucket.map(|it| it.key.as_slice()));
            keys.sort_unstable();
            keys.dedup();
            let found = self.metadata.find_many(bucket, &keys, 0).await?.into_iter();
            let by_key = found.map(|(version, _)| (version.key.clone(), version));
            self.current.lock().insert(bucket, by_key.collect());
        }
        let current = self.current.lock()[&bucket].get(key).cloned();
        let version = match current {
            Some(it) if it.version_id == change.version_id => it,
            None if change.version_id.is_null() => return Ok(None),
            _ => {
                let exact = VersionSelector::Exact(change.version_id.clone());
                match self.metadata.version(bucket, key, &exact).await {
                    Err(MetadataError::NoSuchVersion) => return Ok(None),
                    found => found?,
                }
            }
        };
        // An overwrite of the null version has the same id, and a later sequence number.
        Ok(Some(version).filter(|it| it.sequence <= change.sequence && it.etag == change.etag))
    }

    async fn read_rights(
        &self,
        bucket: BucketId,
        author: &RuleAuthor,
        bucket_name: &str,
    ) -> Result<Option<Rights>, MetadataError> {
        let Some(author) = self.metadata.rule_author(bucket, author).await? else {
            return Ok(None);
        };
        let context = self.metadata.request_context(None, Some(bucket_name));
        Ok(Some((author, context.await?.bucket)))
    }

    /// Returns the state from which the delivery starts, or `None` if the webhook was deleted.
    pub(super) async fn begin(&self) -> Result<Option<SavedState>, MetadataError> {
        let Some(consumer) = self.consumer().await? else {
            return Ok(None);
        };
        Ok(Some(SavedState {
            cursor: consumer.cursor,
            letters: self.metadata.dead_letter_count(&self.consumer).await?,
        }))
    }
}

#[boxed]
impl Log for MetadataLog {
    fn webhook(&self) -> &str {
        &self.webhook
    }

    fn number(&self) -> u64 {
        self.number
    }

    fn may_post(&self) -> bool {
        self.metadata.may_act()
    }

    async fn changes(
        &self,
        after: ChangeCursor,
        limit: usize,
    ) -> Result<Vec<Change>, MetadataError> {
        self.rights.lock().clear();
        self.readers.lock().clear();
        self.current.lock().clear();
        self.metadata.changes(after, limit).await
    }

    async fn denial(
        &self,
        author: &RuleAuthor,
        bucket_name: &str,
        change: &Change,
    ) -> Result<Option<String>, MetadataError> {
        if *author == RuleAuthor::Account {
            return Ok(None);
        }
        let id = (change.bucket, author.clone());
        if !self.rights.lock().contains_key(&id) {
            let rights = self.read_rights(change.bucket, author, bucket_name).await?;
            self.rights.lock().insert(id.clone(), rights);
        }
        let rights = self.rights.lock();
        Ok(rights[&id].as_ref().and_then(|(author, bucket)| {
            let key = AuthoredKey {
                author,
                key: &String::from_utf8_lossy(&change.key),
                tags: None,
            };
            key.listing_denial(bucket_name, bucket.as_deref())
        }))
    }

    async fn attributes(
        &self,
        author: &RuleAuthor,
        bucket_name: &str,
        change: &Change,
        page: &[Change],
    ) -> Result<Option<Attributes>, MetadataError> {
        let id = (change.bucket, author.clone());
        if !self.readers.lock().contains_key(&id) {
            let reader = self
                .metadata
                .object_reader(change.bucket, bucket_name, author)
                .await?;
            self.readers.lock().insert(id.clone(), reader);
        }
        let version = self.version_of(change, page).await?;
        let readers = self.readers.lock();
        let may_read = |it: &Version| {
            readers[&id]
                .as_ref()
                .is_some_and(|reader| reader.may_read(it))
        };
        Ok(version.filter(may_read).map(|it| it.attributes))
    }

    async fn rules(&self, number: u64) -> Result<Option<Arc<Notifications>>, MetadataError> {
        let found = self.metadata.numbered_notifications(number).await?;
        Ok(found.map(Arc::new))
    }

    async fn pass(&self, cursor: ChangeCursor) -> Result<(), MetadataError> {
        self.metadata.advance_consumer(&self.consumer, cursor).await
    }

    async fn store_dead_letter(&self, letter: DeadLetter) -> Result<(), MetadataError> {
        self.metadata.put_dead_letter(letter).await
    }

    async fn next_requested_letter(
        &self,
        after: ChangeCursor,
    ) -> Result<Option<DeadLetterRetry>, MetadataError> {
        self.metadata
            .next_dead_letter_to_retry(&self.consumer, after)
            .await
    }

    async fn record_retry_outcome(
        &self,
        request: DeadLetterRetry,
        outcome: RetryOutcome,
    ) -> Result<(), MetadataError> {
        self.metadata
            .record_dead_letter_retry(&self.consumer, request, outcome)
            .await
    }

    async fn letter_count(&self) -> Result<LetterCount, MetadataError> {
        self.metadata.dead_letter_count(&self.consumer).await
    }

    async fn backlog(&self, after: ChangeCursor, limit: usize) -> Result<Backlog, MetadataError> {
        self.metadata.change_backlog(after, limit).await
    }

    async fn consumer(&self) -> Result<Option<ChangeConsumer>, MetadataError> {
        self.metadata.change_consumer(&self.consumer).await
    }

    async fn message(&self) -> Result<Option<TestMessage>, MetadataError> {
        let found = self.metadata.webhook_messages(&self.consumer, 1).await?;
        Ok(found.into_iter().next())
    }

    async fn drop_message(&self, number: u64) -> Result<(), MetadataError> {
        self.metadata
            .drop_webhook_message(&self.consumer, number)
            .await
    }
}
