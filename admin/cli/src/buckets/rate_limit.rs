//! `holdfast admin bucket rate-limit` and `holdfast admin key rate-limit`: limit the requests and
//! bytes per second.

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::keys::KeyView;
use holdfast_admin_api::units::bytes;

use crate::Admin;
use crate::text::units::object_size;

#[derive(Debug, Args)]
pub struct BucketRateArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    rate: RateArgs,
}

#[derive(Debug, Args)]
pub struct KeyRateArgs {
    /// The access key.
    #[arg(value_name = "KEY")]
    access_key: String,
    #[command(flatten)]
    rate: RateArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct RateArgs {
    /// The maximum average number of requests a second. A burst of this many is allowed.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    requests_per_second: Option<u64>,
    /// The maximum average bytes a second, sent and received together, such as `50MiB`.
    #[arg(long, value_name = "BYTES", value_parser = object_size)]
    bytes_per_second: Option<u64>,
    /// Remove the limit.
    #[arg(long, conflicts_with_all = ["requests_per_second", "bytes_per_second"])]
    none: bool,
}

impl Admin {
    /// Replaces a bucket's rate limit. An omitted limit is removed.
    pub(super) async fn limit_bucket(&self, args: BucketRateArgs) -> anyhow::Result<()> {
        let request = api::SetBucketRateLimit::new(args.name).with(&args.rate.limit());
        let response = self.client.call(request).await?;
        self.print(&response, |bucket: &BucketView| {
            format!("bucket {}: {}\n", bucket.name, describe(&bucket.rate_limit))
        })
    }

    /// Replaces a key's rate limit. An omitted limit is removed.
    pub(crate) async fn limit_key(&self, args: KeyRateArgs) -> anyhow::Result<()> {
        let request = api::SetKeyRateLimit::new(args.access_key).with(&args.rate.limit());
        let response = self.client.call(request).await?;
        self.print(&response, |key: &KeyView| {
            format!("key {}: {}\n", key.access_key, describe(&key.rate_limit))
        })
    }
}

impl RateArgs {
    pub(crate) fn limit(&self) -> RateLimitView {
        RateLimitView {
            requests_per_second: self.requests_per_second,
            bytes_per_second: self.bytes_per_second,
        }
    }
}

/// Formats a rate limit for a table, with `-` for no limit.
pub(crate) fn short(limit: &RateLimitView) -> String {
    let parts: Vec<String> = [
        limit.requests_per_second.map(|n| format!("{n}/s")),
        limit.bytes_per_second.map(|n| format!("{}/s", bytes(n))),
    ]
    .into_iter()
    .flatten()
    .collect();
    match parts.is_empty() {
        true => "-".to_owned(),
        false => parts.join(", "),
    }
}

fn describe(limit: &RateLimitView) -> String {
    match (limit.requests_per_second, limit.bytes_per_second) {
        (None, None) => "no rate limit".to_owned(),
        (Some(requests), None) => format!("at most {requests} requests a second"),
        (None, Some(rate)) => format!("at most {} a second", bytes(rate)),
        (Some(requests), Some(rate)) => {
            format!("at most {requests} requests and {} a second", bytes(rate))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_is_formatted_for_tables_and_messages() {
        let limit = |requests_per_second, bytes_per_second| RateLimitView {
            requests_per_second,
            bytes_per_second,
        };
        for (limit, table, words) in [
            (limit(None, None), "-", "no rate limit"),
            (limit(Some(7), None), "7/s", "at most 7 requests a second"),
            (
                limit(None, Some(5 << 20)),
                "5.00 MiB/s",
                "at most 5.00 MiB a second",
            ),
            (
                limit(Some(7), Some(1024)),
                "7/s, 1.00 KiB/s",
                "at most 7 requests and 1.00 KiB a second",
            ),
        ] {
            assert_eq!(
                (short(&limit).as_str(), describe(&limit).as_str()),
                (table, words)
            );
        }
    }
}
