//! Objects and their versions. `publish` commits a PUT, and `lookup` starts a GET.

pub(crate) mod authorized_target;
pub(crate) mod condition;
mod delete;
pub mod foreign;
pub mod groups;
pub(crate) mod heads;
pub(crate) mod listing;
pub(crate) mod lock_key;
pub(crate) mod locks;
pub(crate) mod lookup;
mod methods;
pub(crate) mod object_lock;
pub(crate) mod outcomes;
pub mod protection;
pub(crate) mod publish;
mod rename;
mod tags;
pub(crate) mod versions;
pub mod write_order;
