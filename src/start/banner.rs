//! The text that `serve` prints once it is serving: where everything is, what the store survives, and commands
//! to paste.

use std::io::{IsTerminal as _, Write as _};
use std::path::Path;

use holdfast_admin::storage::journal_size;
use holdfast_admin_api::status::promise::ProtectionView;
use holdfast_admin_api::units::count;
use holdfast_admin_api::{DEFAULT_POLICY, DEFAULT_REGION};
use holdfast_console::{SIGN_IN_LINK_MINUTES, sign_in_path};
use holdfast_storage_node::folders::{FileSystems, disk_of};
use holdfast_storage_node::read_identity;
use holdfast_types::Layout;

use super::buckets::ListedBucket;
use super::database::Database;
use super::root_key::{ACCESS_KEY, SECRET_KEY, Source};
use super::{PreparedStore, Settings};
use crate::config::reachable;
use crate::minio_server::variables::ROOT_KEY;
use crate::roles::console::Addresses;

pub(crate) struct Banner {
    s3_url: String,
    admin_url: String,
    /// The lines about the console. Empty if it is off.
    console: Vec<String>,
    region: String,
    data: String,
    layout: Layout,
    /// Number of online drives that uploads need: while the server runs, and at startup.
    needed_drives: (usize, usize),
    /// The failures that the store survives. Set once the roles have started.
    pub(crate) protection_view: Option<ProtectionView>,
    drives: Vec<String>,
    offline: usize,
    key: Source,
    /// The names of the environment variables from which the root key is read.
    key_variables: [&'static str; 2],
    relaxed_for_minio: Vec<String>,
    /// Empty unless MinIO's volume is being taken over.
    pub(crate) minio_volume: Vec<String>,
    /// Whether this is `holdfast server`, whose operator has chosen the disks and may have real
    /// data on them.
    pub(crate) replaces_minio: bool,
    /// A note about a development build. Empty in a release build.
    build: Vec<String>,
    /// The command that starts this binary.
    program: String,
}

impl Banner {
    pub(crate) async fn new(
        prepared: &PreparedStore,
        settings: &Settings,
        Addresses { s3, admin }: Addresses,
    ) -> Self {
        let file_systems = FileSystems::of(&prepared.drives).await;
        let system_disk = disk_of(Path::new("/")).ok();
        let (mut drives, mut offline) = (Vec::new(), 0);
        for drive in &prepared.drives {
            // Show no disk for an offline drive. Its folder may be an empty mount point, which is
            // on another disk.
            let is_online = read_identity(&drive.path).is_ok_and(|it| it.drive == drive.id);
            let disk = file_systems.disk(drive.id).filter(|_| is_online);
            let note = match &disk {
                Some(_) if disk == system_disk => " (system disk)",
                None if !is_online => " (offline)",
                _ => "",
            };
            drives.push(format!("{}{note}", drive.path.display()));
            offline += usize::from(!is_online);
        }
        drives.sort();
        // The default policy may have been given another layout since the first start.
        let policy = prepared.metadata.policy(DEFAULT_POLICY).await;
        let policy = policy.ok().flatten();
        let main_scheme = policy.map(|it| it.schemes_in(&prepared.fixed.region).swap_remove(0));
        let layout = main_scheme
            .as_ref()
            .map_or(prepared.fixed.layout, |it| it.layout);
        let write_quorum = main_scheme.and_then(|it| it.quorum);
        let scheme = if settings.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let root = prepared.data.root().display();
        let admin_url = format!("{scheme}://{}", reachable(admin));
        Self {
            s3_url: format!("{scheme}://{}", reachable(s3)),
            console: match settings.has_console {
                true => console_lines(prepared, &admin_url).await,
                false => Vec::new(),
            },
            admin_url,
            region: prepared.fixed.region.to_string(),
            data: match &prepared.database {
                Database::Embedded(_) => root.to_string(),
                Database::Postgres(url) => format!("{root}, metadata in {url}"),
            },
            layout,
            needed_drives: needed_drives(prepared, write_quorum.unwrap_or(layout.write_quorum()))
                .await,
            protection_view: None,
            drives,
            offline,
            key: prepared.root.source.clone(),
            key_variables: if settings.minio_key.is_some() {
                ROOT_KEY
            } else {
                [ACCESS_KEY, SECRET_KEY]
            },
            relaxed_for_minio: settings.s3.relaxed_for_minio(),
            minio_volume: Vec::new(),
            replaces_minio: false,
            build: Vec::from_iter(cfg!(debug_assertions).then(|| DEV_BUILD.to_owned())),
            program: program(),
        }
    }

    pub(crate) fn print(&self, buckets: &[ListedBucket]) {
        let mut output = std::io::stdout().lock();
        // The server runs whether or not standard output is open.
        let _closed = output
            .write_all(self.text(buckets).as_bytes())
            .and_then(|()| output.flush());
    }

    fn text(&self, buckets: &[ListedBucket]) -> String {
        let version = env!("CARGO_PKG_VERSION");
        let (s3, region) = (&self.s3_url, &self.region);
        let mut text = format!("Holdfast {version} serves S3 on {s3} (region {region})\n\n");
        let buckets_shown = buckets.iter().map(|bucket| match bucket.is_new {
            true => format!("{} (created)", bucket.name),
            false => bucket.name.clone(),
        });
        for (label, lines) in [
            ("data", vec![self.data.clone()]),
            ("drives", self.drive_lines()),
            ("layout", self.protection()),
            ("buckets", buckets_shown.collect()),
            ("admin", vec![self.admin_url.clone()]),
            ("root key", vec![self.key_source()]),
            ("console", self.console.clone()),
            ("as MinIO", self.relaxed_for_minio.clone()),
            ("MinIO", self.minio_volume.clone()),
            ("build", self.build.clone()),
        ] {
            for (index, line) in lines.iter().enumerate() {
                let label = if index == 0 { label } else { "" };
                text += &format!("  {label:<9} {line}\n");
            }
        }
        text += "\nTry it in another terminal:\n";
        for command in self.commands(buckets) {
            text += &format!("  {command}\n");
        }
        text + "\n"
    }

    fn is_one_disk(&self) -> bool {
        let protection_view = self.protection_view.as_ref();
        protection_view.is_some_and(|it| it.shared_disks == Some(1))
    }

    fn drive_lines(&self) -> Vec<String> {
        match self.is_one_disk() && self.replaces_minio && self.offline == 0 {
            true => vec![format!(
                "one disk, with {}",
                count(self.drives.len() as u64, "folder")
            )],
            false => self.drives.clone(),
        }
    }

    fn protection(&self) -> Vec<String> {
        let layout = self.layout;
        let usable = 100 * u32::from(layout.k()) / u32::from(layout.width());
        let mut lines = (self.protection_view.as_ref())
            .map_or_else(|| vec![layout.to_string()], ProtectionView::lines);
        if self.is_one_disk() && self.replaces_minio {
            lines.push(format!("{usable}% of its space is usable. Keep a backup on another disk: see backup-and-restore.md."));
        } else if layout.m() > 0 {
            let (running, at_start) = self.needed_drives;
            let start = match at_start > running {
                true => format!(", and {at_start} after a restart"),
                false => String::new(),
            };
            lines.push(format!(
                "Uploads need {running} drives online{start}. {usable}% of the raw space is usable."
            ));
        }
        if self.is_one_disk() && !self.replaces_minio {
            let advice =
                "For real data, start a new store with one drive folder per disk: see --help.";
            lines.push(advice.to_owned());
        }
        if self.offline > 0 {
            lines.push(format!(
                "Drives offline now: {}. `holdfast admin status` shows what is at risk, and what to do.",
                self.offline
            ));
        }
        lines
    }

    fn key_source(&self) -> String {
        match &self.key {
            Source::Environment => format!("from {}", self.key_variables.join(" and ")),
            Source::Existing(file) => file.display().to_string(),
            Source::Created(file) => format!("{} (created)", file.display()),
        }
    }

    fn commands(&self, buckets: &[ListedBucket]) -> Vec<String> {
        let (s3, admin, region) = (&self.s3_url, &self.admin_url, self.region.as_str());
        let [access_key, secret_key] = self.key_variables;
        let load_key = match &self.key {
            Source::Environment => format!(
                "export AWS_ACCESS_KEY_ID=\"${access_key}\" AWS_SECRET_ACCESS_KEY=\"${secret_key}\""
            ),
            Source::Existing(file) | Source::Created(file) => format!(". {}", shell_quoted(file)),
        };
        let aws = format!("aws --endpoint-url {s3} --region {region} s3");
        let use_s3 = match buckets.first() {
            None => format!("{aws} mb s3://my-bucket"),
            Some(ListedBucket { name, is_new: true }) => {
                format!("echo hello | {aws} cp - s3://{name}/hello.txt")
            }
            // The bucket may hold data, and a pasted command must not overwrite anything.
            Some(ListedBucket { name, .. }) => format!("{aws} ls s3://{name}"),
        };
        // A request that is signed for another region is refused.
        let admin_region = match region {
            DEFAULT_REGION => String::new(),
            region => format!(" --region {region}"),
        };
        let program = &self.program;
        let status = format!("{program} admin status --endpoint {admin}{admin_region}");
        vec![load_key, use_s3, status]
    }
}

/// Returns how many online drives uploads need while the server runs, and how many at startup. With
/// SQLite, each commit is also written to a journal on the drives, which may need more drives than
/// the object's fragments do.
async fn needed_drives(prepared: &PreparedStore, write_quorum: u8) -> (usize, usize) {
    let fragments = usize::from(write_quorum);
    let journal = journal_size::required(&prepared.metadata).await.ok();
    let Some(journal) = journal.filter(|_| prepared.metadata.is_embedded()) else {
        return (fragments, fragments);
    };
    let drives = prepared.drives.iter();
    let count = drives
        .filter(|it| !journal.draining.contains(&it.id))
        .count();
    (
        journal.drives_to_commit(count).max(fragments),
        journal.drives_to_start(count).max(fragments),
    )
}

/// Returns the lines about the console. The root sign-in link is printed only to a terminal, so
/// that it never ends up in a log.
async fn console_lines(prepared: &PreparedStore, admin_url: &str) -> Vec<String> {
    let mut lines = vec![format!("{admin_url}{}", holdfast_console::PATH)];
    if std::io::stdout().is_terminal() {
        match sign_in_path(&prepared.metadata, &prepared.root.pair.access_key).await {
            Ok(path) => lines.extend([
                format!(
                    "This link signs you in as root, once, within {SIGN_IN_LINK_MINUTES} minutes:"
                ),
                format!("{admin_url}{path}"),
            ]),
            Err(error) => tracing::warn!("can't create a sign-in link for the console: {error}"),
        }
    }
    lines
}

/// Returns the command that starts this binary. After `cargo run` that is its path, because the
/// binary is not in `PATH`.
fn program() -> String {
    let path = std::env::var_os("CARGO").and(std::env::args_os().next());
    path.map_or_else(
        || "holdfast".to_owned(),
        |path| shell_quoted(Path::new(&path)),
    )
}

const DEV_BUILD: &str = "for development. For production, use a package or `cargo run --release`.";

/// A path, quoted for a shell if necessary.
fn shell_quoted(path: &Path) -> String {
    holdfast_types::shell_word(&path.to_string_lossy())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn banner(layout: &str, drives: usize, shared_disks: Option<usize>) -> Banner {
        Banner {
            s3_url: "https://127.0.0.1:9000".to_owned(),
            admin_url: "https://[::1]:9001".to_owned(),
            console: vec!["https://[::1]:9001/console/".to_owned()],
            region: "west".to_owned(),
            data: "/d".to_owned(),
            layout: layout.parse().unwrap(),
            needed_drives: (2, 2),
            protection_view: Some(ProtectionView {
                layout: layout.to_owned(),
                shared_disks,
                survives: Some(1),
                new_objects: Some(1),
                stored_objects: None,
                metadata: Some(1),
                sentences: vec!["the promise.".to_owned()],
            }),
            drives: (1..=drives)
                .map(|number| format!("/mnt/{number}"))
                .collect(),
            offline: 0,
            key_variables: [ACCESS_KEY, SECRET_KEY],
            relaxed_for_minio: Vec::new(),
            minio_volume: Vec::new(),
            replaces_minio: false,
            build: Vec::new(),
            program: "holdfast".to_owned(),
            key: Source::Created("/it's/root-key.env".into()),
        }
    }

    #[test]
    fn banner_lists_addresses_folders_and_commands() {
        let text = banner("copies:2", 2, None).text(&[]);
        let (first, rest) = text.split_once("\n\n").unwrap();
        assert!(first.ends_with("serves S3 on https://127.0.0.1:9000 (region west)"));
        let expected = r"  data      /d
  drives    /mnt/1
            /mnt/2
  layout    copies:2: the promise.
            Uploads need 2 drives online. 50% of the raw space is usable.
  admin     https://[::1]:9001
  root key  /it's/root-key.env (created)
  console   https://[::1]:9001/console/

Try it in another terminal:
  . '/it'\''s/root-key.env'
  aws --endpoint-url https://127.0.0.1:9000 --region west s3 mb s3://my-bucket
  holdfast admin status --endpoint https://[::1]:9001 --region west

";
        assert_eq!(rest, expected);
    }

    #[test]
    fn banner_warns_if_all_drives_share_one_disk() {
        let is_trial = |disks| banner("4+2", 6, disks).text(&[]).contains("For real data");
        assert_eq!([Some(1), Some(2), None].map(is_trial), [true, false, false]);
    }
}
