//! The file format of one drive's share of the master keys. The keys are split into secret
//! *shares*, of which a threshold number can rebuild them. `docs/internals/formats.md` describes
//! the file.

use holdfast_sealing::{MasterKey, shares};
use holdfast_types::{ClusterId, DriveId};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

const FIRST_LINES: &str = "holdfast-key-share\nversion 1\n";

/// The header of a *set*, which is a group of shares that were generated together. Every share
/// includes the header, which contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SetHeader {
    pub(super) cluster: ClusterId,
    /// A number that is higher for a later set.
    pub(super) generation: u64,
    pub(super) id: uuid::Uuid,
    /// Number of shares needed to rebuild the keys.
    pub(super) threshold: usize,
    /// Number of drive losses that the set was generated to survive.
    pub(super) may_lose: usize,
    /// The keys' ids, newest first.
    pub(super) keys: Vec<String>,
    /// The drive of each share, in the order of their numbers.
    pub(super) drives: Vec<DriveId>,
}

pub(super) struct Share {
    pub(super) set: SetHeader,
    /// The share's number, starting at 1.
    pub(super) number: u8,
    pub(super) bytes: Zeroizing<Vec<u8>>,
}

impl SetHeader {
    /// Returns the name of the set's share file, which is the same on all drives.
    pub(super) fn file_name(&self) -> String {
        format!("share-{:016x}-{}", self.generation, self.id.simple())
    }

    /// Splits `keys` into one share for each drive.
    pub(super) fn split(&self, keys: &[MasterKey]) -> Vec<Share> {
        let mut lines = Zeroizing::new(String::with_capacity(keys.len() * 100));
        for key in keys {
            lines.push_str(&key.line());
            lines.push('\n');
        }
        let count = u8::try_from(self.drives.len()).expect("a set has at most 255 drives");
        let numbered = (1..=count).zip(shares::split(lines.as_bytes(), self.threshold, count));
        let share = |(number, bytes)| Share {
            set: self.clone(),
            number,
            bytes,
        };
        numbered.map(share).collect()
    }

    /// Rebuilds the keys. Returns `None` unless the shares give exactly this set's keys. An id is
    /// derived from its key, so comparing ids verifies the keys.
    pub(super) fn combine(&self, shares: &[(u8, &[u8])]) -> Option<Vec<MasterKey>> {
        let bytes = shares::combine(shares.get(..self.threshold)?);
        let lines = str::from_utf8(&bytes).ok()?.lines();
        let keys: Option<Vec<_>> = lines.map(|it| MasterKey::from_line(it).ok()).collect();
        keys.filter(|keys| ids(keys) == self.keys)
    }
}

impl Share {
    pub(super) fn encode(&self) -> Zeroizing<String> {
        let set = serde_json::to_string(&self.set).expect("a header is plain data");
        let (number, bytes) = (self.number, Zeroizing::new(hex::encode(&*self.bytes)));
        let body = Zeroizing::new(format!("{FIRST_LINES}{set}\nshare {number} {}\n", *bytes));
        Zeroizing::new(format!("{}{}", *body, checksum_line(&body)))
    }

    /// Parses a share file. Returns `None` if it is torn, damaged or of a newer version.
    pub(super) fn decode(file: &[u8]) -> Option<Self> {
        let text = str::from_utf8(file).ok()?;
        let (body, checksum) = text.split_at(text.rfind("checksum ")?);
        if checksum != checksum_line(body) {
            return None;
        }
        let (set, share) = body.strip_prefix(FIRST_LINES)?.split_once("\nshare ")?;
        let (number, bytes) = share.trim_end().split_once(' ')?;
        Some(Self {
            set: serde_json::from_str(set).ok()?,
            number: number.parse().ok().filter(|it| *it > 0)?,
            bytes: Zeroizing::new(hex::decode(bytes).ok()?),
        })
    }

    /// Returns the drive that this share was generated for.
    pub(super) fn drive(&self) -> Option<DriveId> {
        self.set.drives.get(usize::from(self.number) - 1).copied()
    }
}

fn checksum_line(body: &str) -> String {
    format!("checksum {:016x}\n", crc_fast::crc64_nvme(body.as_bytes()))
}

pub(super) fn ids(keys: &[MasterKey]) -> Vec<String> {
    keys.iter().map(|key| key.id().to_string()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two shares of three, computed by another program.
    const FILES: [&str; 2] = [
        r#"holdfast-key-share
version 1
{"cluster":"c1c1c1c1-c1c1-c1c1-c1c1-c1c1c1c1c1c1","generation":1800000000000,"id":"aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa","threshold":2,"may_lose":1,"keys":["450b25e9df484c70"],"drives":["01010101-0101-0101-0101-010101010101","02020202-0202-0202-0202-020202020202","03030303-0303-0303-0303-030303030303"]}
share 1 c1845540786dd2a8bb0cc5e0045d56fde4fac786928550417a762b22c0a87e713791954e0b2bb683f19d793e3456b721438b8ccdf7315616728e81f110b98b0712
checksum 82ccb89179eb6a16
"#,
        r#"holdfast-key-share
version 1
{"cluster":"c1c1c1c1-c1c1-c1c1-c1c1-c1c1c1c1c1c1","generation":1800000000000,"id":"aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa","threshold":2,"may_lose":1,"keys":["450b25e9df484c70"],"drives":["01010101-0101-0101-0101-010101010101","02020202-0202-0202-0202-020202020202","03030303-0303-0303-0303-030303030303"]}
share 3 36fb9f04ecdda19718d83a4d6421947a7191d61d2d101e61021eb3a0cf63204dc12620b283f5371aaa305bd8f67660d1750e0d9cc6dd0ad45e1f4e7e4a96e86d22
checksum b4cf3e3a796d58bb
"#,
    ];

    #[test]
    fn version_1_is_frozen() {
        let [first, third] = FILES.map(|it| Share::decode(it.as_bytes()).unwrap());
        assert_eq!([&**first.encode(), &**third.encode()], FILES);
        assert_eq!(third.drive(), Some(DriveId::from_bytes([3; 16])));
        let shares = [&first, &third].map(|it| (it.number, &it.bytes[..]));
        let keys = first.set.combine(&shares).unwrap();
        assert_eq!(ids(&keys), ["450b25e9df484c70"]);
        assert!(first.set.combine(&shares[..1]).is_none());
        assert!(first.set.combine(&[shares[0], (2, shares[1].1)]).is_none());
    }

    #[test]
    fn a_torn_or_damaged_file_is_no_share() {
        let file = FILES[0].as_bytes();
        for at in 0..file.len() {
            let mut damaged = file.to_vec();
            damaged[at] ^= 1;
            assert!(Share::decode(&damaged).is_none() && Share::decode(&file[..at]).is_none());
        }
    }
}
