//! The URL of a PostgreSQL database, which may contain a password.

mod error;
mod parameters;
mod tls;

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection};

pub use self::error::PostgresConfigError;
use self::parameters::Parameters;
use self::tls::Tls;
pub(crate) use self::tls::explain_certificate;

/// `postgres://USER:PASSWORD@HOST:PORT,HOST:PORT/DATABASE?OPTIONS`, with one host for each server
/// that may become the leader. `Display` and `Debug` omit the password.
#[derive(Clone, PartialEq, Eq)]
pub struct PostgresUrl(String);

/// Error for text that is not a PostgreSQL URL. It does not quote the text, which may contain a
/// password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a PostgreSQL URL: write postgres://USER:PASSWORD@HOST/DATABASE")]
pub struct NotPostgres;

const SCHEMES: [&str; 2] = ["postgres://", "postgresql://"];

impl PostgresUrl {
    /// Returns the full URL, including the password.
    pub fn secret(&self) -> &str {
        &self.0
    }

    /// Validates the URL's parameters in the same way as at startup.
    pub fn check(&self) -> Result<(), PostgresConfigError> {
        with_tls(&self.0, options(&self.0).unwrap_or_default()).map(drop)
    }
}

impl FromStr for PostgresUrl {
    type Err = NotPostgres;

    fn from_str(text: &str) -> Result<Self, NotPostgres> {
        let text = text.trim();
        let is_postgres_url =
            SCHEMES.iter().any(|scheme| text.starts_with(scheme)) && options(text).is_some();
        is_postgres_url
            .then(|| Self(text.to_owned()))
            .ok_or(NotPostgres)
    }
}

impl fmt::Display for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.0))
    }
}

impl fmt::Debug for PostgresUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the connection options for each server in a URL, or `None` if the URL is invalid.
///
/// Multiple servers use libpq's syntax: comma-separated hosts, each with its own port, or
/// `?host=ONE,OTHER&port=ONE,OTHER`. A single value applies to all servers.
pub(crate) fn options(url: &str) -> Option<Vec<PgConnectOptions>> {
    let url = url.trim();
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let (scheme, rest) = address.split_once("://")?;
    let (hosts_text, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (user, hosts) = hosts_text.rsplit_once('@').unwrap_or(("", hosts_text));
    let query = query.replace("%2C", ",").replace("%2c", ",");
    let parameters = query.split('&').filter_map(|server| server.split_once('='));
    // Holdfast finds the leader itself, so `target_session_attrs` is ignored.
    let parameters: Vec<(&str, &str)> = parameters
        .filter(|(name, _)| *name != "target_session_attrs")
        .collect();
    let lists = parameters.iter().filter(|(name, _)| is_list(name));
    let lengths = lists.map(|(_, list)| list.split(',').count());
    let count = lengths.chain([hosts.split(',').count()]).max()?;
    if count == 1 {
        return Some(vec![parse_one(url)?]);
    }
    let server = |index: usize| {
        let host = value_for_server(hosts, index, count)?;
        let at = if user.is_empty() { "" } else { "@" };
        let mut server = format!("{scheme}://{user}{at}{host}/{database}?");
        for (name, value) in &parameters {
            let value = if is_list(name) {
                value_for_server(value, index, count)?
            } else {
                value
            };
            server = server + name + "=" + value + "&";
        }
        parse_one(server.trim_end_matches(['&', '?']))
    };
    (count <= MAX_HOSTS)
        .then(|| (0..count).map(server).collect())
        .flatten()
}

fn parse_one(url: &str) -> Option<PgConnectOptions> {
    // `hostaddr` replaces the host. sqlx would keep it beside the host, and then connect every
    // server that is derived from these options to the same address.
    let url = url
        .replace("?hostaddr=", "?host=")
        .replace("&hostaddr=", "&host=");
    // libpq accepts `USER@/DATABASE?host=SOCKET`, but a URL with a user needs a host. So insert
    // `localhost`, which the `host` parameter overrides.
    let url = match url.split_once('?') {
        Some((address, query)) if query.split('&').any(|it| it.starts_with("host=")) => {
            format!("{}?{query}", address.replacen("@/", "@localhost/", 1))
        }
        _ => url,
    };
    let options: PgConnectOptions = url.parse().ok()?;
    // Servers are compared and shown by their hosts.
    let host = without_brackets(options.get_host()).to_owned();
    Some(options.host(&host))
}

/// Strips the brackets that URLs put around an IPv6 address.
pub(crate) fn without_brackets(host: &str) -> &str {
    let inner = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    inner.unwrap_or(host)
}

/// Applies the TLS settings that libpq would use for `url` to `hosts`. The error names the rejected
/// parameter.
pub(crate) fn with_tls(
    url: &str,
    hosts: Vec<PgConnectOptions>,
) -> Result<Vec<PgConnectOptions>, PostgresConfigError> {
    refuse_shared_address(hosts.len())?;
    let tls = Tls::of(&Parameters::of(url)?, &|name| std::env::var(name).ok())?;
    hosts.into_iter().map(|host| tls.apply(host)).collect()
}

/// Rejects `PGHOSTADDR` with several servers, because sqlx would connect to that one address for
/// every host.
pub(crate) fn refuse_shared_address(server_count: usize) -> Result<(), PostgresConfigError> {
    let is_set = std::env::var("PGHOSTADDR").is_ok_and(|it| it.parse::<IpAddr>().is_ok());
    if is_set && server_count > 1 {
        return Err(PostgresConfigError::SharedAddress(server_count));
    }
    Ok(())
}

/// Opens a connection, and reads the certificate files again for it. Use it instead of sqlx's
/// `connect`, which keeps the certificates that it read first.
pub(crate) async fn connect(options: &PgConnectOptions) -> Result<PgConnection, sqlx::Error> {
    // Setting the mode drops the copy's cached certificates.
    let fresh = options.clone().ssl_mode(options.get_ssl_mode());
    fresh.connect().await
}

/// Upper limit on the hosts in a URL, well above the size of any cluster.
const MAX_HOSTS: usize = 16;

/// Whether a parameter may have a value for each server.
fn is_list(name: &str) -> bool {
    ["host", "hostaddr", "port"].contains(&name)
}

/// Returns the value for server `index` of `count` from a comma-separated list.
fn value_for_server(list: &str, index: usize, count: usize) -> Option<&str> {
    let values: Vec<&str> = list.split(',').collect();
    let value = match values.len() {
        1 => values[0],
        len if len == count => values[index],
        _ => return None,
    };
    (values.len() == 1 || !value.is_empty()).then_some(value)
}

/// Formats a URL for display. Omits the user, the password and the options, which may also contain
/// a password.
pub(crate) fn shown(url: &str) -> String {
    let (address, options) = url.split_once('?').unwrap_or((url, ""));
    let Some((scheme, rest)) = address.split_once("://") else {
        return address.to_owned();
    };
    match rest.rsplit_once('@') {
        Some((_, hosts_text)) => format!("{scheme}://{hosts_text}"),
        // The password contains an unencoded `?`, so the text before it is not a host.
        None if options.contains('@') => format!("{scheme}://..."),
        None => format!("{scheme}://{rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_is_displayed_without_its_password() {
        for (url, expected) in [
            (
                "postgres://me:s3cret@db.example:5433/holdfast",
                "postgres://db.example:5433/holdfast",
            ),
            (
                "postgresql://me:p@ss@db/h?sslmode=require&password=s3cret",
                "postgresql://db/h",
            ),
            (
                "postgres://me:s3cret@db1:5433,db2/holdfast",
                "postgres://db1:5433,db2/holdfast",
            ),
            (
                " postgres://localhost/h?host=/run/postgresql\n",
                "postgres://localhost/h",
            ),
        ] {
            let parsed: PostgresUrl = url.parse().unwrap();
            assert_eq!(parsed.to_string(), expected);
            assert_eq!(format!("{parsed:?}"), expected);
            assert_eq!(parsed.secret(), url.trim());
        }
    }

    #[test]
    fn multiple_hosts_use_the_libpq_syntax() {
        let named = |url: &str| -> Option<Vec<String>> {
            let options = options(url)?;
            let shown = |server: &PgConnectOptions| {
                let socket = server.get_socket().map(|path| path.display().to_string());
                let host = socket.unwrap_or_else(|| server.get_host().to_owned());
                format!("{}@{host}:{}", server.get_username(), server.get_port())
            };
            Some(options.iter().map(shown).collect())
        };
        let of = |hosts: &[&str]| Some(hosts.iter().map(|host| (*host).to_owned()).collect());
        for (url, expected) in [
            (
                "postgres://me:pw@db1:5433,db2:5434,db3/h?sslmode=require&target_session_attrs=any",
                of(&["me@db1:5433", "me@db2:5434", "me@db3:5432"]),
            ),
            (
                "postgres://me:a,b@one/h?host=/run/a,/run/b&port=5433",
                of(&["me@/run/a:5433", "me@/run/b:5433"]),
            ),
            (
                "postgresql://me@[::1]:1,[::2]:2/h",
                of(&["me@::1:1", "me@::2:2"]),
            ),
            (
                "postgres://me@db/h?host=a%2Cb",
                of(&["me@a:5432", "me@b:5432"]),
            ),
            ("postgres://me@/h?host=/run/a", of(&["me@/run/a:5432"])),
            (
                "postgres://me@db/h?hostaddr=10.0.0.1,10.0.0.2",
                of(&["me@10.0.0.1:5432", "me@10.0.0.2:5432"]),
            ),
            ("postgres://me@a,b/h?port=1,2,3", None),
            ("postgres://me@a,,b/h", None),
            ("postgres://me@a:x,b/h", None),
        ] {
            assert_eq!(named(url), expected, "{url}");
            assert_eq!(url.parse::<PostgresUrl>().is_ok(), expected.is_some());
        }
        let many = vec!["db"; 17].join(",");
        assert_eq!(named(&format!("postgres://me@{many}/h")), None);
    }

    #[test]
    fn a_password_that_was_not_encoded_is_not_taken_for_a_host() {
        assert_eq!(shown("postgres://me:12?34@db/h"), "postgres://...");
    }

    #[test]
    fn invalid_urls_are_rejected_without_being_quoted() {
        for text in [
            "",
            "sqlite:x",
            "db.example",
            "postgres://:me:s3cret:@",
            "mysql://me:s3cret@db/h",
        ] {
            let refused = text.parse::<PostgresUrl>().unwrap_err().to_string();
            assert!(!refused.contains("s3cret"), "{text}");
        }
    }
}
