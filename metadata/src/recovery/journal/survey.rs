//! A `Survey` combines the journal files of all available drives. It finds the newest history on
//! them, and determines whether a missing drive could have a newer one.
//!
//! Three kinds of file are read:
//!
//! - An *image* (`Base` in the code) is a complete copy of the database.
//! - A *segment* has one record per commit group (the commands that SQLite commits together). A
//!   record carries its group's random id, the *mark*, and the mark of the previous group.
//! - A *notice* lists the drives that hold the journal (the *holders*) during one *term*. Terms
//!   rise with each change of holders, and *epochs* with each restore.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;
use std::{io, iter};

use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{ClusterId, DriveId, FileReader, FileStore};
use uuid::Uuid;

use super::Position;
use super::check::CheckThrottle;
use super::names::Name;
use super::notice::{MAX_LEN, Notice};
use super::record::Record;
use super::segment::{RecordPosition, Segment};
use super::terms::start_of;
use crate::recovery::image::{ImageError, ImageReader, Schema};

/// An image on a drive.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) file_store: Arc<dyn FileStore>,
    pub(super) name: String,
    pub(super) position: Position,
    pub(super) term: u64,
    /// When the image was begun.
    pub(super) taken_ms: u64,
}

/// A record on a drive.
struct RecordLocation {
    /// The segment is shared, because there may be a million records and each segment carries its
    /// schema.
    segment: Arc<Segment>,
    location: RecordPosition,
}

/// The journal files found on the available drives.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) cluster: Option<ClusterId>,
    /// Drives that were read and have a notice. A drive without a notice proves nothing.
    pub(super) present: BTreeSet<DriveId>,
    /// Drives whose files could not be listed.
    pub(super) unlisted: BTreeSet<DriveId>,
    /// The newest notice on each drive.
    notices: BTreeMap<DriveId, Notice>,
    /// The epochs and terms that appear in file names, whatever the files contain.
    named_terms: BTreeSet<(u64, u64)>,
    bases: Vec<Base>,
    /// Every copy of every record, by its mark.
    records: HashMap<Uuid, Vec<RecordLocation>>,
    /// The marks of the records on each drive.
    marks_by_drive: BTreeMap<DriveId, BTreeSet<Uuid>>,
    /// Unreadable segments, by drive and file name.
    unreadable_segments: Vec<(DriveId, Name)>,
    /// The newest readable segment on each drive.
    newest_readable_segment: BTreeMap<DriveId, Name>,
    /// Messages about the drives and files that could not be read.
    pub(super) read_errors: Vec<String>,
}

/// Why the state that was found may not be the newest.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Uncertainty {
    /// These drives are missing, and may have a newer state.
    Missing(Vec<DriveId>),
    /// The newest changes may be in unreadable files, of which other drives had copies.
    UnreadableFiles {
        /// The unreadable files, each with its drive.
        files: Vec<String>,
        /// Drives that had copies of those files.
        others: Vec<DriveId>,
    },
}

impl Uncertainty {
    /// Returns the drives whose return could resolve the doubt.
    pub(super) fn drives(self) -> Vec<DriveId> {
        match self {
            Self::Missing(drives) | Self::UnreadableFiles { others: drives, .. } => drives,
        }
    }
}

/// The sort key of a position: epoch, term and group.
type PositionOrder = (u64, u64, u64);

/// The images and records that lead to the end of the history.
pub(super) struct Chain {
    /// The images on the chain, newest first, each with the number of records after it. If one is
    /// damaged, the next gives the same result and only takes longer.
    pub(super) bases: Vec<(Base, usize)>,
    /// The marks of the records after the oldest image, in order.
    marks: Vec<Uuid>,
    /// The position at which the chain ends.
    pub(super) end: Position,
}

impl Chain {
    /// Marks of the last `count` records, in order.
    pub(super) fn last(&self, count: usize) -> &[Uuid] {
        &self.marks[self.marks.len() - count..]
    }
}

impl Survey {
    /// When the newest image of an epoch was begun.
    pub(super) fn newest_image_ms(&self, epoch: u64) -> Option<u64> {
        let bases = self.bases.iter();
        bases
            .filter(|base| base.position.epoch == epoch)
            .map(|base| base.taken_ms)
            .max()
    }

    /// Reads the journal files in `file_stores`. Blocks on the disks. An unreadable drive is recorded
    /// in `read_errors`.
    pub(super) fn take(file_stores: &[Arc<dyn FileStore>]) -> Self {
        let mut survey = Self::default();
        for file_store in file_stores {
            if let Err(error) = survey.read(file_store) {
                survey.unlisted.insert(file_store.drive());
                survey.read_errors.push(format!(
                    "drive {} can't be read: {error}",
                    file_store.drive()
                ));
            }
        }
        survey
    }

    fn read(&mut self, file_store: &Arc<dyn FileStore>) -> io::Result<()> {
        let names = file_store.list()?;
        for name in names {
            let parsed = Name::parse(&name);
            self.named_terms.extend(parsed.map(Name::begun_in));
            let read = match parsed {
                None => continue,
                Some(Name::Notice { .. }) => self.read_notice(file_store, &name),
                Some(Name::Base { term, .. }) => self.read_base(file_store, &name, term),
                Some(segment @ Name::Segment { .. }) => {
                    self.read_segment(file_store, &name).map(|()| {
                        let newest = self
                            .newest_readable_segment
                            .entry(file_store.drive())
                            .or_insert(segment);
                        *newest = segment.max(*newest);
                    })
                }
            };
            if let Err(problem) = read {
                let drive = file_store.drive();
                let records = parsed.filter(|name| matches!(name, Name::Segment { .. }));
                self.unreadable_segments
                    .extend(records.map(|name| (drive, name)));
                self.read_errors
                    .push(format!("{name} on drive {drive} is unusable: {problem}"));
            }
        }
        Ok(())
    }

    fn check_cluster(&mut self, cluster: ClusterId) -> Result<(), String> {
        match self.cluster {
            Some(known) if known != cluster => Err(format!("it belongs to cluster {cluster}")),
            _ => {
                self.cluster = Some(cluster);
                Ok(())
            }
        }
    }

    fn read_notice(&mut self, file_store: &Arc<dyn FileStore>, name: &str) -> Result<(), String> {
        let notice = read_notice(&**file_store, name)?;
        self.check_cluster(notice.cluster)?;
        self.present.insert(file_store.drive());
        let newest = self.notices.entry(file_store.drive());
        newest
            .and_modify(|known| {
                if (known.epoch, known.term) < (notice.epoch, notice.term) {
                    known.clone_from(&notice);
                }
            })
            .or_insert(notice);
        Ok(())
    }

    fn read_base(
        &mut self,
        file_store: &Arc<dyn FileStore>,
        name: &str,
        term: u64,
    ) -> Result<(), String> {
        let image = open_image(&**file_store, name).map_err(|error| error.to_string())?;
        let header = image.header();
        let position = Position {
            epoch: header.epoch,
            group: header.group,
            mark: header.mark,
        };
        let cluster = header.cluster.ok_or("it has no cluster id")?;
        self.check_cluster(cluster)?;
        self.bases.push(Base {
            file_store: Arc::clone(file_store),
            name: name.to_owned(),
            position,
            term,
            taken_ms: header.taken_ms,
        });
        Ok(())
    }

    fn read_segment(&mut self, file_store: &Arc<dyn FileStore>, name: &str) -> Result<(), String> {
        let file = file_store.open(name).map_err(|error| error.to_string())?;
        let segment = Segment::open(file)?;
        if segment.header.drive != file_store.drive() {
            return Err(format!("it belongs to drive {}", segment.header.drive));
        }
        self.check_cluster(segment.header.cluster)?;
        let (locations, damaged) = segment.scan().map_err(|error| error.to_string())?;
        if damaged > 0 {
            let drive = file_store.drive();
            self.read_errors.push(format!(
                "{name} on drive {drive} has {damaged} damaged pages"
            ));
        }
        let segment = Arc::new(segment);
        let marks = self.marks_by_drive.entry(file_store.drive()).or_default();
        for location in locations {
            let mark = location.head.position.mark;
            marks.insert(mark);
            self.records.entry(mark).or_default().push(RecordLocation {
                segment: Arc::clone(&segment),
                location,
            });
        }
        Ok(())
    }

    /// Returns whether no notice, image or record was found.
    pub(super) fn is_empty(&self) -> bool {
        self.notices.is_empty() && self.bases.is_empty() && self.records.is_empty()
    }

    /// Returns the epoch in which the journal ended, if the end is the newest event that the drives
    /// record.
    pub(super) fn end_epoch(&self) -> Option<u64> {
        let newest = self.newest_notice()?;
        (newest.is_end() && newest.epoch == self.newest().0).then_some(newest.epoch)
    }

    pub(super) fn newest_notice(&self) -> Option<&Notice> {
        let notices = self.notices.values();
        notices.max_by_key(|notice| (notice.epoch, notice.term))
    }

    /// Returns the newest epoch and term of any notice, image or record.
    pub(super) fn newest(&self) -> (u64, u64) {
        let notices = self.notices.values();
        let notices = notices.map(|notice| (notice.epoch, notice.term));
        let bases = self
            .bases
            .iter()
            .map(|base| (base.position.epoch, base.term));
        let records = self.records.values().flatten().map(|found| {
            let head = &found.location.head;
            (head.position.epoch, head.term)
        });
        notices
            .chain(bases)
            .chain(records)
            .max()
            .unwrap_or_default()
    }

    /// Returns the newest term of `epoch` in which any file was created. An empty file counts too,
    /// because its name must not be reused.
    pub(super) fn newest_term(&self, epoch: u64) -> u64 {
        let named_terms = self.named_terms.range((epoch, 0)..=(epoch, u64::MAX));
        let (_, highest_term) = self.newest();
        named_terms
            .map(|(_, term)| *term)
            .max()
            .unwrap_or(0)
            .max(highest_term)
    }

    /// Returns the newest position of any image or record.
    fn newest_end(&self) -> Option<(PositionOrder, Position)> {
        let ends = self.ends();
        let newest = ends
            .iter()
            .max_by_key(|(position_order, _)| *position_order);
        newest.map(|newest| *longer_history(&ends, newest).unwrap_or(newest))
    }

    /// Returns whether the newest term has older groups than an earlier term. See
    /// [`longer_history`].
    fn has_term_regression(&self) -> bool {
        let ends = self.ends();
        let newest = ends
            .iter()
            .max_by_key(|(position_order, _)| *position_order);
        newest.is_some_and(|newest| longer_history(&ends, newest).is_some())
    }

    /// Returns the positions of all images and records.
    pub(super) fn ends(&self) -> Vec<(PositionOrder, Position)> {
        let with_order =
            |position: Position, term| ((position.epoch, term, position.group), position);
        let bases = self
            .bases
            .iter()
            .map(|base| with_order(base.position, base.term));
        let records = self.records.values().flatten().map(|found| {
            let head = &found.location.head;
            with_order(head.position, head.term)
        });
        bases.chain(records).collect()
    }

    /// Returns the chain from the nearest image to the newest position.
    pub(super) fn chain(&self) -> Result<Chain, String> {
        let Some((_, end)) = self.newest_end() else {
            return Err("the drives hold no copy of the metadata".to_owned());
        };
        self.chain_to(end)
    }

    /// Returns the chain to the newest position that has a complete chain.
    pub(super) fn best_chain(&self) -> Option<Chain> {
        let mut ends = self.ends();
        ends.sort_by_key(|(position_order, _)| std::cmp::Reverse(*position_order));
        ends.into_iter()
            .find_map(|(_, end)| self.chain_to(end).ok())
    }

    pub(super) fn chain_to(&self, end: Position) -> Result<Chain, String> {
        let (mut bases, mut marks) = (Vec::new(), Vec::new());
        let mut mark = end.mark;
        loop {
            let available = self.bases.iter().filter(|base| base.position.mark == mark);
            bases.extend(available.map(|base| (base.clone(), marks.len())));
            let Some(found) = self.records.get(&mark).and_then(|found| found.first()) else {
                break;
            };
            marks.push(mark);
            mark = found.location.head.before;
        }
        let Some((_, longest)) = bases.last() else {
            return Err(format!(
                "their newest commit group is {} of epoch {}, but the image or records before it \
                 are missing",
                end.group, end.epoch
            ));
        };
        marks.truncate(*longest);
        marks.reverse();
        Ok(Chain { bases, marks, end })
    }

    /// Returns the marks of all records, each with the mark of the previous group.
    pub(super) fn links(&self) -> impl Iterator<Item = (Uuid, Uuid)> {
        let records = self.records.iter();
        records.filter_map(|(mark, found)| Some((*mark, found.first()?.location.head.before)))
    }

    /// Returns the mark of the group before `mark`, if the record of `mark` was found.
    pub(super) fn before(&self, mark: Uuid) -> Option<Uuid> {
        let found = self.records.get(&mark)?.first()?;
        Some(found.location.head.before)
    }

    /// Returns the newest position.
    pub(super) fn end(&self) -> Option<Position> {
        self.newest_end().map(|(_, end)| end)
    }

    /// Reads a record from any drive on which it is readable.
    pub(super) fn record(&self, mark: Uuid) -> Result<(Record, Schema), String> {
        for found in self.records.get(&mark).into_iter().flatten() {
            if let Ok(Some(record)) = found.segment.read(&found.location) {
                return Ok((record, found.segment.header.schema.clone()));
            }
        }
        Err(format!("the record {} can't be read", mark.simple()))
    }

    /// Whether `drive` alone has everything that leads to the group of this mark.
    pub(super) fn has_chain_to(&self, drive: DriveId, mut mark: Uuid) -> bool {
        let no_marks = BTreeSet::new();
        let marks = self.marks_by_drive.get(&drive).unwrap_or(&no_marks);
        loop {
            let is_base =
                |base: &Base| base.file_store.drive() == drive && base.position.mark == mark;
            if self.bases.iter().any(is_base) {
                return true;
            }
            if !marks.contains(&mark) {
                return false;
            }
            match self.records.get(&mark).and_then(|found| found.first()) {
                Some(found) => mark = found.location.head.before,
                None => return false,
            }
        }
    }

    /// Checks that no newer state can exist on other drives.
    pub(super) fn prove_newest(&self) -> Result<(), Uncertainty> {
        let Some(newest) = self.newest_notice() else {
            return Ok(());
        };
        let missing: Vec<DriveId> = newest
            .drives
            .iter()
            .filter(|drive| !self.present.contains(drive))
            .copied()
            .collect();
        // The operator may have declared the present drives lost and continued on the others. That
        // is possible if the present drives are not a majority, or if their number is at most
        // `may_lose`.
        let present = newest.drives.len() - missing.len();
        if !missing.is_empty() && present <= missing.len().max(newest.may_lose) {
            return Err(Uncertainty::Missing(missing));
        }
        let end = self.end();
        // A last group that is only on drives that were still becoming holders was never
        // acknowledged. So a drive also counts as complete if it has everything before the last
        // group.
        let has_chain_to = |drive: &DriveId| {
            end.is_some_and(|end| {
                let mut marks = iter::once(end.mark).chain(self.before(end.mark));
                marks.any(|mark| self.has_chain_to(*drive, mark))
            })
        };
        // If a later term has older groups than an earlier term, the newest notice names the wrong
        // holders. If all holders failed, it names none. In both cases the newest state may be on
        // any drive, so all drives must be present.
        if self.has_term_regression() || newest.holders.is_empty() {
            let is_complete = |drive: &DriveId| {
                has_chain_to(drive) && self.unreadable_files_on(*drive).is_empty()
            };
            let has_no_unreadable_files =
                |drive: &DriveId| self.unreadable_files_on(*drive).is_empty();
            let are_all_readable =
                !newest.holders.is_empty() || self.present.iter().all(has_no_unreadable_files);
            if missing.is_empty() && are_all_readable && self.present.iter().any(is_complete) {
                return Ok(());
            }
            return Err(Uncertainty::Missing(drives_to_bring_back(missing, newest)));
        }
        // A later change of holders would be recorded on `needed` drives. If fewer than that are
        // missing, a present drive would show the change, so there was none. One of the known
        // holders must also be present with all its records.
        let available: Vec<&DriveId> = newest.holders.iter().filter(|d| has_chain_to(d)).collect();
        let has_complete_holder = available
            .iter()
            .any(|drive| self.unreadable_files_on(**drive).is_empty());
        if missing.len() < newest.needed && has_complete_holder {
            return Ok(());
        }
        let unreadable_segments = newest
            .holders
            .iter()
            .flat_map(|d| self.unreadable_files_on(*d));
        let files: Vec<String> = unreadable_segments.collect();
        if missing.len() < newest.needed && !files.is_empty() {
            let others = newest.holders.iter();
            let others = others.filter(|drive| self.unreadable_files_on(**drive).is_empty());
            return Err(Uncertainty::UnreadableFiles {
                files,
                others: others.copied().collect(),
            });
        }
        Err(Uncertainty::Missing(drives_to_bring_back(missing, newest)))
    }

    /// Returns the unreadable files on `drive` that may hold its newest records, because no later
    /// segment is readable.
    fn unreadable_files_on(&self, drive: DriveId) -> Vec<String> {
        if mutant::active(Mutant::IgnoreUnread) {
            return Vec::new();
        }
        let newest = self.newest_readable_segment.get(&drive);
        let unreadable_segments = self
            .unreadable_segments
            .iter()
            .filter(|(on, _)| *on == drive);
        unreadable_segments
            .filter(|(_, name)| newest.is_none_or(|newest| name > newest))
            .map(|(_, name)| format!("{name} on drive {drive}"))
            .collect()
    }
}

/// Returns the missing drives or, if none is missing, the drives that should have the newest state
/// but lack it.
fn drives_to_bring_back(missing: Vec<DriveId>, newest: &Notice) -> Vec<DriveId> {
    match (missing.is_empty(), newest.holders.is_empty()) {
        (false, _) => missing,
        (true, false) => newest.holders.clone(),
        (true, true) => newest.drives.clone(),
    }
}

/// Returns a position that is newer than `newest` although it has a lower term, if there is one.
///
/// A term normally begins where the previous term ended, or one group earlier if that group was
/// refused. Old releases could break this rule, because they did not count server starts (see
/// `terms`). Drives that had been offline could get a higher term than the drives that had
/// continued without them. In that case the history with more groups is the newer one.
fn longer_history<'a>(
    ends: &'a [(PositionOrder, Position)],
    newest: &(PositionOrder, Position),
) -> Option<&'a (PositionOrder, Position)> {
    let ((epoch, term, group), _) = newest;
    if start_of(*term) > 0 {
        return None;
    }
    ends.iter()
        .filter(|(_, end)| end.epoch == *epoch && end.group > group + 1)
        .max_by_key(|((_, term, group), _)| (*group, *term))
}

/// Reads a notice.
pub(super) fn read_notice(file_store: &dyn FileStore, name: &str) -> Result<Notice, String> {
    let failed = |error: io::Error| error.to_string();
    let file = file_store.open(name).map_err(failed)?;
    let mut bytes = vec![0; MAX_LEN + 1];
    let read = file.read_at(&mut bytes, 0).map_err(failed)?;
    if read > MAX_LEN {
        return Err("it is too long".to_owned());
    }
    bytes.truncate(read);
    Notice::decode(&bytes)
}

/// Opens an image on a drive.
pub(super) fn open_image(
    file_store: &dyn FileStore,
    name: &str,
) -> Result<ImageReader, ImageError> {
    open_image_with(file_store, name, &CheckThrottle::default())
}

/// Opens an image on a drive, with reads throttled by `throttle`.
pub(super) fn open_image_with(
    file_store: &dyn FileStore,
    name: &str,
    throttle: &CheckThrottle,
) -> Result<ImageReader, ImageError> {
    let file = file_store.open(name)?;
    ImageReader::new(Box::new(io::BufReader::with_capacity(
        READ_BYTES,
        SequentialReader {
            file,
            at: 0,
            throttle: throttle.clone(),
        },
    )))
}

const READ_BYTES: usize = 1 << 20;

/// A sequential reader of a journal file.
struct SequentialReader {
    file: Box<dyn FileReader>,
    at: u64,
    throttle: CheckThrottle,
}

impl io::Read for SequentialReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        let count = self.file.read_at(buffer, self.at)?;
        self.throttle.pause_after_read(began)?;
        self.at += count as u64;
        Ok(count)
    }
}
