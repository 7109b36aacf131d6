//! Reads every byte of the journal's files on a drive, to find damage while other drives still have
//! intact copies.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use holdfast_types::FileStore;

use super::names::Name;
use super::segment::Segment;
use super::survey::{open_image_with, read_notice};

/// The longest pause after a read.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The result of checking the journal's files on a drive.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JournalCheck {
    /// Whether the drive has an intact image (a complete copy) of the metadata.
    pub has_image: bool,
    /// The name of each damaged file, with a description of the damage.
    pub damaged: Vec<String>,
}

/// The throttle and the cancellation flag of a check.
#[derive(Debug, Clone, Default)]
pub struct CheckThrottle {
    beside_requests: bool,
    stopped: Arc<AtomicBool>,
}

/// Cancels its check when dropped, so that shutdown need not wait for the check.
#[derive(Debug)]
pub struct CheckGuard(Arc<AtomicBool>);

impl Drop for CheckGuard {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl CheckThrottle {
    /// Returns a throttle that reads at most half of the time, leaving the rest of the drive's time
    /// to requests.
    #[must_use]
    pub fn beside_requests() -> (Self, CheckGuard) {
        let throttle = Self {
            beside_requests: true,
            stopped: Arc::default(),
        };
        let guard = CheckGuard(Arc::clone(&throttle.stopped));
        (throttle, guard)
    }

    /// Pauses after a read that began at `began`.
    ///
    /// # Errors
    /// The check was cancelled.
    pub(super) fn pause_after_read(&self, began: Instant) -> io::Result<()> {
        if self.beside_requests {
            std::thread::sleep(began.elapsed().min(MAX_PAUSE));
        }
        match self.stopped.load(Ordering::SeqCst) {
            true => Err(io::Error::other("the check was stopped")),
            false => Ok(()),
        }
    }
}

/// Reads and validates all journal files in `file_store`. Blocks on the disk. Files may be created,
/// removed or extended meanwhile.
///
/// # Errors
/// The drive's folder can't be listed, or the check was stopped.
pub fn check(file_store: &dyn FileStore, throttle: &CheckThrottle) -> io::Result<JournalCheck> {
    let mut found = JournalCheck::default();
    for name in file_store.list()? {
        let began = Instant::now();
        let read = match Name::parse(&name) {
            None => continue,
            Some(Name::Notice { .. }) => read_notice(file_store, &name).map(drop),
            Some(Name::Base { .. }) => open_image_with(file_store, &name, throttle)
                .and_then(|image| image.verify())
                .map(|_| found.has_image = true)
                .map_err(|error| error.to_string()),
            Some(Name::Segment { .. }) => check_records(file_store, &name),
        };
        throttle.pause_after_read(began)?;
        // The file may have been removed after a new image was written.
        if let Err(problem) = read
            && file_exists(file_store, &name)
        {
            found.damaged.push(format!("{name}: {problem}"));
        }
    }
    Ok(found)
}

fn check_records(file_store: &dyn FileStore, name: &str) -> Result<(), String> {
    let file = file_store.open(name).map_err(|error| error.to_string())?;
    let (_, damaged) = Segment::open(file)?
        .scan()
        .map_err(|error| error.to_string())?;
    match damaged {
        0 => Ok(()),
        pages => Err(format!("{pages} of its pages are damaged")),
    }
}

fn file_exists(file_store: &dyn FileStore, name: &str) -> bool {
    match file_store.open(name) {
        Err(error) => error.kind() != io::ErrorKind::NotFound,
        Ok(_) => true,
    }
}
