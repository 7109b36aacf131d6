//! An upload link: its page, and the three requests with which that page sends a file.
//!
//! The page chooses a random secret for each file, and sends it as `file`. Only that secret leads
//! to the file's multipart upload, so no recipient can touch the parts of another. The gateway
//! chooses the key and the size of each part.
//!
//! | request | operation |
//! |---|---|
//! | `POST ?file=&name=&size=&type=` | CreateMultipartUpload, unless the file has one |
//! | `PUT ?file=&part=` | UploadPart |
//! | `POST ?file=` | CompleteMultipartUpload, with `If-None-Match: *` |

use holdfast_metadata::identity::console::shares::{
    MAX_FILES_PER_SHARE, SharedFile, has_space_for,
};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header::{CHECKSUM_ALGORITHM, MP_OBJECT_SIZE};
use holdfast_s3::response::{self, ResponseBody};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderName, IF_NONE_MATCH};
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::json;

use super::{Reply, ViaLink, Visit, id_of, number, only, page};
use crate::ops::metadata_failure;
use crate::pipeline::InternalBody;

const MIN_PART_BYTES: u64 = 8 << 20;
const MAX_PARTS: u64 = 10_000;
const MAX_NAME_LEN: usize = 255;
/// 128 bits in hexadecimal digits.
const MIN_SECRET_LEN: usize = 32;

const SCRIPT: &str = concat!(
    include_str!("../../../../console/web/objects/crc32.js"),
    include_str!("upload.js")
);

impl Visit<'_> {
    pub(super) fn upload_page(&self) -> Response<ResponseBody> {
        let content = format!(
            "{}<label data-link=\"{}\">Choose files, or drop them here. \
             <span id=\"space\">This link takes up to {} more.</span>\
             <input type=\"file\" multiple></label><ul></ul>\
             <p><small>If a transfer is interrupted, choose the same file again in this browser, and it continues.</small></p>\
             <noscript>This page needs JavaScript.</noscript>",
            page::expiry(&self.link),
            self.link.id,
            self.free_space(),
        );
        page::html("Send files", &content, Some(SCRIPT))
    }

    /// Begins a file. A repeated request returns the same response, and counts nothing.
    pub(super) async fn begin_file(&self) -> Reply {
        let id = self.file_id()?;
        let begun = self.metadata.shared_file(&id).await;
        let file = match begun.map_err(metadata_failure)? {
            Some(file) => file,
            None => {
                let file = self.create_upload().await?;
                let counted = self.metadata.begin_shared_file(&self.link.id, &id, file);
                let counted = counted.await.map_err(metadata_failure)?;
                counted.ok_or_else(|| no_space("This link has no space left for this file."))?
            }
        };
        Ok(response::json(
            &json!({"part_bytes": part_bytes(file.size)}),
        ))
    }

    async fn create_upload(&self) -> Reply<SharedFile> {
        let (share, size) = (&self.link.share, number(&self.query, "size")?);
        let name = self.query.get("name")?.unwrap_or_default();
        if !is_file_name(name) {
            return Err(S3Error::invalid_request(
                "A file's name has up to 255 bytes, and no slash or control character. Rename the file.",
            ));
        }
        if !has_space_for(share, size) {
            let (size, free) = (page::size(size), self.free_space());
            return Err(no_space(&match share.files < MAX_FILES_PER_SHARE {
                true => format!("The file has {size}, and this link takes only {free} more."),
                false => format!("This link has taken its {MAX_FILES_PER_SHARE} files."),
            }));
        }
        let time = Timestamp::from_ms(self.metadata.now_ms()).iso8601();
        let (time, random) = (time.replace(':', ""), rand::random::<[u8; 6]>());
        let key = format!("{}{time:.17}Z-{}/{name}", share.key, hex::encode(random));
        let mut head = self.operation(Method::POST, &key, &[("uploads", "")], &[])?;
        if let Some(link) = head.extensions.get_mut::<ViaLink>() {
            link.file_len = Some(size);
        }
        let content_type = inert_type(self.query.get("type")?.unwrap_or_default());
        head.headers.insert(CONTENT_TYPE, content_type);
        head.headers
            .insert(CHECKSUM_ALGORITHM, HeaderValue::from_static("CRC32"));
        let mut created = self.document(head, "InitiateMultipartUploadResult").await?;
        Ok(SharedFile {
            key,
            upload_id: created.require_text("UploadId")?,
            size,
            is_sealed: false,
        })
    }

    pub(super) async fn receive_part(&self, body: InternalBody) -> Reply {
        let (file, part) = (self.file().await?, number(&self.query, "part")?);
        let len = part_len(file.size, part).map(HeaderValue::from);
        let Some(len) = len.filter(|it| self.head.headers.get(CONTENT_LENGTH) == Some(it)) else {
            let message = "The part's number or length does not fit the file's size.";
            return Err(S3Error::invalid_request(message).closing());
        };
        let part = part.to_string();
        let query = [
            ("uploadId", file.upload_id.as_str()),
            ("partNumber", part.as_str()),
        ];
        let checksum = HeaderName::from_static("x-amz-checksum-crc32");
        let mut head = self.operation(Method::PUT, &file.key, &query, &[checksum])?;
        head.headers.insert(CONTENT_LENGTH, len);
        let stored = self.run(head, body).await;
        if matches!(&stored, Err(error) if error.code() == ErrorCode::NoSuchUpload) {
            // The page now sends the file again, which must not count twice.
            let id = self.file_id()?;
            let released = self
                .metadata
                .release_shared_file(&self.link.id, &id, &file.upload_id);
            released.await.map_err(metadata_failure)?;
        }
        let stored = stored?;
        let mut response = response::bare(StatusCode::OK);
        *response.headers_mut() = only(stored.headers(), &[ETAG]);
        Ok(response)
    }

    pub(super) async fn complete_file(&self, body: InternalBody) -> Reply {
        let file = self.metadata.seal_shared_file(&self.file_id()?).await;
        let file = file.map_err(metadata_failure)?;
        let file = file.ok_or(S3Error::new(ErrorCode::NoSuchUpload))?;
        let query = [("uploadId", file.upload_id.as_str())];
        let mut head = self.operation(Method::POST, &file.key, &query, &[CONTENT_LENGTH])?;
        head.headers
            .insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        head.headers
            .insert(MP_OBJECT_SIZE, HeaderValue::from(file.size));
        self.run(head, body).await?;
        Ok(response::bare(StatusCode::OK))
    }

    fn file_id(&self) -> Reply<String> {
        match self.query.get("file")? {
            Some(secret) if secret.len() >= MIN_SECRET_LEN => {
                Ok(id_of(&format!("{} {secret}", self.link.id)))
            }
            _ => Err(S3Error::invalid_request(
                "The parameter `file` must be a random text of at least 32 characters.",
            )),
        }
    }

    async fn file(&self) -> Reply<SharedFile> {
        let file = self.metadata.shared_file(&self.file_id()?).await;
        file.map_err(metadata_failure)?
            .ok_or(S3Error::new(ErrorCode::NoSuchUpload))
    }

    fn free_space(&self) -> String {
        let share = &self.link.share;
        page::size(share.max_bytes.saturating_sub(share.used_bytes))
    }
}

fn no_space(reason: &str) -> S3Error {
    let message = format!("{reason} Ask its sender for a new link.");
    S3Error::message(ErrorCode::EntityTooLarge, message)
}

fn part_bytes(size: u64) -> u64 {
    size.div_ceil(MAX_PARTS).max(MIN_PART_BYTES)
}

/// Returns the length of a part, or `None` if the file has no such part. An empty file has one part.
fn part_len(size: u64, number: u64) -> Option<u64> {
    let start = number.checked_sub(1)?.checked_mul(part_bytes(size))?;
    (start < size || number == 1).then(|| (size - start).min(part_bytes(size)))
}

fn is_file_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len())
        && !matches!(name, "." | "..")
        && !name.contains(|it: char| it.is_control() || it == '/' || it == '\\')
}

/// Keeps only the types of media that have no scripts, because the bucket may later serve the file
/// without a sandbox.
fn inert_type(claimed: &str) -> HeaderValue {
    let (kind, name) = claimed.split_once('/').unwrap_or_default();
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || it == b'-' || it == b'.';
    let is_inert = matches!(kind, "audio" | "image" | "video")
        && name.len() < 64
        && name.bytes().all(is_plain);
    let value = HeaderValue::from_str(claimed).ok().filter(|_| is_inert);
    value.unwrap_or(HeaderValue::from_static("application/octet-stream"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_file_add_up_to_its_size() {
        for size in [0, 1, MIN_PART_BYTES, MIN_PART_BYTES + 1, (5 << 40) + 1] {
            let parts: Vec<u64> = (0..=MAX_PARTS + 1)
                .filter_map(|it| part_len(size, it))
                .collect();
            assert_eq!(parts.iter().sum::<u64>(), size);
            assert!((1..=MAX_PARTS).contains(&(parts.len() as u64)));
        }
        assert_eq!(part_len(1, u64::MAX), None);
    }

    #[test]
    fn a_recipient_chooses_neither_a_folder_nor_a_type_with_scripts() {
        assert!(is_file_name("a b…é.mov"));
        for name in ["", "..", "a/b", "a\\b", "a\n"] {
            assert!(!is_file_name(name), "{name}");
        }
        assert_eq!(inert_type("video/mp4"), "video/mp4");
        for claimed in ["text/html", "image/svg+xml", "image/png,text/html"] {
            assert_eq!(inert_type(claimed), "application/octet-stream");
        }
    }
}
