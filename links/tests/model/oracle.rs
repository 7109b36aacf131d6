//! The test oracle, which decides which data may disappear and when the stores are equal. It knows
//! the clients' requests and the stores' contents, but none of the engine's records.
//!
//! Every write has a unique value, which makes it a [`Fact`]. A fact may leave the last store that
//! has it only after a client or an operator has discarded it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata::links::Choice;

use crate::steps::Side::{Here, There};
use crate::steps::{Change, KEYS, Key, Kind, Setup, Side};

/// Stands for the bucket's lifecycle rule among the keys.
pub(crate) const RULE: Key = "lifecycle";

pub(crate) type Checked<T = ()> = Result<T, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) body: String,
    pub(crate) tag: String,
    pub(crate) is_held: bool,
    pub(crate) retained_ms: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    /// Each key's versions with their ids, the newest first. A delete marker has no object.
    pub(crate) versions: BTreeMap<Key, Vec<(String, Option<Object>)>>,
    pub(crate) rule: Option<String>,
    /// The bodies in the bucket for objects that the source of an import has deleted or lost.
    pub(crate) set_aside: BTreeSet<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Aspect {
    Exists,
    IsCurrent,
    Tag(String),
    Hold,
    Retention(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Fact {
    key: Key,
    body: String,
    aspect: Aspect,
}

type Facts = BTreeSet<Fact>;

impl Contents {
    pub(crate) fn current(&self, key: Key) -> Option<&Object> {
        self.versions.get(key)?[0].1.as_ref()
    }

    fn objects(&self, key: Key) -> impl Iterator<Item = &Object> {
        self.versions
            .get(key)
            .into_iter()
            .flatten()
            .flat_map(|it| &it.1)
    }

    fn facts(&self) -> Facts {
        let mut facts = Facts::from_iter(self.rule.clone().map(|body| Fact {
            key: RULE,
            body,
            aspect: Aspect::Exists,
        }));
        for key in KEYS {
            for object in self.objects(key) {
                let aspects = [
                    Some(Aspect::Exists),
                    (self.current(key) == Some(object)).then_some(Aspect::IsCurrent),
                    (!object.tag.is_empty()).then(|| Aspect::Tag(object.tag.clone())),
                    object.is_held.then_some(Aspect::Hold),
                    (object.retained_ms > 0).then_some(Aspect::Retention(object.retained_ms)),
                ];
                facts.extend(aspects.into_iter().flatten().map(|aspect| Fact {
                    key,
                    body: object.body.clone(),
                    aspect,
                }));
            }
        }
        facts
    }

    fn lacks(&self, facts: &Facts) -> Facts {
        let mut lacking = facts - &self.facts();
        lacking.retain(|fact| !match fact.aspect {
            Aspect::Retention(ms) => self
                .objects(fact.key)
                .any(|it| it.body == fact.body && it.retained_ms >= ms),
            _ => false,
        });
        lacking
    }
}

/// The part of the oracle's state that is rolled back together with the local store.
#[derive(Clone, Default)]
pub(crate) struct History {
    /// The body that a client last put here; `None` after a delete.
    written: BTreeMap<Key, Option<String>>,
    changed: BTreeSet<Key>,
    /// The facts that this store has ever had.
    known: Facts,
    pub(crate) is_switched: bool,
    pub(crate) is_finished: bool,
}

pub(crate) struct Oracle {
    setup: Setup,
    pub(crate) contents: [Contents; 2],
    pub(crate) history: History,
    given_up: Facts,
    ever_there: Facts,
    /// The bodies that clients put there.
    written_there: BTreeSet<String>,
    /// The facts when the engine last ran. A choice can't be about later ones.
    reportable: Facts,
    /// Keys whose state there a link can't know without a comparison.
    pub(crate) uncompared: BTreeSet<Key>,
    choices: Vec<(Key, Choice)>,
    has_rolled_back: bool,
}

impl Oracle {
    pub(crate) fn new(setup: Setup) -> Self {
        Self {
            setup,
            contents: Default::default(),
            history: History::default(),
            given_up: Facts::new(),
            ever_there: Facts::new(),
            written_there: BTreeSet::new(),
            reportable: Facts::new(),
            uncompared: BTreeSet::new(),
            choices: Vec::new(),
            has_rolled_back: false,
        }
    }

    fn facts(&self) -> Facts {
        self.contents.iter().flat_map(Contents::facts).collect()
    }

    /// Returns whether a fact was discarded. Tags and locks are discarded with their object.
    fn is_given_up(&self, fact: &Fact) -> bool {
        self.given_up.contains(fact)
            || self.given_up.contains(&Fact {
                aspect: Aspect::Exists,
                ..fact.clone()
            })
    }

    fn is_importing(&self) -> bool {
        self.setup.imports() && !self.history.is_finished
    }

    /// Whether a client here may be shown the source's object.
    fn may_show_source(&self, key: Key) -> bool {
        let has_arrived = self.history.is_switched && self.contents[0].versions.contains_key(key);
        self.is_importing() && !has_arrived && !self.history.written.contains_key(key)
    }

    /// Records an acknowledged change, which discards the state that its client could see.
    pub(crate) fn client_changed(&mut self, side: Side, key: Key, change: Change, body: &str) {
        let own = &self.contents[side as usize];
        let (mut facts, mut targets) = (
            own.facts(),
            Vec::from_iter(own.current(key).map(|it| &it.body)),
        );
        // Until the switch, the later of two writes wins, even if its client could not see the
        // other.
        let is_later_write = self.is_importing()
            && !self.history.is_switched
            && matches!(change, Change::Put | Change::Delete);
        if side == Here && (self.may_show_source(key) || is_later_write) {
            facts.extend(self.contents[1].facts());
            targets.extend(self.contents[1].current(key).map(|it| &it.body));
        } else if side == Here
            && self.is_importing()
            && !matches!(change, Change::Put | Change::Delete)
        {
            // These changes fetch their version's tags and lock first.
            facts.extend(self.contents[1].facts());
        }
        if side == There && self.is_importing() && change == Change::Tag {
            // New tags at the source also supersede those that the source has lost.
            facts.extend(self.ever_there.iter().cloned());
        }
        // A write to the source also supersedes the writes that the source has lost.
        if side == There && self.is_importing() && matches!(change, Change::Put | Change::Delete) {
            facts.extend(self.ever_there.iter().cloned());
            targets.extend(self.ever_there.iter().map(|it| &it.body));
        }
        facts.retain(|it| it.key == key && targets.contains(&&it.body));
        facts.retain(|it| match change {
            Change::Put | Change::Delete => {
                !self.setup.has_versions(side) || it.aspect == Aspect::IsCurrent
            }
            Change::DeleteVersion => true,
            Change::Tag => matches!(it.aspect, Aspect::Tag(_)),
            Change::Hold(is_on) => !is_on && it.aspect == Aspect::Hold,
            Change::Retain => false,
        });
        self.given_up.extend(facts);
        if side == There {
            self.uncompared.insert(key);
            self.written_there
                .extend((change == Change::Put).then(|| body.to_owned()));
            return;
        }
        self.history.changed.insert(key);
        match change {
            Change::Put => self.history.written.insert(key, Some(body.to_owned())),
            Change::Delete => self.history.written.insert(key, None),
            Change::DeleteVersion => self.history.written.remove(key),
            _ => None,
        };
    }

    pub(crate) fn rule_changed(&mut self, side: Side) {
        self.given_up.extend(
            self.contents[side as usize]
                .facts()
                .into_iter()
                .filter(|it| it.key == RULE),
        );
        self.history.changed.extend((side == Here).then_some(RULE));
    }

    pub(crate) fn engine_ran(&mut self) {
        self.reportable.extend(self.facts());
    }

    pub(crate) fn chose(&mut self, key: Key, choice: Choice) {
        self.choices.push((key, choice));
        let loser = match choice {
            Choice::Here => There,
            Choice::There => Here,
            Choice::Both => return,
        };
        let facts = &self.contents[loser as usize].facts() & &self.reportable;
        self.given_up
            .extend(facts.into_iter().filter(|it| it.key == key));
        if loser == Here {
            self.history.written.remove(key);
        }
    }

    pub(crate) fn has_chosen(&self, key: Key, choice: Choice) -> bool {
        self.choices.contains(&(key, choice))
    }

    /// Writes that only this side had are lost, through no fault of the engine.
    pub(crate) fn rolled_back(&mut self, side: Side, contents: Contents) {
        if side == There && self.setup.imports() {
            // Tags and settings have no date. Earlier tags that this store never had look like a client's change.
            let unknown = &contents.facts() - &self.history.known;
            let is_tag = |it: &Fact| matches!(it.aspect, Aspect::Tag(_));
            let looks_retagged = |fact: &Fact| {
                is_tag(fact) && unknown.iter().any(|it| is_tag(it) && it.body == fact.body)
            };
            let undone = &self.ever_there - &contents.facts();
            let rules = &self.contents[1].facts() & &undone;
            self.given_up
                .extend(rules.into_iter().filter(|it| it.key == RULE));
            self.given_up
                .extend(undone.into_iter().filter(looks_retagged));
        }
        self.contents[side as usize] = contents;
        self.uncompared.extend(KEYS);
        self.has_rolled_back = true;
    }

    /// Checks the contents after a step against those before it.
    pub(crate) fn observe(&mut self, contents: [Contents; 2]) -> Checked {
        let before = self.facts();
        self.contents = contents;
        self.ever_there.extend(self.contents[1].facts());
        self.history.known.extend(self.contents[0].facts());
        for fact in self.contents[0].lacks(&self.contents[1].lacks(&before)) {
            // Between Holdfasts the later write becomes current, and the other stays beneath it.
            let is_exempt = fact.aspect == Aspect::IsCurrent && self.setup.kind == Kind::Replicas;
            ensure!(
                is_exempt
                    || self.is_given_up(&fact)
                    || self.contents[0].set_aside.contains(&fact.body),
                "gone from both stores: {fact:?}"
            );
        }
        for fact in self.facts() {
            ensure!(
                !fact.body.contains('?'),
                "no client wrote these bytes: {fact:?}"
            );
        }
        for (key, body) in &self.history.written {
            let current = self.contents[0].current(key).map(|it| &it.body);
            ensure!(
                current == body.as_ref(),
                "a client's change here was undone: {key}"
            );
        }
        Ok(())
    }

    pub(crate) fn check_read(&self, key: Key, body: Option<&String>) -> Checked {
        let [here, there] = self
            .contents
            .each_ref()
            .map(|it| it.current(key).map(|it| &it.body));
        let is_undisputed = !self.has_rolled_back
            && !self.history.changed.contains(key)
            && !self.has_chosen(key, Choice::Here);
        let is_right = match self.history.written.get(key) {
            Some(written) => body == written.as_ref(),
            None if is_undisputed && self.may_show_source(key) && there > here => body == there,
            None => body == here || body == there || !is_undisputed,
        };
        ensure!(is_right, "a read is outdated: {key} is {body:?}");
        Ok(())
    }

    pub(crate) fn check_up_to_date(&self) -> Checked {
        let [here, there] = &self.contents;
        for key in KEYS {
            let is_sent = match self.setup.imports() {
                true => {
                    self.history.written.contains_key(key)
                        || self.history.is_finished && here.versions.contains_key(key)
                }
                false => here.versions.contains_key(key),
            };
            if self.uncompared.contains(key) || self.has_chosen(key, Choice::Both) {
                continue;
            }
            if !is_sent {
                let is_theirs = there
                    .current(key)
                    .is_some_and(|it| self.written_there.contains(&it.body));
                ensure!(
                    self.setup.imports() || !is_theirs || self.choices.iter().any(|it| it.0 == key),
                    "up to date, but only the destination has: {key}"
                );
                continue;
            }
            ensure!(
                is_copy(here.current(key), there.current(key)),
                "up to date, but the current objects differ: {key}"
            );
            if self.setup.is_versioned
                && !self.setup.imports()
                && !self.has_chosen(key, Choice::There)
            {
                for object in here.objects(key) {
                    ensure!(
                        there.objects(key).any(|it| is_copy(Some(object), Some(it))),
                        "up to date, but the destination lacks: {object:?}"
                    );
                }
            }
        }
        Ok(())
    }

    /// Checks that the source could be turned off: this store has all its facts that were not
    /// discarded, and none that the source has dropped.
    pub(crate) fn check_verified(&self, is_quick: bool) -> Checked {
        let [here, there] = &self.contents;
        for fact in here.lacks(&there.facts()) {
            let is_compared =
                !is_quick || matches!(fact.aspect, Aspect::Exists | Aspect::IsCurrent);
            ensure!(
                !is_compared || self.is_given_up(&fact) || self.has_chosen(fact.key, Choice::Both),
                "verified, but only the source has: {fact:?}"
            );
        }
        let follows_source = |key: Key| {
            !self.history.changed.contains(key)
                && !self.has_chosen(key, Choice::Here)
                && !self.has_chosen(key, Choice::Both)
        };
        ensure!(
            !follows_source(RULE) || here.rule == there.rule,
            "verified, but the settings differ"
        );
        for key in KEYS.into_iter().filter(|it| follows_source(it)) {
            let is_equal = match is_quick {
                true => here
                    .objects(key)
                    .map(|it| &it.body)
                    .eq(there.objects(key).map(|it| &it.body)),
                false => here.versions.get(key) == there.versions.get(key),
            };
            ensure!(is_equal, "verified, but the versions differ: {key}");
        }
        Ok(())
    }
}

/// A destination may keep a longer retention.
fn is_copy(original: Option<&Object>, copy: Option<&Object>) -> bool {
    let fields = |it: &Object| (it.body.clone(), it.tag.clone(), it.is_held);
    original.map(fields) == copy.map(fields)
        && original.map(|it| it.retained_ms) <= copy.map(|it| it.retained_ms)
}
