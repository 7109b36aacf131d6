//! Compares everybody who has a session or has saved a rule with the directory.
//!
//! Only the answer of a working server takes rights away: an error or a timeout changes nothing. A
//! person with more groups than the server returns counts as one without groups. Otherwise joining
//! many groups would preserve the old ones.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::{ChangedAuthor, DirectoryPerson, OidcProvider};
use holdfast_metadata::links::Person;

use super::{CONCURRENT_LOOKUPS, DirectoryError};
use crate::error::Result;
use crate::oidc::Issuers;

impl Issuers {
    /// Tests the servers of all directories, and checks their people. An outage is recorded in
    /// [`Self::failures`].
    ///
    /// # Errors
    /// If the metadata or a lookup fails. The other people are still checked, unless it timed out.
    #[boxed]
    pub async fn check_directories(&self, metadata: &Metadata) -> Result<()> {
        let directories = metadata.directories().await?;
        let checks = directories
            .iter()
            .map(|it| join(self.test(it, metadata), check_people(it, metadata)));
        let results = join_all(Vec::from_iter(checks)).await;
        results.into_iter().try_for_each(|it| it.1)
    }
}

async fn check_people(provider: &OidcProvider, metadata: &Metadata) -> Result<()> {
    // The test of the servers reports an outage.
    let Ok(server) = super::open(provider, metadata, None).await else {
        return Ok(());
    };
    let signed_in = BTreeSet::from_iter(metadata.signed_in_subjects(&provider.id).await?);
    let authors = metadata.authors_of_provider(&provider.id).await?;
    let mut subjects = signed_in.clone();
    subjects.extend(authors.iter().map(|it| it.subject.clone()));
    let subjects = Vec::from_iter(subjects);
    let (mut authors_now, mut failed_lookup) = (BTreeMap::new(), None);
    server.run(server.check_shows_people()).await?;
    for batch in subjects.chunks(CONCURRENT_LOOKUPS) {
        let lookups = Vec::from_iter(batch.iter().map(|it| server.person(it, metadata.now_ms())));
        let results = server.run(async { Ok(join_all(lookups).await) }).await?;
        let mut updates = Vec::new();
        for (subject, result) in batch.iter().zip(results) {
            let person = match result {
                Ok(person) => person.filter(|it| it.has_policies(provider)),
                Err(DirectoryError::TooManyEntries(cause)) => {
                    tracing::warn!(
                        subject,
                        "a person of the directory is in too many groups: {cause}"
                    );
                    None
                }
                Err(error) => {
                    failed_lookup = Some(error);
                    continue;
                }
            };
            if authors.iter().any(|it| it.subject == *subject) {
                authors_now.insert(subject.clone(), person.clone());
            }
            if signed_in.contains(subject) {
                updates.push(update_sessions(provider, metadata, subject, person));
            }
        }
        for updated in join_all(updates).await {
            updated?;
        }
    }
    let before = metadata.changed_authors(&provider.id).await?;
    let mut changed = Vec::new();
    for author in &authors {
        let earlier = before.iter().find(|it| it.saved == *author);
        // A rule that is held back must not resume because the lost group has lost its policies.
        let is_held_back = earlier.is_some_and(|it| it.groups.is_none());
        let is_needed = |group: &str| is_held_back || provider.settings.groups.contains_key(group);
        changed.extend(match authors_now.get(&author.subject) {
            Some(person) => change_of(author, person.as_ref(), is_needed),
            None => earlier.cloned(),
        });
    }
    if changed != before {
        metadata.put_changed_authors(&provider.id, changed).await?;
    }
    failed_lookup.map_or(Ok(()), |error| Err(error.into()))
}

async fn update_sessions(
    provider: &OidcProvider,
    metadata: &Metadata,
    subject: &str,
    person: Option<DirectoryPerson>,
) -> Result<()> {
    let Some(person) = person else {
        let ended = metadata.end_person_sessions(provider, subject).await?;
        tracing::info!(subject, account = %provider.account, ended, "ended the sessions of a person who is disabled, deleted or without rights in the directory");
        return Ok(());
    };
    while !(metadata.outdated_sessions(&provider.id, &person).await?).is_empty() {
        metadata.update_person_sessions(provider, &person).await?;
        tracing::info!(subject, account = %provider.account, "updated the sessions of a person whose name or groups have changed");
    }
    Ok(())
}

/// Compares a rule's author with the directory. The rule was authorized with the policies of all
/// the author's groups, so the loss of a needed group holds it back.
fn change_of(
    saved: &Person,
    now: Option<&DirectoryPerson>,
    is_needed: impl Fn(&str) -> bool,
) -> Option<ChangedAuthor> {
    let groups = now.map(DirectoryPerson::group_ids).filter(|groups| {
        let mut needed = saved.groups.iter().filter(|it| is_needed(it));
        needed.all(|it| groups.contains(it))
    });
    (groups.as_ref() != Some(&saved.groups)).then(|| ChangedAuthor {
        saved: saved.clone(),
        groups,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ann(groups: &[&str]) -> DirectoryPerson {
        let groups = groups.iter().map(|it| ((*it).to_owned(), String::new()));
        DirectoryPerson {
            id: "ann".to_owned(),
            name: String::new(),
            dn: String::new(),
            groups: groups.collect(),
        }
    }

    #[test]
    fn only_the_loss_of_a_group_with_policies_holds_a_rule_back() {
        let saved = Person {
            provider_id: String::new(),
            subject: "ann".to_owned(),
            groups: ann(&["choir", "editors"]).group_ids(),
        };
        let change = |now: Option<DirectoryPerson>| {
            change_of(&saved, now.as_ref(), |it| it == "editors").map(|it| it.groups)
        };
        assert_eq!(change(Some(ann(&["choir", "editors"]))), None);
        let moved = ann(&["editors", "interns"]);
        assert_eq!(change(Some(moved.clone())), Some(Some(moved.group_ids())));
        assert_eq!(change(Some(ann(&["choir"]))), Some(None));
        assert_eq!(change(None), Some(None));
    }
}
