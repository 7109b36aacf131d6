//! A notice is a file that lists the drives that hold the journal (the *holders*). Every writable
//! drive has one. Each change of holders begins a new *term*, and each restore of the metadata a
//! new *epoch*.
//!
//! Notices distinguish a drive that was offline from a current one, and an old database from the
//! current one. A drive or database is outdated if a notice has a later epoch or term than its own.
//! The format is text with one field per line, like a drive's identity file.

use std::fmt::Write as _;
use std::io;

use holdfast_types::{ClusterId, DriveId, FileStore};

use super::names::Name;
use super::survey::read_notice;
use crate::recovery::image::checksum;

const MAGIC: &str = "holdfast-journal";
const VERSION: u32 = 1;
/// Maximum size of a notice that is read: 64 bytes for each of a thousand drives.
pub(super) const MAX_LEN: usize = 64 << 10;

/// The contents of a notice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) cluster: ClusterId,
    pub(super) epoch: u64,
    pub(super) term: u64,
    /// Number of drives that the cluster can lose.
    pub(super) may_lose: usize,
    /// Number of drives that must have this notice before its term takes effect.
    pub(super) needed: usize,
    /// All drives of the cluster.
    pub(super) drives: Vec<DriveId>,
    /// The drives that have every commit of this term.
    pub(super) holders: Vec<DriveId>,
}

impl Notice {
    /// Returns the notice that ends the journal. From `epoch` on, the metadata is in a database
    /// that does not use this journal.
    pub(super) const fn of_end(cluster: ClusterId, epoch: u64, drives: Vec<DriveId>) -> Self {
        Self {
            cluster,
            epoch,
            term: 0,
            may_lose: 0,
            needed: 0,
            drives,
            holders: Vec::new(),
        }
    }

    /// Returns whether this notice ends the journal. In every other notice, `needed` is at least 1.
    pub(super) const fn is_end(&self) -> bool {
        self.needed == 0 && self.holders.is_empty()
    }

    /// Encodes the notice as text.
    pub(super) fn encode(&self) -> String {
        let mut text = format!(
            "{MAGIC}\nversion {VERSION}\ncluster {}\nepoch {}\nterm {}\nmay-lose {}\nneeded {}\n",
            self.cluster, self.epoch, self.term, self.may_lose, self.needed
        );
        for (word, drives) in [("drive", &self.drives), ("holder", &self.holders)] {
            for drive in drives {
                // Writing to a String does not fail.
                let _infallible = writeln!(text, "{word} {drive}");
            }
        }
        let sum = checksum(&[text.as_bytes()]);
        let _infallible = writeln!(text, "checksum {sum:016x}");
        text
    }

    /// Parses a notice, or describes what is wrong with it.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
        let (body, sum) = text.rsplit_once("checksum ").ok_or("it has no checksum")?;
        if sum != format!("{:016x}\n", checksum(&[body.as_bytes()])) {
            return Err("its checksum does not match".to_owned());
        }
        let mut lines = body.lines();
        if lines.next() != Some(MAGIC) {
            return Err("it does not begin with `holdfast-journal`".to_owned());
        }
        let mut field = |name: &str| {
            let line = lines.next().and_then(|line| line.strip_prefix(name));
            line.and_then(|rest| rest.strip_prefix(' '))
                .ok_or_else(|| format!("it has no {name}"))
        };
        let version = field("version")?;
        if version != VERSION.to_string() {
            return Err(format!(
                "it has format version {version}, and this program reads up to {VERSION}"
            ));
        }
        let cluster = field("cluster")?;
        let cluster = cluster.parse().map_err(|_| "its cluster id is invalid")?;
        let mut number = |name: &str| {
            let text = field(name)?;
            text.parse::<u64>()
                .map_err(|_| format!("its {name} is not a number"))
        };
        let (epoch, term) = (number("epoch")?, number("term")?);
        let (may_lose, needed) = (number("may-lose")? as usize, number("needed")? as usize);
        let (mut drives, mut holders) = (Vec::new(), Vec::new());
        for line in lines {
            let (list, id) = match line.split_once(' ') {
                Some(("drive", id)) => (&mut drives, id),
                Some(("holder", id)) => (&mut holders, id),
                _ => return Err("it has an unknown line".to_owned()),
            };
            list.push(id.parse().map_err(|_| "it has an invalid drive id")?);
        }
        Ok(Self {
            cluster,
            epoch,
            term,
            may_lose,
            needed,
            drives,
            holders,
        })
    }
}

/// Writes `notice` to a drive and removes older notices. Fails if the drive has a newer notice. If
/// `removes_data_files` is set, also removes the drive's images and segments.
pub(super) fn write_notice(
    file_store: &dyn FileStore,
    notice: &Notice,
    removes_data_files: bool,
) -> io::Result<()> {
    let notice_name = Name::Notice {
        epoch: notice.epoch,
        term: notice.term,
    };
    let names: Vec<(String, Name)> = file_store
        .list()?
        .into_iter()
        .filter_map(|name| Name::parse(&name).map(|parsed| (name, parsed)))
        .collect();
    for (name, parsed) in &names {
        if matches!(parsed, Name::Notice { .. }) && *parsed > notice_name {
            let found = read_notice(file_store, name).map_err(io::Error::other)?;
            return Err(io::Error::other(format!(
                "the drive is at epoch {} term {}, but this process is at epoch {} term {}: \
                 another process is using it, or the database is outdated",
                found.epoch, found.term, notice.epoch, notice.term
            )));
        }
    }
    if !names.iter().any(|(_, parsed)| *parsed == notice_name) {
        let mut file = file_store.create()?;
        file.append(notice.encode().as_bytes())?;
        match file.publish(&notice_name.to_string()) {
            // Another task has written the notice since the listing.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            result => result?,
        }
    }
    for (name, parsed) in &names {
        let is_obsolete = match parsed {
            Name::Notice { .. } => *parsed < notice_name,
            Name::Base { .. } | Name::Segment { .. } => removes_data_files,
        };
        if is_obsolete {
            file_store.remove(name)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notice_round_trips_and_damage_is_detected() {
        let drives: Vec<DriveId> = (1..=3).map(|n| DriveId::from_bytes([n; 16])).collect();
        let notice = Notice {
            cluster: ClusterId::from_bytes([0xAB; 16]),
            epoch: 2,
            term: 7,
            may_lose: 1,
            needed: 2,
            holders: drives[..2].to_vec(),
            drives,
        };
        let text = notice.encode();
        assert_eq!(Notice::decode(text.as_bytes()), Ok(notice));
        for at in 0..text.len() {
            let mut damaged = text.clone().into_bytes();
            damaged[at] ^= 1;
            assert!(Notice::decode(&damaged).is_err(), "byte {at}");
            assert!(
                Notice::decode(&text.as_bytes()[..at]).is_err(),
                "cut at {at}"
            );
        }
    }

    /// The encoding of version 1 must never change.
    #[test]
    fn version_1_is_frozen() {
        let notice = Notice {
            cluster: ClusterId::from_bytes([0xAB; 16]),
            epoch: 1,
            term: 2,
            may_lose: 1,
            needed: 2,
            drives: vec![DriveId::from_bytes([1; 16])],
            holders: vec![DriveId::from_bytes([1; 16])],
        };
        let body = "holdfast-journal\nversion 1\ncluster abababababababababababababababab\n\
                    epoch 1\nterm 2\nmay-lose 1\nneeded 2\n\
                    drive 01010101010101010101010101010101\n\
                    holder 01010101010101010101010101010101\n";
        let sum = checksum(&[body.as_bytes()]);
        assert_eq!(notice.encode(), format!("{body}checksum {sum:016x}\n"));
    }
}
