//! Reads and writes runs, the sorted files of the index. A lookup reads one page. A Bloom filter in
//! memory avoids that read for 99% of absent keys.

use std::io;
use std::sync::Arc;

use super::INDEX;
use crate::disk::{DiskFile, PAGE};
use crate::failure::{Context, Failure, Op};
use crate::format::run::{Entry, Key, RunId, RunShape, Slot, TRAILER_LEN};
use crate::staged::{StagedFile, Tree};

/// Maximum number of pages that a cursor reads at once. It starts with one, so that a short listing
/// stays cheap.
const READ_AHEAD_PAGES: u64 = 64;
/// Bytes buffered for one write.
const WRITE_BYTES: usize = 1 << 20;
/// A long run is synced after this many bytes, so that no single sync holds up the log for long.
const SYNC_BYTES: u64 = 16 << 20;

/// An open run. It stays readable after its file is removed.
pub(super) struct Run {
    pub(super) shape: RunShape,
    file: Arc<dyn DiskFile>,
    path: String,
    /// The fences (the first key of each page, and the last key), the Bloom filter and the trailer.
    tail: Vec<u8>,
    /// All pages of the run, if it is small enough to be kept in memory.
    resident: Option<Vec<u8>>,
}

impl Run {
    /// Opens a run, and keeps it in memory if it has at most `resident_entries`.
    pub(super) fn open(tree: &Tree, id: RunId, resident_entries: u64) -> Result<Self, Failure> {
        let path = format!("{INDEX}/{}", id.file_name());
        let file = tree.volume.open(&path).during(Op::Open, &path)?;
        let len = file.len_bytes().during(Op::Read, &path)?;
        let mut trailer = [0; TRAILER_LEN];
        let trailer_at = len.saturating_sub(TRAILER_LEN as u64);
        read_exact(&*file, &path, &mut trailer, trailer_at)?;
        let shape = RunShape::decode(id, &trailer, len).ok_or_else(|| damaged(&path))?;
        let mut tail = vec![0; (len - shape.tail().start) as usize];
        read_exact(&*file, &path, &mut tail, shape.tail().start)?;
        if !shape.verify_tail(&tail) {
            return Err(damaged(&path));
        }
        let mut run = Self {
            shape,
            file,
            path,
            tail,
            resident: None,
        };
        if shape.entries <= resident_entries {
            let mut pages = vec![0; shape.tail().start as usize];
            run.read_pages(0, &mut pages)?;
            run.resident = Some(pages);
        }
        Ok(run)
    }

    pub(super) const fn is_resident(&self) -> bool {
        self.resident.is_some()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.tail.len() + self.resident.as_ref().map_or(0, Vec::len)
    }

    fn fences(&self) -> &[u8] {
        &self.tail[..self.shape.fences_len()]
    }

    /// Returns `false` if the run certainly has no entry for `key`. Does no I/O.
    pub(super) fn may_have(&self, key: &Key) -> bool {
        let (fences, width) = (self.fences(), self.shape.width);
        let range = &fences[..width]..=&fences[fences.len() - width..];
        self.shape.entries > 0
            && range.contains(&&key.0[..width])
            && key.may_be_in(&self.tail[fences.len()..][..self.shape.filter_len])
    }

    /// Returns the number of the only page that can contain `key`.
    fn page_of(&self, key: &Key) -> u64 {
        let width = self.shape.width;
        let first_keys = &self.fences()[..self.shape.fences_len() - width];
        count_up_to(first_keys, width, &key.0[..width]).saturating_sub(1) as u64
    }

    /// Looks up a key for which [`Run::may_have`] returned `true`. Returns `None` if the run has no
    /// entry for it, and `Some(None)` if the entry records a removal.
    pub(super) fn get(&self, key: &Key) -> Result<Option<Option<Slot>>, Failure> {
        let number = self.page_of(key);
        let mut buffer;
        let page = match &self.resident {
            Some(pages) => &pages[number as usize * PAGE..][..PAGE],
            None => {
                buffer = [0; PAGE];
                self.read_pages(number, &mut buffer)?;
                &buffer
            }
        };
        let (entries, len) = (self.shape.entries_of(number, page), self.shape.entry_len());
        let at = count_up_to(entries, len, &key.0[..self.shape.width]).checked_sub(1);
        let entry = at.map(|at| self.shape.decode_entry(&entries[at * len..][..len]));
        Ok(entry.and_then(|(found, slot)| (found == *key).then_some(slot)))
    }

    fn read_pages(&self, first: u64, pages: &mut [u8]) -> Result<(), Failure> {
        if let Some(resident) = &self.resident {
            pages.copy_from_slice(&resident[first as usize * PAGE..][..pages.len()]);
            return Ok(());
        }
        read_exact(&*self.file, &self.path, pages, first * PAGE as u64)?;
        let mut numbered = (first..).zip(pages.chunks(PAGE));
        match numbered.all(|(number, page)| self.shape.id.verify_page(number, page)) {
            true => Ok(()),
            false => Err(damaged(&self.path)),
        }
    }
}

/// Counts the sorted `items`, each of `len` bytes, whose prefix is less than or equal to `key`.
fn count_up_to(items: &[u8], len: usize, key: &[u8]) -> usize {
    let (mut low, mut high) = (0, items.len() / len);
    while low < high {
        let middle = low.midpoint(high);
        if items[middle * len..][..key.len()] <= *key {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

/// Fills `bytes`. Retries a failed read once, because a failure forces an index rebuild.
pub(super) fn read_exact(
    file: &dyn DiskFile,
    path: &str,
    bytes: &mut [u8],
    at: u64,
) -> Result<(), Failure> {
    let count = file.read_at(bytes, at).or_else(|_| file.read_at(bytes, at));
    match count.during(Op::Read, path)? == bytes.len() {
        true => Ok(()),
        false => Err(damaged(path)),
    }
}

pub(super) fn damaged(path: &str) -> Failure {
    Failure {
        op: Op::Read,
        path: path.to_owned(),
        source: io::Error::new(io::ErrorKind::InvalidData, "it does not verify"),
    }
}

/// An iterator over the entries of a run, in key order.
pub(super) struct Cursor {
    run: Arc<Run>,
    after: Option<Key>,
    /// The number of the next entry.
    next: u64,
    pages: Vec<u8>,
    first_page: u64,
}

impl Cursor {
    pub(super) fn new(run: Arc<Run>, after: Option<Key>) -> Self {
        let first_page = after.map_or(0, |key| run.page_of(&key));
        Self {
            next: first_page * run.shape.per_page(),
            run,
            after,
            pages: Vec::new(),
            first_page,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>, Failure> {
        let shape = self.run.shape;
        while self.next < shape.entries {
            let (page, slot) = (self.next / shape.per_page(), self.next % shape.per_page());
            let buffered_pages = (self.pages.len() / PAGE) as u64;
            if page == self.first_page + buffered_pages {
                let count = (2 * buffered_pages).clamp(1, READ_AHEAD_PAGES);
                let count = count.min(shape.pages() - page);
                self.pages.resize(count as usize * PAGE, 0);
                self.first_page = page;
                self.run.read_pages(page, &mut self.pages)?;
            }
            let at = (page - self.first_page) as usize * PAGE + slot as usize * shape.entry_len();
            let entry = shape.decode_entry(&self.pages[at..][..shape.entry_len()]);
            self.next += 1;
            if self.after.is_none_or(|after| entry.0 > after) {
                self.after = None;
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }
}

/// A run that is being written.
pub(super) struct RunWriter {
    pub(super) shape: RunShape,
    staged: StagedFile,
    pages: Vec<u8>,
    written_bytes: u64,
    fences: Vec<u8>,
    filter: Vec<u8>,
    last: Option<Key>,
}

impl RunWriter {
    pub(super) fn create(tree: &Arc<Tree>, shape: RunShape) -> Result<Self, Failure> {
        Ok(Self {
            staged: StagedFile::create(tree, &shape.id.file_name())?,
            filter: vec![0; shape.filter_len],
            shape,
            pages: Vec::new(),
            written_bytes: 0,
            fences: Vec::new(),
            last: None,
        })
    }

    pub(super) fn push(&mut self, entry: &Entry) -> Result<(), Failure> {
        let (key, slot) = entry;
        assert!(self.last.as_ref() < Some(key), "a run's keys must rise");
        if self.shape.entries.is_multiple_of(self.shape.per_page()) {
            self.close_page();
            if self.pages.len() >= WRITE_BYTES {
                self.write_pages()?;
            }
            self.fences.extend_from_slice(&key.0[..self.shape.width]);
        }
        self.shape.encode_entry(entry, &mut self.pages);
        key.add_to(&mut self.filter);
        self.shape.entries += 1;
        self.shape.removals += u64::from(slot.is_none());
        self.last = Some(*key);
        Ok(())
    }

    fn close_page(&mut self) {
        if !self.pages.len().is_multiple_of(PAGE) {
            let start = self.pages.len() / PAGE * PAGE;
            self.pages.resize(start + PAGE, 0);
            let number = self.shape.pages() - 1;
            self.shape.id.seal_page(number, &mut self.pages[start..]);
        }
    }

    fn write_pages(&mut self) -> Result<(), Failure> {
        self.staged.write(&self.pages, self.written_bytes)?;
        self.written_bytes += self.pages.len() as u64;
        self.pages.clear();
        match self.written_bytes.is_multiple_of(SYNC_BYTES) {
            true => self.staged.sync(),
            false => Ok(()),
        }
    }

    /// Makes the run durable under its name.
    pub(super) fn publish(mut self) -> Result<(), Failure> {
        self.close_page();
        match self.last {
            Some(last) => self.fences.extend_from_slice(&last.0[..self.shape.width]),
            None => self.fences.resize(self.shape.width, 0),
        }
        let trailer = self.shape.encode_trailer(&self.fences, &self.filter);
        let mut at = self.written_bytes;
        self.pages.append(&mut self.fences);
        for part in [&self.pages, &self.filter, &trailer] {
            self.staged.write(part, at)?;
            at += part.len() as u64;
        }
        let name = self.shape.id.file_name();
        let published = self.staged.publish(INDEX, &name);
        published.map(drop).map_err(|it| it.into_failure(&name))
    }
}
