//! `holdfast share`: creates, lists and revokes share links. The command is an S3 client, so it
//! works for a member of any account.

use anyhow::Context as _;
use clap::{Args, Subcommand};
use holdfast_admin_api::units::{bytes, count};
use holdfast_model::share::{SHARE_SEGMENT, ShareKind, ShareLink, SharePage};
use holdfast_s3_client::{Client, Request};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::out;
use crate::regions::pin::{ClientArgs, Location, connect, endpoint_url, parse_location};
use crate::snapshots::text::{printable, time};
use crate::text::show::headed;
use crate::text::units;

/// The arguments of `holdfast share`.
#[derive(Debug, Args)]
pub struct ShareArgs {
    #[command(subcommand)]
    command: ShareCommand,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Debug, Subcommand)]
enum ShareCommand {
    /// Print a new link with which anyone can browse and download a folder, or send files into it.
    Create {
        /// The folder with its final slash, such as s3://films/trailer/.
        #[arg(value_name = "S3-URL", value_parser = parse_location)]
        place: Location,
        /// How long the link lasts, up to 90d. It ends earlier if your key does.
        #[arg(long = "for", value_name = "DURATION", default_value = "7d", value_parser = units::seconds)]
        seconds: u64,
        /// Make an upload link that takes this much in total, such as 50GiB. It can't read or list.
        #[arg(long, value_name = "SIZE", value_parser = units::size)]
        upload: Option<u64>,
    },
    /// List your links, including those from the console.
    List,
    /// End a link at once.
    Revoke {
        /// The link's id, from `share list`.
        id: String,
    },
}

impl ShareArgs {
    /// Runs the command.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn run(self) -> anyhow::Result<()> {
        let (endpoint, is_json) = (endpoint_url(self.client.endpoint), self.client.json);
        let client = connect(Some(endpoint.clone()))?;
        let text = match self.command {
            ShareCommand::Create {
                place,
                seconds,
                upload,
            } => {
                let request = client
                    .request(Method::POST, SHARE_SEGMENT, "")
                    .query("bucket", &place.bucket)
                    .query("folder", &place.prefix)
                    .query("seconds", &seconds.to_string())
                    .optional_query("upload-bytes", upload.map(|it| it.to_string()).as_deref());
                let created: anyhow::Result<ShareLink> = fetch(request).await;
                let mut link = created.with_context(|| format!("can't share {place}"))?;
                let mut url = link.url.take().unwrap_or_default();
                // A server without `public_url` returns only the path.
                if url.starts_with('/') {
                    url.insert_str(0, endpoint.trim_end_matches('/'));
                }
                if is_json {
                    link.url = Some(url);
                    serde_json::to_string(&link)?
                } else {
                    let (id, expiry) = (&link.id, time(link.expires_ms));
                    eprintln!("link {id} expires at {expiry}. Its address is shown only now:");
                    url
                }
            }
            ShareCommand::List => match list(&client).await? {
                links if is_json => json!({ "shares": links }).to_string(),
                links if links.is_empty() => "no links".to_owned(),
                links => table(&links),
            },
            ShareCommand::Revoke { id } => {
                let request = client.request(Method::DELETE, SHARE_SEGMENT, "");
                request.query("id", &id).send().await?;
                match is_json {
                    true => json!({ "revoked": id }).to_string(),
                    false => format!("revoked link {id}"),
                }
            }
        };
        out(&format!("{text}\n"))
    }
}

async fn fetch<T: DeserializeOwned>(request: Request) -> anyhow::Result<T> {
    serde_json::from_str(&request.send().await?.text().await?)
        .context("unexpected response: is the endpoint Holdfast's S3 address?")
}

async fn list(client: &Client) -> anyhow::Result<Vec<ShareLink>> {
    let (mut links, mut after) = (Vec::new(), None::<String>);
    loop {
        let request = client.request(Method::GET, SHARE_SEGMENT, "");
        let page: SharePage = fetch(request.optional_query("after", after.as_deref())).await?;
        links.extend(page.shares);
        after = page.next;
        if after.is_none() {
            links.sort_by_key(|it| it.share.created_ms);
            return Ok(links);
        }
    }
}

fn table(links: &[ShareLink]) -> String {
    let mut table = headed(&["ID", "EXPIRES", "PLACE", "ALLOWS"]);
    for link in links {
        let share = &link.share;
        let allows = match share.kind {
            ShareKind::Object => "download".to_owned(),
            ShareKind::Folder => "browse and download".to_owned(),
            ShareKind::Upload => format!(
                "upload: {} of {} used by {}",
                bytes(share.used_bytes),
                bytes(share.max_bytes),
                count(share.files, "file")
            ),
        };
        let place = format!("s3://{}/{}", share.bucket, printable(&share.key));
        table.add_row([link.id.clone(), time(link.expires_ms), place, allows]);
    }
    table.trim_fmt()
}
