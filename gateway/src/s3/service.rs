//! The seam between the protocol and a store: one method an operation.

use std::sync::Arc;

use async_trait::async_trait;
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

/// Makes the trait from the list of operations.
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
        /// A store, as S3 sees it. Errors are AWS's codes; the edge adds resource and ids.
        ///
        /// A future may be dropped at any await (the client left): a commit that has begun must end
        /// nevertheless, in a task of its own.
        #[async_trait]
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
                    Err(self.lacks(Operation::$name(input)))
                }
            )*

            /// What is answered to an operation whose method a store leaves out.
            fn lacks(&self, operation: Operation) -> S3Error {
                S3Error::not_implemented("The requested operation is not implemented")
                    .with("Operation", operation.kind().name())
            }

            /// Writes an object that a form brought: as `put_object`, but for what is logged of it.
            async fn post_object(
                &self,
                context: &RequestContext,
                input: PutObjectInput,
                body: ObjectBody,
            ) -> Result<PutObjectOutput, S3Error> {
                self.put_object(context, input, body).await
            }

            /// Reads what locks a version, in a bucket whose versions can be locked.
            async fn get_object_lock(
                &self,
                context: &RequestContext,
                input: ObjectLockInput,
            ) -> Result<ObjectLock, S3Error>;

            /// The caller and the bucket of a request, from one state of the metadata.
            async fn context(
                &self,
                access_key: Option<&str>,
                bucket: Option<&BucketName>,
            ) -> Result<Context, S3Error>;

            /// Whether a bucket is there, for the edge itself, which asks where a host's name may be
            /// one.
            async fn has_bucket(&self, bucket: &BucketName) -> Result<bool, S3Error>;

            /// A bucket's cross-origin rules, for the edge itself, which asks on behalf of browsers
            /// that have not signed anything. `None` for a bucket that is not there, too.
            async fn cors_rules(
                &self,
                bucket: &BucketName,
            ) -> Result<Option<CorsConfiguration>, S3Error>;
        }
    };
}

operations!(declare);
