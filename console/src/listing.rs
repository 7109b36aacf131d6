//! Lists the objects of a folder with a user's key.

use holdfast_model::timestamp::Timestamp;
use holdfast_s3::xml::Element;
use http::Method;
use serde::{Deserialize, Serialize};

use crate::Console;
use crate::error::{ConsoleError, Reply};
use crate::user::{User, document, s3_head};

/// All keys of a bucket that begin with a prefix.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Folder {
    pub(crate) bucket: String,
    pub(crate) prefix: String,
}

pub(crate) struct ListedObject {
    pub(crate) key: String,
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) modified_ms: u64,
}

pub(crate) struct Page {
    pub(crate) objects: Vec<ListedObject>,
    pub(crate) is_last: bool,
}

impl Console {
    /// Lists up to `limit` current objects whose keys sort after `after`.
    pub(crate) async fn list(
        &self,
        user: &User,
        folder: &Folder,
        after: &str,
        limit: usize,
    ) -> Reply<Page> {
        let limit = limit.to_string();
        let mut query = vec![
            ("list-type", "2"),
            ("encoding-type", "url"),
            ("prefix", &folder.prefix),
            ("max-keys", &limit),
        ];
        query.extend((!after.is_empty()).then_some(("start-after", after)));
        let response = self
            .call_s3(user, s3_head(Method::GET, &folder.bucket, "", &query)?)
            .await?;
        let mut page = document(response, "ListBucketResult").await?;
        Ok(Page {
            objects: page
                .take_all("Contents")
                .into_iter()
                .map(parse_entry)
                .collect::<Reply<_>>()?,
            is_last: page.require_text("IsTruncated")? != "true",
        })
    }
}

fn parse_entry(mut entry: Element) -> Reply<ListedObject> {
    let key = entry.require_text("Key")?;
    let key = form_urlencoded::parse(key.as_bytes())
        .next()
        .map(|it| it.0.into_owned());
    let modified = Timestamp::from_iso8601(&entry.require_text("LastModified")?);
    let size = entry.require_text("Size")?.parse().ok();
    let (Some(key), Some(modified), Some(size)) = (key, modified, size) else {
        return Err(ConsoleError::internal(
            "an entry of a listing can't be read",
        ));
    };
    Ok(ListedObject {
        key,
        size,
        etag: entry.require_text("ETag")?,
        modified_ms: modified.as_ms(),
    })
}
