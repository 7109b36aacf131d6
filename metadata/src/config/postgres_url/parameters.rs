//! Validates the parameters of a URL. sqlx ignores unknown parameters, so a typo or an unsupported
//! security setting would give a weaker connection than libpq's. This module rejects them.

use percent_encoding::percent_decode_str;

use super::PostgresConfigError;

/// Parameters that sqlx applies, including their aliases.
const APPLIED: &str = "host hostaddr port dbname user password application_name options sslmode sslrootcert \
     sslcert sslkey ssl-mode ssl-root-cert ssl-ca ssl-cert ssl-key statement-cache-capacity";

/// libpq parameters that are ignored here and do not affect security.
const IGNORED: &str = "target_session_attrs load_balance_hosts connect_timeout client_encoding \
     fallback_application_name keepalives keepalives_idle keepalives_interval keepalives_count \
     tcp_user_timeout passfile sslcompression sslsni sslpassword ssl_max_protocol_version krbsrvname gsslib \
     gssdelegation";

/// Unsupported libpq security settings: the parameter, its environment variable, and the values
/// that are safe to ignore.
const UNSUPPORTED: [(&str, &str, &[&str]); 11] = [
    (
        "channel_binding",
        "PGCHANNELBINDING",
        &["disable", "prefer"],
    ),
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("requiressl", "PGREQUIRESSL", &["0"]),
    ("service", "PGSERVICE", &[]),
    ("sslcertmode", "PGSSLCERTMODE", &["allow"]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslnegotiation", "PGSSLNEGOTIATION", &["postgres"]),
    (
        "ssl_min_protocol_version",
        "PGSSLMINPROTOCOLVERSION",
        &["TLSv1", "TLSv1.1", "TLSv1.2"],
    ),
];

/// Reads an environment variable.
pub(super) type Environment<'e> = &'e dyn Fn(&str) -> Option<String>;

/// Names and values, decoded as sqlx does.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Parses the parameters of `url`, and rejects unknown names.
    pub(super) fn of(url: &str) -> Result<Self, PostgresConfigError> {
        let query = url.trim().split_once('?').map_or("", |(_, query)| query);
        let decode = |text: &str| {
            let text = text.replace('+', " ");
            percent_decode_str(&text).decode_utf8_lossy().into_owned()
        };
        if query.contains('#') {
            return Err(PostgresConfigError::Fragment);
        }
        let mut parameters = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter
                .split_once('=')
                .ok_or(PostgresConfigError::NoValue)?;
            // libpq accepts this JDBC spelling.
            let (name, value) = match (name, value) {
                ("ssl", "true") => ("sslmode", "require"),
                other => other,
            };
            let name = decode(name);
            if !is_known(&name) {
                return Err(PostgresConfigError::UnknownParameter(name));
            }
            parameters.push((name, decode(value)));
        }
        Ok(Self(parameters))
    }

    /// Returns the last value for any of `names`, or else the value of `variable`. An empty value
    /// counts as unset.
    pub(super) fn get(
        &self,
        names: &[&str],
        variable: &str,
        environment: Environment<'_>,
    ) -> Option<String> {
        let mut parameters = self.0.iter();
        let found = parameters.rfind(|(name, _)| names.contains(&name.as_str()));
        let value = found.map(|(_, value)| value.clone());
        value
            .or_else(|| environment(variable))
            .filter(|value| !value.is_empty())
    }

    /// Rejects security settings that libpq would apply but sqlx ignores.
    pub(super) fn refuse_unsupported(
        &self,
        environment: Environment<'_>,
    ) -> Result<(), PostgresConfigError> {
        for (name, variable, harmless) in UNSUPPORTED {
            let value = self.get(&[name], variable, environment);
            if let Some(value) = value.filter(|value| !harmless.contains(&value.as_str())) {
                return Err(PostgresConfigError::Unsupported(name, value, variable));
            }
        }
        Ok(())
    }
}

fn is_known(name: &str) -> bool {
    let names = APPLIED.split(' ').chain(IGNORED.split(' '));
    let mut names = names.chain(UNSUPPORTED.iter().map(|(name, ..)| *name));
    names.any(|known| known == name) || name.starts_with("options[")
}
