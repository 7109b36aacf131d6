//! Calls the store for a parsed operation, and builds the response.
//!
//! Most operations call the store method of the same name, and `operations.rs` specifies how the
//! response is written. The functions below handle the operations that need more.

use holdfast_metadata::model::Versioning;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header::{DELETE_MARKER, REPLICA};
use holdfast_s3::op::{
    BucketInput, CompleteMultipartUploadInput, DeleteObjectsInput, HeadBucketInput, ObjectBody,
    ObjectLock, ObjectLockInput, ObjectTaggingInput, Operation, OperationKind, PostObjectInput,
    PutBucketLifecycleInput, PutObjectTaggingInput, TagSet,
};
use holdfast_s3::operations;
use holdfast_s3::post;
use holdfast_s3::response::{self, ResponseBody, document};
use holdfast_s3::xml;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use serde::Serialize;

use crate::pipeline::service::{RequestContext, S3Service};

/// An operation's response or S3 error.
type OperationResult = Result<Response<ResponseBody>, S3Error>;

/// Everything that dispatch needs besides the operation's own input.
pub struct Invocation<'a> {
    /// The store.
    pub service: &'a dyn S3Service,
    /// The request's context, including the caller.
    pub context: &'a RequestContext,
    /// The body of PutObject, PostObject and UploadPart.
    pub body: Option<ObjectBody>,
    /// The object's location, for the responses of CompleteMultipartUpload and PostObject.
    pub location: &'a str,
}

impl Invocation<'_> {
    /// Takes the body. The pipeline always provides one for the operations that call this.
    fn body(&mut self) -> Result<ObjectBody, S3Error> {
        let body = self.body.take();
        body.ok_or(S3Error::new(ErrorCode::InternalError))
    }
}

/// Expands to one match arm of `dispatch`, according to the operation's entry in the list.
macro_rules! answer {
    ($invocation:ident, $input:ident, read $method:ident() => $answer:expr) => {{
        let output = $invocation
            .service
            .$method($invocation.context, $input.clone())
            .await?;
        Ok(response_of_read(&$input, output, $answer))
    }};
    ($invocation:ident, $input:ident, write $method:ident($($body:ident)?) => $answer:expr) => {{
        let output = $invocation
            .service
            .$method($invocation.context, $input, $($invocation.$body()?)?)
            .await?;
        Ok(response_of_write(&output, $answer))
    }};
    ($invocation:ident, $input:ident, $run:ident $method:ident()) => {
        $method($invocation, $input).await
    };
}

macro_rules! dispatch {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                method: $method:ident,
                $(answer: $answer:expr,)?
            }
        )* }
        dispatch { $(
            $(#[$other_doc:meta])*
            $other:ident($other_input:ident) {
                answer: $function:ident($($argument:expr)?),
            }
        )* }
    ) => {
        /// Runs an operation on the store, and builds its response.
        ///
        /// # Errors
        /// The store's error.
        pub async fn dispatch(mut invocation: Invocation<'_>, operation: Operation) -> OperationResult {
            match operation {
                $(Operation::$name(input) => {
                    answer!(invocation, input, $run $method($($body)?) $(=> $answer)?)
                })*
                $(Operation::$other(input) => $function(invocation, input, $($argument)?).await,)*
            }
        }
    };
}

operations!(dispatch);

fn response_of_read<I, O>(
    input: &I,
    output: O,
    write: impl FnOnce(&I, O) -> Response<ResponseBody>,
) -> Response<ResponseBody> {
    write(input, output)
}

fn response_of_write<O>(
    output: &O,
    write: impl FnOnce(&O) -> Response<ResponseBody>,
) -> Response<ResponseBody> {
    write(output)
}

fn ok<O>(_: &O) -> Response<ResponseBody> {
    response::bare(StatusCode::OK)
}

fn no_content<O>(_: &O) -> Response<ResponseBody> {
    response::bare(StatusCode::NO_CONTENT)
}

fn json(report: &impl Serialize) -> Response<ResponseBody> {
    let text = serde_json::to_string(report).expect("reports have only text keys");
    let mut response = document(text);
    let content_type = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    response
}

async fn post_object(mut invocation: Invocation<'_>, input: PostObjectInput) -> OperationResult {
    let body = invocation.body()?;
    let put = invocation
        .service
        .post_object(invocation.context, input.put.clone(), body);
    Ok(post::post_object(&input, &put.await?, invocation.location))
}

/// Runs HeadBucket. Another Holdfast store that wants to replicate to the bucket sends the replica
/// header. The response then also reports whether the bucket accepts replicas.
async fn head_bucket(invocation: Invocation<'_>, input: HeadBucketInput) -> OperationResult {
    let request = invocation.context;
    let mut response =
        response::head_bucket(&invocation.service.head_bucket(request, input).await?);
    let is_versioned = request
        .bucket
        .as_ref()
        .is_some_and(|it| it.bucket.versioning == Versioning::Enabled);
    if request.facts.header(REPLICA).is_some() {
        let state = if is_versioned {
            "accepted"
        } else {
            "unversioned"
        };
        response
            .headers_mut()
            .insert(REPLICA, HeaderValue::from_static(state));
    }
    Ok(response)
}

async fn delete_objects(invocation: Invocation<'_>, input: DeleteObjectsInput) -> OperationResult {
    let quiet = input.quiet;
    let deleted = invocation
        .service
        .delete_objects(invocation.context, input)
        .await?;
    Ok(response::delete_objects(&deleted, quiet))
}

async fn complete_multipart_upload(
    invocation: Invocation<'_>,
    input: CompleteMultipartUploadInput,
) -> OperationResult {
    let completed = invocation
        .service
        .complete_multipart_upload(invocation.context, input)
        .await?;
    Ok(response::complete_multipart_upload(
        &completed,
        invocation.location,
    ))
}

async fn put_bucket_lifecycle(
    invocation: Invocation<'_>,
    input: PutBucketLifecycleInput,
) -> OperationResult {
    let minimum = input.configuration.transition_minimum;
    let stored = invocation
        .service
        .put_bucket_lifecycle(invocation.context, input);
    let warnings = stored.await?;
    let mut response = response::put_lifecycle(minimum);
    response::add_warning_headers(response.headers_mut(), &warnings.0);
    Ok(response)
}

async fn put_object_tagging(
    invocation: Invocation<'_>,
    input: PutObjectTaggingInput,
) -> OperationResult {
    let tagged = invocation
        .service
        .put_object_tagging(invocation.context, input)
        .await;
    let tagged = tagged.map_err(refuse_tags_of_marker)?;
    Ok(response::put_object_tagging(&tagged))
}

async fn get_object_tagging(
    invocation: Invocation<'_>,
    input: ObjectTaggingInput,
) -> OperationResult {
    let tagged = invocation
        .service
        .get_object_tagging(invocation.context, input)
        .await;
    let tagged = tagged.map_err(refuse_tags_of_marker)?;
    Ok(response::get_object_tagging(&tagged))
}

async fn delete_object_tagging(
    invocation: Invocation<'_>,
    object: ObjectTaggingInput,
) -> OperationResult {
    let tags = TagSet::default();
    let input = PutObjectTaggingInput { object, tags };
    let tagged = invocation
        .service
        .put_object_tagging(invocation.context, input)
        .await;
    let tagged = tagged.map_err(refuse_tags_of_marker)?;
    Ok(response::delete_object_tagging(&tagged))
}

/// Converts the 404 for a current delete marker into the 405 that tagging requests return.
fn refuse_tags_of_marker(error: S3Error) -> S3Error {
    let headers: Vec<_> = error.headers().cloned().collect();
    let is_marker = headers.iter().any(|(name, _)| *name == DELETE_MARKER);
    if error.code() != ErrorCode::NoSuchKey || !is_marker {
        return error;
    }
    let error = S3Error::new(ErrorCode::MethodNotAllowed).with("ResourceType", "DeleteMarker");
    headers
        .into_iter()
        .fold(error, |error, (name, value)| error.with_header(name, value))
}

async fn get_object_lock(
    invocation: Invocation<'_>,
    input: ObjectLockInput,
    write: fn(&ObjectLock) -> OperationResult,
) -> OperationResult {
    write(
        &invocation
            .service
            .get_object_lock(invocation.context, input)
            .await?,
    )
}

/// Responds to a request for a bucket configuration that is fixed or unsupported.
async fn not_configured(
    invocation: Invocation<'_>,
    input: BucketInput,
    kind: OperationKind,
) -> OperationResult {
    let bucket = input.bucket.clone();
    check_bucket_exists(invocation.service, invocation.context, input).await?;
    response::not_configured(kind).map_err(|error| error.with("BucketName", bucket.as_str()))
}

/// Checks that the bucket exists, with the same errors as HeadBucket.
async fn check_bucket_exists(
    service: &dyn S3Service,
    context: &RequestContext,
    input: BucketInput,
) -> Result<(), S3Error> {
    let bucket = input.bucket;
    let head = service.head_bucket(context, HeadBucketInput { bucket });
    head.await.map(drop)
}
