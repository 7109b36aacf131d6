//! A folder link: its objects, and a page for each of its folders.

use holdfast_s3::encode::{decode_path, encode_name};
use holdfast_s3::error::S3Error;
use holdfast_s3::sigv4::encode_query_component;
use http::header::{
    ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_LENGTH,
    CONTENT_RANGE, CONTENT_TYPE, ETAG, HeaderName, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    IF_RANGE, IF_UNMODIFIED_SINCE, LAST_MODIFIED, RANGE,
};
use http::{HeaderValue, Method};
use quick_xml::escape::escape;

use super::{Reply, Visit, only, page};
use crate::pipeline::read_modes::no_body;

/// The recipient sees no version id, user metadata, redirect or name of a KMS key.
static RESPONSE_HEADERS: [HeaderName; 9] = [
    ACCEPT_RANGES,
    CONTENT_DISPOSITION,
    CONTENT_ENCODING,
    CONTENT_LANGUAGE,
    CONTENT_LENGTH,
    CONTENT_RANGE,
    CONTENT_TYPE,
    ETAG,
    LAST_MODIFIED,
];

static REQUEST_HEADERS: [HeaderName; 6] = [
    IF_MATCH,
    IF_MODIFIED_SINCE,
    IF_NONE_MATCH,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
];

impl Visit<'_> {
    /// Serves the object or the folder at `path`, which is relative to the link's folder.
    pub(super) async fn read(&self, path: &str) -> Reply {
        // Holdfast takes `..` literally, but the source of an import may resolve it.
        if has_dot_segment(path) {
            return Err(S3Error::invalid_request(
                "A link can't open a path with the segment `.` or `..`.",
            ));
        }
        let key = format!("{}{path}", self.link.share.key);
        if path.is_empty() || path.ends_with('/') {
            return self.folder_page(&key).await;
        }
        let head = self.operation(self.head.method.clone(), &key, &[], &REQUEST_HEADERS)?;
        let mut response = self.run(head, no_body()).await?;
        let mut headers = only(response.headers(), &RESPONSE_HEADERS);
        // Many tools store a playlist without its type, and a browser would then download it.
        if path.ends_with(".m3u8") {
            let playlist = HeaderValue::from_static("application/vnd.apple.mpegurl");
            headers.insert(CONTENT_TYPE, playlist);
        }
        *response.headers_mut() = headers;
        Ok(response)
    }

    async fn folder_page(&self, folder: &str) -> Reply {
        let mut query = vec![
            ("list-type", "2"),
            ("encoding-type", "url"),
            ("delimiter", "/"),
            ("prefix", folder),
        ];
        let after = self.query.get("after")?;
        query.extend(after.map(|it| ("continuation-token", it)));
        let head = self.operation(Method::GET, "", &query, &[])?;
        let mut listing = self.document(head, "ListBucketResult").await?;

        let name_of = |encoded: String| -> Reply<String> {
            let key = decode_path(&encoded)?;
            Ok(key.strip_prefix(folder).unwrap_or_default().to_owned())
        };
        let mut rows = String::new();
        for mut entry in listing.take_all("CommonPrefixes") {
            rows += &row(&name_of(entry.require_text("Prefix")?)?, None);
        }
        for mut entry in listing.take_all("Contents") {
            let size = entry.require_text("Size")?.parse::<u64>().ok();
            rows += &row(&name_of(entry.require_text("Key")?)?, size);
        }
        let mut content = page::expiry(&self.link);
        if folder != self.link.share.key {
            content += "<p><a href=\"../\">Up one folder</a></p>";
        }
        content += &match rows.is_empty() {
            true => "<p>This folder is empty.</p>".to_owned(),
            false => format!("<ul>{rows}</ul>"),
        };
        if let Some(next) = listing.take_text("NextContinuationToken")? {
            let next = encode_query_component(next.as_bytes());
            content += &format!("<p><a href=\"?after={next}\">Next page</a></p>");
        }
        let title = folder.rsplit('/').nth(1).filter(|it| !it.is_empty());
        Ok(page::html(title.unwrap_or("Shared files"), &content, None))
    }
}

/// Returns the list item of a folder, or of an object with its size.
fn row(name: &str, size: Option<u64>) -> String {
    let (text, href) = (escape(name), encode_name(name));
    match size {
        // The object that stands for the folder itself.
        _ if name.is_empty() => String::new(),
        _ if has_dot_segment(name) => format!("<li><bdi>{text}</bdi></li>"),
        None => format!("<li><a href=\"./{href}\"><bdi>{text}</bdi></a></li>"),
        Some(size) => format!(
            "<li><a href=\"./{href}\"><bdi>{text}</bdi></a><small>{}</small>\
             <a href=\"./{href}\" download aria-label=\"Download {text}\">Download</a></li>",
            page::size(size)
        ),
    }
}

fn has_dot_segment(path: &str) -> bool {
    path.split(['/', '\\']).any(|it| it == "." || it == "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_text_and_stays_in_its_folder() {
        assert_eq!(
            row("javascript:<b>\"?/", None),
            "<li><a href=\"./javascript%3A%3Cb%3E%22%3F/\"><bdi>javascript:&lt;b&gt;&quot;?/</bdi></a></li>"
        );
        assert_eq!(row("../", None), "<li><bdi>../</bdi></li>");
        assert_eq!(row("", Some(0)), "");
    }
}
