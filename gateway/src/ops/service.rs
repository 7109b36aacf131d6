//! Implements [`S3Service`] for [`Gateway`]. Each operation calls the `Handler` method of the same
//! name.

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::Context;
use holdfast_metadata::model::ChangeCause;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    self, CorsConfiguration, ObjectBody, ObjectLock, ObjectLockInput, OperationKind,
    PutObjectInput, PutObjectOutput,
};
use holdfast_s3::operations;
use tokio_util::sync::CancellationToken;

use super::import::overlay::Write as _;
use super::{Gateway, Handler};
use crate::pipeline::LocalStore;
use crate::pipeline::service::{RequestContext, S3Service};

/// Returns the cause that the change log records for an operation's changes.
const fn cause(kind: OperationKind) -> ChangeCause {
    match kind {
        OperationKind::CopyObject => ChangeCause::Copy,
        OperationKind::PostObject => ChangeCause::Form,
        OperationKind::RenameObject => ChangeCause::Rename,
        _ => ChangeCause::Request,
    }
}

/// Calls the handler method of an operation.
macro_rules! run {
    // A read runs in the caller's task, so a disconnect cancels it.
    (read $name:ident, $self:ident, $context:ident, $method:ident($input:ident)) => {
        Handler::for_read($self, $context).$method(&$input).await
    };
    // A write runs in its own task. Dropping this future notifies that task of the disconnect.
    (write $name:ident, $self:ident, $context:ident, $method:ident($input:ident $(, $body:ident)?)) => {{
        let mut handler = Handler::for_write($self, $context, cause(OperationKind::$name)).with_replica()?;
        handler.check_not_cached(OperationKind::$name)?;
        let disconnected = CancellationToken::new();
        let _cancel_on_drop = disconnected.clone().drop_guard();
        // Box the future immediately. It takes many kilobytes, which each move would copy.
        let work = Box::pin(async move {
            // If the bucket is a fork (a writable clone) or is being imported, first copy the
            // affected objects from its snapshot or source. A disconnect does not cancel this step.
            // It changes no visible content, and a long copy must finish for the client's retry to
            // succeed.
            handler.inherit($input.changed_keys()).await?;
            handler.abandon_when(disconnected);
            handler.$method($input $(, $body)?).await
        });
        $self.run_to_completion(work).await
    }};
}

macro_rules! serve {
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
        #[boxed]
        #[allow(unused_parens, reason = "an entry that answers nothing leaves `()`")]
        impl S3Service for Gateway {
            $(
                async fn $method(
                    &self,
                    context: &RequestContext,
                    input: op::$input,
                    $($body: ObjectBody,)?
                ) -> Result<($(op::$output)?), S3Error> {
                    run!($run $name, self, context, $method(input $(, $body)?))
                }
            )*

            async fn post_object(
                &self,
                context: &RequestContext,
                input: PutObjectInput,
                body: ObjectBody,
            ) -> Result<PutObjectOutput, S3Error> {
                run!(write PostObject, self, context, put_object(input, body))
            }

            async fn get_object_lock(
                &self,
                context: &RequestContext,
                input: ObjectLockInput,
            ) -> Result<ObjectLock, S3Error> {
                run!(read GetObjectRetention, self, context, get_object_lock(input))
            }

            async fn context(
                &self,
                access_key: Option<&str>,
                bucket: Option<&BucketName>,
            ) -> Result<Context, S3Error> {
                self.load_context(access_key, bucket).await
            }

            async fn has_bucket(&self, bucket: &BucketName) -> Result<bool, S3Error> {
                Ok(self.load_context(None, Some(bucket)).await?.bucket.is_some())
            }

            async fn cors_rules(
                &self,
                bucket: &BucketName,
            ) -> Result<Option<CorsConfiguration>, S3Error> {
                let found = self.load_context(None, Some(bucket)).await?.bucket;
                found.as_deref().map_or(Ok(None), super::stored_cors_rules)
            }
        }
    };
}

operations!(serve);

impl LocalStore for Gateway {
    fn leader(&self) -> &Metadata {
        &self.metadata
    }

    fn reading_from(&self, metadata: Metadata) -> Arc<dyn S3Service> {
        Arc::new(Self {
            metadata,
            ..self.clone()
        })
    }
}
