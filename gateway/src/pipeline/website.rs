//! Serves the requests to website hosts.
//!
//! The caller is always anonymous: a signature is ignored, and each object that is read is
//! authorized as an anonymous GetObject.

use std::sync::Arc;

use holdfast_identity::Principal;
use holdfast_metadata::identity::Context;
use holdfast_s3::address::Target;
use holdfast_s3::cors::{self, Preflight};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::head::Headers;
use holdfast_s3::name::{BucketName, ObjectKey};
use holdfast_s3::op::OperationKind;
use holdfast_s3::parse;
use holdfast_s3::query::Query;
use holdfast_s3::response::ResponseBody;
use holdfast_s3::route::Route;
use holdfast_s3::website::{self, Objects, Read, error_page};
use http::header::{
    ALLOW, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Response};
use tracing::Span;

use super::{Pipeline, log, metered};
use crate::audit::{AuditService, Trail};
use crate::ops::{stored_cors_rules, stored_website};
use crate::pipeline::dispatch::{Invocation, dispatch};
use crate::usage::RequestUsage;

/// The operation name of website requests in the log and the metrics.
const OPERATION: &str = "Website";

/// The domains whose subdomains serve websites, in lower case.
pub(super) type Websites = Arc<[String]>;

impl Pipeline {
    /// Serves the website of `BUCKET` at the host `BUCKET.DOMAIN`, for each of `domains`.
    #[must_use]
    pub fn with_websites(mut self, domains: &[String]) -> Self {
        let lower_case = domains.iter().map(|domain| domain.to_ascii_lowercase());
        self.websites = (!domains.is_empty()).then(|| lower_case.collect());
        self
    }

    /// Returns the response if the request's host is a website.
    pub(super) async fn website(&self, head: &Parts, id: &str) -> Option<Response<ResponseBody>> {
        let bucket = self
            .addressing
            .website_in_host(head, self.websites.as_ref()?)?;
        Some(Box::pin(self.serve_website(head, id, &bucket)).await)
    }

    async fn serve_website(&self, head: &Parts, id: &str, bucket: &str) -> Response<ResponseBody> {
        let timer = self.metrics.request(OPERATION);
        Span::current().record("operation", OPERATION);
        let trail = Trail::of(head);
        trail.operation(AuditService::Website, OPERATION);
        trail.target(Some(bucket), None, None);
        let response = match self.site(head, id, bucket).await {
            Ok(site) => site.respond().await,
            Err(error) => self.website_error(&error, head, id),
        };
        if response.status().is_success() || response.status().is_redirection() {
            self.metrics.outcomes.record(head, OPERATION, None);
        }
        timer.finish(response.status().as_u16());
        response
    }

    async fn site<'r>(
        &'r self,
        head: &'r Parts,
        id: &'r str,
        bucket: &str,
    ) -> Result<Site<'r>, S3Error> {
        if !matches!(head.method, Method::GET | Method::HEAD | Method::OPTIONS) {
            return Err(S3Error::new(ErrorCode::MethodNotAllowed)
                .with("Method", head.method.as_str())
                .with_header(ALLOW, HeaderValue::from_static("GET, HEAD, OPTIONS")));
        }
        let bucket = BucketName::parse(bucket)?;
        Span::current().record("bucket", bucket.as_str());
        let context = self.load(None, Some(&bucket)).await?;
        let mut usage = RequestUsage::default();
        usage.assign(&self.usage, None, &context);
        Ok(Site {
            pipeline: self,
            head,
            id,
            bucket,
            context,
            usage,
        })
    }

    fn website_error(&self, error: &S3Error, head: &Parts, id: &str) -> Response<ResponseBody> {
        self.metrics.outcomes.record(head, OPERATION, Some(error));
        self.report_website_error(error);
        Trail::of(head).error(error.code().as_str());
        let mut response = error_page(error, &head.method, id);
        if let Some(reason) = error.abort_reason() {
            response.extensions_mut().insert(reason);
        }
        response
    }

    fn report_website_error(&self, error: &S3Error) {
        let span = Span::current();
        span.record("code", error.code().as_str());
        if let (ErrorCode::AccessDenied, Some(reason)) = (error.code(), error.cause()) {
            span.record("reason", tracing::field::display(reason));
        }
        self.metrics.refused(OPERATION, error.code().as_str());
        log(error);
    }
}

/// One request to the website of one bucket.
struct Site<'r> {
    pipeline: &'r Pipeline,
    head: &'r Parts,
    id: &'r str,
    bucket: BucketName,
    context: Context,
    usage: RequestUsage,
}

impl Site<'_> {
    async fn respond(&self) -> Response<ResponseBody> {
        let outcome = self.serve().await;
        self.usage.count_result(&outcome);
        let mut response =
            outcome.unwrap_or_else(|error| self.pipeline.website_error(&error, self.head, self.id));
        if self.head.method != Method::OPTIONS {
            self.add_cors_headers(&mut response);
        }
        response
    }

    /// Serves the request. It counts once against the rate limits, however many objects it reads.
    async fn serve(&self) -> Result<Response<ResponseBody>, S3Error> {
        let bucket = self.context.bucket.as_deref();
        let bucket = bucket.ok_or_else(|| S3Error::no_such_bucket(&self.bucket))?;
        let configuration = stored_website(bucket)?;
        if self.head.method == Method::OPTIONS {
            let target = Target::Bucket(self.bucket.clone());
            let preflight = Preflight::of(&self.head.headers, &target)?;
            return preflight.answer(stored_cors_rules(bucket)?.as_ref(), &target);
        }
        let meters = self
            .pipeline
            .admit(&Principal::Anonymous, Some(bucket), true)?;
        let served = website::serve(&configuration, self.head, self).await;
        let status = served
            .as_ref()
            .map_or_else(S3Error::status, Response::status);
        if status != http::StatusCode::FORBIDDEN {
            meters.confirm(tokio::time::Instant::now());
        }
        Ok(metered(served?, meters, self.usage.counters()))
    }

    fn add_cors_headers(&self, response: &mut Response<ResponseBody>) {
        cors::vary(response.headers_mut());
        let cors_request = cors::cross_origin_request(&self.head.method, &self.head.headers);
        let (Some((method, origin)), Some(bucket)) = (cors_request, &self.context.bucket) else {
            return;
        };
        match stored_cors_rules(bucket) {
            Ok(Some(rules)) => cors::add_rule_headers(response, &rules, method, &origin),
            Ok(None) => {}
            Err(error) => tracing::info!(%error, "cross-origin rules could not be read"),
        }
    }

    /// Returns the request's range and condition headers. A website ignores S3-specific headers.
    fn range_and_conditions(&self) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for name in [
            RANGE,
            IF_RANGE,
            IF_MATCH,
            IF_NONE_MATCH,
            IF_MODIFIED_SINCE,
            IF_UNMODIFIED_SINCE,
        ] {
            for value in self.head.headers.get_all(&name) {
                headers.append(name.clone(), value.clone());
            }
        }
        headers
    }
}

impl Objects for Site<'_> {
    async fn read(&self, key: ObjectKey, read: Read) -> Result<Response<ResponseBody>, S3Error> {
        let request = self
            .pipeline
            .website_request(self.head, self.id, &self.context, &key)?;
        let is_head = read == Read::Head || self.head.method == Method::HEAD;
        let route = Route {
            kind: if is_head {
                OperationKind::HeadObject
            } else {
                OperationKind::GetObject
            },
            target: Target::Object(self.bucket.clone(), key),
            query: Query::default(),
        };
        let headers = match read {
            Read::AsRequested => self.range_and_conditions(),
            Read::Unconditional | Read::Head => HeaderMap::new(),
        };
        let operation = parse::operation(&route, &Headers::unchecked(headers), b"")?;
        let invocation = Invocation {
            service: self.pipeline.service.as_ref(),
            context: &request,
            body: None,
            location: "",
        };
        Box::pin(dispatch(invocation, operation)).await
    }

    fn report(&self, error: &S3Error) {
        self.pipeline.report_website_error(error);
    }
}
