//! `holdfast admin link`: manages links, and shows the state of replication to other buckets.
//!
//! A *link* is another S3 service, registered with its address and a key. A *route* is the
//! replication of one bucket to one destination bucket.

pub(crate) mod conflicts;

use std::path::PathBuf;

use anyhow::Context;
use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::grants::{GrantChange, GrantView};
use holdfast_admin_api::links::registry::{LinkFields, LinksView};
use holdfast_admin_api::links::routes::{KeyProblem, RoutesView};
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::links::NO_KEY;
use holdfast_runtime::read_text;

use super::snapshots::text::printable;
use super::{Admin, done, first_line};
use crate::regions::bandwidth;
use crate::text::show::headed;
use crate::webhook::grant_lines;
use conflicts::{ResolveArgs, Scope};

const SECRET_VARIABLE: &str = "HOLDFAST_REMOTE_SECRET_KEY";
const TOKEN_VARIABLE: &str = "HOLDFAST_REMOTE_SESSION_TOKEN";

#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Register another S3 service, so that replication rules can name its buckets.
    Add {
        /// Its name in replication rules.
        name: String,
        /// The address of its S3 API, without a bucket.
        #[arg(long, value_name = "URL")]
        url: String,
        #[command(flatten)]
        remote: RemoteArgs,
    },
    /// Change a link's key, limits or address. Running transfers start again, unless only a temporary key is renewed.
    Update {
        /// The link.
        name: String,
        /// A new address of the same service.
        #[arg(long, value_name = "URL")]
        url: Option<String>,
        #[command(flatten)]
        remote: RemoteArgs,
    },
    /// Let an account replicate its buckets to one remote bucket of a link.
    Grant(LinkGrant),
    /// Withdraw an account's grant. Refused while a rule of the account names the remote bucket.
    Withdraw(LinkGrant),
    /// List the links and their grants.
    List,
    /// Remove a link that no bucket uses. Nothing is deleted at the service.
    Remove {
        /// The link.
        name: String,
    },
    /// Show the lag and the pending and failed keys of each bucket and destination.
    Status {
        /// Only this bucket.
        bucket: Option<String>,
    },
    /// Retry a bucket's failed keys now.
    Retry {
        /// The source bucket.
        bucket: String,
    },
    /// Compare a bucket with its destinations now: send missing objects, and record other differences as conflicts.
    Compare {
        /// The source bucket.
        bucket: String,
        /// Also send replicas, for example to a site that has lost its own writes.
        #[arg(long)]
        replicas: bool,
    },
    /// Resolve conflicts with another store: choose a side, or accept both.
    Resolve(ResolveArgs),
    /// List the conflicts with other stores, and the replicas that lost against a concurrent write.
    Conflicts {
        /// The bucket.
        bucket: String,
    },
}

#[derive(Debug, Args)]
pub struct LinkGrant {
    /// The link.
    name: String,
    /// The bucket at the link.
    remote_bucket: String,
    /// The account, by name or id.
    account: String,
}

impl LinkGrant {
    fn grants(&self) -> Vec<GrantView> {
        vec![GrantView {
            account: self.account.clone(),
            remote_bucket: Some(self.remote_bucket.clone()),
        }]
    }
}

/// How another store is reached.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub struct RemoteArgs {
    /// The access key at the other store.
    #[arg(long, value_name = "KEY")]
    remote_access_key: Option<String>,
    /// A file with its secret; `-` is standard input [default: the variable HOLDFAST_REMOTE_SECRET_KEY].
    #[arg(long, value_name = "FILE")]
    remote_secret_file: Option<PathBuf>,
    /// A file with the session token of a temporary key [default: the variable HOLDFAST_REMOTE_SESSION_TOKEN].
    #[arg(long, value_name = "FILE")]
    remote_token_file: Option<PathBuf>,
    /// Use no key, as for a public dataset.
    #[arg(long, conflicts_with_all = ["remote_access_key", "remote_secret_file", "remote_token_file"])]
    no_sign_request: bool,
    /// Whether the bucket goes into the path or the host name [default: path].
    #[arg(long, value_name = "STYLE", value_parser = ["path", "virtual"])]
    remote_addressing: Option<String>,
    /// The other store's region [default: us-east-1].
    #[arg(long, value_name = "REGION")]
    remote_region: Option<String>,
    /// A PEM file with the certificates to trust for the other store.
    #[arg(long, value_name = "FILE")]
    remote_ca_file: Option<PathBuf>,
    /// Allow an address in a private network.
    #[arg(long)]
    allow_private: bool,
    /// Allow a loopback address.
    #[arg(long)]
    allow_loopback: bool,
    /// The most bytes a second for background transfers, such as `50MiB`, or `off`.
    #[arg(long, value_name = "BYTES", value_parser = limit)]
    limit: Option<u64>,
    /// The most keys that are transferred at once [default: 16].
    #[arg(long, value_name = "N")]
    parallel: Option<usize>,
}

pub(super) fn limit(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("off") {
        Ok(0)
    } else {
        bandwidth::rate(text)
    }
}

/// Derives a link name such as `minio.example.com-9000` from a URL.
pub(super) fn link_name(url: &str) -> String {
    let host = url
        .rsplit(['/', '@'])
        .find(|it| !it.is_empty())
        .unwrap_or("source");
    host.trim()
        .replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-")
}

impl RemoteArgs {
    /// Returns whether no option was given.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the fields for a new link, which needs both an access key and a secret.
    pub(super) fn complete_fields(self, url: String) -> anyhow::Result<LinkFields> {
        let fields = self.fields(Some(url))?;
        anyhow::ensure!(
            fields.access_key.is_some() && fields.secret_key.is_some(),
            "give the other store's key with --remote-access-key, and its secret with --remote-secret-file or {SECRET_VARIABLE}. For a public bucket, use --no-sign-request"
        );
        Ok(fields)
    }

    /// Returns the fields for a link to the folders of a stopped MinIO. The KMS key may come from
    /// the environment variable `variable`.
    pub(super) fn volume_fields(
        self,
        folders: String,
        variable: &str,
    ) -> anyhow::Result<LinkFields> {
        let mut fields = self.fields(Some(folders))?;
        fields.secret_key = fields.secret_key.or_else(|| std::env::var(variable).ok());
        Ok(fields)
    }

    fn fields(self, url: Option<String>) -> anyhow::Result<LinkFields> {
        let secret = |file: Option<&PathBuf>, variable: &str| match file {
            Some(file) => first_line(file).map(Some),
            None => Ok(std::env::var(variable)
                .ok()
                .filter(|_| self.remote_access_key.is_some())),
        };
        let token = secret(self.remote_token_file.as_ref(), TOKEN_VARIABLE)?;
        let secret = secret(self.remote_secret_file.as_ref(), SECRET_VARIABLE)?;
        let read = |file: PathBuf| {
            read_text(&file).with_context(|| format!("can't read {}", file.display()))
        };
        let clean = |text: String| text.trim().to_owned();
        let no_key = self.no_sign_request.then(|| NO_KEY.to_owned());
        Ok(LinkFields {
            url,
            region: self.remote_region,
            access_key: self.remote_access_key.or_else(|| no_key.clone()),
            secret_key: secret.map(clean).or(no_key),
            session_token: token.map(clean),
            virtual_hosted: self.remote_addressing.map(|it| it == "virtual"),
            ca_pem: self.remote_ca_file.map(read).transpose()?.map(clean),
            allow_private: self.allow_private.then_some(true),
            allow_loopback: self.allow_loopback.then_some(true),
            bytes_per_second: self.limit,
            parallel: self.parallel,
        })
    }
}

impl Admin {
    pub(super) async fn link(&self, command: LinkCommand) -> anyhow::Result<()> {
        match command {
            LinkCommand::Add { name, url, remote } => {
                let request = api::AddLink::new(&name).with(&remote.complete_fields(url)?);
                self.show(request, |_| {
                    format!(
                        "added link {name}: rules name its buckets as arn:aws:s3:::{name}/BUCKET\n"
                    )
                })
                .await
            }
            LinkCommand::Update { name, url, remote } => {
                let request = api::UpdateLink::new(&name).with(&remote.fields(url)?);
                self.show(request, |_| format!("updated link {name}\n"))
                    .await
            }
            LinkCommand::Grant(args) => {
                let (add, withdraw) = (args.grants(), Vec::new());
                let request = api::ChangeLinkGrants::new(args.name);
                self.show(request.with(&GrantChange { withdraw, add }), grant_lines)
                    .await
            }
            LinkCommand::Withdraw(args) => {
                let (add, withdraw) = (Vec::new(), args.grants());
                let request = api::ChangeLinkGrants::new(args.name);
                self.show(request.with(&GrantChange { withdraw, add }), grant_lines)
                    .await
            }
            LinkCommand::List => self.show(api::ListLinks, links).await,
            LinkCommand::Remove { name } => self.show(api::RemoveLink::new(name), done).await,
            LinkCommand::Status { bucket } => {
                self.show(api::GetLinkStatus::new().bucket(bucket), routes)
                    .await
            }
            LinkCommand::Retry { bucket } => self.show(api::RetryLinks::new(bucket), done).await,
            LinkCommand::Compare { bucket, replicas } => {
                self.show(
                    api::CompareLinks::new(bucket).replicas(replicas.then_some("true")),
                    done,
                )
                .await
            }
            LinkCommand::Conflicts { bucket } => self.list_conflicts(&bucket).await,
            LinkCommand::Resolve(args) => self.resolve(args, Scope::All).await,
        }
    }
}

fn links(view: &LinksView) -> String {
    if view.links.is_empty() {
        return "there are no links\n".to_owned();
    }
    let mut table = headed(&[
        "LINK",
        "ADDRESS",
        "REGION",
        "ACCESS KEY",
        "LIMIT",
        "PARALLEL",
    ]);
    for link in &view.links {
        let limit = link
            .bytes_per_second
            .map_or("-".to_owned(), |rate| format!("{}/s", bytes(rate)));
        table.add_row([
            &link.name,
            &link.url,
            &link.region,
            &link.access_key,
            &limit,
            &link.parallel.to_string(),
        ]);
    }
    let mut text = format!("{}\n", table.trim_fmt());
    for link in &view.links {
        let line = |it: &GrantView| format!("{}: granted {it}\n", link.name);
        text.extend(link.grants.iter().map(line));
    }
    text
}

fn routes(view: &RoutesView) -> String {
    if view.routes.is_empty() {
        return "there is no replication to another bucket\n".to_owned();
    }
    let mut table = headed(&["BUCKET", "DESTINATION", "STATE", "PENDING", "FAILED", "LAG"]);
    let mut details = String::new();
    for route in &view.routes {
        let state = match (&route.error, route.is_comparing, route.pending) {
            (Some(_), ..) => "waiting",
            (_, true, _) => "comparing",
            _ if route.differences > 0 => "differs",
            (_, _, 0) => "up to date",
            (_, _, pending) if pending == route.failed => "failing",
            _ => "sending",
        };
        let (pending, failed) = (route.pending.to_string(), route.failed.to_string());
        table.add_row([
            &route.bucket,
            &route.destination,
            state,
            &pending,
            &failed,
            &duration(route.lag_seconds),
        ]);
        let subject = format!("{} to {}", route.bucket, route.destination);
        details.extend(
            route
                .error
                .iter()
                .map(|error| format!("{subject}: {error}\n")),
        );
        details += &problem_lines(&subject, &route.failures, route.failed);
        if route.differences > 0 {
            details += &format!(
                "{subject}: list the conflicts with `holdfast admin link conflicts {}`, and choose with `link resolve`\n",
                route.bucket
            );
        }
    }
    format!("{}\n{details}", table.trim_fmt())
}

/// Formats one line for each problem in `first`, and a line that counts the rest of `total`.
pub(super) fn problem_lines(subject: &str, first: &[KeyProblem], total: u64) -> String {
    let lines = first.iter().map(|it| {
        format!(
            "{subject}: {}: {}\n",
            printable(&it.key),
            printable(&it.reason)
        )
    });
    let remaining = total.saturating_sub(first.len() as u64);
    lines
        .chain(
            (remaining > 0)
                .then(|| format!("{subject}: {remaining} more are in the server's log\n")),
        )
        .collect()
}
