//! The `MINIO_` variables. Each is either used or named in a warning.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, bail};
use holdfast_admin::KeyPair;

pub(crate) const ROOT_KEY: [&str; 2] = ["MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"];
const OLDER_ROOT_KEY: [&str; 2] = ["MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"];
pub(super) const REGION: [&str; 3] = ["MINIO_SITE_REGION", "MINIO_REGION", "MINIO_REGION_NAME"];
pub(super) const BUCKETS: &str = "MINIO_DEFAULT_BUCKETS";
pub(super) const DOMAIN: &str = "MINIO_DOMAIN";
pub(super) const VOLUMES: &str = "MINIO_VOLUMES";

/// An empty variable counts as unset.
pub(super) fn get(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}

pub(super) fn list(name: &str) -> Vec<String> {
    let text = get(name).unwrap_or_default().replace([',', ';'], " ");
    text.split_whitespace().map(str::to_owned).collect()
}

/// The root key in the variables that `get` reads, if they have one.
pub(crate) fn root_key(get: impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<KeyPair>> {
    for [user, password] in [ROOT_KEY, OLDER_ROOT_KEY] {
        match (secret(user, &get)?, secret(password, &get)?) {
            (None, None) => {}
            (Some(access_key), Some(secret_key)) => {
                let pair = KeyPair::migrated(access_key, secret_key);
                return pair
                    .map(Some)
                    .with_context(|| format!("the root key in {user} and {password}"));
            }
            _ => bail!("set both {user} and {password}: there are no default credentials"),
        }
    }
    Ok(None)
}

/// The content of the file in `NAME_FILE`, or else the value of `NAME`. A relative path is a Docker secret.
fn secret(name: &str, get: &impl Fn(&str) -> Option<String>) -> anyhow::Result<Option<String>> {
    let value = get(name);
    let Some(file) = get(&format!("{name}_FILE")) else {
        return Ok(value);
    };
    let file = Path::new("/run/secrets").join(file);
    match std::fs::read_to_string(&file) {
        Ok(text) => Ok(Some(text.trim_start_matches('\u{feff}').trim().to_owned())),
        Err(error) if error.kind() == ErrorKind::NotFound && value.is_some() => Ok(value),
        Err(error) => bail!(
            "can't read {}, which {name}_FILE names: {error}",
            file.display()
        ),
    }
}

/// For `serve`, which uses none of them.
pub(crate) fn warn_of_all() {
    warn(|_| false, "only `holdfast server` reads MinIO's variables");
}

pub(super) fn warn_of_unused() {
    let is_used = |name: &str| {
        let key = name.strip_suffix("_FILE").unwrap_or(name);
        ROOT_KEY.contains(&key)
            || OLDER_ROOT_KEY.contains(&key)
            || REGION.contains(&name)
            || [
                BUCKETS,
                DOMAIN,
                VOLUMES,
                "MINIO_ADDRESS",
                "MINIO_CONSOLE_ADDRESS",
            ]
            .contains(&name)
    };
    warn(is_used, "see configuration.md for Holdfast's own settings");
}

fn warn(is_used: fn(&str) -> bool, advice: &str) {
    // Kubernetes sets variables such as MINIO_PORT_9000_TCP for a service named minio.
    let is_in_pod = get("KUBERNETES_SERVICE_HOST").is_some();
    let is_of_service =
        |name: &str| is_in_pod && (name.contains("_SERVICE_") || name.contains("_PORT"));
    let mut names: Vec<_> = std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .collect();
    names.retain(|it| {
        it.starts_with("MINIO_") && get(it).is_some() && !is_used(it) && !is_of_service(it)
    });
    names.sort();
    if !names.is_empty() {
        tracing::warn!("ignoring {}: {advice}", names.join(", "));
    }
}
