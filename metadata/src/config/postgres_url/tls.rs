//! How the server's certificate is verified: at least as strictly as libpq does for the same URL.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sqlx::postgres::{PgConnectOptions, PgSslMode};

use super::PostgresConfigError;
use super::parameters::{Environment, Parameters};

/// The TLS mode and the trusted root certificates.
#[derive(Debug)]
pub(super) struct Tls {
    mode: PgSslMode,
    roots: Roots,
}

#[derive(Debug, PartialEq, Eq)]
enum Roots {
    /// The mode verifies nothing.
    Unused,
    System,
    File(PathBuf),
    /// `PGSSLROOTCERT` holds the certificates themselves, which sqlx allows.
    Inline(String),
}

impl Tls {
    /// Derives the settings from the URL and from libpq's environment variables and default files.
    pub(super) fn of(
        parameters: &Parameters,
        environment: Environment<'_>,
    ) -> Result<Self, PostgresConfigError> {
        parameters.refuse_unsupported(environment)?;
        let mode = parameters.get(&["sslmode", "ssl-mode"], "PGSSLMODE", environment);
        let mode = mode.map(|mode| {
            let parsed = mode.parse::<PgSslMode>();
            parsed.map_err(|_| PostgresConfigError::SslMode(mode))
        });
        let mode = mode.transpose()?;
        let names = ["sslrootcert", "ssl-root-cert", "ssl-ca"];
        let roots = match parameters.get(&names, "PGSSLROOTCERT", environment) {
            Some(named) if named == "system" => Roots::System,
            Some(named) if named.trim().starts_with("-----BEGIN") => Roots::Inline(named),
            Some(named) => Roots::File(named.into()),
            None => default_file("root.crt", environment).map_or(Roots::Unused, Roots::File),
        };
        let (mode, roots) = match (mode, roots) {
            (None | Some(PgSslMode::VerifyFull), Roots::System)
            | (Some(PgSslMode::VerifyFull), Roots::Unused) => {
                (PgSslMode::VerifyFull, Roots::System)
            }
            // Anyone can get a certificate for some name from a public authority.
            (_, Roots::System) => {
                return Err(PostgresConfigError::UnverifiedName);
            }
            (Some(PgSslMode::VerifyCa), Roots::Unused) => {
                return Err(PostgresConfigError::NoAuthority);
            }
            (Some(PgSslMode::Require), Roots::Unused) => (PgSslMode::Require, Roots::Unused),
            (Some(PgSslMode::Require | PgSslMode::VerifyCa), roots) => (PgSslMode::VerifyCa, roots),
            (Some(PgSslMode::VerifyFull), roots) => (PgSslMode::VerifyFull, roots),
            // libpq falls back to a connection without TLS in these modes.
            (mode, _) => (mode.unwrap_or_default(), Roots::Unused),
        };
        if roots != Roots::Unused
            && let Some(list) = default_file("root.crl", environment)
        {
            return Err(PostgresConfigError::RevocationList(list));
        }
        Ok(Self { mode, roots })
    }

    /// Applies the settings to `options`. A certificate file is reread for each connection, so it
    /// can be replaced without a restart.
    pub(super) fn apply(
        &self,
        options: PgConnectOptions,
    ) -> Result<PgConnectOptions, PostgresConfigError> {
        let options = options.ssl_mode(self.mode);
        Ok(match &self.roots {
            Roots::Unused => options,
            Roots::System => options.ssl_root_cert_from_pem(system_roots()),
            Roots::Inline(pem) => options.ssl_root_cert_from_pem(pem.clone().into_bytes()),
            Roots::File(file) => {
                std::fs::read(file)
                    .map_err(|error| PostgresConfigError::UnreadableRoots(file.clone(), error))?;
                options.ssl_root_cert(file)
            }
        })
    }
}

/// Returns the system's root certificates as PEM, except those that sqlx would reject.
fn system_roots() -> Vec<u8> {
    let mut pem = String::new();
    for certificate in rustls_native_certs::load_native_certs().certs {
        let encoded = STANDARD.encode(&certificate);
        if rustls::RootCertStore::empty().add(certificate).is_ok() {
            pem.extend([
                "-----BEGIN CERTIFICATE-----\n",
                &encoded,
                "\n-----END CERTIFICATE-----\n",
            ]);
        }
    }
    pem.into_bytes()
}

/// Returns the path of a file in `~/.postgresql`, if it exists.
fn default_file(name: &str, environment: Environment<'_>) -> Option<PathBuf> {
    let file = Path::new(&environment("HOME")?)
        .join(".postgresql")
        .join(name);
    file.exists().then_some(file)
}

/// Returns the cause and a remedy if a connection failed because of the server's certificate.
pub(crate) fn explain_certificate(error: &sqlx::Error) -> Option<String> {
    // sqlx passes the errors of rustls on as I/O errors.
    let text = error.to_string();
    let (_, cause) = text.split_once("invalid peer certificate: ")?;
    let advice = if cause.contains("UnsupportedCertVersion") {
        "it is an X.509 version 1 certificate. Issue a version 3 certificate with a subjectAltName \
         (`openssl x509 -req` needs -extfile for that)"
    } else if cause.contains("CaUsedAsEndEntity") {
        "it is an authority's certificate. Give the server one with basicConstraints CA:FALSE"
    } else if cause.contains("UnknownIssuer") || cause.contains("BadSignature") {
        "no trusted authority has signed it. Name the right one with sslrootcert=FILE"
    } else if cause.contains("not valid for name") {
        "its subjectAltName must contain the host of the URL"
    } else {
        "replace it"
    };
    Some(format!(
        "PostgreSQL's TLS certificate is refused ({cause}): {advice}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decided(query: &str, variables: &[(&str, &str)]) -> String {
        let environment = |name: &str| {
            let found = variables.iter().find(|variable| variable.0 == name);
            found.map(|variable| variable.1.to_owned())
        };
        let parameters = Parameters::of(&format!("postgres://db/h?{query}"));
        match parameters.and_then(|parameters| Tls::of(&parameters, &environment)) {
            Ok(tls) => format!("{:?} {:?}", tls.mode, tls.roots),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_url_is_as_strict_as_in_libpq_or_is_refused() {
        for (query, expected) in [
            ("", "Prefer Unused"),
            ("connect_timeout=3&channel_binding=prefer", "Prefer Unused"),
            ("sslmode=require", "Require Unused"),
            ("ssl=true", "Require Unused"),
            (
                "sslmode=require&sslrootcert=%2Fca",
                "VerifyCa File(\"/ca\")",
            ),
            ("ssl-mode=verify-full&ssl-ca=ca", "VerifyFull File(\"ca\")"),
            ("sslmode=verify-full", "VerifyFull System"),
            ("sslrootcert=system", "VerifyFull System"),
            (
                "sslrootcert=system&sslmode=require",
                "sslrootcert=system needs",
            ),
            ("sslmode=verify-ca", "sslmode=verify-ca needs"),
            (
                "ssl_mode=require",
                "the URL has the unknown parameter `ssl_mode`",
            ),
            ("sslmode", "a parameter of the URL has no `=`"),
            (
                "password=a#b&sslmode=require",
                "the parameters of the URL contain",
            ),
            ("channel_binding=require", "channel_binding=require is not"),
            ("sslcrl=list", "sslcrl=list is not"),
        ] {
            let decided = decided(query, &[]);
            assert!(decided.starts_with(expected), "{query}: {decided}");
        }
    }

    #[test]
    fn variables_and_default_files_apply_unless_the_url_overrides_them() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".postgresql")).unwrap();
        std::fs::write(home.path().join(".postgresql/root.crt"), "").unwrap();
        for (query, variable, expected) in [
            (
                "",
                ("PGSSLMODE", "requir"),
                "`requir` is not a valid sslmode",
            ),
            ("sslmode=disable", ("PGSSLMODE", "require"), "Disable"),
            ("sslmode=require", ("PGSSLROOTCERT", "ca"), "VerifyCa File"),
            ("", ("PGCHANNELBINDING", "require"), "channel_binding="),
            (
                "sslmode=require",
                ("HOME", home.path().to_str().unwrap()),
                "VerifyCa File",
            ),
        ] {
            let decided = decided(query, &[variable]);
            assert!(decided.starts_with(expected), "{variable:?}: {decided}");
        }
    }
}
