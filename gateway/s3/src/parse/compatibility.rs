//! Tests `docs/s3-compat.md`, which states how each operation handles each query parameter and
//! header.
//!
//! `model.txt` has a line for every parameter, request header and response header in AWS's model of
//! S3 (2006-03-01), with the implemented operations that have it:
//! `kind name operation operation ...`. Every such name must be on the page. Each operation is
//! parsed with and without each name, and the difference is compared with the page's row.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::address::Addressing;
use crate::error::ErrorCode;
use crate::route::{Entry, Level, OPERATIONS, SUBRESOURCES, Verb};

const MODEL: &str = include_str!("compatibility/model.txt");

/// The result of parsing a request: the operation with its input, and the digests declared for its
/// body.
type Outcome = Result<(Operation, Option<String>), S3Error>;

struct TestRequest {
    entry: &'static Entry,
    kind: OperationKind,
    query: Vec<(&'static str, &'static str)>,
    headers: Vec<(&'static str, &'static str)>,
}

/// Returns a minimal request for every implemented operation. PostObject is skipped, because a
/// form's fields count as PutObject's headers.
fn operations() -> Vec<TestRequest> {
    let built = OPERATIONS
        .iter()
        .filter_map(|entry| Some((entry, entry.built?)));
    built
        .filter(|(_, kind)| *kind != OperationKind::PostObject)
        .map(|(entry, kind)| TestRequest {
            entry,
            kind,
            query: base_query(entry),
            headers: base_headers(kind),
        })
        .collect()
}

fn base_query(entry: &'static Entry) -> Vec<(&'static str, &'static str)> {
    let value = |word| match word {
        "list-type" => "2",
        "partNumber" => "1",
        "uploadId" => "u1",
        "x-holdfast-history-window" => "off",
        "x-holdfast-snapshot" | "x-holdfast-snapshot-delete" => "v1",
        _ if entry.name.ends_with("Group") && entry.name != "CreateGroup" => {
            "0123456789abcdef0123456789abcdef"
        }
        _ => "",
    };
    let mut query: Vec<_> = entry
        .words
        .iter()
        .map(|word| (*word, value(*word)))
        .collect();
    if ["ListMultipartUploads", "ListObjectVersions"].contains(&entry.name) {
        // These listings ignore `upload-id-marker` or reject `version-id-marker` without a key
        // marker.
        query.push(("key-marker", "k"));
    }
    query
}

/// Returns the headers that the operation requires, or that enable other headers.
fn base_headers(kind: OperationKind) -> Vec<(&'static str, &'static str)> {
    match kind {
        OperationKind::CopyObject => vec![
            ("x-amz-copy-source", "/src/k"),
            ("x-amz-metadata-directive", "REPLACE"),
            ("x-amz-tagging-directive", "REPLACE"),
        ],
        OperationKind::UploadPartCopy => vec![("x-amz-copy-source", "/src/k")],
        OperationKind::RenameObject => vec![("x-amz-rename-source", "/buc/old")],
        OperationKind::GetObjectAttributes => vec![("x-amz-object-attributes", "ETag")],
        OperationKind::PutObjectLockConfiguration
        | OperationKind::PutObjectRetention
        | OperationKind::PutObjectLegalHold => {
            vec![("content-md5", "XUFAKrxLKna5cZ2REBfFkg==")]
        }
        _ => vec![],
    }
}

fn document(kind: OperationKind) -> &'static str {
    match kind {
        OperationKind::PutBucketVersioning => {
            "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        }
        OperationKind::PutObjectTagging | OperationKind::PutBucketTagging => {
            "<Tagging><TagSet></TagSet></Tagging>"
        }
        OperationKind::PutObjectLockConfiguration => {
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>\
             </ObjectLockConfiguration>"
        }
        OperationKind::PutObjectRetention => {
            "<Retention><Mode>GOVERNANCE</Mode>\
             <RetainUntilDate>2040-01-01T00:00:00Z</RetainUntilDate></Retention>"
        }
        OperationKind::PutObjectLegalHold => "<LegalHold><Status>ON</Status></LegalHold>",
        OperationKind::PutBucketEncryption => {
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
             <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
             </ServerSideEncryptionConfiguration>"
        }
        OperationKind::PutBucketNotificationConfiguration => "<NotificationConfiguration/>",
        OperationKind::PutBucketLifecycleConfiguration => {
            "<LifecycleConfiguration><Rule><ID>a</ID><Status>Enabled</Status><Filter/>\
             <Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>"
        }
        OperationKind::PutBucketOwnershipControls => {
            "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership>\
             </Rule></OwnershipControls>"
        }
        OperationKind::PutPublicAccessBlock => {
            "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls>\
             <IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy>\
             <RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>"
        }
        OperationKind::PutBucketAcl | OperationKind::PutObjectAcl => {
            "<AccessControlPolicy><AccessControlList/></AccessControlPolicy>"
        }
        OperationKind::PutBucketPolicy => {
            r#"{"Statement": {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
                "Resource": "arn:aws:s3:::buc/*"}}"#
        }
        OperationKind::PutBucketWebsite => {
            "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument>\
             </WebsiteConfiguration>"
        }
        OperationKind::PutBucketReplication => {
            "<ReplicationConfiguration><Rule><Status>Enabled</Status><Destination>\
             <Bucket>arn:aws:s3:::buc@west</Bucket></Destination></Rule></ReplicationConfiguration>"
        }
        OperationKind::PutBucketCors => {
            "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin>\
             <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
        }
        OperationKind::GetObjects => "<GetObjects><Object><Key>k</Key></Object></GetObjects>",
        OperationKind::DeleteObjects => "<Delete><Object><Key>k</Key></Object></Delete>",
        OperationKind::CompleteMultipartUpload => {
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>a</ETag></Part>\
             </CompleteMultipartUpload>"
        }
        _ => "",
    }
}

impl TestRequest {
    fn outcome(
        &self,
        query: Option<(&'static str, &'static str)>,
        header: Option<(&str, &'static str)>,
    ) -> Outcome {
        let path = match self.entry.level {
            Level::Service => "/",
            Level::Bucket => "/buc",
            Level::Object => "/buc/key",
        };
        let pairs = self.query.iter().chain(query.as_ref());
        let pairs: Vec<String> = pairs
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let method = match self.entry.verb {
            Verb::Get => "GET",
            Verb::Head => "HEAD",
            Verb::Put => "PUT",
            Verb::Post => "POST",
            Verb::Delete => "DELETE",
        };
        let uri = format!("{path}?{}", pairs.join("&"));
        let mut request = http::Request::builder().method(method).uri(uri);
        let replaced = header.map(|(name, _)| name);
        for (name, value) in &self.headers {
            if Some(*name) != replaced {
                request = request.header(*name, *value);
            }
        }
        if let Some((name, value)) = header {
            request = request.header(name, value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        let route = Route::of(&head, &Addressing::default())?;
        let headers = Headers::of(&head, &route.query)?;
        let claims = match body_use(route.kind) {
            BodyUse::None => None,
            BodyUse::Object => Some(body_claims(&headers)?),
            BodyUse::Document { .. } => Some(document_claims(route.kind, &headers)?),
        };
        let operation = operation(&route, &headers, document(self.kind).as_bytes())?;
        Ok((operation, claims.map(|claims| format!("{claims:?}"))))
    }

    fn has_a_body(&self) -> bool {
        body_use(self.kind) != BodyUse::None
    }
}

/// Classifies the effect of a parameter, in the terms that the page uses.
fn status(without: &Outcome, with: &Outcome) -> &'static str {
    match (without, with) {
        (_, Err(error)) if error.code() == ErrorCode::NotImplemented => "501",
        (_, Err(error)) if error.code() == ErrorCode::AccessControlListNotSupported => "400",
        (Ok(one), Ok(other)) if one == other => "ignored",
        _ => "works",
    }
}

/// Returns a non-default value, so that the parsed request differs if the parameter is read.
fn sample_of_query(name: &str) -> &'static str {
    match name {
        "encoding-type" => "url",
        "fetch-owner" => "true",
        "partNumber" => "2",
        "continuation-token" => "x",
        name if name.starts_with("max-") || name.ends_with("-number-marker") => "7",
        _ => "v",
    }
}

fn sample_of_header(name: &str) -> &'static str {
    match name {
        "content-md5" => "1B2M2Y8AsgTpgAmY7PhCfg==",
        "if-none-match" => "*",
        "if-match" | "x-amz-copy-source-if-match" | "x-amz-copy-source-if-none-match" => "abc",
        "range" | "x-amz-copy-source-range" => "bytes=0-1",
        "x-amz-acl" => "public-read",
        "x-amz-bucket-namespace" => "account-regional",
        "x-amz-bucket-object-lock-enabled" | "x-amz-bypass-governance-retention" => "true",
        "x-amz-skip-destination-validation" => "true",
        "x-amz-server-side-encryption-bucket-key-enabled" => "true",
        "x-amz-checksum-algorithm" => "SHA256",
        "x-amz-checksum-mode" => "ENABLED",
        "x-amz-checksum-crc32" | "x-amz-checksum-crc32c" => "AAAAAQ==",
        "x-amz-checksum-crc64nvme" | "x-amz-checksum-xxhash64" | "x-amz-checksum-xxhash3" => {
            "AAAAAAAAAAA="
        }
        "x-amz-checksum-md5" | "x-amz-checksum-xxhash128" => "AAAAAAAAAAAAAAAAAAAAAA==",
        "x-amz-checksum-sha512" => {
            "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=="
        }
        "x-amz-checksum-sha1" => "AAAAAAAAAAAAAAAAAAAAAAAAAAA=",
        "x-amz-checksum-sha256" => "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
        "x-amz-copy-source" => "/other/k",
        "x-amz-max-parts" | "x-amz-part-number-marker" | "x-amz-mp-object-size" => "7",
        "x-amz-metadata-directive" | "x-amz-tagging-directive" => "COPY",
        "x-amz-object-annotation-directive" => "COPY",
        "x-amz-object-attributes" => "ObjectSize",
        "x-amz-object-lock-event-hold" | "x-amz-object-lock-legal-hold" => "ON",
        "x-amz-object-ownership" => "ObjectWriter",
        "x-amz-server-side-encryption" => "AES256",
        "x-amz-storage-class" => "COLD",
        "x-amz-tagging" => "a=b",
        "x-amz-website-redirect-location" => "/other",
        "x-amz-transition-default-minimum-object-size" => "varies_by_storage_class",
        name if name.ends_with("modified-since") => "Thu, 01 Dec 1994 16:00:00 GMT",
        _ => "v",
    }
}

/// A row of the page's tables: the names, the operations that it covers, and the status.
struct Row {
    names: Vec<String>,
    scope: String,
    status: String,
}

impl Row {
    /// Returns whether the row applies to an operation.
    fn applies_to(&self, request: &TestRequest) -> bool {
        match self.scope.as_str() {
            "everywhere" => true,
            "with a body" => request.has_a_body(),
            _ => self.names_operation(request),
        }
    }

    fn names_operation(&self, request: &TestRequest) -> bool {
        self.scope
            .split(", ")
            .any(|name| name == request.entry.name)
    }
}

/// Returns the rows of the tables below a heading.
fn rows(heading: &str) -> Vec<Row> {
    let path = "../../docs/s3-compat.md";
    let page = std::fs::read_to_string(path).unwrap();
    let (_, section) = page.split_once(&format!("\n## {heading}\n")).unwrap();
    let section = section.split("\n## ").next().unwrap();
    let cells = section.lines().filter(|line| line.starts_with("| `"));
    cells
        .map(|line| {
            let cells: Vec<&str> = line.trim_matches('|').split(" | ").map(str::trim).collect();
            assert_eq!(cells.len(), 4, "{line}");
            let names = cells[0].split(", ");
            Row {
                names: names
                    .map(|name| name.trim_matches('`').to_owned())
                    .collect(),
                scope: cells[1].replace('`', ""),
                status: cells[2].to_owned(),
            }
        })
        .collect()
}

/// Maps each name in AWS's model to the operations that have it.
fn model(kind: &str) -> BTreeMap<&'static str, BTreeSet<&'static str>> {
    let lines = MODEL.lines().filter_map(|line| line.strip_prefix(kind));
    lines
        .filter_map(|line| line.strip_prefix(' '))
        .map(|line| {
            let mut words = line.split(' ');
            (words.next().unwrap(), words.collect())
        })
        .collect()
}

/// Returns the page's status for `name` on an operation, and whether a row covers that operation
/// explicitly.
fn documented_status<'r>(rows: &'r [Row], name: &str, request: &TestRequest) -> (&'r str, bool) {
    let rows_for_name: Vec<&Row> = rows
        .iter()
        .filter(|row| {
            row.names
                .iter()
                .any(|known| known.eq_ignore_ascii_case(name))
        })
        .collect();
    // A row that names the operation takes precedence over one for all operations with a body.
    let named = rows_for_name
        .iter()
        .find(|row| row.names_operation(request));
    let applicable = named.or_else(|| rows_for_name.iter().find(|row| row.applies_to(request)));
    if let Some(applicable) = applicable {
        return (&applicable.status, true);
    }
    let elsewhere = rows_for_name.iter().find(|row| row.scope == "elsewhere");
    (elsewhere.map_or("ignored", |row| &row.status), false)
}

/// Tests each name on each operation, and reports all differences from the page.
fn compare(
    kind: &str,
    rows: &[Row],
    parse_without_and_with: impl Fn(&TestRequest, &'static str) -> Option<(Outcome, Outcome)>,
) {
    let (model, operations) = (model(kind), operations());
    let mut mismatches = Vec::new();
    let described: BTreeSet<String> = rows
        .iter()
        .flat_map(|row| row.names.iter().map(|name| name.to_ascii_lowercase()))
        .collect();
    for (name, aws_operations) in &model {
        if !described.contains(&name.to_ascii_lowercase()) {
            mismatches.push(format!("{name} is not on the page"));
        }
        for request in &operations {
            let Some((without, with)) = parse_without_and_with(request, name) else {
                continue;
            };
            if with
                .as_ref()
                .is_ok_and(|(other, _)| other.kind() != request.kind)
            {
                // This name selects a different operation, which has its own row.
                continue;
            }
            let (documented_status, is_documented) = documented_status(rows, name, request);
            let found = status(&without, &with);
            let operation = request.entry.name;
            if documented_status != found {
                let with = with.map_err(|error| error.code());
                mismatches.push(format!(
                    "{name} of {operation}: {documented_status} on the page, {found}: {with:?}"
                ));
            }
            if aws_operations.contains(operation) && !is_documented {
                mismatches.push(format!(
                    "{name} of {operation} is AWS's and not on the page"
                ));
            }
        }
    }
    for row in rows {
        let named = row.scope.split(", ").filter(|name| *name != "everywhere");
        for name in named.filter(|name| !["elsewhere", "with a body"].contains(name)) {
            let exists = OPERATIONS.iter().any(|entry| entry.name == name);
            assert!(exists, "{name} of {:?} is no operation", row.names);
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
}

#[test]
fn minimal_request_of_each_operation_parses() {
    for request in operations() {
        let found = request.outcome(None, None);
        let kind = found.as_ref().map(|(operation, _)| operation.kind());
        assert_eq!(kind.ok(), Some(request.kind), "{found:?}");
        // An unknown parameter is ignored on reads, where that can't lose data.
        let unknown = request.outcome(Some(("unknown", "v")), None);
        match request.entry.verb {
            Verb::Get | Verb::Head => assert_eq!(unknown.ok(), request.outcome(None, None).ok()),
            Verb::Put | Verb::Post | Verb::Delete => {
                assert_eq!(unknown.unwrap_err().code(), ErrorCode::NotImplemented);
            }
        }
        let unknown = request.outcome(Some(("x-id", request.entry.name)), None);
        assert_eq!(unknown.ok(), request.outcome(None, None).ok());
        let unknown = request.outcome(None, Some(("x-amz-unknown", "v")));
        assert_eq!(unknown.ok(), request.outcome(None, None).ok());
    }
}

#[test]
fn page_matches_handling_of_each_query_parameter() {
    compare("query", &rows("Query parameters"), |request, name| {
        let mut plain = TestRequest {
            entry: request.entry,
            kind: request.kind,
            query: request.query.clone(),
            headers: request.headers.clone(),
        };
        let without = plain.outcome(None, None);
        // If the operation already has this parameter, replace its value.
        plain.query.retain(|(own, _)| *own != name);
        let with = plain.outcome(Some((name, sample_of_query(name))), None);
        Some((without, with))
    });
}

#[test]
fn page_matches_handling_of_each_request_header() {
    compare("header", &rows("Request headers"), |request, name| {
        // The body's reader checks the length, and authorization checks the owner.
        if name == "content-length" || name.ends_with("expected-bucket-owner") {
            return None;
        }
        let header = if name == "x-amz-meta-" {
            "x-amz-meta-a"
        } else {
            name
        };
        let without = request.outcome(None, None);
        let with = request.outcome(None, Some((header, sample_of_header(name))));
        Some((without, with))
    });
}

#[test]
fn page_lists_each_response_header() {
    let rows = rows("Response headers");
    let described: BTreeSet<String> = rows
        .iter()
        .flat_map(|row| row.names.iter().map(|name| name.to_ascii_lowercase()))
        .collect();
    let missing: Vec<&str> = model("answer")
        .into_keys()
        .filter(|name| !described.contains(*name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
    for row in rows {
        let is_known = ["sent", "never"].contains(&row.status.as_str());
        assert!(is_known, "{:?}: {}", row.names, row.status);
    }
}

#[test]
fn page_lists_each_subresource() {
    let path = "../../docs/s3-compat.md";
    let page = std::fs::read_to_string(path).unwrap();
    let (_, words) = page.split_once("\n<!-- words -->\n").unwrap();
    let words = words.split("\n\n").next().unwrap();
    let found: BTreeSet<&str> = words.split('`').skip(1).step_by(2).collect();
    assert_eq!(found, SUBRESOURCES.iter().copied().collect());
}
