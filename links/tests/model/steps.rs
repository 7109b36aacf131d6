//! The steps of a seed. They don't depend on the stores' state, so a failing run can be shortened by leaving some out.

use holdfast_metadata::links::Choice;
use holdfast_test_support::random::Random;

pub(crate) type Key = &'static str;
pub(crate) const KEYS: [Key; 3] = ["a", "b", "c"];
const STEPS: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// The store that runs the import or the link.
    Here,
    There,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// To any S3 service.
    Link,
    /// To a Holdfast, which keeps ids and dates.
    Replicas,
    Import,
    Mirror,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup {
    pub(crate) kind: Kind,
    /// Whether the other store has versioning and object lock.
    pub(crate) is_versioned: bool,
}

impl Setup {
    pub(crate) const fn imports(self) -> bool {
        matches!(self.kind, Kind::Import | Kind::Mirror)
    }

    pub(crate) fn has_versions(self, side: Side) -> bool {
        self.is_versioned || side == Side::Here && !self.imports()
    }
}

/// A client's change of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    Put,
    Delete,
    /// Deletes the newest version or delete marker by its id.
    DeleteVersion,
    Tag,
    Hold(bool),
    Retain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    LostRequest,
    LostResponse,
    ChangedByte,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Starts the import, or sets the replication rule.
    Start,
    Client(Side, Key, Change),
    Read(Key),
    /// Replaces the bucket's lifecycle rule, or removes it.
    Rule(Side, bool),
    Arm(Key, Fault),
    Backup(Side),
    RollBack(Side),
    /// Runs the link or the mirror once.
    Send,
    Compare,
    Resolve(Choice),
    Sync {
        deep: bool,
        delete: bool,
        switched: bool,
    },
    Verify {
        quick: bool,
    },
    Finish,
}

/// Generates a migration: clients use the source, and from some step on only this store. Nothing is
/// rolled back.
pub(crate) fn draw_move(seed: u64) -> Vec<Step> {
    let random = &mut Random::new(seed);
    let (changes, moved_at) = (
        [Change::Put, Change::Put, Change::Delete],
        10 + random.below(15) as usize,
    );
    let mut steps = Vec::from(KEYS.map(|it| Step::Client(Side::There, it, Change::Put)));
    steps.push(Step::Start);
    while steps.len() < STEPS {
        let (key, has_moved) = (*random.pick(&KEYS), steps.len() >= moved_at);
        steps.push(match random.below(10) {
            0..5 => Step::Client(
                if has_moved { Side::Here } else { Side::There },
                key,
                *random.pick(&changes),
            ),
            5..8 => Step::Read(key),
            _ => Step::Sync {
                deep: random.percent(30),
                delete: random.percent(50),
                switched: has_moved && random.percent(20),
            },
        });
    }
    steps
}

pub(crate) fn draw(setup: Setup, seed: u64) -> Vec<Step> {
    use Change::{Delete, DeleteVersion, Hold, Put, Retain, Tag};
    use Side::{Here, There};
    let random = &mut Random::new(
        seed.wrapping_mul(8)
            .wrapping_add(setup.kind as u64 * 2 + u64::from(setup.is_versioned)),
    );
    let mut changes = vec![Put, Put, Put, Put, Delete, Delete, Tag, Tag];
    if setup.is_versioned && random.percent(75) {
        changes.extend([Hold(true), Hold(true), Hold(false), Retain, Retain]);
    }
    if random.percent(50) {
        changes.extend([DeleteVersion; 2]);
    }
    let writers: &[Side] = if random.percent(80) {
        &[Here, There]
    } else {
        &[Here]
    };
    let faults: &[Fault] = match setup.kind {
        Kind::Import => &[Fault::ChangedByte],
        Kind::Mirror => &[Fault::ChangedByte, Fault::LostRequest, Fault::LostResponse],
        Kind::Link | Kind::Replicas => {
            &[Fault::LostRequest, Fault::LostResponse, Fault::LostResponse]
        }
    };
    let rolls_back = random.percent(60);
    let first = if setup.imports() { There } else { Here };
    let mut steps: Vec<_> = (0..5)
        .map(|_| Step::Client(first, random.pick::<Key>(&KEYS), *random.pick(&changes)))
        .collect();
    if !setup.imports() && seed % 2 == 1 {
        steps.push(Step::Client(There, "c", Put));
    }
    steps.extend([Step::Rule(first, true), Step::Start]);
    let mut has_backup = [false; 2];
    while steps.len() < STEPS {
        // Most faults need several steps on one key.
        let (key, side) = (
            *random.pick(&["a", "a", "a", "a", "a", "b", "b", "c"]),
            *random.pick(&[Here, There]),
        );
        let has_route = setup.kind != Kind::Import;
        steps.push(match random.below(100) {
            0..38 => Step::Client(*random.pick(writers), key, *random.pick(&changes)),
            38..48 if rolls_back => match std::mem::replace(&mut has_backup[side as usize], true)
                && random.percent(75)
            {
                true => Step::RollBack(side),
                false => Step::Backup(side),
            },
            48..55 => Step::Arm(key, *random.pick(faults)),
            55..61 => Step::Resolve(*random.pick(&[Choice::Here, Choice::There])),
            61..73 if has_route => Step::Send,
            73..78 if has_route => Step::Compare,
            78.. if !setup.imports() => continue,
            78..82 => Step::Rule(*random.pick(writers), random.percent(60)),
            82..87 => Step::Read(key),
            87..95 => Step::Sync {
                deep: random.percent(40),
                delete: random.percent(50),
                switched: random.percent(20),
            },
            95..99 => Step::Verify {
                quick: random.percent(40),
            },
            99 if has_route => Step::Finish,
            _ => continue,
        });
    }
    steps
}
