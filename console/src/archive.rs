//! Streams a folder, or some of its entries, as a ZIP file without compression.
//!
//! Objects are read sequentially with the user's key, as fast as the browser receives them. Objects
//! that S3 refuses to return are listed in a final entry. Any other failure aborts the connection,
//! so that an incomplete file never looks complete.

use std::collections::{BTreeSet, HashSet};
use std::io::{self, Write};
use std::sync::Arc;

use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{HeaderValue, Method, Response, StatusCode};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use time::OffsetDateTime;
use tokio::sync::mpsc;
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

use crate::Console;
use crate::error::{ConsoleError, Reply, json};
use crate::forward::attachment;
use crate::listing::{Folder, ListedObject};
use crate::request::ApiRequest;
use crate::user::{User, s3_head, with_retries};

/// Limits concurrent downloads, because each archive keeps its entry names in memory until it ends.
pub(crate) const MAX_CONCURRENT_ARCHIVES: usize = 8;
const MAX_OBJECTS: usize = 50_000;
const PAGE_SIZE: usize = 1000;
/// Attempts per S3 request. The pauses between them add up to 16 s.
const ATTEMPTS: u32 = 12;
const OMITTED_LIST_NAME: &str = "NOT-INCLUDED.txt";

impl Console {
    /// Streams the archive. With the parameter `check`, only reports whether the download would be
    /// refused, because a page can't read the response to a download.
    pub(crate) async fn archive(&self, user: &User, request: &ApiRequest) -> Reply {
        let [bucket, prefix] =
            ["bucket", "prefix"].map(|name| request.parameter(name).unwrap_or_default());
        let folder = Folder { bucket, prefix };
        let permit = Arc::clone(&self.archives)
            .try_acquire_owned()
            .map_err(|_| {
                let message = format!(
                    "{MAX_CONCURRENT_ARCHIVES} folders are being downloaded. Try again when one has finished."
                );
                ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "SlowDown", message)
            })?;
        let objects = self.selected_objects(user, &folder, request).await?;
        if request.parameter("check").is_some() {
            return Ok(json(&objects.len()));
        }
        let name = folder
            .prefix
            .rsplit('/')
            .find(|it| !it.is_empty())
            .unwrap_or(&folder.bucket);
        let disposition = attachment(&format!("{name}.zip"));
        let (sender, mut receiver) = mpsc::channel(1);
        let (console, user) = (self.clone(), user.clone());
        let writer = tokio::spawn(async move {
            let _permit = permit;
            console
                .write_archive(&user, &folder, objects, Archive::new(sender))
                .await
        });
        let end = stream::once(async { writer.await?.map(|()| Bytes::new()) });
        let chunks = stream::poll_fn(move |context| receiver.poll_recv(context));
        let mut response = Response::new(Body::from_stream(chunks.map(Ok).chain(end)));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/zip"));
        headers.insert(CONTENT_DISPOSITION, disposition);
        Ok(response)
    }

    /// Lists the objects of the entries named by the `only` parameters, or of the whole folder if
    /// there are none. The result is sorted by key.
    async fn selected_objects(
        &self,
        user: &User,
        folder: &Folder,
        request: &ApiRequest,
    ) -> Reply<Vec<ListedObject>> {
        let names: BTreeSet<String> = request
            .parameters()
            .filter(|it| it.0 == "only")
            .map(|it| it.1.into_owned())
            .collect();
        if names.is_empty() {
            return self.all_objects(user, folder, MAX_OBJECTS).await;
        }
        let mut objects = Vec::new();
        for name in names {
            let entry = Folder {
                bucket: folder.bucket.clone(),
                prefix: format!("{}{name}", folder.prefix),
            };
            let found = if name.ends_with('/') {
                let limit = MAX_OBJECTS.saturating_sub(objects.len());
                self.all_objects(user, &entry, limit).await?
            } else {
                let mut page = with_retries(ATTEMPTS, || self.list(user, &entry, "", 1)).await?;
                page.objects.retain(|it| it.key == entry.prefix);
                page.objects
            };
            if found.is_empty() {
                return Err(ConsoleError::invalid(format!(
                    "“{name}” no longer exists. Reload the page, and select again."
                )));
            }
            objects.extend(found);
        }
        Ok(objects)
    }

    async fn all_objects(
        &self,
        user: &User,
        folder: &Folder,
        limit: usize,
    ) -> Reply<Vec<ListedObject>> {
        let mut objects: Vec<ListedObject> = Vec::new();
        while objects.len() < limit {
            let after = objects.last().map_or("", |it| &it.key);
            let page = with_retries(ATTEMPTS, || self.list(user, folder, after, PAGE_SIZE)).await?;
            objects.extend(page.objects);
            if page.is_last {
                return Ok(objects);
            }
        }
        Err(ConsoleError::invalid(format!(
            "The ZIP file would have more than {MAX_OBJECTS} objects. Download smaller folders, or use `aws s3 sync`."
        )))
    }

    async fn write_archive(
        &self,
        user: &User,
        folder: &Folder,
        objects: Vec<ListedObject>,
        mut archive: Archive,
    ) -> io::Result<()> {
        let failed = |error: ConsoleError| io::Error::other(error.message);
        let mut omitted = String::new();
        for object in &objects {
            let path = object
                .key
                .strip_prefix(&folder.prefix)
                .unwrap_or(&object.key);
            if object.key.ends_with('/') && object.size == 0 {
                archive.add_folder(path, object.modified_ms)?;
                continue;
            }
            let head = s3_head(Method::GET, &folder.bucket, &object.key, &[]).map_err(failed)?;
            let mut body = match with_retries(ATTEMPTS, || self.call_s3(user, head.clone())).await {
                Ok(response) => response.into_body().into_data_stream(),
                Err(error) if error.status.is_client_error() => {
                    omitted += &format!("{}: {}\n", object.key, error.message);
                    continue;
                }
                Err(error) => return Err(failed(error)),
            };
            let suffix = if is_also_a_folder(&object.key, &objects) {
                "~"
            } else {
                ""
            };
            archive.start_file(&format!("{path}{suffix}"), object.modified_ms, object.size)?;
            while let Some(chunk) = body.next().await {
                archive.write(&chunk.map_err(io::Error::other)?).await?;
            }
        }
        if !omitted.is_empty() {
            archive.start_file(OMITTED_LIST_NAME, self.metadata().now_ms(), 0)?;
            archive.write(omitted.as_bytes()).await?;
        }
        archive.finish().await
    }
}

/// Returns whether `key` is also a folder name. S3 can have both `a` and `a/b`, but a file system
/// can't. `objects` must be sorted by key.
fn is_also_a_folder(key: &str, objects: &[ListedObject]) -> bool {
    let prefix = format!("{key}/");
    let next = objects.get(objects.partition_point(|it| it.key < prefix));
    next.is_some_and(|it| it.key.starts_with(&prefix))
}

/// A ZIP file that is being streamed to a client.
struct Archive {
    zip: ZipWriter<StreamWriter<Buffer>>,
    buffer: Buffer,
    names: HashSet<String>,
    sender: mpsc::Sender<Bytes>,
}

impl Archive {
    fn new(sender: mpsc::Sender<Bytes>) -> Self {
        let buffer = Buffer::default();
        Self {
            zip: ZipWriter::new_stream(buffer.clone()),
            buffer,
            names: HashSet::new(),
            sender,
        }
    }

    fn add_folder(&mut self, path: &str, modified_ms: u64) -> io::Result<()> {
        let name = format!("{}/", safe_name(path.strip_suffix('/').unwrap_or(path)));
        if !path.is_empty() && self.names.insert(name.clone()) {
            self.zip.add_directory(name, options(modified_ms))?;
        }
        Ok(())
    }

    fn start_file(&mut self, path: &str, modified_ms: u64, size: u64) -> io::Result<()> {
        let mut name = safe_name(path);
        if self.names.contains(&name) {
            name = format!("{name}~{}", self.names.len());
        }
        self.names.insert(name.clone());
        let options = options(modified_ms).large_file(size >= u64::from(u32::MAX));
        Ok(self.zip.start_file(name, options)?)
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.zip.write_all(bytes)?;
        self.buffer.send(&self.sender).await
    }

    async fn finish(self) -> io::Result<()> {
        self.zip.finish()?;
        self.buffer.send(&self.sender).await
    }
}

/// Output of the ZIP writer that has not been sent to the client yet.
#[derive(Clone, Default)]
struct Buffer(Arc<Mutex<Vec<u8>>>);

impl Buffer {
    async fn send(&self, sender: &mpsc::Sender<Bytes>) -> io::Result<()> {
        let bytes = std::mem::take(&mut *self.0.lock());
        sender
            .send(bytes.into())
            .await
            .map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

impl Write for Buffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn options(modified_ms: u64) -> SimpleFileOptions {
    let time = || {
        let at = OffsetDateTime::from_unix_timestamp((modified_ms / 1000).cast_signed()).ok()?;
        let year = at.year().try_into().ok()?;
        DateTime::from_date_and_time(
            year,
            at.month().into(),
            at.day(),
            at.hour(),
            at.minute(),
            at.second(),
        )
        .ok()
    };
    let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
    stored.last_modified_time(time().unwrap_or_default())
}

/// Sanitizes a path so that it can't escape the folder in which it is unpacked, even on Windows.
fn safe_name(path: &str) -> String {
    let segment = |name: &str| match name {
        "" | "." | ".." => "_".to_owned(),
        _ => name.replace(|it: char| it == '\\' || it.is_control(), "_"),
    };
    let mut name = path.split('/').map(segment).collect::<Vec<_>>().join("/");
    if name.as_bytes().get(1) == Some(&b':') {
        name.replace_range(1..2, "_");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_names_cannot_escape_the_folder() {
        for (path, expected) in [
            ("a/b 12:00.txt", "a/b 12:00.txt"),
            ("../../etc/passwd", "_/_/etc/passwd"),
            ("/etc//x", "_/etc/_/x"),
            ("..\\x\n", ".._x_"),
            ("C:/x", "C_/x"),
        ] {
            assert_eq!(safe_name(path), expected);
        }
    }
}
