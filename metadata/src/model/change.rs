//! The origin of a change, as commands pass it to the change log.

use super::ChangeEvent;

/// What set a command off. With the command it decides the [`ChangeEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChangeCause {
    /// A request.
    #[default]
    Request,
    /// A form that a browser sent.
    Form,
    /// A copy whose bytes are written anew.
    Copy,
    /// A lifecycle rule.
    Lifecycle,
}

/// Who asked for a change, and by what: for the change log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origin {
    /// What set it off.
    pub cause: ChangeCause,
    /// The access key that asked for it.
    pub principal: Option<String>,
    /// The client's address: behind a trusted proxy the one that the proxy names.
    pub source_address: Option<String>,
    /// The request's id.
    pub request_id: Option<String>,
}

impl Origin {
    /// Its change as `event`.
    pub(crate) fn logs(&self, event: ChangeEvent) -> Logged<'_> {
        Logged {
            event,
            origin: Some(self),
        }
    }
}

/// What a write says of itself in the change log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Logged<'o> {
    pub(crate) event: ChangeEvent,
    /// Who asked for it, if anybody did.
    pub(crate) origin: Option<&'o Origin>,
}
