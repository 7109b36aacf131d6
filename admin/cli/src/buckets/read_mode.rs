//! `holdfast admin bucket read-mode`: shows or sets a bucket's default read mode. A *read mode*
//! says how stale a read may be, so that a nearby database standby can serve it.

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::read_modes::ReadModeView;
use holdfast_admin_api::endpoint::Endpoint as _;

use crate::Admin;

#[derive(Debug, Args)]
pub struct BucketReadModeArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    /// `strong`, `session`, `bounded=5s` or `local`. Without it the mode is shown.
    #[arg(value_name = "MODE")]
    mode: Option<String>,
}

impl Admin {
    pub(crate) async fn read_mode(&self, args: BucketReadModeArgs) -> anyhow::Result<()> {
        let describe = |view: &ReadModeView| {
            format!("default read mode of bucket {}: {}\n", args.name, view.mode)
        };
        let Some(mode) = args.mode else {
            return self
                .show(api::GetBucketReadMode::new(&args.name), describe)
                .await;
        };
        let request = api::SetBucketReadMode::new(&args.name).with(&ReadModeView { mode });
        self.show(request, describe).await
    }
}
