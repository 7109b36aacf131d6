//! The S3 operations that are built: the one list of them.
//!
//! It generates `op/kind.rs` and the match in `parse`, and in the gateway `s3/service.rs`, `s3/dispatch.rs` and
//! `ops/service.rs`. An entry says:
//!
//! - `read` or `write`: a read ends when its client leaves, a write is rolled back unless its commit has begun;
//! - AWS's name of the operation, the type of what it is asked, `body` if the request brings an
//!   object's bytes, and the type of what it answers, if anything;
//! - `method`: its name in `S3Service`, and of the `Handler`'s method that
//!   does the work;
//! - `answer`: what writes the HTTP response, in the scope of `dispatch.rs`. A write's gets the
//!   output; a read's gets the input too. Where it is left out, a function of `dispatch.rs` that is
//!   called like the method asks the store and writes the response.
//!
//! The operations below `dispatch` have no method of their own in a store: their `answer` is a
//! function of `dispatch.rs`.

/// Hands the list to the macro of this name.
#[macro_export]
macro_rules! operations {
    ($make:ident) => { $make! {
        store {
            /// Makes a bucket.
            write CreateBucket(CreateBucketInput) -> CreateBucketOutput {
                method: create_bucket,
                answer: response::create_bucket,
            }

            /// Removes an empty bucket.
            write DeleteBucket(DeleteBucketInput) -> DeleteBucketOutput {
                method: delete_bucket,
                answer: no_content,
            }

            /// Says whether a bucket is there.
            read HeadBucket(HeadBucketInput) -> HeadBucketOutput {
                method: head_bucket,
            }

            /// Lists buckets.
            read ListBuckets(ListBucketsInput) -> ListBucketsOutput {
                method: list_buckets,
                answer: |asked, page| document(xml::list_buckets(asked, &page)),
            }

            /// Says where a bucket is.
            read GetBucketLocation(GetBucketLocationInput) -> GetBucketLocationOutput {
                method: get_bucket_location,
                answer: |_, location| document(xml::get_bucket_location(&location)),
            }

            /// Switches versioning.
            write PutBucketVersioning(PutBucketVersioningInput) -> PutBucketVersioningOutput {
                method: put_bucket_versioning,
                answer: ok,
            }

            /// Says whether a bucket keeps versions.
            read GetBucketVersioning(GetBucketVersioningInput) -> GetBucketVersioningOutput {
                method: get_bucket_versioning,
                answer: |_, versioning| document(xml::get_bucket_versioning(&versioning)),
            }

            /// Writes an object. Publishes only after the body's stream has ended without an `Err`.
            write PutObject(PutObjectInput, body) -> PutObjectOutput {
                method: put_object,
                answer: response::put_object,
            }

            /// Reads an object.
            read GetObject(GetObjectInput) -> GetObjectOutput {
                method: get_object,
                answer: response::get_object,
            }

            /// Reads many objects. The store authorizes each key.
            read GetObjects(GetObjectsInput) -> GetObjectsOutput {
                method: get_objects,
                answer: |_, objects| response::get_objects(objects),
            }

            /// Reads an object's headers.
            read HeadObject(HeadObjectInput) -> HeadObjectOutput {
                method: head_object,
                answer: |asked, object| response::head_object(asked, &object),
            }

            /// Deletes an object or a version.
            write DeleteObject(DeleteObjectInput) -> DeleteObjectOutput {
                method: delete_object,
                answer: response::delete_object,
            }

            /// Deletes many objects; each has its own outcome.
            write DeleteObjects(DeleteObjectsInput) -> DeleteObjectsOutput {
                method: delete_objects,
            }

            /// Copies an object.
            write CopyObject(CopyObjectInput) -> CopyObjectOutput {
                method: copy_object,
                answer: response::copy_object,
            }

            /// Moves an object to another key of its bucket.
            write RenameObject(RenameObjectInput) {
                method: rename_object,
                answer: ok,
            }

            /// Confirms that an archived object can be read.
            read RestoreObject(RestoreObjectInput) {
                method: restore_object,
                answer: |_, ()| response::bare(StatusCode::OK),
            }

            /// Lists objects, version 1.
            read ListObjects(ListObjectsInput) -> ListObjectsOutput {
                method: list_objects,
                answer: |asked, page| document(xml::list_objects(asked, &page)),
            }

            /// Lists objects, version 2.
            read ListObjectsV2(ListObjectsV2Input) -> ListObjectsV2Output {
                method: list_objects_v2,
                answer: |asked, page| document(xml::list_objects_v2(asked, &page)),
            }

            /// Lists versions.
            read ListObjectVersions(ListObjectVersionsInput) -> ListObjectVersionsOutput {
                method: list_object_versions,
                answer: |asked, page| document(xml::list_object_versions(asked, &page)),
            }

            /// Begins an upload of parts.
            write CreateMultipartUpload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput {
                method: create_multipart_upload,
                answer: response::create_multipart_upload,
            }

            /// Writes a part. Publishes only after the body's stream has ended without an `Err`.
            write UploadPart(UploadPartInput, body) -> UploadPartOutput {
                method: upload_part,
                answer: response::upload_part,
            }

            /// Makes a part of another object's bytes.
            write UploadPartCopy(UploadPartCopyInput) -> UploadPartCopyOutput {
                method: upload_part_copy,
                answer: response::upload_part_copy,
            }

            /// Lists an upload's parts.
            read ListParts(ListPartsInput) -> ListPartsOutput {
                method: list_parts,
                answer: |asked, page| response::list_parts(asked, &page),
            }

            /// Lists open uploads.
            read ListMultipartUploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput {
                method: list_multipart_uploads,
                answer: |asked, page| document(xml::list_multipart_uploads(asked, &page)),
            }

            /// Makes an object of parts.
            write CompleteMultipartUpload(CompleteMultipartUploadInput)
                -> CompleteMultipartUploadOutput {
                method: complete_multipart_upload,
            }

            /// Drops an upload and its parts.
            write AbortMultipartUpload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput {
                method: abort_multipart_upload,
                answer: no_content,
            }

            /// Says what is known of an object.
            read GetObjectAttributes(GetObjectAttributesInput) -> GetObjectAttributesOutput {
                method: get_object_attributes,
                answer: |asked, object| response::get_object_attributes(asked, &object),
            }

            /// Gives an object's version other tags.
            write PutObjectTagging(PutObjectTaggingInput) -> ObjectTaggingOutput {
                method: put_object_tagging,
            }

            /// Reads the tags of an object's version.
            read GetObjectTagging(ObjectTaggingInput) -> ObjectTaggingOutput {
                method: get_object_tagging,
            }

            /// Gives a bucket other tags.
            write PutBucketTagging(PutBucketTaggingInput) {
                method: put_bucket_tagging,
                answer: no_content,
            }

            /// Reads a bucket's tags; `NoSuchTagSet` if it was given none.
            read GetBucketTagging(BucketInput) -> TagSet {
                method: get_bucket_tagging,
                answer: |_, tags| document(xml::tags::tagging_document(&tags)),
            }

            /// Deletes a bucket's tags.
            write DeleteBucketTagging(BucketInput) {
                method: delete_bucket_tagging,
                answer: no_content,
            }

            /// Gives a bucket other cross-origin rules.
            write PutBucketCors(PutBucketCorsInput) {
                method: put_bucket_cors,
                answer: ok,
            }

            /// Reads a bucket's cross-origin rules; `NoSuchCORSConfiguration` if it was given none.
            read GetBucketCors(BucketInput) -> CorsConfiguration {
                method: get_bucket_cors,
                answer: |_, rules| document(xml::cors::cors_document(&rules)),
            }

            /// Deletes a bucket's cross-origin rules.
            write DeleteBucketCors(BucketInput) {
                method: delete_bucket_cors,
                answer: no_content,
            }

            /// Sets how objects are encrypted whose writer does not say.
            write PutBucketEncryption(PutBucketEncryptionInput) {
                method: put_bucket_encryption,
                answer: ok,
            }

            /// Reads how objects are encrypted whose writer does not say;
            /// `ServerSideEncryptionConfigurationNotFoundError` if nothing was set.
            read GetBucketEncryption(BucketInput) -> BucketEncryption {
                method: get_bucket_encryption,
                answer: |_, encryption| document(xml::encryption::encryption_document(&encryption)),
            }

            /// Deletes a bucket's default encryption.
            write DeleteBucketEncryption(BucketInput) {
                method: delete_bucket_encryption,
                answer: no_content,
            }

            /// Lets a bucket's versions be locked, and says what new ones get.
            write PutObjectLockConfiguration(PutObjectLockConfigurationInput) {
                method: put_object_lock_configuration,
                answer: ok,
            }

            /// Reads how a bucket locks its versions; `ObjectLockConfigurationNotFoundError` where
            /// they can't be locked.
            read GetObjectLockConfiguration(BucketInput) -> ObjectLockConfiguration {
                method: get_object_lock_configuration,
                answer: |_, lock| document(xml::object_lock::object_lock_document(&lock)),
            }

            /// Keeps a version until a time.
            write PutObjectRetention(PutObjectRetentionInput) {
                method: put_object_retention,
                answer: ok,
            }

            /// Keeps a version until somebody says otherwise.
            write PutObjectLegalHold(PutObjectLegalHoldInput) {
                method: put_object_legal_hold,
                answer: ok,
            }

            /// Gives a bucket other lifecycle rules.
            write PutBucketLifecycleConfiguration(PutBucketLifecycleInput) {
                method: put_bucket_lifecycle,
            }

            /// Reads a bucket's lifecycle rules; `NoSuchLifecycleConfiguration` if it was given none.
            read GetBucketLifecycleConfiguration(BucketInput) -> LifecycleConfiguration {
                method: get_bucket_lifecycle,
                answer: |_, rules| response::get_lifecycle(&rules),
            }

            /// Deletes a bucket's lifecycle rules.
            write DeleteBucketLifecycle(BucketInput) {
                method: delete_bucket_lifecycle,
                answer: no_content,
            }

            /// Gives a bucket other rules of who is told of what happens in it. A target that is not
            /// there is `InvalidArgument`.
            write PutBucketNotificationConfiguration(PutBucketNotificationConfigurationInput) -> PolicyWarnings {
                method: put_bucket_notification_configuration,
                answer: response::ok_with_warnings,
            }

            /// Reads who is told of what happens in a bucket; that may be nobody.
            read GetBucketNotificationConfiguration(BucketInput) -> NotificationConfiguration {
                method: get_bucket_notification_configuration,
                answer: |_, rules| document(xml::notification::notification_document(&rules)),
            }

            /// Replaces a bucket's replication rules.
            write PutBucketReplication(PutBucketReplicationInput) {
                method: put_bucket_replication,
                answer: ok,
            }

            /// Reads a bucket's replication rules; `ReplicationConfigurationNotFoundError` if it has none.
            read GetBucketReplication(BucketInput) -> ReplicationDocument {
                method: get_bucket_replication,
                answer: |_, rules| document(rules.0),
            }

            /// Deletes a bucket's replication rules. Copies that were made stay.
            write DeleteBucketReplication(BucketInput) {
                method: delete_bucket_replication,
                answer: no_content,
            }

            /// Opens an atomic group.
            write CreateGroup(CreateGroupInput) -> GroupOutput {
                method: create_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Lists a group's writes, and the regions that have all their bytes.
            read GetGroup(GroupInput) -> GroupOutput {
                method: get_group,
                answer: |_, group| document(xml::group::group_document(&group)),
            }

            /// Publishes all writes of a group, or none.
            write CommitGroup(GroupInput) -> GroupOutput {
                method: commit_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Drops a group and its writes.
            write AbortGroup(GroupInput) {
                method: abort_group,
                answer: no_content,
            }

            /// Takes a snapshot of a bucket.
            write CreateSnapshot(SnapshotInput) -> CreateSnapshotOutput {
                method: create_snapshot,
                answer: |created| document(xml::snapshot::create_snapshot(created)),
            }

            /// Lists a bucket's snapshots, the newest first.
            read ListSnapshots(ListSnapshotsInput) -> ListSnapshotsOutput {
                method: list_snapshots,
                answer: |asked, page| document(xml::snapshot::list_snapshots(asked, &page)),
            }

            /// Deletes a snapshot.
            write DeleteSnapshot(SnapshotInput) {
                method: delete_snapshot,
                answer: no_content,
            }

            /// Reads a bucket's change feed after a cursor.
            read ListChanges(ListChangesInput) -> ListChangesOutput {
                method: list_changes,
                answer: |asked, page| document(xml::snapshot::list_changes(asked, &page)),
            }

            /// Brings a prefix to a region and keeps it there, or renews that.
            write CreatePin(PinInput) -> PinStatus {
                method: create_pin,
                answer: |pin| document(xml::pin::create_pin(pin)),
            }

            /// Lists a bucket's pins within a prefix.
            read ListPins(PinInput) -> Pins {
                method: list_pins,
                answer: |asked, pins| document(xml::pin::list_pins(asked, &pins)),
            }

            /// Releases a pin.
            write DeletePin(PinInput) {
                method: delete_pin,
                answer: no_content,
            }

            /// Replaces a bucket's policy.
            write PutBucketPolicy(PutBucketPolicyInput) -> PolicyWarnings {
                method: put_bucket_policy,
                answer: response::put_bucket_policy,
            }

            /// Reads a bucket's policy; `NoSuchBucketPolicy` if it has none.
            read GetBucketPolicy(BucketInput) -> BucketPolicyText {
                method: get_bucket_policy,
                answer: |_, policy| response::bucket_policy(policy),
            }

            /// Deletes a bucket's policy.
            write DeleteBucketPolicy(BucketInput) {
                method: delete_bucket_policy,
                answer: no_content,
            }

            /// Reports whether a bucket's policy is public; `NoSuchBucketPolicy` if it has none.
            read GetBucketPolicyStatus(BucketInput) -> BucketPolicyStatus {
                method: get_bucket_policy_status,
                answer: |_, status| document(xml::configuration::policy_status_document(status)),
            }

            /// Replaces a bucket's public access block.
            write PutPublicAccessBlock(PutPublicAccessBlockInput) {
                method: put_public_access_block,
                answer: ok,
            }

            /// Reads a bucket's public access block.
            read GetPublicAccessBlock(BucketInput) -> PublicAccessBlockConfiguration {
                method: get_public_access_block,
                answer: |_, block| document(xml::configuration::public_access_block_document(block.0)),
            }

            /// Deletes a bucket's public access block.
            write DeletePublicAccessBlock(BucketInput) {
                method: delete_public_access_block,
                answer: no_content,
            }

            /// Sets who owns new objects, and whether ACLs apply.
            write PutBucketOwnershipControls(PutBucketOwnershipControlsInput) {
                method: put_ownership_controls,
                answer: ok,
            }

            /// Reads a bucket's ownership controls.
            read GetBucketOwnershipControls(BucketInput) -> OwnershipControls {
                method: get_ownership_controls,
                answer: |_, rule| document(xml::configuration::ownership_controls_document(rule.0)),
            }

            /// Deletes a bucket's ownership controls.
            write DeleteBucketOwnershipControls(BucketInput) {
                method: delete_ownership_controls,
                answer: no_content,
            }

            /// Replaces a bucket's ACL.
            write PutBucketAcl(PutBucketAclInput) {
                method: put_bucket_acl,
                answer: ok,
            }

            /// Reads a bucket's owner and ACL.
            read GetBucketAcl(BucketInput) -> AccessControlPolicy {
                method: get_bucket_acl,
                answer: |_, acl| response::access_control_policy(&acl),
            }

            /// Replaces the ACL of an object's version.
            write PutObjectAcl(PutObjectAclInput) -> PutObjectAclOutput {
                method: put_object_acl,
                answer: response::put_object_acl,
            }

            /// Reads the owner and ACL of an object's version.
            read GetObjectAcl(ObjectAclInput) -> AccessControlPolicy {
                method: get_object_acl,
                answer: |_, acl| response::access_control_policy(&acl),
            }

            /// Replaces a bucket's website configuration.
            write PutBucketWebsite(PutBucketWebsiteInput) {
                method: put_bucket_website,
                answer: ok,
            }

            /// Reads a bucket's website configuration; `NoSuchWebsiteConfiguration` if it has none.
            read GetBucketWebsite(BucketInput) -> WebsiteConfiguration {
                method: get_bucket_website,
                answer: |_, website| document(xml::website::website_document(&website)),
            }

            /// Deletes a bucket's website configuration.
            write DeleteBucketWebsite(BucketInput) {
                method: delete_bucket_website,
                answer: no_content,
            }
        }
        dispatch {
            /// Writes an object that a browser sends in a form.
            PostObject(PostObjectInput) {
                answer: post_object(),
            }

            /// Deletes an object's tags.
            DeleteObjectTagging(ObjectTaggingInput) {
                answer: delete_object_tagging(),
            }

            /// Reads until when a version is kept.
            GetObjectRetention(ObjectLockInput) {
                answer: get_object_lock(response::get_object_retention),
            }

            /// Reads whether a version is kept until somebody says otherwise.
            GetObjectLegalHold(ObjectLockInput) {
                answer: get_object_lock(response::get_object_legal_hold),
            }

            /// There is no logging.
            GetBucketLogging(BucketInput) {
                answer: not_configured(OperationKind::GetBucketLogging),
            }

            /// The owner pays.
            GetBucketRequestPayment(BucketInput) {
                answer: not_configured(OperationKind::GetBucketRequestPayment),
            }

            /// There is no acceleration.
            GetBucketAccelerateConfiguration(BucketInput) {
                answer: not_configured(OperationKind::GetBucketAccelerateConfiguration),
            }
        }
    } };
}
