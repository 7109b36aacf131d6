//! Collects the details of one request until they become an audit event.
//!
//! The [`AuditEntry`] belongs to the code that serves the request. All other code adds details
//! through the [`Trail`], a shared handle in the request's extensions.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use holdfast_identity::{Decision, Identity, Outcome};
use holdfast_model::timestamp::Timestamp;
use holdfast_net::server::{RequestId, Scheme, without_share_token};
use holdfast_s3::header;
use holdfast_s3::op::GroupId;
use http::header::{CONTENT_LENGTH, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::arguments::sanitize;
use super::event::{principal_of, without_misplaced_signature};
use super::{
    AuditDecision, AuditEvent, AuditLog, AuditPrincipal, AuditService, AuditShare, AuditUnavailable,
};

/// Limits on the decisions in one event. A decision that allows is kept only while the request has
/// fewer than `MAX_ALLOWED` decisions. A refusal is kept while it has fewer than `MAX_DECISIONS`.
const MAX_ALLOWED: usize = 16;
const MAX_DECISIONS: usize = 100;
/// Large enough for a percent-encoded path with the longest key.
const MAX_PATH_CHARS: usize = 4096;
const MAX_USER_AGENT_LEN: usize = 512;

/// A request extension that marks the requests that the console sends for its user.
#[derive(Debug, Clone, Copy)]
pub struct ViaConsole;

/// A handle that collects the details of one request. Cheap to clone. The default value discards
/// them.
#[derive(Clone, Default)]
pub struct Trail {
    details: Option<Arc<Mutex<Details>>>,
    is_recording: bool,
}

#[derive(Default)]
struct Details {
    service: AuditService,
    operation: Cow<'static, str>,
    bucket: Option<String>,
    key: Option<String>,
    version_id: Option<String>,
    keys: Vec<String>,
    source: Option<String>,
    detail: Option<String>,
    arguments: Map<String, Value>,
    group: Option<String>,
    share: Option<Box<AuditShare>>,
    claimed_key: Option<String>,
    identity: Option<Arc<Identity>>,
    web_identity: Option<(String, String)>,
    client: Option<(IpAddr, bool)>,
    error: Option<Cow<'static, str>>,
    decisions: Vec<AuditDecision>,
    /// Set once the event of a request with several keys has been logged. Later refusals go here.
    late_refusals: Option<LateRefusals>,
}

/// Collects the refusals of GetObjects, which authorizes most keys while it streams its response.
/// They become a second event when the response ends.
struct LateRefusals {
    log: AuditLog,
    event: AuditEvent,
}

impl Drop for LateRefusals {
    fn drop(&mut self) {
        if !self.event.decisions.is_empty() {
            self.log.record(&self.event);
        }
    }
}

impl Trail {
    /// Returns the trail of a request's open entry, or the default trail if there is none.
    pub fn of(head: &Parts) -> Self {
        head.extensions.get().cloned().unwrap_or_default()
    }

    /// Returns whether the request gets an event whatever its outcome. If false, the request gets
    /// an event only if it is refused, so the caller can postpone expensive details until then.
    pub const fn is_recording(&self) -> bool {
        self.is_recording
    }

    fn update(&self, change: impl FnOnce(&mut Details)) {
        if let Some(details) = &self.details {
            change(&mut details.lock());
        }
    }

    /// Records the request's service and operation.
    pub fn operation(&self, service: AuditService, name: impl Into<Cow<'static, str>>) {
        self.update(|it| (it.service, it.operation) = (service, name.into()));
    }

    /// Records the bucket, key and version that the request names.
    pub fn target(&self, bucket: Option<&str>, key: Option<&str>, version_id: Option<&str>) {
        let [bucket, key, version_id] = [bucket, key, version_id].map(|it| it.map(str::to_owned));
        self.update(|it| (it.bucket, it.key, it.version_id) = (bucket, key, version_id));
    }

    /// Records the keys that the request's document lists.
    pub fn keys<'k>(&self, keys: impl Iterator<Item = &'k str>) {
        if self.is_recording {
            self.update(|it| it.keys = keys.map(str::to_owned).collect());
        }
    }

    /// Records the `BUCKET/KEY` that the request copies or renames.
    pub fn source(&self, source: &str) {
        self.update(|it| it.source = Some(source.to_owned()));
    }

    /// Records a description of the request's change or result. It must not contain a secret.
    pub fn detail(&self, text: impl Into<String>) {
        self.update(|it| it.detail = Some(text.into()));
    }

    /// Records an argument of the request's change. Secrets are recognized by their names and
    /// hidden.
    pub fn argument(&self, name: &str, value: Value) {
        if self.is_recording && !value.is_null() {
            let value = sanitize(name, value);
            self.update(|it| drop(it.arguments.insert(name.to_owned(), value)));
        }
    }

    /// Records the atomic group that the request creates, ends, or stages a write in.
    pub fn group(&self, id: GroupId) {
        self.update(|it| it.group = Some(id.0.simple().to_string()));
    }

    /// Records the share link with which the request was made.
    pub fn share(&self, id: &str, owner: &Identity) {
        let (id, owner) = (id.to_owned(), principal_of(owner));
        self.update(|it| it.share = Some(Box::new(AuditShare { id, owner })));
    }

    /// Records the access key that the request names, before the signature is checked.
    pub fn claimed_key(&self, access_key: String) {
        self.update(|it| it.claimed_key = Some(access_key));
    }

    /// Records the authenticated sender.
    pub fn identity(&self, identity: &Arc<Identity>) {
        self.update(|it| it.identity = Some(Arc::clone(identity)));
    }

    /// Records the provider and the subject of the request's verified token.
    pub fn web_identity(&self, provider: &str, subject: &str) {
        self.update(|it| it.web_identity = Some((provider.to_owned(), subject.to_owned())));
    }

    /// Records the client's address, if it differs from the connection's peer.
    pub fn client(&self, address: IpAddr, is_tls: bool) {
        self.update(|it| it.client = Some((address.to_canonical(), is_tls)));
    }

    /// Records the error code.
    pub fn error(&self, code: impl Into<Cow<'static, str>>) {
        self.update(|it| it.error = Some(code.into()));
    }

    /// Records the result of a policy evaluation. A provisional result that depends on the object
    /// is skipped.
    pub fn decision(&self, decision: &Decision<'_>) {
        let is_wanted = match decision.outcome {
            Outcome::Allowed => self.is_recording,
            Outcome::Denied => true,
            Outcome::DependsOnObject => false,
        };
        if is_wanted {
            let (action, resource) = (decision.action(), decision.resource());
            self.add_decision(
                action,
                resource,
                decision.is_allowed(),
                decision.explanation(),
            );
        }
    }

    /// Records a refusal by a rule other than a policy.
    pub fn refusal(&self, action: &str, resource: &str, reason: String) {
        self.add_decision(action, resource, false, reason);
    }

    /// Records a decision, replacing an earlier one on the same action and resource.
    fn add_decision(&self, action: &str, resource: &str, allowed: bool, reason: String) {
        self.update(|details| {
            let decisions = match &mut details.late_refusals {
                Some(_) if allowed => return,
                Some(late_refusals) => &mut late_refusals.event.decisions,
                None => &mut details.decisions,
            };
            if let Some(same) = decisions
                .iter_mut()
                .find(|it| it.action == action && it.resource == resource)
            {
                (same.allowed, same.reason) = (allowed, reason);
            } else if decisions.len() < if allowed { MAX_ALLOWED } else { MAX_DECISIONS } {
                decisions.push(AuditDecision {
                    action: action.to_owned(),
                    resource: resource.to_owned(),
                    allowed,
                    reason,
                });
            }
        });
    }

    /// Records the reason for a 403, unless a denying decision was already recorded.
    pub fn refusal_unless_decided(&self, reason: impl FnOnce() -> String) {
        self.update(|details| {
            if details.decisions.iter().all(|it| it.allowed) {
                details.detail = Some(reason());
            }
        });
    }

    /// Discards the sender and the decisions, because the request is about to run again.
    pub fn restart(&self) {
        self.update(|it| (it.identity, it.decisions) = (None, Vec::new()));
    }
}

impl std::fmt::Debug for Trail {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Trail").finish_non_exhaustive()
    }
}

/// The open entry of one request. If it is dropped unfinished, its event has no status.
#[must_use]
pub struct AuditEntry<'l> {
    log: &'l AuditLog,
    trail: Trail,
    id: RequestId,
    received_ms: u64,
    began: Instant,
    method: Method,
    uri: Uri,
    peer: Option<(IpAddr, bool)>,
    user_agent: Option<HeaderValue>,
    request_bytes: Option<u64>,
    via_console: bool,
    is_open: bool,
}

impl AuditLog {
    /// Opens the entry of a request, and puts its [`Trail`] into `head`.
    ///
    /// # Errors
    /// If the log is strict (it refuses requests that it can't record) and can't be written. The
    /// request must not run.
    pub fn begin(
        &self,
        service: AuditService,
        head: &mut Parts,
        id: RequestId,
    ) -> Result<AuditEntry<'_>, AuditUnavailable> {
        if let Some(queue) = &self.0.queue {
            queue.admit()?;
        }
        let received_ms = self.0.clock.now_ms();
        let trail = Trail {
            details: Some(Arc::new(Mutex::new(Details {
                service,
                ..Details::default()
            }))),
            is_recording: self.is_recording(received_ms),
        };
        head.extensions.insert(trail.clone());
        let is_tls = head.extensions.get() == Some(&Scheme::Https);
        let has_body = trail.is_recording && head.method != Method::GET;
        let request_bytes = has_body.then(|| {
            let decoded = head.headers.get("x-amz-decoded-content-length");
            number(decoded.or(head.headers.get(CONTENT_LENGTH)))
        });
        Ok(AuditEntry {
            log: self,
            trail,
            id,
            received_ms,
            began: Instant::now(),
            method: head.method.clone(),
            uri: head.uri.clone(),
            peer: (head.extensions.get::<SocketAddr>()).map(|it| (it.ip().to_canonical(), is_tls)),
            user_agent: head.headers.get(USER_AGENT).cloned(),
            request_bytes: request_bytes.flatten(),
            via_console: head.extensions.get::<ViaConsole>().is_some(),
            is_open: true,
        })
    }
}

impl AuditEntry<'_> {
    /// Returns the request's trail.
    pub const fn trail(&self) -> &Trail {
        &self.trail
    }

    /// Records the event. With a strict log, waits until the event is durable.
    ///
    /// # Errors
    /// If the event does not become durable in time. The caller must then respond with 503. The
    /// event stays in the queue.
    pub async fn finish(
        mut self,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Result<(), AuditUnavailable> {
        match (self.close(Some((status, headers))), &self.log.0.queue) {
            (Some(position), Some(queue)) => queue.wait_if_strict(position).await,
            _ => Ok(()),
        }
    }

    /// Closes the entry without an event, because another entry covers the request.
    pub fn dismiss(mut self) {
        self.is_open = false;
    }

    fn close(&mut self, response: Option<(StatusCode, &HeaderMap)>) -> Option<u64> {
        let was_open = std::mem::take(&mut self.is_open);
        let mut details = None;
        self.trail.update(|it| {
            let is_refusal = response.is_some_and(|(status, _)| {
                is_refusal(status.as_u16(), it.error.as_deref(), &it.decisions)
            });
            details =
                (was_open && (self.trail.is_recording || is_refusal)).then(|| std::mem::take(it));
        });
        let mut event = without_misplaced_signature(self.event(details?, response));
        let position = self.log.record(&event);
        if !event.keys.is_empty() {
            (event.keys, event.decisions) = (Vec::new(), Vec::new());
            event.detail = Some("refusals after the response began".to_owned());
            let log = self.log.clone();
            self.trail
                .update(|it| it.late_refusals = Some(LateRefusals { log, event }));
        }
        position
    }

    fn event(&self, details: Details, response: Option<(StatusCode, &HeaderMap)>) -> AuditEvent {
        let header = |name| response.and_then(|(_, headers)| headers.get(name));
        let (client, tls) = details.client.or(self.peer).unzip();
        let token_principal = details
            .web_identity
            .map(|(provider, subject)| AuditPrincipal {
                provider: Some(provider),
                subject: Some(subject),
                ..AuditPrincipal::default()
            });
        let is_existing_key = details.error.as_deref() == Some("SignatureDoesNotMatch");
        let claimed_key = details
            .claimed_key
            .filter(|it| is_existing_key || is_generated_id(it));
        let version_id = header(header::VERSION_ID).and_then(|it| it.to_str().ok());
        let user_agent = self.user_agent.as_ref().map(HeaderValue::as_bytes);
        // Omit the arguments of a failed request, which may have failed because a secret was in the
        // wrong argument.
        let has_failed = response.is_some_and(|(status, _)| status.as_u16() >= 400);
        let sender = details
            .identity
            .as_deref()
            .filter(|_| details.share.is_none());
        AuditEvent {
            time: Timestamp::from_ms(self.received_ms).iso8601_exact(),
            request_id: self.id.to_string(),
            process: self.log.0.process.clone(),
            service: details.service,
            via_console: self.via_console,
            operation: details.operation.into_owned(),
            method: self.method.as_str().to_owned(),
            path: format!("{:.MAX_PATH_CHARS$}", without_share_token(self.uri.path())),
            bucket: details.bucket,
            key: details.key,
            version_id: version_id.map(str::to_owned).or(details.version_id),
            keys: details.keys,
            source: details.source,
            detail: details.detail,
            arguments: if has_failed {
                Map::new()
            } else {
                details.arguments
            },
            group: details.group,
            share: details.share.map(|it| *it),
            principal: sender.map(principal_of).or(token_principal),
            access_key: details
                .identity
                .map(|it| it.access_key_id.clone())
                .or(claimed_key),
            client,
            tls,
            user_agent: user_agent.map(|it| {
                String::from_utf8_lossy(&it[..it.len().min(MAX_USER_AGENT_LEN)]).into_owned()
            }),
            status: response.map(|(status, _)| status.as_u16()),
            error: details.error.map(Cow::into_owned),
            request_bytes: self.request_bytes,
            response_bytes: number(header(CONTENT_LENGTH)).filter(|_| self.method != Method::HEAD),
            elapsed_ms: Some(self.began.elapsed().as_micros() as f64 / 1000.0),
            decisions: details.decisions,
        }
    }
}

impl Drop for AuditEntry<'_> {
    fn drop(&mut self) {
        if self.is_open {
            self.close(None);
        }
    }
}

/// Returns whether a request was refused for its credentials or permissions, entirely or for some
/// of its keys.
pub(super) fn is_refusal(status: u16, error: Option<&str>, decisions: &[AuditDecision]) -> bool {
    matches!(status, 401 | 403)
        || matches!(error, Some("InvalidToken" | "ExpiredToken"))
        || decisions.iter().any(|it| !it.allowed)
}

/// Returns whether the text has the form of a generated access key. An unknown key of another form
/// is not logged, because it may be a secret that was pasted into the wrong field.
fn is_generated_id(text: &str) -> bool {
    text.len() == 20
        && text
            .bytes()
            .all(|it| it.is_ascii_uppercase() || it.is_ascii_digit())
}

fn number(value: Option<&HeaderValue>) -> Option<u64> {
    value?.to_str().ok()?.parse().ok()
}
