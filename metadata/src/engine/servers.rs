//! The configured PostgreSQL servers with their regions, and the results of probing them.

use holdfast_types::Region;
use serde::{Deserialize, Serialize};
use sqlx::postgres::PgConnectOptions;

use crate::cluster::vitals::Vitals;
use crate::config::postgres_url::{self, PostgresConfigError, PostgresUrl, without_brackets};

/// One PostgreSQL server, leader or standby.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatabaseServer {
    /// Its name in `synchronous_standby_names`.
    pub name: String,
    /// A region of the cluster, or any other name for a witness.
    pub region: Region,
    /// `HOST`, `HOST:PORT` or the folder of a Unix socket. By default the name.
    #[serde(default)]
    pub host: Option<String>,
}

impl DatabaseServer {
    /// Validates a list of servers, and checks that it describes each host of `url`.
    pub fn check(servers: &[Self], url: Option<&PostgresUrl>) -> Result<(), PostgresConfigError> {
        let hosts = url.and_then(|url| postgres_url::options(url.secret()));
        check(servers, &hosts.unwrap_or_default())
    }

    fn address(&self) -> (&str, Option<u16>) {
        let address = self.host.as_deref().unwrap_or(&self.name).trim();
        let split = address.rsplit_once(':');
        let split = split.and_then(|(host, port)| Some((host, Some(port.parse().ok()?))));
        split.unwrap_or((address, None))
    }

    /// Whether `options` connect to this server.
    pub(crate) fn is_at(&self, options: &PgConnectOptions) -> bool {
        let (host, port) = self.address();
        without_brackets(host).eq_ignore_ascii_case(&host_of(options))
            && port.is_none_or(|port| port == options.get_port())
    }

    /// Returns the server's connection options from the URL. A standby that is not in the URL uses
    /// the settings of the URL's first host.
    pub(crate) fn options(&self, hosts: &[PgConnectOptions]) -> Option<PgConnectOptions> {
        if let Some(named) = hosts.iter().find(|options| self.is_at(options)) {
            return Some(named.clone());
        }
        let (host, port) = self.address();
        let options = hosts.first()?.clone().port(port.unwrap_or(DEFAULT_PORT));
        if host.starts_with('/') {
            return Some(options.socket(host));
        }
        // A socket can't be unset, and would win over the host.
        options
            .get_socket()
            .is_none()
            .then(|| options.host(without_brackets(host)))
    }
}

/// The result of [`crate::Metadata::probe_database`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseProbe {
    /// Whether the configuration requires a synchronous standby, and no operator has waived that.
    /// See [`Self::single_site`].
    pub needs_standby: bool,
    /// The hosts of the URL, then the other configured servers.
    pub servers: Vec<ServerProbe>,
}

impl DatabaseProbe {
    /// The leader and its vitals (transaction id age, replication slots and blocking locks), if it
    /// has reported them.
    pub fn vitals(&self) -> Option<(&ServerProbe, &Vitals)> {
        let mut servers = self.servers.iter();
        servers.find_map(|it| Some((it, it.vitals.as_ref()?)))
    }

    /// The server that an operator has allowed to commit without a standby after the loss of the
    /// other regions (a *takeover*), according to the leader.
    pub fn single_site(&self) -> Option<&ServerProbe> {
        let servers = self.servers.iter();
        let mut leaders = servers.filter(|it| matches!(it.state, ServerState::Leader { .. }));
        let name = leaders.find_map(|it| it.single_site.as_ref())?;
        self.servers.iter().find(|it| it.name == *name)
    }
}

/// One probed server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerProbe {
    /// Its configured name, or else its address.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
    /// Its configured region.
    pub region: Option<Region>,
    /// Whether the URL names the server. Other servers need not be reachable from every process.
    pub is_in_url: bool,
    /// The state that the server reported.
    pub state: ServerState,
    /// Its setting `holdfast.single_site`.
    pub single_site: Option<String>,
    /// The state of etcd, Patroni and the database machines' disks as `KEY=VALUE` words, if a
    /// monitor runs beside the server.
    pub monitor_report: Option<String>,
    /// Why the server is [unreachable](ServerState::Unreachable), unless it is simply offline.
    pub failure: Option<ConnectFailure>,
    /// The server's vitals, if it is a leader and reported them in time.
    pub vitals: Option<Vitals>,
}

/// Why a connection fails although the server may be running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectFailure {
    /// The password is wrong, or the role does not exist.
    Password,
    /// `pg_hba.conf` or the role's rights forbid the connection, or the database is closed.
    Forbidden,
    /// The server has no such database.
    NoDatabase,
    /// The server, the role or the database is at its limit of connections.
    TooManyConnections,
    /// This process does not accept the server's certificate.
    Certificate,
    /// This process can't open a socket.
    FileDescriptors,
}

impl ConnectFailure {
    pub(crate) fn of(error: &sqlx::Error) -> Option<Self> {
        const ENFILE: i32 = 23;
        const EMFILE: i32 = 24;
        match error {
            sqlx::Error::Database(error) => match &*error.code()? {
                "28P01" => Some(Self::Password),
                "28000" | "42501" | "55000" => Some(Self::Forbidden),
                "3D000" => Some(Self::NoDatabase),
                "53300" => Some(Self::TooManyConnections),
                _ => None,
            },
            sqlx::Error::Io(error) if matches!(error.raw_os_error(), Some(ENFILE | EMFILE)) => {
                Some(Self::FileDescriptors)
            }
            _ => postgres_url::explain_certificate(error).map(|_| Self::Certificate),
        }
    }

    /// Returns a clause for messages. It names no host or role, so clients may see it.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Password => "PostgreSQL refuses Holdfast's password",
            Self::Forbidden => "PostgreSQL does not allow Holdfast's role to connect",
            Self::NoDatabase => "Holdfast's database does not exist in PostgreSQL",
            Self::TooManyConnections => "PostgreSQL has no free connection for Holdfast",
            Self::Certificate => "Holdfast does not accept PostgreSQL's TLS certificate",
            Self::FileDescriptors => {
                "this process has no free file descriptor for a connection to PostgreSQL"
            }
        }
    }
}

/// What a server reported. Positions are byte offsets in the write-ahead log, if the server shows
/// them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerState {
    /// It accepts writes.
    Leader {
        /// How far it has flushed the log.
        position: Option<u64>,
        /// The names of the standbys that are connected to it.
        standbys: Vec<String>,
        /// How many standbys each commit waits for.
        standbys_needed: usize,
    },
    /// It replays another server's log.
    Standby {
        /// How far it has replayed the log.
        position: Option<u64>,
        /// Whether it is connected to a server that sends the log.
        is_streaming: bool,
    },
    /// It did not respond, or refused the connection, for this reason.
    Unreachable(String),
}

/// See [`DatabaseServer::check`].
pub(crate) fn check(
    servers: &[DatabaseServer],
    hosts: &[PgConnectOptions],
) -> Result<(), PostgresConfigError> {
    if servers.is_empty() {
        return Ok(());
    }
    postgres_url::refuse_shared_address(servers.len())?;
    for (index, server) in servers.iter().enumerate() {
        let name = &server.name;
        if servers[..index]
            .iter()
            .any(|other| other.name.eq_ignore_ascii_case(name))
        {
            return Err(PostgresConfigError::DuplicateServer(name.clone()));
        }
        let (host, _) = server.address();
        if host.is_empty() || (host.contains(':') && !host.ends_with(']')) {
            return Err(PostgresConfigError::MalformedHost(name.clone()));
        }
        if hosts.iter().filter(|host| server.is_at(host)).count() > 1 {
            return Err(PostgresConfigError::AmbiguousHost(name.clone()));
        }
        if !hosts.is_empty() && server.options(hosts).is_none() {
            return Err(PostgresConfigError::MixedTransports(name.clone()));
        }
    }
    for host in hosts {
        let count = servers.iter().filter(|server| server.is_at(host)).count();
        if count != 1 {
            return Err(PostgresConfigError::UnmatchedHost(address_of(host), count));
        }
    }
    Ok(())
}

/// `HOST:PORT`.
pub(crate) fn address_of(options: &PgConnectOptions) -> String {
    format!("{}:{}", host_of(options), options.get_port())
}

fn host_of(options: &PgConnectOptions) -> String {
    let socket = options.get_socket().map(|path| path.display().to_string());
    socket.unwrap_or_else(|| options.get_host().to_owned())
}

const DEFAULT_PORT: u16 = 5432;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_of_the_url_is_one_server() {
        let checked = |hosts: &str, second: &str| {
            let servers =
                [("db1", None), ("db2", Some(second))].map(|(name, host)| DatabaseServer {
                    name: name.to_owned(),
                    region: Region::parse("east").unwrap(),
                    host: host.map(str::to_owned),
                });
            let url = format!("postgres://me@{hosts}/h").parse().unwrap();
            DatabaseServer::check(&servers, Some(&url)).map_err(|error| error.to_string())
        };
        assert_eq!(checked("db1:6000,[::1]:7000", "[::1]:7000"), Ok(()));
        assert_eq!(checked("db1", "standby"), Ok(()));
        for (hosts, second, expected_message) in [
            ("db1,other", "db2", "other:5432, and 0 servers"),
            ("db1", "db1:5432", "and 2 servers"),
            ("db1:1,db1:2", "db1:2", "matches several"),
            ("db1", "postgres://db2/h", "HOST:PORT"),
        ] {
            let refused = checked(hosts, second).unwrap_err();
            assert!(refused.contains(expected_message), "{refused}");
        }
    }
}
