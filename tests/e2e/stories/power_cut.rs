//! Simulates a power cut of the whole machine (F3). The process is killed, and the file systems of
//! all six drives and the data folder are shut down at once. After remounting, which replays their
//! journals, every acknowledged write must have survived.
//!
//! For unsynced data, `FS_IOC_SHUTDOWN` without a log flush is equivalent to a power cut. The story
//! needs root, loop devices, mkfs.ext4 and python3. Without them it reports that it was skipped, or
//! fails if `HOLDFAST_POWER_CUT=require`. `HOLDFAST_POWER_CUT_ROUNDS` sets the number of cuts.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::client::{Call, Client};
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "cut";
const ROUNDS: u64 = 2;
const WRITERS: u64 = 4;
/// The limit per writer and round. The power is cut long before it is reached.
const MOST_WRITES: usize = 2000;
const DEADLINE: Duration = Duration::from_secs(120);
/// Larger than the 1 GiB that a drive keeps in reserve. The image is sparse.
const IMAGE_BYTES: u64 = 1536 << 20;

/// Takes a process id, which may be empty, and mount points. The process is killed first, because
/// an fsync that races with the shutdown can return 0 for lost data, which no process sees in a
/// real power cut.
const CUT_POWER: &str = "
import fcntl, os, signal, struct, sys
pid, *points = sys.argv[1:]
folders = [os.open(point, os.O_RDONLY) for point in points]
if pid:
    os.kill(int(pid), signal.SIGKILL)
for folder in folders:
    fcntl.ioctl(folder, 0x8004587d, struct.pack('I', 2))
";

/// The expected state of a key after its last change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExpectedState {
    There,
    Gone,
    Unknown,
}

type Ledger = BTreeMap<String, ExpectedState>;

/// The data folder and each drive on a file system of its own.
struct Disks {
    /// Images and where they are mounted, the data folder's first.
    places: Vec<(PathBuf, PathBuf)>,
}

impl Disks {
    fn make(server: &Server) -> Result<Self, String> {
        let mut disks = Self { places: Vec::new() };
        let data = server.data();
        let drives = (1..=6).map(|number| server.drive(number));
        for (number, point) in std::iter::once(data.clone()).chain(drives).enumerate() {
            let image = data.with_file_name(format!("image-{number}"));
            let file = fs::File::create(&image).map_err(|error| error.to_string())?;
            file.set_len(IMAGE_BYTES).map_err(|e| e.to_string())?;
            run("mkfs.ext4", &["-q", "-F", text(&image)])?;
            fs::create_dir_all(&point).map_err(|error| error.to_string())?;
            run("mount", &["-o", "loop", text(&image), text(&point)])?;
            disks.places.push((image, point.clone()));
            fs::remove_dir(point.join("lost+found")).map_err(|e| e.to_string())?;
        }
        Ok(disks)
    }

    /// Kills the process and shuts down all the file systems.
    fn cut_power(&self, pid: Option<u32>) -> Result<(), String> {
        let pid = pid.map(|pid| pid.to_string()).unwrap_or_default();
        let mut arguments = vec!["-c", CUT_POWER, &pid];
        arguments.extend(self.places.iter().map(|(_, point)| text(point)));
        run("python3", &arguments)
    }

    fn mount_again(&self) {
        for (_, point) in self.places.iter().rev() {
            // The process that used the mount may need a moment to exit.
            let began = Instant::now();
            while let Err(why) = run("umount", &[text(point)]) {
                assert!(began.elapsed() < DEADLINE, "{why}");
                std::thread::sleep(Duration::from_millis(100));
            }
        }
        for (image, point) in &self.places {
            // A drive's mount point is in the data folder, and may have been lost in the cut.
            fs::create_dir_all(point).unwrap();
            run("mount", &["-o", "loop", text(image), text(point)]).unwrap();
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for (_, point) in self.places.iter().rev() {
            let _not_mounted = run("umount", &["-l", text(point)]);
        }
    }
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let done = Command::new(program)
        .args(arguments)
        .output()
        .map_err(|error| format!("{program}: {error}"))?;
    match done.status.success() {
        true => Ok(()),
        false => Err(format!(
            "{program}: {}",
            String::from_utf8_lossy(&done.stderr).trim()
        )),
    }
}

fn body_of(key: &str) -> Vec<u8> {
    let number: u64 = key.rsplit('/').next().unwrap().parse().unwrap();
    let lens = [900, 60_000, 700_000, 5, 1_500_000, 200_000];
    Random::new(number).bytes(lens[number as usize % lens.len()])
}

/// Writes until the server stops responding, and deletes every fourth object a little later.
fn write(client: &Client, first: u64, told: &Mutex<Ledger>, stopped: &AtomicBool) {
    let note = |key: &str, what| told.lock().unwrap().insert(key.to_owned(), what);
    for number in (first..).step_by(WRITERS as usize).take(MOST_WRITES) {
        let key = format!("object/{number}");
        note(&key, ExpectedState::Unknown);
        let call = Call::object("PUT", BUCKET, &key).body(&body_of(&key));
        match client.try_send(&call) {
            Ok(answer) if answer.status == 200 => note(&key, ExpectedState::There),
            _ if stopped.load(Ordering::SeqCst) => return,
            other => panic!("{key}: {:?}", other.map(|answer| answer.shown())),
        };
        let old = number.checked_sub(3 * WRITERS).filter(|old| *old >= first);
        if let Some(old) = old.filter(|_| ((number - first) / WRITERS).is_multiple_of(4)) {
            let key = format!("object/{old}");
            note(&key, ExpectedState::Unknown);
            match client.try_send(&Call::object("DELETE", BUCKET, &key)) {
                Ok(answer) if answer.status == 204 => note(&key, ExpectedState::Gone),
                _ if stopped.load(Ordering::SeqCst) => return,
                other => panic!("{key}: {:?}", other.map(|answer| answer.shown())),
            };
        }
    }
}

/// Runs the writers, and cuts the power once enough further writes are acknowledged.
fn write_and_cut(server: &mut Server, disks: &Disks, round: u64, ledger: &mut Ledger) {
    let client = server.client();
    let (told, stopped) = (Mutex::new(std::mem::take(ledger)), AtomicBool::new(false));
    let sure = |told: &Ledger| {
        told.values()
            .filter(|t| **t != ExpectedState::Unknown)
            .count()
    };
    let goal = sure(&told.lock().unwrap()) + 20 + 7 * round as usize;
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (client, told, stopped) = (&client, &told, &stopped);
            let first = round * 1_000_000 + writer;
            scope.spawn(move || write(client, first, told, stopped));
        }
        server.wait_until("objects were written", DEADLINE, |_| {
            sure(&told.lock().unwrap()) >= goal
        });
        stopped.store(true, Ordering::SeqCst);
        let cut = disks.cut_power(Some(server.pid()));
        server.kill();
        cut.unwrap();
    });
    *ledger = told.into_inner().unwrap();
}

/// Checks each object against the ledger, and records its actual state for later rounds.
fn assert_matches_ledger(client: &Client, ledger: &mut Ledger, round: u64) {
    for (key, told) in ledger {
        let answer = client.get(BUCKET, key);
        let found = answer.status == 200;
        assert!(found || answer.status == 404, "{key}: {}", answer.shown());
        assert!(!found || answer.body == body_of(key), "{key} is torn");
        let now = if found {
            ExpectedState::There
        } else {
            ExpectedState::Gone
        };
        assert!(
            *told == ExpectedState::Unknown || *told == now,
            "round {round}: {key} was {told:?} and is {now:?}"
        );
        *told = now;
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn f3_the_power_of_all_disks_is_cut_at_once_and_nothing_acknowledged_is_lost() {
    let mut server = Server::prepare("power-cut");
    let made = Disks::make(&server).and_then(|disks| {
        disks.cut_power(None)?;
        disks.mount_again();
        Ok(disks)
    });
    let disks = match made {
        Ok(disks) => disks,
        Err(why) if std::env::var("HOLDFAST_POWER_CUT").as_deref() == Ok("require") => {
            panic!("no power cut here: {why}");
        }
        Err(why) => {
            println!("skipped: real power cuts were not tested here ({why})");
            return;
        }
    };
    let rounds = std::env::var("HOLDFAST_POWER_CUT_ROUNDS");
    let rounds = rounds.map_or(ROUNDS, |text| text.parse().unwrap());
    server.restart();
    server.client().create_bucket(BUCKET);
    let mut ledger = Ledger::new();
    for round in 0..rounds {
        write_and_cut(&mut server, &disks, round, &mut ledger);
        disks.mount_again();
        server.restart();
        assert_matches_ledger(&server.client(), &mut ledger, round);
    }
    println!("{rounds} power cuts, {} objects", ledger.len());
    server.finish_and_verify(DEADLINE);
}
