//! Runs the most frequent operations on a cached *request context* (the caller's identity and the
//! bucket's settings), which saves a round trip to PostgreSQL.
//!
//! The cached context may be outdated. The operation's first database statement therefore also
//! checks that the context is still current. If a response is ready without any statement, this
//! module makes that check before sending the response. A request with a stale context is run again
//! on a fresh one. Operations that [`CachePolicy::of`] does not list always load a fresh context. See
//! `docs/internals/adr/0016-cached-request-contexts.md`.
//!
//! Requests are also refused here during a *hold*, a period in which the database may lack
//! acknowledged data, for example after a failover.

use std::sync::Arc;

use holdfast_metadata::recovery::restore_points::Hold;
use holdfast_metadata::{CacheUse, ContextStatus, Metadata, MetadataError};
use holdfast_net::server::AbortReason;
use holdfast_s3::address::Addressing;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::OperationKind;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;
use holdfast_types::memory::scaled;
use http::Response;
use http::request::Parts;
use http_body::Body;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::read_modes::ReadPlan;
use super::rewind::Recorder;
use super::{InternalBody, Pipeline};
use crate::audit::Trail;
use crate::ops::metadata_failure;

/// Maximum length of a body that is buffered for a retry: 1 MiB plus its chunk signatures.
const MAX_BUFFERED_BODY_LEN: u32 = (1 << 20) + (16 << 10);

/// Memory for the buffered bodies of all requests. A request that finds no free space loads a fresh
/// context.
const ALL_BUFFERED_BODIES_LEN: usize = 32 << 20;

const REFUSED: &str = "The request was refused";
const FAILED_OVER: &str = "The request met a failover, and may or may not have taken effect";

/// The free space for buffered bodies, in bytes.
#[derive(Clone)]
pub(super) struct BodyBufferBudget(pub(super) Arc<Semaphore>);

impl Default for BodyBufferBudget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(scaled(ALL_BUFFERED_BODIES_LEN))))
    }
}

/// How an operation uses the cache of request contexts.
#[derive(Clone, Copy)]
struct CachePolicy {
    usage: CacheUse,
    /// Whether the operation reads its body before it sends its first statement.
    reads_body_first: bool,
}

impl CachePolicy {
    const fn of(kind: OperationKind) -> Option<Self> {
        let (usage, reads_body_first) = match kind {
            OperationKind::GetObject
            | OperationKind::HeadObject
            | OperationKind::ListObjects
            | OperationKind::ListObjectsV2
            | OperationKind::ListObjectVersions
            | OperationKind::DeleteObject
            | OperationKind::CopyObject
            | OperationKind::RenameObject
            | OperationKind::UploadPart => (CacheUse::Any, false),
            OperationKind::CompleteMultipartUpload => (CacheUse::Any, true),
            OperationKind::PutObject => (CacheUse::Recent, true),
            _ => return None,
        };
        Some(Self {
            usage,
            reads_body_first,
        })
    }
}

/// The resources for running a request on a cached context.
struct Attempt<'p> {
    pipeline: Pipeline,
    metadata: Metadata,
    /// The memory reservation for the buffered body, with one permit for each byte.
    copy: SemaphorePermit<'p>,
}

fn is_read(head: &Parts, kind: Option<OperationKind>) -> bool {
    head.method.is_safe() || kind == Some(OperationKind::GetObjects)
}

/// Whether the operation concerns only one bucket's existence or settings.
fn is_bucket_setup(kind: OperationKind) -> bool {
    let subjects = ["Bucket", "PublicAccessBlock", "ObjectLockConfiguration"];
    kind != OperationKind::ListBuckets && subjects.iter().any(|it| kind.name().contains(it))
}

/// Rejects a request if a hold applies to it. The hold is reloaded first, so that lifting it takes
/// effect immediately on all gateways.
async fn check_hold(
    metadata: &Metadata,
    head: &Parts,
    kind: Option<OperationKind>,
    message_prefix: &str,
) -> Result<(), S3Error> {
    let applies = |hold: &Hold| match hold {
        Hold::NoDrives => !kind.is_some_and(is_bucket_setup),
        Hold::Empty | Hold::Promoted => true,
        Hold::Outdated => !is_read(head, kind),
    };
    if metadata
        .hold()
        .is_some_and(|it| it == Hold::NoDrives || applies(&it))
        && let Some(hold) = metadata
            .current_hold()
            .await
            .map_err(metadata_failure)?
            .filter(applies)
    {
        let message = format!(
            "{message_prefix}: {}. `holdfast admin status` shows the next step.",
            hold.reason()
        );
        return Err(S3Error::message(ErrorCode::ServiceUnavailable, message));
    }
    Ok(())
}

impl Pipeline {
    /// Runs [`Pipeline::run_operation`] against the leader, on a cached context if the operation
    /// allows it.
    pub(super) async fn run_on_leader(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Result<Route, S3Error>,
        body: InternalBody,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let kind = route.as_ref().ok().map(|route| route.kind);
        self.check_database_load(head, kind)?;
        if let Some(store) = &self.local_store
            && store.leader().hold().is_some()
        {
            Box::pin(check_hold(store.leader(), head, kind, REFUSED)).await?;
        }
        let result = self
            .run_with_cached_context(head, addressing, route, body, id, plan)
            .await;
        // A database failover may have happened while the request ran.
        if let Some(store) = &self.local_store
            && store.leader().hold() == Some(Hold::Promoted)
        {
            Box::pin(check_hold(store.leader(), head, kind, FAILED_OVER)).await?;
        }
        result
    }

    async fn run_with_cached_context(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Result<Route, S3Error>,
        body: InternalBody,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let kind = route.as_ref().ok().map(|route| route.kind);
        let Some(attempt) = kind.and_then(|kind| self.attempt(kind, body.size_hint().upper()))
        else {
            return self
                .run_operation(head, addressing, route, body, id, plan)
                .await;
        };
        let metadata = attempt.metadata.clone();
        let may_need_replay = move || metadata.context_status() != ContextStatus::Current;
        let (recorder, body) = Recorder::new(body, attempt.copy.num_permits(), may_need_replay);
        let first_result = attempt.pipeline.run_operation(
            head,
            addressing,
            route,
            InternalBody::new(body),
            id,
            plan,
        );
        let first_result = Box::pin(first_result).await;
        // Send a 503 without checking the context. It reveals nothing even if the caller has lost
        // its rights, and the check would wait for an unavailable database a second time.
        let is_unavailable =
            matches!(&first_result, Err(error) if error.code() == ErrorCode::ServiceUnavailable);
        if is_unavailable && attempt.metadata.context_status() != ContextStatus::Stale {
            return first_result;
        }
        let Err(error) = attempt.metadata.confirm_context().await else {
            return first_result;
        };
        drop(first_result);
        plan.forget_authorization();
        Trail::of(head).restart();
        match (error, recorder.rewind()) {
            (MetadataError::StaleContext, Some(body)) => {
                let (route, body) = (Route::of(head, addressing), InternalBody::new(body));
                Box::pin(self.run_operation(head, addressing, route, body, id, plan)).await
            }
            (error, _) => Err(metadata_failure(error)),
        }
    }

    /// Rejects a request if the database is overloaded, before it causes a query or a write to the
    /// drives.
    fn check_database_load(
        &self,
        head: &Parts,
        kind: Option<OperationKind>,
    ) -> Result<(), S3Error> {
        let is_read = is_read(head, kind);
        let is_admitted = self.local_store.as_ref().is_none_or(|store| match is_read {
            true => store.leader().admits_read(),
            false => store.leader().admits_write(),
        });
        if is_admitted {
            return Ok(());
        }
        Err(S3Error::slow_down(
            AbortReason::DatabaseBusy,
            "the metadata database is overloaded",
            1,
        ))
    }

    /// Prepares a run on a cached context. Returns `None` if the request must load a fresh one.
    fn attempt(&self, kind: OperationKind, body_len: Option<u64>) -> Option<Box<Attempt<'_>>> {
        let (store, caching) = (self.local_store.as_ref()?, CachePolicy::of(kind)?);
        let metadata = store.leader().with_cached_contexts(caching.usage)?;
        let copy_len = if caching.reads_body_first {
            u32::try_from(body_len?)
                .ok()
                .filter(|len| *len <= MAX_BUFFERED_BODY_LEN)?
        } else {
            0
        };
        let copy = self.copy_budget.0.try_acquire_many(copy_len).ok()?;
        let mut pipeline = self.clone();
        pipeline.service = store.reading_from(metadata.clone());
        Some(Box::new(Attempt {
            pipeline,
            metadata,
            copy,
        }))
    }
}
