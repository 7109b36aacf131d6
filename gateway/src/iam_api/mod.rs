//! The AWS IAM Query API (2010-05-08) and STS (2011-06-15), on the S3 listener.
//!
//! This module handles a request if its signature's scope names the service `iam` or `sts`, or if
//! it is an unsigned form such as AssumeRoleWithWebIdentity. The signature covers the body's hash,
//! but the request does not include that hash. The body is therefore read, up to a limit, before
//! authentication. Neither parameters nor responses are logged.

mod absent;
mod calls;
mod connection;
mod fault;
mod form;
mod roles;
mod sts;
#[cfg(test)]
mod tests;
mod xml;

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_iam::Iam;
use holdfast_identity::PolicyKind;
use holdfast_metadata::watch_commits;
use holdfast_net::server::BodyError;
use http::header::{CACHE_CONTROL, CONNECTION, CONTENT_TYPE, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode, Version};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::Instant;
use tracing::Span;

pub use self::connection::connection_of;
use self::fault::Fault;
pub use self::form::Form;
use holdfast_s3::cors::{self, Cookies};
use holdfast_s3::response::{ResponseBody, add_warning_headers, full};
use holdfast_s3::sigv4::{
    CredentialStore, Verifier, claimed_access_key, claimed_service, is_signed,
};

use crate::audit::{AuditService, AuditUnavailable, Trail};
use crate::rate::RateLimits;

/// Body size limit. Fits the largest policy, URL-encoded and with generous white space.
const MAX_BODY_BYTES: usize = 256 * 1024;

/// Whether a request is for IAM or STS.
pub fn is_iam_request(head: &Parts) -> bool {
    Service::of(head).is_some()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Service {
    Iam,
    Sts,
}

impl Service {
    fn of(head: &Parts) -> Option<Self> {
        if head.uri.path() != "/" || head.method == Method::OPTIONS {
            return None;
        }
        if !is_signed(head) {
            return is_unsigned_call(head).then_some(Self::Sts);
        }
        match claimed_service(head)?.as_str() {
            "iam" => Some(Self::Iam),
            "sts" => Some(Self::Sts),
            _ => None,
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Iam => "iam",
            Self::Sts => "sts",
        }
    }

    const fn audited(self) -> AuditService {
        match self {
            Self::Iam => AuditService::Iam,
            Self::Sts => AuditService::Sts,
        }
    }

    const fn version(self) -> &'static str {
        match self {
            Self::Iam => "2010-05-08",
            Self::Sts => "2011-06-15",
        }
    }
}

/// Whether an unsigned request is an STS call. No S3 request matches: browser uploads are
/// `multipart/form-data`, and other POSTs have a query string.
fn is_unsigned_call(head: &Parts) -> bool {
    match head.uri.query().filter(|it| !it.is_empty()) {
        Some(query) => query
            .split('&')
            .any(|it| it.strip_prefix("Action=").is_some_and(sts::is_unsigned)),
        None => {
            let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
            head.method == Method::POST
                && content_type
                    .is_some_and(|it| it.starts_with(b"application/x-www-form-urlencoded"))
        }
    }
}

/// Serves the Query API over the IAM service. Cheap to clone.
#[derive(Clone)]
pub struct IamApi {
    iam: Iam,
    credentials: Arc<dyn CredentialStore>,
    limits: RateLimits,
    is_role_optional: bool,
}

impl IamApi {
    /// Creates the API. `limits` are shared with the S3 API, so an access key has one limit for
    /// both.
    pub fn new(iam: Iam, credentials: Arc<dyn CredentialStore>, limits: RateLimits) -> Self {
        Self {
            iam,
            credentials,
            limits,
            is_role_optional: false,
        }
    }

    /// Sets whether AssumeRole without a role issues credentials with the caller's own permissions,
    /// as MinIO does.
    #[must_use]
    pub const fn with_optional_role(mut self, is_optional: bool) -> Self {
        self.is_role_optional = is_optional;
        self
    }

    /// Responds to a request for which [`is_iam_request`] is true.
    pub async fn serve<B>(&self, head: &Parts, body: B, request_id: &str) -> Response<ResponseBody>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        let (service, trail) = (Service::of(head).unwrap_or(Service::Iam), Trail::of(head));
        Span::current().record("operation", service.name());
        trail.operation(service.audited(), "");
        if let Some(access_key) = claimed_access_key(head) {
            Span::current().record("access_key", access_key.as_str());
            trail.claimed_key(access_key);
        }
        let body = read_body(body).await;
        let is_body_unread = body.is_err();
        let outcome = match body {
            Ok(body) => {
                let call = Box::pin(self.call(service, head, &body, request_id));
                match watch_commits(call).await {
                    (result, true) => result.map_err(Fault::after_commit),
                    (result, false) => result,
                }
            }
            Err(fault) => Err(fault),
        };
        let mut response = match outcome {
            Ok(response) => response,
            Err(fault) => {
                trail.error(fault.code);
                if fault.status == StatusCode::FORBIDDEN {
                    trail.refusal_unless_decided(|| fault.message.clone());
                }
                refuse(service, &fault, request_id)
            }
        };
        if let (Service::Sts, Some((_, origin))) = (
            service,
            cors::cross_origin_request(&head.method, &head.headers),
        ) {
            cors::expose_to_any_origin(response.headers_mut(), &origin, Cookies::Refused);
        }
        if is_body_unread && head.version < Version::HTTP_2 {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Returns the error response for when the audit log is mandatory (strict mode) and can't be
    /// written.
    pub(crate) fn refuse_unaudited(head: &Parts, request_id: &str) -> Response<ResponseBody> {
        let fault = Fault {
            message: AuditUnavailable.to_string(),
            ..Fault::unavailable(AuditUnavailable.to_string())
        };
        refuse(
            Service::of(head).unwrap_or(Service::Iam),
            &fault,
            request_id,
        )
    }

    async fn call(
        &self,
        service: Service,
        head: &Parts,
        body: &[u8],
        request_id: &str,
    ) -> Result<Response<ResponseBody>, Fault> {
        let (connection, trail) = (connection_of(head), Trail::of(head));
        let form = Form::parse(head.uri.query().unwrap_or_default(), body);
        let record_action = |form| {
            let action = action_of(service, form)?;
            Span::current().record("operation", format!("{}:{action}", service.name()).as_str());
            trail.operation(service.audited(), action.to_owned());
            Ok::<_, Fault>(action)
        };
        // A token or a password authenticates these calls. Some clients also sign the request, with
        // an arbitrary key.
        if let (Service::Sts, Ok(form)) = (service, &form)
            && form.get("Action").is_some_and(sts::is_unsigned)
        {
            let action = record_action(form)?;
            let result = sts::unsigned_call(&self.iam, action, form, &connection).await?;
            let document = xml::response(service, action, result, request_id);
            return Ok(respond(StatusCode::OK, document, request_id));
        }
        // Errors in the form are reported only to authenticated callers.
        let parsed = form
            .as_ref()
            .map_err(|error| Fault::client(error.code(), error.to_string()));
        let call = parsed.and_then(|form| Ok((record_action(form)?, form)));
        let (credentials, clock) = (Arc::clone(&self.credentials), Arc::clone(self.iam.clock()));
        // These services are global: `authenticate_body` accepts every region.
        let verifier = Verifier::new(service.name(), "us-east-1", credentials, clock);
        let caller = verifier.authenticate_body(head, body).await?;
        trail.identity(&caller.identity);
        let meters = self
            .limits
            .admit_request(Some(&caller.identity), None, Instant::now())?;
        meters.take_bytes(body.len() as u64, Instant::now());
        if !matches!(head.method, Method::GET | Method::POST) {
            return Err(Fault::client(
                "InvalidAction",
                "Send the request with POST or GET.",
            ));
        }
        let (action, form) = call?;
        if matches!(service, Service::Iam)
            && !action.starts_with("Get")
            && !action.starts_with("List")
        {
            for (name, value) in form.arguments() {
                trail.argument(name, value.as_str().into());
            }
        }
        let session = self.iam.session(caller.identity, connection);
        let result = match service {
            Service::Iam => calls::iam(&session, action, form).await?,
            Service::Sts if self.is_role_optional && sts::names_no_role(action, form) => {
                sts::assume_own_rights(&session, form).await?
            }
            Service::Sts => sts::call(&session, action, form).await?,
        };
        let document = xml::response(service, action, result, request_id);
        meters.take_bytes(document.len() as u64, Instant::now());
        let mut response = respond(StatusCode::OK, document, request_id);
        if let Some((policy, kind)) = saved_policy(action, form) {
            let warnings = session.policy_checker().saved(policy, kind).await;
            add_warning_headers(response.headers_mut(), &warnings);
        }
        Ok(response)
    }
}

/// Returns the policy document that a call stores, and its kind.
fn saved_policy<'f>(action: &str, form: &'f Form) -> Option<(&'f str, PolicyKind)> {
    let (parameter, kind) = match action {
        "CreateRole" => ("AssumeRolePolicyDocument", PolicyKind::Trust),
        "UpdateAssumeRolePolicy" => ("PolicyDocument", PolicyKind::Trust),
        "AssumeRole" => ("Policy", PolicyKind::Identity),
        _ => ("PolicyDocument", PolicyKind::Identity),
    };
    Some((form.get(parameter)?, kind))
}

/// Returns the action's name, after checking that it is safe to write into XML and the log.
fn action_of(service: Service, form: &Form) -> Result<&str, Fault> {
    let action = form
        .get("Action")
        .ok_or_else(|| Fault::client("MissingAction", "The parameter Action is required."))?;
    if action.len() > 64 || !action.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(Fault::client(
            "InvalidAction",
            "The parameter Action is not the name of an action.",
        ));
    }
    if form
        .get("Version")
        .is_some_and(|version| version != service.version())
    {
        let message = format!("The only supported Version is {}.", service.version());
        return Err(Fault::client("InvalidAction", message));
    }
    Ok(action)
}

async fn read_body<B>(body: B) -> Result<Vec<u8>, Fault>
where
    B: Body<Data = Bytes, Error = BodyError>,
{
    let too_large = || Fault {
        status: StatusCode::PAYLOAD_TOO_LARGE,
        ..Fault::client(
            "RequestEntityTooLarge",
            format!("The body must be at most {MAX_BODY_BYTES} bytes."),
        )
    };
    if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
        return Err(too_large());
    }
    let mut body = pin!(body);
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| Fault::client("RequestTimeout", error.to_string()))?;
        let data = frame.into_data().unwrap_or_default();
        if bytes.len() + data.len() > MAX_BODY_BYTES {
            return Err(too_large());
        }
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn refuse(service: Service, fault: &Fault, request_id: &str) -> Response<ResponseBody> {
    fault.log();
    let mut response = respond(
        fault.status,
        xml::error(service, fault, request_id),
        request_id,
    );
    if let Some(reason) = fault.abort_reason {
        response.extensions_mut().insert(reason);
    }
    if let Some(seconds) = fault.retry_after_seconds {
        response.headers_mut().insert(RETRY_AFTER, seconds.into());
    }
    response
}

fn respond(status: StatusCode, document: String, request_id: &str) -> Response<ResponseBody> {
    let mut response = Response::new(full(document));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(id) = HeaderValue::from_str(request_id) {
        headers.insert("x-amzn-requestid", id);
    }
    response
}
