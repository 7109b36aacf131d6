//! Static websites: maps a request path to an object or a redirect.
//!
//! This module knows nothing about storage or permissions. It reads through [`Objects`], which the
//! gateway implements with anonymous requests that pass the usual authorization. As at AWS, the
//! first of these steps that applies gives the response:
//!
//! 1. A routing rule without an error condition.
//! 2. The object.
//! 3. A redirect from `/folder` to `/folder/`.
//! 4. A routing rule for the error's status.
//! 5. The error document.

mod page;
mod redirect;
#[cfg(test)]
mod tests;

use http::header::{ACCEPT_RANGES, ETAG, LAST_MODIFIED};
use http::request::Parts;
use http::{HeaderMap, Response, StatusCode};

pub use self::page::error_page;
use super::encode::decode_path;
use super::error::{ErrorCode, S3Error};
use super::header;
use super::name::ObjectKey;
use super::op::{WebsiteConfiguration, WebsiteDocuments};
use super::response::ResponseBody;

type Outcome = Result<Response<ResponseBody>, S3Error>;

/// How an object is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Read {
    /// With the request's method, range and conditions.
    AsRequested,
    /// With the request's method only.
    Unconditional,
    /// Only its headers.
    Head,
}

/// The objects of one bucket, as an anonymous client can read them.
pub trait Objects: Sync {
    /// Returns the response of GetObject or HeadObject.
    fn read(&self, key: ObjectKey, read: Read) -> impl Future<Output = Outcome> + Send;

    /// Reports an error that is answered with the error document, for the log and the metrics.
    fn report(&self, error: &S3Error);
}

/// Serves a GET or HEAD. The query is ignored, but redirects to the same key preserve it.
pub async fn serve(
    configuration: &WebsiteConfiguration,
    head: &Parts,
    objects: &impl Objects,
) -> Outcome {
    let documents = match configuration {
        WebsiteConfiguration::RedirectAll { host, protocol } => {
            return redirect::to_host(head, host, *protocol);
        }
        WebsiteConfiguration::Documents(documents) => documents,
    };
    let path = head.uri.path();
    let key = decode_path(path.strip_prefix('/').unwrap_or(path))?;
    if let Some(rule) = redirect::matching_rule(&documents.rules, &key, None) {
        return redirect::by_rule(head, rule, &key);
    }
    let error = match page_or_folder(documents, head, &key, objects).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    match redirect::matching_rule(&documents.rules, &key, Some(error.status())) {
        Some(rule) => redirect::by_rule(head, rule, &key),
        None => error_document(documents, error, objects).await,
    }
}

async fn page_or_folder(
    documents: &WebsiteDocuments,
    head: &Parts,
    key: &str,
    objects: &impl Objects,
) -> Outcome {
    let suffix = &documents.index_suffix;
    if key.is_empty() || key.ends_with('/') {
        return page(ObjectKey::parse(&format!("{key}{suffix}"))?, objects).await;
    }
    let missing = match page(ObjectKey::parse(key)?, objects).await {
        Err(error) if is_unreadable(&error) => error,
        outcome => return outcome,
    };
    let Ok(index) = ObjectKey::parse(&format!("{key}/{suffix}")) else {
        return Err(missing);
    };
    match objects.read(index, Read::Head).await {
        Ok(_) => redirect::to_folder(head, key),
        Err(error) if error.status().is_client_error() => Err(missing),
        Err(error) => Err(error),
    }
}

/// Returns the object, or the redirect that is stored with it.
async fn page(key: ObjectKey, objects: &impl Objects) -> Outcome {
    match objects.read(key.clone(), Read::AsRequested).await {
        Ok(response) => {
            redirect::stored(response.headers()).map_or_else(|| Ok(for_browser(response)), Ok)
        }
        // A redirect applies whatever the range and the conditions are.
        Err(error) if is_conditional(&error) => {
            let object = objects.read(key, Read::Head).await?;
            redirect::stored(object.headers()).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

/// Returns the site's error document, with the error's status.
async fn error_document(
    documents: &WebsiteDocuments,
    error: S3Error,
    objects: &impl Objects,
) -> Outcome {
    let Some(key) = documents
        .error_key
        .as_ref()
        .filter(|_| is_unreadable(&error))
    else {
        return Err(error);
    };
    let mut response = match objects
        .read(ObjectKey::parse(key)?, Read::Unconditional)
        .await
    {
        Ok(response) => for_browser(response),
        Err(failure) => return Err(error.with("ErrorDocument", failure.code().as_str())),
    };
    objects.report(&error);
    *response.status_mut() = error.status();
    // These describe the error document, not the requested resource.
    for name in [ETAG, LAST_MODIFIED, ACCEPT_RANGES] {
        response.headers_mut().remove(name);
    }
    page::insert_error_headers(response.headers_mut(), &error);
    Ok(response)
}

/// Returns whether the error is 403 or 404. A missing key is 403 for a client that may not list the
/// bucket, as is usual for a website.
fn is_unreadable(error: &S3Error) -> bool {
    matches!(
        error.status(),
        StatusCode::FORBIDDEN | StatusCode::NOT_FOUND
    )
}

fn is_conditional(error: &S3Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::NotModified | ErrorCode::PreconditionFailed | ErrorCode::InvalidRange
    )
}

/// Removes the headers about storage: locks, encryption, lifecycle, regions.
fn for_browser(mut response: Response<ResponseBody>) -> Response<ResponseBody> {
    let headers: &mut HeaderMap = response.headers_mut();
    let is_internal = |name: &str| {
        (name.starts_with("x-amz-") || name.starts_with("x-holdfast-"))
            && !name.starts_with(header::USER_METADATA_PREFIX)
            && name != "x-amz-version-id"
    };
    let internal: Vec<_> = headers
        .keys()
        .filter(|name| is_internal(name.as_str()))
        .cloned()
        .collect();
    for name in internal {
        headers.remove(name);
    }
    response
}
