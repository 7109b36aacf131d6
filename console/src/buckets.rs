//! Lists the buckets that a user can see.
//!
//! An administrator gets the buckets of all accounts, and a user who may list all buckets of their
//! own account gets S3's bucket list. Other users get the buckets and folders that their policies
//! name and that they can actually list.

use std::collections::BTreeSet;

use holdfast_admin::allowed_actions;
use holdfast_admin_api::api::ListBuckets;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_identity::{Identity, KeyLimit, arn};
use holdfast_s3::xml::Element;
use http::{Method, StatusCode};
use serde::Serialize;

use crate::Console;
use crate::error::{Reply, json};
use crate::listing::Folder;
use crate::request::ApiRequest;
use crate::user::{User, document, s3_head};

const PAGE_SIZE: usize = 100;

#[derive(Serialize)]
struct BucketsView {
    buckets: Vec<BucketView>,
    /// The value of `after` for the next page.
    next: Option<String>,
    /// Whether the user may list all buckets of the account.
    is_all: bool,
}

#[derive(Default, Serialize)]
struct BucketView {
    name: String,
    /// The folder to open, if the user can't list the whole bucket.
    prefix: String,
    /// The time of creation, as S3 lists it.
    created: Option<String>,
    /// The same time in an administrator's list.
    created_ms: Option<u64>,
    /// Whether the bucket is known to belong to another account.
    is_foreign: bool,
}

/// The part of a resource pattern before its first wildcard.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ResourcePrefix {
    /// A bucket, and a folder in it or the empty prefix.
    Folder(String, String),
    /// The buckets whose names begin with this prefix.
    Buckets(String),
}

impl Console {
    pub(crate) async fn buckets(&self, user: &User, request: &ApiRequest) -> Reply {
        let (prefix, after) = (
            request.parameter("prefix").unwrap_or_default(),
            request.parameter("after"),
        );
        let (identity, now_ms) = (&user.key.identity, self.metadata().now_ms());
        let origin = user.client.origin();
        if allowed_actions(identity, origin, now_ms, &self.parts.region).allows(ListBuckets::ACTION)
        {
            let view = self.buckets_of_store(identity, &prefix, after.as_deref());
            return Ok(json(&view.await?));
        }
        let view = match self.all_buckets(user, &prefix, after.as_deref()).await {
            Err(error) if error.status == StatusCode::FORBIDDEN => {
                self.named_buckets(user, &prefix, after.as_deref()).await
            }
            all => all,
        };
        Ok(json(&view?))
    }

    /// Lists the buckets of all accounts. The admin API lists them too, but with several queries for
    /// each bucket, which the page must not wait for.
    async fn buckets_of_store(
        &self,
        identity: &Identity,
        prefix: &str,
        after: Option<&str>,
    ) -> Reply<BucketsView> {
        // No name has a control character, and PostgreSQL rejects U+0000.
        let is_valid = !prefix.contains('\0') && !after.unwrap_or_default().contains('\0');
        let mut found = match is_valid {
            true => {
                self.metadata()
                    .buckets(prefix, after, PAGE_SIZE + 1)
                    .await?
            }
            false => Vec::new(),
        };
        let next = (found.len() > PAGE_SIZE).then(|| found[PAGE_SIZE - 1].name.clone());
        found.truncate(PAGE_SIZE);
        let buckets = found.into_iter().map(|it| BucketView {
            created_ms: Some(it.created_ms),
            is_foreign: it.owner != identity.account.id,
            name: it.name,
            ..BucketView::default()
        });
        Ok(BucketsView {
            buckets: buckets.collect(),
            next,
            is_all: true,
        })
    }

    async fn all_buckets(
        &self,
        user: &User,
        prefix: &str,
        after: Option<&str>,
    ) -> Reply<BucketsView> {
        let limit = PAGE_SIZE.to_string();
        let mut query = vec![("max-buckets", limit.as_str()), ("prefix", prefix)];
        query.extend(after.map(|token| ("continuation-token", token)));
        let response = self
            .call_s3(user, s3_head(Method::GET, "", "", &query)?)
            .await?;
        let mut list = document(response, "ListAllMyBucketsResult").await?;
        let view = |mut bucket: Element| {
            let (name, created) = (
                bucket.require_text("Name")?,
                bucket.take_text("CreationDate")?,
            );
            Ok(BucketView {
                name,
                created,
                ..BucketView::default()
            })
        };
        let buckets = list.require("Buckets")?.take_all("Bucket").into_iter();
        Ok(BucketsView {
            buckets: buckets.map(view).collect::<Reply<_>>()?,
            next: list.take_text("ContinuationToken")?,
            is_all: true,
        })
    }

    /// Lists the buckets that the user's policies name. Paginates by position, so that `next` does
    /// not reveal a bucket that the user can't see.
    async fn named_buckets(
        &self,
        user: &User,
        prefix: &str,
        after: Option<&str>,
    ) -> Reply<BucketsView> {
        let candidates = self.candidates(&user.key.identity, prefix).await?;
        let start = after
            .and_then(|it| it.parse().ok())
            .unwrap_or(0_usize)
            .min(candidates.len());
        let mut buckets: Vec<BucketView> = Vec::new();
        for (bucket, prefix) in candidates.iter().skip(start).take(PAGE_SIZE).cloned() {
            if buckets
                .last()
                .is_some_and(|it| it.name == bucket && prefix.starts_with(&it.prefix))
            {
                continue;
            }
            let folder = Folder { bucket, prefix };
            match self.list(user, &folder, "", 1).await {
                Ok(_) => buckets.push(BucketView {
                    name: folder.bucket,
                    prefix: folder.prefix,
                    ..BucketView::default()
                }),
                Err(error) if error.status.is_client_error() => {}
                Err(error) => return Err(error),
            }
        }
        let next = (candidates.len() > start + PAGE_SIZE).then(|| (start + PAGE_SIZE).to_string());
        Ok(BucketsView {
            buckets,
            next,
            is_all: false,
        })
    }

    async fn candidates(
        &self,
        identity: &Identity,
        name_prefix: &str,
    ) -> Reply<BTreeSet<(String, String)>> {
        /// Maximum matches per pattern. The user can find further buckets with a longer `name_prefix`.
        const MAX_MATCHES: usize = 1000;
        let mut candidates = BTreeSet::new();
        for named in resource_prefixes(identity) {
            match named {
                ResourcePrefix::Folder(bucket, prefix) => drop(candidates.insert((bucket, prefix))),
                ResourcePrefix::Buckets(start) => {
                    let start = if name_prefix.starts_with(&start) {
                        name_prefix
                    } else {
                        &start
                    };
                    if !start.contains(char::is_control) {
                        let found = self.metadata().buckets_of(
                            identity.account.id,
                            start,
                            None,
                            MAX_MATCHES,
                        );
                        candidates
                            .extend(found.await?.into_iter().map(|it| (it.name, String::new())));
                    }
                }
            }
        }
        candidates.retain(|(bucket, _)| bucket.starts_with(name_prefix));
        Ok(candidates)
    }
}

fn resource_prefixes(identity: &Identity) -> BTreeSet<ResourcePrefix> {
    let user = identity.user.as_ref().map_or("", |it| it.name.as_str());
    let parse = |resource| resource_prefix(resource, user);
    let granted = identity
        .policies
        .iter()
        .flat_map(|it| it.document.allowed_resources());
    let mut all: BTreeSet<ResourcePrefix> = granted.filter_map(parse).collect();
    if let Some(KeyLimit::Policy(limit)) = &identity.key_limit {
        let limit_prefixes: BTreeSet<ResourcePrefix> =
            limit.allowed_resources().filter_map(parse).collect();
        // The key can't exceed its limiting policy. If that policy names only exact buckets, the
        // key can use no others, so the user's wildcard patterns need not be searched.
        if limit_prefixes
            .iter()
            .all(|it| matches!(it, ResourcePrefix::Folder(..)))
        {
            all.retain(|it| matches!(it, ResourcePrefix::Folder(..)));
        }
        all.extend(limit_prefixes);
    }
    all
}

fn resource_prefix(resource: &str, user: &str) -> Option<ResourcePrefix> {
    let path = if resource == "*" {
        resource
    } else {
        resource.strip_prefix(arn::S3_PREFIX)?
    };
    let path = path.replace("${aws:username}", user);
    let fixed = path.split(['*', '?', '$']).next().unwrap_or_default();
    Some(match fixed.split_once('/') {
        Some((bucket, key)) => {
            let folder = key.rfind('/').map_or("", |end| &key[..=end]);
            ResourcePrefix::Folder(bucket.to_owned(), folder.to_owned())
        }
        None if fixed == path => ResourcePrefix::Folder(path, String::new()),
        None => ResourcePrefix::Buckets(fixed.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_patterns_parse_to_a_folder_or_a_bucket_prefix() {
        let folder = |bucket: &str, prefix: &str| {
            Some(ResourcePrefix::Folder(bucket.to_owned(), prefix.to_owned()))
        };
        let buckets = |start: &str| Some(ResourcePrefix::Buckets(start.to_owned()));
        for (resource, expected) in [
            ("arn:aws:s3:::films", folder("films", "")),
            ("arn:aws:s3:::films/*.mp4", folder("films", "")),
            (
                "arn:aws:s3:::home/${aws:username}/*",
                folder("home", "ann/"),
            ),
            ("arn:aws:s3:::team-*/reports/*", buckets("team-")),
            ("*", buckets("")),
            ("arn:aws:iam::*:user/ann", None),
        ] {
            assert_eq!(resource_prefix(resource, "ann"), expected, "{resource}");
        }
    }
}
