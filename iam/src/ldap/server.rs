//! A connection to one server of a directory.
//!
//! A connection counts as open once the bind account is accepted and the bases exist. Referrals are
//! never followed, because that would send passwords to addresses that the operator did not name.

use std::fmt::Display;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdfast_model::ldap::{BindPassword, LdapSettings};
use holdfast_net::{Trust, Wire};
use ldap3::controls::PagedResults;
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry,
    SearchOptions, SearchResult, StdStream,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use url::Url;

use super::entry::{ATTRIBUTES, Entry};
use super::{DirectoryError, Result};

/// The timeout for opening a connection, with its checks.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for one piece of work on an open connection, such as a sign-in.
const WORK_TIMEOUT: Duration = Duration::from_secs(15);
/// After this time without a connection, the next server is tried in parallel.
const NEXT_SERVER_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of entries in the result of one search.
const MAX_ENTRIES: i32 = 1000;

/// The value of `supportedCapabilities` by which Active Directory identifies itself.
const ACTIVE_DIRECTORY: &str = "1.2.840.113556.1.4.800";
pub(super) const ANY_ENTRY: &str = "(objectClass=*)";

// Result codes, from RFC 4511.
pub(super) const SUCCESS: u32 = 0;
const SIZE_LIMIT_EXCEEDED: u32 = 4;
pub(super) const REFERRAL: u32 = 10;
pub(super) const NO_SUCH_OBJECT: u32 = 32;
pub(super) const INVALID_DN: u32 = 34;

pub(super) struct Server {
    ldap: Ldap,
    pub(super) address: String,
    password: BindPassword,
    pub(super) settings: LdapSettings,
    pub(super) is_active_directory: bool,
}

/// Parses a server's address. Without a scheme it uses `ldaps://`.
pub(super) fn parse_address(address: &str) -> Option<Url> {
    let scheme = if address.contains("://") {
        ""
    } else {
        "ldaps://"
    };
    Url::parse(&format!("{scheme}{address}"))
        .ok()
        .filter(|url| {
            matches!(url.scheme(), "ldap" | "ldaps")
                && url.host_str().is_some_and(|it| !it.is_empty())
                && matches!(url.path(), "" | "/")
                && !address.contains(['@', '?', '#', ','])
        })
}

/// Opens a socket with TLS. `ldap://` uses StartTLS, except to this machine without a `ca`.
async fn connect(url: &Url, ca: Option<&str>) -> Result<Ldap, String> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let is_ldaps = url.scheme() == "ldaps";
    let port = url.port().unwrap_or(if is_ldaps { 636 } else { 389 });
    let socket = TcpStream::connect((host, port)).await.and_then(|socket| {
        socket.set_nodelay(true)?;
        Ok((socket.peer_addr()?.ip(), socket.into_std()?))
    });
    let (peer, socket): (IpAddr, _) = socket.map_err(|error| format!("can't connect: {error}"))?;
    let mut options = LdapConnSettings::new().set_std_stream(StdStream::Tcp(socket));
    if is_ldaps || ca.is_some() || !peer.to_canonical().is_loopback() {
        let trust = ca.map_or_else(Trust::of_machine, Trust::of_pem);
        let wire = trust.and_then(|trust| Wire::trusting(trust, host));
        if let Wire::Tls(connector, _) = wire.map_err(|error| error.to_string())? {
            let mut config = (**connector.config()).clone();
            config.alpn_protocols.clear();
            options = options.set_config(Arc::new(config));
        }
        options = options.set_starttls(true);
    }
    let opened = LdapConnAsync::from_url_with_settings(options, url).await;
    let (connection, ldap) = opened.map_err(|error| match error {
        LdapError::LdapResult { result } => {
            format!("it refuses StartTLS, and passwords need TLS. Give it a certificate: {result}")
        }
        error if error.to_string().contains("certificate") => format!(
            "its certificate is not accepted. Give its authority as the CA, and use a host name that the certificate has: {error}"
        ),
        error => format!("can't start TLS. Check the scheme and the port: {error}"),
    })?;
    // The task ends when the last clone of `ldap` is dropped.
    tokio::spawn(connection.drive());
    Ok(ldap)
}

impl Server {
    /// Opens the first server that works, beginning with the address `first`.
    pub(super) async fn open_any(
        settings: &LdapSettings,
        password: &BindPassword,
        first: Option<&str>,
    ) -> Result<Self> {
        let mut addresses = Vec::from_iter(&settings.servers);
        addresses.sort_by_key(|it| Some(it.as_str()) != first);
        let (mut addresses, mut opening) = (addresses.into_iter(), FuturesUnordered::new());
        let mut errors = Vec::new();
        loop {
            if let Some(address) = addresses.next() {
                opening.push(Self::open(address, settings, password));
            }
            match timeout(NEXT_SERVER_DELAY, opening.next()).await {
                Ok(Some(Ok(server))) => return Ok(server),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => return Err(DirectoryError::join(&errors)),
                Err(_still_opening) => {}
            }
        }
    }

    /// Opens every server. Returns the first one that works, and the errors of the others.
    pub(super) async fn open_each(
        settings: &LdapSettings,
        password: &BindPassword,
    ) -> (Option<Self>, Vec<DirectoryError>) {
        let addresses = settings.servers.iter();
        let opening = Vec::from_iter(addresses.map(|it| Self::open(it, settings, password)));
        let (mut first, mut errors) = (None, Vec::new());
        for opened in futures::future::join_all(opening).await {
            match opened {
                Ok(server) => first = first.or(Some(server)),
                Err(error) => errors.push(error),
            }
        }
        (first, errors)
    }

    async fn open(address: &str, settings: &LdapSettings, password: &BindPassword) -> Result<Self> {
        let opening = async {
            let url = parse_address(address).ok_or_else(|| failure(address, "not an address"))?;
            let connected = connect(&url, settings.ca.as_deref()).await;
            let mut server = Self {
                ldap: connected.map_err(|cause| failure(address, cause))?,
                address: address.to_owned(),
                password: password.clone(),
                settings: settings.clone(),
                is_active_directory: false,
            };
            server.bind_for_searches().await?;
            let (root, _) = server.search("", Scope::Base, ANY_ENTRY, 1).await?;
            server.is_active_directory = root
                .iter()
                .any(|it| it.has("supportedCapabilities", ACTIVE_DIRECTORY));
            server.check_bases().await?;
            Ok(server)
        };
        within(address, OPEN_TIMEOUT, opening).await
    }

    async fn check_bases(&self) -> Result<()> {
        for base in self.settings.bases.iter().chain(&self.settings.group_bases) {
            let (_, result) = self.search(base, Scope::Base, ANY_ENTRY, 1).await?;
            self.check_search(base, &result)?;
        }
        // A domain controller does not serve before it has its content, and Samba would read all
        // people for this check.
        match self.is_active_directory {
            true => Ok(()),
            false => self.check_shows_people().await,
        }
    }

    /// An empty replica, or a bind account that has lost its rights, must not make everybody seem
    /// deleted.
    pub(super) async fn check_shows_people(&self) -> Result<()> {
        let filter = match self.is_active_directory {
            true => "(&(objectCategory=person)(userAccountControl=*))",
            false => "(|(objectClass=person)(uid=*))",
        };
        self.any_entry(filter).await.map(drop)
    }

    /// Returns one of the entries below the bases that match `filter`.
    pub(super) async fn any_entry(&self, filter: &str) -> Result<Entry> {
        let mut found = None;
        for base in &self.settings.bases {
            let (entries, result) = self.search(base, Scope::Subtree, filter, 1).await?;
            if result.rc != SIZE_LIMIT_EXCEEDED {
                self.check_search(base, &result)?;
            }
            found = found.or(entries.into_iter().next());
        }
        let entry = found.ok_or_else(|| {
            self.failure(format!(
                "no person below the base matches {filter}. Check the base, the user filter and the rights of the bind account"
            ))
        })?;
        self.id_of(&entry)?;
        Ok(entry)
    }

    pub(super) fn id_of(&self, entry: &Entry) -> Result<String> {
        entry.id().ok_or_else(|| {
            self.failure("the bind account can read neither entryUUID nor objectGUID. Allow that")
        })
    }

    pub(super) async fn bind_for_searches(&self) -> Result<()> {
        let dn = self.settings.bind_dn.as_deref().unwrap_or_default();
        let result = self.bind(dn, &self.password.0).await?;
        match result.rc {
            SUCCESS => Ok(()),
            _ => Err(self.failure(format!(
                "the bind as `{dn}` is refused. Check the bind DN and its password: {result}"
            ))),
        }
    }

    pub(super) async fn bind(&self, dn: &str, password: &str) -> Result<LdapResult> {
        let mut ldap = self.ldap.clone();
        let result = ldap.simple_bind(dn, password).await;
        result.map_err(|error| self.failure(format!("a bind failed: {error}")))
    }

    /// Returns all entries below `bases` that match `filter`. A truncated result is an error.
    pub(super) async fn search_all(&self, bases: &[String], filter: &str) -> Result<Vec<Entry>> {
        let mut all = Vec::new();
        for base in bases {
            let found = self.search(base, Scope::Subtree, filter, MAX_ENTRIES);
            let (entries, result) = found.await?;
            self.check_search(base, &result)?;
            all.extend(entries);
        }
        // The bases may overlap.
        all.sort_by(|a, b| a.dn.cmp(&b.dn));
        all.dedup_by(|a, b| a.dn == b.dn);
        Ok(all)
    }

    pub(super) fn check_search(&self, base: &str, result: &LdapResult) -> Result<()> {
        match result.rc {
            SUCCESS => Ok(()),
            NO_SUCH_OBJECT | INVALID_DN | REFERRAL => Err(self.failure(format!(
                "the base `{base}` does not exist there, or the bind account may not read it: {result}"
            ))),
            SIZE_LIMIT_EXCEEDED => Err(DirectoryError::TooManyEntries(format!(
                "server {} limits the size of a search below `{base}`",
                self.address
            ))),
            _ => Err(self.failure(format!("a search below `{base}` failed: {result}"))),
        }
    }

    pub(super) async fn search(
        &self,
        base: &str,
        scope: Scope,
        filter: &str,
        limit: i32,
    ) -> Result<(Vec<Entry>, LdapResult)> {
        let mut attributes = Vec::from(ATTRIBUTES.map(str::to_owned));
        attributes.extend(self.name_attributes());
        let mut ldap = self.ldap.clone();
        ldap.with_search_options(SearchOptions::new().sizelimit(limit));
        if self.is_active_directory && limit == 1 && scope == Scope::Subtree {
            // Samba ignores the size limit, but not the size of a page.
            ldap.with_controls(PagedResults {
                size: 1,
                cookie: Vec::new(),
            });
        }
        let SearchResult(entries, result) = (ldap.search(base, scope, filter, attributes).await)
            .map_err(|error| self.failure(format!("a search failed: {error}")))?;
        let entries = entries.into_iter().map(SearchEntry::construct);
        Ok((entries.map(Entry::new).collect(), result))
    }

    /// Runs work on this connection, with a timeout.
    pub(super) async fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        within(&self.address, WORK_TIMEOUT, work).await
    }

    pub(super) fn failure(&self, cause: impl Display) -> DirectoryError {
        failure(&self.address, cause)
    }
}

fn failure(address: &str, cause: impl Display) -> DirectoryError {
    // The cause can quote the server's response.
    let cause = cause.to_string().replace(char::is_control, " ");
    DirectoryError::Failed(format!("server {address}: {cause:.500}"))
}

async fn within<T>(
    address: &str,
    limit: Duration,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    // The library has no timeouts by default, and panics on a malformed response.
    match timeout(limit, AssertUnwindSafe(work).catch_unwind()).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(failure(address, "its response is not valid LDAP")),
        Err(_) => Err(failure(
            address,
            format!("no response within {} s", limit.as_secs()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_with_an_optional_scheme_and_port() {
        for (address, url) in [
            ("dc1", "ldaps://dc1"),
            ("dc1:3269", "ldaps://dc1:3269"),
            ("LDAP://[::1]:389/", "ldap://[::1]:389/"),
        ] {
            assert_eq!(parse_address(address).unwrap().as_str(), url);
        }
        for address in [
            "",
            "ldapi://x",
            "https://dc1",
            "dc1/dc=acme",
            "a:b@dc1",
            "dc1,dc2",
        ] {
            assert_eq!(parse_address(address), None, "{address}");
        }
    }
}
