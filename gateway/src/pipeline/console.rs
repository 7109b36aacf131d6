//! Checks the share links of single objects, and points browsers to the web console.
//!
//! Such a link is a presigned URL that the console has issued, and that its owner can revoke.

use std::net::SocketAddr;

use holdfast_metadata::identity::console::RecordKind;
use holdfast_net::server::{Scheme, client_address};
use holdfast_s3::address::{Target, host, without_port};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::response::{ResponseBody, bare, full};
use holdfast_s3::sigv4::is_signed;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE, USER_AGENT};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use quick_xml::escape::escape;

use super::Pipeline;
use crate::ops::metadata_failure;

impl Pipeline {
    /// Sets the console address that is shown to browsers that open the listener's root.
    #[must_use]
    pub const fn with_console(mut self, address: Option<(Scheme, SocketAddr)>) -> Self {
        self.console = address;
        self
    }

    /// Rejects a revoked share link. Queries the leader in every read mode, so that revocation
    /// takes effect immediately.
    pub(super) async fn require_share(&self, id: &str) -> Result<(), S3Error> {
        let record = match &self.local_store {
            Some(store) => store.leader().console_record(RecordKind::Share, id).await,
            None => Ok(None),
        };
        match record.map_err(metadata_failure)? {
            Some(_) => Ok(()),
            None => Err(S3Error::message(
                ErrorCode::AccessDenied,
                "This link was revoked. Ask its sender for a new one.",
            )),
        }
    }

    /// Returns an HTML error page for a browser's anonymous `GET /`. The status stays 403, which
    /// health checks expect.
    pub(super) fn console_hint(
        &self,
        head: &Parts,
        target: Option<&Target>,
    ) -> Option<Response<ResponseBody>> {
        let (scheme, console) = self.console?;
        let header = |name| head.headers.get(name).and_then(|it| it.to_str().ok());
        let is_browser =
            header(ACCEPT)?.starts_with("text/html") && header(USER_AGENT)?.starts_with("Mozilla/");
        if !is_browser
            || head.method != Method::GET
            || target != Some(&Target::Service)
            || is_signed(head)
        {
            return None;
        }
        let is_local = client_address(head).is_some_and(|it| it.is_loopback());
        let authority = match console.ip() {
            ip if ip.is_unspecified() => {
                Some(format!("{}:{}", without_port(host(head)?), console.port()))
            }
            _ => is_local.then(|| console.to_string()),
        };
        let hint = match authority {
            Some(authority) => {
                let url = format!("{}://{}/console/", scheme.as_str(), escape(authority));
                format!("The web console is at <a href=\"{url}\">{url}</a>.")
            }
            None => "Ask your administrator for the address of the web console.".to_owned(),
        };
        let mut response = bare(StatusCode::FORBIDDEN);
        let headers = response.headers_mut();
        headers.insert(
            CONTENT_TYPE,
            HeaderValue::from_static("text/html; charset=utf-8"),
        );
        headers.insert(
            CONTENT_SECURITY_POLICY,
            HeaderValue::from_static("default-src 'none'"),
        );
        *response.body_mut() = full(format!(
            "<!DOCTYPE html>\n<html lang=\"en\"><meta name=\"color-scheme\" content=\"light dark\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>Holdfast</title>\n\
             <h1>Holdfast</h1>\n<p>This address is for S3 clients. {hint}</p></html>\n"
        ));
        Some(response)
    }
}
