//! The gateway's interface for imports and links: requests on behalf of a bucket's owner, and
//! conversions between stored values and S3 types.
//!
//! An *import* copies a bucket from another S3 service, and a *link* is such a service, to which
//! buckets can also be replicated. Both are implemented in the `links` crate.

use std::ops::Range;
use std::sync::Arc;

use futures::TryStreamExt;
use holdfast_identity::{AccountId, Identity, Principal};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::{Bucket, BucketId, ChangeCause, Version};
use holdfast_metadata::objects::foreign::Foreign;
use http::Response;
use http::header::CONTENT_LENGTH;
use http::request::Parts;

pub use super::convert::{stored_attributes, stored_class, tags, text};
pub use super::copy::rewrite::digested;
pub use super::encryption::kms::context_json;
pub use super::error::{metadata_failure, provoked, unavailable};
use super::handler::WriteMode;
pub use super::import::{CacheLookup, CopyUp, ImportSource, SourceLookup};
pub use super::object_lock::{shown_lock, stored_lock};
pub use super::put::replica::{replica_header, replica_id};
use holdfast_s3::address::Addressing;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{self, ByteStream, ObjectBody, Operation, OperationKind};
use holdfast_s3::parse::{self, BodyUse};
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;

use super::{Gateway, Handler};
use crate::access::{self, Facts};
use crate::pipeline::dispatch::{Invocation, dispatch};
use crate::request::Request;

/// Makes requests to one bucket on behalf of its owner, without authorization. Cheap to clone.
#[derive(Clone)]
pub struct Owner {
    handler: Handler,
}

impl Gateway {
    /// Returns the metadata handle.
    pub const fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Returns the region name that clients see.
    pub fn client_region(&self) -> &str {
        self.region.as_str()
    }

    /// Returns the blob store.
    pub const fn blobs(&self) -> &holdfast_erasure::Blobs {
        &self.blobs
    }

    /// Returns the master keys.
    pub fn keyring(&self) -> &holdfast_sealing::Keyring {
        &self.keyring
    }

    /// Loads a bucket with its current settings. Fails with `NoSuchBucket` if it does not exist.
    #[boxed]
    pub async fn existing_bucket(&self, name: &BucketName) -> Result<Arc<BucketContext>, S3Error> {
        let found = self.load_context(None, Some(name)).await?.bucket;
        found.ok_or_else(|| S3Error::no_such_bucket(name))
    }

    fn owners_request(&self, bucket: Arc<BucketContext>) -> Request {
        const NAME: &str = "holdfast-link";
        let mut request = Request {
            principal: Principal::Signed(Arc::new(Identity::root(
                bucket.access.owner.clone(),
                NAME,
            ))),
            bucket: Some(bucket),
            ..Request::internal(NAME, NAME, self.now())
        };
        request.facts.is_server_copy = true;
        request.facts.region = Some(self.region.as_str().into());
        request
    }

    /// Returns a handle that acts as the bucket's owner, and the bucket's current settings. Fails
    /// with `NoSuchBucket` if the bucket is missing, or if the name now belongs to a bucket with
    /// another id.
    #[boxed]
    pub async fn as_owner(
        &self,
        name: &BucketName,
        id: BucketId,
    ) -> Result<(Owner, Arc<BucketContext>), S3Error> {
        let bucket = self.existing_bucket(name).await?;
        if bucket.bucket.id != id {
            return Err(S3Error::no_such_bucket(name));
        }
        let request = Arc::new(self.owners_request(Arc::clone(&bucket)));
        let handler = Handler::for_write(self, &request, ChangeCause::Request);
        Ok((Owner { handler }, bucket))
    }

    /// Runs a path-style request without a signature, on a bucket of `account`.
    #[boxed]
    pub async fn run_for_account(
        &self,
        account: &AccountId,
        head: &Parts,
        bytes: ByteStream,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let route = Route::of(head, &Addressing::new(Vec::<String>::new()))?;
        let headers = Headers::of(head, &route.query)?;
        let name = route
            .target
            .bucket()
            .ok_or(S3Error::new(ErrorCode::AccessDenied))?;
        let bucket = self.existing_bucket(name).await?;
        if bucket.bucket.owner != *account {
            return Err(S3Error::message(
                ErrorCode::AccessDenied,
                "The bucket belongs to another account.",
            ));
        }
        let (document, body) = if parse::body_use(route.kind) == BodyUse::Object {
            let len = headers
                .get(&CONTENT_LENGTH)?
                .and_then(|it| it.parse().ok())
                .unwrap_or(0);
            (
                Vec::new(),
                Some(digested(bytes, len, parse::body_claims(&headers)?)),
            )
        } else {
            (bytes.try_collect::<Vec<_>>().await?.concat(), None)
        };
        let operation = parse::operation(&route, &headers, &document)?;
        let mut request = self.owners_request(bucket);
        request.facts = Facts::of(route.kind, head, headers, route.query);
        request.facts.is_server_copy = true;
        request.facts.region = Some(self.region.as_str().into());
        // The bucket's policy and default encryption apply as they do to its owner.
        request.is_internal = false;
        access::check_server_copy(&request, route.kind)?;
        access::authorize(&request, &route.target).map_err(with_statement)?;
        dispatch(
            Invocation {
                service: self,
                context: &Arc::new(request),
                body,
                location: "",
            },
            operation,
        )
        .await
        .map_err(with_statement)
    }
}

/// Puts the deciding policy statement into the message of an `AccessDenied`. Only operators read
/// this message.
fn with_statement(error: S3Error) -> S3Error {
    match error
        .cause()
        .filter(|_| error.code() == ErrorCode::AccessDenied)
    {
        Some(cause) => S3Error::message(
            ErrorCode::AccessDenied,
            format!("{cause}. {}", access::EXEMPT_COPIES),
        ),
        None => error,
    }
}

impl Owner {
    /// Makes the written version keep the version id, time and ETag that it has in another store.
    #[must_use]
    pub fn with_foreign(mut self, foreign: Foreign) -> Self {
        self.handler.mode = WriteMode::Foreign(Arc::new(foreign));
        self
    }

    /// Fails if the bucket's data may not be stored in this region.
    pub fn check_region(&self, bucket: &Bucket) -> Result<(), S3Error> {
        self.handler.check_region(bucket)
    }

    /// Whether the bucket has a default KMS key.
    pub fn has_default_key(&self, bucket: &Bucket) -> Result<bool, S3Error> {
        Ok(self.handler.default_kms_key(bucket)?.is_some())
    }

    /// Whether the bucket has a default KMS key, and the version has no KMS key at all.
    pub fn lacks_kms_key(&self, bucket: &Bucket, version: &Version) -> Result<bool, S3Error> {
        let has_key = super::encryption::kms_of(&version.attributes).is_some();
        Ok(!has_key && self.has_default_key(bucket)?)
    }

    /// Reads a range of a version. Returns `None` if the version no longer exists.
    #[boxed]
    pub async fn read(
        &self,
        bucket: &BucketName,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Option<ByteStream>, S3Error> {
        self.handler.read_for_transfer(bucket, version, range).await
    }

    /// Runs an operation that has no object body, in the same way as a client's request.
    #[boxed]
    pub async fn run(&self, operation: Operation) -> Result<Response<ResponseBody>, S3Error> {
        self.check(operation.kind())?;
        let invocation = Invocation {
            service: &*self.handler,
            context: &self.handler.request,
            body: None,
            location: "",
        };
        dispatch(invocation, operation).await
    }

    /// Runs PutObject.
    #[boxed]
    pub async fn put_object(
        &self,
        input: op::PutObjectInput,
        body: ObjectBody,
    ) -> Result<op::PutObjectOutput, S3Error> {
        self.check(OperationKind::PutObject)?;
        self.handler.put_object(input, body).await
    }

    /// Runs DeleteObject.
    #[boxed]
    pub async fn delete_object(
        &self,
        input: op::DeleteObjectInput,
    ) -> Result<op::DeleteObjectOutput, S3Error> {
        self.check(OperationKind::DeleteObject)?;
        self.handler.delete_object(input).await
    }

    /// Runs CreateMultipartUpload.
    #[boxed]
    pub async fn create_multipart_upload(
        &self,
        input: op::CreateMultipartUploadInput,
    ) -> Result<op::CreateMultipartUploadOutput, S3Error> {
        self.check(OperationKind::CreateMultipartUpload)?;
        self.handler.create_multipart_upload(input).await
    }

    /// Runs UploadPart.
    #[boxed]
    pub async fn upload_part(
        &self,
        input: op::UploadPartInput,
        body: ObjectBody,
    ) -> Result<op::UploadPartOutput, S3Error> {
        self.handler.upload_part(input, body).await
    }

    /// Runs CompleteMultipartUpload.
    #[boxed]
    pub async fn complete_multipart_upload(
        &self,
        input: op::CompleteMultipartUploadInput,
    ) -> Result<op::CompleteMultipartUploadOutput, S3Error> {
        self.check(OperationKind::CompleteMultipartUpload)?;
        self.handler.complete_multipart_upload(input).await
    }

    fn check(&self, kind: OperationKind) -> Result<(), S3Error> {
        access::check_server_copy(&self.handler.request, kind)
    }

    /// Aborts an upload in the background.
    pub fn abandon_upload(self, input: op::AbortMultipartUploadInput) {
        let tasks = self.handler.tasks.clone();
        tasks.spawn(async move { self.handler.abort_multipart_upload(input).await });
    }
}
