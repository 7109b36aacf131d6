//! Keeps a restore from undoing later revocations.
//!
//! A *state* is the access-related rows of one backup or database. [`plan_access`] runs before the
//! restore, and the operator sees its result.
//!
//! The backup is compared with the newest state that can still be read. The restored store allows
//! only what both allow, and denies what either denies. It therefore revives no key that was
//! revoked since, and keeps no permission that an attacker added since. The changes are made in the
//! restore's own transaction.

mod losses;
mod merge;
mod objects;
mod rows;
mod source;
mod state;
mod statements;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use holdfast_macros::boxed;

use self::objects::{ACLS, ObjectComparison};
pub use self::rows::Revocations;
pub(super) use self::rows::each_row;
use self::source::Source;
use self::state::AccessState;
use super::RestoreError;

/// A location that may hold a newer state than the backup.
#[derive(Debug, Clone)]
pub enum NewerState {
    /// A backup, or an SQLite database.
    File(PathBuf),
    /// An SQLite database that has been replaced by another. It is read only if the newest state in
    /// the other locations does not descend from the backup.
    SetAside(PathBuf),
    /// The PostgreSQL database at this URL, and the other databases of its owner on that server. A
    /// restore needs an empty database, so the replaced one has usually been renamed.
    Postgres(String),
}

/// The access rights that the store will have after a restore. The strings are output lines for the
/// operator.
#[derive(Debug, Default)]
pub struct AccessPlan {
    /// Where the newer state was found.
    pub source: Option<String>,
    /// The locations that could not be used, with the reasons.
    pub failures: Vec<String>,
    /// The restrictions made after the backup that the restore preserves.
    pub kept: Vec<String>,
    /// Access that the backup grants and that could not be checked against a newer state.
    pub open: Vec<String>,
    /// The objects that will be restored without their later encryption.
    pub unencrypted: Vec<String>,
    /// Whether the restore needs the operator's consent, because it may widen access. That is the
    /// case if `unencrypted` is not empty, or if the access in `open` may have been revoked since
    /// the backup.
    pub needs_consent: bool,
    /// The changes for [`super::restore`].
    pub revocations: Revocations,
}

/// Reads all of `backup`, and compares it with the newest state in `locations`.
///
/// # Errors
/// `Image` or `Spool`. An unreadable location is not an error.
#[boxed]
pub async fn plan_access(
    backup: File,
    locations: &[NewerState],
) -> Result<AccessPlan, RestoreError> {
    let old = AccessState::of_image(backup.try_clone()?).await?;
    let (mut plan, mut search) = (AccessPlan::default(), NewerStates::default());
    let (replaced_databases, other_locations): (Vec<_>, Vec<_>) =
        (locations.iter()).partition(|it| matches!(it, NewerState::SetAside(_)));
    search.read(&other_locations, &old).await;
    let newest_is_descendant =
        (search.found.first()).is_some_and(|it| it.state.descends_from(&old));
    let mut are_revocations_known = newest_is_descendant && !search.has_unreadable;
    if !newest_is_descendant {
        search.read(&replaced_databases, &old).await;
    }
    let descendant = search.found.iter().find(|it| it.state.descends_from(&old));
    let (mut restored, mut kept_restrictions, mut source_names) =
        (old.clone(), BTreeSet::new(), Vec::new());
    let mut objects = ObjectComparison::default();
    if let Some(newer) = descendant {
        let (new, may_hide_revocations) = losses::with_lost_rows(&newer.state, &old);
        are_revocations_known &= !may_hide_revocations;
        merge::narrow(&mut restored, &old, &new, &new, &mut kept_restrictions);
        source_names.push(newer.name.as_str());
        match objects::compare((&Source::Image(backup), &old), (&newer.source, &new)).await {
            Ok(outcome) => objects = outcome,
            Err(error @ RestoreError::Spool(_)) => return Err(error),
            Err(error) => {
                search
                    .failures
                    .push(format!("can't read the objects of {}: {error}", newer.name));
                are_revocations_known = false;
            }
        }
    }
    // A state that does not descend from the backup was rolled back. A row or permission that it
    // lacks may have been lost instead of revoked. So only its explicit restrictions, such as
    // Denies and disabled keys, are carried over.
    for newer in
        (search.found.iter()).filter(|it| !newest_is_descendant && !it.state.descends_from(&old))
    {
        let before = restored.clone();
        merge::narrow(
            &mut restored,
            &before,
            &before,
            &newer.state,
            &mut kept_restrictions,
        );
        source_names.push(&newer.name);
    }
    let mut unverified = merge::unverified_access(
        &restored,
        descendant
            .filter(|_| are_revocations_known)
            .map(|it| &it.state),
    );
    if !are_revocations_known {
        objects
            .unknown
            .extend(old.shared_buckets.iter().map(|it| (*it, ACLS)));
    }
    objects.describe(&old, &mut kept_restrictions, &mut unverified);
    plan.unencrypted = objects.describe_unencrypted(&old);
    let may_widen =
        !are_revocations_known && !unverified.is_empty() || !plan.unencrypted.is_empty();
    // An image without a backup id comes from the journal on the drives. Restoring it needs no
    // consent. `recover-backup` has saved any newer state next to that image, and that state was
    // compared above.
    plan.needs_consent = may_widen && old.backup.is_some();
    plan.source = (!source_names.is_empty()).then(|| source_names.join(" and "));
    plan.revocations = Revocations::between(&old, &restored, objects.changes);
    (plan.kept, plan.open) = (
        Vec::from_iter(kept_restrictions),
        Vec::from_iter(unverified),
    );
    plan.failures = search.failures;
    Ok(plan)
}

/// The states that are newer than the backup.
#[derive(Default)]
struct NewerStates {
    /// The states, newest first.
    found: Vec<NewerCandidate>,
    failures: Vec<String>,
    /// Whether a location that may hold the newest state could not be read.
    has_unreadable: bool,
}

struct NewerCandidate {
    name: String,
    source: Source,
    state: AccessState,
}

impl NewerStates {
    async fn read(&mut self, locations: &[&NewerState], old: &AccessState) {
        for location in locations {
            for (name, source) in self.sources(location).await {
                match source.state(old).await {
                    Ok(Some(state)) if state.is_after(old) => self.found.push(NewerCandidate {
                        name,
                        source,
                        state,
                    }),
                    Ok(Some(_)) => self
                        .failures
                        .push(format!("{name} is older than the backup")),
                    Ok(None) => {}
                    Err(error) => self.fail(&name, &error),
                }
            }
        }
        // Sort by time and not by epoch (the number that each restore increases). A database that
        // was restored as a test has a higher epoch than the database in use, but older rows.
        self.found.sort_by_key(|it| Reverse(it.state.reached_ms()));
    }

    async fn sources(&mut self, location: &NewerState) -> Vec<(String, Source)> {
        let (name, sources) = match location {
            NewerState::File(path) | NewerState::SetAside(path) => {
                let name = path.display().to_string();
                (
                    name.clone(),
                    Source::of_file(path).map(|it| vec![(name, it)]),
                )
            }
            NewerState::Postgres(url) => (
                "the PostgreSQL server".to_owned(),
                Source::of_server(url).await,
            ),
        };
        sources
            .inspect_err(|error| self.fail(&name, error))
            .unwrap_or_default()
    }

    fn fail(&mut self, name: &str, error: &RestoreError) {
        self.failures.push(format!("can't read {name}: {error}"));
        self.has_unreadable = true;
    }
}
