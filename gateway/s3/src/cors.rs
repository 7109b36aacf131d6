//! Cross-origin resource sharing (CORS): preflight requests, and the headers that let a page's
//! script read a response.
//!
//! A preflight is not signed, so its response reveals only whether a rule matches. A nonexistent
//! bucket looks like one without rules. Credentials (cookies) are allowed for origins that a rule
//! names exactly, and never for those that match only a pattern.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};

use super::address::Target;
use super::error::{ErrorCode, S3Error};
use super::op::{CorsConfiguration, CorsMethod, CorsRule, OriginMatch};
use super::response::{self, ResponseBody};

/// Maximum number of headers that a preflight may ask for. A request can't have more.
const MAX_REQUESTED_HEADERS: usize = 100;

/// The preflight request that a browser sends before a script's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preflight {
    origin: HeaderValue,
    method: CorsMethod,
    headers: Vec<HeaderName>,
}

impl Preflight {
    /// Parses the headers of an OPTIONS request.
    ///
    /// # Errors
    /// `BadRequest` if the origin or method is missing. `AccessForbidden` if the requested headers
    /// are invalid or too many.
    pub fn of(headers: &HeaderMap, target: &Target) -> Result<Self, S3Error> {
        let origin = origin(headers).ok_or_else(|| {
            let message = "Insufficient information. Origin request header needed.";
            S3Error::message(ErrorCode::BadRequest, message)
        })?;
        let method = headers
            .get(ACCESS_CONTROL_REQUEST_METHOD)
            .and_then(|value| value.to_str().ok());
        let method = method.and_then(CorsMethod::parse).ok_or_else(|| {
            let method = method.unwrap_or("null");
            let message = format!("Invalid Access-Control-Request-Method: {method}");
            S3Error::message(ErrorCode::BadRequest, message)
        })?;
        Ok(Self {
            origin: origin.clone(),
            method,
            headers: requested_headers(headers).ok_or_else(|| not_allowed(method, target))?,
        })
    }

    /// Returns the response according to a bucket's rules.
    ///
    /// # Errors
    /// `AccessForbidden` if there are no rules, or none matches.
    pub fn answer(
        &self,
        configuration: Option<&CorsConfiguration>,
        target: &Target,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let configuration = configuration.ok_or_else(|| {
            let message = "CORSResponse: CORS is not enabled for this bucket.";
            forbidden(message, self.method, target)
        })?;
        let origin = self.origin.to_str().unwrap_or_default();
        let (rule, matched) = configuration
            .find(origin, self.method, &self.headers)
            .ok_or_else(|| not_allowed(self.method, target))?;
        let mut response = self.response_allowing_requested_headers();
        insert_rule_headers(response.headers_mut(), rule, matched, &self.origin);
        Ok(response)
    }

    /// Returns whether the preflight is for an STS call, which is a POST without a bucket.
    pub fn is_for_sts(&self, target: &Target) -> bool {
        self.method == CorsMethod::Post && *target == Target::Service
    }

    /// Returns a response that allows the request from any origin.
    pub fn allow_any_origin(&self, cookies: Cookies) -> Response<ResponseBody> {
        let mut response = self.response_allowing_requested_headers();
        let headers = response.headers_mut();
        headers.insert(
            ACCESS_CONTROL_ALLOW_METHODS,
            HeaderValue::from_static(self.method.as_str()),
        );
        allow_origin(headers, &self.origin, cookies);
        response
    }

    fn response_allowing_requested_headers(&self) -> Response<ResponseBody> {
        let mut response = response::bare(StatusCode::OK);
        let headers = response.headers_mut();
        if !self.headers.is_empty() {
            let names = self.headers.iter().map(HeaderName::as_str);
            insert_list(headers, ACCESS_CONTROL_ALLOW_HEADERS, names);
        }
        response
    }
}

/// Whether a page may send its request with the browser's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cookies {
    /// Credentials are allowed, as in MinIO. Cookies grant no permissions here.
    Allowed,
    /// Credentials are refused, as at AWS.
    Refused,
}

/// Lets a page of any origin read a response and all its `headers`.
pub fn expose_to_any_origin(headers: &mut HeaderMap, origin: &HeaderValue, cookies: Cookies) {
    let names: Vec<HeaderName> = headers.keys().cloned().collect();
    insert_list(
        headers,
        ACCESS_CONTROL_EXPOSE_HEADERS,
        names.iter().map(HeaderName::as_str),
    );
    allow_origin(headers, origin, cookies);
}

fn allow_origin(headers: &mut HeaderMap, origin: &HeaderValue, cookies: Cookies) {
    if cookies == Cookies::Allowed {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(
            ACCESS_CONTROL_ALLOW_CREDENTIALS,
            HeaderValue::from_static("true"),
        );
    } else {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"));
    }
    vary(headers);
}

/// Returns a request's method and origin, if a page's script may have sent it.
pub fn cross_origin_request(
    method: &Method,
    headers: &HeaderMap,
) -> Option<(CorsMethod, HeaderValue)> {
    let method = CorsMethod::parse(method.as_str())?;
    origin(headers).map(|origin| (method, origin.clone()))
}

/// Adds the headers that let the requesting script read the response, if a rule matches.
pub fn add_rule_headers(
    response: &mut Response<ResponseBody>,
    configuration: &CorsConfiguration,
    method: CorsMethod,
    origin: &HeaderValue,
) {
    let text = origin.to_str().unwrap_or_default();
    match configuration.find(text, method, &[]) {
        Some((rule, matched)) => insert_rule_headers(response.headers_mut(), rule, matched, origin),
        // Caches must know that another origin may get a different response.
        None => vary(response.headers_mut()),
    }
}

fn insert_rule_headers(
    headers: &mut HeaderMap,
    rule: &CorsRule,
    matched: OriginMatch,
    origin: &HeaderValue,
) {
    let allowed_origin = match matched {
        OriginMatch::Any => HeaderValue::from_static("*"),
        OriginMatch::Pattern | OriginMatch::Exact => origin.clone(),
    };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, allowed_origin);
    if matched == OriginMatch::Exact {
        let yes = HeaderValue::from_static("true");
        headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, yes);
    }
    let methods = rule.methods.iter().map(|method| method.as_str());
    insert_list(headers, ACCESS_CONTROL_ALLOW_METHODS, methods);
    if !rule.expose.is_empty() {
        let names = rule.expose.iter().map(String::as_str);
        insert_list(headers, ACCESS_CONTROL_EXPOSE_HEADERS, names);
    }
    if let Some(seconds) = rule.max_age_seconds {
        headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from(seconds));
    }
    vary(headers);
}

/// Tells caches that the response depends on the request's CORS headers, and on `x-holdfast-as-of`,
/// which selects a past state of the bucket.
pub fn vary(headers: &mut HeaderMap) {
    let names =
        "Origin, Access-Control-Request-Headers, Access-Control-Request-Method, x-holdfast-as-of";
    if !headers.get_all(VARY).iter().any(|value| value == names) {
        headers.append(VARY, HeaderValue::from_static(names));
    }
}

/// Sets a header to a list of names, which were validated when the rule was stored.
fn insert_list<'n>(
    headers: &mut HeaderMap,
    header: HeaderName,
    names: impl Iterator<Item = &'n str>,
) {
    let list: Vec<&str> = names.collect();
    if let Ok(value) = HeaderValue::from_bytes(list.join(", ").as_bytes()) {
        headers.insert(header, value);
    }
}

/// Returns a request's `Origin` header, if there is exactly one and it is text.
fn origin(headers: &HeaderMap) -> Option<&HeaderValue> {
    let mut values = headers.get_all(ORIGIN).iter();
    match (values.next(), values.next()) {
        (Some(origin), None) => origin.to_str().is_ok().then_some(origin),
        _ => None,
    }
}

/// Returns the headers that a preflight asks for, or `None` if a name is invalid or there are too
/// many.
fn requested_headers(headers: &HeaderMap) -> Option<Vec<HeaderName>> {
    let mut names = Vec::new();
    for value in headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
        let list = value.to_str().ok()?;
        for name in list
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            names.push(HeaderName::from_bytes(name.as_bytes()).ok()?);
        }
    }
    (names.len() <= MAX_REQUESTED_HEADERS).then_some(names)
}

fn not_allowed(method: CorsMethod, target: &Target) -> S3Error {
    let message = "CORSResponse: This CORS request is not allowed. This is usually because the \
                   evalution of Origin, request method / Access-Control-Request-Method or \
                   Access-Control-Request-Headers are not whitelisted by the resource's CORS spec.";
    forbidden(message, method, target)
}

/// Builds the refusal of a preflight. `method` is the method that the preflight asked for.
fn forbidden(message: &'static str, method: CorsMethod, target: &Target) -> S3Error {
    let resource = match target {
        Target::Service => "SERVICE",
        Target::Bucket(_) => "BUCKET",
        Target::Object(..) => "OBJECT",
    };
    S3Error::message(ErrorCode::AccessForbidden, message)
        .with("Method", method.as_str())
        .with("ResourceType", resource)
}
