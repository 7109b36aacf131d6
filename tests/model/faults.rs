//! Injects drive faults during a run. Two drives, the victims, vanish and return stale, get
//! corrupted, are wiped and replaced, swap places, fill up and become read-only. The process is
//! killed too. The layout is only guaranteed to survive two failed drives. At the end all faults
//! are cleared, and full redundancy must return.
//!
//! Each fault waits until the server has noticed the outcome of the previous one.

use std::fs;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::run::Run;
use crate::support::drives::{ROOMY, damage, empty, fill, mount, remount, replace};
use crate::support::random::Random;
use crate::support::server::Server;

const DEADLINE: Duration = Duration::from_secs(120);
/// The condition of a victim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Health {
    Good,
    Away,
    /// Emptied, and not yet replaced.
    Wiped,
    Full,
    ReadOnly,
}

/// A drive into which faults are injected.
#[derive(Debug)]
struct Victim {
    drive: usize,
    health: Health,
    /// Whether it is a separate file system, which can be filled and made read-only but not moved.
    is_mount: bool,
    folder: PathBuf,
}

/// The victims and their condition.
#[derive(Debug)]
pub(crate) struct Faults {
    drives: usize,
    victims: [Victim; 2],
    /// Whether corruption may still be undetected, so that a write may lose a drive at any time.
    damaged: bool,
    /// Number of faults injected so far.
    done: u64,
}

impl Faults {
    /// Chooses the victims. Call it before the server's first start.
    pub(crate) fn prepare(server: &Server, drives: usize, random: &mut Random) -> Self {
        let first = random.below(drives as u64) as usize;
        let second = (first + 1 + random.below(drives as u64 - 1) as usize) % drives;
        let with_mount = random.percent(50);
        let victim = |number: usize, is_mount: bool| {
            let folder = server.drive(number + 1);
            Victim {
                drive: number + 1,
                health: Health::Good,
                is_mount: is_mount && mount(&folder),
                folder,
            }
        };
        Self {
            drives,
            victims: [victim(first, false), victim(second, with_mount)],
            damaged: false,
            done: 0,
        }
    }

    /// Returns whether any fault is active, in which case a write may be refused.
    pub(crate) fn any(&self) -> bool {
        let mut victims = self.victims.iter();
        self.damaged || victims.any(|victim| victim.health != Health::Good)
    }

    pub(crate) fn is_victim(&self, folder: &Path) -> bool {
        self.victims
            .iter()
            .any(|it| it.folder.file_name() == folder.file_name())
    }

    /// Injects or clears a random fault on a victim.
    pub(crate) fn change(&mut self, run: &mut Run) {
        let which = run.random.below(2) as usize;
        let choice = run.random.below(12);
        let Victim {
            drive,
            health,
            is_mount,
            ref folder,
        } = self.victims[which];
        let folder = folder.clone();
        match (health, choice) {
            (Health::Good, 0..4) if !is_mount => {
                run.note(format!("drive {drive} vanishes"));
                let removed_path = removed_path(&folder);
                fs::create_dir_all(removed_path.parent().expect("it is in a folder"))
                    .and_then(|()| fs::rename(&folder, removed_path))
                    .expect("a folder can be moved");
                self.victims[which].health = Health::Away;
                self.done += 1;
            }
            (Health::Good, 0..3) => {
                run.note(format!("drive {drive} is full"));
                fill(&folder);
                self.victims[which].health = Health::Full;
                self.done += 1;
            }
            (Health::Good, 3) => {
                run.note(format!("drive {drive} becomes read-only"));
                // Files that are open for writing would block the read-only remount.
                run.server.kill();
                remount(&folder, "ro");
                run.server.restart_degraded();
                self.victims[which].health = Health::ReadOnly;
                self.done += 1;
            }
            (Health::Good, 4..7) => {
                run.note(format!("drive {drive} is damaged"));
                self.damaged = true;
                self.done += 1;
                damage(&folder, &mut run.random);
            }
            (Health::Good, 7) => {
                run.note(format!("drive {drive} is wiped"));
                empty(&folder);
                self.victims[which].health = Health::Wiped;
                self.done += 1;
            }
            (Health::Good, 8 | 9) => self.swap(run),
            (Health::Good, _) => {}
            (_, 10 | 11) => {
                run.note("killed while a drive is ill");
                self.done += 1;
                run.server.kill();
                run.server.restart_degraded();
                self.await_drives_online(run);
            }
            (_, 0..6) => {
                run.note(format!("drive {drive} is mended ({health:?})"));
                self.mend(run, which);
            }
            _ => {}
        }
    }

    /// Swaps the victims' folders, if both are healthy and movable.
    fn swap(&mut self, run: &mut Run) {
        let [one, other] = &self.victims;
        let may = |victim: &Victim| victim.health == Health::Good && !victim.is_mount;
        if !may(one) || !may(other) {
            return;
        }
        let (first, second) = (&one.folder, &other.folder);
        run.note(format!("drives {} and {} swap", one.drive, other.drive));
        self.done += 1;
        let before = [id_at(&run.server, first), id_at(&run.server, second)];
        let aside = first.with_extension("aside");
        fs::rename(first, &aside).expect("a folder can be renamed");
        fs::rename(second, first).expect("a folder can be renamed");
        fs::rename(&aside, second).expect("a folder can be renamed");
        let what = "drives that changed places are found";
        run.server.wait_until(what, DEADLINE, |server| {
            let after = [id_at(server, second), id_at(server, first)];
            before.iter().all(Option::is_some) && after == before
        });
        self.await_drives_online(run);
    }

    /// Clears a victim's fault as an operator would.
    fn mend(&mut self, run: &mut Run, which: usize) {
        let victim = &mut self.victims[which];
        let folder = &victim.folder;
        match victim.health {
            Health::Good => return,
            Health::Away => restore(folder),
            Health::Full => remount(folder, ROOMY),
            Health::ReadOnly => {
                run.server.kill();
                remount(folder, "rw");
                run.server.restart_degraded();
            }
            Health::Wiped => replace(&mut run.server, folder),
        }
        victim.health = Health::Good;
        self.await_drives_online(run);
    }

    /// Waits until the server sees all healthy drives as online.
    fn await_drives_online(&self, run: &mut Run) {
        let ill = self.victims.iter().filter(|v| v.health != Health::Good);
        let well = self.drives - ill.count();
        let what = "drives that are back are known";
        run.server.wait_until(what, DEADLINE, |server| {
            let view = server.admin_json(&["drive", "list"]);
            let drives = view["drives"].as_array().expect("drives are listed");
            drives.iter().filter(|d| d["state"] == "online").count() >= well
        });
        if !self.any() {
            // With no fault left, writes must succeed.
            let what = "writes are taken again";
            run.server.wait_until(what, DEADLINE, |server| {
                let ready = server.admin_get("/readyz?writes");
                ready.is_ok_and(|answer| answer.status == 200)
            });
        }
    }

    /// Clears all faults and waits until the workers have restored full redundancy.
    pub(crate) fn heal(&mut self, run: &mut Run) {
        for which in 0..self.victims.len() {
            self.mend(run, which);
        }
        self.await_drives_online(run);
        run.server.wait_until_every_byte_is_whole(DEADLINE);
        self.damaged = false;
        run.note(format!("{} faults repaired", self.done));
    }
}

impl Drop for Faults {
    fn drop(&mut self) {
        for victim in self.victims.iter().filter(|victim| victim.is_mount) {
            let umount = Command::new("umount")
                .arg("-l")
                .arg(&victim.folder)
                .status();
            umount.ok();
        }
    }
}

/// The id of the drive that is in `folder`, if the server knows of one.
fn id_at(server: &Server, folder: &Path) -> Option<String> {
    let path = fs::canonicalize(folder).ok()?;
    let view = server.admin_json(&["drive", "list"]);
    let drives = view["drives"].as_array().expect("drives are listed");
    let found = drives
        .iter()
        .find(|drive| drive["path"].as_str() == path.to_str() && drive["state"] == "online");
    Some(found?["id"].as_str()?.to_owned())
}

/// Returns the path of a removed drive's folder. It is outside the drives folder, where a start
/// would find it.
fn removed_path(folder: &Path) -> PathBuf {
    let drive = folder.file_name().expect("a drive's folder has a name");
    let test = folder.ancestors().nth(3).expect("it is in a data folder");
    test.join("away").join(drive)
}

/// Moves a drive's folder back. Any folder that the server created in its place must be empty.
fn restore(folder: &Path) {
    if folder.exists() {
        fs::remove_dir(folder).expect("nobody writes where a drive is missing");
    }
    fs::rename(removed_path(folder), folder).expect("a folder can be renamed");
}
