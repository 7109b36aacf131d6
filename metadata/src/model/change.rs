//! The origin of a change, as commands pass it to the change log.

use std::sync::Arc;

use holdfast_identity::{Identity, UserKind};
use holdfast_model::history::log::Author;

use super::ChangeEvent;

/// The trigger of a command. Together with the command, it determines the [`ChangeEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChangeCause {
    /// A request.
    #[default]
    Request,
    /// A form that a browser sent.
    Form,
    /// A CopyObject that writes new bytes instead of sharing the source's bytes.
    Copy,
    /// A lifecycle rule.
    Lifecycle,
    /// RenameObject.
    Rename,
    /// A restore of a past state.
    Restore,
    /// A replication rule of another bucket.
    Replication,
}

/// The request that caused a change, as recorded in the change log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origin {
    /// The trigger of the change.
    pub cause: ChangeCause,
    /// The access key that signed the request.
    pub principal: Option<String>,
    /// The client's address. Behind a trusted proxy, this is the address that the proxy reports.
    pub source_address: Option<String>,
    /// The request's id.
    pub request_id: Option<String>,
    /// The sender, for the key's history. Only a bucket with history needs it.
    pub author: Option<Arc<Author>>,
}

impl Origin {
    /// Names the sender of a request as a key's history shows it. `None` is an anonymous sender.
    pub fn author_of(sender: Option<&Identity>) -> Arc<Author> {
        let name = |sender: &Identity| match sender.user.as_ref().map(|it| (&it.kind, &it.name)) {
            None => format!("root key {}", sender.permanent_key().unwrap_or_default()),
            Some((UserKind::Iam, name)) => name.clone(),
            Some((UserKind::Role { session_name }, role)) => format!("{role}/{session_name}"),
            Some((UserKind::Federated { provider, subject }, name)) => {
                format!("{} ({provider})", Self::person_name(name, subject))
            }
        };
        Arc::new(Author {
            account: sender.map(|it| it.account.id.to_string()),
            name: sender.map_or_else(|| "anonymous".to_owned(), name),
        })
    }

    /// Names a signed-in person in histories and usage, in at most 128 characters. People can often
    /// edit their `name`, so the subject follows it, and a long name is shortened first.
    pub fn person_name(name: &str, subject: &str) -> String {
        if name == subject {
            return format!("{subject:.128}");
        }
        let suffix = format!(" [{subject:.112}]");
        let room = 128 - suffix.chars().count();
        format!("{name:.room$}{suffix}")
    }

    /// Returns the change log entry for `event` with this origin.
    pub(crate) fn logs(&self, event: ChangeEvent) -> Logged<'_> {
        Logged {
            event,
            origin: Some(self),
        }
    }
}

/// The event and origin that a write records in the change log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Logged<'o> {
    pub(crate) event: ChangeEvent,
    /// The request that caused the write, if there was one.
    pub(crate) origin: Option<&'o Origin>,
}

#[cfg(test)]
mod tests {
    use super::Origin;

    #[test]
    fn a_person_is_named_with_their_subject_within_the_bound() {
        assert_eq!(Origin::person_name("boss", "boss"), "boss");
        assert_eq!(Origin::person_name("boss", "mal"), "boss [mal]");
        let subject = "s".repeat(100);
        let named = Origin::person_name(&"é".repeat(64), &subject);
        assert_eq!(named, format!("{} [{subject}]", "é".repeat(25)));
        assert_eq!(Origin::person_name(&subject, &"s".repeat(255)).len(), 128);
    }
}
