//! [`Gateway`] as an [`S3Service`](op::S3Service): each operation of the list is the gateway's own
//! method of that name, on a clone that works for the request.

use std::sync::Arc;

use async_trait::async_trait;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::ChangeCause;

use super::Gateway;
use crate::s3::error::S3Error;
use crate::s3::name::BucketName;
use crate::s3::op::{
    self, BucketInput, CorsConfiguration, FixedSetting, ObjectBody, ObjectLock, ObjectLockInput,
    OperationKind, PutObjectInput, PutObjectOutput, RequestContext,
};
use crate::s3::operations::operations;
use crate::s3::pipeline::LocalStore;

/// What set off an operation's changes, for the change log.
const fn cause(kind: OperationKind) -> ChangeCause {
    match kind {
        OperationKind::CopyObject => ChangeCause::Copy,
        OperationKind::PostObject => ChangeCause::Form,
        _ => ChangeCause::Request,
    }
}

/// Runs the gateway's method of an operation.
macro_rules! run {
    // Where it is asked: a client that leaves ends it.
    (read $name:ident, $self:ident, $context:ident, $method:ident($input:ident)) => {
        $self.on_behalf_of($context).$method(&$input).await
    };
    // To its end, whoever leaves.
    (write $name:ident, $self:ident, $context:ident, $method:ident($($input:ident),*)) => {{
        let gateway = $self.asked_by($context, cause(OperationKind::$name));
        // Boxed at once: it has many kilobytes, and each move would copy them.
        let work = Box::pin(async move { gateway.$method($($input),*).await });
        $self.to_its_end(work).await
    }};
}

macro_rules! serve {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                action: $action:literal,
                method: $method:ident,
                $(answer: $answer:expr,)?
            }
        )* }
        dispatch $others:tt
    ) => {
        #[async_trait]
        #[allow(unused_parens, reason = "an entry that answers nothing leaves `()`")]
        impl op::S3Service for Gateway {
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
                _context: &RequestContext,
                input: ObjectLockInput,
            ) -> Result<ObjectLock, S3Error> {
                self.get_object_lock(&input).await
            }

            async fn put_fixed_setting(
                &self,
                _context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error> {
                let gateway = self.clone();
                self.to_its_end(async move { gateway.put_fixed_setting(input, setting).await }).await
            }

            async fn get_fixed_setting(
                &self,
                _context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error> {
                self.get_fixed_setting(&input, setting).await
            }

            async fn delete_fixed_setting(
                &self,
                _context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error> {
                let gateway = self.clone();
                self.to_its_end(async move { gateway.delete_fixed_setting(input, setting).await }).await
            }

            async fn has_bucket(&self, bucket: &BucketName) -> Result<bool, S3Error> {
                self.has_bucket(bucket).await
            }

            async fn cors_rules(
                &self,
                bucket: &BucketName,
            ) -> Result<Option<CorsConfiguration>, S3Error> {
                self.cors_rules(bucket).await
            }
        }
    };
}

operations!(serve);

impl LocalStore for Gateway {
    fn leader(&self) -> &Metadata {
        &self.metadata
    }

    fn reading_from(&self, metadata: Metadata) -> Arc<dyn op::S3Service> {
        Arc::new(Self {
            metadata,
            ..self.clone()
        })
    }
}
