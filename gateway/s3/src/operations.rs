//! The single list of implemented S3 operations.
//!
//! Macros generate code from it: `op/kind.rs` and the match in `parse` in this crate, and
//! `pipeline/service.rs`, `pipeline/dispatch.rs` and `ops/service.rs` in the gateway.
//!
//! The operations under `store` each have a method in the trait `S3Service`. An entry consists of:
//!
//! - `read` or `write`. When the client disconnects, a read is cancelled, and a write is rolled
//!   back unless its commit has begun.
//! - AWS's name of the operation, its input type, `body` if the request carries an object's bytes,
//!   and its output type, if any.
//! - `method`: the operation's name in `S3Service`, and the name of the `Handler` method that
//!   implements it.
//! - `answer`: the function that builds the HTTP response. Its names are resolved in `dispatch.rs`.
//!   For a write it receives the output, and for a read also the input. If `answer` is omitted,
//!   `dispatch.rs` has a function with the same name as `method`, which calls the method and builds
//!   the response.
//!
//! The operations under `dispatch` have no method in `S3Service`. Their `answer` is a function in
//! `dispatch.rs`.

/// Passes the list of operations to the given macro.
#[macro_export]
macro_rules! operations {
    ($make:ident) => { $make! {
        store {
            /// Creates a bucket.
            write CreateBucket(CreateBucketInput) -> CreateBucketOutput {
                method: create_bucket,
                answer: response::create_bucket,
            }

            /// Removes an empty bucket.
            write DeleteBucket(DeleteBucketInput) -> DeleteBucketOutput {
                method: delete_bucket,
                answer: no_content,
            }

            /// Checks whether a bucket exists.
            read HeadBucket(HeadBucketInput) -> HeadBucketOutput {
                method: head_bucket,
            }

            /// Lists buckets.
            read ListBuckets(ListBucketsInput) -> ListBucketsOutput {
                method: list_buckets,
                answer: |input, page| document(xml::list_buckets(input, &page)),
            }

            /// Returns a bucket's region.
            read GetBucketLocation(GetBucketLocationInput) -> GetBucketLocationOutput {
                method: get_bucket_location,
                answer: |_, location| document(xml::get_bucket_location(&location)),
            }

            /// Enables or suspends versioning.
            write PutBucketVersioning(PutBucketVersioningInput) -> PutBucketVersioningOutput {
                method: put_bucket_versioning,
                answer: ok,
            }

            /// Returns a bucket's versioning status.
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
                answer: |input, object| response::head_object(input, &object),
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
                answer: |input, page| document(xml::list_objects(input, &page)),
            }

            /// Lists objects, version 2.
            read ListObjectsV2(ListObjectsV2Input) -> ListObjectsV2Output {
                method: list_objects_v2,
                answer: |input, page| document(xml::list_objects_v2(input, &page)),
            }

            /// Lists versions.
            read ListObjectVersions(ListObjectVersionsInput) -> ListObjectVersionsOutput {
                method: list_object_versions,
                answer: |input, page| document(xml::list_object_versions(input, &page)),
            }

            /// Begins a multipart upload.
            write CreateMultipartUpload(CreateMultipartUploadInput) -> CreateMultipartUploadOutput {
                method: create_multipart_upload,
                answer: response::create_multipart_upload,
            }

            /// Writes a part. Publishes only after the body's stream has ended without an `Err`.
            write UploadPart(UploadPartInput, body) -> UploadPartOutput {
                method: upload_part,
                answer: response::upload_part,
            }

            /// Creates a part from another object's bytes.
            write UploadPartCopy(UploadPartCopyInput) -> UploadPartCopyOutput {
                method: upload_part_copy,
                answer: response::upload_part_copy,
            }

            /// Lists an upload's parts.
            read ListParts(ListPartsInput) -> ListPartsOutput {
                method: list_parts,
                answer: |input, page| response::list_parts(input, &page),
            }

            /// Lists open uploads.
            read ListMultipartUploads(ListMultipartUploadsInput) -> ListMultipartUploadsOutput {
                method: list_multipart_uploads,
                answer: |input, page| document(xml::list_multipart_uploads(input, &page)),
            }

            /// Assembles an object from its parts.
            write CompleteMultipartUpload(CompleteMultipartUploadInput)
                -> CompleteMultipartUploadOutput {
                method: complete_multipart_upload,
            }

            /// Discards an upload and its parts.
            write AbortMultipartUpload(AbortMultipartUploadInput) -> AbortMultipartUploadOutput {
                method: abort_multipart_upload,
                answer: no_content,
            }

            /// Returns an object's attributes.
            read GetObjectAttributes(GetObjectAttributesInput) -> GetObjectAttributesOutput {
                method: get_object_attributes,
                answer: |input, object| response::get_object_attributes(input, &object),
            }

            /// Replaces the tags of an object's version.
            write PutObjectTagging(PutObjectTaggingInput) -> ObjectTaggingOutput {
                method: put_object_tagging,
            }

            /// Reads the tags of an object's version.
            read GetObjectTagging(ObjectTaggingInput) -> ObjectTaggingOutput {
                method: get_object_tagging,
            }

            /// Replaces a bucket's tags.
            write PutBucketTagging(PutBucketTaggingInput) {
                method: put_bucket_tagging,
                answer: no_content,
            }

            /// Reads a bucket's tags; `NoSuchTagSet` if it has none.
            read GetBucketTagging(BucketInput) -> TagSet {
                method: get_bucket_tagging,
                answer: |_, tags| document(xml::tags::tagging_document(&tags)),
            }

            /// Deletes a bucket's tags.
            write DeleteBucketTagging(BucketInput) {
                method: delete_bucket_tagging,
                answer: no_content,
            }

            /// Replaces a bucket's cross-origin rules.
            write PutBucketCors(PutBucketCorsInput) {
                method: put_bucket_cors,
                answer: ok,
            }

            /// Reads a bucket's cross-origin rules; `NoSuchCORSConfiguration` if it has none.
            read GetBucketCors(BucketInput) -> CorsConfiguration {
                method: get_bucket_cors,
                answer: |_, rules| document(xml::cors::cors_document(&rules)),
            }

            /// Deletes a bucket's cross-origin rules.
            write DeleteBucketCors(BucketInput) {
                method: delete_bucket_cors,
                answer: no_content,
            }

            /// Sets a bucket's default encryption.
            write PutBucketEncryption(PutBucketEncryptionInput) {
                method: put_bucket_encryption,
                answer: ok,
            }

            /// Reads a bucket's default encryption;
            /// `ServerSideEncryptionConfigurationNotFoundError` if none was set.
            read GetBucketEncryption(BucketInput) -> BucketEncryption {
                method: get_bucket_encryption,
                answer: |_, encryption| document(xml::encryption::encryption_document(&encryption)),
            }

            /// Deletes a bucket's default encryption.
            write DeleteBucketEncryption(BucketInput) {
                method: delete_bucket_encryption,
                answer: no_content,
            }

            /// Enables object lock on a bucket, and sets the default retention of new versions.
            write PutObjectLockConfiguration(PutObjectLockConfigurationInput) {
                method: put_object_lock_configuration,
                answer: ok,
            }

            /// Reads a bucket's object lock configuration; `ObjectLockConfigurationNotFoundError`
            /// if object lock is not enabled.
            read GetObjectLockConfiguration(BucketInput) -> ObjectLockConfiguration {
                method: get_object_lock_configuration,
                answer: |_, lock| document(xml::object_lock::object_lock_document(&lock)),
            }

            /// Sets the retention of a version.
            write PutObjectRetention(PutObjectRetentionInput) {
                method: put_object_retention,
                answer: ok,
            }

            /// Sets or removes the legal hold of a version.
            write PutObjectLegalHold(PutObjectLegalHoldInput) {
                method: put_object_legal_hold,
                answer: ok,
            }

            /// Replaces a bucket's lifecycle rules.
            write PutBucketLifecycleConfiguration(PutBucketLifecycleInput) -> PolicyWarnings {
                method: put_bucket_lifecycle,
            }

            /// Reads a bucket's lifecycle rules; `NoSuchLifecycleConfiguration` if it has none.
            read GetBucketLifecycleConfiguration(BucketInput) -> LifecycleConfiguration {
                method: get_bucket_lifecycle,
                answer: |_, rules| response::get_lifecycle(&rules),
            }

            /// Deletes a bucket's lifecycle rules.
            write DeleteBucketLifecycle(BucketInput) {
                method: delete_bucket_lifecycle,
                answer: no_content,
            }

            /// Replaces a bucket's notification rules; `InvalidArgument` if a target does not
            /// exist.
            write PutBucketNotificationConfiguration(PutBucketNotificationConfigurationInput) -> PolicyWarnings {
                method: put_bucket_notification_configuration,
                answer: response::ok_with_warnings,
            }

            /// Reads a bucket's notification rules, which may be empty.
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

            /// Deletes a bucket's replication rules. Existing copies are kept.
            write DeleteBucketReplication(BucketInput) {
                method: delete_bucket_replication,
                answer: no_content,
            }

            /// Opens an atomic group: a set of writes that become visible together.
            write CreateGroup(CreateGroupInput) -> GroupOutput {
                method: create_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Lists a group's writes, and the regions that have all their data.
            read GetGroup(GroupInput) -> GroupOutput {
                method: get_group,
                answer: |_, group| document(xml::group::group_document(&group)),
            }

            /// Publishes all writes of a group, or none.
            write CommitGroup(GroupInput) -> GroupOutput {
                method: commit_group,
                answer: |group| document(xml::group::group_document(group)),
            }

            /// Discards a group and its writes.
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
                answer: |input, page| document(xml::snapshot::list_snapshots(input, &page)),
            }

            /// Deletes a snapshot.
            write DeleteSnapshot(SnapshotInput) {
                method: delete_snapshot,
                answer: no_content,
            }

            /// Reads a bucket's change feed after a cursor.
            read ListChanges(ListChangesInput) -> ListChangesOutput {
                method: list_changes,
                answer: |input, page| document(xml::snapshot::list_changes(input, &page)),
            }

            /// Lists the history of a file, or the deleted files of a folder.
            read ListHistory(HistoryInput) -> HistoryPage {
                method: list_history,
                answer: |_, page| response::json(&page),
            }

            /// Sets for how long a bucket keeps deleted and overwritten files.
            write SetHistoryWindow(HistoryWindowInput) {
                method: set_history_window,
                answer: no_content,
            }

            /// Lists the keys that a restore would change.
            read PreviewRestore(HistoryInput) -> RestorePreview {
                method: preview_restore,
                answer: |_, page| response::json(&page),
            }

            /// Starts to restore a file or a folder.
            write StartRestore(HistoryInput) -> Restore {
                method: start_restore,
                answer: response::json,
            }

            /// Returns the progress of a bucket's newest restore.
            read GetRestore(HistoryInput) -> GetRestoreOutput {
                method: get_restore,
                answer: |_, restore| response::json(&restore),
            }

            /// Stops a running restore.
            write CancelRestore(HistoryInput) -> Restore {
                method: cancel_restore,
                answer: response::json,
            }

            /// Creates or renews a pin, which copies a prefix to a region and keeps it there.
            write CreatePin(PinInput) -> PinStatus {
                method: create_pin,
                answer: |pin| document(xml::pin::create_pin(pin)),
            }

            /// Lists a bucket's pins within a prefix.
            read ListPins(PinInput) -> Pins {
                method: list_pins,
                answer: |input, pins| document(xml::pin::list_pins(input, &pins)),
            }

            /// Releases a pin.
            write DeletePin(PinInput) {
                method: delete_pin,
                answer: no_content,
            }

            /// Reports the usage of the caller's account.
            read GetUsage(UsageParameters) -> UsageReport {
                method: get_usage,
                answer: |_, report| json(&report),
            }

            /// Lists a bucket's top-level folders, with their last reads.
            read GetFolderUsage(FolderUsageInput) -> FolderPage {
                method: get_folder_usage,
                answer: |_, page| json(&page),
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

            /// Reads the retention of a version.
            GetObjectRetention(ObjectLockInput) {
                answer: get_object_lock(response::get_object_retention),
            }

            /// Reads the legal hold of a version.
            GetObjectLegalHold(ObjectLockInput) {
                answer: get_object_lock(response::get_object_legal_hold),
            }

            /// Always reports that logging is off.
            GetBucketLogging(BucketInput) {
                answer: not_configured(OperationKind::GetBucketLogging),
            }

            /// Always reports that the bucket's owner pays.
            GetBucketRequestPayment(BucketInput) {
                answer: not_configured(OperationKind::GetBucketRequestPayment),
            }

            /// Always reports that acceleration is not configured.
            GetBucketAccelerateConfiguration(BucketInput) {
                answer: not_configured(OperationKind::GetBucketAccelerateConfiguration),
            }
        }
    } };
}
