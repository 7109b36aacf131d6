//! What the drives have of the journal, put together: the newest history that they tell, and
//! whether a newer one could be on drives that are not there.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Instant;
use std::{io, iter};

use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{ClusterId, DriveId, Shelf, ShelfRead};
use uuid::Uuid;

use super::Position;
use super::check::CheckPace;
use super::names::Name;
use super::notice::{MAX_LEN, Notice};
use super::record::Record;
use super::segment::{Place, Segment};
use super::terms::start_of;
use crate::image::{ImageError, ImageReader, Schema};

/// An image on a drive.
#[derive(Clone)]
pub(super) struct Base {
    pub(super) shelf: Arc<dyn Shelf>,
    pub(super) name: String,
    pub(super) position: Position,
    pub(super) term: u64,
    /// When it was begun.
    pub(super) taken_ms: u64,
}

/// A record on a drive.
struct Found {
    /// Shared: there may be a million records, and a segment has its schema with it.
    segment: Arc<Segment>,
    place: Place,
}

/// See the module.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) cluster: Option<ClusterId>,
    /// Drives that were read and have a notice: of one without we know nothing.
    pub(super) present: BTreeSet<DriveId>,
    /// Drives whose files could not be listed.
    pub(super) unlisted: BTreeSet<DriveId>,
    /// What each drive was told last.
    notices: BTreeMap<DriveId, Notice>,
    /// Epochs and terms that names of files speak of, whatever is in the files.
    named: BTreeSet<(u64, u64)>,
    bases: Vec<Base>,
    /// Every copy of every record, by its mark.
    records: HashMap<Uuid, Vec<Found>>,
    /// Which drives have which marks, in records.
    on_drive: BTreeMap<DriveId, BTreeSet<Uuid>>,
    /// Records that can't be read, by the drive and the name of their file.
    unread: Vec<(DriveId, Name)>,
    /// The newest file of records on each drive that can be read.
    newest_read: BTreeMap<DriveId, Name>,
    /// What could not be read.
    pub(super) complaints: Vec<String>,
}

/// Why it is not sure that what was found is the newest that there is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// These drives may know of something newer, and are not there.
    Missing(Vec<DriveId>),
    /// What is newest may be in files that are there and can't be read; other drives had it too.
    Unread {
        /// The files, each with its drive.
        files: Vec<String>,
        /// Drives that had the same.
        others: Vec<DriveId>,
    },
}

impl Doubt {
    /// The drives that may help.
    pub(super) fn drives(self) -> Vec<DriveId> {
        match self {
            Self::Missing(drives) | Self::Unread { others: drives, .. } => drives,
        }
    }
}

/// How new something is.
type Newness = (u64, u64, u64);

/// The ways from images to the end of the history.
pub(super) struct Chain {
    /// Images on the way, the nearest first, each with how many of the records are after it. One
    /// may turn out to be damaged: the next is as good and only takes longer.
    pub(super) bases: Vec<(Base, usize)>,
    /// Marks of the records after the farthest of them, in order.
    marks: Vec<Uuid>,
    /// Where it ends.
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

    /// Reads what `shelves` have. Blocks on the disks; a shelf that can't be read is a complaint.
    pub(super) fn take(shelves: &[Arc<dyn Shelf>]) -> Self {
        let mut survey = Self::default();
        for shelf in shelves {
            if let Err(error) = survey.read(shelf) {
                survey.unlisted.insert(shelf.drive());
                survey
                    .complaints
                    .push(format!("drive {} can't be read: {error}", shelf.drive()));
            }
        }
        survey
    }

    fn read(&mut self, shelf: &Arc<dyn Shelf>) -> io::Result<()> {
        let names = shelf.list()?;
        for name in names {
            let parsed = Name::parse(&name);
            self.named.extend(parsed.map(Name::begun_in));
            let read = match parsed {
                None => continue,
                Some(Name::Notice { .. }) => self.read_notice(shelf, &name),
                Some(Name::Base { term, .. }) => self.read_base(shelf, &name, term),
                Some(segment @ Name::Segment { .. }) => self.read_segment(shelf, &name).map(|()| {
                    let newest = self.newest_read.entry(shelf.drive()).or_insert(segment);
                    *newest = segment.max(*newest);
                }),
            };
            if let Err(what) = read {
                let drive = shelf.drive();
                let records = parsed.filter(|name| matches!(name, Name::Segment { .. }));
                self.unread.extend(records.map(|name| (drive, name)));
                self.complaints
                    .push(format!("{name} on drive {drive} is unusable: {what}"));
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

    fn read_notice(&mut self, shelf: &Arc<dyn Shelf>, name: &str) -> Result<(), String> {
        let notice = read_notice(&**shelf, name)?;
        self.check_cluster(notice.cluster)?;
        self.present.insert(shelf.drive());
        let newest = self.notices.entry(shelf.drive());
        newest
            .and_modify(|known| {
                if (known.epoch, known.term) < (notice.epoch, notice.term) {
                    known.clone_from(&notice);
                }
            })
            .or_insert(notice);
        Ok(())
    }

    fn read_base(&mut self, shelf: &Arc<dyn Shelf>, name: &str, term: u64) -> Result<(), String> {
        let image = open_image(&**shelf, name).map_err(|error| error.to_string())?;
        let header = image.header();
        let position = Position {
            epoch: header.epoch,
            group: header.group,
            mark: header.mark,
        };
        let cluster = header.cluster.ok_or("it has no cluster id")?;
        self.check_cluster(cluster)?;
        self.bases.push(Base {
            shelf: Arc::clone(shelf),
            name: name.to_owned(),
            position,
            term,
            taken_ms: header.taken_ms,
        });
        Ok(())
    }

    fn read_segment(&mut self, shelf: &Arc<dyn Shelf>, name: &str) -> Result<(), String> {
        let file = shelf.open(name).map_err(|error| error.to_string())?;
        let segment = Segment::open(file)?;
        if segment.about.drive != shelf.drive() {
            return Err(format!("it belongs to drive {}", segment.about.drive));
        }
        self.check_cluster(segment.about.cluster)?;
        let (places, damaged) = segment.scan().map_err(|error| error.to_string())?;
        if damaged > 0 {
            let drive = shelf.drive();
            self.complaints.push(format!(
                "{name} on drive {drive} has {damaged} damaged pages"
            ));
        }
        let segment = Arc::new(segment);
        let marks = self.on_drive.entry(shelf.drive()).or_default();
        for place in places {
            let mark = place.head.position.mark;
            marks.insert(mark);
            self.records.entry(mark).or_default().push(Found {
                segment: Arc::clone(&segment),
                place,
            });
        }
        Ok(())
    }

    /// Whether there is anything of a journal.
    pub(super) fn is_empty(&self) -> bool {
        self.notices.is_empty() && self.bases.is_empty() && self.records.is_empty()
    }

    /// The epoch from which on the metadata is in a database without a journal, if that is the newest that
    /// the drives know.
    pub(super) fn ended(&self) -> Option<u64> {
        let newest = self.newest_notice()?;
        (newest.is_end() && newest.epoch == self.newest().0).then_some(newest.epoch)
    }

    pub(super) fn newest_notice(&self) -> Option<&Notice> {
        let notices = self.notices.values();
        notices.max_by_key(|notice| (notice.epoch, notice.term))
    }

    /// The newest epoch and term that any of it speaks of.
    pub(super) fn newest(&self) -> (u64, u64) {
        let notices = self.notices.values();
        let notices = notices.map(|notice| (notice.epoch, notice.term));
        let bases = self
            .bases
            .iter()
            .map(|base| (base.position.epoch, base.term));
        let records = self.records.values().flatten().map(|found| {
            let head = &found.place.head;
            (head.position.epoch, head.term)
        });
        notices
            .chain(bases)
            .chain(records)
            .max()
            .unwrap_or_default()
    }

    /// The newest term of `epoch` in which anything was begun, be it a file with nothing in it yet:
    /// its name must not be wanted again.
    pub(super) fn newest_term(&self, epoch: u64) -> u64 {
        let named = self.named.range((epoch, 0)..=(epoch, u64::MAX));
        let (_, told) = self.newest();
        named.map(|(_, term)| *term).max().unwrap_or(0).max(told)
    }

    /// The newest end of a history that there is a word of.
    fn newest_end(&self) -> Option<(Newness, Position)> {
        let ends = self.ends();
        let newest = ends.iter().max_by_key(|(newness, _)| *newness);
        newest.map(|newest| *further(&ends, newest).unwrap_or(newest))
    }

    /// Whether the newest term is of older groups than an earlier one: see [`further`].
    fn went_back(&self) -> bool {
        let ends = self.ends();
        let newest = ends.iter().max_by_key(|(newness, _)| *newness);
        newest.is_some_and(|newest| further(&ends, newest).is_some())
    }

    /// All positions that there is a word of.
    pub(super) fn ends(&self) -> Vec<(Newness, Position)> {
        let of = |position: Position, term| ((position.epoch, term, position.group), position);
        let bases = self.bases.iter().map(|base| of(base.position, base.term));
        let records = self.records.values().flatten().map(|found| {
            let head = &found.place.head;
            of(head.position, head.term)
        });
        bases.chain(records).collect()
    }

    /// The way to the newest end, from the nearest image that is on it.
    pub(super) fn chain(&self) -> Result<Chain, String> {
        let Some((_, end)) = self.newest_end() else {
            return Err("the drives hold no copy of the metadata".to_owned());
        };
        self.chain_to(end)
    }

    /// The way to the newest end that there is a way to.
    pub(super) fn best_chain(&self) -> Option<Chain> {
        let mut ends = self.ends();
        ends.sort_by_key(|(newness, _)| std::cmp::Reverse(*newness));
        ends.into_iter()
            .find_map(|(_, end)| self.chain_to(end).ok())
    }

    pub(super) fn chain_to(&self, end: Position) -> Result<Chain, String> {
        let (mut bases, mut marks) = (Vec::new(), Vec::new());
        let mut mark = end.mark;
        loop {
            let here = self.bases.iter().filter(|base| base.position.mark == mark);
            bases.extend(here.map(|base| (base.clone(), marks.len())));
            let Some(found) = self.records.get(&mark).and_then(|found| found.first()) else {
                break;
            };
            marks.push(mark);
            mark = found.place.head.before;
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

    /// The marks of all records, each with the mark of the group before.
    pub(super) fn links(&self) -> impl Iterator<Item = (Uuid, Uuid)> {
        let records = self.records.iter();
        records.filter_map(|(mark, found)| Some((*mark, found.first()?.place.head.before)))
    }

    /// The mark of the group before the one of `mark`, if its record is there.
    pub(super) fn before(&self, mark: Uuid) -> Option<Uuid> {
        let found = self.records.get(&mark)?.first()?;
        Some(found.place.head.before)
    }

    /// Where the newest end is.
    pub(super) fn end(&self) -> Option<Position> {
        self.newest_end().map(|(_, end)| end)
    }

    /// Reads a record, from any drive that still can.
    pub(super) fn record(&self, mark: Uuid) -> Result<(Record, Schema), String> {
        for found in self.records.get(&mark).into_iter().flatten() {
            if let Ok(Some(record)) = found.segment.read(&found.place) {
                return Ok((record, found.segment.about.schema.clone()));
            }
        }
        Err(format!("the record {} can't be read", mark.simple()))
    }

    /// Whether `drive` alone has everything that leads to the group of this mark.
    pub(super) fn has_all(&self, drive: DriveId, mut mark: Uuid) -> bool {
        let none = BTreeSet::new();
        let marks = self.on_drive.get(&drive).unwrap_or(&none);
        loop {
            let is_base = |base: &Base| base.shelf.drive() == drive && base.position.mark == mark;
            if self.bases.iter().any(is_base) {
                return true;
            }
            if !marks.contains(&mark) {
                return false;
            }
            match self.records.get(&mark).and_then(|found| found.first()) {
                Some(found) => mark = found.place.head.before,
                None => return false,
            }
        }
    }

    /// Whether it is sure that nothing newer is elsewhere.
    pub(super) fn prove_newest(&self) -> Result<(), Doubt> {
        let Some(newest) = self.newest_notice() else {
            return Ok(());
        };
        let missing: Vec<DriveId> = newest
            .drives
            .iter()
            .filter(|drive| !self.present.contains(drive))
            .copied()
            .collect();
        // The operator may have declared the present drives dead, and continued on the others: they are no majority, or no
        // more than the store can lose.
        let present = newest.drives.len() - missing.len();
        if !missing.is_empty() && present <= missing.len().max(newest.may_lose) {
            return Err(Doubt::Missing(missing));
        }
        let end = self.end();
        // A group that only drives have that were still to become holders was never answered: what
        // is before it is all that there was to know.
        let has_all = |drive: &DriveId| {
            end.is_some_and(|end| {
                let mut marks = iter::once(end.mark).chain(self.before(end.mark));
                marks.any(|mark| self.has_all(*drive, mark))
            })
        };
        // Where terms went back the newest notice is of the wrong holders, and where all holders
        // failed it is of none. Then what counts may be on any drive: all must be there.
        if self.went_back() || newest.holders.is_empty() {
            let whole = |drive: &DriveId| has_all(drive) && self.unread_on(*drive).is_empty();
            let is_read = |drive: &DriveId| self.unread_on(*drive).is_empty();
            let all_are_read = !newest.holders.is_empty() || self.present.iter().all(is_read);
            if missing.is_empty() && all_are_read && self.present.iter().any(whole) {
                return Ok(());
            }
            return Err(Doubt::Missing(missing_or(missing, newest)));
        }
        // A later change of holders is known to `needed` drives, of which one is here; and one of
        // the holders that are known must be here with all that it was given.
        let here: Vec<&DriveId> = newest.holders.iter().filter(|d| has_all(d)).collect();
        let is_whole = here.iter().any(|drive| self.unread_on(**drive).is_empty());
        if missing.len() < newest.needed && is_whole {
            return Ok(());
        }
        let unread = newest.holders.iter().flat_map(|d| self.unread_on(*d));
        let files: Vec<String> = unread.collect();
        if missing.len() < newest.needed && !files.is_empty() {
            let others = newest.holders.iter();
            let others = others.filter(|drive| self.unread_on(**drive).is_empty());
            return Err(Doubt::Unread {
                files,
                others: others.copied().collect(),
            });
        }
        Err(Doubt::Missing(missing_or(missing, newest)))
    }

    /// Files on `drive` that can't be read and may hold its newest records: no later one is there.
    fn unread_on(&self, drive: DriveId) -> Vec<String> {
        if mutant::active(Mutant::IgnoreUnread) {
            return Vec::new();
        }
        let newest = self.newest_read.get(&drive);
        let unread = self.unread.iter().filter(|(on, _)| *on == drive);
        unread
            .filter(|(_, name)| newest.is_none_or(|newest| name > newest))
            .map(|(_, name)| format!("{name} on drive {drive}"))
            .collect()
    }
}

/// The drives that are missing; if none is, those that should have had the newest and have not.
fn missing_or(missing: Vec<DriveId>, newest: &Notice) -> Vec<DriveId> {
    match (missing.is_empty(), newest.holders.is_empty()) {
        (false, _) => missing,
        (true, false) => newest.holders.clone(),
        (true, true) => newest.drives.clone(),
    }
}

/// The end that is the newest although its term is older than that of `newest`.
///
/// A term begins where the one before it ended, or one group earlier if that group was refused. In
/// terms that began before starts were counted (see `terms`), drives that had been away could get a
/// higher term than those that had gone on without them: then more groups are newer.
fn further<'a>(
    ends: &'a [(Newness, Position)],
    newest: &(Newness, Position),
) -> Option<&'a (Newness, Position)> {
    let ((epoch, term, group), _) = newest;
    if start_of(*term) > 0 {
        return None;
    }
    ends.iter()
        .filter(|(_, end)| end.epoch == *epoch && end.group > group + 1)
        .max_by_key(|((_, term, group), _)| (*group, *term))
}

/// Reads a notice.
pub(super) fn read_notice(shelf: &dyn Shelf, name: &str) -> Result<Notice, String> {
    let failed = |error: io::Error| error.to_string();
    let file = shelf.open(name).map_err(failed)?;
    let mut bytes = vec![0; MAX_LEN + 1];
    let read = file.read_at(&mut bytes, 0).map_err(failed)?;
    if read > MAX_LEN {
        return Err("it is too long".to_owned());
    }
    bytes.truncate(read);
    Notice::decode(&bytes)
}

/// Opens an image on a drive.
pub(super) fn open_image(shelf: &dyn Shelf, name: &str) -> Result<ImageReader, ImageError> {
    open_image_with(shelf, name, &CheckPace::default())
}

/// Opens an image on a drive, to read it at this pace.
pub(super) fn open_image_with(
    shelf: &dyn Shelf,
    name: &str,
    pace: &CheckPace,
) -> Result<ImageReader, ImageError> {
    let file = shelf.open(name)?;
    ImageReader::new(Box::new(io::BufReader::with_capacity(
        READ_BYTES,
        Sequential {
            file,
            at: 0,
            pace: pace.clone(),
        },
    )))
}

const READ_BYTES: usize = 1 << 20;

/// A file of a shelf, from its beginning to its end.
struct Sequential {
    file: Box<dyn ShelfRead>,
    at: u64,
    pace: CheckPace,
}

impl io::Read for Sequential {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        let count = self.file.read_at(buffer, self.at)?;
        self.pace.rest(began)?;
        self.at += count as u64;
        Ok(count)
    }
}
