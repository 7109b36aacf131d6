//! Runs the commands of a manual page as they are printed.
//!
//! A [`Page`] hands out its `sh` and `console` blocks by heading. Dropping it fails the test if one of them was
//! never taken, so a command that is added to a tested page can't go untested. A [`Shell`] runs them through bash.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::server::{ACCESS_KEY, SECRET_KEY, Server, binary, free_address, root_folder};

/// The fenced blocks of a Markdown file that a test has not taken yet.
pub struct Page {
    path: String,
    blocks: Vec<Block>,
}

struct Block {
    heading: String,
    language: String,
    text: String,
}

impl Page {
    /// `path` is relative to the repository, such as `docs/regions.md`.
    pub fn read(path: &str) -> Self {
        let file = crate::root().join(path);
        let text = fs::read_to_string(file).expect("the page exists");
        let (mut blocks, mut heading) = (Vec::new(), "");
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if line.starts_with('#') {
                heading = line.trim_start_matches('#').trim();
            } else if let Some((indent, language)) = line.split_once("```") {
                let inside = lines.by_ref().take_while(|line| line.trim() != "```");
                let inside = inside.map(|line| line.strip_prefix(indent).unwrap_or(line));
                blocks.push(Block {
                    heading: heading.to_owned(),
                    language: language.to_owned(),
                    text: inside.flat_map(|line| [line, "\n"]).collect(),
                });
            }
        }
        let path = path.to_owned();
        Self { path, blocks }
    }

    /// Takes the next `sh` or `console` block under `heading` and returns its commands.
    pub fn commands(&mut self, heading: &str) -> String {
        let mut blocks = self.blocks.iter();
        let found = blocks.position(|block| block.heading == heading && block.has_commands());
        let at =
            found.unwrap_or_else(|| panic!("{}: no block left under \"{heading}\"", self.path));
        self.blocks.remove(at).commands()
    }

    /// Takes the next block of commands under `heading` without running it. Each command must begin
    /// with the matching entry of `starts`. Say in a comment which other test runs them.
    pub fn skip(&mut self, heading: &str, starts: &[&str]) {
        let commands = self.commands(heading).replace("\\\n", "");
        let is_command = |line: &&str| !line.is_empty() && !line.starts_with('#');
        let lines: Vec<&str> = commands.lines().filter(is_command).collect();
        let mut pairs = lines.iter().zip(starts);
        assert!(
            lines.len() == starts.len() && pairs.all(|(line, start)| line.starts_with(start)),
            "{}, \"{heading}\": the test skips {starts:?}, but the page has {lines:?}",
            self.path
        );
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let left = self.blocks.iter().filter(|block| block.has_commands());
        let left: Vec<_> = left.map(|block| (&block.heading, &block.text)).collect();
        assert!(
            left.is_empty() || std::thread::panicking(),
            "{}: no test runs these commands: {left:#?}",
            self.path
        );
    }
}

impl Block {
    fn has_commands(&self) -> bool {
        matches!(self.language.as_str(), "sh" | "bash" | "shell" | "console")
    }

    /// In a `console` block, commands start with `$ ` and continue after a backslash. The rest is output.
    fn commands(self) -> String {
        if self.language != "console" {
            return self.text;
        }
        let mut commands = String::new();
        for line in self.text.lines() {
            let continued = commands.ends_with("\\\n").then_some(line);
            if let Some(command) = continued.or(line.strip_prefix("$ ")) {
                commands.extend([command, "\n"]);
            }
        }
        commands
    }
}

/// Runs commands in its own folder, with the binary under test as `holdfast`. Each run is a new
/// bash that stops at the first failure. Files carry over to the next run, but variables do not.
pub struct Shell {
    root: PathBuf,
    variables: Vec<(String, String)>,
    replacements: Vec<(String, String)>,
}

impl Shell {
    /// A shell without keys or endpoints.
    pub fn new(name: &str) -> Self {
        let root = root_folder().join(format!("{name}-shell-{}", free_address().port()));
        fs::remove_dir_all(&root).ok();
        for folder in ["bin", "home"] {
            fs::create_dir_all(root.join(folder)).expect("the test folder can be created");
        }
        let binary = binary().canonicalize().expect("the binary exists");
        symlink(binary, root.join("bin/holdfast")).expect("a link can be created");
        let shell = Self {
            root,
            variables: Vec::new(),
            replacements: Vec::new(),
        };
        // Debian's aws predates AWS_ENDPOINT_URL, and would send the request to Amazon.
        let aws = r#"PATH=${PATH#*:} exec aws --endpoint-url "${AWS_ENDPOINT_URL:?}" "$@""#;
        shell.with_program("aws", aws)
    }

    /// A shell in which `holdfast admin` and `aws` reach `server` with the root key.
    pub fn of(name: &str, server: &Server) -> Self {
        Self::new(name)
            .with_variable(
                "HOLDFAST_ADMIN_ENDPOINT",
                &format!("http://{}", server.admin),
            )
            .with_variable("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
            .with_variable("HOLDFAST_SECRET_KEY", SECRET_KEY)
            .with_variable("AWS_ENDPOINT_URL", &format!("http://{}", server.s3))
            .with_variable("AWS_ACCESS_KEY_ID", ACCESS_KEY)
            .with_variable("AWS_SECRET_ACCESS_KEY", SECRET_KEY)
            .with_variable("AWS_DEFAULT_REGION", "us-east-1")
    }

    pub fn with_variable(mut self, name: &str, value: &str) -> Self {
        self.variables.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Replaces `printed` in every command, for a port or a path that a test can't use.
    pub fn replacing(mut self, printed: &str, used: &str) -> Self {
        self.replacements
            .push((printed.to_owned(), used.to_owned()));
        self
    }

    /// Puts a bash script on the `PATH` as the program `name`.
    pub fn with_program(self, name: &str, script: &str) -> Self {
        let file = self.root.join("bin").join(name);
        // Never write through the link to the binary.
        fs::remove_file(&file).ok();
        fs::write(&file, format!("#!/usr/bin/env bash\n{script}\n")).expect("it can be written");
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("it is ours");
        self
    }

    /// The working folder of the commands.
    pub fn folder(&self) -> PathBuf {
        self.root.join("home")
    }

    /// The bash that would run `commands`, for commands that must fail or that keep running.
    pub fn command(&self, commands: &str) -> Command {
        let replace =
            |text: String, (printed, used): &(String, String)| text.replace(printed, used);
        let script = self.replacements.iter().fold(commands.to_owned(), replace);
        let mut bash = Command::new("bash");
        for (name, _) in std::env::vars() {
            if name.starts_with("AWS_") || name.starts_with("HOLDFAST_") {
                bash.env_remove(name);
            }
        }
        let path = std::env::var("PATH").expect("PATH is set");
        bash.args(["-euo", "pipefail", "-c", &script])
            .current_dir(self.folder())
            .env(
                "PATH",
                format!("{}:{path}", self.root.join("bin").display()),
            )
            .env("AWS_CONFIG_FILE", self.root.join("aws-config"))
            .env(
                "AWS_SHARED_CREDENTIALS_FILE",
                self.root.join("aws-credentials"),
            )
            .envs([("AWS_EC2_METADATA_DISABLED", "true"), ("AWS_PAGER", "")])
            .env("no_proxy", "*")
            .envs(self.variables.iter().cloned())
            .stdin(Stdio::null());
        bash
    }

    /// Runs `commands`, which must all succeed, and returns their standard output.
    pub fn run(&self, commands: &str) -> String {
        let output = self.command(commands).output().expect("bash starts");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let status = output.status;
        assert!(
            status.success(),
            "{commands}failed ({status}):\n{stdout}{stderr}"
        );
        stdout
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            fs::remove_dir_all(&self.root).ok();
        }
    }
}
