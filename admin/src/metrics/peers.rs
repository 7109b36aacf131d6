//! Metrics on the peer certificates with which the processes of a cluster authenticate each other.

use super::page::{Page, Row, gauge, label};

const CERTIFICATES: [Row<u64>; 1] = [gauge(
    "holdfast_peer_certificate_seconds",
    "Time until the peer certificate of this process, or of a storage `node`, expires.",
    |left| *left,
)];

/// Exports the remaining validity of the certificates. `certificates` is `None` for a
/// single-process store.
pub(super) fn export(certificates: Option<Vec<(Option<String>, u64)>>, page: &mut Page) {
    let certificates = certificates.unwrap_or_default().into_iter();
    let certificates = certificates.map(|(node, left)| {
        let labels = node.map_or_else(String::new, |node| label("node", node));
        (labels, left)
    });
    page.export_each(&CERTIFICATES, certificates);
}
