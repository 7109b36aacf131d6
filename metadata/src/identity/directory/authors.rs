//! The people of a directory who have saved replication or notification rules.
//!
//! A rule stores the groups that its author had. One setting for each directory lists the authors
//! who have changed since. An author who saves a rule with other groups is a new author.

use holdfast_macros::boxed;
use holdfast_metadata_macros::query;
use serde::{Deserialize, Serialize};

use crate::engine::apply::json;
use crate::error::Result;
use crate::events::NotificationRule;
use crate::handle::Metadata;
use crate::links::{Person, RoutePlan, RuleAuthor};
use crate::sql::{Tx, values};

/// An author whose entry in the directory has changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedAuthor {
    /// The author as the rule has them.
    pub saved: Person,
    /// Their current groups. `None` if they have lost rights, which holds their rules back.
    pub groups: Option<Vec<String>>,
}

fn setting(provider_id: &str) -> String {
    format!("directory-authors/{provider_id}")
}

/// Returns the authors of rules who signed in through this provider.
#[query]
pub async fn authors_of_provider(tx: &mut Tx<'_>, provider_id: &str) -> Result<Vec<Person>> {
    let (pattern, mut authors) = (format!("%{provider_id}%"), Vec::new());
    let sql = "SELECT plan FROM link_routes WHERE plan LIKE $1";
    for row in tx.fetch(sql, values![&pattern]).await? {
        authors.push(row.json::<RoutePlan>(0)?.author);
    }
    let sql = "SELECT rules FROM notifications WHERE rules LIKE $1";
    for row in tx.fetch(sql, values![&pattern]).await? {
        let rules: Vec<NotificationRule> = row.json(0)?;
        authors.extend(rules.into_iter().map(|it| it.author));
    }
    let mut people = Vec::new();
    for author in authors {
        if let Some(RuleAuthor::Person(person)) = author
            && person.provider_id == provider_id
        {
            people.push(*person);
        }
    }
    people.sort_by(|a, b| (&a.subject, &a.groups).cmp(&(&b.subject, &b.groups)));
    people.dedup();
    Ok(people)
}

/// Returns the authors who had changed at the directory's last check.
#[query(lookup)]
pub async fn changed_authors(tx: &mut Tx<'_>, provider_id: &str) -> Result<Vec<ChangedAuthor>> {
    let (sql, name) = (
        "SELECT value FROM settings WHERE name = $1",
        setting(provider_id),
    );
    let row = tx.fetch_one(sql, values![&name]).await?;
    row.map_or(Ok(Vec::new()), |it| it.json(0))
}

pub(in crate::identity) async fn changed_author(
    tx: &mut Tx<'_>,
    person: &Person,
) -> Result<Option<ChangedAuthor>> {
    let all = changed_authors(tx, &person.provider_id).await?;
    Ok(all.into_iter().find(|it| it.saved == *person))
}

impl Metadata {
    /// Replaces the changed authors of a directory.
    #[boxed]
    pub async fn put_changed_authors(
        &self,
        provider_id: &str,
        authors: Vec<ChangedAuthor>,
    ) -> Result<()> {
        let (name, value) = (setting(provider_id), json(&authors)?);
        self.put_setting(&name, &value).await
    }
}
