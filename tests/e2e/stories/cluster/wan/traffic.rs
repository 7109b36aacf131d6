//! Measures how many bytes cross the links between regions when nothing fails.
//!
//! On a busy machine a node can be so slow that a read is hedged to another node. That is not the
//! fault-free case, so a measurement above its limit is repeated.

use super::bodies::Body;
use super::{ASYNC, await_copies, retry};
use crate::support::client::Call;
use crate::support::digest::md5_base64;
use crate::support::lab::Site::{East, North, West};
use crate::support::lab::network::Traffic;
use crate::support::lab::{Lab, eventually};

/// Each of two regions gets the data once and no parity. Nothing returns to the writer's region, and changing the tags
/// elsewhere sends nothing again.
pub(super) fn a_copy_crosses_the_link_once(lab: &Lab) {
    const LENGTHS: [u64; 4] = [30_000, 300_000, 1 << 20, 6 << 20];
    let total = LENGTHS.iter().sum::<u64>() as f64;
    let received = || [East, West, North].map(|site| lab.network.bytes_to(site, Traffic::Storage));
    eventually("a copy costs at most 1.05 times its size", || {
        let before = received();
        let bodies = LENGTHS.map(Body::new);
        for body in bodies {
            retry(
                &lab.client(East),
                &Call::object("PUT", ASYNC, &body.key()).body(&body.bytes()),
                200,
            );
        }
        await_copies(lab);
        let tags =
            b"<Tagging><TagSet><Tag><Key>seen</Key><Value>west</Value></Tag></TagSet></Tagging>";
        let tag = Call::object("PUT", ASYNC, &bodies[3].key()).flag("tagging");
        retry(
            &lab.client(West),
            &tag.header("content-md5", &md5_base64(tags)).body(tags),
            200,
        );
        await_copies(lab);
        let after = received();
        let [east, west, north] = [0, 1, 2].map(|at| (after[at] - before[at]) as f64 / total);
        let report = format!("{west:.3} to the west, {north:.3} to the north, {east:.3} back");
        println!("link bytes for each byte copied: {report}");
        assert!(
            west.min(north) >= 1.0,
            "bytes bypass the counters: {report}"
        );
        (west.max(north) + east <= 1.05).then_some(()).ok_or(report)
    });
}

/// A range is read in whole blocks, so it may cost one more at each end.
pub(super) fn a_remote_range_costs_the_range(lab: &Lab) {
    const BLOCK: usize = 128 << 10;
    let bytes = Body::new(8 << 20).bytes();
    lab.client(East).create_bucket("uncopied");
    retry(
        &lab.client(West),
        &Call::object("PUT", "uncopied", "local").body(&bytes[..300_000]),
        200,
    );
    for (first, len) in [(5_000_000, 1000), (3_000_000, 1 << 20)] {
        let get = Call::object("GET", "uncopied", "film")
            .header("range", &format!("bytes={first}-{}", first + len - 1));
        eventually("a remote range costs about its length", || {
            // A new blob, because an earlier attempt has left its blocks in the spool.
            let put = Call::object("PUT", "uncopied", "film").body(&bytes);
            retry(&lab.client(East), &put, 200);
            read_locally(lab);
            let before = lab.network.bytes_to(West, Traffic::Storage);
            assert!(retry(&lab.client(West), &get, 206).body == bytes[first..first + len]);
            let cost = (lab.network.bytes_to(West, Traffic::Storage) - before) as usize;
            println!("link bytes for a range of {len}: {cost}");
            (len..=len + 2 * BLOCK)
                .contains(&cost)
                .then_some(())
                .ok_or_else(|| format!("{cost} bytes for {len}"))
        });
    }
}

/// Trains the gateway on fast local reads, which must not make it hedge remote reads. It remembers
/// 64 fragment reads, and each of these requests makes four.
fn read_locally(lab: &Lab) {
    for _ in 0..16 {
        retry(
            &lab.client(West),
            &Call::object("GET", "uncopied", "local"),
            200,
        );
    }
}
