//! Measures a drive's memory and start time with N and 10 N fragments, packed and as files.
//!
//! `cargo run --release -p holdfast-storage-node --example index -- [N]` works in the temporary folder. Each start is a
//! new process with a warm page cache. The files are empty hard links, because a start reads only their names.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_storage_node::conformance::Sample;
use holdfast_storage_node::{DriveConfig, LocalStore, StoreConfig, format_drive};
use holdfast_types::{BlobId, ClusterId, DriveId, FragmentStore, Region};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const CLUSTER: ClusterId = ClusterId::from_bytes([1; 16]);
const DRIVE: DriveId = DriveId::from_bytes([2; 16]);
/// Below ext4's limit on the links to one file.
const LINKS: u64 = 50_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let small = match &arguments[..] {
        [] => 1 << 20,
        [count] => count.parse()?,
        [_start, path] => return start(Path::new(path)).await,
        _ => return Err("usage: index [N]".into()),
    };
    for kind in ["packed", "files"] {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("drive");
        format_drive(&path, CLUSTER, DRIVE)?;
        let mut memory = Vec::new();
        for numbers in [0..small, small..10 * small] {
            let count = numbers.end;
            match kind {
                "packed" => put(&path, numbers).await?,
                _ => link(&path, numbers)?,
            }
            let (seconds, bytes) = start_in_child(&path)?;
            let mut index_bytes = 0;
            for run in std::fs::read_dir(path.join("index")).into_iter().flatten() {
                index_bytes += run?.metadata()?.len();
            }
            remove_index(&path)?;
            let (rebuild_seconds, _) = start_in_child(&path)?;
            println!(
                "{kind}, {count} fragments: start {seconds:.3} s, memory {:.1} MB ({:.1} bytes each), \
                 {} bytes each on the drive, rebuild {rebuild_seconds:.1} s",
                bytes / 1e6,
                bytes / count as f64,
                index_bytes / count,
            );
            memory.push(bytes);
        }
        let added = (memory[1] - memory[0]) / (9 * small) as f64;
        println!("{kind}: {added:.1} bytes of memory for each added fragment");
    }
    Ok(())
}

/// Ids rise with time and end in a random byte, as real ones do.
fn sample(number: u64) -> Sample {
    let blob =
        u128::from(number) << 64 | u128::from(number.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 8);
    Sample::of(
        BlobId::from_bytes(blob.to_be_bytes()),
        "copies:2",
        8,
        number,
    )
}

async fn open(path: &Path) -> Result<LocalStore> {
    let drive = DriveConfig {
        id: DRIVE,
        path: path.to_owned(),
        region: Region::parse("local")?,
        zone: String::new(),
        node: String::new(),
    };
    Ok(LocalStore::open(CLUSTER, vec![drive], StoreConfig::default()).await?)
}

async fn put(path: &Path, numbers: std::ops::Range<u64>) -> Result<()> {
    let store = &open(path).await?;
    let puts = stream::iter(numbers).map(Ok);
    let put = |number| async move { sample(number).put(store, DRIVE).await };
    Ok(puts.try_for_each_concurrent(512, put).await?)
}

/// Adds files as an older release would, and builds the index.
fn link(path: &Path, numbers: std::ops::Range<u64>) -> Result<()> {
    for byte in 0..=255 {
        std::fs::create_dir_all(path.join(format!("fragments/{byte:02x}")))?;
    }
    let mut original = path.to_owned();
    for (done, id) in (0_u64..).zip(numbers.map(|number| sample(number).header.id)) {
        let file = path.join(format!("fragments/{:02x}/{id}", id.blob.as_bytes()[15]));
        if done.is_multiple_of(LINKS) {
            std::fs::write(&file, [])?;
            original = file;
        } else {
            std::fs::hard_link(&original, file)?;
        }
    }
    remove_index(path)?;
    start_in_child(path).map(drop)
}

fn remove_index(path: &Path) -> Result<()> {
    match std::fs::remove_dir_all(path.join("index")) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}

/// Starts the drive in a child process. Returns the start time in seconds and the memory in bytes.
fn start_in_child(path: &Path) -> Result<(f64, f64)> {
    let mut child = Command::new(std::env::current_exe()?);
    let output = child.arg("start").arg(path).output()?;
    let text = String::from_utf8(output.stdout)?;
    let failed = || String::from_utf8_lossy(&output.stderr).into_owned();
    let (seconds, bytes) = text.trim().split_once(' ').ok_or_else(failed)?;
    Ok((seconds.parse()?, bytes.parse()?))
}

/// Prints the time until the drive has listed a fragment, and the growth of resident memory.
async fn start(path: &Path) -> Result<()> {
    let (before, began) = (resident_bytes()?, Instant::now());
    let store = open(path).await?;
    while store.list(DRIVE, None, 1).await.is_err() {
        // A rebuild may outlast the wait of `open`.
        if store.drives()[0].reason != "not opened yet" {
            store.list(DRIVE, None, 1).await?;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    let seconds = began.elapsed().as_secs_f64();
    println!("{seconds} {}", resident_bytes()? - before);
    Ok(())
}

fn resident_bytes() -> Result<u64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib = line.ok_or("no RssAnon")?.trim_end_matches("kB").trim();
    Ok(kib.parse::<u64>()? << 10)
}
