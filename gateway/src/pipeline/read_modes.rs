//! Chooses between the database leader and the region's own server for a request, and reports the
//! choice in the response.
//!
//! The choice is made before authentication, because a local read also loads the access key from
//! the local server. A local read runs through a copy of the pipeline whose store queries only that
//! server.
//!
//! The *leader* is the server that accepts writes, and the local one may lag behind it. The *read
//! mode* says how stale a read may be. In a *session*, the client passes a token from one request
//! to the next, so that it never sees an older state than before.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::recovery::restore_points::Hold;
use holdfast_metadata::{LocalView, Metadata, ReadMode, SessionToken};
use holdfast_net::server::BodyError;
use holdfast_s3::address::{Addressing, Target};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header::own::{READ, ReadHeaders, SESSION, STALENESS};
use holdfast_s3::op::OperationKind;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use http_body::Body;
use http_body_util::{BodyExt, Empty};
use tokio::sync::SemaphorePermit;

use super::rewind::Recorder;
use super::{InternalBody, Pipeline};
use crate::audit::Trail;
use crate::outcomes::Provoked;
use crate::pipeline::service::S3Service;
use crate::rate::Meters;
use crate::usage::RequestUsage;

/// A store that can also be read through another metadata handle.
pub trait LocalStore: Send + Sync + 'static {
    /// Returns the handle that queries the leader.
    fn leader(&self) -> &Metadata;

    /// Returns a copy of the store that uses `metadata`.
    fn reading_from(&self, metadata: Metadata) -> Arc<dyn S3Service>;
}

/// How one request is served. The default is a strongly consistent request outside a session.
#[derive(Default)]
pub(super) struct ReadPlan {
    /// The read mode of the request or its bucket. `None` for writes.
    mode: Option<ReadMode>,
    session: Option<(SessionToken, Metadata)>,
    local: Option<Arc<(LocalView, Pipeline)>>,
    /// Whether the request is GetObjects, which has a body and continues to read after the response
    /// head is sent.
    is_get_objects: bool,
    /// Whether the request has been authorized. Until then, the response has no read mode or
    /// session headers.
    is_authorized: bool,
    /// The request's bucket once it is loaded, for the CORS headers of the response.
    pub(super) bucket: Option<Arc<BucketContext>>,
    /// Set once the rate limits have admitted the request, so that a second attempt is not counted again.
    pub(super) admitted: Option<Meters>,
    pub(super) usage: RequestUsage,
}

impl Pipeline {
    /// Allows reads that need not be strongly consistent to be served from the region's own
    /// database server.
    #[must_use]
    pub fn with_read_modes(mut self, store: Arc<dyn LocalStore>) -> Self {
        self.local_store = Some(store);
        self
    }

    /// Decides how to serve a request. Invalid headers count as absent here, and are rejected after
    /// authentication.
    pub(super) async fn plan(&self, head: &Parts, addressing: &Addressing) -> ReadPlan {
        let (Some(store), Ok(requested)) = (&self.local_store, ReadHeaders::of(&head.headers))
        else {
            return ReadPlan::default();
        };
        let leader = store.leader();
        let is_get_objects = head.method == Method::POST
            && Route::of(head, addressing).is_ok_and(|it| it.kind == OperationKind::GetObjects);
        let is_read =
            is_get_objects || [Method::GET, Method::HEAD, Method::OPTIONS].contains(&head.method);
        let default = match requested.mode {
            None if is_read => bucket_default(leader, head, addressing),
            _ => None,
        };
        let mode = requested.mode.or(default.as_ref().map(|(_, mode)| *mode));
        let starts_session = (mode == Some(ReadMode::Session)).then_some(SessionToken::NEW);
        let token = requested.session.or(starts_session);
        let mode = mode.or(token.map(|_| ReadMode::Strong)).filter(|_| is_read);
        let mut view = match mode {
            // The database may lack acknowledged data, for example after a failover, so it is on
            // hold. Send the request to the leader's path, which refuses requests during a hold.
            Some(_)
                if matches!(
                    leader.hold(),
                    Some(Hold::NoDrives | Hold::Empty | Hold::Promoted)
                ) =>
            {
                None
            }
            Some(mode) => leader.local_view(mode, token).await,
            None => None,
        };
        // The bucket's default read mode came from a cache, and may have been made stricter since.
        if let (Some(local), Some((bucket, cached))) = (&view, &default)
            && local.metadata.read_mode(bucket).await.ok() != Some(*cached)
        {
            view = None;
        }
        let local = view.map(|view| {
            let mut pipeline = self.clone();
            pipeline.service = store.reading_from(view.metadata.clone());
            Arc::new((view, pipeline))
        });
        ReadPlan {
            mode,
            session: token.map(|token| (token, leader.clone())),
            local,
            is_get_objects,
            is_authorized: false,
            bucket: None,
            admitted: None,
            usage: RequestUsage::default(),
        }
    }
}

impl ReadPlan {
    /// Returns the pipeline for the local server, if the request is served there.
    pub(super) fn local_pipeline(&self) -> Option<&Pipeline> {
        self.local.as_deref().map(|(_, pipeline)| pipeline)
    }

    /// Serves the request from the local server. Returns `None` if the leader must serve it
    /// instead. That includes local failures: the server may be down, a stale row may refer to data
    /// that was moved or deleted, or new temporary credentials may not have replicated yet.
    pub(super) async fn run_locally(
        &mut self,
        head: &Parts,
        addressing: &Addressing,
        body: &mut InternalBody,
        id: &str,
    ) -> Option<Result<Response<ResponseBody>, S3Error>> {
        let local = self.local.clone()?;
        let (_, pipeline) = &*local;
        let (mut local_body, mut recording) = (no_body(), None);
        if self.is_get_objects {
            let len = body.size_hint().upper().and_then(|it| it.try_into().ok());
            let reservation = len.and_then(|len| pipeline.copy_budget.0.try_acquire_many(len).ok());
            let max_len = reservation.as_ref().map_or(0, SemaphorePermit::num_permits);
            let (recorder, first) =
                Recorder::new(std::mem::replace(body, no_body()), max_len, || true);
            (local_body, recording) = (InternalBody::new(first), Some((recorder, reservation)));
        }
        let route = Route::of(head, addressing);
        match Box::pin(pipeline.run_operation(head, addressing, route, local_body, id, self)).await
        {
            Err(error)
                if matches!(
                    error.code(),
                    ErrorCode::ServiceUnavailable
                        | ErrorCode::InternalError
                        | ErrorCode::InvalidToken
                ) =>
            {
                if let Some((recorder, _space)) = recording {
                    let Some(replay) = recorder.rewind() else {
                        return Some(Err(error));
                    };
                    *body = InternalBody::new(replay);
                    Trail::of(head).restart();
                }
                tracing::debug!(%error, "a local read failed: retrying on the leader");
                (self.local, self.is_authorized) = (None, false);
                None
            }
            result => Some(result),
        }
    }

    /// Discards the authorization of an attempt that ran on cached permissions, after those could
    /// not be confirmed as current.
    pub(super) fn forget_authorization(&mut self) {
        (self.is_authorized, self.bucket) = (false, None);
    }

    /// Waits for the leader to catch up with the session, if necessary. Call this after
    /// authorization and before the operation runs.
    pub(super) async fn begin(&mut self) -> Result<(), S3Error> {
        // A write may have to wait too, because it also reads: its condition, or the source of a
        // copy.
        if let (Some((token, leader)), None) = (&mut self.session, &self.local)
            && (self.mode.is_some() || token.may_be_ahead())
        {
            *token = leader.catch_up(*token).await.map_err(|error| {
                let message =
                    "No reachable metadata server has caught up with this session. Please retry.";
                // This does not count as a failure of the store, because a client can invent a
                // token.
                S3Error::message(ErrorCode::ServiceUnavailable, message)
                    .because(Provoked(error.to_string()))
            })?;
        }
        self.is_authorized = true;
        Ok(())
    }

    /// Adds the headers with the session's next token and with how the read was served. A 404 or
    /// 412 advances the token too, because it also shows the client a state.
    pub(super) async fn finish(&self, response: &mut Response<ResponseBody>) {
        if !self.is_authorized {
            return;
        }
        let has_failed = response.status().is_server_error();
        let view = self.local.as_deref().map(|(view, _)| view);
        let token = match &self.session {
            None => None,
            Some(_) if has_failed && self.mode.is_some() => None,
            // The write may have committed despite the error, so the session must continue on the
            // leader.
            Some((token, _)) if has_failed => Some(token.leader_only()),
            // GetObjects reads most objects after these headers are sent, so no position in the
            // database's write-ahead log is known to cover what the client will see. The token
            // therefore has no position.
            Some((token, _)) if self.is_get_objects => Some(SessionToken {
                position: None,
                xid_horizon: view.map_or(token.xid_horizon, |_| u64::MAX),
            }),
            Some((token, leader)) => {
                let server = view.map_or(leader, |view| &view.metadata);
                Some(server.session_token(*token).await)
            }
        };
        let served = self.mode.filter(|_| !has_failed);
        let served = served.map(|mode| view.map_or(ReadMode::Strong, |_| mode));
        let staleness = view.and_then(|view| view.staleness);
        for (name, text) in [
            (SESSION, token.map(|token| token.to_string())),
            (READ, served.map(|mode| mode.to_string())),
            (
                STALENESS,
                staleness.map(|age| age.as_micros().div_ceil(1000).to_string()),
            ),
        ] {
            if let Some(value) = text.and_then(|text| HeaderValue::try_from(text).ok()) {
                response.headers_mut().insert(name, value);
            }
        }
    }
}

/// Returns the request's bucket and its default read mode, if that mode applies and is not strong.
fn bucket_default(
    metadata: &Metadata,
    head: &Parts,
    addressing: &Addressing,
) -> Option<(String, ReadMode)> {
    if !metadata.serves_local_reads() {
        return None;
    }
    let target = Target::of(head, addressing).ok()?;
    let bucket = target.bucket()?.as_str();
    let mode = metadata.cached_read_mode(bucket);
    let applies = mode != ReadMode::Strong
        && (head.method == Method::OPTIONS
            || follows_default(Route::of(head, addressing).ok()?.kind));
    applies.then(|| (bucket.to_owned(), mode))
}

/// Whether an operation uses the bucket's default read mode. Reads of a bucket's configuration or
/// open uploads don't, because tools read those in order to write them back.
const fn follows_default(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::GetObject
            | OperationKind::GetObjects
            | OperationKind::HeadObject
            | OperationKind::GetObjectAttributes
            | OperationKind::GetObjectTagging
            | OperationKind::ListObjects
            | OperationKind::ListObjectsV2
            | OperationKind::ListObjectVersions
            | OperationKind::HeadBucket
            | OperationKind::GetBucketLocation
    )
}

pub(super) fn no_body() -> InternalBody {
    Empty::<Bytes>::new().map_err(no_error).boxed_unsync()
}

const fn no_error(never: !) -> BodyError {
    match never {}
}
