//! One cluster of two regions is set up from a cluster file, and then runs every command of `docs/regions.md`
//! as printed, and the steps of `docs/runbooks/lost-site.md` that give up a region.

use std::fs;
use std::mem::ManuallyDrop;

use super::{CONFIG, DEADLINE, is_all_there};
use crate::support::admin;
use crate::support::client::Call;
use crate::support::cluster::{Role, WEST};
use crate::support::manual::{Page, Shell};
use crate::support::server::Server;

/// Everything after the nodes, exactly as `admin export` prints it.
const SETTINGS: &str = r#"
[[bandwidth_limit]]
from = "west"
to = "us-east-1"
during = "22:00-06:00"
bytes_per_second = "50MB"

[[policy]]
name = "default"
layout = "4+2"
protect = "drive"

[[policy]]
name = "ledger"
layout = "2+2"
protect = "node"
region_copies = ["us-east-1", "west=copies:3"]
commit = "sync"
copy_filters = [{ prefix = "a,b=c/" }, { below = "1GiB", class = "LEDGER", from = "1KiB", tags = { "kept for" = "10 years" } }]
objective = "90m"

[[bucket]]
name = "books"
policy = "ledger"
read_mode = "bounded=5s"

[[bucket]]
name = "drafts"
policy = "default"
regions = ["west"]
"#;

#[test]
#[ignore = "long: use tests/run"]
fn the_pages_on_regions_and_replication_work_as_printed() {
    let mut server = Server::prepare("regions-manual")
        .in_cluster()
        .with_config(CONFIG);
    server.cluster().in_two_regions();
    server.restart();
    let (node, west) = (
        server.cluster().process("n2").listen,
        server.cluster().process("g2").admin,
    );
    let shell = Shell::of("regions-manual", &server)
        .replacing("node4:9100", &node.to_string())
        .replacing("node4", "n2")
        .replacing("gateway2:9001", &west.to_string());
    let mut page = Page::read("docs/regions.md");
    // `tests/compose BINARY regions` runs these two blocks.
    page.commands("In containers, on one machine");
    page.commands("In containers, on one machine");

    shell.run(&page.commands("Add a region"));
    let file = cluster_file(&mut server);
    fs::write(shell.folder().join("cluster.toml"), &file).unwrap();
    the_first_region_reports_what_it_can_not_apply(&shell);
    server.cluster().start_west();
    shell.run(&page.commands("Add a region"));
    shell.run("holdfast admin apply cluster.toml --endpoint http://gateway2:9001");
    server.cluster().assume_joined();
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    both_regions_export_the_file(&mut server, &shell, &file);

    run_replication_commands(&shell, &mut page);
    server.wait_until("the west is online", DEADLINE, |server| {
        state_of_west(server) == "online"
    });
    let listed = shell.run(&page.commands("The state of a region"));
    assert_eq!(row(&listed, WEST)[1], "online");
    let listed = shell.run(&page.commands("Buckets that stay in a region"));
    assert_eq!(row(&listed, "patients").last(), Some(&"us-east-1"));
    let plan = shell.run(&page.commands("When a region goes"));
    let stopped = plan.lines().filter(|line| line.contains("stop"));
    let stopped: Vec<_> = stopped
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert_eq!(stopped, ["books", "films"], "{plan}");

    is_all_there(&mut server);
    server
        .client_of("g2")
        .put("drafts", "only in the west", b"draft");
    for role in [Role::Gateway, Role::Worker, Role::Node] {
        for process in server.cluster().west().filter(|it| it.role == role) {
            assert!(process.stop(), "{}", process.name);
        }
    }
    server.wait_until("the west is offline", DEADLINE, |server| {
        state_of_west(server) == "offline"
    });
    a_refused_write_names_drives_only_in_the_log(&mut server);
    let declared = shell.run(&page.commands("A region that is down"));
    assert_eq!(row(&declared, "films")[2], "continue,");

    let without_copies = "[[policy]]\nname = \"ledger\"\nlayout = \"2+2\"\nregion_copies = []";
    fs::write(shell.folder().join("alone.toml"), without_copies).unwrap();
    shell.run("holdfast admin apply alone.toml");
    shell.run("holdfast admin policy update video --region-copy us-east-1");
    shell.run("aws s3api delete-bucket-replication --bucket films");
    let forgotten = give_up_the_west(&shell);
    assert!(forgotten.contains("drafts/only in the west"), "{forgotten}");
    let export = server.admin_does(&["export"]);
    assert!(
        !export.contains("[[region]]") && !export.contains("[[bandwidth_limit]]"),
        "{export}"
    );
}

/// The runbook loses `east` and keeps `west`, so the regions are renamed.
fn give_up_the_west(shell: &Shell) -> String {
    // Its other steps need Patroni, and run in tests/machines.
    let mut runbook = ManuallyDrop::new(Page::read("docs/runbooks/lost-site.md"));
    let mut follow = |heading| {
        let commands = runbook.commands(heading).replace("ssh -t w1 sudo ", "");
        shell.run(
            &commands
                .replace(" west", " us-east-1")
                .replace(" east", " west"),
        )
    };
    follow("2. See what is missing");
    follow("6b. Stop the copies to it");
    let forgotten = follow("7b. Forget the region");
    follow("8b. Bring back overwritten versions");
    forgotten
}

/// Returns the desired cluster file, without the header of an export.
fn cluster_file(server: &mut Server) -> String {
    let mut text = "\n[[region]]\nname = \"us-east-1\"\n\n[[region]]\nname = \"west\"\n".to_owned();
    let zones = ["a", "a", "b", "b", "c", "c"];
    for (node, zone) in server.cluster().all(Role::Node).zip(zones) {
        let region = if node.is_west() { WEST } else { "us-east-1" };
        let (name, address, drives) = (&node.name, node.listen, [node.drive(1), node.drive(2)]);
        text += &format!(
            "\n[[node]]\nname = \"{name}\"\naddress = \"{address}\"\nregion = \"{region}\"\n\
             zone = \"{zone}\"\ndrives = {drives:?}\n"
        );
    }
    text + SETTINGS
}

fn the_first_region_reports_what_it_can_not_apply(shell: &Shell) {
    let ran = shell
        .command("holdfast admin apply cluster.toml --json")
        .output()
        .unwrap();
    assert_eq!(ran.status.code(), Some(1), "{ran:?}");
    let report: serde_json::Value = serde_json::from_slice(&ran.stdout).unwrap();
    let problems = report["problems"].as_array().unwrap().iter();
    let problems: Vec<_> = problems.map(|it| &it["what"]).collect();
    assert_eq!(
        problems,
        [
            "node n2",
            "node n4",
            "node n6",
            "policy ledger",
            "bucket books"
        ]
    );
    let mut changes = report["changes"].as_array().unwrap().iter();
    assert!(changes.all(|it| it["state"] == "done"), "{report}");
}

fn both_regions_export_the_file(server: &mut Server, shell: &Shell, file: &str) {
    let path = shell.folder().join("export.toml");
    for gateway in ["g1", "g2"] {
        let front = server.cluster().process(gateway).admin;
        let export = String::from_utf8(admin::run(front, &["export"]).stdout).unwrap();
        let lines = export.split_inclusive('\n');
        assert_eq!(
            lines.filter(|it| !it.starts_with('#')).collect::<String>(),
            file
        );
        fs::write(&path, export).unwrap();
        let again = admin::run(
            front,
            &["apply", path.to_str().unwrap(), "--prune", "--yes"],
        );
        assert!(
            again.stdout.starts_with(b"nothing to do"),
            "{gateway}: {again:?}"
        );
    }
}

fn run_replication_commands(shell: &Shell, page: &mut Page) {
    let listed = shell.run(&page.commands("Copies by policy"));
    assert_eq!(
        row(&listed, "video")
            .iter()
            .rev()
            .skip(1)
            .take(3)
            .collect::<Vec<_>>(),
        [&"sync", &"west=2+1", &"us-east-1,"]
    );
    for heading in [
        "Filters",
        "Objectives",
        "Copies on demand",
        "Rules of a bucket",
        "What is not copied yet",
        "Bandwidth limits",
        "Pins",
    ] {
        shell.run(&page.commands(heading));
    }
    shell.run("echo frame | aws s3 cp - s3://films/set-7/frame");
    let pinned = shell.run(&page.commands("Pins"));
    assert!(pinned.contains("west has all 1 object"), "{pinned}");
    shell.run("aws s3 rm s3://films/set-7/frame");
    shell.run("holdfast admin policy update video --no-copies-on-demand");
    let status = shell.run(&page.commands("Safe points"));
    assert!(status.contains("(safe points):"), "{status}");
}

fn a_refused_write_names_drives_only_in_the_log(server: &mut Server) {
    let put = Call::object("PUT", "books", "a,b=c/refused").body(b"entry");
    let refused = server.client_of("g1").expect(503, &put);
    let body = String::from_utf8_lossy(&refused.body);
    assert!(body.contains("Region west is unavailable"), "{body}");
    assert!(
        !body.contains("drive") && !body.contains("127.0.0.1"),
        "{body}"
    );
    let id = refused.header("x-amz-request-id").unwrap();
    server.wait_until("the log has the cause", DEADLINE, |server| {
        let log = server.log();
        log.lines().any(|line| {
            line.contains(id) && line.contains("region west: ") && line.contains("drive ")
        })
    });
}

fn state_of_west(server: &Server) -> serde_json::Value {
    server.admin_json(&["region", "list"])["regions"][1]["state"].clone()
}

/// The words of the last line of a table that begins with `name`.
fn row<'t>(table: &'t str, name: &str) -> Vec<&'t str> {
    let mut rows = table
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>());
    let found = rows.rfind(|words| words.first() == Some(&name));
    found.unwrap_or_else(|| panic!("no row {name}:\n{table}"))
}
