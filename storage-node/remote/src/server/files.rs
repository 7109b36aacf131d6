//! Small files that a node's drives keep for the recovery of the metadata: the manifests of backups
//! (`slips` in the protocol's paths), and the journal of PostgreSQL. The node does not interpret
//! them.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_storage_node::{AsyncFileStore, FileStoreFolder, LocalStore};
use holdfast_types::{DriveId, JournalStore as _};
use http::request::Parts;
use http::{Method, Response};
use http_body_util::{BodyExt as _, Limited};

use super::response_body::ResponseBody;
use crate::frame::checksum;
use crate::message::{
    Failure, MAX_MANIFEST_BYTES, NAMES_PER_PAGE, is_manifest_name, verify_manifest,
};

/// Answers a request for the `slips` or the `journal` of a drive, or for one of their files.
pub(super) async fn handle<B>(
    store: Arc<LocalStore>,
    drive: DriveId,
    kind: &str,
    name: Option<&str>,
    head: &Parts,
    body: B,
) -> Result<Response<ResponseBody>, Failure>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let (folder, file_kind, is_valid) = match kind {
        "slips" => (
            FileStoreFolder::Backups,
            "backup manifest",
            name.is_some_and(is_manifest_name),
        ),
        _ => (
            FileStoreFolder::Journal,
            "journal file",
            name.is_some_and(is_journal_file),
        ),
    };
    let files = AsyncFileStore::Open(store, folder);
    let Some(name) = name else {
        let after = head.uri.query().and_then(|it| it.strip_prefix("after="));
        let mut names = files.list(drive).await.map_err(failed)?;
        if let Some(after) = after {
            names.retain(|name| is_journal_file(name) && name.as_str() > after);
            names.sort_unstable();
            names.truncate(NAMES_PER_PAGE);
        }
        return Ok(ResponseBody::json(&names));
    };
    if !is_valid {
        return Err(Failure::invalid(format!(
            "`{name}` is not a valid {file_kind} name"
        )));
    }
    match &head.method {
        &Method::GET => {
            let content = files.read(drive, name).await.map_err(failed)?;
            let pieces = [checksum(0, &content), content];
            Ok(Response::new(pieces.into_iter().collect::<ResponseBody>()))
        }
        &Method::PUT => {
            let body = Limited::new(body, MAX_MANIFEST_BYTES + 8).collect().await;
            let body = body.map_err(Failure::invalid)?.to_bytes();
            let content = verify_manifest(body).map_err(Failure::invalid)?;
            files.write(drive, name, content).await.map_err(failed)?;
            Ok(ResponseBody::done())
        }
        &Method::DELETE => {
            files.remove(drive, name).await.map_err(failed)?;
            Ok(ResponseBody::done())
        }
        method => Err(Failure::invalid(format!(
            "{file_kind}s do not support {method}"
        ))),
    }
}

fn is_journal_file(name: &str) -> bool {
    (1..=200).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
}

fn failed(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::NotFound => Failure::NotFound,
        io::ErrorKind::AlreadyExists => Failure::Exists,
        _ => Failure::Io {
            message: error.to_string(),
            os: None,
        },
    }
}
