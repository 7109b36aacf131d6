//! `holdfast admin import start`, and its dry run.
//!
//! The command registers the source as a *link* (its address and key), and starts one import for
//! each bucket. The source is an S3 service, or a *volume*: the data folders of a stopped MinIO. A
//! *mirror* is the replication that sends an imported bucket's changes back to its source.

use std::collections::BTreeMap;

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::imports::{NewImport, PreviewRequest, PreviewView};
use holdfast_admin_api::units::{bytes, count};
use serde::Serialize;

use super::Buckets;
use super::minio_export::KMS_VARIABLE;
use crate::Admin;
use crate::link::{RemoteArgs, link_name, problem_lines};
use crate::snapshots::text::printable;
use crate::text::progress::{Position, Progress};

const ENDED: &str = "its import was started earlier and has ended, so nothing more is copied";

#[derive(Debug, Args)]
pub struct ImportStartArgs {
    #[command(flatten)]
    buckets: Buckets,
    /// The address of the other store's S3 API, without a bucket. Or a stopped MinIO's folders on the server, such as
    /// /data or /mnt/disk{1...4}. Its MINIO_KMS_SECRET_KEY, if any, goes into that variable or --remote-secret-file.
    #[arg(long, value_name = "URL")]
    from: String,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The name under which the address and the key are stored [default: the host and port].
    #[arg(long, value_name = "NAME")]
    link: Option<String>,
    /// Give the one bucket another name here.
    #[arg(long = "as", value_name = "NAME", conflicts_with = "all")]
    name_here: Option<String>,
    /// Also send writes and deletes to the source, so that you can go back.
    #[arg(long)]
    mirror_back: bool,
    /// Leave out a setting of the buckets, such as `lifecycle` or `policy`. With `kms`, objects with SSE-KMS may become SSE-S3.
    #[arg(long, value_name = "SETTING", value_delimiter = ',')]
    skip_setting: Vec<String>,
    /// List what can't be imported, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Serialize)]
struct Outcome {
    notes: Vec<String>,
    error: Option<String>,
}

impl Admin {
    pub(super) async fn start_imports(&self, args: ImportStartArgs) -> anyhow::Result<()> {
        let link = args.link.unwrap_or_else(|| link_name(&args.from));
        let url = args.from.trim().trim_end_matches('/').to_owned();
        let source = match url.starts_with('/') {
            true => args.remote.volume_fields(url.clone(), KMS_VARIABLE)?,
            false => args.remote.complete_fields(args.from)?,
        };
        let buckets = match args.buckets.all {
            true => {
                self.fetch(api::FindImportBuckets.with(&source))
                    .await?
                    .buckets
            }
            false => args.buckets.names,
        };
        anyhow::ensure!(
            !buckets.is_empty(),
            "the other store has no bucket that this key can see"
        );
        anyhow::ensure!(
            args.name_here.is_none() || buckets.len() == 1,
            "--as names one bucket: start each import by itself"
        );
        if args.dry_run {
            let request = PreviewRequest {
                source,
                bucket: String::new(),
                target_bucket: args.name_here,
                skip_settings: args.skip_setting,
                mirror_back: args.mirror_back,
                after: None,
            };
            return self.preview_imports(request, buckets).await;
        }
        self.fetch(api::AddLink::new(&link).with(&source)).await?;
        let existing = self.fetch(api::ListImports).await?.imports;
        let routes = self.fetch(api::GetLinkStatus::new()).await?.routes;
        let new = NewImport {
            link,
            source_bucket: args
                .name_here
                .as_ref()
                .and_then(|name| buckets.iter().find(|it| *it != name).cloned()),
            skip_settings: args.skip_setting,
            mirror_back: args.mirror_back,
        };
        let buckets = args.name_here.map_or(buckets, |name| vec![name]);
        let (progress, mut outcomes) = (Progress::start(self.json, "starting"), BTreeMap::new());
        for bucket in &buckets {
            progress.set(Position::new(
                "starting",
                outcomes.len() as u64,
                buckets.len() as u64,
            ));
            let was_started_earlier =
                existing.iter().any(|it| {
                    let is_same_store = match &it.link {
                        Some(link) => *link == new.link,
                        None => it
                            .source_url
                            .as_ref()
                            .is_some_and(|it| it.trim_end_matches('/') == url),
                    };
                    it.bucket == *bucket && is_same_store && it.source_bucket == new.source_bucket
                }) && routes.iter().any(|it| it.bucket == *bucket && it.is_mirror)
                    == new.mirror_back;
            let started = match was_started_earlier {
                true if existing
                    .iter()
                    .any(|it| it.bucket == *bucket && it.link.is_none()) =>
                {
                    Ok(vec![ENDED.to_owned()])
                }
                true => Ok(vec!["its import was started earlier".to_owned()]),
                false => self
                    .fetch(api::StartImport::new(bucket).with(&new))
                    .await
                    .map(|it| it.notes),
            };
            let error = started.as_ref().err().map(ToString::to_string);
            outcomes.insert(
                printable(bucket),
                Outcome {
                    notes: started.unwrap_or_default(),
                    error,
                },
            );
        }
        progress.stop();
        self.print_value(&outcomes, started)?;
        anyhow::ensure!(
            outcomes.values().all(|it| it.error.is_none()),
            "not every import was started"
        );
        Ok(())
    }

    async fn preview_imports(
        &self,
        mut request: PreviewRequest,
        buckets: Vec<String>,
    ) -> anyhow::Result<()> {
        let (progress, mut previews) = (
            Progress::start(self.json, "checking"),
            BTreeMap::<_, PreviewView>::new(),
        );
        for bucket in buckets {
            let (step, all) = (
                format!("checking {}", printable(&bucket)),
                previews.entry(printable(&bucket)).or_default(),
            );
            request.bucket = bucket;
            loop {
                let page = self.fetch(api::PreviewImport.with(&request)).await;
                let page = page.unwrap_or_else(|error| PreviewView {
                    obstacles: vec![error.to_string()],
                    ..PreviewView::default()
                });
                all.notes.extend(page.notes);
                all.obstacles.extend(page.obstacles);
                all.problems.extend(page.problems);
                all.versions += page.versions;
                all.bytes += page.bytes;
                progress.set(Position::new(&step, all.versions, 0));
                request.after = page.next;
                if request.after.is_none() {
                    break;
                }
            }
        }
        progress.stop();
        self.print_value(&previews, describe_previews)?;
        let is_complete = previews
            .values()
            .all(|it| it.obstacles.is_empty() && it.problems.is_empty());
        anyhow::ensure!(is_complete, "not everything can be imported");
        Ok(())
    }
}

fn started(outcomes: &BTreeMap<String, Outcome>) -> String {
    let mut text = String::new();
    for (bucket, outcome) in outcomes {
        text += &match &outcome.error {
            Some(error) => format!("{bucket}: not started: {error}\n"),
            None if outcome.notes == [ENDED] => format!("{bucket}: already imported\n"),
            None => format!("{bucket}: importing; clients can use it now\n"),
        };
        text.extend(
            outcome
                .notes
                .iter()
                .map(|note| format!("{bucket}: note: {note}\n")),
        );
    }
    if outcomes.values().any(|it| it.error.is_none()) {
        text += "Follow the copy with `holdfast admin import status --watch`.\n";
    }
    text
}

fn describe_previews(previews: &BTreeMap<String, PreviewView>) -> String {
    let mut text = String::new();
    for (bucket, preview) in previews {
        text += &format!(
            "{bucket}: {}, {}\n",
            count(preview.versions, "version"),
            bytes(preview.bytes)
        );
        text.extend(
            preview
                .notes
                .iter()
                .map(|note| format!("{bucket}: note: {note}\n")),
        );
        text.extend(
            preview
                .obstacles
                .iter()
                .map(|reason| format!("{bucket}: would not start: {reason}\n")),
        );
        text += &problem_lines(bucket, &preview.problems, 0);
    }
    text + "Dry run: nothing was changed.\n"
}
