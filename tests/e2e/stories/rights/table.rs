//! Requests and the actions that they need.
//!
//! Source: "Required permissions for Amazon S3 API operations" in the S3 User Guide, and the
//! "Permissions" section of each operation in the API Reference. Groups, GetObjects, RenameObject and
//! snapshots follow Holdfast's own documentation. Do not copy a row from the gateway's code.

/// What exists before a request is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Precondition {
    /// No bucket, so only the caller's own policies apply.
    Nothing,
    /// An empty bucket with object lock, and therefore with versions.
    Bucket,
    /// That bucket and the object `old`, put with these headers. Defines `{version}`.
    Object(&'static [(&'static str, &'static str)]),
    /// The object `old`, and an upload of `new` with one part. Also defines `{upload}` and `{etag}`.
    Upload,
    /// An open group with one write. Defines `{group}`.
    Group,
    /// The object `old` in the snapshot `{snapshot}`. No snapshot has the name `{unused}`.
    Snapshot,
    /// That snapshot, and a restore of `old` that is running or not.
    Restore { is_running: bool },
}

/// A request. `{bucket}`, `{guest}` and the names that [`Precondition`] defines are replaced in all
/// its texts.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) operation: &'static str,
    pub(super) given: Precondition,
    pub(super) has_acls: bool,
    /// The method, and the path and query below the bucket.
    pub(super) request: &'static str,
    /// The request headers, or the fields of a form.
    pub(super) headers: Vec<(&'static str, &'static str)>,
    pub(super) body: &'static str,
    /// The status if it is allowed.
    pub(super) status: u16,
    /// Actions, without the prefix if it is `s3:`. `Action@key` is needed on that key, the others on the bucket.
    pub(super) needs: &'static str,
}

impl Row {
    fn header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }

    fn headers(mut self, headers: &[(&'static str, &'static str)]) -> Self {
        self.headers.extend(headers);
        self
    }

    const fn body(mut self, body: &'static str) -> Self {
        self.body = body;
        self
    }

    const fn with_acls(mut self) -> Self {
        self.has_acls = true;
        self
    }
}

fn given(given: Precondition) -> impl Fn(&'static str, &'static str, u16, &'static str) -> Row {
    move |operation, request, status, needs| Row {
        operation,
        given,
        has_acls: false,
        request,
        headers: Vec::new(),
        body: "",
        status,
        needs,
    }
}

pub(crate) fn rows() -> Vec<Row> {
    [
        buckets(),
        settings(),
        objects(),
        writes(),
        lists_of_keys(),
        history(),
    ]
    .concat()
}

const SOURCE: &str = "x-amz-copy-source";
const ACL: &str = "x-amz-acl";
const TAGGED: &[(&str, &str)] = &[("x-amz-tagging", "a=b")];
const RETAINED: &[(&str, &str)] = &[
    ("x-amz-object-lock-mode", "GOVERNANCE"),
    (
        "x-amz-object-lock-retain-until-date",
        "2099-01-01T00:00:00Z",
    ),
];
const HELD: &[(&str, &str)] = &[("x-amz-object-lock-legal-hold", "ON")];
const BYPASS: &[(&str, &str)] = &[("x-amz-bypass-governance-retention", "true")];
const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";

#[rustfmt::skip]
fn buckets() -> Vec<Row> {
    let (account, bucket, group) = (given(Precondition::Nothing), given(Precondition::Bucket), given(Precondition::Group));
    vec![
        account("ListBuckets", "GET", 200, "ListAllMyBuckets"),
        account("GetUsage", "GET ?x-holdfast-usage", 200, "holdfast:ReadUsage"),
        bucket("GetFolderUsage", "GET ?x-holdfast-usage", 200, "holdfast:ReadUsage ListBucket"),
        account("CreateBucket", "PUT", 200, "CreateBucket"),
        account("CreateBucket", "PUT", 200, "CreateBucket").header(ACL, "private"),
        account("CreateBucket", "PUT", 200, "CreateBucket PutBucketObjectLockConfiguration PutBucketVersioning")
            .header("x-amz-bucket-object-lock-enabled", "true"),
        account("CreateBucket", "PUT", 200, "CreateBucket PutBucketOwnershipControls PutBucketAcl")
            .header("x-amz-object-ownership", "ObjectWriter").header("x-amz-grant-read", "id={guest}"),
        bucket("DeleteBucket", "DELETE", 204, "DeleteBucket"),
        bucket("HeadBucket", "HEAD", 200, "ListBucket"),
        bucket("ListObjects", "GET", 200, "ListBucket"),
        bucket("ListObjectsV2", "GET ?list-type=2", 200, "ListBucket"),
        bucket("ListObjectVersions", "GET ?versions", 200, "ListBucketVersions"),
        bucket("ListMultipartUploads", "GET ?uploads", 200, "ListBucketMultipartUploads"),

        bucket("CreateGroup", "POST ?x-holdfast-group", 200, "CreateAtomicGroup"),
        group("GetGroup", "GET ?x-holdfast-group={group}", 200, "GetAtomicGroup"),
        group("CommitGroup", "POST ?x-holdfast-group-commit={group}", 200, "CommitAtomicGroup PutObject@staged"),
        group("AbortGroup", "POST ?x-holdfast-group-abort={group}", 204, "AbortAtomicGroup"),
        group("PutObject", "PUT /other", 200, "PutObject@other").header("x-holdfast-group", "{group}"),
        group("DeleteObject", "DELETE /other", 204, "DeleteObject@other").header("x-holdfast-group", "{group}"),
    ]
}

/// A 404 or 400 here comes from the operation itself, so it shows that the request was allowed.
#[rustfmt::skip]
fn settings() -> Vec<Row> {
    let row = given(Precondition::Bucket);
    vec![
        row("GetBucketAccelerateConfiguration", "GET ?accelerate", 200, "GetAccelerateConfiguration"),
        row("GetBucketLocation", "GET ?location", 200, "GetBucketLocation"),
        row("GetBucketLogging", "GET ?logging", 200, "GetBucketLogging"),
        row("GetBucketRequestPayment", "GET ?requestPayment", 200, "GetBucketRequestPayment"),

        row("GetBucketAcl", "GET ?acl", 200, "GetBucketAcl"),
        row("PutBucketAcl", "PUT ?acl", 200, "PutBucketAcl").header(ACL, "private").with_acls(),

        row("GetBucketCors", "GET ?cors", 404, "GetBucketCORS"),
        row("DeleteBucketCors", "DELETE ?cors", 204, "PutBucketCORS"),
        row("PutBucketCors", "PUT ?cors", 200, "PutBucketCORS").body(
            "<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod><AllowedOrigin>*</AllowedOrigin>\
             </CORSRule></CORSConfiguration>"),

        row("GetBucketEncryption", "GET ?encryption", 404, "GetEncryptionConfiguration"),
        row("DeleteBucketEncryption", "DELETE ?encryption", 204, "PutEncryptionConfiguration"),
        row("PutBucketEncryption", "PUT ?encryption", 200, "PutEncryptionConfiguration").body(
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
             </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>"),

        row("GetBucketLifecycleConfiguration", "GET ?lifecycle", 404, "GetLifecycleConfiguration"),
        row("DeleteBucketLifecycle", "DELETE ?lifecycle", 204, "PutLifecycleConfiguration"),
        row("PutBucketLifecycleConfiguration", "PUT ?lifecycle", 200, "PutLifecycleConfiguration").body(
            "<LifecycleConfiguration><Rule><Filter><Prefix>a</Prefix></Filter><Status>Enabled</Status>\
             <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"),

        row("GetBucketNotificationConfiguration", "GET ?notification", 200, "GetBucketNotification"),
        row("PutBucketNotificationConfiguration", "PUT ?notification", 200, "PutBucketNotification")
            .body("<NotificationConfiguration></NotificationConfiguration>"),

        row("GetBucketOwnershipControls", "GET ?ownershipControls", 200, "GetBucketOwnershipControls"),
        row("DeleteBucketOwnershipControls", "DELETE ?ownershipControls", 204, "PutBucketOwnershipControls"),
        row("PutBucketOwnershipControls", "PUT ?ownershipControls", 200, "PutBucketOwnershipControls").body(
            "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>"),

        row("GetBucketPolicy", "GET ?policy", 200, "GetBucketPolicy"),
        row("GetBucketPolicyStatus", "GET ?policyStatus", 200, "GetBucketPolicyStatus"),
        row("DeleteBucketPolicy", "DELETE ?policy", 204, "DeleteBucketPolicy"),
        row("PutBucketPolicy", "PUT ?policy", 204, "PutBucketPolicy").body(
            r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
                "Resource": "arn:aws:s3:::{bucket}/unused"}}"#),

        row("GetBucketReplication", "GET ?replication", 404, "GetReplicationConfiguration"),
        row("DeleteBucketReplication", "DELETE ?replication", 204, "PutReplicationConfiguration"),
        row("PutBucketReplication", "PUT ?replication", 400, "PutReplicationConfiguration").body(
            "<ReplicationConfiguration><Rule><Status>Enabled</Status><Destination>\
             <Bucket>arn:aws:s3:::{bucket}@nowhere</Bucket></Destination></Rule></ReplicationConfiguration>"),

        row("GetBucketTagging", "GET ?tagging", 404, "GetBucketTagging"),
        row("DeleteBucketTagging", "DELETE ?tagging", 204, "PutBucketTagging"),
        row("PutBucketTagging", "PUT ?tagging", 204, "PutBucketTagging").body(TAGS),

        row("GetBucketVersioning", "GET ?versioning", 200, "GetBucketVersioning"),
        row("PutBucketVersioning", "PUT ?versioning", 200, "PutBucketVersioning")
            .body("<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),

        row("GetBucketWebsite", "GET ?website", 404, "GetBucketWebsite"),
        row("DeleteBucketWebsite", "DELETE ?website", 204, "DeleteBucketWebsite"),
        row("PutBucketWebsite", "PUT ?website", 200, "PutBucketWebsite").body(
            "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>"),

        row("GetObjectLockConfiguration", "GET ?object-lock", 200, "GetBucketObjectLockConfiguration"),
        row("PutObjectLockConfiguration", "PUT ?object-lock", 200, "PutBucketObjectLockConfiguration").body(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>"),

        row("GetPublicAccessBlock", "GET ?publicAccessBlock", 404, "GetBucketPublicAccessBlock"),
        row("DeletePublicAccessBlock", "DELETE ?publicAccessBlock", 204, "PutBucketPublicAccessBlock"),
        row("PutPublicAccessBlock", "PUT ?publicAccessBlock", 200, "PutBucketPublicAccessBlock").body(
            "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls></PublicAccessBlockConfiguration>"),
    ]
}

#[rustfmt::skip]
fn objects() -> Vec<Row> {
    const RETENTION: &str =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2098-01-01T00:00:00Z</RetainUntilDate></Retention>";
    const ATTRIBUTES: &[(&str, &str)] = &[("x-amz-object-attributes", "ETag")];
    let (row, retained) = (given(Precondition::Object(&[])), given(Precondition::Object(RETAINED)));
    let (held, archived) = (given(Precondition::Object(HELD)), given(Precondition::Object(&[("x-amz-storage-class", "GLACIER")])));
    vec![
        row("GetObject", "GET /old", 200, "GetObject@old"),
        row("GetObject", "GET /old?versionId={version}", 200, "GetObjectVersion@old"),
        row("HeadObject", "HEAD /old", 200, "GetObject@old"),
        row("HeadObject", "HEAD /old?versionId={version}", 200, "GetObjectVersion@old"),
        row("GetObjectAttributes", "GET /old?attributes", 200, "GetObject@old GetObjectAttributes@old").headers(ATTRIBUTES),
        row("GetObjectAttributes", "GET /old?attributes&versionId={version}", 200,
            "GetObjectVersion@old GetObjectVersionAttributes@old").headers(ATTRIBUTES),
        archived("RestoreObject", "POST /old?restore", 200, "RestoreObject@old")
            .body("<RestoreRequest><Days>1</Days></RestoreRequest>"),

        row("DeleteObject", "DELETE /old", 204, "DeleteObject@old"),
        row("DeleteObject", "DELETE /old?versionId={version}", 204, "DeleteObjectVersion@old"),
        retained("DeleteObject", "DELETE /old?versionId={version}", 204,
            "DeleteObjectVersion@old BypassGovernanceRetention@old").headers(BYPASS),

        row("GetObjectAcl", "GET /old?acl", 200, "GetObjectAcl@old"),
        row("GetObjectAcl", "GET /old?acl&versionId={version}", 200, "GetObjectVersionAcl@old").with_acls(),
        row("PutObjectAcl", "PUT /old?acl", 200, "PutObjectAcl@old").header(ACL, "private").with_acls(),
        row("PutObjectAcl", "PUT /old?acl&versionId={version}", 200, "PutObjectVersionAcl@old")
            .header(ACL, "private").with_acls(),

        row("GetObjectTagging", "GET /old?tagging", 200, "GetObjectTagging@old"),
        row("GetObjectTagging", "GET /old?tagging&versionId={version}", 200, "GetObjectVersionTagging@old"),
        row("PutObjectTagging", "PUT /old?tagging", 200, "PutObjectTagging@old").body(TAGS),
        row("PutObjectTagging", "PUT /old?tagging&versionId={version}", 200, "PutObjectVersionTagging@old").body(TAGS),
        row("DeleteObjectTagging", "DELETE /old?tagging", 204, "DeleteObjectTagging@old"),
        row("DeleteObjectTagging", "DELETE /old?tagging&versionId={version}", 204, "DeleteObjectVersionTagging@old"),

        retained("GetObjectRetention", "GET /old?retention", 200, "GetObjectRetention@old"),
        row("PutObjectRetention", "PUT /old?retention", 200, "PutObjectRetention@old").body(RETENTION),
        retained("PutObjectRetention", "PUT /old?retention", 200, "PutObjectRetention@old BypassGovernanceRetention@old")
            .headers(BYPASS).body(RETENTION),
        held("GetObjectLegalHold", "GET /old?legal-hold", 200, "GetObjectLegalHold@old"),
        held("PutObjectLegalHold", "PUT /old?legal-hold", 200, "PutObjectLegalHold@old")
            .body("<LegalHold><Status>OFF</Status></LegalHold>"),
    ]
}

#[rustfmt::skip]
fn writes() -> Vec<Row> {
    const EVERYTHING: &str =
        "PutObject@new PutObjectTagging@new PutObjectAcl@new PutObjectRetention@new PutObjectLegalHold@new";
    let everything = |row: Row| row.headers(TAGGED).header(ACL, "public-read").headers(RETAINED).headers(HELD).with_acls();
    let (empty, object, upload) = (given(Precondition::Bucket), given(Precondition::Object(&[])), given(Precondition::Upload));
    let tagged = given(Precondition::Object(TAGGED));
    let (old, old_version) = ("/{bucket}/old", "/{bucket}/old?versionId={version}");
    let part = "PUT /new?partNumber=2&uploadId={upload}";
    vec![
        empty("PutObject", "PUT /new", 200, "PutObject@new").body("bytes"),
        empty("PutObject", "PUT /new", 200, "PutObject@new").header(ACL, "bucket-owner-full-control"),
        empty("PutObject", "PUT /new", 200, "PutObject@new PutObjectAcl@new")
            .header("x-amz-grant-read", "id={guest}").with_acls(),
        everything(empty("PutObject", "PUT /new", 200, EVERYTHING).body("bytes")),

        empty("PostObject", "POST", 204, "PutObject@new").header("key", "new"),
        empty("PostObject", "POST", 204, "PutObject@new PutObjectTagging@new PutObjectAcl@new")
            .header("key", "new").header("tagging", TAGS).header("acl", "public-read").with_acls(),

        object("CopyObject", "PUT /new", 200, "PutObject@new GetObject@old").header(SOURCE, old),
        object("CopyObject", "PUT /new", 200, "PutObject@new GetObjectVersion@old").header(SOURCE, old_version),
        tagged("CopyObject", "PUT /new", 200, "PutObject@new GetObject@old GetObjectTagging@old PutObjectTagging@new")
            .header(SOURCE, old),
        everything(object("CopyObject", "PUT /new", 200,
            "GetObject@old PutObject@new PutObjectTagging@new PutObjectAcl@new PutObjectRetention@new PutObjectLegalHold@new"))
            .header(SOURCE, old).header("x-amz-tagging-directive", "REPLACE"),
        object("RenameObject", "PUT /new?renameObject", 200, "PutObject@new GetObject@old DeleteObject@old")
            .header("x-amz-rename-source", old),
        tagged("RenameObject", "PUT /new?renameObject", 200,
            "PutObject@new GetObject@old DeleteObject@old GetObjectTagging@old PutObjectTagging@new")
            .header("x-amz-rename-source", old),
        object("PutObject", "PUT /old", 412, "PutObject@old GetObject@old").header("if-match", "\"x\""),
        object("DeleteObject", "DELETE /old", 412, "DeleteObject@old GetObject@old").header("if-match", "\"x\""),

        empty("CreateMultipartUpload", "POST /new?uploads", 200, "PutObject@new"),
        everything(empty("CreateMultipartUpload", "POST /new?uploads", 200, EVERYTHING)),
        upload("UploadPart", part, 200, "PutObject@new").body("bytes"),
        upload("UploadPartCopy", part, 200, "PutObject@new GetObject@old").header(SOURCE, old),
        upload("UploadPartCopy", part, 200, "PutObject@new GetObjectVersion@old").header(SOURCE, old_version),
        upload("ListParts", "GET /new?uploadId={upload}", 200, "ListMultipartUploadParts@new"),
        upload("AbortMultipartUpload", "DELETE /new?uploadId={upload}", 204, "AbortMultipartUpload@new"),
        upload("CompleteMultipartUpload", "POST /new?uploadId={upload}", 200, "PutObject@new").body(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"),
    ]
}

#[rustfmt::skip]
fn lists_of_keys() -> Vec<Row> {
    const VERSION: &str = "<Delete><Object><Key>old</Key><VersionId>{version}</VersionId></Object></Delete>";
    let (row, retained) = (given(Precondition::Object(&[])), given(Precondition::Object(RETAINED)));
    vec![
        row("GetObjects", "POST ?x-holdfast-get-objects", 200, "GetObject@old")
            .body("<GetObjects><Object><Key>old</Key></Object></GetObjects>"),
        row("DeleteObjects", "POST ?delete", 200, "DeleteObject@old").body("<Delete><Object><Key>old</Key></Object></Delete>"),
        row("DeleteObjects", "POST ?delete", 200, "DeleteObjectVersion@old").body(VERSION),
        retained("DeleteObjects", "POST ?delete", 200, "DeleteObjectVersion@old BypassGovernanceRetention@old")
            .headers(BYPASS).body(VERSION),
    ]
}

#[rustfmt::skip]
fn history() -> Vec<Row> {
    const AS_OF: &[(&str, &str)] = &[("x-holdfast-as-of", "{snapshot}")];
    let row = given(Precondition::Snapshot);
    let [idle, running] = [false, true].map(|is_running| given(Precondition::Restore { is_running }));
    vec![
        row("CreateSnapshot", "POST ?x-holdfast-snapshot={unused}", 200, "holdfast:CreateSnapshot"),
        row("ListSnapshots", "GET ?x-holdfast-snapshots", 200, "holdfast:ListSnapshots"),
        row("DeleteSnapshot", "POST ?x-holdfast-snapshot-delete={snapshot}", 204, "holdfast:DeleteSnapshot"),
        // The bucket has no change feed, and only an allowed request gets this error.
        row("ListChanges", "GET ?x-holdfast-changes", 409, "holdfast:ReadChanges ListBucket"),
        // Likewise, a store with one region has no pins.
        row("CreatePin", "POST ?x-holdfast-pin", 400, "holdfast:PinObjects ListBucket"),
        row("ListPins", "GET ?x-holdfast-pin", 200, "holdfast:PinObjects ListBucket"),
        row("DeletePin", "POST ?x-holdfast-pin-delete", 404, "holdfast:PinObjects ListBucket"),

        row("ListHistory", "GET ?x-holdfast-history&path=old", 200, "holdfast:ReadHistory ListBucket"),
        row("SetHistoryWindow", "POST ?x-holdfast-history-window=60", 204, "holdfast:SetHistoryWindow"),
        row("PreviewRestore", "GET ?x-holdfast-restore-preview={snapshot}", 200, "holdfast:ReadHistory ListBucket"),
        row("GetRestore", "GET ?x-holdfast-restore", 200, "holdfast:ReadHistory ListBucket"),
        // The bucket has no window, so the restore takes a snapshot.
        idle("StartRestore", "POST ?x-holdfast-restore={snapshot}&path=old", 200,
            "holdfast:ReadHistory ListBucket PutObject@old holdfast:CreateSnapshot"),
        running("CancelRestore", "POST ?x-holdfast-restore-cancel&path=old", 200, "holdfast:ReadHistory ListBucket PutObject@old"),

        row("GetObject", "GET /old", 200, "GetObject@old holdfast:ReadHistory@old").headers(AS_OF),
        row("ListObjectVersions", "GET ?versions", 200, "ListBucketVersions holdfast:ReadHistory").headers(AS_OF),
        row("ListObjectsV2", "GET ?list-type=2", 200, "ListBucket holdfast:ReadHistory").headers(AS_OF),
        row("CopyObject", "PUT /new", 200, "PutObject@new GetObject@old holdfast:ReadHistory@old")
            .header(SOURCE, "/{bucket}--{snapshot}-s3alias/old"),
    ]
}
