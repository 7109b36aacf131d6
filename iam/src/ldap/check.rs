//! Compares everybody who has a session or has saved a rule with the directory.
//!
//! Only a complete answer from a working server takes rights away. An error, a timeout or a
//! truncated result changes nothing.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join, join_all};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::identity::{ChangedAuthor, DirectoryPerson, OidcProvider};
use holdfast_metadata::links::Person;

use super::CONCURRENT_LOOKUPS;
use crate::error::{IamError, Result};
use crate::oidc::Issuers;

impl Issuers {
    /// Tests the servers of all directories, and checks their people. An outage is recorded in
    /// [`Self::failures`].
    ///
    /// # Errors
    /// If the metadata fails, or a single person can't be looked up. The others are still checked.
    #[boxed]
    pub async fn check_directories(&self, metadata: &Metadata) -> Result<()> {
        let directories = metadata.directories().await?;
        let checks = Vec::from_iter(directories.iter().map(|it| self.check(it, metadata)));
        join_all(checks).await.into_iter().collect()
    }

    async fn check(&self, provider: &OidcProvider, metadata: &Metadata) -> Result<()> {
        let (_, checked) = join(
            self.test(provider, metadata),
            check_people(provider, metadata),
        )
        .await;
        match checked {
            Ok(failed_lookup) => failed_lookup.map_or(Ok(()), |error| Err(error.into())),
            Err(IamError::Directory(error)) => {
                self.record_failure(provider, &error);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// Returns the error of a person who could not be looked up, if there is one.
async fn check_people(
    provider: &OidcProvider,
    metadata: &Metadata,
) -> Result<Option<super::DirectoryError>> {
    let signed_in = BTreeSet::from_iter(metadata.signed_in_subjects(&provider.id).await?);
    let authors = metadata.authors_of_provider(&provider.id).await?;
    let mut subjects = signed_in.clone();
    subjects.extend(authors.iter().map(|it| it.subject.clone()));
    let subjects = Vec::from_iter(subjects);
    let (mut authors_now, mut failed_lookup) = (BTreeMap::new(), None);
    let server = super::open(provider, metadata).await?;
    server.run(server.check_shows_people()).await?;
    for batch in subjects.chunks(CONCURRENT_LOOKUPS) {
        let lookups = Vec::from_iter(batch.iter().map(|it| server.person(it, metadata.now_ms())));
        let results = server.run(async { Ok(join_all(lookups).await) }).await?;
        let mut updates = Vec::new();
        for (subject, result) in batch.iter().zip(results) {
            let person = match result {
                Ok(person) => person.filter(|it| it.has_policies(provider)),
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
        changed.extend(match authors_now.get(&author.subject) {
            Some(person) => change_of(author, person.as_ref(), &provider.settings.groups),
            None => before.iter().find(|it| it.saved == *author).cloned(),
        });
    }
    if changed != before {
        metadata.put_changed_authors(&provider.id, changed).await?;
    }
    Ok(failed_lookup)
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
/// the author's groups, so the loss of any group in `mapped` holds it back.
fn change_of(
    saved: &Person,
    now: Option<&DirectoryPerson>,
    mapped: &BTreeMap<String, Vec<String>>,
) -> Option<ChangedAuthor> {
    let groups = now.map(DirectoryPerson::group_ids).filter(|groups| {
        let mut needed = saved.groups.iter().filter(|it| mapped.contains_key(*it));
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
        let mapped = BTreeMap::from([("editors".to_owned(), Vec::new())]);
        let saved = Person {
            provider_id: String::new(),
            subject: "ann".to_owned(),
            groups: ann(&["choir", "editors"]).group_ids(),
        };
        let change = |now: Option<DirectoryPerson>| {
            change_of(&saved, now.as_ref(), &mapped).map(|it| it.groups)
        };
        assert_eq!(change(Some(ann(&["choir", "editors"]))), None);
        let moved = ann(&["editors", "interns"]);
        assert_eq!(change(Some(moved.clone())), Some(Some(moved.group_ids())));
        assert_eq!(change(Some(ann(&["choir"]))), Some(None));
        assert_eq!(change(None), Some(None));
    }
}
