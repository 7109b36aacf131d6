//! Runs the actions of `remote.sh` as root on the machines, through the operator's own `ssh`.
//!
//! Standard input carries the password for `sudo`, the script, and then the action's files. So no secret is on a
//! command line or in a home folder.

use std::cell::RefCell;
use std::io::{self, Read};
use std::process::{Command, Output, Stdio};

use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_types::shell_word;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::machine::Machine;
use super::plan_copy::PlanCopy;

#[derive(Debug, Args)]
pub(super) struct SshArgs {
    /// The command that logs in to a machine, such as 'ssh -l admin -i key'. It is tried with each machine's name,
    /// then with its address.
    #[arg(
        long,
        value_name = "COMMAND",
        env = "HOLDFAST_SSH",
        default_value = "ssh"
    )]
    ssh: String,
}

pub(super) struct Ssh {
    command: String,
    /// The folder for the control sockets. Each machine has one shared connection, so that the
    /// operator logs in only once.
    sockets: TempDir,
    /// The last password that `sudo` accepted.
    password: RefCell<Option<String>>,
}

/// A machine that the operator is logged in to.
pub(super) struct Host<'a> {
    ssh: &'a Ssh,
    pub(super) destination: String,
    /// The prefix that runs a command as root.
    sudo: &'static str,
    /// The password for `sudo`; empty if it needs none.
    password_line: String,
}

/// The state of Holdfast on a machine.
#[derive(Debug, Default)]
pub(super) struct Installation {
    /// The id of the machine's cluster, and the machine's name in it.
    pub(super) identity: Option<(String, String)>,
    pub(super) version: Option<String>,
    /// The CPU architecture, as named by Debian's packages.
    pub(super) architecture: String,
    pub(super) is_running: bool,
    pub(super) has_used_drives: bool,
    /// Whether the machine has failed to serve since a run of `cluster apply` changed it.
    pub(super) is_broken: bool,
    /// The digest of the nodes, drives and layout that `cluster apply` last applied.
    pub(super) applied_digest: Option<String>,
    /// The path of the machine's installation folder, if an operator copied it to their home folder
    /// by hand and left it there.
    pub(super) leftover_folder: Option<String>,
    copy: String,
}

impl Ssh {
    pub(super) fn new(args: &SshArgs) -> anyhow::Result<Self> {
        // The path of a socket is limited to about 100 bytes.
        let sockets = TempDir::with_prefix_in("holdfast-ssh-", "/tmp");
        Ok(Self {
            command: args.ssh.clone(),
            sockets: sockets.context("can't create a folder in /tmp")?,
            password: RefCell::default(),
        })
    }

    /// Logs in to a machine by its name or else its address, and becomes root. `login` is empty, or
    /// `USER@`.
    pub(super) fn connect_to(&self, login: &str, machine: &Machine) -> anyhow::Result<Host<'_>> {
        let (address, mut failures) = (machine.address.to_string(), Vec::new());
        for host in [&machine.name, &address] {
            match self.log_in(&format!("{login}{host}"), &address) {
                Ok(host) => return host.become_root(),
                Err(error) => failures.push(format!("{host}: {error}")),
            }
        }
        bail!("can't log in to {} ({})", machine.name, failures.join("; "))
    }

    pub(super) fn connect(&self, destination: &str) -> anyhow::Result<Host<'_>> {
        let host = self.log_in(destination, "");
        host.with_context(|| format!("can't log in to {destination}"))?
            .become_root()
    }

    /// Logs in to `destination`. A name may resolve to any machine, so if `address` is given, the
    /// machine must have that address before it receives a secret.
    fn log_in(&self, destination: &str, address: &str) -> anyhow::Result<Host<'_>> {
        let mut host = Host {
            ssh: self,
            destination: destination.to_owned(),
            sudo: "",
            password_line: String::new(),
        };
        let output = host.capture(&["greet", address])?;
        // Read only the last line, because a login script may print lines of its own.
        host.sudo = match last_line(&output.stdout).as_str() {
            "root" => "",
            "sudo" => "sudo -n ",
            "sudo-with-password" => SUDO_WITH_PASSWORD,
            "no-sudo" => bail!("it has no sudo: install that, or add --ssh 'ssh -l root'"),
            "no-ip" => bail!("it lacks the program ip: install the package iproute2"),
            "other-address" => bail!("that machine does not have the address {address}"),
            _ => bail!("{}", failure(&output)),
        };
        Ok(host)
    }

    fn command(&self) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{} \"$@\"", self.command), "ssh"]);
        let socket = format!("ControlPath={}/%C", self.sockets.path().display());
        // These are only defaults: the operator's own options come first, and ssh keeps the first
        // value of each.
        for option in OPTIONS.into_iter().chain([socket.as_str()]) {
            command.args(["-o", option]);
        }
        command
    }
}

impl Host<'_> {
    fn become_root(mut self) -> anyhow::Result<Self> {
        if self.sudo != SUDO_WITH_PASSWORD {
            return Ok(self);
        }
        let destination = self.destination.clone();
        let (mut cached_password, mut refusal) =
            (self.ssh.password.borrow().clone(), String::new());
        for _ in 0..PASSWORD_ATTEMPTS {
            let prompt = format!("{refusal}The password for sudo on {destination}: ");
            let password = cached_password
                .take()
                .map_or_else(|| rpassword::prompt_password(prompt), Ok);
            let password = password.with_context(|| {
                format!("sudo on {destination} needs a password: run this command in a terminal")
            })?;
            self.password_line = format!("{password}\n");
            // Send only the password, because sudo would treat the script's lines as further
            // attempts.
            let input = self.password_line.as_bytes();
            let output = self.call(&format!("{SUDO_WITH_PASSWORD}true"), input, Stdio::piped)?;
            if output.status.success() {
                self.ssh.password.replace(Some(password));
                return Ok(self);
            }
            refusal = format!("{}\n", failure(&output));
        }
        bail!("sudo failed on {destination}: {}", refusal.trim_end())
    }

    pub(super) fn installation(
        &self,
        name: &str,
        drives: &[String],
    ) -> anyhow::Result<Installation> {
        let mut action = vec!["describe", name];
        action.extend(drives.iter().map(String::as_str));
        let output = self.capture(&action)?;
        let text = String::from_utf8_lossy(&output.stdout);
        let parts = text.split_once("plan-copy:\n");
        let Some((facts, copy)) = parts.filter(|_| output.status.success()) else {
            bail!("can't examine {}: {}", self.destination, failure(&output));
        };
        let fact = |name: &str| {
            let value = facts
                .lines()
                .find_map(|it| it.strip_prefix(name)?.strip_prefix(": "));
            value.filter(|it| !it.is_empty()).map(str::to_owned)
        };
        let pair = |text: String| text.split_once(' ').map(|it| (it.0.into(), it.1.into()));
        Ok(Installation {
            identity: fact("identity").and_then(pair),
            version: fact("version"),
            architecture: fact("architecture").unwrap_or_default(),
            is_running: fact("running").is_some(),
            has_used_drives: fact("used-drives").is_some(),
            is_broken: fact("broken").is_some(),
            applied_digest: fact("applied"),
            leftover_folder: fact("leftover"),
            copy: copy.to_owned(),
        })
    }

    /// Runs a `holdfast admin` command and parses its JSON output, regardless of the exit code.
    pub(super) fn admin<T: DeserializeOwned>(&self, arguments: &[&str]) -> anyhow::Result<T> {
        let output = self.capture(&[&["admin", "--json"], arguments].concat())?;
        let text = String::from_utf8_lossy(&output.stdout);
        let json = text.find('{').map_or("", |start| &text[start..]);
        serde_json::from_str(json)
            .ok()
            .with_context(|| failure(&output))
    }

    /// Runs an action, and returns its output.
    pub(super) fn query(&self, action: &[&str], files: &[u8]) -> anyhow::Result<String> {
        let output = self.run(action, files, Stdio::piped)?;
        ensure!(output.status.success(), "{}", failure(&output));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Runs an action whose output the operator sees. Returns whether it succeeded.
    pub(super) fn perform(&self, action: &[&str], files: impl Read + Send) -> anyhow::Result<bool> {
        Ok(self.run(action, files, Stdio::inherit)?.status.success())
    }

    fn capture(&self, action: &[&str]) -> anyhow::Result<Output> {
        self.run(action, io::empty(), Stdio::piped)
    }

    fn run(
        &self,
        action: &[&str],
        files: impl Read + Send,
        output: fn() -> Stdio,
    ) -> anyhow::Result<Output> {
        let arguments: Vec<_> = action.iter().map(|it| shell_word(it)).collect();
        let command = format!("{}bash -s -- {}", self.sudo, arguments.join(" "));
        let input = self.password_line.as_bytes().chain(SCRIPT.as_bytes());
        self.call(&command, input.chain(files), output)
    }

    fn call(
        &self,
        command: &str,
        mut input: impl Read + Send,
        output: fn() -> Stdio,
    ) -> anyhow::Result<Output> {
        let mut ssh = self.ssh.command();
        ssh.args(["-T", &self.destination, command]);
        ssh.stdin(Stdio::piped()).stdout(output()).stderr(output());
        let mut child = ssh.spawn().context("can't run sh")?;
        let mut stdin = child.stdin.take().expect("it is piped");
        std::thread::scope(|scope| {
            // If the copy fails, the action lacks input and reports that.
            scope.spawn(move || io::copy(&mut input, &mut stdin));
            Ok(child.wait_with_output()?)
        })
    }
}

impl Drop for Host<'_> {
    fn drop(&mut self) {
        let mut ssh = self.ssh.command();
        let _ignored = ssh.args(["-O", "exit", &self.destination]).output();
    }
}

impl Installation {
    /// Returns the machine's copy of the cluster's plan. `None` if the machine was last installed
    /// from the folder of a release before 0.20.0.
    pub(super) fn copy(&self) -> anyhow::Result<Option<PlanCopy>> {
        (!self.copy.is_empty())
            .then(|| PlanCopy::parse(&self.copy))
            .transpose()
    }
}

fn last_line(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes);
    text.trim()
        .lines()
        .last()
        .unwrap_or_default()
        .trim()
        .to_owned()
}

fn failure(output: &Output) -> String {
    let lines = [&output.stderr, &output.stdout].map(|it| last_line(it));
    let line = lines.into_iter().find(|it| !it.is_empty());
    let line = line.unwrap_or_else(|| format!("ssh ended with {}", output.status));
    line.trim_start_matches("holdfast: ")
        .trim_start_matches("error: ")
        .trim_end_matches('.')
        .to_owned()
}

const SCRIPT: &str = include_str!("templates/remote.sh");
/// With -k, sudo always reads the password, so that it never reaches the shell.
const SUDO_WITH_PASSWORD: &str = "sudo -k -S -p '' ";
const PASSWORD_ATTEMPTS: usize = 3;
const OPTIONS: [&str; 4] = [
    "ConnectTimeout=10",
    "ServerAliveInterval=15",
    "ControlMaster=auto",
    "ControlPersist=30m",
];
