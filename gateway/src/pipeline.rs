//! Processes a request from its head to its response.
//!
//! IAM, website and share link requests are passed to their services. An S3 request is routed here
//! and run by `operation.rs`. It is served from the region's own database server if its read mode
//! allows that (`read_modes.rs`), and otherwise from the *leader*, the one that accepts writes.
//! Every response carries `x-amz-request-id` and `x-amz-id-2`.

mod cached;
mod console;
pub mod dispatch;
mod documents;
mod fair_queue;
mod minio;
mod operation;
mod read_modes;
mod rewind;
pub mod service;
mod share;
mod streamed;
mod timing;
mod website;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_erasure::Budget;
use holdfast_macros::boxed;
use holdfast_metadata::identity::BucketContext;
use holdfast_net::server::{
    AbortReason, BodyError, HttpService, Refusal, RequestBody, RequestId, Routine, Scheme,
};
use holdfast_s3::address::{Addressing, Target};
use holdfast_s3::cors::{self, Cookies, Preflight};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header;
use holdfast_s3::op::GroupId;
use holdfast_s3::response::{self, ResponseBody};
use holdfast_s3::route::Route;
use holdfast_s3::sigv4::{Verifier, claimed_access_key};
use holdfast_types::Clock;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body::Body;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use percent_encoding::percent_decode;
use tracing::Span;

use self::cached::BodyBufferBudget;
use self::fair_queue::FairQueue;
use self::read_modes::ReadPlan;
use self::streamed::Arrivals;
use crate::audit::{AuditLog, AuditService, AuditUnavailable, Trail};
use crate::iam_api::{IamApi, is_iam_request};
use crate::metrics::Metrics;
use crate::outcomes::PROBE_HEADER;
use crate::pipeline::service::S3Service;
use crate::rate::{Metered, Meters, RateLimits};
use crate::usage::{Counters, Usage};

pub use self::minio::HealthProbe;
pub use self::read_modes::LocalStore;
pub(crate) use self::share::ViaLink;
pub(crate) use self::streamed::{Arrival, OtherWrite};

/// The only body type inside the pipeline. With a type parameter, the pipeline would be compiled
/// once per body type.
pub type InternalBody = UnsyncBoxBody<Bytes, BodyError>;

/// The dependencies and settings of a pipeline.
pub struct PipelineParts {
    /// The store.
    pub service: Arc<dyn S3Service>,
    /// Verifies request signatures.
    pub verifier: Verifier,
    /// How requests name buckets.
    pub addressing: Addressing,
    /// The region that is served.
    pub region: String,
    /// The value of `x-amz-id-2` and `HostId`. Every client sees it, so it must not name a host.
    pub host_id: String,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// The request counters.
    pub metrics: Metrics,
    /// The rate limits of buckets and keys.
    pub limits: RateLimits,
}

/// Serves S3 over a store.
#[derive(Clone)]
pub struct Pipeline {
    service: Arc<dyn S3Service>,
    local_store: Option<Arc<dyn LocalStore>>,
    copy_budget: BodyBufferBudget,
    documents: Budget,
    fair_queue: Arc<FairQueue>,
    arrivals: Arc<Arrivals>,
    iam: Option<IamApi>,
    /// Set if the listener is compatible with MinIO.
    minio: Option<HealthProbe>,
    /// In MinIO mode, the origin patterns that are allowed on buckets without CORS rules. An empty
    /// list allows all origins.
    minio_origins: Vec<String>,
    alternative: Option<(Arc<AtomicBool>, Arc<Pipeline>)>,
    audit: AuditLog,
    websites: Option<website::Websites>,
    console: Option<(Scheme, SocketAddr)>,
    /// The start of the addresses of share links, without a final slash.
    public_url: Option<Arc<str>>,
    verifier: Verifier,
    addressing: Addressing,
    region: Arc<str>,
    host_id: String,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    limits: RateLimits,
    usage: Usage,
}

impl Pipeline {
    /// Creates a pipeline.
    pub fn new(parts: PipelineParts) -> Self {
        Self {
            service: parts.service,
            local_store: None,
            copy_budget: BodyBufferBudget::default(),
            documents: Budget::with_limit_per_sharer(1 << 40, 1 << 40),
            fair_queue: Arc::default(),
            arrivals: Arc::default(),
            iam: None,
            minio: None,
            minio_origins: Vec::new(),
            alternative: None,
            audit: AuditLog::in_memory(String::new(), Arc::clone(&parts.clock)),
            websites: None,
            usage: Usage::new(parts.clock.now_ms()),
            console: None,
            public_url: None,
            verifier: parts.verifier,
            addressing: parts.addressing,
            region: parts.region.into(),
            host_id: parts.host_id,
            clock: parts.clock,
            metrics: parts.metrics,
            limits: parts.limits,
        }
    }

    /// Serves the IAM API on the same listener.
    #[must_use]
    pub fn with_iam(mut self, iam: IamApi) -> Self {
        self.iam = Some(iam);
        self
    }

    /// Limits the memory for XML request documents and for buffered responses.
    #[must_use]
    pub fn with_document_budget(mut self, budget: Budget) -> Self {
        self.documents = budget;
        self
    }

    /// Records requests in `audit`.
    #[must_use]
    pub fn with_audit(mut self, audit: AuditLog) -> Self {
        self.audit = audit;
        self
    }

    /// Counts requests in `usage`.
    #[must_use]
    pub fn with_usage(mut self, usage: Usage) -> Self {
        self.usage = usage;
        self
    }

    /// Passes new requests to `other` while `is_on` is set. Switching whole pipelines ensures that
    /// no request sees a mix of two sets of settings.
    #[must_use]
    pub fn with_alternative(mut self, is_on: Arc<AtomicBool>, mut other: Self) -> Self {
        other.arrivals = Arc::clone(&self.arrivals);
        self.alternative = Some((is_on, Arc::new(other)));
        self
    }

    fn active_alternative(&self) -> Option<&Self> {
        let (is_on, other) = self.alternative.as_ref()?;
        is_on.load(Ordering::Relaxed).then_some(other)
    }

    /// Serves one request, using the request id that the server assigned.
    pub fn serve<B>(&self, request: Request<B>) -> BoxFuture<'_, Response<ResponseBody>>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        self.send(request.map(InternalBody::new))
    }

    /// Like [`Pipeline::serve`], for a body that is already boxed.
    #[boxed]
    pub async fn send(&self, request: Request<InternalBody>) -> Response<ResponseBody> {
        if let Some(other) = self.active_alternative() {
            return other.send(request).await;
        }
        let (mut head, body) = request.into_parts();
        if let Some(check) = self.minio_health(&head) {
            return check.await;
        }
        let id = head
            .extensions
            .get::<RequestId>()
            .copied()
            .unwrap_or_else(RequestId::generate);
        if head.method == Method::OPTIONS && head.headers.contains_key(PROBE_HEADER) {
            let mut response = response::bare(StatusCode::NO_CONTENT);
            response.extensions_mut().insert(Routine);
            self.add_id_headers(&mut response, &id.to_string());
            return response;
        }
        let body = timing::start_timer(&mut head, body);
        let entry = self.audit.begin(AuditService::S3, &mut head, id);
        let id = id.to_string();
        let Ok(entry) = entry else {
            return self.refuse_unaudited(&head, &id);
        };
        let response = if self.is_for_share(&head) {
            Box::pin(self.serve_share(&head, body, &id, entry.trail())).await
        } else {
            self.respond(&head, body, &id, entry.trail()).await
        };
        match entry.finish(response.status(), response.headers()).await {
            Ok(()) => response,
            Err(AuditUnavailable) => self.refuse_unaudited(&head, &id),
        }
    }

    fn refuse_unaudited(&self, head: &Parts, id: &str) -> Response<ResponseBody> {
        if self.iam.is_some() && is_iam_request(head) {
            return IamApi::refuse_unaudited(head, id);
        }
        let error = S3Error::message(ErrorCode::ServiceUnavailable, AuditUnavailable.to_string());
        log(&error);
        self.metrics.refused(UNROUTED, error.code().as_str());
        self.metrics.outcomes.record(head, UNROUTED, Some(&error));
        let is_head = head.method == Method::HEAD;
        let mut response = response::error(&error, is_head, head.uri.path(), id, &self.host_id);
        response.extensions_mut().insert(AbortReason::Unavailable);
        self.add_id_headers(&mut response, id);
        response
    }

    async fn respond(
        &self,
        head: &Parts,
        body: InternalBody,
        id: &str,
        trail: &Trail,
    ) -> Response<ResponseBody> {
        if let Some(mut response) = self.website(head, id).await {
            self.add_id_headers(&mut response, id);
            return response;
        }
        if let Some(iam) = self.iam.as_ref().filter(|_| is_iam_request(head)) {
            return Box::pin(iam.serve(head, body, id)).await;
        }
        let (addressing, route, mut plan) = match self.addressing_of(head).await {
            Ok((addressing, plan)) => {
                let route = Route::of(head, &addressing);
                (addressing, route, plan)
            }
            Err(error) => (
                Cow::Borrowed(&self.addressing),
                Err(error),
                ReadPlan::default(),
            ),
        };
        let is_preflight = head.method == Method::OPTIONS;
        let operation = match &route {
            _ if is_preflight => PREFLIGHT,
            Ok(route) => route.kind.name(),
            Err(_) => UNROUTED,
        };
        let timer = self.metrics.request(operation);
        let target = Target::of(head, &addressing).ok();
        let bucket = target.as_ref().and_then(Target::bucket);
        // The fields of the server's span become the request's log line.
        let span = Span::current();
        span.record("operation", operation);
        if let Some(bucket) = bucket {
            span.record("bucket", bucket.as_str());
        }
        trail.operation(AuditService::S3, operation);
        if let (true, Ok(route)) = (trail.is_recording(), &route) {
            audit_target(trail, head, route);
        }
        let outcomes = &self.metrics.outcomes;
        let (watch, mut body) = outcomes.watch(head, route.as_ref().ok().map(|it| it.kind), body);
        let result = match plan.run_locally(head, &addressing, &mut body, id).await {
            Some(result) => result,
            None => {
                self.run_on_leader(head, &addressing, route, body, id, &mut plan)
                    .await
            }
        };
        watch.finish();
        outcomes.record(head, operation, result.as_ref().err());
        plan.usage.count_result(&result);
        let mut response = result.unwrap_or_else(|error| {
            let error = minio::with_hint(head, error);
            span.record("code", error.code().as_str());
            if let (ErrorCode::AccessDenied, Some(reason)) = (error.code(), error.cause()) {
                span.record("reason", tracing::field::display(reason));
            }
            audit_error(trail, head, &addressing, &error);
            self.metrics.refused(operation, error.code().as_str());
            log(&error);
            if let Some(page) = self.console_hint(head, target.as_ref()) {
                return page;
            }
            let is_head = head.method == Method::HEAD;
            let mut response = response::error(&error, is_head, head.uri.path(), id, &self.host_id);
            if let Some(reason) = error.abort_reason() {
                response.extensions_mut().insert(reason);
            }
            if head.extensions.get::<ViaLink>().is_some() {
                response.extensions_mut().insert(error.code());
            }
            response
        });
        plan.finish(&mut response).await;
        // Send the region for a host `NAME.localhost` even if no such bucket exists, so that the
        // header does not reveal which buckets exist.
        if (bucket.is_some() || self.addressing.below_localhost(head).is_some())
            && let Ok(region) = HeaderValue::from_bytes(self.region.as_bytes())
        {
            // Clients without a configured region take it from this header, also in error
            // responses.
            response.headers_mut().insert(header::BUCKET_REGION, region);
        }
        if head.version >= Version::HTTP_2 {
            // HTTP/2 connections are shared, and the `Connection` header is a protocol error.
            response.headers_mut().remove(CONNECTION);
        }
        self.add_id_headers(&mut response, id);
        if !is_preflight {
            let pipeline = plan.local_pipeline().unwrap_or(self);
            pipeline
                .add_cors_headers(head, &addressing, plan.bucket.as_deref(), &mut response)
                .await;
        }
        timer.finish(response.status().as_u16());
        response
    }

    /// Decides how the request addresses its bucket, and plans how to serve it, which depends on
    /// the bucket.
    ///
    /// A host `NAME.localhost` names the bucket if that bucket exists. It also does if the path
    /// names no bucket and the method is not GET, which could be ListBuckets.
    async fn addressing_of(
        &self,
        head: &Parts,
    ) -> Result<(Cow<'_, Addressing>, ReadPlan), S3Error> {
        self.refuse_own_import(head)?;
        if let Some(bucket) = self.addressing.below_localhost(head) {
            let by_host = self.addressing.with_localhost();
            let plan = self.plan(head, &by_host).await;
            let service = &plan.local_pipeline().unwrap_or(self).service;
            let path_has_no_bucket = head.uri.path().len() <= 1 && head.method != Method::GET;
            if path_has_no_bucket || service.has_bucket(&bucket).await? {
                return Ok((Cow::Owned(by_host), plan));
            }
        }
        let plan = self.plan(head, &self.addressing).await;
        Ok((Cow::Borrowed(&self.addressing), plan))
    }

    /// Rejects a request that this store itself sent to import a bucket from another S3 service.
    /// After a DNS or load balancer change, the import would otherwise read from this store in an
    /// endless loop.
    fn refuse_own_import(&self, head: &Parts) -> Result<(), S3Error> {
        if head
            .headers
            .get(header::IMPORTER)
            .is_none_or(|id| *id != self.host_id)
        {
            return Ok(());
        }
        let message = "The source is this store. Use the source's own address; `holdfast admin link update NAME --url` changes it.";
        Err(S3Error::message(ErrorCode::InvalidBucketState, message))
    }

    /// Responds to a CORS preflight request. Preflights are unsigned (see `cors`).
    async fn preflight(
        &self,
        head: &Parts,
        addressing: &Addressing,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let target = Target::of(head, addressing)?;
        let preflight = Preflight::of(&head.headers, &target)?;
        let configuration = match target.bucket() {
            Some(bucket) => self.service.cors_rules(bucket).await?,
            None => None,
        };
        if configuration.is_none() && self.allows_origin(head) {
            return Ok(preflight.allow_any_origin(Cookies::Allowed));
        }
        if self.iam.is_some() && preflight.is_for_sts(&target) {
            return Ok(preflight.allow_any_origin(Cookies::Refused));
        }
        preflight.answer(configuration.as_ref(), &target)
    }

    /// Adds the CORS headers that let the calling script read the response, including an error
    /// response.
    async fn add_cors_headers(
        &self,
        head: &Parts,
        addressing: &Addressing,
        loaded: Option<&BucketContext>,
        response: &mut Response<ResponseBody>,
    ) {
        // Without `Vary`, a browser reuses the response to an `<img>`, which has no CORS headers,
        // for a script's request. The header is sent whether or not the bucket has rules, which
        // saves a query for each read.
        if matches!(head.method, Method::GET | Method::HEAD) {
            cors::vary(response.headers_mut());
        }
        let Some((method, origin)) = cors::cross_origin_request(&head.method, &head.headers) else {
            return;
        };
        let target = Target::of(head, addressing);
        let rules = match (target.as_ref().ok().and_then(Target::bucket), loaded) {
            (None, _) => Ok(None),
            (_, Some(loaded)) => crate::ops::stored_cors_rules(loaded),
            (Some(bucket), None) => self.service.cors_rules(bucket).await,
        };
        match rules {
            Ok(Some(rules)) => cors::add_rule_headers(response, &rules, method, &origin),
            Ok(None) if self.allows_origin(head) => {
                cors::expose_to_any_origin(response.headers_mut(), &origin, Cookies::Allowed);
            }
            Ok(None) => {}
            // The response is still sent, but the script can't read it.
            Err(error) => tracing::info!(%error, "cross-origin rules could not be read"),
        }
    }

    fn add_id_headers(&self, response: &mut Response<ResponseBody>, id: &str) {
        for (name, text) in [(header::REQUEST_ID, id), (header::HOST_ID, &self.host_id)] {
            if let Ok(value) = HeaderValue::from_bytes(text.as_bytes()) {
                response.headers_mut().insert(name, value);
            }
        }
    }
}

impl std::fmt::Debug for Pipeline {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline")
            .field("region", &self.region)
            .field("addressing", &self.addressing)
            .finish_non_exhaustive()
    }
}

impl HttpService for Pipeline {
    type Body = ResponseBody;

    const SPELLS_AS_AWS: bool = true;
    const RESERVES: bool = true;

    fn queues_write(&self, head: &Parts) -> bool {
        self.streamed_key(head).is_some()
    }

    async fn finish_detached(&self) {
        self.arrivals.finished().await;
    }

    async fn call(&self, request: Request<RequestBody>) -> Response<ResponseBody> {
        let (head, body) = request.into_parts();
        let (arrival, request) = (self.arrival_of(&head), Request::from_parts(head, body));
        match arrival {
            Some(it) => Box::pin(self.serve_detached(request, it)).await,
            None => self.serve(request).await,
        }
    }

    fn refuse(&self, refusal: Refusal, id: RequestId) -> Response<ResponseBody> {
        let code = match refusal {
            Refusal::HeadTooLarge => ErrorCode::RequestHeaderSectionTooLarge,
            Refusal::Malformed(_) => ErrorCode::BadRequest,
            Refusal::TooMany => ErrorCode::SlowDown,
            Refusal::Panicked => ErrorCode::InternalError,
        };
        let error = S3Error::message(code, refusal.to_string());
        let id = id.to_string();
        let mut response = response::error(&error, false, "/", &id, &self.host_id);
        self.add_id_headers(&mut response, &id);
        response
    }

    fn aborted(&self, reason: AbortReason) {
        self.metrics.aborted(reason);
    }
}

/// The operation label for CORS preflight requests.
const PREFLIGHT: &str = "Preflight";
/// The operation label for requests that match no supported operation.
const UNROUTED: &str = "Unrouted";

/// Charges the response body to the request's rate limits, and counts it as the usage of a download.
fn metered(
    result: Response<ResponseBody>,
    meters: Meters,
    download: Option<Arc<Counters>>,
) -> Response<ResponseBody> {
    if meters.is_none() && download.is_none() {
        return result;
    }
    result.map(|body| Metered::new(body, meters).sent_for(download).boxed_unsync())
}

fn audit_target(trail: &Trail, head: &Parts, route: &Route) {
    if head.method == Method::PUT
        && let Some(source) =
            (head.headers.get(header::COPY_SOURCE)).or(head.headers.get(header::RENAME_SOURCE))
    {
        trail.source(
            percent_decode(source.as_bytes())
                .decode_utf8_lossy()
                .trim_start_matches('/'),
        );
    }
    let (bucket, key) = (route.target.bucket(), route.target.key());
    let version_id = route.query.get("versionId").ok().flatten();
    trail.target(
        bucket.map(|it| it.as_str()),
        key.map(|it| it.as_str()),
        version_id,
    );
    let in_query = [
        "x-holdfast-group",
        "x-holdfast-group-commit",
        "x-holdfast-group-abort",
    ]
    .into_iter()
    .find_map(|parameter| route.query.get(parameter).ok().flatten());
    let group = in_query.or_else(|| head.headers.get(header::GROUP)?.to_str().ok());
    if let Some(Ok(id)) = group.map(GroupId::parse) {
        trail.group(id);
    }
    for (name, value) in &head.headers {
        if name == "x-amz-acl" || name.as_str().starts_with("x-amz-grant-") {
            trail.argument(
                name.as_str(),
                String::from_utf8_lossy(value.as_bytes()).into(),
            );
        }
    }
    if let Some(alias) = bucket.filter(|it| it.point().is_some()) {
        trail.detail(alias.addressed());
    } else if let Some(point) = head.headers.get(header::AS_OF) {
        trail.detail(format!(
            "as of {}",
            String::from_utf8_lossy(point.as_bytes())
        ));
    } else if let Some(name) = ["x-holdfast-snapshot", "x-holdfast-snapshot-delete"]
        .into_iter()
        .find_map(|parameter| route.query.get(parameter).ok().flatten())
    {
        trail.detail(format!("snapshot {name}"));
    }
}

fn audit_error(trail: &Trail, head: &Parts, addressing: &Addressing, error: &S3Error) {
    let code = error.code();
    trail.error(code.as_str());
    let is_about_token = matches!(code, ErrorCode::InvalidToken | ErrorCode::ExpiredToken);
    let is_refusal = is_about_token || code.status() == 403;
    if !is_refusal && !trail.is_recording() {
        return;
    }
    if let Some(access_key) = claimed_access_key(head) {
        trail.claimed_key(access_key);
    }
    if let (false, Ok(route)) = (trail.is_recording(), Route::of(head, addressing)) {
        audit_target(trail, head, &route);
    }
    if is_refusal {
        // Error messages about a browser form upload repeat its fields, which include the signature
        // and the token. Record only the generic message for a POST.
        let text = match head.method {
            Method::POST => code.message(),
            _ => error.text(),
        };
        trail.refusal_unless_decided(|| {
            error
                .cause()
                .map_or_else(|| text.to_owned(), ToString::to_string)
        });
    }
}

/// Logs a request's error. Lower layers only propagate errors, so each is logged once.
fn log(error: &S3Error) {
    let cause = std::error::Error::source(error);
    let (code, message) = (error.code().as_str(), error.text());
    match error.code() {
        ErrorCode::InternalError => tracing::error!(code, message, cause, "request failed"),
        // Record the cause in the request's own log line. A second line would count the failure
        // twice.
        _ if error.abort_reason().is_some()
            || (error.status().is_server_error() && cause.is_some()) =>
        {
            let span = Span::current();
            match cause {
                Some(cause) => span.record("cause", cause),
                None => span.record("cause", message),
            };
        }
        _ => tracing::debug!(code, message, cause, "request refused"),
    }
}

#[cfg(test)]
mod tests;
