//! Parses requests for snapshots and the change feed. A name or cursor is the value of the query
//! parameter that selects the operation.

use holdfast_model::history::feed::FeedCursor;
use holdfast_model::history::point::SnapshotName;

use super::{FromRequest, Request, list};
use crate::error::S3Error;
use crate::op::{ListChangesInput, ListSnapshotsInput, MAX_KEYS, SnapshotInput};
use crate::{encode, header};

const CREATE: &str = "x-holdfast-snapshot";
const DELETE: &str = "x-holdfast-snapshot-delete";
const CHANGES: &str = "x-holdfast-changes";

impl FromRequest for SnapshotInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        // `x-holdfast-commit` asks to wait for copies in other regions, which these operations
        // don't do. Reject it, so that the client does not rely on such a copy.
        if let Some(mode) = request.headers.get(&header::COMMIT)? {
            return Err(S3Error::header_not_implemented(
                header::COMMIT.as_str(),
                mode,
            ));
        }
        let name_parameter = if request.query.has(DELETE) {
            DELETE
        } else {
            CREATE
        };
        let text = request.query.get(name_parameter)?.unwrap_or_default();
        let name = SnapshotName::parse(text);
        Ok(Self {
            bucket: request.bucket()?,
            name: name.map_err(|error| {
                S3Error::invalid_argument(error.to_string(), name_parameter, text)
            })?,
        })
    }
}

impl FromRequest for ListSnapshotsInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let token = request.parameter("continuation-token")?;
        Ok(Self {
            bucket: request.bucket()?,
            max_keys: page_size(request)?,
            continuation: token.map(encode::position).transpose()?,
        })
    }
}

impl FromRequest for ListChangesInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let cursor = |text| {
            FeedCursor::parse(text)
                .map_err(|error| S3Error::invalid_argument(error.to_string(), CHANGES, text))
        };
        Ok(Self {
            bucket: request.bucket()?,
            after: request.parameter(CHANGES)?.map(cursor).transpose()?,
            max_keys: page_size(request)?,
            encoding: list::encoding(request)?,
        })
    }
}

fn page_size(request: &Request<'_>) -> Result<u32, S3Error> {
    match request.count("max-keys", MAX_KEYS)? {
        0 => Err(S3Error::invalid_argument(
            "max-keys must be at least 1.",
            "max-keys",
            "0",
        )),
        count => Ok(count),
    }
}
