//! The seam between the protocol and a store: one method an operation.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;

use super::{
    BucketInput, CorsConfiguration, FixedSetting, GroupId, ObjectBody, ObjectLock, ObjectLockInput,
    PutObjectInput, PutObjectOutput,
};
use crate::s3::error::S3Error;
use crate::s3::name::BucketName;
use crate::s3::operations::operations;
use crate::s3::own_headers::CommitWish;
use crate::s3::permission::Permissions;
use crate::s3::time::Timestamp;

/// Who asks, and under which name it is logged.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The request's id: in the answer, in every log line.
    pub request_id: Arc<str>,
    /// The access key that signed the request. Anonymous requests never reach a service.
    pub access_key_id: Arc<str>,
    /// What that key may do. The operation itself was looked at before it reaches a service.
    pub permissions: Permissions,
    /// From where it came, a trusted proxy's word included: who shares the store's memory with
    /// others, and what the change log says.
    pub client: IpAddr,
    /// The region that this gateway serves.
    pub region: Arc<str>,
    /// When the request's head was read.
    pub received: Timestamp,
    /// Which other regions must have what it writes before it is answered.
    pub commit: CommitWish,
    /// The atomic group that its write is staged in.
    pub group: Option<GroupId>,
}

/// Makes the enums and the trait of the list in `operations.rs`.
macro_rules! declare {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                action: $action:literal,
                method: $method:ident,
                $(answer: $answer:expr,)?
            }
        )* }
        dispatch { $(
            $(#[$other_doc:meta])*
            $other:ident($other_input:ident) {
                action: $other_action:literal,
                answer: $function:ident($($argument:expr)?),
            }
        )* }
    ) => {
        /// The operations that are built, by AWS's names.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum OperationKind {
            $($(#[$doc])* $name,)*
            $($(#[$other_doc])* $other,)*
        }

        impl OperationKind {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)* $(Self::$other,)*];

            /// AWS's name: in logs and metrics.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                    $(Self::$other => stringify!($other),)*
                }
            }

            /// The built operation of this name.
            #[must_use]
            pub const fn named(name: &str) -> Option<Self> {
                let mut at = 0;
                while at < Self::ALL.len() {
                    if is_same(Self::ALL[at].name(), name) {
                        return Some(Self::ALL[at]);
                    }
                    at += 1;
                }
                None
            }

            /// What the policy language calls it.
            #[must_use]
            pub const fn action(self) -> &'static str {
                match self {
                    $(Self::$name => $action,)*
                    $(Self::$other => $other_action,)*
                }
            }
        }

        /// An operation with what it is asked.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Operation {
            $($(#[$doc])* $name(super::$input),)*
            $($(#[$other_doc])* $other(super::$other_input),)*
        }

        impl Operation {
            /// Which operation it is.
            #[must_use]
            pub const fn kind(&self) -> OperationKind {
                match self {
                    $(Self::$name(_) => OperationKind::$name,)*
                    $(Self::$other(_) => OperationKind::$other,)*
                }
            }
        }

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
                    input: super::$input,
                    $($body: ObjectBody,)?
                ) -> Result<($(super::$output)?), S3Error> {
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

            /// Says of a bucket what is so anyway.
            async fn put_fixed_setting(
                &self,
                context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error>;

            /// Whether that is said, as it is of a new bucket; AWS's code for what is not there if it
            /// was deleted.
            async fn get_fixed_setting(
                &self,
                context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error>;

            /// Deletes what was said; it stays so.
            async fn delete_fixed_setting(
                &self,
                context: &RequestContext,
                input: BucketInput,
                setting: FixedSetting,
            ) -> Result<(), S3Error>;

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

/// `one == other`, which no `const fn` may say of texts.
const fn is_same(one: &str, other: &str) -> bool {
    let (one, other) = (one.as_bytes(), other.as_bytes());
    let mut at = 0;
    while at < one.len() && at < other.len() && one[at] == other[at] {
        at += 1;
    }
    at == one.len() && at == other.len()
}
