//! Lists the subfolders of a folder in sorted order, merged over all of MinIO's drives. Bucket
//! listings use it.
//!
//! A file system lists a folder in no order, so each page of a listing would read all of it again.
//! The names of large folders are therefore kept for a while. Memory is bounded: a larger folder is
//! read once for each *window*, a contiguous range of its names.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::drives::{Set, for_each_subfolder};
use crate::votes::FOLDER_SUFFIX;
use crate::{Error, Result};

/// Memory limit of one window: about a million names of 40 bytes.
const WINDOW_BYTES: usize = 48 << 20;
const CACHE_BYTES: usize = 96 << 20;
/// Folders with fewer names are not cached.
const MIN_CACHED_NAMES: usize = 500;
const CACHE_TTL: Duration = Duration::from_secs(300);

/// A range of one folder's names, starting at `first`. MinIO stores the key `a/` in the folder
/// `a__XLDIR__`. Such a name is included both with and without that suffix.
#[derive(Default)]
pub(crate) struct Window {
    first: String,
    /// The first name that is left out, if there is one.
    pub(crate) end: Option<String>,
    text: String,
    /// The start and the length of each name in `text`.
    spans: Vec<(u32, u32)>,
}

impl Window {
    fn name(&self, (start, len): (u32, u32)) -> &str {
        &self.text[start as usize..][..len as usize]
    }

    pub(crate) fn names_from(&self, first: &str) -> impl Iterator<Item = &str> {
        let index = self.spans.partition_point(|it| self.name(*it) < first);
        self.spans[index..].iter().map(|it| self.name(*it))
    }

    fn covers(&self, name: &str) -> bool {
        *self.first <= *name && self.end.as_deref().is_none_or(|end| name < end)
    }

    fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.spans[..])
    }

    fn push(&mut self, name: &str) {
        self.spans.push((self.text.len() as u32, name.len() as u32));
        self.text.push_str(name);
    }

    /// Adds a name, unless it is among the first `sorted_len` names, which are in order. That check
    /// pays off because most drives repeat the names of the first drive. If the window then exceeds
    /// `max_bytes`, its later half is dropped.
    fn add(&mut self, name: &str, sorted_len: &mut usize, max_bytes: usize) {
        let is_known = || {
            self.spans[..*sorted_len]
                .binary_search_by(|it| self.name(*it).cmp(name))
                .is_ok()
        };
        if !self.covers(name) || is_known() {
            return;
        }
        self.push(name);
        if self.bytes() > max_bytes && self.spans.len() > 1 {
            self.sort();
            let (first_half, left_out) = self.spans.split_at(self.spans.len().div_ceil(2));
            let mut half = Self {
                first: self.first.clone(),
                end: left_out
                    .first()
                    .map(|it| self.name(*it).to_owned())
                    .or(self.end.clone()),
                ..Self::default()
            };
            first_half.iter().for_each(|it| half.push(self.name(*it)));
            (*sorted_len, *self) = (half.spans.len(), half);
        }
    }

    fn sort(&mut self) {
        let mut spans = std::mem::take(&mut self.spans);
        spans.sort_unstable_by_key(|it| self.name(*it));
        spans.dedup_by_key(|it| self.name(*it));
        self.spans = spans;
    }

    pub(crate) fn read(sets: &[Set], path: &str, first: &str, max_bytes: usize) -> Result<Self> {
        let mut window = Self {
            first: first.to_owned(),
            ..Self::default()
        };
        for set in sets {
            let mut unreadable_drives = set.missing();
            for drive in &set.drives {
                let (folder, mut sorted) = (drive.root.join(path), window.spans.len());
                let listed = for_each_subfolder(&folder, |name| {
                    for name in name.strip_suffix(FOLDER_SUFFIX).into_iter().chain([name]) {
                        window.add(name, &mut sorted, max_bytes);
                    }
                });
                if window.spans.len() > sorted {
                    window.sort();
                }
                unreadable_drives += usize::from(listed.is_err());
                if let Err(error) = listed
                    && set.is_majority(unreadable_drives)
                {
                    return Err(Error::io("list", &folder, &error));
                }
            }
        }
        Ok(window)
    }
}

struct Cached {
    path: String,
    /// The value of [`crate::Activity::stamp`] before the window was read. It changes when MinIO
    /// runs, which invalidates the entry.
    stamp: String,
    read_at: Instant,
    window: Arc<Window>,
}

/// A cache of the windows of large folders, the most recently used first.
#[derive(Default)]
pub(crate) struct FolderNames(Mutex<VecDeque<Cached>>);

impl FolderNames {
    /// A window that covers `name`. `path` is relative to a drive.
    pub(crate) fn window(
        &self,
        sets: &[Set],
        path: &str,
        name: &str,
        stamp: &str,
    ) -> Result<Arc<Window>> {
        // A folder that fits is read as a whole, so that listings anywhere in it share one window.
        let mut first = "";
        {
            let mut cache = self.0.lock();
            cache.retain(|it| it.stamp == stamp && it.read_at.elapsed() < CACHE_TTL);
            let found = cache
                .iter()
                .position(|it| it.path == path && it.window.covers(name));
            if let Some(cached) = found.and_then(|index| cache.remove(index)) {
                let window = Arc::clone(&cached.window);
                cache.push_front(cached);
                return Ok(window);
            }
            if cache.iter().any(|it| it.path == path) {
                first = name;
            }
        }
        let mut window = Window::read(sets, path, first, WINDOW_BYTES)?;
        if !window.covers(name) {
            window = Window::read(sets, path, name, WINDOW_BYTES)?;
        }
        let window = Arc::new(window);
        if window.spans.len() >= MIN_CACHED_NAMES {
            let (mut cache, mut bytes) = (self.0.lock(), 0);
            cache.push_front(Cached {
                path: path.to_owned(),
                stamp: stamp.to_owned(),
                read_at: Instant::now(),
                window: Arc::clone(&window),
            });
            cache.retain(|it| {
                bytes += it.window.bytes();
                bytes <= CACHE_BYTES
            });
        }
        Ok(window)
    }
}
