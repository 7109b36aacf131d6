//! Plans changes to a bucket's CORS rules, encryption, tags, events and website. Each setting has a
//! request of its own, so that one refusal does not hold up the others.

use holdfast_admin_api::api;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use serde_json::json;

use super::{Difference, Setting, digest};
use crate::apply::file::BucketEntry;
use crate::buckets::words;

/// Returns the settings that the file has, each with the request that sets the file's value.
pub(super) fn settings(
    entry: &BucketEntry,
    now: &BucketConfiguration,
) -> Vec<(Setting, ApiRequest)> {
    let wanted = entry.configuration();
    let texts = words::configuration(now)
        .into_iter()
        .zip(words::configuration(&wanted));
    let (now, wanted, default) = (
        json!(now),
        json!(wanted),
        json!(BucketConfiguration::empty()),
    );
    let given = texts.filter(|((key, _), _)| !wanted[key].is_null());
    given
        .map(|((key, before), (_, after))| {
            let setting = Setting {
                note: format!("bucket/{}/{key}", entry.name()),
                now: digest(&now[key].to_string()),
                wanted: Some(digest(&wanted[key].to_string())),
                default_value: Some(digest(&default[key].to_string())),
                words: Some(Difference::new(key, before, after)),
            };
            let body = serde_json::from_value(json!({key: wanted[key]}));
            let body = body.expect("one setting is a configuration too");
            let request = api::ChangeBucketConfiguration::new(entry.name()).with(&body);
            (setting, request.untyped())
        })
        .collect()
}
