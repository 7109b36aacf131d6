//! The bytes of a confined bucket reach no drive, log or database server of another site.

use std::fs;

use super::bodies::{Body, files_with};
use super::{ASYNC, SYNC, await_copies, retry};
use crate::support::client::Call;
use crate::support::lab::Site::East;
use crate::support::lab::{Lab, wait_until};

const BUCKET: &str = "confined";

/// The bucket's policies name all regions. Its objects are written, requested from other regions,
/// repaired and re-encoded. The metadata is backed up into a bucket that is replicated to all
/// regions.
pub(super) fn canaries_stay_in_their_region(lab: &Lab) {
    let admin = |line: &str| lab.admin(East, &line.split(' ').collect::<Vec<_>>());
    admin(&format!("bucket create {BUCKET} --policy {SYNC}"));
    admin(&format!("bucket confine {BUCKET} --region us-east-1"));
    let canaries = [100, 2 << 20].map(Body::new);
    for body in canaries {
        let put = Call::object("PUT", BUCKET, &body.key()).body(&body.bytes());
        retry(&lab.client(East), &put, 200);
        for site in East.others() {
            retry(&lab.client(site), &put, 403);
            retry(&lab.client(site), &get(body), 403);
        }
    }
    repair(lab, canaries[1]);
    admin("policy create mirrored --copies 3 --region-copy west --region-copy north");
    admin(&format!("bucket set-policy {BUCKET} mirrored"));
    let fragments = files_with(&canaries[1].marker(), &lab.drives(East));
    admin(&format!("bucket reencode {BUCKET}"));
    wait_until("the canary is re-encoded", || {
        let now = files_with(&canaries[1].marker(), &lab.drives(East));
        now.iter().any(|it| !fragments.contains(it))
    });
    admin(&format!("metadata backup --to-bucket {ASYNC}"));
    await_copies(lab);

    for site in East.others() {
        let folders = lab.folders(site);
        // Control: the search does cover the standby's WAL, which has the bucket's name.
        wait_until("the standby has the bucket", || {
            let files = files_with(BUCKET, &folders);
            files
                .iter()
                .any(|it| it.iter().any(|part| part == "pg_wal"))
        });
        for body in canaries {
            assert!(!files_with(&body.marker(), &lab.drives(East)).is_empty());
            let leaks = files_with(&body.marker(), &folders);
            assert!(leaks.is_empty(), "{leaks:?}");
        }
    }
}

/// Deletes the first fragment, and reads the object until it is rebuilt.
fn repair(lab: &Lab, body: Body) {
    let first_fragments = || {
        let mut files = files_with(&body.marker(), &lab.drives(East));
        files.retain(|it| it.extension().is_some_and(|index| index == "0"));
        files
    };
    wait_until("it is written", || !first_fragments().is_empty());
    for file in first_fragments() {
        fs::remove_file(file).unwrap();
    }
    wait_until("it is repaired", || {
        assert!(retry(&lab.client(East), &get(body), 200).body == body.bytes());
        !first_fragments().is_empty()
    });
}

fn get(body: Body) -> Call {
    Call::object("GET", BUCKET, &body.key())
}
