//! The S3 operations that are built: the one list of them.
//!
//! From it are made the enums and the trait of `op/service.rs`, what `parse` and `dispatch.rs` do by
//! operation, and how the gateway serves the trait (`ops/service.rs`). An entry says:
//!
//! - `read` or `write`: a read ends when its client leaves, a write runs to its end all the same;
//! - AWS's name of the operation, the type of what it is asked, `body` if the request brings an
//!   object's bytes, and the type of what it answers, if anything;
//! - `action`: what an access key's policy must allow;
//! - `method`: its name in [`S3Service`](super::op::S3Service), and of the `Gateway`'s method that
//!   does the work;
//! - `answer`: what writes the HTTP response, in the scope of `dispatch.rs`. A write's gets the
//!   output; a read's gets the input too. Where it is left out, a function of `dispatch.rs` that is
//!   called like the method asks the store and writes the response.
//!
//! The operations below `dispatch` have no method of their own in a store: their `answer` is a
//! function of `dispatch.rs`.

/// Hands the list to the macro of this name.
macro_rules! operations {
    ($make:ident) => { $make! {
        store {
            /// Makes a bucket.
            write CreateBucket(CreateBucketInput) -> CreateBucketOutput {
                action: "s3:CreateBucket",
                method: create_bucket,
                answer: response::create_bucket,
            }

            /// Removes an empty bucket.
            write DeleteBucket(DeleteBucketInput) -> DeleteBucketOutput {
                action: "s3:DeleteBucket",
                method: delete_bucket,
                answer: no_content,
            }

            /// Says whether a bucket is there.
            read HeadBucket(HeadBucketInput) -> HeadBucketOutput {
                action: "s3:ListBucket",
                method: head_bucket,
                answer: |_, bucket| response::head_bucket(&bucket),
            }

            /// Lists buckets.
            read ListBuckets(ListBucketsInput) -> ListBucketsOutput {
                action: "s3:ListAllMyBuckets",
                method: list_buckets,
                answer: |asked, page| document(xml::list_buckets(asked, &page)),
            }

            /// Says where a bucket is.
            read GetBucketLocation(GetBucketLocationInput) -> GetBucketLocationOutput {
                action: "s3:GetBucketLocation",
                method: get_bucket_location,
                answer: |_, location| document(xml::get_bucket_location(&location)),
            }

            /// Switches versioning.
            write PutBucketVersioning(PutBucketVersioningInput) -> PutBucketVersioningOutput {
                action: "s3:PutBucketVersioning",
                method: put_bucket_versioning,
                answer: ok,
            }

            /// Says whether a bucket keeps versions.
            read GetBucketVersioning(GetBucketVersioningInput) -> GetBucketVersioningOutput {
                action: "s3:GetBucketVersioning",
                method: get_bucket_versioning,
                answer: |_, versioning| document(xml::get_bucket_versioning(&versioning)),
            }

            /// Writes an object. Publishes only after the body's stream has ended without an `Err`.
            write PutObject(PutObjectInput, body) -> PutObjectOutput {
                action: "s3:PutObject",
                method: put_object,
                answer: response::put_object,
            }

            /// Reads an object.
            read GetObject(GetObjectInput) -> GetObjectOutput {
                action: "s3:GetObject",
                method: get_object,
                answer: response::get_object,
            }

            /// Reads many objects. The store authorizes each key.
            read GetObjects(GetObjectsInput) -> GetObjectsOutput {
                action: "s3:GetObject",
                method: get_objects,
                answer: |_, objects| response::get_objects(objects),
            }

            /// Reads an object's headers.
            read HeadObject(HeadObjectInput) -> HeadObjectOutput {
                action: "s3:GetObject",
                method: head_object,
                answer: |asked, object| response::head_object(asked, &object),
            }

            /// Deletes an object or a version.
            write DeleteObject(DeleteObjectInput) -> DeleteObjectOutput {
                action: "s3:DeleteObject",
                method: delete_object,
                answer: response::delete_object,
            }

            /// Deletes many objects; each has its own outcome.
            write DeleteObjects(DeleteObjectsInput) -> DeleteObjectsOutput {
                action: "s3:DeleteObject",
                method: delete_objects,
            }

            /// Copies an object.
            write CopyObject(CopyObjectInput) -> CopyObjectOutput {
                action: "s3:PutObject",
                method: copy_object,
                answer: response::copy_object,
            }

            /// Moves an object to another key of its bucket.
            write RenameObject(RenameObjectInput) {
                action: "s3:PutObject",
                method: rename_object,
                answer: ok,
            }

            /// Confirms that an archived object can be read.
            read RestoreObject(RestoreObjectInput) {
                action: "s3:RestoreObject",
                method: restore_object,
                answer: |_, ()| response::bare(StatusCode::OK),
            }

            /// Lists objects, version 1.
            read ListObjects(ListObjectsInput) -> ListObjectsOutput {
                action: "s3:ListBucket",
                method: list_objects,
                answer: |asked, page| document(xml::list_objects(asked, &page)),
            }

            /// Lists objects, version 2.
            read ListObjectsV2(ListObjectsV2Input) -> ListObjectsV2Output {
                action: "s3:ListBucket",
                method: list_objects_v2,
                answer: |asked, page| document(xml::list_objects_v2(asked, &page)),
            }

            /// Lists versions.
            read ListObjectVersions(ListObjectVersionsInput) -> ListObjectVersionsOutput {
                action: "s3:ListBucketVersions",
                method: list_object_versions,
                answer: |asked, page| document(xml::list_object_versions(asked, &page)),
            }

            /// Begins an upload of parts.
            write CreateMultipartUpload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput {
                action: "s3:PutObject",
                method: create_multipart_upload,
                answer: response::create_multipart_upload,
            }

            /// Writes a part. Publishes only after the body's stream has ended without an `Err`.
            write UploadPart(UploadPartInput, body) -> UploadPartOutput {
                action: "s3:PutObject",
                method: upload_part,
                answer: response::upload_part,
            }

            /// Makes a part of another object's bytes.
            write UploadPartCopy(UploadPartCopyInput) -> UploadPartCopyOutput {
                action: "s3:PutObject",
                method: upload_part_copy,
                answer: response::upload_part_copy,
            }

            /// Lists an upload's parts.
            read ListParts(ListPartsInput) -> ListPartsOutput {
                action: "s3:ListMultipartUploadParts",
                method: list_parts,
                answer: |asked, page| response::list_parts(asked, &page),
            }

            /// Lists open uploads.
            read ListMultipartUploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput {
                action: "s3:ListBucketMultipartUploads",
                method: list_multipart_uploads,
                answer: |asked, page| document(xml::list_multipart_uploads(asked, &page)),
            }

            /// Makes an object of parts.
            write CompleteMultipartUpload(CompleteMultipartUploadInput)
                -> CompleteMultipartUploadOutput {
                action: "s3:PutObject",
                method: complete_multipart_upload,
            }

            /// Drops an upload and its parts.
            write AbortMultipartUpload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput {
                action: "s3:AbortMultipartUpload",
                method: abort_multipart_upload,
                answer: no_content,
            }

            /// Says what is known of an object.
            read GetObjectAttributes(GetObjectAttributesInput) -> GetObjectAttributesOutput {
                action: "s3:GetObjectAttributes",
                method: get_object_attributes,
                answer: |asked, object| response::get_object_attributes(asked, &object),
            }

            /// Gives an object's version other tags.
            write PutObjectTagging(PutObjectTaggingInput) -> ObjectTaggingOutput {
                action: "s3:PutObjectTagging",
                method: put_object_tagging,
            }

            /// Reads the tags of an object's version.
            read GetObjectTagging(ObjectTaggingInput) -> ObjectTaggingOutput {
                action: "s3:GetObjectTagging",
                method: get_object_tagging,
            }

            /// Gives a bucket other tags.
            write PutBucketTagging(PutBucketTaggingInput) {
                action: "s3:PutBucketTagging",
                method: put_bucket_tagging,
                answer: no_content,
            }

            /// Reads a bucket's tags; `NoSuchTagSet` if it was given none.
            read GetBucketTagging(BucketInput) -> TagSet {
                action: "s3:GetBucketTagging",
                method: get_bucket_tagging,
                answer: |_, tags| document(xml::tags::tagging_document(&tags)),
            }

            /// Deletes a bucket's tags.
            write DeleteBucketTagging(BucketInput) {
                action: "s3:PutBucketTagging",
                method: delete_bucket_tagging,
                answer: no_content,
            }

            /// Gives a bucket other cross-origin rules.
            write PutBucketCors(PutBucketCorsInput) {
                action: "s3:PutBucketCORS",
                method: put_bucket_cors,
                answer: ok,
            }

            /// Reads a bucket's cross-origin rules; `NoSuchCORSConfiguration` if it was given none.
            read GetBucketCors(BucketInput) -> CorsConfiguration {
                action: "s3:GetBucketCORS",
                method: get_bucket_cors,
                answer: |_, rules| document(xml::cors::cors_document(&rules)),
            }

            /// Deletes a bucket's cross-origin rules.
            write DeleteBucketCors(BucketInput) {
                action: "s3:PutBucketCORS",
                method: delete_bucket_cors,
                answer: no_content,
            }

            /// Sets how objects are encrypted whose writer does not say.
            write PutBucketEncryption(PutBucketEncryptionInput) {
                action: "s3:PutEncryptionConfiguration",
                method: put_bucket_encryption,
                answer: ok,
            }

            /// Reads how objects are encrypted whose writer does not say;
            /// `ServerSideEncryptionConfigurationNotFoundError` if nothing was set.
            read GetBucketEncryption(BucketInput) -> BucketEncryption {
                action: "s3:GetEncryptionConfiguration",
                method: get_bucket_encryption,
                answer: |_, encryption| document(xml::encryption::encryption_document(&encryption)),
            }

            /// Deletes a bucket's default encryption.
            write DeleteBucketEncryption(BucketInput) {
                action: "s3:PutEncryptionConfiguration",
                method: delete_bucket_encryption,
                answer: no_content,
            }

            /// Lets a bucket's versions be locked, and says what new ones get.
            write PutObjectLockConfiguration(PutObjectLockConfigurationInput) {
                action: "s3:PutBucketObjectLockConfiguration",
                method: put_object_lock_configuration,
                answer: ok,
            }

            /// Reads how a bucket locks its versions; `ObjectLockConfigurationNotFoundError` where
            /// they can't be locked.
            read GetObjectLockConfiguration(BucketInput) -> ObjectLockConfiguration {
                action: "s3:GetBucketObjectLockConfiguration",
                method: get_object_lock_configuration,
                answer: |_, lock| document(xml::object_lock::object_lock_document(&lock)),
            }

            /// Keeps a version until a time.
            write PutObjectRetention(PutObjectRetentionInput) {
                action: "s3:PutObjectRetention",
                method: put_object_retention,
                answer: ok,
            }

            /// Keeps a version until somebody says otherwise.
            write PutObjectLegalHold(PutObjectLegalHoldInput) {
                action: "s3:PutObjectLegalHold",
                method: put_object_legal_hold,
                answer: ok,
            }

            /// Gives a bucket other lifecycle rules.
            write PutBucketLifecycleConfiguration(PutBucketLifecycleInput) {
                action: "s3:PutLifecycleConfiguration",
                method: put_bucket_lifecycle,
            }

            /// Reads a bucket's lifecycle rules; `NoSuchLifecycleConfiguration` if it was given none.
            read GetBucketLifecycleConfiguration(BucketInput) -> LifecycleConfiguration {
                action: "s3:GetLifecycleConfiguration",
                method: get_bucket_lifecycle,
                answer: |_, rules| response::get_lifecycle(&rules),
            }

            /// Deletes a bucket's lifecycle rules.
            write DeleteBucketLifecycle(BucketInput) {
                action: "s3:PutLifecycleConfiguration",
                method: delete_bucket_lifecycle,
                answer: no_content,
            }

            /// Gives a bucket other rules of who is told of what happens in it. A target that is not
            /// there is `InvalidArgument`.
            write PutBucketNotificationConfiguration(PutBucketNotificationConfigurationInput) {
                action: "s3:PutBucketNotification",
                method: put_bucket_notification_configuration,
                answer: ok,
            }

            /// Reads who is told of what happens in a bucket; that may be nobody.
            read GetBucketNotificationConfiguration(BucketInput) -> NotificationConfiguration {
                action: "s3:GetBucketNotification",
                method: get_bucket_notification_configuration,
                answer: |_, rules| document(xml::notification::notification_document(&rules)),
            }

            /// Replaces a bucket's replication rules.
            write PutBucketReplication(PutBucketReplicationInput) {
                action: "s3:PutReplicationConfiguration",
                method: put_bucket_replication,
                answer: ok,
            }

            /// Reads a bucket's replication rules; `ReplicationConfigurationNotFoundError` if it has none.
            read GetBucketReplication(BucketInput) -> ReplicationDocument {
                action: "s3:GetReplicationConfiguration",
                method: get_bucket_replication,
                answer: |_, rules| document(rules.0),
            }

            /// Deletes a bucket's replication rules. Copies that were made stay.
            write DeleteBucketReplication(BucketInput) {
                action: "s3:PutReplicationConfiguration",
                method: delete_bucket_replication,
                answer: no_content,
            }

            /// Opens an atomic group.
            write CreateGroup(CreateGroupInput) -> GroupOutput {
                action: "s3:PutObject",
                method: create_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Lists a group's writes, and the regions that have all their bytes.
            read GetGroup(GroupInput) -> GroupOutput {
                action: "s3:ListBucketMultipartUploads",
                method: get_group,
                answer: |_, group| document(xml::group::group_document(&group)),
            }

            /// Publishes all writes of a group, or none.
            write CommitGroup(GroupInput) -> GroupOutput {
                action: "s3:PutObject",
                method: commit_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Drops a group and its writes.
            write AbortGroup(GroupInput) {
                action: "s3:AbortMultipartUpload",
                method: abort_group,
                answer: no_content,
            }
        }
        dispatch {
            /// Writes an object that a browser sends in a form.
            PostObject(PostObjectInput) {
                action: "s3:PutObject",
                answer: post_object(),
            }

            /// Deletes an object's tags.
            DeleteObjectTagging(ObjectTaggingInput) {
                action: "s3:DeleteObjectTagging",
                answer: delete_object_tagging(),
            }

            /// Reads until when a version is kept.
            GetObjectRetention(ObjectLockInput) {
                action: "s3:GetObjectRetention",
                answer: get_object_lock(response::get_object_retention),
            }

            /// Reads whether a version is kept until somebody says otherwise.
            GetObjectLegalHold(ObjectLockInput) {
                action: "s3:GetObjectLegalHold",
                answer: get_object_lock(response::get_object_legal_hold),
            }

            /// Says that the owner may do everything with a bucket.
            GetBucketAcl(BucketInput) {
                action: "s3:GetBucketAcl",
                answer: get_bucket_acl(),
            }

            /// Is refused: the owner is enforced.
            PutBucketAcl(PutBucketAclInput) {
                action: "s3:PutBucketAcl",
                answer: put_bucket_acl(),
            }

            /// Says that the owner may do everything with an object.
            GetObjectAcl(ObjectAclInput) {
                action: "s3:GetObjectAcl",
                answer: get_object_acl(),
            }

            /// Is refused: the owner is enforced.
            PutObjectAcl(PutObjectAclInput) {
                action: "s3:PutObjectAcl",
                answer: put_object_acl(),
            }

            /// Says that the owner is enforced.
            PutBucketOwnershipControls(PutBucketOwnershipControlsInput) {
                action: "s3:PutBucketOwnershipControls",
                answer: put_ownership_controls(),
            }

            /// Reads whether that was said.
            GetBucketOwnershipControls(BucketInput) {
                action: "s3:GetBucketOwnershipControls",
                answer: get_fixed_setting(FixedSetting::OwnershipControls),
            }

            /// Deletes the bucket's ownership controls; the owner stays enforced.
            DeleteBucketOwnershipControls(BucketInput) {
                action: "s3:PutBucketOwnershipControls",
                answer: delete_fixed_setting(FixedSetting::OwnershipControls),
            }

            /// Says that nothing is public.
            PutPublicAccessBlock(PutPublicAccessBlockInput) {
                action: "s3:PutBucketPublicAccessBlock",
                answer: put_public_access_block(),
            }

            /// Reads whether that was said.
            GetPublicAccessBlock(BucketInput) {
                action: "s3:GetBucketPublicAccessBlock",
                answer: get_fixed_setting(FixedSetting::PublicAccessBlock),
            }

            /// Deletes the bucket's public access block; nothing becomes public.
            DeletePublicAccessBlock(BucketInput) {
                action: "s3:PutBucketPublicAccessBlock",
                answer: delete_fixed_setting(FixedSetting::PublicAccessBlock),
            }

            /// There is no policy.
            GetBucketPolicy(BucketInput) {
                action: "s3:GetBucketPolicy",
                answer: not_configured(OperationKind::GetBucketPolicy),
            }

            /// There is no policy.
            GetBucketPolicyStatus(BucketInput) {
                action: "s3:GetBucketPolicyStatus",
                answer: not_configured(OperationKind::GetBucketPolicyStatus),
            }

            /// There is no website.
            GetBucketWebsite(BucketInput) {
                action: "s3:GetBucketWebsite",
                answer: not_configured(OperationKind::GetBucketWebsite),
            }

            /// There is no logging.
            GetBucketLogging(BucketInput) {
                action: "s3:GetBucketLogging",
                answer: not_configured(OperationKind::GetBucketLogging),
            }

            /// The owner pays.
            GetBucketRequestPayment(BucketInput) {
                action: "s3:GetBucketRequestPayment",
                answer: not_configured(OperationKind::GetBucketRequestPayment),
            }

            /// There is no acceleration.
            GetBucketAccelerateConfiguration(BucketInput) {
                action: "s3:GetAccelerateConfiguration",
                answer: not_configured(OperationKind::GetBucketAccelerateConfiguration),
            }
        }
    } };
}

pub(crate) use operations;
