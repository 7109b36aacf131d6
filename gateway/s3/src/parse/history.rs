//! Parses the requests that list and restore a bucket's history (its deleted and overwritten
//! objects). The query parameter that selects the operation also carries a value: the past state to
//! restore, or the length of the history window.

use holdfast_model::history::point::Point;

use super::{FromRequest, Request};
use crate::error::S3Error;
use crate::op::{HistoryInput, HistoryWindowInput};

const LIST: &str = "x-holdfast-history";
const WINDOW: &str = "x-holdfast-history-window";
const PREVIEW: &str = "x-holdfast-restore-preview";
const RESTORE: &str = "x-holdfast-restore";

const MAX_PATH_LEN: usize = 1024;

impl FromRequest for HistoryInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        // Reject `prefix`, because ignoring it would restore the whole bucket.
        if let Some(prefix) = request.parameter("prefix")? {
            return Err(S3Error::invalid_argument(
                "Name a file or a folder with `path`.",
                "prefix",
                prefix,
            ));
        }
        let path = request.parameter("path")?.unwrap_or_default();
        if path.len() > MAX_PATH_LEN {
            return Err(S3Error::invalid_argument(
                "A path has up to 1,024 bytes.",
                "path",
                path,
            ));
        }
        let (is_list, is_preview) = (request.query.has(LIST), request.query.has(PREVIEW));
        let point_parameter = if is_preview { PREVIEW } else { RESTORE };
        let point = |text| {
            Point::parse_fixed(text)
                .map_err(|it| S3Error::invalid_argument(it.to_string(), point_parameter, text))
        };
        let continuation = request.parameter("continuation-token")?;
        Ok(Self {
            bucket: request.bucket()?,
            path: path.to_owned(),
            by_folder: is_list && has_option(request, "delimiter", "/")?,
            continuation: continuation
                .filter(|_| is_list || is_preview)
                .map(str::to_owned),
            point: request.parameter(point_parameter)?.map(point).transpose()?,
            keep_new: has_option(request, "keep-new", "true")?,
        })
    }
}

/// Returns whether the request has a parameter whose only valid value is `value`.
fn has_option(request: &Request<'_>, name: &str, value: &str) -> Result<bool, S3Error> {
    match request.parameter(name)? {
        Some(other) if other != value => Err(S3Error::invalid_argument(
            format!("Give {name}={value}, or leave it out."),
            name,
            other,
        )),
        given => Ok(given.is_some()),
    }
}

impl FromRequest for HistoryWindowInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let text = request.parameter(WINDOW)?.unwrap_or_default();
        let invalid =
            |_| S3Error::invalid_argument("Give a number of seconds, or `off`.", WINDOW, text);
        Ok(Self {
            bucket: request.bucket()?,
            seconds: (text != "off")
                .then(|| text.parse().map_err(invalid))
                .transpose()?,
        })
    }
}
