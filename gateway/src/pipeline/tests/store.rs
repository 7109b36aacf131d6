//! A test store that records its operations and holds one object at a time.

use std::io;
use std::sync::{Arc, Mutex};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_identity::{
    AccessPolicy, Account, AccountId, BucketAccess, Identity, KeyLimit, KeyPolicy, PolicyKind,
    PublicAccessBlock,
};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{BucketContext, Caller, Context};
use holdfast_metadata::model::{Bucket, BucketId, Versioning};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketInput, CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CorsConfiguration,
    DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeleteResult, ETag,
    GetBucketLocationInput, GetBucketLocationOutput, GetObjectInput, GetObjectOutput,
    HeadObjectInput, HeadObjectOutput, LifecycleConfiguration, ObjectBody, ObjectChecksum,
    ObjectHead, ObjectLock, ObjectLockConfiguration, ObjectLockInput, Operation,
    PutBucketCorsInput, PutBucketLifecycleInput, PutBucketNotificationConfigurationInput,
    PutObjectInput, PutObjectLegalHoldInput, PutObjectLockConfigurationInput, PutObjectOutput,
    PutObjectRetentionInput, Select, StorageClass,
};

use super::{ACCESS_KEY, OTHER_KEY, SECRET, keys};
use crate::pipeline::service::{RequestContext, S3Service};

/// The only bucket for which `has_bucket` returns true.
pub(super) const THERE: &str = "photos";

/// The only bucket for which no context is loaded.
pub(super) const MISSING: &str = "missing";

fn caller(key: &str) -> Option<Arc<Caller>> {
    let limit = match key {
        ACCESS_KEY | OTHER_KEY => None,
        keys::READER => Some(KeyPolicy::new(true, &[] as &[&str])),
        keys::OF_FILMS => Some(KeyPolicy::new(false, &["films"])),
        _ => return None,
    };
    Some(Arc::new(Caller {
        secret: holdfast_metadata::identity::CallerSecret::Permanent(SECRET.to_owned()),
        expires_ms: None,
        identity: Arc::new(Identity {
            key_limit: limit.map(|limit| KeyLimit::Legacy(Arc::new(limit))),
            ..Identity::root(Account::first(), key)
        }),
    }))
}

#[derive(Default)]
pub(super) struct RecordingStore {
    /// The policy of all buckets.
    policy: Mutex<Option<Arc<AccessPolicy>>>,
    received: Mutex<Vec<Operation>>,
    object: Mutex<Option<(PutObjectInput, ObjectHead, Bytes)>>,
    cors: Mutex<Option<(BucketName, CorsConfiguration)>>,
}

impl RecordingStore {
    pub(super) fn set_policy(&self, statements: &str) {
        let text = format!(r#"{{"Version":"2012-10-17","Statement":[{statements}]}}"#);
        let policy = AccessPolicy::parse(&text, PolicyKind::Bucket).unwrap();
        *self.policy.lock().unwrap() = Some(Arc::new(policy));
    }

    fn bucket(&self, name: &BucketName) -> BucketContext {
        let cors = self.cors.lock().unwrap().clone();
        let cors = cors.filter(|(of, _)| of == name);
        BucketContext {
            bucket: Bucket {
                id: BucketId(1),
                name: name.as_str().to_owned(),
                created_ms: 0,
                versioning: Versioning::Unversioned,
                policy: "standard".to_owned(),
                location: None,
                object_lock: Default::default(),
                quota: Default::default(),
                lifecycle_generation: 0,
                encryption: None,
                regions: Vec::new(),
                replication: Default::default(),
                owner: AccountId::FIRST,
                mode: Default::default(),
                account_remaining: Default::default(),
            },
            account_has_quota: false,
            cache: None,
            tags: Default::default(),
            storage_policy: None,
            access: BucketAccess {
                policy: self.policy.lock().unwrap().clone(),
                block: PublicAccessBlock::NONE,
                ..BucketAccess::private(Account::first())
            },
            policy_text: None,
            ownership_controls: None,
            public_access_block: None,
            cors: cors.map(|(_, rules)| serde_json::to_string(&rules).unwrap()),
            website: None,
            holds_backups: true,
            backup_keys: [b"backup".to_vec()].into(),
        }
    }

    pub(super) fn received(&self) -> Vec<Operation> {
        self.received.lock().unwrap().clone()
    }

    pub(super) fn last(&self) -> Operation {
        self.received().pop().unwrap()
    }

    pub(super) fn published(&self) -> bool {
        self.object.lock().unwrap().is_some()
    }

    fn record(&self, operation: Operation) {
        self.received.lock().unwrap().push(operation);
    }

    /// Returns the headers and data of the requested object.
    fn read(&self, input: &GetObjectInput) -> Result<(ObjectHead, Bytes), S3Error> {
        let held = self.object.lock().unwrap().clone();
        match held {
            Some((put, head, bytes)) if put.bucket == input.bucket && put.key == input.key => {
                input
                    .conditions
                    .check_read(&head.etag, head.last_modified)?;
                Ok((head, bytes))
            }
            _ => Err(S3Error::no_such_key(&input.key)),
        }
    }
}

#[boxed]
impl S3Service for RecordingStore {
    /// Records the operation and fails. No test here needs the response of most operations.
    fn unimplemented_error(&self, operation: Operation) -> S3Error {
        self.record(operation);
        S3Error::not_implemented("not in this store")
    }

    async fn put_object(
        &self,
        _: &RequestContext,
        input: PutObjectInput,
        body: ObjectBody,
    ) -> Result<PutObjectOutput, S3Error> {
        self.record(Operation::PutObject(input.clone()));
        let mut bytes: BytesMut = body.stream.try_collect().await?;
        assert_eq!(bytes.len() as u64, body.len, "a body is as long as it says");
        let digests = body.digests.take().await.unwrap();
        bytes.truncate(digests.object_len as usize);
        let head = ObjectHead {
            expiration: None,
            replication: None,
            durable_in: Vec::new(),
            served_from: None,
            etag: ETag::from_md5(&digests.md5),
            last_modified: Timestamp::from_ms(1_000),
            object_len: digests.object_len,
            version_id: None,
            attributes: input.attributes.clone(),
            storage_class: StorageClass::standard(),
            restore: None,
            checksum: Some(ObjectChecksum::full_object(digests.checksum.clone())),
            parts_count: None,
            lock: ObjectLock::default(),
            encryption: None,
        };
        let output = PutObjectOutput {
            expiration: None,
            etag: head.etag.clone(),
            version_id: None,
            checksum: head.checksum.clone(),
            encryption: None,
        };
        *self.object.lock().unwrap() = Some((input, head, bytes.freeze()));
        Ok(output)
    }

    async fn get_object(
        &self,
        _: &RequestContext,
        input: GetObjectInput,
    ) -> Result<GetObjectOutput, S3Error> {
        let (head, bytes) = self.read(&input)?;
        let range = match input.select {
            Select::Range(range) => Some(range.resolve(head.object_len)?),
            _ => None,
        };
        let sent = match &range {
            Some(range) => bytes.slice(range.start as usize..range.end as usize),
            None => bytes,
        };
        Ok(GetObjectOutput {
            head,
            range,
            body: stream::iter([Ok(sent)]).boxed(),
        })
    }

    async fn head_object(
        &self,
        _: &RequestContext,
        input: HeadObjectInput,
    ) -> Result<HeadObjectOutput, S3Error> {
        let (head, _) = self.read(&input)?;
        Ok(HeadObjectOutput { head, range: None })
    }

    async fn delete_objects(
        &self,
        _: &RequestContext,
        input: DeleteObjectsInput,
    ) -> Result<DeleteObjectsOutput, S3Error> {
        self.record(Operation::DeleteObjects(input.clone()));
        let deleted = |object: holdfast_s3::op::ObjectToDelete| DeleteResult {
            key: object.key,
            version_id: object.version_id,
            outcome: Ok(DeleteObjectOutput::default()),
        };
        Ok(DeleteObjectsOutput {
            results: input.objects.into_iter().map(deleted).collect(),
        })
    }

    async fn get_bucket_location(
        &self,
        _: &RequestContext,
        _: GetBucketLocationInput,
    ) -> Result<GetBucketLocationOutput, S3Error> {
        Err(S3Error::internal(io::Error::other(
            "/var/lib/holdfast is on fire",
        )))
    }

    async fn complete_multipart_upload(
        &self,
        _: &RequestContext,
        input: CompleteMultipartUploadInput,
    ) -> Result<CompleteMultipartUploadOutput, S3Error> {
        Ok(CompleteMultipartUploadOutput {
            bucket: input.bucket,
            key: input.key,
            etag: ETag::from_text("a-1"),
            version_id: None,
            checksum: None,
            encryption: None,
            expiration: None,
        })
    }

    async fn put_bucket_notification_configuration(
        &self,
        _: &RequestContext,
        input: PutBucketNotificationConfigurationInput,
    ) -> Result<holdfast_s3::op::PolicyWarnings, S3Error> {
        self.record(Operation::PutBucketNotificationConfiguration(input));
        Ok(holdfast_s3::op::PolicyWarnings(Vec::new()))
    }

    async fn put_object_lock_configuration(
        &self,
        _: &RequestContext,
        input: PutObjectLockConfigurationInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::PutObjectLockConfiguration(input));
        Ok(())
    }

    async fn get_object_lock_configuration(
        &self,
        _: &RequestContext,
        input: BucketInput,
    ) -> Result<ObjectLockConfiguration, S3Error> {
        self.record(Operation::GetObjectLockConfiguration(input));
        Err(S3Error::new(
            ErrorCode::ObjectLockConfigurationNotFoundError,
        ))
    }

    async fn put_object_retention(
        &self,
        _: &RequestContext,
        input: PutObjectRetentionInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::PutObjectRetention(input));
        Ok(())
    }

    async fn put_object_legal_hold(
        &self,
        _: &RequestContext,
        input: PutObjectLegalHoldInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::PutObjectLegalHold(input));
        Ok(())
    }

    async fn get_object_lock(
        &self,
        _: &RequestContext,
        input: ObjectLockInput,
    ) -> Result<ObjectLock, S3Error> {
        self.record(Operation::GetObjectRetention(input));
        Ok(ObjectLock::default())
    }

    async fn put_bucket_cors(
        &self,
        _: &RequestContext,
        input: PutBucketCorsInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::PutBucketCors(input.clone()));
        *self.cors.lock().unwrap() = Some((input.bucket, input.configuration));
        Ok(())
    }

    async fn put_bucket_lifecycle(
        &self,
        _: &RequestContext,
        input: PutBucketLifecycleInput,
    ) -> Result<holdfast_s3::op::PolicyWarnings, S3Error> {
        self.record(Operation::PutBucketLifecycleConfiguration(input));
        Ok(holdfast_s3::op::PolicyWarnings(Vec::new()))
    }

    async fn get_bucket_lifecycle(
        &self,
        _: &RequestContext,
        _: BucketInput,
    ) -> Result<LifecycleConfiguration, S3Error> {
        Err(S3Error::new(ErrorCode::NoSuchLifecycleConfiguration))
    }

    async fn delete_bucket_lifecycle(
        &self,
        _: &RequestContext,
        input: BucketInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::DeleteBucketLifecycle(input));
        Ok(())
    }

    async fn get_bucket_cors(
        &self,
        _: &RequestContext,
        input: BucketInput,
    ) -> Result<CorsConfiguration, S3Error> {
        let rules = self.cors_rules(&input.bucket).await?;
        rules.ok_or(S3Error::new(ErrorCode::NoSuchCORSConfiguration))
    }

    async fn delete_bucket_cors(
        &self,
        _: &RequestContext,
        input: BucketInput,
    ) -> Result<(), S3Error> {
        self.record(Operation::DeleteBucketCors(input));
        *self.cors.lock().unwrap() = None;
        Ok(())
    }

    async fn context(
        &self,
        access_key: Option<&str>,
        bucket: Option<&BucketName>,
    ) -> Result<Context, S3Error> {
        let bucket = bucket.filter(|name| name.as_str() != MISSING);
        Ok(Context {
            key_has_expired: false,
            generation: Default::default(),
            caller: access_key.and_then(caller),
            bucket: bucket.map(|name| Arc::new(self.bucket(name))),
        })
    }

    async fn has_bucket(&self, bucket: &BucketName) -> Result<bool, S3Error> {
        Ok(bucket.as_str() == THERE)
    }

    async fn cors_rules(&self, bucket: &BucketName) -> Result<Option<CorsConfiguration>, S3Error> {
        let held = self.cors.lock().unwrap().clone();
        Ok(held.filter(|(of, _)| of == bucket).map(|(_, rules)| rules))
    }
}
