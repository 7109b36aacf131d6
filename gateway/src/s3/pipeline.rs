//! The way of a request, from its head to its answer.
//!
//! Route (cheap, an allow-list) -> authentication -> what the key may do -> rate limits -> headers
//! whose feature is not built -> body (a document is read whole, an object's bytes become a stream) ->
//! operation -> store -> answer. A request that is not authenticated learns nothing but that, and uses
//! up nobody's limit.
//! Every answer carries `x-amz-request-id` and `x-amz-id-2`.

mod read_modes;

use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_net::server::{
    AbortReason, BodyError, HttpService, Refusal, RequestBody, RequestId, Scheme,
};
use holdfast_types::Clock;
use http::header::{AUTHORIZATION, CONNECTION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, Version};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::Instant;
use tracing::Span;

use self::read_modes::ReadPlan;
use super::address::{Addressing, Target, host};
use super::cors::{self, Preflight};
use super::dispatch::{Asked, dispatch};
use super::error::{ErrorCode, S3Error};
use super::head::Headers;
use super::header;
use super::name::{BucketName, ObjectKey};
use super::op::{GroupId, ObjectBody, Operation, OperationKind, RequestContext, S3Service};
use super::parse::{self, BodyUse};
use super::permission::Permissions;
use super::post::{Form, FormReader, PostObject, file_body};
use super::response::{self, ResponseBody};
use super::route::{Route, is_bare_bucket};
use super::sigv4::{
    AuthError, Authenticated, Verifier, claimed_access_key, encode_query_component,
};
use super::time::Timestamp;
use crate::metrics::Metrics;
use crate::rate::{Metered, Meters, RateLimits};
use crate::s3::body::{object_body, read_small};
use crate::s3::own_headers::{CommitWish, ReadHeaders};

pub use self::read_modes::LocalStore;

/// What a pipeline is made of.
pub struct PipelineParts {
    /// The store.
    pub service: Arc<dyn S3Service>,
    /// Who may ask.
    pub verifier: Verifier,
    /// How requests name buckets.
    pub addressing: Addressing,
    /// The region that is served.
    pub region: String,
    /// This gateway's name in answers (`x-amz-id-2`): no path, no address.
    pub host_id: String,
    /// The time of day.
    pub clock: Arc<dyn Clock>,
    /// Where requests are counted.
    pub metrics: Metrics,
    /// What buckets and keys may have in a second.
    pub limits: RateLimits,
}

/// Serves S3 over a store.
#[derive(Clone)]
pub struct Pipeline {
    service: Arc<dyn S3Service>,
    local_store: Option<Arc<dyn LocalStore>>,
    verifier: Verifier,
    addressing: Addressing,
    region: Arc<str>,
    host_id: String,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    limits: RateLimits,
}

impl Pipeline {
    /// Puts a pipeline together.
    #[must_use]
    pub fn new(parts: PipelineParts) -> Self {
        Self {
            service: parts.service,
            local_store: None,
            verifier: parts.verifier,
            addressing: parts.addressing,
            region: parts.region.into(),
            host_id: parts.host_id,
            clock: parts.clock,
            metrics: parts.metrics,
            limits: parts.limits,
        }
    }

    /// Answers one request, under the id that the server gave it.
    pub async fn serve<B>(&self, request: Request<B>) -> Response<ResponseBody>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        let (head, body) = request.into_parts();
        let id = head
            .extensions
            .get::<RequestId>()
            .copied()
            .unwrap_or_else(RequestId::generate);
        let id = id.to_string();
        let (addressing, route, mut plan) = match self.addressing_of(&head).await {
            Ok((addressing, plan)) => {
                let route = Route::of(&head, &addressing);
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
        let target = Target::of(&head, &addressing).ok();
        let bucket = target.as_ref().and_then(Target::bucket);
        // The server's span: its fields are the request's one line in the log.
        let line = Span::current();
        line.record("operation", operation);
        if let Some(bucket) = bucket {
            line.record("bucket", bucket.as_str());
        }
        let answer = match plan.answer_locally(&head, &addressing, &id).await {
            Some(answer) => answer,
            None => {
                self.answer(&head, &addressing, route, body, &id, &mut plan)
                    .await
            }
        };
        let mut response = answer.unwrap_or_else(|error| {
            line.record("code", error.code().as_str());
            self.metrics.refused(operation, error.code().as_str());
            log(&error);
            let is_head = head.method == Method::HEAD;
            let mut response =
                response::error(&error, is_head, head.uri.path(), &id, &self.host_id);
            if let Some(reason) = abort_reason(&error) {
                response.extensions_mut().insert(reason);
            }
            response
        });
        plan.finish(&mut response).await;
        if !is_preflight {
            let pipeline = plan.local_pipeline().unwrap_or(self);
            pipeline
                .let_page_read(&head, &addressing, &mut response)
                .await;
        }
        // Of a bucket below `localhost` too that is not there: strangers learn of none whether it is.
        if (bucket.is_some() || self.addressing.below_localhost(&head).is_some())
            && let Ok(region) = HeaderValue::from_str(&self.region)
        {
            // Clients that were told no region sign for it after this, of errors too.
            response.headers_mut().insert(header::BUCKET_REGION, region);
        }
        if head.version >= Version::HTTP_2 {
            // There a connection is shared, and the header that would close it is an error.
            response.headers_mut().remove(CONNECTION);
        }
        self.identify(&mut response, &id);
        timer.finish(response.status().as_u16());
        response
    }

    /// How this request names its bucket: below `localhost` by the host, if that bucket is there,
    /// or where there is none in the path and nothing else could be meant. And how it is served, which
    /// depends on the bucket.
    async fn addressing_of(
        &self,
        head: &Parts,
    ) -> Result<(Cow<'_, Addressing>, ReadPlan), S3Error> {
        if let Some(bucket) = self.addressing.below_localhost(head) {
            let by_host = self.addressing.with_localhost();
            let plan = self.plan(head, &by_host).await;
            let service = &plan.local_pipeline().unwrap_or(self).service;
            let names_none = head.uri.path().len() <= 1 && head.method != Method::GET;
            if names_none || service.has_bucket(&bucket).await? {
                return Ok((Cow::Owned(by_host), plan));
            }
        }
        let plan = self.plan(head, &self.addressing).await;
        Ok((Cow::Borrowed(&self.addressing), plan))
    }

    /// Refuses to make, delete or list a bucket that may be an object: the host begins with the name
    /// of a bucket, and nobody said that hosts do so here.
    async fn refuse_hidden_bucket(
        &self,
        head: &Parts,
        addressing: &Addressing,
        permissions: &Permissions,
    ) -> Result<(), S3Error> {
        let (host, buckets) = addressing.possible_buckets(head);
        for bucket in buckets {
            if permissions.show_bucket(&bucket) && self.service.has_bucket(&bucket).await? {
                let domain = &host[bucket.as_str().len() + 1..];
                return Err(S3Error::invalid_request(format!(
                    "The host {host} begins with the name of the bucket {}, and the server takes \
                     buckets from the path. If the host names the bucket, start the server with \
                     --domain {domain}; if it does not, with --domain {host}.",
                    bucket.as_str()
                )));
            }
        }
        Ok(())
    }

    async fn answer<B>(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Result<Route, S3Error>,
        body: B,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        if head.method == Method::OPTIONS {
            return self.preflight(head, addressing).await;
        }
        if let Ok(route) = &route
            && route.kind == OperationKind::PostObject
            && FormReader::is_form(head)
        {
            return self.post(head, &route.target, body, id, plan).await;
        }
        let asks_for_region =
            matches!(&route, Ok(route) if route.kind == OperationKind::GetBucketLocation);
        let regions = [self.verifier.region(), GLOBAL_REGION];
        let regions = if asks_for_region {
            &regions[..]
        } else {
            &regions[..1]
        };
        let authenticated = self.verifier.authenticate_in(head, regions).await;
        let access_key = match &authenticated {
            Ok(authenticated) => Some(Cow::Borrowed(authenticated.access_key.as_str())),
            // Whose it claims to be: that is what an operator looks for.
            Err(_) => claimed_access_key(head).map(Cow::Owned),
        };
        if let Some(access_key) = access_key {
            Span::current().record("access_key", &*access_key);
        }
        let authenticated = authenticated?;
        let route = route?;
        let permissions = &authenticated.permissions;
        permissions.check(route.kind, &route.target)?;
        if is_bare_bucket(route.kind) {
            self.refuse_hidden_bucket(head, addressing, permissions)
                .await?;
        }
        let meters = self.admit(&authenticated.access_key, &route.target)?;
        let body = Metered::new(body, meters.clone());
        let headers = Headers::of(head, &route.query)?;
        check_customer_key(head, headers.carry_customer_key())?;
        if route.kind == OperationKind::PostObject {
            return Err(FormReader::no_form());
        }
        let context = self.context(head, route.kind, id, &authenticated.access_key, permissions)?;
        let (operation, bytes) = take(head, &headers, &route, &authenticated, body).await?;
        permissions.check_source(&operation)?;
        let location = location(head, &route);
        plan.begin().await?;
        let asked = Asked {
            service: self.service.as_ref(),
            context: &context,
            body: bytes,
            location: &location,
        };
        Ok(metered(dispatch(asked, operation).await?, meters))
    }

    /// Takes a browser's form: its signature is in its fields, and covers its policy.
    async fn post<B>(
        &self,
        head: &Parts,
        target: &Target,
        body: B,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        if head.headers.contains_key(AUTHORIZATION) {
            return Err(S3Error::from(AuthError::SeveralMechanisms).closing());
        }
        let bucket = target.bucket().ok_or(S3Error::new(ErrorCode::InvalidURI))?;
        let mut reader = FormReader::new(head, body)?;
        let (fields, file) = reader.fields().await?;
        let form = Form::new(fields, &file, bucket)?;
        let claim = form.claim();
        if let Some(access_key) = claim.access_key() {
            Span::current().record("access_key", access_key);
        }
        let signed = self.verifier.authenticate_policy(claim).await;
        let (access_key, permissions) = signed.map_err(|error| S3Error::from(error).closing())?;
        let allowed = permissions.check(OperationKind::PostObject, target);
        allowed.map_err(S3Error::closing)?;
        let meters = self.admit(&access_key, target).map_err(S3Error::closing)?;
        let context = self
            .context(
                head,
                OperationKind::PostObject,
                id,
                &access_key,
                &permissions,
            )
            .map_err(S3Error::closing)?;
        let PostObject { input, size } = form.put(bucket, context.received)?;
        check_customer_key(head, input.put.encryption.customer_key().is_some())
            .map_err(S3Error::closing)?;
        let mut body = file_body(reader, input.put.claims.clone(), size)?;
        let take = move |piece: &Bytes| meters.take_bytes(piece.len() as u64, Instant::now());
        body.stream = body.stream.inspect_ok(take).boxed();
        let location = location_of(head, &input.put.key);
        plan.begin().await?;
        let asked = Asked {
            service: self.service.as_ref(),
            context: &context,
            body: Some(body),
            location: &location,
        };
        dispatch(asked, Operation::PostObject(input)).await
    }

    /// Lets a request in whose signature was found good, or says how long its key or bucket must
    /// wait.
    fn admit(&self, access_key: &str, target: &Target) -> Result<Meters, S3Error> {
        let bucket = target.bucket().map(BucketName::as_str);
        let admitted = self.limits.admit(access_key, bucket, Instant::now());
        admitted.map_err(|exceeded| {
            self.metrics.rate_limited(&exceeded);
            S3Error::slow_down(&exceeded.to_string(), exceeded.retry_after_seconds())
        })
    }

    fn context(
        &self,
        head: &Parts,
        kind: OperationKind,
        id: &str,
        access_key: &str,
        permissions: &Permissions,
    ) -> Result<RequestContext, S3Error> {
        ReadHeaders::of(&head.headers)?;
        let client = head.extensions.get::<SocketAddr>();
        Ok(RequestContext {
            request_id: id.into(),
            access_key_id: access_key.into(),
            permissions: permissions.clone(),
            // There always is one where a server is in front.
            client: client.map_or(Ipv4Addr::UNSPECIFIED.into(), SocketAddr::ip),
            region: Arc::clone(&self.region),
            received: Timestamp::from_ms(self.clock.now_ms()),
            commit: CommitWish::of(&head.headers)?,
            group: GroupId::of_write(kind, &head.headers)?,
        })
    }

    /// Answers what a browser asks before a page's script may ask. It is not signed: see `cors`.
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
        preflight.answer(configuration.as_ref(), &target)
    }

    /// Adds what lets a browser show the answer, of an error too, to the page whose script asked.
    async fn let_page_read(
        &self,
        head: &Parts,
        addressing: &Addressing,
        response: &mut Response<ResponseBody>,
    ) {
        // Without it a browser reuses the response to an `<img>`, which has no CORS headers, for a script's
        // request. It is sent whether the bucket has rules or not, which saves a query for each read.
        if matches!(head.method, Method::GET | Method::HEAD) {
            cors::vary(response.headers_mut());
        }
        let Some((method, origin)) = cors::asked_by(&head.method, &head.headers) else {
            return;
        };
        let target = Target::of(head, addressing);
        let Some(bucket) = target.as_ref().ok().and_then(Target::bucket) else {
            return;
        };
        match self.service.cors_rules(bucket).await {
            Ok(Some(rules)) => cors::let_read(response, &rules, method, &origin),
            Ok(None) => {}
            // The answer stands; the page's script can't read it.
            Err(error) => tracing::info!(%error, "cross-origin rules could not be read"),
        }
    }

    fn identify(&self, response: &mut Response<ResponseBody>, id: &str) {
        for (name, text) in [(header::REQUEST_ID, id), (header::HOST_ID, &self.host_id)] {
            if let Ok(value) = HeaderValue::from_str(text) {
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

    async fn call(&self, request: Request<RequestBody>) -> Response<ResponseBody> {
        self.serve(request).await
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
        self.identify(&mut response, &id);
        response
    }

    fn aborted(&self, reason: AbortReason) {
        self.metrics.aborted(reason);
    }
}

/// Whoever does not know a bucket's region asks for it with a signature for this one.
const GLOBAL_REGION: &str = "us-east-1";

/// What a browser's questions are counted as.
const PREFLIGHT: &str = "Preflight";
/// What requests that ask for nothing we have are counted as.
const UNROUTED: &str = "Unrouted";

/// Parses the operation, its document read, and opens the body that the store will read.
async fn take<B>(
    head: &Parts,
    headers: &Headers,
    route: &Route,
    authenticated: &Authenticated,
    body: B,
) -> Result<(Operation, Option<ObjectBody>), S3Error>
where
    B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    match parse::body_use(route.kind) {
        BodyUse::None => Ok((parse::operation(route, headers, b"")?, None)),
        BodyUse::Object => {
            let operation = parse::operation(route, headers, b"")?;
            let claims = parse::body_claims(headers)?;
            let body = object_body(&head.headers, authenticated, claims, body)?;
            Ok((operation, Some(body)))
        }
        BodyUse::Document { max_len } => {
            let claims = parse::document_claims(route.kind, headers)?;
            let max_len = max_len as u64;
            let document = read_small(&head.headers, authenticated, claims, body, max_len).await?;
            Ok((parse::operation(route, headers, &document)?, None))
        }
    }
}

/// Takes what the answer's body sends off of the request's limits, if it has any.
fn metered(answer: Response<ResponseBody>, meters: Meters) -> Response<ResponseBody> {
    if meters.is_none() {
        return answer;
    }
    answer.map(|body| Metered::new(body, meters).boxed_unsync())
}

/// Refuses a customer's key that came over a network unencrypted: whoever listens has it too.
fn check_customer_key(head: &Parts, carries_one: bool) -> Result<(), S3Error> {
    let is_secure = head.extensions.get() == Some(&Scheme::Https);
    let client = head.extensions.get::<SocketAddr>().map(SocketAddr::ip);
    let is_here = client.is_some_and(|client| client.to_canonical().is_loopback());
    if !carries_one || is_secure || is_here {
        return Ok(());
    }
    Err(S3Error::invalid_request(
        "Requests specifying Server Side Encryption with Customer provided keys must be made over \
         a secure connection.",
    ))
}

/// Where the request's object is, as its client reached it.
fn location(head: &Parts, route: &Route) -> String {
    if route.kind != OperationKind::CompleteMultipartUpload {
        return String::new();
    }
    format!(
        "{}://{}{}",
        scheme(head),
        host(head).unwrap_or("localhost"),
        head.uri.path()
    )
}

/// How the client reached it: a proxy in front may speak HTTPS for it.
fn scheme(head: &Parts) -> &'static str {
    let scheme = head.extensions.get::<Scheme>();
    scheme.map_or("http", |scheme| scheme.as_str())
}

/// Where the object of a form that is sent to its bucket is.
fn location_of(head: &Parts, key: &ObjectKey) -> String {
    let encoded: Vec<String> = key
        .as_str()
        .split('/')
        .map(|name| encode_query_component(name.as_bytes()))
        .collect();
    format!(
        "{}://{}{}/{}",
        scheme(head),
        host(head).unwrap_or("localhost"),
        head.uri.path().trim_end_matches('/'),
        encoded.join("/")
    )
}

/// Why a request was refused that the client may repeat as it is.
fn abort_reason(error: &S3Error) -> Option<AbortReason> {
    match error.code() {
        ErrorCode::SlowDown if error.headers().any(|(name, _)| name == RETRY_AFTER) => {
            Some(AbortReason::RateLimit)
        }
        ErrorCode::SlowDown => Some(AbortReason::Memory),
        ErrorCode::ServiceUnavailable => Some(AbortReason::Unavailable),
        _ => None,
    }
}

/// Once, here: below, errors are only passed on.
fn log(error: &S3Error) {
    let cause = std::error::Error::source(error);
    let (code, message) = (error.code().as_str(), error.text());
    match error.code() {
        ErrorCode::InternalError => tracing::error!(code, message, cause, "request failed"),
        // A limit did what it is for: who asks too much is not to fill the log as well.
        ErrorCode::SlowDown if error.headers().any(|(name, _)| name == RETRY_AFTER) => {
            tracing::debug!(code, message, "request refused");
        }
        ErrorCode::ServiceUnavailable | ErrorCode::SlowDown => {
            tracing::warn!(code, message, cause, "request refused");
        }
        _ => tracing::debug!(code, message, cause, "request refused"),
    }
}

#[cfg(test)]
mod tests;
