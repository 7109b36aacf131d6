//! What the processes of a cluster know each other by.

use super::page::{Page, Row, gauge, label};

const CERTIFICATES: [Row<u64>; 1] = [gauge(
    "holdfast_peer_certificate_seconds",
    "Time until the peer certificate of this process, or of a storage `node`, expires.",
    |left| *left,
)];

/// `None` where all is one process.
pub(super) fn show(certificates: Option<Vec<(Option<String>, u64)>>, page: &mut Page) {
    let certificates = certificates.unwrap_or_default().into_iter();
    let certificates = certificates.map(|(node, left)| {
        let of = node.map_or_else(String::new, |node| label("node", node));
        (of, left)
    });
    page.show_each(&CERTIFICATES, certificates);
}
