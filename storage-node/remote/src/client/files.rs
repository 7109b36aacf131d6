//! Reads and writes the small files that storage nodes keep for the recovery of the metadata: the
//! manifests that locate backups (`slips` in the protocol's paths), and the files of the journal
//! (the metadata's continuous backup).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use holdfast_macros::boxed;
use holdfast_types::{DriveId, FileReader, FileStore, FileWriter, JournalStore};
use http::Method;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use tokio::runtime::Handle;

use super::request_body::OutgoingBody;
use super::{RemoteStore, RequestError};
use crate::frame::checksum;
use crate::message::{
    Failure, MAX_MANIFEST_BYTES, NAMES_PER_PAGE, PROTOCOL, manifests_path, verify_manifest,
};

/// The backup manifests on one drive. Its calls block like disk calls, so they must run on blocking
/// threads.
#[derive(Clone)]
struct NodeFileStore {
    store: RemoteStore,
    drive: DriveId,
    runtime: Handle,
}

/// A manifest that was fetched.
struct ManifestReader(Bytes);

/// A manifest being written. It is sent when it is published.
struct ManifestWriter {
    file_store: NodeFileStore,
    bytes: BytesMut,
}

impl RemoteStore {
    /// The journal's files on the drives of all nodes.
    pub fn journal(&self) -> Arc<dyn JournalStore> {
        Arc::new(NodeJournal(self.clone()))
    }

    /// Returns the backup manifest stores of all nodes' drives. Must be called within a runtime,
    /// and the stores must be used on blocking threads.
    pub fn manifest_stores(&self) -> Vec<Arc<dyn FileStore>> {
        let states = Arc::clone(&self.shared.drive_states.read());
        let drives = states.drives.iter().map(|drive| NodeFileStore {
            store: self.clone(),
            drive: drive.id,
            runtime: Handle::current(),
        });
        drives.map(|file_store| Arc::new(file_store) as _).collect()
    }
}

impl NodeFileStore {
    /// Sends the drive's node a request for one manifest, or for all of them if `name` is empty.
    fn send(&self, method: Method, name: &str, body: Bytes) -> io::Result<Bytes> {
        let path = manifests_path(self.drive, name);
        self.runtime
            .block_on(send(&self.store, self.drive, method, &path, body))
    }
}

struct NodeJournal(RemoteStore);

impl NodeJournal {
    async fn send(
        &self,
        drive: DriveId,
        method: Method,
        path_suffix: String,
        body: Bytes,
    ) -> io::Result<Bytes> {
        let path = format!("/v{PROTOCOL}/drives/{drive}/journal{path_suffix}");
        send(&self.0, drive, method, &path, body).await
    }
}

#[boxed]
impl JournalStore for NodeJournal {
    async fn list(&self, drive: DriveId) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let query = format!("?after={}", names.last().map_or("", String::as_str));
            let page = self.send(drive, Method::GET, query, Bytes::new()).await?;
            let page: Vec<String> = serde_json::from_slice(&page)?;
            let is_last = page.len() < NAMES_PER_PAGE;
            names.extend(page);
            if is_last {
                return Ok(names);
            }
        }
    }

    async fn read(&self, drive: DriveId, name: &str) -> io::Result<Bytes> {
        let body = self.send(drive, Method::GET, format!("/{name}"), Bytes::new());
        verify_manifest(body.await?).map_err(io::Error::other)
    }

    async fn write(&self, drive: DriveId, name: &str, content: Bytes) -> io::Result<()> {
        let body = [checksum(0, &content), content].concat().into();
        self.send(drive, Method::PUT, format!("/{name}"), body)
            .await
            .map(drop)
    }

    async fn remove(&self, drive: DriveId, name: &str) -> io::Result<()> {
        self.send(drive, Method::DELETE, format!("/{name}"), Bytes::new())
            .await
            .map(drop)
    }
}

async fn send(
    store: &RemoteStore,
    drive: DriveId,
    method: Method,
    path: &str,
    body: Bytes,
) -> io::Result<Bytes> {
    // Fail at once for a drive that is known to be offline, because many files are read in
    // sequence.
    let states = Arc::clone(&store.shared.drive_states.read());
    if let Some(offline) = states
        .drives
        .iter()
        .find(|it| it.id == drive && !it.state.readable())
    {
        return Err(io::Error::other(offline.reason.clone()));
    }
    let link = store.link(drive).map_err(io::Error::other)?;
    let result = link
        .send(method, path, |_| {}, OutgoingBody::Buffered(body))
        .await;
    let response = result.map_err(|error| to_io_error(error, link.name()))?;
    tokio::time::timeout(BODY_DEADLINE, read_body(response.into_body())).await?
}

/// Timeout for a response body. It is enough for the longest file at 1 Mbit/s.
const BODY_DEADLINE: Duration = Duration::from_secs(150);

async fn read_body(body: Incoming) -> io::Result<Bytes> {
    let body = Limited::new(body, MAX_MANIFEST_BYTES + 8).collect().await;
    Ok(body.map_err(io::Error::other)?.to_bytes())
}

fn to_io_error(error: RequestError, node: &str) -> io::Error {
    match error {
        RequestError::Failed(Failure::NotFound) => io::ErrorKind::NotFound.into(),
        RequestError::Failed(Failure::Exists) => io::ErrorKind::AlreadyExists.into(),
        RequestError::Failed(Failure::Invalid { message } | Failure::Io { message, .. }) => {
            io::Error::other(message)
        }
        RequestError::Failed(failure) => {
            io::Error::other(format!("node {node} returned {failure:?}"))
        }
        RequestError::NodeUnreachable(error) => io::Error::other(error),
    }
}

impl FileStore for NodeFileStore {
    fn drive(&self) -> DriveId {
        self.drive
    }

    fn is_writable(&self) -> bool {
        self.store.link(self.drive).is_ok()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let names = self.send(Method::GET, "", Bytes::new())?;
        serde_json::from_slice(&names).map_err(io::Error::other)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn FileReader>> {
        let manifest = verify_manifest(self.send(Method::GET, name, Bytes::new())?);
        Ok(Box::new(ManifestReader(
            manifest.map_err(io::Error::other)?,
        )))
    }

    fn create(&self) -> io::Result<Box<dyn FileWriter>> {
        Ok(Box::new(ManifestWriter {
            file_store: self.clone(),
            bytes: BytesMut::new(),
        }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.send(Method::DELETE, name, Bytes::new()).map(drop)
    }
}

impl FileReader for ManifestReader {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let at = usize::try_from(offset).map_or(self.0.len(), |at| at.min(self.0.len()));
        let len = buffer.len().min(self.0.len() - at);
        buffer[..len].copy_from_slice(&self.0[at..at + len]);
        Ok(len)
    }

    fn len_bytes(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }
}

impl FileWriter for ManifestWriter {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// There is nothing to sync, because nothing is sent before the file is published.
    fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn publish(&mut self, name: &str) -> io::Result<()> {
        let manifest = std::mem::take(&mut self.bytes).freeze();
        let body = [checksum(0, &manifest), manifest].concat();
        self.file_store
            .send(Method::PUT, name, body.into())
            .map(drop)
    }
}
