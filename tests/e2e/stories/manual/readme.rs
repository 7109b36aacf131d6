//! The commands of the README, run as they are printed.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use crate::support::manual::{Page, Shell};
use crate::support::server::{binary, free_address};
use crate::support::{http, report_skip};

/// Stands in for Cargo, which has built the binary under test with the same settings.
const CARGO: &str = r#"[ "$1 $2" = "run --" ] && CARGO=cargo exec -a target/debug/holdfast target/debug/holdfast "${@:3}""#;

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

#[test]
fn the_commands_of_the_readme_work() {
    if Command::new("aws").arg("--version").output().is_err() {
        return report_skip("the README's commands need the aws CLI");
    }
    let mut page = Page::read("README.md");
    one_machine(&mut page);
    three_machines(&mut page);
    for tested in ["docs/containers.md", "docs/kubernetes.md"] {
        assert_tested_in(&page.commands("Containers and Kubernetes"), tested);
    }
    // Skip these commands, because they run this test.
    page.skip("Test", &["tests/run ", "tests/run ci "]);
}

fn one_machine(page: &mut Page) {
    let (s3, admin) = (free_address(), free_address());
    let shell = Shell::new("readme")
        .with_program("cargo", CARGO)
        .with_variable("HOLDFAST_LISTEN", &s3.to_string())
        .with_variable("HOLDFAST_ADMIN_LISTEN", &admin.to_string())
        .with_variable("HOLDFAST_ADMIN_ENDPOINT", &format!("http://{admin}"))
        .with_variable("AWS_ENDPOINT_URL", &format!("http://{s3}"))
        .replacing("127.0.0.1:9000", &s3.to_string());
    let debug = shell.folder().join("target/debug");
    fs::create_dir_all(&debug).unwrap();
    symlink(binary().canonicalize().unwrap(), debug.join("holdfast")).unwrap();

    let serve = format!("exec {}", page.commands("One machine"));
    let banner = shell.folder().join("banner");
    let mut serve = shell.command(&serve);
    serve.stdout(fs::File::create(&banner).unwrap());
    let mut server = Running(serve.spawn().unwrap());
    let started = Instant::now();
    while !http::get(admin, "/readyz").is_ok_and(|response| response.status == 200) {
        assert_eq!(server.0.try_wait().unwrap(), None, "the server ended");
        assert!(started.elapsed() < Duration::from_secs(180), "not ready");
        std::thread::sleep(Duration::from_millis(50));
    }
    let output = shell.run(&page.commands("One machine"));
    assert!(output.contains("s3://films/film.mp4"), "{output}");
    assert!(output.contains("drives/02"), "{output}");
    let banner = fs::read_to_string(banner).unwrap();
    for advice in ["cargo run --release", " target/debug/holdfast admin status"] {
        assert!(banner.contains(advice), "{banner}");
    }
}

fn three_machines(page: &mut Page) {
    let shell = Shell::new("readme-init");
    shell.run(&page.commands("Three machines"));
    let machines = shell.folder().join("holdfast-cluster/machines");
    for machine in ["m1", "m2", "m3"] {
        assert!(machines.join(machine).join("install.sh").is_file());
    }
    assert_tested_in(&page.commands("Three machines"), "docs/three-machines.md");
    assert_tested_in(&page.commands("Two regions"), "docs/several-sites.md");
}

/// Checks that `commands` also appear in `page`, whose test runs them. Used for commands that need
/// other machines or a container engine.
fn assert_tested_in(commands: &str, page: &str) {
    let text = fs::read_to_string(crate::support::root().join(page)).unwrap();
    for command in commands.lines().map(without_comment) {
        let is_there = text.lines().any(|line| without_comment(line) == command);
        assert!(is_there, "`{command}` is not in {page}");
    }
}

fn without_comment(line: &str) -> &str {
    line.split_once(" #").map_or(line, |it| it.0).trim()
}
