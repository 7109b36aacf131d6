//! Names the objects and chooses the next one: round-robin, at random, each once, or in a mix that
//! never uses an object while it is being deleted.

use parking_lot::Mutex;

use super::args::{Mix, Workload};
use super::content::split_mix;

/// One object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) key: String,
    pub(crate) len: u64,
}

/// The names and sizes of all objects.
#[derive(Debug, Clone)]
pub(crate) struct Objects {
    prefix: String,
    sizes: Vec<u64>,
    /// Number of objects available for reading, numbered from 0.
    pub(crate) count: u64,
}

/// What one operation does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Put(u64),
    Get(u64),
    /// The object and where the range begins.
    Range(u64, u64),
    /// The object after which the page begins.
    List(u64),
    Head(u64),
    Delete(u64),
    Multipart(u64),
}

/// Chooses the operations of a run.
#[derive(Debug)]
pub(crate) enum Chooser {
    /// All operations are of one kind.
    One(Workload),
    Mixed(Mix, Mutex<Pool>),
}

/// The objects of a mixed workload that no operation is using.
#[derive(Debug)]
pub(crate) struct Pool {
    idle: Vec<u64>,
    /// The number of the next new object.
    next: u64,
}

impl Objects {
    pub(crate) fn largest_len(&self) -> u64 {
        self.sizes.iter().copied().max().unwrap_or(0)
    }

    pub(crate) fn new(prefix: String, sizes: Vec<u64>, count: u64) -> Self {
        assert!(!sizes.is_empty(), "there is always a default size");
        Self {
            prefix,
            sizes,
            count,
        }
    }

    pub(crate) fn object(&self, number: u64) -> Object {
        let len = self.sizes[(number % self.sizes.len() as u64) as usize];
        Object {
            key: format!("{}{number:010}", self.folder(len)),
            len,
        }
    }

    /// Returns the key prefix of all objects of one size.
    pub(crate) fn folder(&self, len: u64) -> String {
        format!("{}/{len}/", self.prefix)
    }
}

impl Chooser {
    pub(crate) fn new(workload: Workload, mix: Mix, objects: u64) -> Self {
        match workload {
            Workload::Mixed => Self::Mixed(
                mix,
                Mutex::new(Pool {
                    idle: (0..objects).collect(),
                    next: objects,
                }),
            ),
            one => Self::One(one),
        }
    }

    /// Returns the step for operation `number` of the run.
    pub(crate) fn choose(&self, number: u64, objects: &Objects, range_len: u64) -> Step {
        let mut random = number;
        let random = split_mix(&mut random);
        let in_rotation = number % objects.count;
        match self {
            Self::One(Workload::Put) => Step::Put(number),
            Self::One(Workload::Multipart) => Step::Multipart(number),
            Self::One(Workload::Delete) => Step::Delete(number),
            Self::One(Workload::Head) => Step::Head(in_rotation),
            Self::One(Workload::List) => Step::List(random % objects.count),
            Self::One(Workload::Range) => {
                let max_offset = objects.object(in_rotation).len.saturating_sub(range_len);
                Step::Range(in_rotation, random % (max_offset + 1))
            }
            Self::One(Workload::Get | Workload::Mixed) => Step::Get(in_rotation),
            Self::Mixed(mix, pool) => {
                let mut pool = pool.lock();
                pool.choose(*mix, random)
            }
        }
    }

    /// Returns a finished operation's object to the pool, if the object still exists.
    pub(crate) fn done(&self, step: Step, succeeded: bool) {
        let Self::Mixed(_, pool) = self else {
            return;
        };
        let number = match step {
            Step::Get(number) | Step::Head(number) => number,
            Step::Put(number) if succeeded => number,
            _ => return,
        };
        let mut pool = pool.lock();
        pool.idle.push(number);
    }

    /// Returns how many object numbers may have been used by a run that started `operations`
    /// operations.
    pub(crate) fn used_numbers(&self, operations: u64, objects: &Objects) -> u64 {
        match self {
            Self::One(Workload::Put | Workload::Multipart) => operations,
            Self::One(_) => objects.count,
            Self::Mixed(_, pool) => pool.lock().next,
        }
    }
}

impl Pool {
    /// Returns a step of the kind that `random` selects, or a put if no object is available.
    fn choose(&mut self, mix: Mix, random: u64) -> Step {
        let [get, head, put, delete] = [mix.get, mix.head, mix.put, mix.delete].map(u64::from);
        let draw = (random >> 32) % (get + head + put + delete);
        if (get + head..get + head + put).contains(&draw) || self.idle.is_empty() {
            let number = self.next;
            self.next += 1;
            return Step::Put(number);
        }
        let index = (random & 0xffff_ffff) % self.idle.len() as u64;
        let number = self.idle.swap_remove(index as usize);
        if draw < get {
            Step::Get(number)
        } else if draw < get + head {
            Step::Head(number)
        } else {
            Step::Delete(number)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn objects(count: u64) -> Objects {
        Objects::new("p".to_owned(), vec![4096, 1 << 20], count)
    }

    #[test]
    fn keys_contain_the_size_and_number() {
        let object = objects(5).object(3);
        assert_eq!(object.key, "p/1048576/0000000003");
        assert_eq!(object.len, 1 << 20);
        assert_eq!(objects(5).object(4).len, 4096);
        assert!(objects(5).object(4).key < objects(5).object(6).key);
    }

    #[test]
    fn reads_rotate_and_ranges_stay_within_the_object() {
        let objects = objects(3);
        let get = Chooser::new(Workload::Get, Mix::default(), 3);
        let steps: Vec<Step> = (0..4).map(|n| get.choose(n, &objects, 0)).collect();
        let expected = [Step::Get(0), Step::Get(1), Step::Get(2), Step::Get(0)];
        assert_eq!(steps, expected);
        let range = Chooser::new(Workload::Range, Mix::default(), 3);
        let mut starts = BTreeSet::new();
        for number in 0..1000 {
            let Step::Range(object, from) = range.choose(number, &objects, 4000) else {
                panic!("ranges are ranges");
            };
            assert!(from + 4000 <= objects.object(object).len);
            starts.insert(from);
        }
        assert!(starts.len() > 300, "ranges begin anywhere");
        assert_eq!(get.used_numbers(1000, &objects), 3);
        let put = Chooser::new(Workload::Put, Mix::default(), 3);
        assert_eq!(put.used_numbers(1000, &objects), 1000);
    }

    #[test]
    fn a_mixed_workload_never_picks_an_object_in_use() {
        let mix = Mix {
            get: 40,
            head: 10,
            put: 20,
            delete: 30,
        };
        let objects = objects(8);
        let chooser = Chooser::new(Workload::Mixed, mix, 8);
        let mut alive: BTreeSet<u64> = (0..8).collect();
        let mut in_progress: Vec<Step> = Vec::new();
        let mut kinds = [0_u32; 4];
        for number in 0..10_000 {
            let step = chooser.choose(number, &objects, 0);
            let (kind, object) = match step {
                Step::Get(object) => (0, object),
                Step::Head(object) => (1, object),
                Step::Put(object) => (2, object),
                Step::Delete(object) => (3, object),
                other => panic!("{other:?} is in no mix"),
            };
            kinds[kind] += 1;
            let busy = |other: &Step| {
                matches!(other, Step::Get(n) | Step::Head(n) | Step::Put(n) | Step::Delete(n)
                    if *n == object)
            };
            assert!(
                !in_progress.iter().any(busy),
                "{step:?} while {in_progress:?}"
            );
            assert_eq!(alive.contains(&object), kind != 2, "{step:?}");
            in_progress.push(step);
            if in_progress.len() == 4 {
                let finished = in_progress.remove((number % 4) as usize);
                match finished {
                    Step::Put(object) => drop(alive.insert(object)),
                    Step::Delete(object) => drop(alive.remove(&object)),
                    _ => {}
                }
                chooser.done(finished, true);
            }
        }
        assert!(kinds.iter().all(|&count| count > 500), "{kinds:?}");
        let used_numbers = chooser.used_numbers(0, &objects);
        assert_eq!(
            used_numbers,
            8 + u64::from(kinds[2]),
            "every put made a new object"
        );
    }
}
