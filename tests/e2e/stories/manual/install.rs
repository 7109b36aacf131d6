//! The commands of docs/install.md and docs/drives.md, and what install.md says about first and later starts.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::stories::full_disk::SmallDisk;
use crate::support::http;
use crate::support::manual::{Page, Shell};
use crate::support::server::free_address;

/// A shell whose `serve` has free ports, and whose `/mnt` is a folder of the test.
struct Machine {
    shell: Shell,
    admin: SocketAddr,
}

/// A running `serve`, with its standard output and error in one file.
struct Serving {
    child: Child,
    log: PathBuf,
}

impl Machine {
    fn new(name: &str) -> Self {
        let (s3, admin) = (free_address(), free_address());
        let shell = Shell::new(name);
        let home = shell.folder().display().to_string();
        let shell = shell
            .with_variable("HOME", &home)
            .with_variable("HOLDFAST_LISTEN", &s3.to_string())
            .with_variable("HOLDFAST_ADMIN_LISTEN", &admin.to_string())
            .with_variable("AWS_ENDPOINT_URL", &format!("http://{s3}"))
            .replacing("127.0.0.1:9000", &s3.to_string())
            .replacing("/mnt/", &format!("{home}/mnt/"));
        Self { shell, admin }
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.shell.folder().join(relative)
    }

    /// Mounts a file system on `PREFIX1`, `PREFIX2` and so on. `None` without the right to mount.
    fn mount(&self, prefix: &str, count: usize) -> Option<Vec<SmallDisk>> {
        let mount = |number| SmallDisk::at(self.path(&format!("{prefix}{number}")), 8000);
        (1..=count).map(mount).collect()
    }

    /// Starts a `serve` command and waits until it responds to requests.
    fn serve(&self, command: &str) -> Serving {
        let log = self.path("serve.log");
        let file = File::create(&log).unwrap();
        let mut bash = self.shell.command(&format!("exec {command}"));
        bash.stdout(file.try_clone().unwrap()).stderr(file);
        let child = bash.spawn().unwrap();
        let mut serving = Serving { child, log };
        let started = Instant::now();
        while !http::get(self.admin, "/healthz").is_ok_and(|response| response.status == 200) {
            let ended = serving.child.try_wait().unwrap();
            let is_late = started.elapsed() > Duration::from_secs(180);
            assert!(ended.is_none() && !is_late, "{}", serving.log());
            std::thread::sleep(Duration::from_millis(50));
        }
        serving
    }

    fn refusal(&self, command: &str) -> String {
        let mut bash = self.shell.command(&format!("timeout 180 {command}"));
        let output = bash.output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{command}: {message}");
        message
    }

    /// Sends a request with the root key. curl starts much faster than `aws`.
    fn s3(&self, path: &str, options: &str) -> String {
        self.shell.run(&format!(
            ". holdfast-data/root-key.env; curl -sS --fail-with-body --aws-sigv4 aws:amz:us-east-1:s3 \
             -u \"$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY\" \
             -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {options} \"$AWS_ENDPOINT_URL/{path}\""
        ))
    }
}

impl Serving {
    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is not in:\n{text}");
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_store_on_listed_disks_follows_the_page() {
    let machine = Machine::new("install");
    let Some(mut disks) = machine.mount("mnt/disk", 4) else {
        println!("skipped: it needs root to mount tmpfs");
        return;
    };
    let mut page = Page::read("docs/install.md");
    skip_package_commands(&mut page);
    let serve = page.commands("Choose drives and layout");
    let serve = serve.trim();
    fs::create_dir(machine.path("mnt/disk1/lost+found")).unwrap();
    fs::create_dir(machine.path("mnt/unmounted")).unwrap();
    let message = machine.refusal(&format!("{serve} --drive /mnt/unmounted"));
    assert_has(&message, &["unmounted would be on", "--shared-disk"]);
    assert!(!machine.path("holdfast-data").exists());

    let server = machine.serve(serve);
    let log = server.log();
    assert!(log.starts_with("Holdfast "), "the banner is first:\n{log}");
    assert_has(
        &log,
        &["2+2: objects and metadata survive", "photos (created)"],
    );
    assert!(!log.contains("one disk"), "{log}");
    // The banner's commands, which already have this test's paths and ports.
    let (_, commands) = log.split_once("Try it in another terminal:\n").unwrap();
    machine.shell.run(commands.split("\n\n").next().unwrap());
    assert_has(
        &machine.shell.run(&page.commands("The root key")),
        &["photos"],
    );
    let completions = page.commands("Completions and man pages");
    machine.shell.run(&completions);
    let man_page = machine.path(".local/share/man/man1/holdfast-admin-drive-add.1");
    assert!(man_page.exists());
    run_drives_page(&machine);
    machine.shell.run("head -c 300000 /dev/urandom > film");
    machine.s3("photos/film", "-T film");
    drop(server);

    the_data_folder_is_lost(&machine, serve);
    the_list_changes(&machine, &mut disks);
}

/// tests/package runs these.
fn skip_package_commands(page: &mut Page) {
    let package = "From the Debian package";
    page.skip(package, &["sudo apt install", "sudo chown"]);
    page.skip(package, &["sudo systemctl enable"]);
    page.skip(package, &["sudo holdfast admin", "sudo cat"]);
    page.commands("From the archive");
    page.skip("In a container", &["docker load", "docker run"]);
    page.skip("In a container", &["docker exec"]);
    page.skip("Build the packages", &["packaging/build all"]);
}

fn run_drives_page(machine: &Machine) {
    let mut page = Page::read("docs/drives.md");
    let state = machine.shell.run(&page.commands("State of the drives"));
    assert_has(&state, &["mnt/disk4"]);
    machine.shell.run(&page.commands("Repair"));
    machine.shell.run(&page.commands("Where the space is"));
    machine.shell.run(&page.commands("Background workers"));
}

fn assert_film_is_intact(machine: &Machine) {
    machine.s3("photos/film", "-o copy");
    machine.shell.run("cmp film copy && rm copy");
}

fn the_data_folder_is_lost(machine: &Machine, serve: &str) {
    // While the first data folder exists, a second one must not take its drives.
    let message = machine.refusal(&format!("{serve} --data second"));
    assert_has(&message, &["holdfast-data, which still exists"]);

    machine.shell.run("rm -r holdfast-data");
    let server = machine.serve(serve);
    assert_has(&server.log(), &["rebuilt the metadata", "photos\n"]);
    assert_film_is_intact(machine);
    drop(server);
    machine.shell.run("holdfast verify --deep");
}

fn the_list_changes(machine: &Machine, disks: &mut Vec<SmallDisk>) {
    // Disk 4 is unmounted, disk 1 is removed from the list, and a new folder is added to it.
    disks.pop();
    let file = r#"[storage_node]
        drives = ["mnt/disk4", "mnt/unmounted", "mnt/disk3", "mnt/disk2"]
        [cluster]
        buckets = ["photos", "music"]"#;
    fs::write(machine.path("holdfast.toml"), file).unwrap();
    let server = machine.serve("holdfast serve --config holdfast.toml");
    let expected = [
        "unmounted: listed, but not",
        "disk1: among this store's drives, but not listed",
        "disk4 (offline)",
        "music (created)",
    ];
    assert_has(&server.log(), &expected);
    assert_film_is_intact(machine);
    machine.s3("photos/other", "-T film");
    for folder in ["mnt/disk4", "mnt/unmounted"] {
        assert_eq!(fs::read_dir(machine.path(folder)).unwrap().count(), 0);
    }
    machine.s3("music", "-X DELETE");
    drop(server);

    let server = machine.serve("env HOLDFAST_BUCKET='music, photos,' holdfast serve");
    assert_has(&server.log(), &["music (created)", "photos\n"]);
    assert_film_is_intact(machine);
}

#[test]
#[ignore = "long: use tests/run"]
fn five_mounted_disks_get_no_sixth_drive() {
    let machine = Machine::new("five-disks");
    let Some(_disks) = machine.mount("holdfast-data/drives/0", 5) else {
        println!("skipped: it needs root to mount tmpfs");
        return;
    };
    let message = machine.refusal("holdfast serve --drives 6");
    assert_has(&message, &["drives/06 would be on"]);
    let server = machine.serve("env HOLDFAST_LOG_FORMAT=json holdfast serve");
    assert!(!machine.path("holdfast-data/drives/06").exists());
    let log = server.log();
    let (before_banner, banner) = log.split_once("\nHoldfast ").unwrap();
    assert_has(
        banner,
        &["3+2: objects and metadata survive the loss of any 2 of the 5"],
    );
    assert_has(before_banner, &[r#""level":"INFO""#]);
}

#[test]
#[ignore = "long: use tests/run"]
fn the_help_names_a_first_command_that_starts_a_store() {
    let machine = Machine::new("first-command");
    let help = machine.shell.run("holdfast --help");
    let server = machine.serve(help.lines().last().unwrap());
    assert_has(&server.log(), &["films (created)"]);
}

#[test]
#[ignore = "long: use tests/run"]
fn key_create_says_that_it_makes_a_root_key() {
    let machine = Machine::new("root-key");
    let help = machine
        .shell
        .run("holdfast admin key create -h | tr '\\n' ' '");
    assert_has(&help, &["import a root key", "iam key create"]);

    let _server = machine.serve("holdfast serve");
    let create = |options: &str, rights: &str| {
        let command = format!("holdfast admin key create {options} 2>note");
        let stdout = machine.shell.run(&command);
        let note = fs::read_to_string(machine.path("note")).unwrap();
        assert_has(&note, &["a root key", rights, "iam key create"]);
        stdout
    };
    let text = create("", "all rights");
    let words: Vec<&str> = text.split_whitespace().collect();
    let (key, secret) = (words[2], words[5]);
    assert_eq!(
        text,
        format!("access key  {key}\nsecret key  {secret}\n\nThe secret is not shown again.\n")
    );
    let json = create("--json --read-only", "limited");
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(json["secret_key"].is_string(), "{json}");

    fs::write(machine.path("secret"), secret).unwrap();
    assert_eq!(
        create(
            "--access-key IMPORTED --secret-key-file secret",
            "all rights"
        ),
        "access key  IMPORTED, imported with the given secret\n"
    );
}

struct Mounted(PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn subvolumes_of_one_btrfs_are_one_disk() {
    let machine = Machine::new("btrfs");
    let mount = "truncate -s 200M image && mkfs.btrfs -q image && mkdir pool && mount image pool";
    let mounted = machine.shell.command(mount).output().unwrap();
    if !mounted.status.success() {
        println!("skipped: it needs root, btrfs-progs and a kernel with btrfs");
        return;
    }
    let _pool = Mounted(machine.path("pool"));
    let create = "btrfs subvolume create pool/a && btrfs subvolume create pool/b";
    machine.shell.run(create);
    let device = |path: &Path| std::os::unix::fs::MetadataExt::dev(&fs::metadata(path).unwrap());
    assert_ne!(
        device(&machine.path("pool/a")),
        device(&machine.path("pool/b"))
    );
    let message = machine.refusal("holdfast serve --drive pool/a pool/b");
    assert_has(&message, &["are on the same disk"]);
    let server = machine.serve("holdfast serve --drive pool/a,pool/b --shared-disk");
    assert_has(&server.log(), &["All drives are on one disk"]);
}
