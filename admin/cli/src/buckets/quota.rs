//! `holdfast admin bucket quota` and `holdfast admin iam account quota`: set storage quotas.

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketView;
use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::units::bytes;

use crate::Admin;
use crate::text::units;

#[derive(Debug, Args)]
pub struct BucketQuotaArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    quota: QuotaArgs,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct QuotaArgs {
    /// The maximum size, such as `500GiB`. Parts of open uploads count.
    #[arg(long = "bytes", id = "limit_bytes", value_name = "BYTES", value_parser = units::size)]
    bytes: Option<u64>,
    /// The maximum number of objects. Each version counts.
    #[arg(long = "objects", id = "limit_objects", value_name = "N")]
    objects: Option<u64>,
    /// Remove the quota.
    #[arg(long, conflicts_with_all = ["limit_bytes", "limit_objects"])]
    none: bool,
}

impl QuotaArgs {
    pub(crate) const fn quota(&self) -> QuotaView {
        QuotaView {
            bytes: self.bytes,
            objects: self.objects,
        }
    }
}

impl Admin {
    /// Replaces a bucket's quota. An omitted limit is removed.
    pub(super) async fn set_quota(&self, args: BucketQuotaArgs) -> anyhow::Result<()> {
        let request = api::SetBucketQuota::new(args.name).with(&args.quota.quota());
        let response = self.client.call(request).await?;
        self.print(&response, |bucket: &BucketView| {
            format!(
                "quota of bucket {}: {}\n",
                bucket.name,
                limits(&bucket.quota)
            )
        })
    }
}

/// Formats a quota for a table, with `-` for no quota.
pub(crate) fn short(quota: &QuotaView) -> String {
    match (quota.bytes, quota.objects) {
        (None, None) => "-".to_owned(),
        _ => limits(quota),
    }
}

pub(super) fn limits(quota: &QuotaView) -> String {
    match (quota.bytes, quota.objects) {
        (None, None) => "no limit".to_owned(),
        (Some(limit), None) => bytes(limit),
        (None, Some(objects)) => format!("{objects} objects"),
        (Some(limit), Some(objects)) => format!("{}, {objects} objects", bytes(limit)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_formatted_for_a_table() {
        let quota = |bytes, objects| QuotaView { bytes, objects };
        assert_eq!(short(&quota(None, None)), "-");
        assert_eq!(short(&quota(None, Some(7))), "7 objects");
        assert_eq!(short(&quota(Some(1 << 30), None)), bytes(1 << 30));
        let both = short(&quota(Some(1 << 30), Some(7)));
        assert_eq!(both, format!("{}, 7 objects", bytes(1 << 30)));
    }
}
