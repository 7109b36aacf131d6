//! `holdfast cluster init`: plans a cluster and writes a folder for each of its machines.
//!
//! The command contacts no machine: [`apply`] installs the folders, and [`recover`] rebuilds a lost
//! output folder. The output folder is the only state:
//!
//! ```text
//! plan.toml        machines, drives and layout; later runs add to it
//! environment      root key, master key and database URL; only the URL changes
//! certs/           the authority of Holdfast's own processes
//! database/        the certificates and passwords of PostgreSQL, Patroni and etcd
//! https.pem        the certificate and key of --https
//! https-*.pem      otherwise, the authority of the HTTPS certificates
//! history          a digest of each state of the files above
//! unapplied        exists from a change of nodes, drives or layout until `cluster apply` has applied it
//! root-key.env     the root key for S3 clients
//! machines/NAME/   everything one machine needs; rewritten by every run
//! ```

/// Like `println!`, but a closed pipe does not interrupt the work.
macro_rules! say {
    ($($text:tt)*) => {
        crate::cluster::announce(&format!($($text)*))
    };
}

mod alerts;
pub(super) mod apply;
mod database;
mod edge;
mod failover;
mod folder;
mod layout;
mod machine;
mod peers;
mod plan;
mod plan_copy;
pub(super) mod recover;
mod regions;
mod report;
mod secrets;
mod servers;
mod sites;
mod ssh;
#[cfg(test)]
mod tests;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_types::{FailureDomain, Region};

use self::database::replacement::Replacement;
use self::machine::MachineArg;
use self::plan::Plan;
use self::regions::LayoutArg;
use self::secrets::Secrets;
use crate::admin::certs::folder::{PRIVATE, write_if_changed};
use crate::cli::folder as folder_value;

#[derive(Debug, Default, Args)]
pub(crate) struct InitArgs {
    /// A machine, as NAME=IP. Append `,region=NAME` for its site, `,zone=ZONE` for its rack or room, and
    /// `,drive=FOLDER` for each drive if its drives differ from --drive. `,witness` makes it a third site
    /// that runs only the database. `,database` and `,no-database` choose the database servers.
    #[arg(value_name = "NAME=IP")]
    machines: Vec<MachineArg>,
    /// A folder where each named machine has a disk mounted. Repeat it for every drive.
    #[arg(long = "drive", value_name = "FOLDER", value_parser = machine::drive_folder)]
    drives: Vec<String>,
    /// Use this layout (K+M or copies:N) instead of the proposed one, in one region or in all.
    #[arg(long, value_name = "[REGION=]LAYOUT")]
    layout: Vec<LayoutArg>,
    /// Acknowledge a write only when it survives the loss of one `node` or one `zone` [default: node].
    #[arg(long, value_name = "DOMAIN", value_parser = layout::protected_domain)]
    protect: Option<FailureDomain>,
    /// The preferred region for the database's leader, where writes are fastest [default: the first].
    #[arg(long, value_name = "REGION", value_parser = machine::region_name)]
    leader: Option<Region>,
    /// Use an existing, empty PostgreSQL database instead of installing one:
    /// postgres://USER:PASSWORD@HOST/DATABASE.
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// The first region, and that of machines that name none. It can't be changed later [default: us-east-1].
    #[arg(long, value_name = "NAME", value_parser = machine::region_name)]
    region: Option<Region>,
    #[command(flatten)]
    edge: edge::EdgeArgs,
    /// Post each finding to this webhook, such as a chat channel's. `none` removes it.
    #[arg(long, value_name = "URL")]
    alert_webhook: Option<String>,
    /// For trials: allow drives that share a disk or are on the system disk.
    #[arg(long)]
    shared_disk: bool,
    /// Take a machine out of the plan, after `holdfast admin node remove`.
    #[arg(long, value_name = "NAME")]
    remove: Vec<String>,
    /// Free the name and address of a removed database server that was never installed or has left the database.
    #[arg(long, value_name = "NAME")]
    forget: Vec<String>,
    /// The folder to write. If it has a cluster already, the machines are added to that cluster.
    #[arg(long, value_name = "DIR", default_value = "holdfast-cluster", value_parser = folder_value())]
    out: PathBuf,
    /// Show the proposal and write nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &InitArgs) -> anyhow::Result<()> {
    let (_, text) = plan_and_write(args)?;
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

/// Returns the plan, and the text for the user. All input is validated before the first file is written.
fn plan_and_write(args: &InitArgs) -> anyhow::Result<(Plan, String)> {
    let saved = Plan::read(&args.out)?;
    let mut plan = Plan::new(saved.clone(), args)?;
    plan.edge = edge::Edge::new(saved.as_ref(), &plan, &args.edge, &args.out)?;
    let url = args
        .database
        .as_deref()
        .map(secrets::database_url)
        .transpose()?;
    let alert_line = args
        .alert_webhook
        .as_deref()
        .map(alerts::line)
        .transpose()?;
    let mut text = report::proposal(&plan, saved.as_ref());
    text.push_str(edge::warning(&plan, saved.as_ref()));
    if args.dry_run {
        text.push_str("\nNothing was written (--dry-run).\n");
        return Ok((plan, text));
    }
    if saved.is_some() {
        Replacement::read(&args.out)?.write_files(&args.out)?;
    }
    match &saved {
        None => Secrets::create(&args.out, &plan, url.as_deref())?,
        Some(saved) => Secrets::read(&args.out, saved, url.as_deref())?.update_for_servers(
            &args.out,
            &plan,
            &args.forget,
        )?,
    }
    let mut secrets = Secrets::read(&args.out, &plan, url.as_deref())?;
    if let Some(line) = &alert_line {
        alerts::write(&args.out, line, &mut secrets)?;
    }
    edge::write(&args.out, &plan)?;
    text.push_str(&peers::revoke_removed(&secrets.certs, &args.remove)?);
    if saved.as_ref().map(folder::cluster_digest) != Some(folder::cluster_digest(&plan)) {
        write_if_changed(&args.out.join(UNAPPLIED_MARKER), UNAPPLIED_TEXT, PRIVATE)?;
    }
    plan.write(&args.out)?;
    let changed = folder::write_all(&args.out, &plan, &secrets)?;
    text.push_str(&report::next_steps(
        &args.out,
        &plan,
        saved.as_ref(),
        &changed,
    ));
    text.push_str(&edge::next_steps(&args.out, &plan));
    Ok((plan, text))
}

/// Writes the machines' folders from the saved plan, with this release's templates.
fn rewrite(out: &Path) -> anyhow::Result<Plan> {
    let args = InitArgs {
        out: out.to_owned(),
        ..InitArgs::default()
    };
    Ok(plan_and_write(&args)?.0)
}

const UNAPPLIED_MARKER: &str = "unapplied";
const UNAPPLIED_TEXT: &str = "The next `holdfast cluster apply` also applies the cluster file.\n";
