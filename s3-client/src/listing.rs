//! Listings of buckets, objects and versions.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};

use aws_smithy_types::date_time::{DateTime, Format};
use holdfast_macros::boxed;
use http::Method;
use percent_encoding::percent_decode_str;
use roxmltree::Node;

use crate::xml::{self, child};
use crate::{Client, Error};

/// AWS allows an account a million buckets.
const MAX_BUCKET_PAGES: usize = 10_000;

/// The position at which a page begins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Marker {
    /// The page starts after this key. Empty for the first page.
    pub key: String,
    /// The continuation token, or in a listing of versions the version id marker.
    pub token: Option<String>,
}

/// The parameters of a listing.
#[derive(Debug, Clone, Copy)]
pub struct ListRequest<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// Whether to use ListObjectVersions instead of ListObjectsV2.
    pub versions: bool,
    /// Restricts the listing to keys with this prefix.
    pub prefix: &'a str,
    /// Groups keys into common prefixes.
    pub delimiter: Option<&'a str>,
    /// Maximum entries per page.
    pub limit: usize,
}

/// An object, a version or a delete marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The version id; `null` in a listing of objects.
    pub version_id: String,
    /// Whether the entry is its key's current version.
    pub is_latest: bool,
    /// Whether the entry is a delete marker.
    pub is_marker: bool,
    /// The size in bytes.
    pub size: u64,
    /// The ETag, without quotes.
    pub etag: String,
    /// The modification time, in milliseconds since 1970.
    pub last_modified_ms: u64,
    /// The storage class.
    pub class: Option<String>,
}

/// A page of a listing.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Each key's versions on this page, the newest first.
    pub keys: BTreeMap<String, Vec<Listed>>,
    /// The common prefixes.
    pub prefixes: Vec<String>,
    /// The start of the next page; `None` on the last page.
    pub next: Option<Marker>,
}

impl Client {
    /// Returns the names of all buckets.
    ///
    /// # Errors
    /// See [`Error`].
    #[boxed]
    pub async fn buckets(&self) -> Result<Vec<String>, Error> {
        const ROOT: &str = "ListAllMyBucketsResult";
        let (mut names, mut seen_tokens, mut token) =
            (BTreeSet::new(), HashSet::new(), None::<String>);
        // AWS requires a page size from accounts whose bucket quota was raised. Other services may
        // refuse the parameter, and are then asked again without it.
        let mut page_len = Some("1000");
        loop {
            let request = self
                .request(Method::GET, "", "")
                .optional_query("max-buckets", page_len)
                .optional_query("continuation-token", token.as_deref());
            let text = match request.send().await {
                Err(error) if page_len.is_some() && matches!(error.status(), Some(400 | 501)) => {
                    page_len = None;
                    continue;
                }
                response => response?.text().await?,
            };
            names.extend(xml::texts(&text, ROOT, "Name")?);
            let next = xml::texts(&text, ROOT, "NextContinuationToken")?.pop();
            let is_last = xml::texts(&text, ROOT, "IsTruncated")? == ["false"];
            token = next.or(xml::texts(&text, ROOT, "ContinuationToken")?.pop());
            if is_last || token.as_deref().is_none_or(str::is_empty) {
                return Ok(names.into_iter().collect());
            }
            if !seen_tokens.insert(token.clone()) || seen_tokens.len() > MAX_BUCKET_PAGES {
                return Err(Error::invalid(
                    "the list of buckets does not end: name the buckets instead",
                ));
            }
        }
    }

    /// Returns one page of a listing.
    ///
    /// # Errors
    /// See [`Error`].
    #[boxed]
    pub async fn list<'a>(&'a self, list: ListRequest<'a>, from: &Marker) -> Result<Page, Error> {
        let ((kind, value), key, token) = match list.versions {
            true => (("versions", ""), "key-marker", "version-id-marker"),
            false => (("list-type", "2"), "start-after", "continuation-token"),
        };
        let request = self
            .request(Method::GET, list.bucket, "")
            .query(kind, value)
            .query("encoding-type", "url")
            .query("max-keys", &list.limit.to_string())
            .optional_query("prefix", Some(list.prefix))
            .optional_query("delimiter", list.delimiter)
            .optional_query(key, Some(&from.key))
            .optional_query(token, from.token.as_deref());
        let page = parse(&request.send().await?.text().await?, list.versions)?;
        if page
            .next
            .as_ref()
            .is_some_and(|next| next == from || *next == Marker::default())
        {
            return Err(Error::invalid(
                "the listing is truncated, but does not advance",
            ));
        }
        Ok(page)
    }
}

fn parse(text: &str, versions: bool) -> Result<Page, Error> {
    let document = xml::parse(
        text,
        if versions {
            "ListVersionsResult"
        } else {
            "ListBucketResult"
        },
    )?;
    let root = document.root_element();
    let is_encoded = child(root, "EncodingType") == Some("url");
    let name = |node, element| match child(node, element).unwrap_or_default() {
        text if is_encoded => {
            let text = text.replace('+', " ");
            let decoded = percent_decode_str(&text).decode_utf8();
            decoded
                .map(String::from)
                .map_err(|_| Error::Invalid(format!("the key {text} is not UTF-8")))
        }
        text => Ok(text.to_owned()),
    };
    let mut page = Page::default();
    for node in root.children() {
        match node.tag_name().name() {
            "CommonPrefixes" => page.prefixes.push(name(node, "Prefix")?),
            "Contents" | "Version" | "DeleteMarker" => {
                let entry = parse_entry(node)
                    .ok_or_else(|| Error::invalid("a listed object has no valid size or date"))?;
                page.keys.entry(name(node, "Key")?).or_default().push(entry);
            }
            _ => {}
        }
    }
    // Some services list all delete markers after all versions.
    for versions in page.keys.values_mut() {
        versions.sort_by_key(|it| Reverse((it.is_latest, it.last_modified_ms)));
    }
    if child(root, "IsTruncated") == Some("true") {
        let token = child(
            root,
            if versions {
                "NextVersionIdMarker"
            } else {
                "NextContinuationToken"
            },
        );
        page.next = Some(Marker {
            key: name(root, "NextKeyMarker")?,
            token: token.map(str::to_owned),
        });
    }
    Ok(page)
}

fn parse_entry(node: Node<'_, '_>) -> Option<Listed> {
    let is_marker = node.tag_name().name() == "DeleteMarker";
    let date = DateTime::from_str(child(node, "LastModified")?, Format::DateTimeWithOffset).ok()?;
    let object_field = |name| child(node, name).filter(|_| !is_marker);
    Some(Listed {
        version_id: child(node, "VersionId").unwrap_or("null").to_owned(),
        is_latest: child(node, "IsLatest") != Some("false"),
        is_marker,
        size: if is_marker {
            0
        } else {
            child(node, "Size")?.parse().ok()?
        },
        etag: object_field("ETag")
            .unwrap_or_default()
            .trim_matches('"')
            .to_owned(),
        last_modified_ms: date.to_millis().ok()?.try_into().unwrap_or(0),
        class: object_field("StorageClass").map(str::to_owned),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(kind: &str, second: u8) -> String {
        format!(
            "<{kind}><Key>a+b%2B</Key><VersionId>v{second}</VersionId><IsLatest>{}</IsLatest><Size>1</Size>\
             <LastModified>1970-01-01T00:00:0{second}Z</LastModified></{kind}>",
            second == 3
        )
    }

    #[test]
    fn markers_are_sorted_between_versions_and_keys_are_decoded_only_if_the_response_says_so() {
        let entries = [
            entry("Version", 3),
            entry("Version", 1),
            entry("DeleteMarker", 2),
        ]
        .concat();
        for (encoding, key) in [("<EncodingType>url</EncodingType>", "a b+"), ("", "a+b%2B")] {
            let page = parse(
                &format!("<ListVersionsResult>{entries}{encoding}</ListVersionsResult>"),
                true,
            )
            .unwrap();
            let found: Vec<_> = page.keys[key]
                .iter()
                .map(|it| (it.last_modified_ms, it.is_marker))
                .collect();
            assert_eq!(found, [(3000, false), (2000, true), (1000, false)]);
        }
    }

    #[test]
    fn an_unexpected_document_is_an_error_and_not_an_empty_listing() {
        for text in [
            "",
            "<html></html>",
            "<ListBucketResult/>",
            "<ListVersionsResult>",
        ] {
            assert!(parse(text, true).is_err(), "{text}");
        }
    }
}
