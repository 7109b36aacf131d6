//! `holdfast admin bucket read-mode`: how fresh a bucket's reads are by default.

use clap::Args;
use holdfast_admin::read_modes::ReadModeView;
use http::Method;

use super::Admin;
use crate::sign;

#[derive(Debug, Args)]
pub(crate) struct BucketReadModeArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    /// `strong`, `session`, `bounded=5s` or `local`. Without it the mode is shown.
    #[arg(value_name = "MODE")]
    mode: Option<String>,
}

impl Admin {
    pub(super) async fn read_mode(&self, args: BucketReadModeArgs) -> anyhow::Result<()> {
        let path = format!("/admin/v1/buckets/{}/read-mode", sign::encode(&args.name));
        let describe = |view: &ReadModeView| {
            format!("default read mode of bucket {}: {}\n", args.name, view.mode)
        };
        let Some(mode) = args.mode else {
            return self.show(&path, describe).await;
        };
        let answer = self
            .tell(Method::PUT, &path, &ReadModeView { mode })
            .await?;
        self.print(&answer, describe)
    }
}
