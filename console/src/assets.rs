//! The console's static files, which are compiled into the binary.

use std::sync::LazyLock;

use axum::body::Body;
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use http::{Method, Request, Response, StatusCode};
use sha2::{Digest, Sha256};

use crate::error::{ConsoleError, Reply};

/// Content security policy: no inline scripts or styles, no resources from other hosts, and no
/// framing.
const ASSETS_CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; media-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

macro_rules! files {
    ($($name:literal,)+) => {
        &[$(($name, include_str!(concat!("../web/", $name))),)+]
    };
}

const FILES: &[(&str, &str)] = files![
    "access/clients.js",
    "access/directory.js",
    "access/explain.js",
    "access/grants.js",
    "access/keys.js",
    "access/personal_keys.js",
    "access/policy_editor.js",
    "access/providers.js",
    "access/roles.js",
    "access/users.js",
    "history/diff.js",
    "history/files.js",
    "history/forks.js",
    "history/page.js",
    "history/past.js",
    "history/points.js",
    "history/restore.js",
    "history/settings.js",
    "history/snapshots.js",
    "icon.svg",
    "index.html",
    "lib/api.js",
    "lib/chart.js",
    "lib/commands.js",
    "lib/dialog.js",
    "lib/dom.js",
    "lib/format.js",
    "lib/router.js",
    "lib/ui.js",
    "lib/xml.js",
    "main.js",
    "objects/actions.js",
    "objects/browse.js",
    "objects/buckets.js",
    "objects/owner.js",
    "objects/crc32.js",
    "objects/entries.js",
    "objects/files.js",
    "objects/listing.js",
    "objects/object.js",
    "objects/preview.js",
    "objects/selection.js",
    "objects/shares.js",
    "objects/transfer.js",
    "objects/tray.js",
    "objects/uploads.js",
    "operations/drives.js",
    "operations/imports.js",
    "operations/links.js",
    "operations/loss.js",
    "operations/overview.js",
    "operations/replication.js",
    "operations/safe_points.js",
    "operations/services.js",
    "operations/topology.js",
    "operations/work.js",
    "settings/access.js",
    "settings/kinds.js",
    "settings/page.js",
    "settings/rules.js",
    "settings/setting.js",
    "sign_in.js",
    "storage/editor.js",
    "storage/layouts.js",
    "storage/page.js",
    "storage/preview.js",
    "style.css",
    "usage/folders.js",
    "usage/page.js",
    "usage/space.js",
];

/// One ETag for all files, so that a browser reloads all of them after an upgrade.
static ASSETS_ETAG: LazyLock<String> = LazyLock::new(|| {
    let hash = FILES
        .iter()
        .fold(Sha256::new(), |hash, file| hash.chain_update(file.1));
    format!("\"{}\"", hex::encode(&hash.finalize()[..8]))
});

pub(crate) fn serve(path: &str, request: &Request<Body>) -> Reply {
    let path = if path.is_empty() { "index.html" } else { path };
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    let file = FILES.iter().find(|file| is_read && file.0 == path);
    let (_, content) =
        file.ok_or_else(|| ConsoleError::not_found("The console has no such file."))?;
    let content_type = match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let cached_tag = request.headers().get(IF_NONE_MATCH);
    let (status, body) =
        match cached_tag.is_some_and(|it| it.as_bytes().ends_with(ASSETS_ETAG.as_bytes())) {
            true => (StatusCode::NOT_MODIFIED, Body::empty()),
            false => (StatusCode::OK, Body::from(*content)),
        };
    let response = Response::builder()
        .status(status)
        .header(CONTENT_TYPE, content_type)
        .header(CONTENT_SECURITY_POLICY, ASSETS_CSP)
        .header(CACHE_CONTROL, "no-cache")
        .header(ETAG, &*ASSETS_ETAG);
    response.body(body).map_err(ConsoleError::internal)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_script_uses_an_html_injection_sink() {
        for (name, content) in FILES {
            for sink in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "text/html",
            ] {
                assert!(!content.contains(sink), "{name} uses {sink}");
            }
        }
    }
}
