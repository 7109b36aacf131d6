//! Runs one S3 operation: load the caller and the bucket (the *context*), authenticate, authorize,
//! parse, dispatch.
//!
//! Permissions are checked before header values are validated and before the body is read, so a
//! denied client gets no `100 Continue`. A denied request is not charged to any rate limit. If
//! authorization depends on the objects, the request is charged once access to one of them is
//! granted.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_identity::Principal;
use holdfast_metadata::identity::{BucketContext, Context};
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::{AbortReason, Scheme};
use holdfast_s3::address::{Addressing, Target, host};
use holdfast_s3::body::{object_body, read_small, streamed_body};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::header::own::{ReadHeaders, RequestedCommitMode};
use holdfast_s3::name::{BucketName, ObjectKey};
use holdfast_s3::op::{GroupId, ObjectBody, Operation, OperationKind};
use holdfast_s3::parse::{self, BodyUse};
use holdfast_s3::post::{Form, FormReader, PostObject, file_body};
use holdfast_s3::query::Query;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::{Route, is_bare_bucket};
use holdfast_s3::sigv4::{
    AuthError, Payload, SHARE_PARAMETER, claimed_access_key, claimed_token, encode_query_component,
    is_signed,
};
use http::Response;
use http::header::{AUTHORIZATION, CONTENT_RANGE};
use http::request::Parts;
use http_body::Body as _;
use tokio::time::Instant;
use tracing::Span;

use super::documents::{DocumentMemory, page_entries};
use super::fair_queue::Work;
use super::read_modes::ReadPlan;
use super::{Arrival, InternalBody, Pipeline, ViaLink, metered, minio};
use crate::access::{self, Facts};
use crate::audit::Trail;
use crate::credentials::unexpired_credential;
use crate::pipeline::dispatch::{Invocation, dispatch};
use crate::pipeline::service::RequestContext;
use crate::rate::{Metered, Meters};
use crate::request::Request;
use crate::usage::RequestUsage;

/// The region for which a client signs GetBucketLocation when it does not know the bucket's region.
const GLOBAL_REGION: &str = "us-east-1";

/// The caller of a request, and the context that was loaded for it.
pub(super) struct Sender {
    pub(super) principal: Principal,
    pub(super) payload: Payload,
    pub(super) context: Context,
}

impl Pipeline {
    pub(super) async fn run_operation(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Result<Route, S3Error>,
        body: InternalBody,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error> {
        if head.method == http::Method::OPTIONS {
            return self.preflight(head, addressing).await;
        }
        let mut route = match route {
            // Report an unsupported request as such, before authentication. `AccessDenied` would
            // mislead the owner of a public object into checking its policy.
            Err(error)
                if error.code() == ErrorCode::NotImplemented
                    && self.is_anonymous_object_read(head) =>
            {
                return Err(error);
            }
            route => route,
        };
        if let Ok(route) = &mut route {
            holdfast_s3::minio::refuse_extensions(route, &head.headers)?;
            route.resolve_past(&head.headers)?;
        }
        if let Ok(route) = &route
            && route.kind == OperationKind::PostObject
            && FormReader::is_form(head)
        {
            let posted = self.post(head, &route.target, body, id, plan);
            return Box::pin(posted).await;
        }
        let (routed, usage) = (route.as_ref().ok(), &mut plan.usage);
        let (sender, body) = match self.sender(head, addressing, routed, usage).await {
            Err(error) if minio::may_have_signed_body(head, &body, &error) => {
                Box::pin(self.sender_with_buffered_body(head, addressing, routed, body, usage))
                    .await?
            }
            sender => (sender?, body),
        };
        let route = route?;
        plan.bucket.clone_from(&sender.context.bucket);

        let mut headers = Headers::of_unchecked(head, &route.query)?;
        if self.minio.is_some() {
            headers.keep_plus_in_copy_source();
        }
        let mut facts = Facts::of(route.kind, head, headers, route.query.clone());
        facts.drops_leading_slashes = addressing.drops_leading_slashes();
        let mut request = self.request(head, id, sender.principal, &sender.context, facts);
        if is_bare_bucket(route.kind) {
            self.refuse_ambiguous_host(head, addressing, &request)
                .await?;
        }
        self.fair_queue.admit(head, request.caller())?;
        let head_authorization = access::authorize(&request, &route.target)?;
        let meters = match plan.admitted.take() {
            Some(meters) => meters,
            None => self.admit(
                &request.principal,
                request.bucket.as_deref(),
                head_authorization.is_provisional,
            )?,
        };
        plan.admitted = Some(meters.clone());
        request.meters = meters.clone();

        let headers = request.facts.headers();
        headers.check_features()?;
        check_customer_key(head, headers.contain_customer_key())?;
        if route.kind == OperationKind::PostObject {
            return Err(FormReader::no_form());
        }
        read_holdfast_headers(head, &mut request)?;
        let body_len = body.size_hint().upper();
        let memory = DocumentMemory::reserve(&self.documents, &request, &route, body_len).await?;
        let body = Metered::new(body, meters.clone());
        let (mut operation, bytes) =
            read_operation(head, &request.facts, &route, sender.payload, body).await?;
        if addressing.drops_leading_slashes() {
            drop_leading_slashes(&mut operation)?;
        }
        if let Some(source) = access::other_source_bucket(&operation, &route.target) {
            request.source_bucket = self.load(None, Some(source)).await?.bucket;
        }
        request.facts.add_document(&operation);
        match &operation {
            Operation::DeleteObjects(it) => request
                .trail
                .keys(it.objects.iter().map(|it| it.key.as_str())),
            Operation::GetObjects(it) => request
                .trail
                .keys(it.objects.iter().map(|it| it.key.as_str())),
            _ => {}
        }
        access::authorize_parsed(&request, &route.target, &operation, head_authorization)?;

        let work = Work::of(&operation, page_entries(&route), &head.method);
        let permit = self
            .fair_queue
            .take(request.caller(), work, request.received.as_ms())
            .await;
        let location = location(head, &route);
        plan.begin().await?;
        let invocation = Invocation {
            service: self.service.as_ref(),
            context: &Arc::new(request),
            body: bytes.map(|body| plan.usage.count_upload(body)),
            location: &location,
        };
        let response = permit.run(pin!(dispatch(invocation, operation))).await?;
        let response = memory.reserve_for_response(response, route.kind, head.method.is_safe());
        let is_download = matches!(
            route.kind,
            OperationKind::GetObject | OperationKind::GetObjects
        );
        let download = is_download.then(|| plan.usage.counters()).flatten();
        Ok(metered(response.await?, meters, download))
    }

    /// Whether the request is an unsigned GET or HEAD of an object. Excludes `NAME.localhost`
    /// hosts, where the route would reveal whether the bucket exists.
    fn is_anonymous_object_read(&self, head: &Parts) -> bool {
        matches!(head.method, http::Method::GET | http::Method::HEAD)
            && !is_signed(head)
            && self.addressing.below_localhost(head).is_none()
            && matches!(Target::of(head, &self.addressing), Ok(Target::Object(..)))
    }

    /// Reads the caller and the bucket of a request in one query.
    pub(super) async fn load(
        &self,
        access_key: Option<&str>,
        bucket: Option<&BucketName>,
    ) -> Result<Context, S3Error> {
        self.service.context(access_key, bucket).await
    }

    /// Loads the context and checks the signature, if there is one. A request with a wrong
    /// signature is counted in `usage` as anonymous.
    pub(super) async fn sender(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Option<&Route>,
        usage: &mut RequestUsage,
    ) -> Result<Sender, S3Error> {
        let bucket = route.and_then(|route| route.target.bucket());
        if let Some(link) = head.extensions.get::<ViaLink>() {
            Span::current().record("access_key", link.access_key.as_str());
            let context = self.load(Some(link.access_key.as_str()), bucket).await?;
            // With this code, a read on a standby that lacks a new key is repeated on the leader.
            let maker = context.caller.as_ref().map(|it| Arc::clone(&it.identity));
            let maker = maker.ok_or(S3Error::new(ErrorCode::InvalidToken))?;
            if context.bucket.as_ref().map(|it| it.bucket.id) != link.bucket_id {
                return Err(S3Error::new(ErrorCode::NoSuchBucket));
            }
            usage.assign(&self.usage, Some(&*maker), &context);
            return Ok(Sender {
                principal: Principal::Signed(maker),
                payload: Payload::unsigned(&head.headers)?,
                context,
            });
        }
        if !is_signed(head) {
            // Only a bucket's policy or ACLs can admit an anonymous client.
            let bucket = bucket.ok_or(AuthError::Anonymous)?;
            let payload = Payload::unsigned(&head.headers)?;
            let context = self.load(None, Some(bucket)).await?;
            usage.assign(&self.usage, None, &context);
            return Ok(Sender {
                principal: Principal::Anonymous,
                payload,
                context,
            });
        }
        let access_key = claimed_access_key(head);
        if let Some(access_key) = &access_key {
            // Log the key even if the signature is wrong, because operators search the log for it.
            Span::current().record("access_key", access_key);
        }
        let context = self.load(access_key.as_deref(), bucket).await?;
        let regions = [&**self.verifier.region(), GLOBAL_REGION];
        let regions = match route {
            Some(route) if route.kind == OperationKind::GetBucketLocation => &regions[..],
            _ => &regions[..1],
        };
        let mut credential = unexpired_credential(
            &context,
            claimed_token(head).as_deref(),
            self.clock.now_ms(),
        );
        let share = route.map_or(Ok(None), |route| route.query.get(SHARE_PARAMETER))?;
        if let (Some(credential), Some(id)) = (&mut credential, share) {
            credential.secret = credential.secret.for_share(id);
        }
        let authenticated = self
            .verifier
            .verify(head, regions, addressing, credential.as_ref());
        let caller = authenticated.as_ref().ok().map(|it| &*it.identity);
        usage.assign(&self.usage, caller, &context);
        let authenticated = authenticated?;
        if let Some(id) = share {
            Trail::of(head).share(id, &authenticated.identity);
            Box::pin(self.require_share(id)).await?;
        }
        Ok(Sender {
            payload: Payload::from(&authenticated),
            principal: Principal::Signed(authenticated.identity),
            context,
        })
    }

    /// Like [`Self::sender`], for a signature that covers the body's hash without declaring it.
    async fn sender_with_buffered_body(
        &self,
        head: &Parts,
        addressing: &Addressing,
        route: Option<&Route>,
        body: InternalBody,
        usage: &mut RequestUsage,
    ) -> Result<(Sender, InternalBody), S3Error> {
        let (head, body) = self.buffer_body(head, body).await?;
        Ok((self.sender(&head, addressing, route, usage).await?, body))
    }

    pub(super) fn request(
        &self,
        head: &Parts,
        id: &str,
        principal: Principal,
        context: &Context,
        mut facts: Facts,
    ) -> Request {
        let kind = facts.operation();
        facts.region = Some(Arc::clone(self.verifier.region()));
        facts.is_like_minio = self.minio.is_some();
        let (client, trail) = (head.extensions.get::<SocketAddr>(), Trail::of(head));
        if let Principal::Signed(identity) = &principal {
            trail.identity(identity);
        }
        Request {
            trail,
            id: id.into(),
            principal,
            bucket: context.bucket.clone(),
            source_bucket: None,
            client: client.map_or(Ipv4Addr::UNSPECIFIED.into(), SocketAddr::ip),
            received: Timestamp::from_ms(self.clock.now_ms()),
            commit: RequestedCommitMode::Policy,
            group: None,
            facts,
            meters: Meters::default(),
            usage: Some(self.usage.clone()),
            is_internal: false,
            arrival: arrival_of(head, kind).cloned(),
            other_write: self.other_write(head),
            timer: head.extensions.get().cloned(),
            written_by: head.extensions.get().copied(),
        }
    }

    /// Builds an anonymous website read of one object, and runs the bucket-level authorization.
    pub(super) fn website_request(
        &self,
        head: &Parts,
        id: &str,
        context: &Context,
        key: &ObjectKey,
    ) -> Result<RequestContext, S3Error> {
        let bucket = context.bucket.as_ref();
        let bucket = bucket.ok_or(S3Error::new(ErrorCode::NoSuchBucket))?;
        let target = Target::Object(BucketName::parse(&bucket.bucket.name)?, key.clone());
        let headers = Headers::unchecked(head.headers.clone());
        let facts = Facts::of(OperationKind::GetObject, head, headers, Query::default());
        let request = self.request(head, id, Principal::Anonymous, context, facts);
        self.fair_queue.admit(head, request.caller())?;
        access::authorize(&request, &target)?;
        Ok(Arc::new(request))
    }

    /// Handles a browser form upload. The signature, if any, is in the form's fields and covers its
    /// policy.
    async fn post(
        &self,
        head: &Parts,
        target: &Target,
        body: InternalBody,
        id: &str,
        plan: &mut ReadPlan,
    ) -> Result<Response<ResponseBody>, S3Error> {
        if head.headers.contains_key(AUTHORIZATION) {
            return Err(S3Error::from(AuthError::SeveralMechanisms).closing());
        }
        let bucket = target.bucket().ok_or(S3Error::new(ErrorCode::InvalidURI))?;
        let mut reader = FormReader::new(head, body)?;
        let (fields, file) = reader.fields().await?;
        let mut form = Form::new(fields, &file, bucket)?;
        form.drops_leading_slashes = self.addressing.drops_leading_slashes();
        let admitted = self.admit_form(head, id, &form, bucket, plan).await;
        let (request, meters) = admitted.map_err(S3Error::closing)?;
        let PostObject { input, size } = form.put(bucket, request.received)?;
        check_customer_key(head, input.put.encryption.customer_key().is_some())
            .map_err(S3Error::closing)?;
        let mut body = file_body(reader, input.put.claims.clone(), size)?;
        let take = move |piece: &Bytes| meters.take_bytes(piece.len() as u64, Instant::now());
        body.stream = body.stream.inspect_ok(take).boxed();
        let location = form_object_url(head, &input.put.key);
        plan.begin().await?;
        let invocation = Invocation {
            service: self.service.as_ref(),
            context: &Arc::new(request),
            body: Some(plan.usage.count_upload(body)),
            location: &location,
        };
        dispatch(invocation, Operation::PostObject(input)).await
    }

    /// Authenticates and authorizes a form by the fields that precede its file.
    async fn admit_form(
        &self,
        head: &Parts,
        id: &str,
        form: &Form,
        bucket: &BucketName,
        plan: &mut ReadPlan,
    ) -> Result<(Request, Meters), S3Error> {
        let claim = form.claim();
        let access_key = claim.access_key();
        if let Some(access_key) = &access_key {
            Span::current().record("access_key", access_key);
            Trail::of(head).claimed_key(access_key.clone());
        }
        let context = self.load(access_key.as_deref(), Some(bucket)).await?;
        plan.bucket.clone_from(&context.bucket);
        let principal = if claim.is_signed() {
            let credential =
                unexpired_credential(&context, claim.session_token, self.clock.now_ms());
            let verified = self.verifier.verify_form(claim, credential.as_ref());
            verified.map(Principal::Signed)
        } else {
            Ok(Principal::Anonymous)
        };
        let caller = principal.as_ref().ok().and_then(Principal::identity);
        plan.usage.assign(&self.usage, caller, &context);
        let principal = principal?;
        let facts = Facts::of_form(head, form)?;
        let mut request = self.request(head, id, principal, &context, facts);
        let key = form.key()?;
        request
            .trail
            .target(Some(bucket.as_str()), Some(key.as_str()), None);
        let target = Target::Object(bucket.clone(), key);
        self.fair_queue.admit(head, request.caller())?;
        access::authorize(&request, &target)?;
        let meters = self.admit(&request.principal, request.bucket.as_deref(), false)?;
        read_holdfast_headers(head, &mut request)?;
        Ok((request, meters))
    }

    /// Counts an authorized request against the rate limits of its bucket and, if it is signed, its key and account.
    pub(super) fn admit(
        &self,
        principal: &Principal,
        bucket: Option<&BucketContext>,
        is_provisional: bool,
    ) -> Result<Meters, S3Error> {
        let bucket = bucket.map(|it| it.bucket.name.as_str());
        let admitted = if is_provisional {
            self.limits
                .admit_provisionally(principal.identity(), bucket, Instant::now())
        } else {
            self.limits
                .admit_request(principal.identity(), bucket, Instant::now())
        };
        admitted.map_err(|exceeded| {
            self.metrics.rate_limited(&exceeded);
            S3Error::slow_down(
                AbortReason::RateLimit,
                &exceeded.to_string(),
                exceeded.retry_after_seconds(),
            )
        })
    }

    /// Rejects creating, deleting or listing a bucket if the client may have meant an object. That
    /// is the case if the host begins with a bucket's name, but the server is not configured for
    /// virtual-hosted addressing on that domain.
    async fn refuse_ambiguous_host(
        &self,
        head: &Parts,
        addressing: &Addressing,
        request: &Request,
    ) -> Result<(), S3Error> {
        let (host, buckets) = addressing.possible_buckets(head);
        for bucket in buckets {
            // The message reveals that the bucket exists, so only the owning account's keys get it.
            let Some(caller) = request.identity() else {
                break;
            };
            if !request.is_within_key_limit(bucket.as_str())
                || !self.service.has_bucket(&bucket).await?
            {
                continue;
            }
            let found = self.load(None, Some(&bucket)).await?.bucket;
            if found.is_some_and(|it| it.bucket.owner == caller.account.id) {
                let domain = &host[bucket.addressed().len() + 1..];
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
}

/// Drops leading slashes from the keys in headers and documents. Must run before those keys are
/// authorized.
fn drop_leading_slashes(operation: &mut Operation) -> Result<(), S3Error> {
    match operation {
        Operation::CopyObject(it) => it.source.key.drop_leading_slashes(),
        Operation::UploadPartCopy(it) => it.source.key.drop_leading_slashes(),
        Operation::RenameObject(it) => {
            it.source.drop_leading_slashes();
            if it.source == it.key {
                return Err(S3Error::invalid_request(
                    "The keys of the rename differ only in leading slashes, which this server drops.",
                ));
            }
        }
        Operation::DeleteObjects(it) => {
            for object in &mut it.objects {
                object.key.drop_leading_slashes();
            }
        }
        Operation::GetObjects(it) => {
            for object in Arc::make_mut(&mut it.objects) {
                object.key.drop_leading_slashes();
            }
        }
        _ => {}
    }
    Ok(())
}

/// Validates the `x-holdfast-*` headers and stores their values in the request.
fn read_holdfast_headers(head: &Parts, request: &mut Request) -> Result<(), S3Error> {
    ReadHeaders::of(&head.headers)?;
    request.commit = RequestedCommitMode::of(&head.headers)?;
    request.group = GroupId::of_write(request.facts.operation(), &head.headers)?;
    Ok(())
}

fn arrival_of(head: &Parts, kind: OperationKind) -> Option<&Arrival> {
    head.extensions
        .get()
        .filter(|_| kind == OperationKind::PutObject)
}

/// Reads any request document, parses the operation, and opens the object body for the store.
async fn read_operation(
    head: &Parts,
    facts: &Facts,
    route: &Route,
    payload: Payload,
    body: Metered<InternalBody>,
) -> Result<(Operation, Option<ObjectBody>), S3Error> {
    let headers = facts.headers();
    match parse::body_use(route.kind) {
        BodyUse::None => Ok((parse::operation(route, headers, b"")?, None)),
        BodyUse::Object => {
            let operation = parse::operation(route, headers, b"")?;
            let claims = parse::body_claims(headers)?;
            let is_streamed = arrival_of(head, route.kind).is_some();
            let body = match is_streamed {
                true => streamed_body(&head.headers, payload, claims, body)?,
                false => object_body(&head.headers, payload, claims, body)?,
            };
            if route.kind == OperationKind::PutObject {
                check_content_range(head, (!is_streamed).then_some(body.len))?;
            }
            Ok((operation, Some(body)))
        }
        BodyUse::Document { max_len } => {
            let claims = parse::document_claims(route.kind, headers)?;
            let max_len = max_len as u64;
            let document =
                Box::pin(read_small(&head.headers, payload, claims, body, max_len)).await?;
            // Record settings documents in the audit log. Object tags are excluded, because they
            // can be as private as content.
            if head.method == http::Method::PUT
                && route.kind != OperationKind::PutObjectTagging
                && !document.is_empty()
            {
                Trail::of(head).argument("document", String::from_utf8_lossy(&document).into());
            }
            let is_translated =
                facts.is_like_minio && route.kind == OperationKind::PutBucketLifecycleConfiguration;
            let translated = is_translated
                .then(|| str::from_utf8(&document).ok())
                .flatten();
            let translated = translated.map(holdfast_identity::minio_habits::translate_lifecycle);
            let document = translated.as_ref().map_or(&document[..], String::as_bytes);
            Ok((parse::operation(route, headers, document)?, None))
        }
    }
}

/// Rejects a body that may be only part of the object, such as one from `curl --continue-at`. See
/// RFC 9110 (14.5).
fn check_content_range(head: &Parts, len: Option<u64>) -> Result<(), S3Error> {
    for value in head.headers.get_all(CONTENT_RANGE) {
        let value = String::from_utf8_lossy(value.as_bytes());
        let is_whole = |len: u64| {
            let whole = format!("bytes 0-{}/{len}", i128::from(len) - 1);
            value.trim().eq_ignore_ascii_case(&whole)
        };
        if !len.is_some_and(is_whole) {
            let message = "A PUT replaces the whole object, so it can't resume an upload or write a range. Send all \
                           bytes without Content-Range, or use a multipart upload.";
            return Err(S3Error::invalid_argument(message, "Content-Range", &value));
        }
    }
    Ok(())
}

/// Rejects an SSE-C key that was sent over an unencrypted network connection, where an eavesdropper
/// could read it.
fn check_customer_key(head: &Parts, has_key: bool) -> Result<(), S3Error> {
    let is_secure = head.extensions.get() == Some(&Scheme::Https);
    let client = head.extensions.get::<SocketAddr>().map(SocketAddr::ip);
    let is_loopback = client.is_some_and(|client| client.to_canonical().is_loopback());
    if !has_key || is_secure || is_loopback {
        return Ok(());
    }
    Err(S3Error::invalid_request(
        "Requests specifying Server Side Encryption with Customer provided keys must be made over \
         a secure connection.",
    ))
}

/// Returns the object's URL as the client addressed it, for the response of
/// CompleteMultipartUpload.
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

/// Returns the scheme that the client used, which may be HTTPS if a proxy terminates TLS.
fn scheme(head: &Parts) -> &'static str {
    let scheme = head.extensions.get::<Scheme>();
    scheme.map_or("http", |scheme| scheme.as_str())
}

/// Returns the URL of the object that a form upload creates.
fn form_object_url(head: &Parts, key: &ObjectKey) -> String {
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
