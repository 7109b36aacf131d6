//! The interface between the S3 protocol and a store, with one method per operation.

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::identity::Context;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    self, CorsConfiguration, ObjectBody, ObjectLock, ObjectLockInput, Operation, PutObjectInput,
    PutObjectOutput,
};
use holdfast_s3::operations;

use crate::request::Request;

/// The authorized request that an operation runs for.
pub type RequestContext = Arc<Request>;

/// Generates the trait from the list of operations.
macro_rules! declare {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                method: $method:ident,
                $(answer: $answer:expr,)?
            }
        )* }
        dispatch $others:tt
    ) => {
        /// A store that implements the S3 operations. Errors use AWS's codes, and the pipeline adds
        /// the resource and request ids.
        ///
        /// A future may be dropped at any await point if the client disconnects. A commit that has
        /// begun must still finish, in its own task.
        #[boxed]
        #[allow(unused_parens, reason = "an entry that answers nothing leaves `()`")]
        pub trait S3Service: Send + Sync + 'static {
            $(
                $(#[$doc])*
                async fn $method(
                    &self,
                    context: &RequestContext,
                    input: op::$input,
                    $($body: ObjectBody,)?
                ) -> Result<($(op::$output)?), S3Error> {
                    let _ = (context, $(&$body)?);
                    Err(self.unimplemented_error(Operation::$name(input)))
                }
            )*

            /// Returns the error for an operation that the store does not implement.
            fn unimplemented_error(&self, operation: Operation) -> S3Error {
                S3Error::not_implemented("The requested operation is not implemented")
                    .with("Operation", operation.kind().name())
            }

            /// Writes an object from a form upload. It differs from `put_object` only in what is
            /// logged.
            async fn post_object(
                &self,
                context: &RequestContext,
                input: PutObjectInput,
                body: ObjectBody,
            ) -> Result<PutObjectOutput, S3Error> {
                self.put_object(context, input, body).await
            }

            /// Returns a version's retention and legal hold. The bucket must have Object Lock.
            async fn get_object_lock(
                &self,
                context: &RequestContext,
                input: ObjectLockInput,
            ) -> Result<ObjectLock, S3Error>;

            /// Loads the caller and the bucket of a request from one consistent state of the
            /// metadata.
            async fn context(
                &self,
                access_key: Option<&str>,
                bucket: Option<&BucketName>,
            ) -> Result<Context, S3Error>;

            /// Whether a bucket exists. The pipeline calls this if a host name may contain a bucket
            /// name.
            async fn has_bucket(&self, bucket: &BucketName) -> Result<bool, S3Error>;

            /// Returns a bucket's CORS rules, or `None` if it has none or does not exist. The
            /// pipeline calls this for unsigned browser requests.
            async fn cors_rules(
                &self,
                bucket: &BucketName,
            ) -> Result<Option<CorsConfiguration>, S3Error>;
        }
    };
}

operations!(declare);
