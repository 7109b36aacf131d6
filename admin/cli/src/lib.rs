//! The commands of `holdfast admin` that call a running store, and print its response as a table or as JSON.
//!
//! A new command is a variant in `command.rs` and a method of [`Admin`] in the file of its topic. This crate imports no
//! server crate. Commands that open a store's files are in the binary, which also uses the parsers and progress bars here.

#![allow(missing_docs, reason = "clap turns doc comments into help text")]

pub mod apply;
mod buckets;
mod cache;
pub mod client;
pub mod command;
pub mod https;
mod iam;
mod import;
mod link;
pub mod maintenance;
pub mod mc;
pub mod regions;
mod share;
mod snapshots;
mod status;
mod storage;
pub mod text;
mod trace;
mod usage;
mod webhook;

use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use anyhow::Context;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::BucketsView;
use holdfast_admin_api::endpoint::route::{DeletedView, DoneView};
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::iam::keys::{CreateKey, NewKeyView};
use holdfast_runtime::{decode_text, read_text};
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::client::{ApiResponse, Client, Connection};
use self::command::KeyCreateArgs;
pub use self::share::ShareArgs;
pub use self::snapshots::files::FilesArgs;

/// A client that signs its requests to one server, and the chosen output format.
pub struct Admin {
    client: Client,
    json: bool,
}

impl Admin {
    pub fn new(connection: &dyn Connection) -> anyhow::Result<Self> {
        Ok(Self {
            client: Client::new(connection, Some(connection.credentials()?))?,
            json: connection.wants_json(),
        })
    }

    /// Sends a request and prints the response: as JSON, or as `table` formats it.
    async fn show<V: DeserializeOwned>(
        &self,
        request: impl Into<ApiRequest<V>>,
        table: impl FnOnce(&V) -> String,
    ) -> anyhow::Result<()> {
        self.print(&self.client.call(request).await?, table)
    }

    /// Sends a request and parses the response.
    async fn fetch<V: DeserializeOwned>(
        &self,
        request: impl Into<ApiRequest<V>>,
    ) -> anyhow::Result<V> {
        self.client.call(request).await?.json()
    }

    /// Like [`Self::fetch`], but returns `None` if the access key may not send the request.
    async fn fetch_if_allowed<V: DeserializeOwned>(
        &self,
        request: impl Into<ApiRequest<V>>,
    ) -> anyhow::Result<Option<V>> {
        let response = self.client.send(request).await?;
        if response.is_forbidden() {
            return Ok(None);
        }
        response.error_for_status()?.json().map(Some)
    }

    fn print<V>(
        &self,
        response: &ApiResponse<V>,
        table: impl FnOnce(&V) -> String,
    ) -> anyhow::Result<()>
    where
        V: DeserializeOwned,
    {
        if self.json {
            out(&response.text())?;
        } else {
            out(&table(&response.json()?))?;
        }
        Ok(())
    }

    /// Fetches the items of all pages. `request` builds the request for a cursor, and `split`
    /// returns a page's items and the next cursor.
    async fn all_pages<V: DeserializeOwned, T, C>(
        &self,
        request: impl Fn(Option<C>) -> ApiRequest<V>,
        split: impl Fn(V) -> (Vec<T>, Option<C>),
    ) -> anyhow::Result<Vec<T>> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let (items, next) = split(self.fetch::<V>(request(after)).await?);
            all.extend(items);
            if next.is_none() {
                return Ok(all);
            }
            after = next;
        }
    }

    /// Fetches all pages of buckets as one list.
    async fn all_buckets(&self) -> anyhow::Result<BucketsView> {
        let list = |after| api::ListBuckets::new().after(after).request();
        let buckets = self.all_pages(list, |it| (it.buckets, it.next)).await?;
        Ok(BucketsView {
            buckets,
            next: None,
        })
    }

    fn print_value<V: Serialize>(
        &self,
        value: &V,
        table: impl FnOnce(&V) -> String,
    ) -> anyhow::Result<()> {
        if self.json {
            out(&format!("{}\n", serde_json::to_string(value)?))?;
        } else {
            out(&table(value))?;
        }
        Ok(())
    }

    /// Prints the result of a command that took several requests, in the form of a server's response.
    fn print_done(&self, message: String) -> anyhow::Result<()> {
        let view = DoneView {
            done: message,
            warnings: Vec::new(),
        };
        self.print_value(&view, done)
    }

    async fn create_key(&self, args: KeyCreateArgs) -> anyhow::Result<()> {
        let is_secret_from_file = args.pair.secret_key_file.is_some();
        let rights = match args.s3_only || args.read_only || !args.bucket.is_empty() {
            true => "limited only by the options that you gave",
            false => "with all rights to the whole store",
        };
        let (access_key, secret_key) = args.pair.read()?.unzip();
        let body = CreateKey {
            access_key,
            secret_key,
            description: args.description,
            s3_only: args.s3_only,
            read_only: args.read_only,
            buckets: args.bucket,
        };
        let response = self.client.call(api::CreateKey.with(&body)).await?;
        // The note goes to standard error, because scripts parse standard output.
        eprintln!(
            "note: this is a root key, {rights}.\n\
             For a person or an application, use `holdfast admin iam key create --user NAME`."
        );
        if is_secret_from_file {
            return self.print(&response, |created: &NewKeyView| {
                format!(
                    "access key  {}, imported with the given secret\n",
                    created.access_key
                )
            });
        }
        self.print(&response, text::show::new_key)
    }

    async fn retire_master_key(&self, id: &str, lost: bool) -> anyhow::Result<()> {
        let retire = api::RetireMasterKey::new(id).lost(lost.then_some("accept"));
        let describe = |it: &DeletedView| format!("retired master key {}\n", it.deleted);
        self.show(retire, describe).await
    }

    async fn delete_key(&self, access_key: &str) -> anyhow::Result<()> {
        let describe = |it: &DeletedView| format!("removed access key {}\n", it.deleted);
        self.show(api::DeleteKey::new(access_key), describe).await
    }
}

/// Formats the response to a command that has no other result.
fn done(view: &DoneView) -> String {
    format!("{}\n", view.done)
}

/// Writes to standard output. A pipe that the reader has closed is not an error.
pub fn out(text: &str) -> anyhow::Result<()> {
    out_while_read(text).map(drop)
}

/// Like [`out`], and returns false once the reader has closed the pipe.
fn out_while_read(text: &str) -> anyhow::Result<bool> {
    let mut output = std::io::stdout().lock();
    match output
        .write_all(text.as_bytes())
        .and_then(|()| output.flush())
    {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(error).context("can't write to standard output"),
    }
}

pub fn first_line(file: &Path) -> anyhow::Result<String> {
    let text = if file == Path::new("-") {
        let mut bytes = Vec::new();
        std::io::stdin().take(4096).read_to_end(&mut bytes)?;
        decode_text(&bytes).context("can't read standard input")?
    } else {
        read_text(file).with_context(|| format!("can't read {}", file.display()))?
    };
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
