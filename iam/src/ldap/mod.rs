//! Sign-in with the name and password of an LDAP directory, such as Active Directory or OpenLDAP.
//!
//! A directory is an account's provider with the name `ldap`, so it shares the sessions, personal
//! keys and health checks of OpenID Connect providers. People and groups are identified by
//! `objectGUID` or `entryUUID`, never by name. Only the store's operator sets a directory up, so
//! its servers may be on any network.
//!
//! Source: RFC 4511 (the protocol), RFC 4513 (binds) and RFC 4515 (filters).

mod check;
mod entry;
mod people;
mod server;
mod setup;
mod sign_in;

use holdfast_metadata::Metadata;
use holdfast_metadata::identity::OidcProvider;
pub use holdfast_model::ldap::{BindPassword, LdapSettings};

use self::server::Server;
pub use self::setup::UnknownNames;
pub use self::sign_in::PasswordSignIn;
pub(crate) use self::sign_in::SignIns;

/// The provider's name, which is also the prefix of its condition keys.
const PROVIDER_NAME: &str = "ldap";

/// Stands for a directory in the console's list of providers. No provider can have this name.
pub(crate) const CONSOLE_NAME: &str = "ldap://";

/// Maximum number of people or groups that are looked up at once on one connection.
const CONCURRENT_LOOKUPS: usize = 16;

/// Why a directory can't be used. It names servers, so it is only for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryError {
    /// A server can't be reached, or a request to it failed.
    #[error("{0}")]
    Failed(String),
    /// A working server has more matching entries than it returns, or than a session can store.
    #[error("{0}")]
    TooManyEntries(String),
}

impl DirectoryError {
    fn join(errors: &[Self]) -> Self {
        Self::Failed(Vec::from_iter(errors.iter().map(Self::to_string)).join("; "))
    }
}

type Result<T, E = DirectoryError> = std::result::Result<T, E>;

/// Returns the settings and the password for a connection to a stored directory.
fn access<'a>(
    provider: &'a OidcProvider,
    metadata: &Metadata,
) -> Result<(&'a LdapSettings, BindPassword)> {
    let settings = provider.directory.as_ref().map(|it| &it.settings);
    settings.zip(metadata.bind_password(provider)).ok_or_else(|| {
        DirectoryError::Failed(
            "the bind password can't be decrypted. Give this process the master key, or set the password again"
                .to_owned(),
        )
    })
}

/// Opens the first server that works, beginning with the address `first`.
async fn open(provider: &OidcProvider, metadata: &Metadata, first: Option<&str>) -> Result<Server> {
    let (settings, password) = access(provider, metadata)?;
    Server::open_any(settings, &password, first).await
}

/// Fails if any server of the directory can't be used.
pub(crate) async fn test(provider: &OidcProvider, metadata: &Metadata) -> Result<()> {
    let (settings, password) = access(provider, metadata)?;
    let (_, errors) = Server::open_each(settings, &password).await;
    match errors.is_empty() {
        true => Ok(()),
        false => Err(DirectoryError::join(&errors)),
    }
}
