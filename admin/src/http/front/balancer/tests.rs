//! Tests when a gateway leaves its load balancer. No order of events may remove all gateways.

use super::{Stage, is_within_parity};
use crate::storage::placement::tests::drives_of;

/// Explores every order in which three gateways read their peers and publish a result, with any ranks at any time.
#[test]
fn no_interleaving_removes_all_gateways() {
    // Each gateway's stage, and the next one if it is decided but not published.
    let mut states = vec![[(Stage::Unranked, None::<Stage>); 3]];
    let mut explored = 0;
    while let Some(&state) = states.get(explored) {
        explored += 1;
        assert!(
            state.iter().any(|it| it.0 != Stage::LeftBalancer),
            "{state:?}"
        );
        for (own, rank) in (0..3).flat_map(|own| [(own, 0), (own, 1)]) {
            let is_better = |peer: usize| peer != own && state[peer].0.rank() > Some(rank);
            let mut next = state;
            next[own] = match state[own] {
                (_, Some(decided)) => (decided, None),
                (stage, None) => (stage, Some(stage.next(rank, (0..3).any(is_better)))),
            };
            if !states.contains(&next) {
                states.push(next);
            }
        }
    }
    let have_two_left =
        |it: &[(Stage, _); 3]| it[0].0 == Stage::LeftBalancer && it[1].0 == Stage::LeftBalancer;
    assert!(states.iter().any(have_two_left));
}

#[test]
fn only_outages_beyond_the_parity_lower_the_rank() {
    let is_covered = |nodes: &str, offline: &str| {
        let mut drives = Vec::new();
        for node in nodes.split(' ') {
            for mut drive in drives_of(&["default"; 4]) {
                (drive.zone, drive.node) = (node[..1].to_owned(), node.to_owned());
                drives.push(drive);
            }
        }
        let layout = "4+2".parse().unwrap();
        is_within_parity(&drives, |it| offline.contains(it.node.as_str()), layout)
    };
    let nine = "a1 a2 a3 b1 b2 b3 c1 c2 c3";
    assert!(is_covered(nine, "a1 b1") && is_covered(nine, "a1 a2 a3"));
    assert!(!is_covered(nine, "a1 b1 c1"));
    assert!(is_covered("a1 a2 a3", "a1") && !is_covered("a1 a2 a3", "a1 a2"));
}
