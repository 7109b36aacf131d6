//! Determines a key's versions from the `xl.meta` files on MinIO's drives, which may disagree. Each
//! drive's record counts as one vote.
//!
//! A write that MinIO acknowledged is on at least as many drives as it has data shards, and on a
//! majority of its erasure set. So a version with enough shards is *accepted*. A version with fewer
//! is a *remnant*, and is ignored. If the unreadable drives could hold its missing shards, nothing
//! can be decided, and the key is reported as unreadable.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::path::PathBuf;

use crate::drives::Set;
use crate::xl_meta::{self, Record};
use crate::{Error, ONLINE_IMPORT, Result, is_absent};

/// MinIO stores the key `a/` in the folder `a__XLDIR__`.
pub(crate) const FOLDER_SUFFIX: &str = "__XLDIR__";

/// A version that has enough shards.
pub(crate) struct QuorumVersion {
    /// The record, with the tags and the lock that most drives have.
    pub(crate) record: Record,
    /// For each drive that has the version: the key's folder, and the index of that drive's shard.
    pub(crate) holders: Vec<(PathBuf, usize)>,
}

#[derive(Default)]
pub(crate) struct Decision {
    /// The accepted versions, the newest first.
    pub(crate) versions: Vec<QuorumVersion>,
    /// The key's folder on each drive whose `xl.meta` can be read, with its versions.
    pub(crate) folders: Vec<(PathBuf, Vec<Record>)>,
    /// As many drives contradict a version as have it, so it is unknown which state MinIO served.
    pub(crate) is_tied: bool,
    /// A drive's `xl.meta` is damaged.
    pub(crate) has_damage: bool,
}

impl Decision {
    /// Returns whether all these versions are accepted.
    pub(crate) fn all_accepted(&self, records: &[Record]) -> bool {
        let by_id: HashMap<_, _> = self
            .versions
            .iter()
            .map(|it| (it.record.id, &it.record))
            .collect();
        records.iter().all(|it| {
            by_id
                .get(&it.id)
                .is_some_and(|accepted| accepted.is_same_write(it))
        })
    }
}

/// The key's folder inside its bucket. `None` for a key that MinIO can't store.
pub(crate) fn folder_of(key: &str) -> Option<String> {
    let path = key.strip_suffix('/').unwrap_or(key);
    if key.ends_with(FOLDER_SUFFIX) {
        return None;
    }
    let is_valid = |name: &str| !matches!(name, "" | "." | "..") && !name.contains('\0');
    let suffix = if path.len() < key.len() {
        FOLDER_SUFFIX
    } else {
        ""
    };
    path.split('/')
        .all(is_valid)
        .then(|| format!("{path}{suffix}"))
}

/// Determines a key's versions. Every erasure set is read, so the hash by which MinIO chose the
/// key's set does not matter. If several server pools have the same version id, the newest write
/// wins.
pub(crate) fn decide(sets: &[Set], bucket: &str, key: &str) -> Result<Decision> {
    let mut decision = Decision::default();
    let Some(folder) = folder_of(key) else {
        return Ok(decision);
    };
    for set in sets {
        decide_in(set, &format!("{bucket}/{folder}"), &mut decision)?;
    }
    let versions = &mut decision.versions;
    versions.sort_by_key(|it| Reverse((it.record.modified_ns, it.record.layout.is_none())));
    let mut ids = std::collections::HashSet::new();
    versions.retain(|it| ids.insert(it.record.id));
    Ok(decision)
}

fn decide_in(set: &Set, path: &str, decision: &mut Decision) -> Result<()> {
    let (mut folders, mut unreadable_drives, mut cause) = (Vec::new(), set.missing(), None);
    for drive in &set.drives {
        let folder = drive.root.join(path);
        match xl_meta::read_records(&folder) {
            Ok(records) => folders.push((folder, records)),
            Err(error) if !is_absent(&error) => {
                (unreadable_drives, decision.has_damage) = (unreadable_drives + 1, true);
                cause = Some(format!("{}: {error}", folder.display()));
            }
            Err(_) if folder.join("xl.json").is_file() => {
                return Err(Error::Object(format!(
                    "it has MinIO's format from before 2020, which Holdfast can't read in place: {ONLINE_IMPORT}"
                )));
            }
            Err(_) => unreadable_drives += usize::from(drive.is_healing),
        }
    }
    let undecided = || {
        let cause = cause.as_deref().unwrap_or("drives are missing");
        Error::Object(format!(
            "too few of MinIO's drives have readable metadata of it ({cause}): mount the others, or restore it from a backup"
        ))
    };
    if set.is_majority(unreadable_drives) {
        return Err(undecided());
    }
    for votes in group(&folders) {
        let layout = votes[0].1.layout.as_ref();
        let needed = layout.map_or(set.width.div_ceil(2), |it| it.data_shards);
        if votes.len() >= needed {
            let (record, is_tied) = most_common(&votes);
            decision.is_tied |= is_tied || votes.len() * 2 <= set.width - unreadable_drives;
            let holders = votes.iter().map(|it| (it.0.clone(), it.1.shard)).collect();
            decision.versions.push(QuorumVersion {
                record: record.clone(),
                holders,
            });
        } else if votes.len() + unreadable_drives >= needed
            && set.is_majority(votes.len() + unreadable_drives)
        {
            return Err(undecided());
        }
    }
    decision.folders.append(&mut folders);
    Ok(())
}

type Votes<'a> = Vec<(&'a PathBuf, &'a Record)>;

/// Groups the drives' records by write.
fn group(folders: &[(PathBuf, Vec<Record>)]) -> Vec<Votes<'_>> {
    let mut writes = std::collections::BTreeMap::<_, Vec<Votes<'_>>>::new();
    for (folder, records) in folders {
        for record in records {
            let variants = writes.entry((record.modified_ns, record.id)).or_default();
            match variants.iter_mut().find(|it| it[0].1.is_same_write(record)) {
                Some(votes) if votes.iter().any(|it| it.0 == folder) => {}
                Some(votes) => votes.push((folder, record)),
                None => variants.push(vec![(folder, record)]),
            }
        }
    }
    writes.into_values().flatten().collect()
}

/// Returns the most common record, because a drive may have missed a change of the tags or the
/// lock. Also returns whether there is a tie.
fn most_common<'a>(votes: &Votes<'a>) -> (&'a Record, bool) {
    let count = |record: &Record| votes.iter().filter(|it| it.1.user == record.user).count();
    let first = votes[0].1;
    if count(first) * 2 > votes.len() {
        return (first, false);
    }
    let records = || votes.iter().map(|it| it.1);
    let best = records().max_by_key(|it| count(it)).unwrap_or(first);
    let is_tied = records().any(|it| it.user != best.user && count(it) == count(best));
    (best, is_tied)
}
