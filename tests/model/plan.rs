//! The features and steps of one seed.

use std::collections::BTreeSet;
use std::str::FromStr;

use crate::support::random::Random;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    Versions,
    Locks,
    Quotas,
    Lifecycle,
    /// SSE-S3 and SSE-C.
    Encryption,
    Multipart,
    Groups,
    Snapshots,
    Forks,
    Imports,
    Links,
    Kms,
    /// Temporary credentials.
    Sessions,
    Cancellations,
    /// Several clients write at once. Every seed has this.
    Concurrency,
    Restarts,
    /// The metadata is restored from a backup.
    Rollbacks,
    Drains,
    Reencodes,
    KeyRotations,
    DriveFaults,
    /// A cluster of two regions, one of which is lost.
    Regions,
}

impl Feature {
    pub(crate) const OF_CLIENTS: [Self; 14] = [
        Self::Versions,
        Self::Locks,
        Self::Quotas,
        Self::Lifecycle,
        Self::Encryption,
        Self::Multipart,
        Self::Groups,
        Self::Snapshots,
        Self::Forks,
        Self::Imports,
        Self::Links,
        Self::Kms,
        Self::Sessions,
        Self::Cancellations,
    ];
    const OF_OPERATORS: [Self; 5] = [
        Self::Restarts,
        Self::Rollbacks,
        Self::Drains,
        Self::Reencodes,
        Self::KeyRotations,
    ];

    /// The features that a seed chooses from. Drive faults and regions multiply its cost, so tests choose them.
    pub(crate) fn drawn() -> impl Iterator<Item = Self> {
        Self::OF_CLIENTS.into_iter().chain(Self::OF_OPERATORS)
    }

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        Self::drawn().chain([Self::Concurrency, Self::DriveFaults, Self::Regions])
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) steps: u64,
    pub(crate) features: BTreeSet<Feature>,
    /// The numbers of the steps to take, if not all.
    pub(crate) only: Option<Vec<u64>>,
    /// A zone that is taken offline before the first step.
    pub(crate) lost_zone: Option<&'static str>,
    /// Whether further steps follow until each S3 operation was sent.
    pub(crate) sends_every_operation: bool,
}

impl Plan {
    pub(crate) fn draw(seed: u64, steps: u64) -> Self {
        let mut random = Random::new(!seed);
        let percent = |it: &Feature| {
            if Feature::OF_CLIENTS.contains(it) {
                70
            } else {
                40
            }
        };
        let plan = Self {
            seed,
            steps: setting("STEPS").unwrap_or(steps),
            features: Feature::drawn()
                .filter(|it| random.percent(percent(it)))
                .chain([Feature::Concurrency])
                .collect(),
            only: None,
            lost_zone: None,
            sends_every_operation: false,
        };
        plan.with((configured_backend() == "regions").then_some(Feature::Regions))
    }

    pub(crate) fn with(mut self, features: impl IntoIterator<Item = Feature>) -> Self {
        self.features.extend(features);
        self
    }

    /// The plan of the second store. Its seed gives it one drive and no lasting retention.
    pub(crate) fn of_peer(&self) -> Self {
        let features =
            &self.features & &[Feature::Encryption, Feature::Kms, Feature::Multipart].into();
        Self {
            seed: 6,
            features,
            lost_zone: None,
            ..self.clone()
        }
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn backend(&self) -> String {
        match self.lost_zone {
            _ if self.has(Feature::Regions) => "regions".to_owned(),
            Some(_) => "cluster".to_owned(),
            None => configured_backend(),
        }
    }

    /// The number of drives and the layout. S3's responses must not depend on them.
    pub(crate) fn layout(&self) -> (&'static str, &'static str) {
        let has_faults = self.has(Feature::DriveFaults);
        match self.seed % 8 {
            _ if self.has(Feature::Regions) => ("6", "2+2"),
            _ if self.lost_zone.is_some() || (has_faults && self.backend() == "cluster") => {
                ("6", "4+2")
            }
            // Two drives fail, and the metadata must still accept writes.
            2 | 5 if has_faults => ("5", "3+2"),
            3 | 7 if has_faults => ("5", "2+2"),
            _ if has_faults => ("6", "4+2"),
            1 => ("2", "copies:2"),
            2 | 6 => ("1", "1+0"),
            3 => ("4", "copies:3"),
            4 => ("4", "2+2"),
            5 => ("3", "2+1"),
            7 => ("5", "3+2"),
            _ => ("6", "4+2"),
        }
    }

    /// Whether COMPLIANCE retention may outlast the run, which then can't delete everything.
    pub(crate) fn has_lasting_compliance(&self) -> bool {
        self.seed % 5 == 2 && !self.has(Feature::Regions)
    }

    /// Applies the variables that [`Self::variables`] prints.
    pub(crate) fn with_overrides(mut self) -> Self {
        if let Some(names) = setting::<String>("FEATURES") {
            let parse = |name| {
                Feature::all()
                    .find(|it| format!("{it:?}") == name)
                    .expect("a feature")
            };
            self.features = names.split_terminator(',').map(parse).collect();
        }
        let numbers = |list: String| {
            list.split_terminator(',')
                .map(|it| it.parse().unwrap())
                .collect()
        };
        self.only = setting("ONLY").map(numbers);
        self.lost_zone = setting::<String>("LOST_ZONE").map(|it| &*it.leak());
        self.sends_every_operation = setting("EVERY_OPERATION").unwrap_or(false);
        self
    }

    /// The variables with which the test `many_seeds` repeats this plan.
    pub(crate) fn variables(&self) -> String {
        let mut settings = vec![
            format!("FIRST_SEED={}", self.seed),
            format!("STEPS={}", self.steps),
            format!("EVERY_OPERATION={}", self.sends_every_operation),
            format!("FEATURES={:?}", self.features),
        ];
        settings.extend(self.only.as_ref().map(|it| format!("ONLY={it:?}")));
        settings.extend(self.lost_zone.map(|it| format!("LOST_ZONE={it}")));
        let backend = format!("HOLDFAST_TEST_METADATA={}", self.backend());
        settings.iter().fold(backend, |all, it| {
            all + " HOLDFAST_MODEL_" + &it.replace(['{', '}', '[', ']', ' '], "")
        })
    }
}

fn configured_backend() -> String {
    std::env::var("HOLDFAST_TEST_METADATA").unwrap_or_else(|_| "sqlite".to_owned())
}

/// The variable `HOLDFAST_MODEL_{name}`.
pub(crate) fn setting<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(format!("HOLDFAST_MODEL_{name}")).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("HOLDFAST_MODEL_{name} can't be {text}")),
    )
}
