//! Why the settings for PostgreSQL are refused.

use std::io;
use std::path::PathBuf;

/// A mistake in PostgreSQL's URL, in libpq's variables and files, or in the list of servers. The
/// message tells the operator what to correct.
#[derive(Debug, thiserror::Error)]
pub enum PostgresConfigError {
    /// The URL's query contains `#`.
    #[error("the parameters of the URL contain `#`: write it as %23")]
    Fragment,
    /// A parameter has no value. It is not quoted, because it may be the tail of a password.
    #[error("a parameter of the URL has no `=`: write NAME=VALUE, and `&` in a value as %26")]
    NoValue,
    /// Neither sqlx nor libpq knows this parameter.
    #[error(
        "the URL has the unknown parameter `{0}`: correct or remove it. TLS is \
         configured with sslmode, sslrootcert, sslcert and sslkey"
    )]
    UnknownParameter(String),
    /// A security setting that sqlx would ignore: its name, value and environment variable.
    #[error(
        "{0}={1} is not supported: remove it from the URL, or unset {2}. \
         sslmode=verify-full authenticates the server"
    )]
    Unsupported(&'static str, String, &'static str),
    /// There is no such `sslmode`.
    #[error("`{0}` is not a valid sslmode: correct the URL or PGSSLMODE")]
    SslMode(String),
    /// Public authorities are trusted, but the server's name would not be verified.
    #[error("sslrootcert=system needs sslmode=verify-full")]
    UnverifiedName,
    /// `verify-ca` has no authority to verify with.
    #[error(
        "sslmode=verify-ca needs sslrootcert=FILE: name the authority's \
         certificate, or use sslmode=verify-full"
    )]
    NoAuthority,
    /// libpq would apply this revocation list.
    #[error("{0} is a list of revoked certificates, which is not supported: remove it")]
    RevocationList(PathBuf),
    /// The file of root certificates can't be read.
    #[error("can't read sslrootcert {0}: {1}")]
    UnreadableRoots(PathBuf, io::Error),
    /// `PGHOSTADDR` would apply to this many servers.
    #[error("PGHOSTADDR names one address, but the database has {0} servers: unset it")]
    SharedAddress(usize),
    /// This server name is used twice.
    #[error("two servers are named `{0}`")]
    DuplicateServer(String),
    /// This server's host is malformed.
    #[error("write the host of `{0}` as HOST or HOST:PORT")]
    MalformedHost(String),
    /// This server needs a port to identify it.
    #[error("`{0}` matches several hosts of the URL: write its host as HOST:PORT")]
    AmbiguousHost(String),
    /// This server can't use the URL's settings.
    #[error("`{0}` is reached over TCP and the URL names a Unix socket: use TCP for both")]
    MixedTransports(String),
    /// A `HOST:PORT` of the URL, and the number of servers at it, which is not one.
    #[error(
        "the URL names {0}, and {1} servers have that host: list each server once, with its \
         host written as in the URL"
    )]
    UnmatchedHost(String, usize),
}
