//! The origin of a change, as commands pass it to the change log.

use super::ChangeEvent;

/// The trigger of a command. Together with the command, it determines the [`ChangeEvent`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ChangeCause {
    /// A request.
    #[default]
    Request,
    /// A form that a browser sent.
    Form,
    /// A copy whose bytes are written again.
    Copy,
    /// A lifecycle rule.
    Lifecycle,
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
}

impl Origin {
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
