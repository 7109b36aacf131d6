mod sites;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser;
use holdfast_metadata::PostgresUrl;
use holdfast_types::FailureDomain;
use tempfile::TempDir;

use super::layout::{Effect, Failure, Topology};
use super::machine::Machine;
use super::plan::Plan;
use super::report::rounded;
use super::{InitArgs, plan_and_write};
use crate::config::Config;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: InitArgs,
}

/// The output folder of one cluster.
struct Out(TempDir);

impl Out {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn at(&self, path: &str) -> PathBuf {
        self.0.path().join(path)
    }

    fn init_with(&self, words: &[&str]) -> Result<String, String> {
        let start = ["init", "--out", self.0.path().to_str().unwrap()];
        let line = Line::try_parse_from(start.iter().chain(words)).map_err(|it| it.to_string())?;
        plan_and_write(&line.args)
            .map(|it| it.1)
            .map_err(|error| format!("{error:#}"))
    }

    fn init(&self, line: &str) -> Result<String, String> {
        self.init_with(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn plan(&self) -> Plan {
        Plan::read(self.0.path()).unwrap().unwrap()
    }

    fn files(&self) -> BTreeMap<PathBuf, String> {
        let mut files = BTreeMap::new();
        let mut folders = vec![self.0.path().to_owned()];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    folders.push(path);
                } else {
                    files.insert(path.clone(), fs::read_to_string(path).unwrap());
                }
            }
        }
        files
    }

    /// Asserts that `line` is refused with `reason` and changes no file.
    fn refuses(&self, line: &str, reason: &str) {
        let before = self.files();
        let error = self.init(line).unwrap_err();
        assert!(error.contains(reason), "{line}: {error}");
        assert_eq!(self.files(), before, "{line}");
    }
}

const THREE: &str = "m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --drive /srv/a --drive /srv/b";

/// Creates machines with these drive counts, assigned round-robin to `zones`. The first three run
/// the database.
fn machines(drives: &[usize], zones: usize) -> Vec<Machine> {
    let machine = |(at, count): (usize, &usize)| Machine {
        name: format!("m{at}"),
        address: [10, 0, 0, at as u8 + 1].into(),
        region: holdfast_types::Region::parse("us-east-1").unwrap(),
        zone: format!("z{}", at % zones),
        drives: (0..*count).map(|it| format!("/srv/{it}")).collect(),
        database: at < 3,
    };
    drives.iter().enumerate().map(machine).collect()
}

fn page(name: &str) -> String {
    fs::read_to_string(holdfast_test_support::root().join("docs").join(name)).unwrap()
}

#[test]
fn the_layout_table_of_the_manual_is_what_init_proposes() {
    let page = page("sizing.md");
    let rows = page
        .lines()
        .skip_while(|it| !it.starts_with("| machines |"))
        .skip(2);
    let rows: Vec<_> = rows.take_while(|it| it.starts_with('|')).collect();
    assert!(rows.len() > 10);
    let computed = |row: &&str| {
        let numbers = row
            .split('|')
            .skip(1)
            .take(3)
            .map(|it| it.trim().parse().unwrap());
        let [count, drives, zones]: [usize; 3] = numbers.collect::<Vec<_>>().try_into().unwrap();
        let machines = machines(&vec![drives; count], zones);
        let topology = Topology::new(&machines, FailureDomain::Node);
        let layout = topology.propose();
        let also = match topology.effect(layout, Failure::MachineAndDrive) {
            Effect { reads: false, .. } => "no",
            Effect { writes: false, .. } => "reads",
            Effect { .. } => "reads and writes",
        };
        let overhead = rounded(f64::from(layout.width()) / f64::from(layout.k()));
        let (capacity, drives_lost) = (rounded(topology.capacity_in_drives(layout)), layout.m());
        format!(
            "| {count} | {drives} | {zones} | `{layout}` | {overhead} | {capacity} | {drives_lost} | {also} |"
        )
    };
    let computed: Vec<_> = rows.iter().map(computed).collect();
    assert!(
        rows == computed,
        "the table must be:\n{}",
        computed.join("\n")
    );
}

#[test]
fn the_manual_shows_the_real_proposal() {
    let text = Out::new().init(&format!("{THREE} --dry-run")).unwrap();
    let proposal = text
        .strip_suffix("\nNothing was written (--dry-run).\n")
        .unwrap();
    assert!(page("three-machines.md").contains(proposal), "{proposal}");
}

#[test]
fn every_proposal_reads_and_writes_with_one_machine_down() {
    let unequal: [&[usize]; 6] = [
        &[1, 1, 1],
        &[8, 1, 1],
        &[4, 4, 1],
        &[3, 2, 2],
        &[6, 2, 1, 1],
        &[12, 1, 2, 3, 1],
    ];
    let works = Effect {
        reads: true,
        writes: true,
    };
    for drives in unequal.into_iter().chain([&[2; 5][..], &[4; 12]]) {
        for zones in 1..=drives.len().min(4) {
            let machines = machines(drives, zones);
            let topology = Topology::new(&machines, FailureDomain::Node);
            let layout = topology.propose();
            let case = format!("{layout} on {drives:?} in {zones} zones");
            assert!(topology.fits(layout), "{case}");
            assert_eq!(topology.effect(layout, Failure::Machine), works, "{case}");
            assert!(topology.effect(layout, Failure::TwoDrives).reads, "{case}");
            // Two zones can't keep a majority of the database servers.
            let zone = topology.effect(layout, Failure::Zone);
            assert!(zones == 1 || (zone == works) == (zones > 2), "{case}");
        }
    }
}

#[test]
fn a_given_layout_that_stops_writes_gets_a_warning() {
    let text = Out::new()
        .init(&format!("{THREE} --layout 4+2 --dry-run"))
        .unwrap();
    assert!(
        text.contains("4+2, writes may stop when one machine is down. With --layout 2+2"),
        "{text}"
    );
}

#[test]
fn bad_input_is_refused_before_anything_is_written() {
    let out = Out::new();
    for (line, reason) in [
        ("", "name the machines"),
        ("m1=10.0.0.1 --drive /a", "use `holdfast serve`"),
        ("m1=10.0.0.1 m2=10.0.0.2 --drive /a", "Add a third machine"),
        ("m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3", "m1 has no drives"),
        ("m1 m2 m3", "NAME=IP"),
        ("m1=10.0.0.1,m2=10.0.0.2", "Separate machines with spaces"),
    ] {
        out.refuses(line, reason);
    }
    for (more, reason) in [
        ("m1=10.0.0.4", "m1 is named twice"),
        ("M1=10.0.0.4", "too similar"),
        ("m4=10.0.0.1", "m1 and m4 have the same address"),
        ("m4=fd00::4", "m1 and m4 mix IPv4 and IPv6"),
        ("m4=m4.example", "not an IP address"),
        ("m4=10.0.0.4:9000", "without a port"),
        ("m4=127.0.0.1", "can't reach"),
        ("../m4=10.0.0.4", "can't be the name of a machine"),
        ("m4=10.0.0.4,zone=a\"b", "can't be the name of a zone"),
        ("m4=10.0.0.4,zone=a", "m4 has a zone and m1 has none"),
        ("--drive /srv/c /srv/d", "--drive before each folder"),
        ("--drive disk", "absolute path"),
        ("--drive /dev/sdb", "is a device"),
        ("--drive /home/disk", "can't use"),
        ("--drive /", "can't use"),
        ("--drive /srv/a/", "twice"),
        ("--drive /srv/a/b", "overlap"),
        ("--layout 8+3", "Use --layout 2+2"),
        ("--layout 5+1", "Use --layout 2+2"),
        ("--database mysql://db/holdfast", "--database"),
        ("--remove m9", "no machine named m9"),
    ] {
        out.refuses(&format!("{THREE} {more}"), reason);
    }
    out.init(&format!("{THREE} --dry-run")).unwrap();
    assert!(out.files().is_empty());
}

#[test]
fn another_run_keeps_all_secrets_and_adds_a_machine() {
    let out = Out::new();
    out.init(THREE).unwrap();
    let first = out.files();
    for line in [THREE, ""] {
        assert!(
            out.init(line)
                .unwrap()
                .contains("No machine's settings changed")
        );
        assert_eq!(out.files(), first);
    }

    let text = out
        .init("m4=10.0.0.4 --drive /srv/a --drive /srv/b")
        .unwrap();
    assert!(
        text.contains("Layout 2+2") && text.contains("With --layout 4+2"),
        "{text}"
    );
    assert!(
        text.contains("m4/install.sh") && !text.contains("m1/install.sh"),
        "{text}"
    );
    let second = out.files();
    for (path, text) in &first {
        let lists_machines = [
            "cluster.toml",
            "plan.toml",
            "membership.json",
            "plan-copy",
            "history",
        ]
        .iter()
        .any(|it| path.ends_with(it));
        assert_eq!(second[path] != *text, lists_machines, "{}", path.display());
    }
    assert_eq!(
        second[&out.at("machines/m4/etc/holdfast/environment")],
        first[&out.at("environment")]
    );
    assert!(!out.at("machines/m4/etc/holdfast/database").exists());

    out.refuses("m1=10.0.0.9", "can't change");
    out.refuses("--region west", "can't change");
    out.refuses("--database postgres://u:p@db/holdfast", "another database");
    let text = out.init("m4=10.0.0.4,drive=/srv/a").unwrap();
    assert!(text.contains("m4 no longer has the drive /srv/b"), "{text}");
    assert!(text.contains("m4 has the fewest drives"), "{text}");
    out.init("--remove m4").unwrap();
    assert_eq!(out.plan().machines.len(), 3);
}

#[test]
fn a_lost_secret_is_never_created_again() {
    let out = Out::new();
    out.init(THREE).unwrap();
    for lost in [
        "environment",
        "certs/authority-key.pem",
        "database/m2.key.pem",
        "plan.toml",
    ] {
        let text = fs::read(out.at(lost)).unwrap();
        fs::remove_file(out.at(lost)).unwrap();
        out.refuses(THREE, "from your backup");
        fs::write(out.at(lost), text).unwrap();
    }
}

#[test]
fn secrets_are_private_and_a_machine_gets_only_its_own() {
    let out = Out::new();
    out.init(&format!("{THREE} m4=10.0.0.4")).unwrap();
    let files = out.files();
    let read = |path: &str| files[&out.at(path)].as_str();
    for (path, text) in &files {
        let mode = fs::metadata(path).unwrap().permissions().mode();
        let is_certificate =
            path.starts_with(out.at("certs")) || *path == out.at("https-authority.pem");
        let is_public = is_certificate && !text.contains("PRIVATE KEY");
        assert!(is_public || mode & 0o077 == 0, "{}", path.display());
        if path.starts_with(out.at("machines/m4")) {
            for secret in [
                "certs/authority-key.pem",
                "https-authority-key.pem",
                "database/superuser.password",
                "database/m1.key.pem",
            ] {
                assert!(
                    !text.contains(read(secret)),
                    "{} has {secret}",
                    path.display()
                );
            }
        }
    }
}

#[test]
fn ipv6_and_odd_names_and_folders_reach_the_files_unchanged() {
    let out = Out::new();
    let folder = r#"/srv/it's a "disk" $(x)\,é"#;
    let named = [
        "no=fd00::1,zone=1",
        "1.5=[fd00::2],zone=1",
        "A-b_c=fd00::3,zone=2",
        "d=fd00::4,zone=3",
    ];
    out.init_with(&[&named[..], &["--drive", folder]].concat())
        .unwrap();

    let plan = out.plan();
    let servers: Vec<_> = plan
        .database_machines()
        .iter()
        .map(|it| it.name.as_str())
        .collect();
    assert_eq!(servers, ["no", "A-b_c", "d"]);
    let config = Config::read(&out.at("machines/1.5/etc/holdfast/holdfast.toml"))
        .unwrap()
        .0;
    assert_eq!(config.storage_node.drives, [PathBuf::from(folder)]);
    assert_eq!(config.storage_node.listen.to_string(), "[fd00::2]:9100");
    let script = r#". "$0"; printf '%s|' "${drives[@]}" "$etcd_peer_url""#;
    let bash = Command::new("bash")
        .args(["-c", script])
        .arg(out.at("machines/no/machine.sh"))
        .output();
    let printed = String::from_utf8(bash.unwrap().stdout).unwrap();
    assert_eq!(printed, format!("{folder}|https://[fd00::1]:2380|"));
    let environment = fs::read_to_string(out.at("environment")).unwrap();
    let url = environment.split_once("HOLDFAST_METADATA_URL=").unwrap().1;
    assert!(url.contains("@[fd00::1]:5432,[fd00::3]:5432,[fd00::4]:5432/"));
    url.parse::<PostgresUrl>().unwrap();
}

#[test]
fn an_existing_database_replaces_patroni_and_etcd() {
    let out = Out::new();
    let url = "postgres://u:hidden@db1,db2/holdfast?sslmode=require";
    let line = format!("{THREE} --database {url}");
    assert!(!out.init(&line).unwrap().contains("hidden"));
    out.init(&line).unwrap();
    let files = out.files();
    assert!(files[&out.at("machines/m1/etc/holdfast/environment")].contains(url));
    assert!(
        !files
            .keys()
            .any(|it| it.ends_with("patroni.yaml") || it.ends_with("etcd.env"))
    );
}
