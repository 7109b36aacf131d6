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
            Some((UserKind::Federated { provider, .. }, name)) => format!("{name} ({provider})"),
        };
        Arc::new(Author {
            account: sender.map(|it| it.account.id.to_string()),
            name: sender.map_or_else(|| "anonymous".to_owned(), name),
        })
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
