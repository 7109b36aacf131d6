//! `holdfast history`: shows who changed or deleted a file, and restores files. The command is an
//! S3 client, so it works for a member of any account.

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use holdfast_admin_api::snapshots::restores::RestoreView;
use holdfast_admin_api::units::{bytes, count};
use holdfast_model::history::log::{Action, Cause, HistoryEntry, HistoryPage, is_folder};
use holdfast_model::history::restore::RestorePreview;
use holdfast_s3_client::{Client, Request};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::OrOff;
use super::changes::key_line;
use super::restore::report_restore;
use super::text::{JsonPages, exact, printable, time};
use crate::regions::pin::{ClientArgs, Location, connect, parse_location};
use crate::{out, out_while_read};

/// The arguments of `holdfast history`.
#[derive(Debug, Args)]
pub struct FilesArgs {
    #[command(subcommand)]
    command: FilesCommand,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum FilesCommand {
    /// Show what happened to a file, when and by whom. For a folder, list its deleted files.
    Show {
        /// A file, or a folder with its final slash, such as s3://films/raw/.
        #[arg(value_name = "S3-URL", value_parser = parse_location)]
        place: Location,
    },
    /// Bring back deleted files, or put a file or a folder back to an earlier state.
    Restore(RestoreArgs),
    /// Keep a bucket's deleted and overwritten files for a time: its history window.
    Keep {
        /// The bucket, such as s3://films.
        #[arg(value_name = "S3-URL", value_parser = parse_location)]
        place: Location,
        /// For how long, such as 30d.
        #[arg(value_name = "DURATION|off", value_parser = OrOff::seconds)]
        window: OrOff,
        /// Confirm a shorter window, which deletes history.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// A file, or a folder with its final slash, such as s3://films/raw/.
    #[arg(value_name = "S3-URL", value_parser = parse_location)]
    place: Location,
    /// A point from `history show`, a time such as 2026-12-26T09:15:00Z, or a snapshot. Without
    /// this, deleted files come back and nothing else changes.
    #[arg(long, value_name = "POINT")]
    to: Option<String>,
    /// Keep the files that did not exist at that point. Without this they are deleted.
    #[arg(long, requires = "to")]
    keep_new: bool,
    /// List the files that would change, and exit 0.
    #[arg(long, group = "action")]
    dry_run: bool,
    /// Start the restore, and wait for it. Without this, only count the files that would change.
    #[arg(long, group = "action")]
    yes: bool,
    /// Show the newest restore within the path, after waiting for its end.
    #[arg(long, group = "action", conflicts_with = "to")]
    wait: bool,
    /// Stop the running restore. The files that it has restored are not changed back.
    #[arg(long, group = "action", conflicts_with = "to")]
    cancel: bool,
}

/// A file or a folder, and the client that reaches it.
struct Path<'a> {
    client: &'a Client,
    place: &'a Location,
    json: bool,
}

impl FilesArgs {
    /// Runs the command.
    ///
    /// # Errors
    /// If a request fails, or a restore skips a file.
    pub async fn run(self) -> anyhow::Result<()> {
        let (client, json) = (&connect(self.client.endpoint)?, self.client.json);
        let path = |place| Path {
            client,
            place,
            json,
        };
        match &self.command {
            FilesCommand::Show { place } => path(place).show().await,
            FilesCommand::Restore(args) => path(&args.place).restore(args).await,
            FilesCommand::Keep { place, window, yes } => {
                path(place).set_window(window.0, *yes).await
            }
        }
    }
}

impl Path<'_> {
    fn request(&self, method: Method, subresource: &str, value: Option<&str>) -> Request {
        let request = self.client.request(method, &self.place.bucket, "");
        let path = Some(self.place.prefix.as_str()).filter(|it| !it.is_empty());
        request
            .query(subresource, value.unwrap_or_default())
            .optional_query("path", path)
    }

    async fn fetch<T: DeserializeOwned>(&self, request: Request) -> anyhow::Result<T> {
        let response = request
            .send()
            .await
            .with_context(|| self.place.to_string())?;
        serde_json::from_str(&response.text().await?)
            .context("unexpected response: is the endpoint Holdfast's S3 address?")
    }

    async fn page(&self, token: Option<&str>) -> anyhow::Result<HistoryPage> {
        let request = self.request(Method::GET, "x-holdfast-history", None);
        self.fetch(request.optional_query("continuation-token", token))
            .await
    }

    async fn show(&self) -> anyhow::Result<()> {
        let (mut page, mut json, mut found) =
            (self.page(None).await?, JsonPages::new("entries"), 0);
        let is_folder = is_folder(&self.place.prefix);
        loop {
            found += page.entries.len();
            let text = match self.json {
                true => json.page(&page.entries)?,
                false => page
                    .entries
                    .iter()
                    .map(|it| entry_line(it, is_folder))
                    .collect(),
            };
            if !out_while_read(&text)? || page.next.is_none() {
                break;
            }
            page = self.page(page.next.as_deref()).await?;
        }
        if self.json {
            return out(&json.end(
                &json!({"window_seconds": page.window_seconds, "is_truncated": page.is_truncated}),
            ));
        }
        let summary = match found {
            _ if page.is_truncated => "older entries are not listed; ",
            0 if is_folder => "no deleted files; ",
            0 => "no such file (end a folder with a slash); ",
            _ => "",
        };
        out(&format!(
            "{summary}{}\n",
            window_text(&self.place.bucket, page.window_seconds)
        ))
    }

    async fn set_window(&self, seconds: Option<u64>, is_confirmed: bool) -> anyhow::Result<()> {
        if !self.place.prefix.is_empty() {
            bail!(
                "the window covers the whole bucket: name it as s3://{}",
                self.place.bucket
            );
        }
        if !is_confirmed && seconds < self.page(None).await?.window_seconds {
            bail!(
                "nothing was changed: a shorter window deletes the history before it. Add --yes to confirm"
            );
        }
        let value = seconds.map_or_else(|| "off".to_owned(), |it| it.to_string());
        let request = self.request(Method::POST, "x-holdfast-history-window", Some(&value));
        request
            .send()
            .await
            .with_context(|| self.place.to_string())?;
        out(&match self.json {
            true => format!("{}\n", json!({"window_seconds": seconds})),
            false => window_text(&self.place.bucket, seconds) + "\n",
        })
    }

    async fn restore(&self, args: &RestoreArgs) -> anyhow::Result<()> {
        let request = |method, subresource| {
            let request = self.request(method, subresource, args.to.as_deref());
            request.optional_query("keep-new", args.keep_new.then_some("true"))
        };
        let newest = async || {
            self.fetch_restore(self.request(Method::GET, "x-holdfast-restore", None))
                .await
        };
        let restore = if args.yes {
            self.fetch_restore(request(Method::POST, "x-holdfast-restore"))
                .await?
        } else if args.cancel {
            self.fetch_restore(request(Method::POST, "x-holdfast-restore-cancel"))
                .await?
        } else if args.wait {
            newest().await?
        } else {
            return self
                .preview(
                    || request(Method::GET, "x-holdfast-restore-preview"),
                    args.dry_run,
                )
                .await;
        };
        report_restore(restore, (!args.cancel).then_some(newest), self.json).await
    }

    async fn fetch_restore(&self, request: Request) -> anyhow::Result<RestoreView> {
        let restore: Option<serde_json::Map<String, Value>> = self.fetch(request).await?;
        let mut restore = restore.with_context(|| {
            format!(
                "the bucket's newest restore, if any, is not within {}",
                self.place
            )
        })?;
        restore.insert("bucket".to_owned(), self.place.bucket.as_str().into());
        Ok(serde_json::from_value(restore.into())?)
    }

    async fn preview(&self, request: impl Fn() -> Request, is_dry_run: bool) -> anyhow::Result<()> {
        let (mut json, mut token) = (JsonPages::new("entries"), None);
        let [mut recreated, mut overwritten, mut deleted, mut skipped] = [0_u64; 4];
        loop {
            let page: RestorePreview = self
                .fetch(request().optional_query("continuation-token", token.as_deref()))
                .await?;
            let mut lines = String::new();
            for entry in &page.entries {
                let (action, total) =
                    match (&entry.skipped, entry.restored_size, entry.current_size) {
                        (Some(_), ..) => ("skip", &mut skipped),
                        (None, None, _) => ("delete", &mut deleted),
                        (None, Some(_), None) => ("restore", &mut recreated),
                        (None, Some(_), Some(_)) => ("replace", &mut overwritten),
                    };
                *total += 1;
                lines += &key_line(
                    action,
                    entry.restored_size.or(entry.current_size).unwrap_or(0),
                    &entry.key,
                );
                lines.extend(entry.skipped.iter().map(|reason| format!("  {reason}\n")));
            }
            let text = if self.json {
                json.page(&page.entries)?
            } else {
                lines
            };
            token = page.next;
            if is_dry_run && !out_while_read(&text)? || token.is_none() {
                break;
            }
        }
        if !self.json {
            let (place, recreated) = (self.place, count(recreated, "file"));
            out(&format!(
                "restoring {place} would bring back {recreated}, overwrite {overwritten}, delete {deleted} and skip {skipped}\n"
            ))?;
        } else if is_dry_run {
            out(&json.end(&json!({"next": null})))?;
        }
        if !is_dry_run {
            bail!("nothing was changed: add --yes to restore, or --dry-run to list the files");
        }
        Ok(())
    }
}

fn window_text(bucket: &str, seconds: Option<u64>) -> String {
    match seconds.map(exact) {
        Some(window) => format!("bucket {bucket} keeps deleted and overwritten files for {window}"),
        None => format!(
            "bucket {bucket} has no history window. To keep deleted and overwritten files: holdfast history keep s3://{bucket} 30d"
        ),
    }
}

/// Formats one entry. In a folder's list, the line ends with the key. In a file's history, it ends
/// with the `--to` point or the version id that selects that state.
fn entry_line(entry: &HistoryEntry, is_in_folder: bool) -> String {
    let event = &entry.event;
    let action = match event.action {
        Action::Written => "written",
        Action::Deleted => "deleted",
        Action::VersionDeleted => "version deleted",
        Action::MarkerDeleted => "marker deleted",
        Action::Changed => "tags or ACL set",
    };
    let cause = event.cause.filter(|it| *it != Cause::Request);
    let cause = cause.map(|it| format!("{it:?}").to_lowercase());
    let by = match (event.author.as_ref().map(|it| printable(&it.name)), cause) {
        (Some(author), Some(cause)) => format!("{author} ({cause})"),
        (author, cause) => author.or(cause).unwrap_or_else(|| "-".to_owned()),
    };
    let mut details = match (&entry.point, entry.is_current) {
        _ if is_in_folder => vec![printable(&entry.key)],
        (_, true) => vec!["current".to_owned()],
        (Some(point), false) => vec![format!("--to {point}")],
        (None, false) => Vec::new(),
    };
    details.extend(
        entry
            .version_id
            .iter()
            .map(|id| format!("version {}", printable(id))),
    );
    details.extend(
        (entry.omitted > 0).then(|| format!("after {}", count(entry.omitted, "unlisted change"))),
    );
    // A deleted file has no size if it can't be restored.
    let no_size = if is_in_folder { "not kept" } else { "" };
    let (at, size) = (
        time(event.time_ms),
        event.size.map_or_else(|| no_size.to_owned(), bytes),
    );
    let line = format!(
        "{at}  {action:15}  {by:20}  {size:>8}  {}",
        details.join(", ")
    );
    format!("{}\n", if is_in_folder { &line } else { line.trim_end() })
}
