//! `holdfast mc`: the commands of MinIO's client that set-up scripts use, with the same arguments.
//! In the container image the command is `mc`.

mod aliases;
mod anonymous;
mod objects;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use clap::{Args, Subcommand};
use holdfast_runtime::read_text;
use holdfast_s3_client::xml;
use http::Method;
use serde_json::Value;

use self::aliases::{Aliases, Target};
pub use self::anonymous::bucket_policy;
use crate::out;

#[derive(Debug, Args)]
#[command(version)]
pub struct McArgs {
    #[command(subcommand)]
    command: McCommand,
    /// The folder with the aliases. MC_CONFIG_DIR also sets it [default: ~/.mc].
    #[arg(long, short = 'C', global = true, value_name = "DIR")]
    config_dir: Option<PathBuf>,
    /// Without effect. Certificates are always checked, against SSL_CERT_FILE if that is set.
    #[arg(long, short, aliases = ["no-color", "insecure", "debug", "disable-pager"], global = true, hide = true, overrides_with = "quiet")]
    quiet: bool,
}

#[derive(Debug, Subcommand)]
enum McCommand {
    /// Manage the names of servers. MC_HOST_NAME=http://KEY:SECRET@HOST:PORT also defines one.
    #[command(subcommand)]
    Alias(AliasCommand),
    /// The older name of `alias`.
    #[command(subcommand, hide = true)]
    Config(ConfigCommand),
    /// Create buckets.
    Mb {
        /// ALIAS/BUCKET.
        #[arg(required = true)]
        targets: Vec<String>,
        /// Succeed if a bucket exists.
        #[arg(long, short = 'p')]
        ignore_existing: bool,
        /// Turn object lock on.
        #[arg(long, short = 'l')]
        with_lock: bool,
        /// Turn versioning on.
        #[arg(long)]
        with_versioning: bool,
        /// Without effect: a store has one region.
        #[arg(long)]
        region: Option<String>,
    },
    /// Copy files and objects of up to 5 GiB each.
    Cp {
        /// The sources, then the target. Each is a path or ALIAS/BUCKET/KEY.
        #[arg(required = true, num_args = 2..)]
        paths: Vec<String>,
        /// Copy folders. With a final slash, only their content.
        #[arg(long, short)]
        recursive: bool,
    },
    /// List buckets or objects.
    Ls {
        /// ALIAS or ALIAS/BUCKET/PREFIX.
        #[arg(required = true)]
        targets: Vec<String>,
        /// Include the objects in folders.
        #[arg(long, short)]
        recursive: bool,
    },
    /// Delete objects.
    Rm {
        /// ALIAS/BUCKET/KEY.
        #[arg(required = true)]
        targets: Vec<String>,
        /// Delete all objects in these folders.
        #[arg(long, short, requires = "force")]
        recursive: bool,
        /// Confirms --recursive.
        #[arg(long)]
        force: bool,
    },
    /// Show or set what everyone may do in a bucket.
    #[command(alias = "policy")]
    Anonymous {
        /// `get TARGET`, `set none|download|upload|public TARGET`, or `set-json FILE TARGET`. TARGET is ALIAS/BUCKET/PREFIX.
        #[arg(required = true)]
        words: Vec<String>,
    },
    /// Show or set a bucket's versioning. Without arguments, print the program's version.
    Version {
        /// The action.
        #[arg(value_parser = ["enable", "suspend", "info"], requires = "target")]
        action: Option<String>,
        /// ALIAS/BUCKET.
        target: Option<String>,
    },
    /// Wait until a server answers.
    Ready {
        /// ALIAS.
        target: String,
    },
    #[command(external_subcommand)]
    Other(Vec<String>),
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// The older name of `alias`.
    #[command(subcommand)]
    Host(AliasCommand),
}

#[derive(Debug, Subcommand)]
enum AliasCommand {
    /// Name a server, after a test request.
    #[command(alias = "add")]
    Set {
        /// The name.
        alias: String,
        /// Such as http://localhost:9000.
        url: String,
        /// The access key.
        access_key: String,
        /// Its secret.
        #[arg(allow_hyphen_values = true)]
        secret_key: String,
        /// Without effect.
        #[arg(long, aliases = ["path", "lookup"], hide = true)]
        api: Vec<String>,
    },
    /// List the names.
    #[command(alias = "ls")]
    List,
    /// Remove a name.
    #[command(alias = "rm")]
    Remove {
        /// The name.
        alias: String,
    },
}

impl McArgs {
    pub async fn run(self) -> anyhow::Result<()> {
        let mut aliases = Aliases::read(self.config_dir)?;
        match self.command {
            McCommand::Alias(command) | McCommand::Config(ConfigCommand::Host(command)) => {
                match command {
                    AliasCommand::Set {
                        alias,
                        url,
                        access_key,
                        secret_key,
                        ..
                    } => aliases.set(&alias, &url, access_key, secret_key).await,
                    AliasCommand::List => out(&aliases.text()),
                    AliasCommand::Remove { alias } => aliases.remove(&alias),
                }
            }
            McCommand::Mb {
                targets,
                ignore_existing,
                with_lock,
                with_versioning,
                ..
            } => {
                for text in targets {
                    let target = aliases.bucket(&text)?;
                    let lock = with_lock.then(|| {
                        (
                            "x-amz-bucket-object-lock-enabled".to_owned(),
                            "true".to_owned(),
                        )
                    });
                    // Check first, because in us-east-1 the owner can create an existing bucket
                    // again without an error.
                    let exists = target.request(Method::HEAD, "").send().await.is_ok();
                    ensure!(
                        !exists || ignore_existing || !target.key.is_empty(),
                        "bucket {text} exists already: add --ignore-existing"
                    );
                    if !exists {
                        target
                            .request(Method::PUT, "")
                            .headers(lock)
                            .send()
                            .await
                            .with_context(|| format!("can't create {text}"))?;
                    }
                    if with_versioning {
                        set_versioning(&target, "Enabled").await?;
                    }
                    if !target.key.is_empty() {
                        target.request(Method::PUT, &target.folder()).send().await?;
                    }
                    out(&format!("Bucket created successfully `{text}`.\n"))?;
                }
                Ok(())
            }
            McCommand::Cp { paths, recursive } => objects::copy(&aliases, &paths, recursive).await,
            McCommand::Ls { targets, recursive } => {
                objects::list(&aliases, &targets, recursive).await
            }
            McCommand::Rm {
                targets, recursive, ..
            } => objects::remove(&aliases, &targets, recursive).await,
            McCommand::Anonymous { words } => anonymous(&aliases, &words).await,
            McCommand::Version { action, target } => match action.zip(target) {
                Some((action, text)) => versioning(&aliases.bucket(&text)?, &action, &text).await,
                None => out(&format!("mc of Holdfast {}\n", env!("CARGO_PKG_VERSION"))),
            },
            McCommand::Ready { target } => {
                let client = aliases.server(&target)?.client;
                while let Err(error) = client
                    .buckets()
                    .await
                    .map(drop)
                    .or_else(|it| if it.is_transient() { Err(it) } else { Ok(()) })
                {
                    eprintln!("{target} is not ready: {error}");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
                out(&format!("The cluster '{target}' is ready\n"))
            }
            McCommand::Other(words) => bail!(
                "this mc has only alias, anonymous, cp, ls, mb, ready, rm and version. For `mc {}`, use MinIO's client, the aws \
                 CLI or `holdfast admin`: see migrate.md",
                words[0]
            ),
        }
    }
}

async fn set_versioning(target: &Target, status: &str) -> anyhow::Result<()> {
    let document =
        format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
    target
        .request(Method::PUT, "")
        .query("versioning", "")
        .send_document(document.into())
        .await?;
    Ok(())
}

async fn versioning(target: &Target, action: &str, text: &str) -> anyhow::Result<()> {
    match action {
        "enable" => set_versioning(target, "Enabled").await?,
        "suspend" => set_versioning(target, "Suspended").await?,
        _ => {}
    }
    let document = target
        .request(Method::GET, "")
        .query("versioning", "")
        .send()
        .await?
        .text()
        .await?;
    match xml::texts(&document, "VersioningConfiguration", "Status")?.first() {
        Some(status) => out(&format!("{text} versioning is {}\n", status.to_lowercase())),
        None => out(&format!("{text} is un-versioned\n")),
    }
}

async fn anonymous(aliases: &Aliases, words: &[String]) -> anyhow::Result<()> {
    let (text, words) = words.split_last().context("name a bucket")?;
    let target = aliases.bucket(text)?;
    let (name, prefix) = (&target.bucket, target.key.trim_end_matches('*'));
    let policy = |method| target.request(method, "").query("policy", "");
    let current = match policy(Method::GET).send().await {
        Err(error) if error.code() == "NoSuchBucketPolicy" => Value::Null,
        response => serde_json::from_str(&response?.text().await?)?,
    };
    let statements = match &current["Statement"] {
        Value::Array(statements) => statements.clone(),
        one => Vec::from_iter(one.is_object().then(|| one.clone())),
    };
    let (for_prefix, mut other_statements): (Vec<_>, _) = anonymous::split(statements)
        .into_iter()
        .partition(|it| anonymous::is_for(it, name, prefix));
    let (document, access) = match Vec::from_iter(words.iter().map(String::as_str))[..] {
        ["get"] | [] => {
            let allows = |action: &str| {
                Value::from(for_prefix.clone())
                    .to_string()
                    .contains(&format!("\"{action}\""))
            };
            let access = match (allows("s3:GetObject"), allows("s3:PutObject")) {
                (true, true) => "public",
                (true, false) => "download",
                (false, true) => "upload",
                (false, false) if other_statements.is_empty() => "private",
                (false, false) => "custom",
            };
            return out(&format!("Access permission for `{text}` is `{access}`\n"));
        }
        ["set-json", file] => {
            let text = read_text(file).with_context(|| format!("can't read {file}"))?;
            (Some(text), "custom")
        }
        ["set", access] | [access] => {
            let new = anonymous::statements(name, prefix, access)?;
            // Making the whole bucket private also removes public access to its prefixes.
            let is_public = |it: &Value| {
                it["Effect"] == "Allow" && it["Principal"].to_string().contains("\"*\"")
            };
            other_statements.retain(|it| !(new.is_empty() && prefix.is_empty() && is_public(it)));
            other_statements.extend(new);
            (
                (!other_statements.is_empty()).then(|| anonymous::document(&other_statements)),
                access,
            )
        }
        _ => bail!("write `get TARGET`, `set ACCESS TARGET` or `set-json FILE TARGET`"),
    };
    match document {
        Some(document) => {
            policy(Method::PUT)
                .send_document(Bytes::from(document))
                .await?
        }
        None => policy(Method::DELETE).send().await?,
    };
    out(&format!(
        "Access permission for `{text}` is set to `{access}`\n"
    ))
}
