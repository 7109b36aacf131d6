//! The table of all S3 operations and the requests that select them. It serves as the allow-list
//! and as the source of the compatibility table.
//!
//! A request selects an operation by its method, its level (service, bucket or object) and the
//! complete set of sub-resource names in its query, such as `acl` or `uploads`. `docs/s3-compat.md`
//! has a row for each entry here, and a test compares the two.

use Level::{Bucket, Object, Service};
use Verb::{Delete, Get, Head, Post, Put};

use crate::op::OperationKind;

/// The kind of resource that an operation addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Level {
    /// The service.
    Service,
    /// A bucket.
    Bucket,
    /// An object.
    Object,
}

/// The methods that S3 uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verb {
    /// GET.
    Get,
    /// HEAD.
    Head,
    /// PUT.
    Put,
    /// POST.
    Post,
    /// DELETE.
    Delete,
}

/// One operation.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// AWS's name.
    pub name: &'static str,
    /// The HTTP method.
    pub verb: Verb,
    /// The kind of resource addressed.
    pub level: Level,
    /// The sub-resource names that the query must have.
    pub words: &'static [&'static str],
    /// Further sub-resource names that the query may have. No others are allowed.
    pub optional: &'static [&'static str],
    /// Whether the operation requires `x-amz-copy-source`. For a PUT of an object, `false` requires
    /// its absence.
    pub copies: bool,
    /// The operation's kind if it is implemented, which means listed in `operations.rs`. Otherwise
    /// the request gets 501.
    pub built: Option<OperationKind>,
}

const fn entry(
    name: &'static str,
    verb: Verb,
    level: Level,
    words: &'static [&'static str],
) -> Entry {
    Entry {
        name,
        verb,
        level,
        words,
        optional: &[],
        copies: false,
        built: OperationKind::named(name),
    }
}

impl Entry {
    const fn may_have(mut self, optional: &'static [&'static str]) -> Self {
        self.optional = optional;
        self
    }

    const fn copies(mut self) -> Self {
        self.copies = true;
        self
    }
}

/// Every operation.
pub const OPERATIONS: &[Entry] = &[
    entry("ListBuckets", Get, Service, &[]),
    entry("CreateBucket", Put, Bucket, &[]),
    entry("DeleteBucket", Delete, Bucket, &[]),
    entry("HeadBucket", Head, Bucket, &[]),
    entry("GetBucketLocation", Get, Bucket, &["location"]),
    entry("PutBucketVersioning", Put, Bucket, &["versioning"]),
    entry("GetBucketVersioning", Get, Bucket, &["versioning"]),
    entry("ListObjects", Get, Bucket, &[]),
    entry("ListObjectsV2", Get, Bucket, &["list-type"]),
    entry("ListObjectVersions", Get, Bucket, &["versions"]),
    entry("ListMultipartUploads", Get, Bucket, &["uploads"]),
    entry("DeleteObjects", Post, Bucket, &["delete"]),
    entry("PutObject", Put, Object, &[]),
    entry("CopyObject", Put, Object, &[]).copies(),
    entry("GetObject", Get, Object, &[]).may_have(&["partNumber"]),
    entry("HeadObject", Head, Object, &[]).may_have(&["partNumber"]),
    entry("DeleteObject", Delete, Object, &[]),
    entry("CreateMultipartUpload", Post, Object, &["uploads"]),
    entry("UploadPart", Put, Object, &["partNumber", "uploadId"]),
    entry("ListParts", Get, Object, &["uploadId"]),
    entry("CompleteMultipartUpload", Post, Object, &["uploadId"]),
    entry("AbortMultipartUpload", Delete, Object, &["uploadId"]),
    entry("UploadPartCopy", Put, Object, &["partNumber", "uploadId"]).copies(),
    entry("GetObjectAttributes", Get, Object, &["attributes"]),
    entry("PutObjectTagging", Put, Object, &["tagging"]),
    entry("GetObjectTagging", Get, Object, &["tagging"]),
    entry("DeleteObjectTagging", Delete, Object, &["tagging"]),
    entry("PutBucketTagging", Put, Bucket, &["tagging"]),
    entry("GetBucketTagging", Get, Bucket, &["tagging"]),
    entry("DeleteBucketTagging", Delete, Bucket, &["tagging"]),
    entry("GetBucketAcl", Get, Bucket, &["acl"]),
    entry("PutBucketAcl", Put, Bucket, &["acl"]),
    entry("GetObjectAcl", Get, Object, &["acl"]),
    entry("PutObjectAcl", Put, Object, &["acl"]),
    entry(
        "PutBucketOwnershipControls",
        Put,
        Bucket,
        &["ownershipControls"],
    ),
    entry(
        "GetBucketOwnershipControls",
        Get,
        Bucket,
        &["ownershipControls"],
    ),
    entry(
        "DeleteBucketOwnershipControls",
        Delete,
        Bucket,
        &["ownershipControls"],
    ),
    entry("GetBucketPolicy", Get, Bucket, &["policy"]),
    entry("GetBucketPolicyStatus", Get, Bucket, &["policyStatus"]),
    entry("GetBucketEncryption", Get, Bucket, &["encryption"]),
    entry("PutBucketEncryption", Put, Bucket, &["encryption"]),
    entry("DeleteBucketEncryption", Delete, Bucket, &["encryption"]),
    entry("GetObjectLockConfiguration", Get, Bucket, &["object-lock"]),
    entry("PutObjectLockConfiguration", Put, Bucket, &["object-lock"]),
    entry("PutObjectRetention", Put, Object, &["retention"]),
    entry("GetObjectRetention", Get, Object, &["retention"]),
    entry("PutObjectLegalHold", Put, Object, &["legal-hold"]),
    entry("GetObjectLegalHold", Get, Object, &["legal-hold"]),
    entry(
        "GetBucketLifecycleConfiguration",
        Get,
        Bucket,
        &["lifecycle"],
    ),
    entry(
        "PutBucketLifecycleConfiguration",
        Put,
        Bucket,
        &["lifecycle"],
    ),
    entry("DeleteBucketLifecycle", Delete, Bucket, &["lifecycle"]),
    entry("GetBucketReplication", Get, Bucket, &["replication"]),
    entry("GetBucketWebsite", Get, Bucket, &["website"]),
    entry("GetPublicAccessBlock", Get, Bucket, &["publicAccessBlock"]),
    entry("PutPublicAccessBlock", Put, Bucket, &["publicAccessBlock"]),
    entry(
        "DeletePublicAccessBlock",
        Delete,
        Bucket,
        &["publicAccessBlock"],
    ),
    entry(
        "GetBucketNotificationConfiguration",
        Get,
        Bucket,
        &["notification"],
    ),
    entry(
        "PutBucketNotificationConfiguration",
        Put,
        Bucket,
        &["notification"],
    ),
    entry("GetBucketLogging", Get, Bucket, &["logging"]),
    entry("GetBucketRequestPayment", Get, Bucket, &["requestPayment"]),
    entry(
        "GetBucketAccelerateConfiguration",
        Get,
        Bucket,
        &["accelerate"],
    ),
    entry("DeleteBucketCors", Delete, Bucket, &["cors"]),
    entry("GetBucketCors", Get, Bucket, &["cors"]),
    entry("PutBucketCors", Put, Bucket, &["cors"]),
    entry("PostObject", Post, Bucket, &[]),
    entry(
        "CreateBucketMetadataConfiguration",
        Post,
        Bucket,
        &["metadataConfiguration"],
    ),
    entry(
        "CreateBucketMetadataTableConfiguration",
        Post,
        Bucket,
        &["metadataTable"],
    ),
    entry("CreateSession", Get, Bucket, &["session"]),
    entry("DeleteObjectAnnotation", Delete, Object, ANNOTATION),
    entry("GetObjectAnnotation", Get, Object, ANNOTATION),
    entry("ListObjectAnnotations", Get, Object, &["annotation"]),
    entry("PutObjectAnnotation", Put, Object, ANNOTATION),
    entry(
        "DeleteBucketAnalyticsConfiguration",
        Delete,
        Bucket,
        &["analytics"],
    ),
    entry(
        "DeleteBucketIntelligentTieringConfiguration",
        Delete,
        Bucket,
        &["intelligent-tiering"],
    ),
    entry(
        "DeleteBucketInventoryConfiguration",
        Delete,
        Bucket,
        &["inventory"],
    ),
    entry(
        "DeleteBucketMetadataConfiguration",
        Delete,
        Bucket,
        &["metadataConfiguration"],
    ),
    entry(
        "DeleteBucketMetadataTableConfiguration",
        Delete,
        Bucket,
        &["metadataTable"],
    ),
    entry(
        "DeleteBucketMetricsConfiguration",
        Delete,
        Bucket,
        &["metrics"],
    ),
    entry("DeleteBucketPolicy", Delete, Bucket, &["policy"]),
    entry("DeleteBucketReplication", Delete, Bucket, &["replication"]),
    entry("DeleteBucketWebsite", Delete, Bucket, &["website"]),
    entry("GetBucketAbac", Get, Bucket, &["abac"]),
    entry(
        "GetBucketDefaultStorageClass",
        Get,
        Bucket,
        &["default-storage-class"],
    ),
    entry("GetPart", Get, Object, &["part", "partNumber", "uploadId"]),
    entry(
        "PutBucketDefaultStorageClass",
        Put,
        Bucket,
        &["default-storage-class"],
    ),
    entry(
        "GetBucketAnalyticsConfiguration",
        Get,
        Bucket,
        &["analytics", "id"],
    ),
    entry(
        "GetBucketIntelligentTieringConfiguration",
        Get,
        Bucket,
        &["id", "intelligent-tiering"],
    ),
    entry(
        "GetBucketInventoryConfiguration",
        Get,
        Bucket,
        &["id", "inventory"],
    ),
    entry(
        "GetBucketMetadataConfiguration",
        Get,
        Bucket,
        &["metadataConfiguration"],
    ),
    entry(
        "GetBucketMetadataTableConfiguration",
        Get,
        Bucket,
        &["metadataTable"],
    ),
    entry(
        "GetBucketMetricsConfiguration",
        Get,
        Bucket,
        &["id", "metrics"],
    ),
    entry("GetObjectTorrent", Get, Object, &["torrent"]),
    entry(
        "ListBucketAnalyticsConfigurations",
        Get,
        Bucket,
        &["analytics"],
    ),
    entry(
        "ListBucketIntelligentTieringConfigurations",
        Get,
        Bucket,
        &["intelligent-tiering"],
    ),
    entry(
        "ListBucketInventoryConfigurations",
        Get,
        Bucket,
        &["inventory"],
    ),
    entry("ListBucketMetricsConfigurations", Get, Bucket, &["metrics"]),
    entry("PutBucketAbac", Put, Bucket, &["abac"]),
    entry(
        "PutBucketAccelerateConfiguration",
        Put,
        Bucket,
        &["accelerate"],
    ),
    entry(
        "PutBucketAnalyticsConfiguration",
        Put,
        Bucket,
        &["analytics"],
    ),
    entry(
        "PutBucketIntelligentTieringConfiguration",
        Put,
        Bucket,
        &["intelligent-tiering"],
    ),
    entry(
        "PutBucketInventoryConfiguration",
        Put,
        Bucket,
        &["inventory"],
    ),
    entry("PutBucketLogging", Put, Bucket, &["logging"]),
    entry("PutBucketMetricsConfiguration", Put, Bucket, &["metrics"]),
    entry("PutBucketPolicy", Put, Bucket, &["policy"]),
    entry("PutBucketReplication", Put, Bucket, &["replication"]),
    entry("PutBucketRequestPayment", Put, Bucket, &["requestPayment"]),
    entry("PutBucketWebsite", Put, Bucket, &["website"]),
    entry("RenameObject", Put, Object, &["renameObject"]),
    entry("RestoreObject", Post, Object, &["restore"]),
    entry(
        "SelectObjectContent",
        Post,
        Object,
        &["select", "select-type"],
    ),
    entry(
        "UpdateBucketMetadataAnnotationTableConfiguration",
        Put,
        Bucket,
        &["metadataAnnotationTable"],
    ),
    entry(
        "UpdateBucketMetadataInventoryTableConfiguration",
        Put,
        Bucket,
        &["metadataInventoryTable"],
    ),
    entry(
        "UpdateBucketMetadataJournalTableConfiguration",
        Put,
        Bucket,
        &["metadataJournalTable"],
    ),
    entry("UpdateObjectEncryption", Put, Object, &["encryption"]),
    // Holdfast's extensions. AbortGroup is a POST and not a DELETE, because another S3 server would
    // ignore the unknown sub-resource and run a DELETE as DeleteBucket.
    entry("CreateGroup", Post, Bucket, &["x-holdfast-group"]),
    entry("GetGroup", Get, Bucket, &["x-holdfast-group"]),
    entry("CommitGroup", Post, Bucket, &["x-holdfast-group-commit"]),
    entry("AbortGroup", Post, Bucket, &["x-holdfast-group-abort"]),
    entry("GetObjects", Post, Bucket, &["x-holdfast-get-objects"]),
    // The writes below are POSTs for the same reason: another S3 server would run a PUT as
    // CreateBucket and a DELETE as DeleteBucket.
    entry("CreateSnapshot", Post, Bucket, &["x-holdfast-snapshot"]),
    entry("ListSnapshots", Get, Bucket, &["x-holdfast-snapshots"]),
    entry(
        "DeleteSnapshot",
        Post,
        Bucket,
        &["x-holdfast-snapshot-delete"],
    ),
    entry("ListChanges", Get, Bucket, &["x-holdfast-changes"]),
    entry("ListHistory", Get, Bucket, &["x-holdfast-history"]),
    entry(
        "SetHistoryWindow",
        Post,
        Bucket,
        &["x-holdfast-history-window"],
    ),
    entry(
        "PreviewRestore",
        Get,
        Bucket,
        &["x-holdfast-restore-preview"],
    ),
    entry("StartRestore", Post, Bucket, &["x-holdfast-restore"]),
    entry("GetRestore", Get, Bucket, &["x-holdfast-restore"]),
    entry(
        "CancelRestore",
        Post,
        Bucket,
        &["x-holdfast-restore-cancel"],
    ),
    entry("CreatePin", Post, Bucket, &["x-holdfast-pin"]),
    entry("ListPins", Get, Bucket, &["x-holdfast-pin"]),
    entry("DeletePin", Post, Bucket, &["x-holdfast-pin-delete"]),
    entry("GetUsage", Get, Service, &["x-holdfast-usage"]),
    entry("GetFolderUsage", Get, Bucket, &["x-holdfast-usage"]),
];

/// `annotationName` names one of an object's annotations.
const ANNOTATION: &[&str] = &["annotation", "annotationName"];

/// Operations that AWS serves at separate endpoints (S3 Express control, Object Lambda), so they
/// are never sent to an S3 endpoint.
pub const OTHER_ENDPOINTS: &[&str] = &["ListDirectoryBuckets", "WriteGetObjectResponse"];

/// The sub-resource names that select an operation. A name that is listed here but in no
/// implemented entry always gets 501. Any other name is an ordinary parameter, which `names.rs`
/// either accepts or rejects.
pub const SUBRESOURCES: &[&str] = &[
    "abac",
    "accelerate",
    "acl",
    "analytics",
    "annotation",
    "annotations",
    "append",
    "attributes",
    "cors",
    "default-storage-class",
    "delete",
    "encryption",
    "intelligent-tiering",
    "inventory",
    "legal-hold",
    "lifecycle",
    "list-type",
    "location",
    "logging",
    "metadataAnnotationTable",
    "metadataConfiguration",
    "metadataInventoryTable",
    "metadataJournalTable",
    "metadataTable",
    "metrics",
    "notification",
    "object-lock",
    "ownershipControls",
    "part",
    "partNumber",
    "policy",
    "policyStatus",
    "publicAccessBlock",
    "renameObject",
    "replication",
    "requestPayment",
    "restore",
    "retention",
    "select",
    "select-type",
    "session",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versioning",
    "versions",
    "website",
    "x-holdfast-changes",
    "x-holdfast-get-objects",
    "x-holdfast-group",
    "x-holdfast-group-abort",
    "x-holdfast-group-commit",
    "x-holdfast-history",
    "x-holdfast-history-window",
    "x-holdfast-pin",
    "x-holdfast-pin-delete",
    "x-holdfast-restore",
    "x-holdfast-restore-cancel",
    "x-holdfast-restore-preview",
    "x-holdfast-snapshot",
    "x-holdfast-snapshot-delete",
    "x-holdfast-snapshots",
    "x-holdfast-usage",
];
