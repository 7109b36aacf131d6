//! `holdfast admin`: asks a running Holdfast over its admin API, and shows the answer as a table
//! for people or, with `--json`, as it came.

mod apply;
mod bandwidth;
mod certs;
mod client;
mod clock;
mod metadata;
mod nodes;
mod policies;
mod quota;
mod rate_limit;
mod read_mode;
mod recover;
mod regions;
mod relocate;
mod show;
mod upkeep;
mod verify;
mod webhook;

use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_admin::buckets::BucketsView;
use holdfast_admin::keys::{CreateKey, NewKeyView};
use holdfast_admin::probes::ReadyView;
use holdfast_admin::route::DeletedView;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::apply::ApplyArgs;
pub(crate) use self::certs::CertsArgs;
use self::client::{Answer, Client};
pub(crate) use self::clock::ClockArgs;
pub(crate) use self::metadata::MetadataCommand;
pub(crate) use self::nodes::NodeCommand;
pub(crate) use self::policies::{BucketCommand, PolicyCommand};
pub(crate) use self::rate_limit::KeyRateArgs;
pub(crate) use self::regions::{RegionCommand, ReplicationCommand};
pub(crate) use self::upkeep::{DriveCommand, RepairCommand, WorkerCommand};
pub(crate) use self::verify::AdminVerifyArgs;
pub(crate) use self::webhook::WebhookCommand;
use crate::block_on;
use crate::cli::{
    AdminArgs, AdminCommand, ConnectionArgs, KeyCommand, KeyCreateArgs, MasterKeyCommand,
    MasterKeyRetireArgs, ReadyArgs,
};
use crate::sign;
use crate::start::{ACCESS_KEY, SECRET_KEY, read_root_key, root_key_file};

/// Runs one command; fails if it was not done.
pub(crate) fn run(args: AdminArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("can't start the runtime")?;
    block_on(&runtime, command(args))
}

async fn command(mut args: AdminArgs) -> anyhow::Result<()> {
    let json = args.connection.json;
    if let AdminCommand::Certs(certs_args) = &args.command {
        return out(&certs::run(certs_args, json)?);
    }
    if let AdminCommand::Metadata(command) = args.command {
        match metadata::offline(command, &args.connection.data, json).await? {
            None => return Ok(()),
            Some(online) => args.command = AdminCommand::Metadata(online),
        }
    }
    if let AdminCommand::Ready(ready_args) = &args.command {
        return ready(&args.connection, ready_args).await;
    }
    let admin = Admin {
        client: Client::new(&args.connection, Some(credentials(&args.connection)?))?,
        json,
    };
    match args.command {
        AdminCommand::Ready(_) | AdminCommand::Certs(_) => Ok(()),
        AdminCommand::Apply(args) => admin.apply(&args).await,
        AdminCommand::Webhook(command) => admin.webhook(command).await,
        AdminCommand::Verify(args) => admin.verify(&args).await,
        AdminCommand::Metadata(command) => admin.metadata(command).await,
        AdminCommand::Status => admin.show("/admin/v1/status", show::status).await,
        AdminCommand::Clock(args) => admin.clock(&args).await,
        AdminCommand::Node(command) => admin.node(command).await,
        AdminCommand::Region(command) => admin.region(command).await,
        AdminCommand::Replication(command) => admin.replication(command).await,
        AdminCommand::Drive(command) => admin.drive(command).await,
        AdminCommand::Worker(command) => admin.worker(command).await,
        AdminCommand::Repair(command) => admin.repair(command).await,
        AdminCommand::Bucket(command) => admin.bucket(command).await,
        AdminCommand::Policy(command) => admin.policy(command).await,
        AdminCommand::MasterKey(MasterKeyCommand::List) => {
            admin.show("/admin/v1/master-keys", show::master_keys).await
        }
        AdminCommand::MasterKey(MasterKeyCommand::Rotate) => admin.rotate_master_key().await,
        AdminCommand::MasterKey(MasterKeyCommand::Retire(key)) => {
            admin.retire_master_key(&key).await
        }
        AdminCommand::Key(KeyCommand::List) => admin.show("/admin/v1/keys", show::keys).await,
        AdminCommand::Key(KeyCommand::Create(key)) => admin.create_key(key).await,
        AdminCommand::Key(KeyCommand::RateLimit(args)) => admin.limit_key(args).await,
        AdminCommand::Key(KeyCommand::Delete(key)) => admin.delete_key(&key.access_key).await,
    }
}

struct Admin {
    client: Client,
    json: bool,
}

impl Admin {
    async fn show<V>(&self, path: &str, table: impl FnOnce(&V) -> String) -> anyhow::Result<()>
    where
        V: DeserializeOwned,
    {
        let answer = self
            .client
            .send(Method::GET, path, Vec::new())
            .await?
            .good()?;
        self.print(&answer, table)
    }

    fn print<V>(&self, answer: &Answer, table: impl FnOnce(&V) -> String) -> anyhow::Result<()>
    where
        V: DeserializeOwned,
    {
        if self.json {
            out(&answer.text())?;
        } else {
            out(&table(&answer.json()?))?;
        }
        Ok(())
    }

    /// All pages, as one list.
    async fn all_buckets(&self) -> anyhow::Result<BucketsView> {
        let mut all = BucketsView {
            buckets: Vec::new(),
            next: None,
        };
        loop {
            let path = match &all.next {
                None => "/admin/v1/buckets".to_owned(),
                Some(after) => format!("/admin/v1/buckets?after={after}"),
            };
            let answer = self
                .client
                .send(Method::GET, &path, Vec::new())
                .await?
                .good()?;
            let page: BucketsView = answer.json()?;
            all.buckets.extend(page.buckets);
            all.next = page.next;
            if all.next.is_none() {
                return Ok(all);
            }
        }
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

    async fn create_key(&self, args: KeyCreateArgs) -> anyhow::Result<()> {
        let secret_key = match (&args.secret_key, &args.secret_key_file) {
            (Some(secret), _) => Some(secret.clone()),
            (None, Some(file)) => Some(first_line(file)?),
            (None, None) => None,
        };
        if args.access_key.is_some() && secret_key.is_none() {
            bail!("an imported key needs its secret: --secret-key-file or --secret-key");
        }
        let is_known = args.secret_key_file.is_some();
        let body = CreateKey {
            access_key: args.access_key,
            secret_key,
            description: args.description,
            s3_only: args.s3_only,
            read_only: args.read_only,
            buckets: args.bucket,
        };
        let body = serde_json::to_vec(&body)?;
        let answer = self
            .client
            .send(Method::POST, "/admin/v1/keys", body)
            .await?
            .good()?;
        if is_known {
            return self.print(&answer, |made: &NewKeyView| {
                format!("access key  {}, with the secret given\n", made.access_key)
            });
        }
        self.print(&answer, show::new_key)
    }

    async fn rotate_master_key(&self) -> anyhow::Result<()> {
        let answer = self
            .client
            .send(Method::POST, "/admin/v1/master-keys", Vec::new())
            .await?
            .good()?;
        self.print(&answer, show::new_master_key)
    }

    async fn retire_master_key(&self, key: &MasterKeyRetireArgs) -> anyhow::Result<()> {
        let query = if key.lost { "?lost=accept" } else { "" };
        let path = format!("/admin/v1/master-keys/{}{query}", sign::encode(&key.id));
        let answer = self
            .client
            .send(Method::DELETE, &path, Vec::new())
            .await?
            .good()?;
        self.print(&answer, |retired: &DeletedView| {
            format!("retired master key {}\n", retired.deleted)
        })
    }

    async fn delete_key(&self, access_key: &str) -> anyhow::Result<()> {
        let path = format!("/admin/v1/keys/{}", sign::encode(access_key));
        let answer = self
            .client
            .send(Method::DELETE, &path, Vec::new())
            .await?
            .good()?;
        self.print(&answer, |deleted: &DeletedView| {
            format!("removed access key {}\n", deleted.deleted)
        })
    }
}

/// Asks without a key first: that is enough, but for the reasons where the server is on another
/// machine.
async fn ready(connection: &ConnectionArgs, args: &ReadyArgs) -> anyhow::Result<()> {
    let path = if args.writes {
        "/readyz?writes"
    } else {
        "/readyz"
    };
    let open = Client::new(connection, None)?;
    let mut answer = open.send(Method::GET, path, Vec::new()).await?;
    let says_why = |answer: &Answer| {
        let view = answer.json::<ReadyView>();
        view.is_ok_and(|it| it.readiness.writes || !it.readiness.reasons.is_empty())
    };
    if answer.is_forbidden() || !says_why(&answer) {
        match credentials(connection) {
            Ok(key) => {
                let signed = Client::new(connection, Some(key))?;
                let with_reasons = signed.send(Method::GET, path, Vec::new()).await?;
                // A key that may not ask takes nothing from what everybody is told.
                if answer.is_forbidden() || !with_reasons.is_forbidden() {
                    answer = with_reasons;
                }
            }
            Err(error) if answer.is_forbidden() => return Err(error),
            Err(_) => {}
        }
    }
    if answer.is_forbidden() {
        return answer.good().map(drop);
    }
    let view: ReadyView = answer.json()?;
    if connection.json {
        out(&answer.text())?;
    } else {
        out(&show::ready(&view))?;
    }
    if view.ready {
        Ok(())
    } else {
        bail!("not ready")
    }
}

/// The key to sign with: the environment's, else that of the data folder.
fn credentials(connection: &ConnectionArgs) -> anyhow::Result<sign::Key> {
    let variable = |name| {
        std::env::var(name)
            .ok()
            .filter(|value: &String| !value.is_empty())
    };
    match (variable(ACCESS_KEY), variable(SECRET_KEY)) {
        (Some(access_key), Some(secret_key)) => Ok(sign::Key {
            access_key,
            secret_key,
        }),
        (None, None) => key_from_data(&connection.data),
        _ => bail!("set both {ACCESS_KEY} and {SECRET_KEY}, or none"),
    }
}

pub(crate) fn key_from_data(data: &Path) -> anyhow::Result<sign::Key> {
    let file = root_key_file(data);
    match read_root_key(&file)? {
        Some(pair) => Ok(sign::Key {
            access_key: pair.access_key,
            secret_key: pair.secret_key,
        }),
        None => bail!(
            "no key to sign with: set {ACCESS_KEY} and {SECRET_KEY}, or give the --data folder of \
             the server ({} is not there)",
            file.display()
        ),
    }
}

/// Writes to standard output. Whoever reads it may have read enough: that is no failure.
pub(crate) fn out(text: &str) -> anyhow::Result<()> {
    let mut output = std::io::stdout().lock();
    match output
        .write_all(text.as_bytes())
        .and_then(|()| output.flush())
    {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(error).context("can't write to standard output")
        }
        _ => Ok(()),
    }
}

pub(crate) fn first_line(file: &Path) -> anyhow::Result<String> {
    let text = if file == Path::new("-") {
        let mut text = String::new();
        std::io::stdin().take(4096).read_to_string(&mut text)?;
        text
    } else {
        std::fs::read_to_string(file).with_context(|| format!("can't read {}", file.display()))?
    };
    Ok(text.lines().next().unwrap_or_default().to_owned())
}
