//! The examples at the end of `--help` and of the man pages.

use clap::Command;

/// Adds the examples to `command` and its subcommands. `path` is its full name, such as `holdfast admin`.
pub(super) fn add(mut command: Command, path: &str) -> Command {
    if let Some((_, examples)) = EXAMPLES.iter().find(|(name, _)| *name == path) {
        let examples: Vec<String> = examples
            .iter()
            .map(|(purpose, arguments)| format!("  # {purpose}\n  {path} {arguments}"))
            .collect();
        command = command.after_help(format!("Examples:\n{}", examples.join("\n\n")));
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        add(subcommand, &path)
    })
}

/// The purpose of an example, and its arguments.
type Example = (&'static str, &'static str);

const EXAMPLES: &[(&str, &[Example])] = &[
    (
        "holdfast serve",
        &[
            (
                "Try it out, with six folders in ./holdfast-data as drives",
                "--bucket films",
            ),
            (
                "Store objects on four disks",
                "--drive /mnt/disk1 /mnt/disk2 /mnt/disk3 /mnt/disk4",
            ),
        ],
    ),
    (
        "holdfast cluster init",
        &[
            (
                "Write the files for three machines with two drives each",
                "m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 --drive /srv/disk1 --drive /srv/disk2",
            ),
            (
                "Add a machine that has other drives",
                "m4=10.0.0.4,drive=/srv/big,drive=/srv/small",
            ),
        ],
    ),
    (
        "holdfast cluster apply",
        &[
            ("Show which machines would restart", "--dry-run"),
            ("Leave out a dead machine", "--skip m3"),
        ],
    ),
    (
        "holdfast admin status",
        &[(
            "For scripts: exit 3 on a warning and 4 on a critical finding",
            "--check --json",
        )],
    ),
    (
        "holdfast admin usage",
        &[
            (
                "Bill the teams for January",
                "--by account --to 2027-01-31 --csv",
            ),
            ("Find the busiest key", "--by key --minutes 5"),
            ("Find cold data", "--folders films --sizes"),
        ],
    ),
    (
        "holdfast admin verify",
        &[("Read and check every stored byte", "--deep")],
    ),
    (
        "holdfast admin apply",
        &[
            ("Show what would change", "cluster.toml --dry-run"),
            ("Make the changes", "cluster.toml"),
            ("Exit 3 if the store differs", "cluster.toml --check"),
        ],
    ),
    (
        "holdfast admin policy create",
        &[(
            "Use 3 data and 2 parity fragments, but three copies for keys in logs/",
            "video --erasure 3+2 --rule prefix=logs/,copies=3",
        )],
    ),
    (
        "holdfast admin policy update",
        &[("Change the layout of new objects", "video --erasure 4+2")],
    ),
    (
        "holdfast admin bucket create",
        &[
            ("Use the default storage policy", "photos"),
            ("Use the storage policy `video`", "footage --policy video"),
        ],
    ),
    (
        "holdfast admin bucket publish",
        &[(
            "Let anyone read the objects in posters/",
            "films --prefix posters/",
        )],
    ),
    (
        "holdfast admin bucket reencode",
        &[
            (
                "Count the objects whose layout differs from the bucket's policy",
                "films --dry-run",
            ),
            ("Convert them and show the progress", "films --watch"),
        ],
    ),
    (
        "holdfast admin iam user create",
        &[(
            "Create a user, who has no rights until a policy is attached",
            "ann",
        )],
    ),
    (
        "holdfast admin iam user attach",
        &[(
            "Give a user the built-in policy `read-write`",
            "ann read-write",
        )],
    ),
    (
        "holdfast admin iam key create",
        &[(
            "Create a key that has a user's rights for 90 days",
            "--user ann --expires 90d",
        )],
    ),
    (
        "holdfast admin iam explain",
        &[(
            "Show whether a user may read an object, and why",
            "--as ann GetObject s3://films/a.mp4",
        )],
    ),
    (
        "holdfast admin key create",
        &[(
            "Create a root key that can only read one bucket",
            "--bucket films --read-only --description player",
        )],
    ),
    (
        "holdfast admin drive add",
        &[(
            "Add an empty disk that is mounted on the server",
            "/mnt/disk5",
        )],
    ),
    (
        "holdfast admin node add",
        &[(
            "Add a running storage node with all its drives",
            "n4 --address 10.0.0.4:9100",
        )],
    ),
    (
        "holdfast admin snapshot create",
        &[
            ("Take the snapshot v1 of a bucket", "films v1"),
            (
                "Take a snapshot of two buckets at the same point",
                "films photos before-cleanup",
            ),
        ],
    ),
    (
        "holdfast admin snapshot restore",
        &[
            (
                "Show what a restore of the snapshot v1 would change",
                "films v1 --dry-run",
            ),
            (
                "Restore only the keys in posters/",
                "films v1 --prefix posters/ --yes",
            ),
        ],
    ),
    (
        "holdfast history restore",
        &[
            (
                "Bring back the deleted files of a folder",
                "s3://films/raw/ --yes",
            ),
            (
                "Put a file back to a point that `history show` listed",
                "s3://films/raw/a.mov --to cut.7 --yes",
            ),
        ],
    ),
    (
        "holdfast share create",
        &[
            (
                "Let anyone with the link browse and download a folder for 30 days",
                "s3://films/trailer/ --for 30d",
            ),
            (
                "Let a customer send up to 50 GiB into a folder",
                "s3://films/inbox/ --upload 50GiB",
            ),
        ],
    ),
    (
        "holdfast admin metadata backup",
        &[(
            "Write a backup to a new file on the server's machine",
            "--to /backup/monday.image",
        )],
    ),
];

#[cfg(test)]
mod tests {
    use clap::FromArgMatches;

    use super::*;
    use crate::cli::Cli;

    /// The full name of the command that `line` runs.
    fn command_of(line: &str) -> String {
        let matches = Cli::with_examples().try_get_matches_from(line.split_whitespace());
        let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
        Cli::from_arg_matches(&matches).unwrap();
        let levels = std::iter::successors(matches.subcommand(), |(_, below)| below.subcommand());
        levels.fold("holdfast".to_owned(), |path, (name, _)| {
            format!("{path} {name}")
        })
    }

    fn help(path: &str) -> String {
        let words = path.split(' ').chain(["--help"]);
        let root = Cli::with_examples().term_width(100);
        root.try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn every_example_parses_as_its_own_command_and_is_in_its_help() {
        assert!(EXAMPLES.len() >= 20);
        for (path, examples) in EXAMPLES {
            assert!(!examples.is_empty(), "{path}");
            let help = help(path);
            for (_, arguments) in *examples {
                let line = format!("{path} {arguments}");
                assert_eq!(command_of(&line), *path);
                // This also fails if the line is wrapped, which would break it when pasted.
                assert!(help.contains(&line), "{line} is not in:\n{help}");
            }
        }
    }

    #[test]
    fn the_global_flags_have_their_own_heading() {
        let help = help("holdfast admin bucket create");
        let (options, _) = help.split_once("Examples:").unwrap();
        let (own, global) = options.split_once("Global options:").unwrap();
        assert!(own.contains("--policy") && !global.contains("--policy"));
        let root = Cli::with_examples();
        for flag in root.find_subcommand("admin").unwrap().get_arguments() {
            let flag = format!("--{}", flag.get_long().unwrap());
            assert!(global.contains(&flag) && !own.contains(&flag), "{flag}");
        }
    }
}
