//! Object bodies that can be recognised on drives, so that a test can locate data without querying
//! Holdfast. Every 4 KiB of a body start with a marker that has the body's number and the offset.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::support::random::Random;

/// A unique body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Body {
    number: u64,
    len: usize,
}

impl Body {
    /// `len` is at least 100 bytes.
    pub(crate) fn new(len: u64) -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self {
            number: NEXT.fetch_add(1, Ordering::SeqCst),
            len: len as usize,
        }
    }

    /// Returns a key that is unique to this body.
    pub(crate) fn key(self) -> String {
        format!("body-{}", self.number)
    }

    /// Returns the common prefix of this body's markers.
    pub(super) fn marker(self) -> String {
        format!("{MARKER}{}@", self.number)
    }

    pub(crate) fn bytes(self) -> Vec<u8> {
        let filler = Random::new(self.number).bytes(STRIDE);
        let mut bytes = Vec::with_capacity(self.len + STRIDE);
        while bytes.len() < self.len {
            let marker = format!("{}{};", self.marker(), bytes.len());
            bytes.extend_from_slice(marker.as_bytes());
            bytes.extend_from_slice(&filler[marker.len()..]);
        }
        bytes.truncate(self.len);
        bytes
    }
}

/// How many different markers of each body were found on a region's drives.
#[derive(Default)]
pub(crate) struct Scan(BTreeMap<u64, usize>);

impl Scan {
    pub(crate) fn of(drives: &[PathBuf]) -> Self {
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C")
            .args(["-rahosE", &format!("{MARKER}[0-9]+@[0-9]+;")]);
        let found =
            String::from_utf8(grep.args(drives).output().expect("grep runs").stdout).unwrap();
        let mut scan = Self::default();
        for marker in found.lines().collect::<BTreeSet<_>>() {
            let (number, _) = marker[MARKER.len()..].split_once('@').unwrap();
            *scan.0.entry(number.parse().unwrap()).or_default() += 1;
        }
        scan
    }

    /// Whether at least half of the markers are there. A write quorum may lack one of the four data fragments, and the
    /// end of a block may split a marker.
    pub(crate) fn has(&self, body: Body) -> bool {
        self.0
            .get(&body.number)
            .is_some_and(|found| found * 2 >= body.len / STRIDE)
    }
}

/// The files below `folders` that contain `text`.
pub(super) fn files_with(text: &str, folders: &[PathBuf]) -> Vec<PathBuf> {
    let mut grep = Command::new("grep");
    grep.env("LC_ALL", "C").args(["-rlsF", text]).args(folders);
    let found = String::from_utf8(grep.output().expect("grep runs").stdout).unwrap();
    found.lines().map(PathBuf::from).collect()
}

const MARKER: &str = "holdfast-test-body-";
const STRIDE: usize = 4096;
