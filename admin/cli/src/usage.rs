//! `holdfast admin usage`: who uses the space and causes the traffic, and when each folder was last
//! read.

mod print;

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_model::usage::{FolderPage, FolderUsage, MAX_FOLDERS, UsageReport};
use holdfast_s3_client::{Client, Request};
use http::Method;
use serde::de::DeserializeOwned;

use crate::client::Connection;
use crate::regions::pin::connect;
use crate::{Admin, out};

#[derive(Debug, Args)]
pub struct UsageArgs {
    /// What a row stands for.
    #[arg(long, default_value = "bucket", value_parser = ["account", "bucket", "user", "key"])]
    by: String,
    /// The first day, in UTC, such as 2027-01-01 [default: the first of the month of --to].
    #[arg(long, value_name = "DAY")]
    from: Option<String>,
    /// The last day [default: today].
    #[arg(long, value_name = "DAY")]
    to: Option<String>,
    /// Show who is busy now: the traffic of the last N minutes, up to 60.
    #[arg(long, value_name = "N", conflicts_with_all = ["from", "to"])]
    minutes: Option<String>,
    /// Only this account, by name or id.
    #[arg(long, conflicts_with = "s3")]
    account: Option<String>,
    /// Only this bucket.
    #[arg(long)]
    bucket: Option<String>,
    /// Show the day of the last read in each top-level folder of this bucket.
    #[arg(long, value_name = "BUCKET", conflicts_with_all = ["by", "from", "to", "minutes", "account", "bucket"])]
    folders: Option<String>,
    /// Also show the folders' sizes. This lists all objects of the bucket.
    #[arg(long, requires = "folders")]
    sizes: bool,
    /// Print CSV for a spreadsheet.
    #[arg(long)]
    csv: bool,
    /// For members of other accounts: read your account's usage at this S3 address, with the key in AWS_ACCESS_KEY_ID.
    #[arg(long, value_name = "URL")]
    s3: Option<String>,
}

/// The API from which usage is fetched.
enum Source {
    Admin(Admin),
    S3(Client),
}

impl UsageArgs {
    pub(crate) async fn run(&self, connection: &dyn Connection) -> anyhow::Result<()> {
        let wants_json = connection.wants_json();
        ensure!(!(wants_json && self.csv), "give either --json or --csv");
        let source = match &self.s3 {
            Some(url) => Source::S3(connect(Some(url.clone()))?),
            None => Source::Admin(Admin::new(connection)?),
        };
        if let Some(bucket) = &self.folders {
            let page = self.all_folders(&source, bucket).await?;
            if page.next.is_some() {
                eprintln!("note: only the first {MAX_FOLDERS} folders by name are shown");
            }
            return out(&match (wants_json, self.csv) {
                (true, _) => serde_json::to_string(&page)? + "\n",
                (_, true) => print::folders_csv(&page.folders),
                _ => print::folders(page.folders),
            });
        }
        let report = self.report(&source).await?;
        out(&match (wants_json, self.csv) {
            (true, _) => serde_json::to_string(&report)? + "\n",
            (_, true) => print::report_csv(&report),
            _ => print::report(&report),
        })?;
        ensure!(
            !report.is_truncated,
            "only the largest {} rows were printed: select fewer with --account or --bucket",
            report.rows.len()
        );
        Ok(())
    }

    async fn report(&self, source: &Source) -> anyhow::Result<UsageReport> {
        match source {
            Source::Admin(admin) => {
                let request = api::GetUsage {
                    by: Some(self.by.clone()),
                    from: self.from.clone(),
                    to: self.to.clone(),
                    minutes: self.minutes.clone(),
                    account: self.account.clone(),
                    bucket: self.bucket.clone(),
                };
                Ok(admin.fetch(request.request()).await?.0)
            }
            Source::S3(client) => {
                let request = (client.request(Method::GET, "", "").query("by", &self.by))
                    .optional_query("from", self.from.as_deref())
                    .optional_query("to", self.to.as_deref())
                    .optional_query("minutes", self.minutes.as_deref())
                    .optional_query("bucket-name", self.bucket.as_deref());
                fetch_from_s3(request).await
            }
        }
    }

    /// Fetches and merges the pages, up to `MAX_FOLDERS` folders. If there are more, `next` in the
    /// result names the last folder that is included.
    async fn all_folders(&self, source: &Source, bucket: &str) -> anyhow::Result<FolderPage> {
        let (mut all, mut after) = (BTreeMap::<String, FolderUsage>::new(), None);
        loop {
            let page = self.folder_page(source, bucket, after.as_deref()).await?;
            for mut folder in page.folders {
                if let Some(earlier) = all.get(&folder.folder) {
                    folder.objects = folder.objects.zip(earlier.objects).map(|(a, b)| a + b);
                    folder.bytes = folder.bytes.zip(earlier.bytes).map(|(a, b)| a + b);
                }
                all.insert(folder.folder.clone(), folder);
            }
            after = page.next;
            if after.is_none() || all.len() > MAX_FOLDERS {
                break;
            }
        }
        let has_more = all.len() > MAX_FOLDERS;
        let folders: Vec<_> = all.into_values().take(MAX_FOLDERS).collect();
        let last = folders.last().filter(|_| has_more);
        let next = last.map(|it| it.folder.clone());
        Ok(FolderPage { folders, next })
    }

    async fn folder_page(
        &self,
        source: &Source,
        bucket: &str,
        after: Option<&str>,
    ) -> anyhow::Result<FolderPage> {
        let sizes = self.sizes.then_some("true");
        match source {
            Source::Admin(admin) => {
                let request = api::GetFolderUsage::new(bucket).after(after).sizes(sizes);
                Ok(admin.fetch(request.request()).await?.0)
            }
            Source::S3(client) => {
                let request = client.request(Method::GET, bucket, "");
                let request = request.optional_query("after", after);
                fetch_from_s3(request.optional_query("sizes", sizes)).await
            }
        }
    }
}

async fn fetch_from_s3<V: DeserializeOwned>(request: Request) -> anyhow::Result<V> {
    let response = request.query("x-holdfast-usage", "").send().await?;
    serde_json::from_str(&response.text().await?)
        .context("the server has no usage reports: is it Holdfast, and newer than 0.23?")
}
