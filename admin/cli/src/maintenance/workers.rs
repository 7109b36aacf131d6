//! `holdfast admin worker`, `repair` and the commands that change the set of drives.
//!
//! A *worker* is a background task, such as repair. A worker's *pace* is the percentage of time for
//! which it may work. A *lease* is the right to run a background task, which one process holds at a
//! time. A *blob* is the stored bytes of one PUT or part. A blob's *spares* are the number of
//! further fragments that it can lose and still be read. *Draining* moves all fragments off a
//! drive, so that it can be removed.

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use comfy_table::{Cell, ContentArrangement};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::maintenance::workers::{
    ProgressView, RepairView, SetPace, WorkerView, WorkersView,
};
use holdfast_admin_api::storage::drives::{
    AddDrive, AddedView, DriveView, RemovedView, SetDriveClass,
};
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::status::DriveDependents;
use holdfast_types::{DriveClass, DriveId, DriveState};

use crate::text::show::{self, headed, number};
use crate::{Admin, done, out};

#[derive(Debug, Subcommand)]
pub enum WorkerCommand {
    /// List the workers with their activity, progress and last error.
    List,
    /// Throttle a worker to a share of the time, in all processes. Persists across restarts.
    Pace {
        /// The worker's name, as `worker list` shows it.
        #[arg(value_name = "NAME")]
        name: String,
        /// The share of the time that it may work: 1 to 100 percent, or `default`.
        #[arg(value_name = "SHARE", value_parser = share)]
        share: SetPace,
    },
    /// Pause a worker in all processes until it is resumed. Persists across restarts.
    Pause(WorkerArgs),
    /// Resume a paused worker.
    Resume(WorkerArgs),
    /// Start a pass of a worker now.
    Run(WorkerArgs),
}

#[derive(Debug, Args)]
pub struct WorkerArgs {
    /// The worker's name, as `worker list` shows it.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Subcommand)]
pub enum RepairCommand {
    /// Show the repair backlog by remaining redundancy, and the time left.
    Status(StatusArgs),
    /// Start a repair pass now.
    Run,
    /// Pause repair until it is resumed. Persists across restarts.
    Pause,
    /// Resume repair.
    Resume,
}

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Refresh every second until the backlog is empty.
    #[arg(long, conflicts_with = "json")]
    watch: bool,
}

#[derive(Debug, Subcommand)]
pub enum DriveCommand {
    /// List the drives, with their state and its reason.
    List,
    /// Add an empty folder as a drive, without a restart.
    Add(AddArgs),
    /// Move all data off a drive. It takes no new writes, and reads continue.
    Drain {
        /// The drive's id, a prefix of its id, or its folder.
        #[arg(value_name = "DRIVE")]
        drive: String,
        /// Stop the drain and use the drive again. Moved data is not moved back.
        #[arg(long)]
        cancel: bool,
    },
    /// Replace a drive with an empty folder. The old drive is drained, or its data is rebuilt if it
    /// can't be read.
    Replace {
        /// The drive to replace: its id, a prefix of its id, or its folder.
        #[arg(value_name = "OLD")]
        old: String,
        #[command(flatten)]
        new: AddArgs,
    },
    /// Change the class of a drive that holds no data.
    SetClass {
        /// The drive's id, a prefix of its id, or its folder.
        #[arg(value_name = "DRIVE")]
        drive: String,
        /// Its new class: 1 to 32 of a-z, 0-9 and `-`.
        #[arg(value_name = "CLASS")]
        class: DriveClass,
        /// Change it even if a policy is left with too few drives.
        #[arg(long)]
        force: bool,
    },
    /// Remove a drained drive, or a failed one with --lost.
    Remove(RemoveArgs),
}

#[derive(Debug, Args)]
pub struct AddArgs {
    /// An empty folder on the server: an absolute path, on a file system of its own.
    #[arg(value_name = "PATH")]
    path: PathBuf,
    /// Allow a file system shared with another drive or the data folder. One disk failure then
    /// loses both.
    #[arg(long)]
    shared_disk: bool,
    /// In a cluster: the storage node that has the folder.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Its class, such as `nvme` or `hdd` [default: `default`, or that of the replaced drive].
    #[arg(long, value_name = "CLASS")]
    class: Option<DriveClass>,
}

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// The drive's id, a prefix of its id, or its folder.
    #[arg(value_name = "DRIVE")]
    drive: String,
    /// The drive has failed permanently. Shows the effect on stored objects; add --yes to remove
    /// it.
    #[arg(long)]
    lost: bool,
    /// With --lost: remove the drive.
    #[arg(long, requires = "lost")]
    yes: bool,
}

fn share(text: &str) -> Result<SetPace, String> {
    let percent = match text.strip_suffix('%').unwrap_or(text).trim().parse() {
        Ok(percent @ 1..=100) => Some(percent),
        _ if text == "default" => None,
        _ => return Err("the share of time must be 1 to 100 percent, or `default`".to_owned()),
    };
    Ok(SetPace { percent })
}

impl AddArgs {
    fn body(self) -> anyhow::Result<AddDrive> {
        let folder = std::path::absolute(&self.path)?;
        let path = folder.to_str().context("the path is not UTF-8")?.to_owned();
        Ok(AddDrive {
            path,
            node: self.node,
            shared_disk: self.shared_disk,
            class: self.class,
        })
    }
}

impl Admin {
    pub(crate) async fn worker(&self, command: WorkerCommand) -> anyhow::Result<()> {
        match command {
            WorkerCommand::List => self.show(api::ListWorkers, workers).await,
            WorkerCommand::Pace { name, share } => {
                self.show(api::SetWorkerPace::new(name).with(&share), done)
                    .await
            }
            WorkerCommand::Pause(args) => self.show(api::PauseWorker::new(args.name), done).await,
            WorkerCommand::Resume(args) => self.show(api::ResumeWorker::new(args.name), done).await,
            WorkerCommand::Run(args) => self.show(api::RunWorker::new(args.name), done).await,
        }
    }

    pub(crate) async fn repair(&self, command: RepairCommand) -> anyhow::Result<()> {
        match command {
            RepairCommand::Status(args) if args.watch => self.watch_repair().await,
            RepairCommand::Status(_) => {
                self.show(api::GetRepair, repair).await?;
                if !self.json {
                    out(&self.awaited_drive().await?)?;
                }
                Ok(())
            }
            RepairCommand::Run => self.show(api::RunWorker::new("repair"), done).await,
            RepairCommand::Pause => self.show(api::PauseWorker::new("repair"), done).await,
            RepairCommand::Resume => self.show(api::ResumeWorker::new("repair"), done).await,
        }
    }

    pub(crate) async fn drive(&self, command: DriveCommand) -> anyhow::Result<()> {
        match command {
            DriveCommand::List => self.show(api::ListDrives, show::drives).await,
            DriveCommand::Add(args) => self.show(api::AddDrive.with(&args.body()?), added).await,
            DriveCommand::Drain { drive, cancel } => {
                let drive = self.resolve_drive(&drive).await?;
                let request = match cancel {
                    true => api::UndrainDrive::new(drive).request(),
                    false => api::DrainDrive::new(drive).request(),
                };
                self.show(request, done).await
            }
            DriveCommand::Replace { old, new } => {
                let old = self.resolve_drive(&old).await?;
                self.show(api::ReplaceDrive::new(old).with(&new.body()?), added)
                    .await
            }
            DriveCommand::SetClass {
                drive,
                class,
                force,
            } => {
                let request = api::SetDriveClass::new(self.resolve_drive(&drive).await?);
                self.show(request.with(&SetDriveClass { class, force }), done)
                    .await
            }
            DriveCommand::Remove(args) => self.remove_drive(args).await,
        }
    }

    /// Resolves a drive's name to its id.
    async fn resolve_drive(&self, name: &str) -> anyhow::Result<DriveId> {
        // Accept a full id without a lookup, because the drive list does not include removed
        // drives.
        if let Ok(id) = name.parse() {
            return Ok(id);
        }
        let view = self.fetch(api::ListDrives).await?;
        find_drive(&view.drives, name)?
            .id
            .parse()
            .context("the server returned an invalid drive id")
    }

    async fn remove_drive(&self, args: RemoveArgs) -> anyhow::Result<()> {
        let RemoveArgs { drive, lost, yes } = args;
        let drive = self.resolve_drive(&drive).await?;
        let lost = lost.then_some(if yes { "accept" } else { "tell" });
        let request = api::RemoveDrive::new(drive).lost(lost).request();
        let response = self.client.call(request).await?;
        self.print(&response, removed)?;
        if response.json()?.removed {
            return Ok(());
        }
        bail!("nothing was changed: add --yes to declare the drive lost")
    }

    /// Returns a line that names the offline drive that repair is waiting for, or an empty string.
    async fn awaited_drive(&self) -> anyhow::Result<String> {
        let view = self.fetch(api::ListWorkers).await?;
        let mut lost = view.workers.iter().filter(|it| it.name == "lost-drives");
        let doing = lost.next().map_or("", |worker| worker.doing.as_str());
        Ok(match doing.contains("is away") {
            true => format!("! {doing}\n"),
            false => String::new(),
        })
    }

    async fn watch_repair(&self) -> anyhow::Result<()> {
        let clear = if std::io::stdout().is_terminal() {
            "\x1b[H\x1b[2J"
        } else {
            ""
        };
        loop {
            let view = self.fetch(api::GetRepair).await?;
            out(&format!("{clear}{}", repair(&view)))?;
            if view.as_of_ms > 0 && view.by_spares.is_empty() {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Finds the drive whose folder is `name`, or else the drive whose id begins with `name`. A short
/// name such as `2` is not matched against ids, because it is more likely a misspelt folder.
fn find_drive<'a>(drives: &'a [DriveView], name: &str) -> anyhow::Result<&'a DriveView> {
    let name = name.trim_end_matches('/');
    let is_folder = |drive: &&DriveView| {
        !name.is_empty() && (drive.path == name || drive.path.ends_with(&format!("/{name}")))
    };
    let is_id = |drive: &&DriveView| {
        name.len() >= MIN_ID_PREFIX_LEN && drive.id.starts_with(&name.to_ascii_lowercase())
    };
    let mut found: Vec<&DriveView> = drives.iter().filter(is_folder).collect();
    if found.is_empty() {
        found = drives.iter().filter(is_id).collect();
    }
    match found[..] {
        [drive] => Ok(drive),
        [] => bail!("no drive matches `{name}`: see `holdfast admin drive list`"),
        _ => bail!(
            "{} drives match `{name}`: give more of the id or path",
            found.len()
        ),
    }
}

/// Minimum length of an id prefix that names a drive. Tables show that many characters.
const MIN_ID_PREFIX_LEN: usize = 8;

/// Formats the output of `admin worker list`.
fn workers(view: &WorkersView) -> String {
    // Usually this process runs all workers. Then a single line below the table says so, instead of
    // a RUN BY column.
    let is_elsewhere = |worker: &WorkerView| worker.lease.as_ref().is_some_and(|it| !it.here);
    let shows_run_by = view.workers.iter().any(is_elsewhere);
    let mut names = vec!["WORKER", "STATE", "PACE", "DONE", "ETA", "DOING"];
    if shows_run_by {
        names.insert(5, "RUN BY");
    }
    let mut table = headed(&names);
    table
        .set_content_arrangement(ContentArrangement::Dynamic)
        .set_width(80);
    for worker in &view.workers {
        let progress = worker.progress.as_ref();
        let mut row = vec![
            Cell::new(&worker.name),
            Cell::new(&worker.state),
            number(format!("{} %", worker.pace_percent)),
            number(progress.map_or_else(String::new, percent)),
            number(progress.map_or_else(String::new, eta)),
            Cell::new(doing(worker)),
        ];
        if shows_run_by {
            row.insert(5, Cell::new(run_by(worker, None)));
        }
        table.add_row(row);
    }
    let mut leased = view.workers.iter().filter(|it| it.lease.is_some());
    match leased.next().filter(|_| !shows_run_by) {
        Some(worker) => format!(
            "{}\nrun by {}\n",
            table.trim_fmt(),
            run_by(worker, Some("this process"))
        ),
        None => format!("{}\n", table.trim_fmt()),
    }
}

/// Formats which process runs the worker, and for how long. The text is empty for a worker without
/// a lease.
fn run_by(worker: &WorkerView, alias: Option<&str>) -> String {
    match &worker.lease {
        Some(lease) => {
            let now = crate::text::dates::now_ms() / 1000;
            let seconds = now.saturating_sub(lease.since_ms / 1000);
            let who = alias.unwrap_or(&lease.holder);
            format!("{who}, for {}", duration(seconds))
        }
        None => String::new(),
    }
}

fn doing(worker: &WorkerView) -> String {
    match &worker.last_error {
        Some(error) => format!("{}; failed: {error}", worker.doing),
        None => worker.doing.clone(),
    }
}

/// Formats the output of `admin repair status`.
fn repair(view: &RepairView) -> String {
    let mut text = format!(
        "repair is {}, at {} % of the time",
        view.state, view.pace_percent
    );
    if view.as_of_ms == 0 {
        text.push_str("; counting the backlog\n");
        return text;
    }
    if view.by_spares.is_empty() {
        text.push_str("; nothing to repair\n");
    } else {
        text.push_str(&format!(
            "\n{} {}, {} left, {}\n\n",
            bar(&view.progress),
            percent(&view.progress),
            bytes(view.progress.total - view.progress.done.min(view.progress.total)),
            match view.progress.eta_seconds {
                Some(seconds) => format!("done in {}", duration(seconds)),
                None => "time left unknown".to_owned(),
            }
        ));
        let mut table = headed(&["CAN LOSE", "BLOBS", "FRAGMENTS", "BYTES", "AT RISK FOR"]);
        for (spares, backlog) in &view.by_spares {
            let can_lose = match spares {
                ..0 => "unreadable now".to_owned(),
                0 => "nothing more".to_owned(),
                more => format!("{more} more"),
            };
            table.add_row([
                Cell::new(can_lose),
                number(backlog.blobs.to_string()),
                number(backlog.fragments.to_string()),
                number(bytes(backlog.bytes)),
                number(duration(backlog.oldest_seconds)),
            ]);
        }
        text.push_str(&format!("{table}\n"));
    }
    text.push_str(&format!(
        "{} fragments ({}) rebuilt and {} found intact since the start, {} attempts failed\n",
        view.repaired_fragments,
        bytes(view.repaired_bytes),
        view.found_whole,
        view.failures
    ));
    if view.blocked > 0 {
        text.push_str(&format!(
            "! {} fragments can't be repaired now: {}\n",
            view.blocked, view.last_error
        ));
    } else if !view.last_error.is_empty() {
        text.push_str(&format!("! {}\n", view.last_error));
    }
    text
}

fn added(view: &AddedView) -> String {
    let mut text = format!("{} is drive {}\n{}\n", view.path, view.drive, view.note);
    if let Some(dependents) = &view.stake {
        text.push_str(&describe_dependents(dependents));
    }
    text
}

fn removed(view: &RemovedView) -> String {
    let mut text = match view.removed {
        true => format!("drive {} is removed\n", view.drive),
        false => format!("if drive {} is declared lost:\n", view.drive),
    };
    if let Some(dependents) = &view.stake {
        text.push_str(&describe_dependents(dependents));
    }
    text + &show::promise(view.promise.as_ref())
}

/// Formats what the loss of a drive means for the blobs that have fragments on it.
fn describe_dependents(dependents: &DriveDependents) -> String {
    let mut text = format!(
        "{} fragments ({}) will be rebuilt on other drives{}\n",
        dependents.fragments,
        bytes(dependents.bytes),
        if dependents.lost() == 0 {
            "; no object is lost"
        } else {
            ""
        }
    );
    for (spares, blobs) in &dependents.blobs_by_spares {
        text.push_str(&match spares {
            ..0 => format!(
                "! {blobs} blobs can't be read without it: bring it or other missing drives back\n"
            ),
            0 => format!("! {blobs} blobs have no redundancy until then\n"),
            spare_count => {
                format!("{blobs} blobs can lose {spare_count} more fragments until then\n")
            }
        });
    }
    text
}

/// Formats the next steps for drives that are draining or unhealthy.
pub(crate) fn advice(drives: &[DriveView]) -> String {
    let mut text = String::new();
    for drive in drives {
        let id = &drive.id;
        let node = match drive.node.as_str() {
            NODE_OF_SERVE => String::new(),
            node => format!(" --node {}", crate::snapshots::text::shell_quoted(node)),
        };
        match (&drive.draining, drive.state) {
            (Some(draining), _) if draining.drained => text.push_str(&format!(
                "drive {} is empty: `holdfast admin drive remove {}`\n",
                id, id
            )),
            (Some(draining), _) => {
                let progress = draining.fragments_left.map_or_else(String::new, |left| {
                    let eta = match draining.progress.eta_seconds {
                        Some(seconds) => format!("done in {}", duration(seconds)),
                        None => "time left unknown".to_owned(),
                    };
                    let (bar, percent) = (bar(&draining.progress), percent(&draining.progress));
                    format!(": {bar} {percent}, {left} fragments left, {eta}")
                });
                text.push_str(&format!("drive {id} is draining{progress}\n"));
                if !draining.obstacle.is_empty() {
                    text.push_str(&format!("! {}\n", draining.obstacle));
                }
            }
            (None, DriveState::Missing) => text.push_str(&format!(
                "! drive {} is missing: mount it again; if it is lost or was wiped, replace it \
                 with an empty one: `holdfast admin drive replace {} PATH{node}`\n",
                id, id
            )),
            (None, DriveState::NotResponding) => text.push_str(&format!(
                "! drive {} is not responding: check its disk, cable and mount. It is used again \
                 as soon as it responds; to replace it, run `holdfast admin drive replace {} \
                 PATH{node}`\n",
                id, id
            )),
            (None, DriveState::Faulty) => text.push_str(&format!(
                "! drive {} is faulty: if it does not come back, `holdfast admin drive replace {} \
                 PATH{node}`\n",
                id, id
            )),
            _ => {}
        }
    }
    text
}

fn percent(progress: &ProgressView) -> String {
    match progress.total {
        0 => "100 %".to_owned(),
        total => format!("{} %", progress.done.min(total) * 100 / total),
    }
}

fn eta(progress: &ProgressView) -> String {
    progress.eta_seconds.map_or_else(String::new, duration)
}

fn bar(progress: &ProgressView) -> String {
    let full = match progress.total {
        0 => BAR_LEN,
        total => (progress.done.min(total) * BAR_LEN as u64 / total) as usize,
    };
    format!("[{}{}]", "#".repeat(full), "-".repeat(BAR_LEN - full))
}

/// The node name of the drives of `holdfast serve`. Commands omit `--node` for it.
const NODE_OF_SERVE: &str = "local";

/// Width of a progress bar in characters.
const BAR_LEN: usize = 30;

#[cfg(test)]
mod tests {

    use holdfast_admin_api::maintenance::workers::OwedView;

    use super::*;

    fn progress(done: u64, total: u64, eta_seconds: Option<u64>) -> ProgressView {
        ProgressView {
            done,
            total,
            unit: "bytes".to_owned(),
            eta_seconds,
        }
    }

    fn drive(id: &str, path: &str) -> DriveView {
        DriveView {
            id: id.to_owned(),
            region: String::new(),
            zone: String::new(),
            node: String::new(),
            path: path.to_owned(),
            class: DriveClass::DEFAULT,
            state: DriveState::Online,
            reason: String::new(),
            capacity_bytes: 0,
            free_bytes: 0,
            draining: None,
        }
    }

    #[test]
    fn drive_is_found_by_folder_or_id_prefix() {
        let drives = [
            drive("0a11ce00", "/d/drives/01"),
            drive("0a22ce00", "/d/drives/02"),
            drive("0b22ce00", "/e/drives/02"),
        ];
        let of = |name| find_drive(&drives, name).map(|drive| drive.path.as_str());
        for name in ["0a11ce00", "0A11CE00", "01", "drives/01", "/d/drives/01/"] {
            assert_eq!(of(name).unwrap(), "/d/drives/01", "{name}");
        }
        for (name, why) in [
            ("", "no drive"),
            ("03", "no drive"),
            ("1", "no drive"),
            // A short name is more likely a misspelt folder than an id.
            ("0a11", "no drive"),
            ("02", "2 drives"),
        ] {
            let said = of(name).unwrap_err().to_string();
            assert!(said.contains(why), "{name}: {said}");
        }
    }

    #[test]
    fn pace_is_a_percentage_or_default() {
        for (text, percent) in [("25", Some(25)), ("100%", Some(100)), ("default", None)] {
            assert_eq!(share(text), Ok(SetPace { percent }));
        }
        assert!(share("0").is_err() && share("101").is_err() && share("x").is_err());
    }

    #[test]
    fn repair_status_shows_the_backlog_and_time_left() {
        let backlog = |fragments, oldest_seconds| OwedView {
            blobs: 3,
            fragments,
            bytes: 2 << 30,
            oldest_seconds,
        };
        let view = RepairView {
            state: "busy".to_owned(),
            as_of_ms: 1,
            by_spares: [
                (-1, backlog(9, 59)),
                (0, backlog(6, 3600)),
                (1, backlog(3, 60)),
            ]
            .into(),
            progress: progress(3 << 30, 6 << 30, Some(90)),
            repaired_fragments: 4,
            repaired_bytes: 1 << 20,
            found_whole: 2,
            blocked: 9,
            failures: 1,
            bytes_per_second: 5,
            pace_percent: 50,
            last_error: "no drive can take it".to_owned(),
        };
        let text = repair(&view);
        for part in [
            "repair is busy, at 50 % of the time",
            "[###############---------------] 50 %, 3.00 GiB left, done in 1 min",
            "unreadable now",
            "nothing more",
            "1 more",
            "1 h 0 min",
            "4 fragments (1.00 MiB) rebuilt and 2 found intact",
            "! 9 fragments can't be repaired now: no drive can take it",
        ] {
            assert!(text.contains(part), "`{part}` is not in:\n{text}");
        }
        let nothing = RepairView {
            by_spares: Default::default(),
            blocked: 0,
            last_error: String::new(),
            ..view
        };
        assert!(repair(&nothing).contains("nothing to repair"));
    }

    #[test]
    fn lost_drive_preview_shows_the_effect_on_blobs() {
        let view = RemovedView {
            drive: "d".to_owned(),
            removed: false,
            promise: None,
            stake: Some(DriveDependents {
                fragments: 7,
                bytes: 7 << 20,
                blobs_by_spares: [(0, 2), (1, 5)].into(),
            }),
        };
        let text = removed(&view);
        for part in [
            "if drive d is declared lost",
            "7 fragments (7.00 MiB) will be rebuilt",
            "! 2 blobs have no redundancy",
            "5 blobs can lose 1 more",
        ] {
            assert!(text.contains(part), "`{part}` is not in:\n{text}");
        }
    }
}
