//! Tests the checks of whether storage nodes may stop without making objects unreadable.

use holdfast_metadata::repair::BlobWithDebts;
use holdfast_types::{BlobId, BlobLocation, FailureDomain, Generation, Placement, SizeRule};

use super::*;
use crate::storage::placement::tests::drives_of;

/// Builds a survey with one drive for each letter of `nodes`. The letter is the name of the drive's
/// node.
fn survey(nodes: &str) -> (DriveSurvey, Vec<DriveId>) {
    let mut drives = drives_of(&vec!["default"; nodes.len()]);
    for (drive, node) in drives.iter_mut().zip(nodes.chars()) {
        drive.node = node.to_string();
    }
    let ids = drives.iter().map(|it| it.id).collect();
    let survey = DriveSurvey {
        drives: drives.into_iter().map(|it| (it.id, it)).collect(),
        ..DriveSurvey::default()
    };
    (survey, ids)
}

fn set(layout: &str, drives: &[Option<DriveId>]) -> PlacementSet {
    let placement = Placement {
        region: Region::parse("west").unwrap(),
        generation: Generation(0),
        layout: layout.parse().unwrap(),
        drives: drives.to_vec(),
    };
    let blob = BlobLocation {
        blob: BlobId::generate(),
        len: 1,
        placement,
    };
    let owed = Vec::new();
    PlacementSet::of_one(BlobWithDebts { blob, owed })
}

impl DriveSurvey {
    fn switch_off(&mut self, id: DriveId) {
        self.drives.get_mut(&id).unwrap().state = DriveState::NotResponding;
        self.offline.insert(id);
    }

    fn replace(&mut self, id: DriveId) {
        self.drives.get_mut(&id).unwrap().state = DriveState::Missing;
        self.offline.remove(&id);
        self.leaving.insert(id);
    }

    fn lacking(&self, set: &PlacementSet) -> String {
        self.nodes_lacking(set).into_iter().collect()
    }

    fn stops_writes(&self, layout: &str, node: &str) -> bool {
        let rule = SizeRule::new(layout.parse().unwrap());
        let policy = Policy::new("default".to_owned(), rule, FailureDomain::Node);
        self.stopped_writes(&policy, &Region::parse("west").unwrap(), &[node].into())
            .is_some()
    }
}

#[test]
fn a_replaced_drive_counts_until_its_blobs_are_rebuilt_or_lost() {
    let (mut survey, ids) = survey("aabc");
    let blob = set("copies:2", &[Some(ids[0]), Some(ids[2])]);
    assert_eq!(survey.lacking(&blob), "");
    survey.replace(ids[0]);
    assert_eq!(survey.lacking(&blob), "a");
    survey.switch_off(ids[2]);
    assert_eq!(survey.lacking(&blob), "ab");
    survey.replace(ids[2]);
    assert_eq!(survey.lacking(&blob), "");
}

#[test]
fn a_fragment_without_a_drive_counts_for_the_nodes_that_could_take_it() {
    let (mut survey, ids) = survey("abc");
    let blob = set("copies:3", &[None, Some(ids[1]), Some(ids[2])]);
    assert_eq!(survey.lacking(&blob), "a");
    survey.switch_off(ids[0]);
    assert_eq!(survey.lacking(&blob), "");
}

#[test]
fn the_fragments_of_a_dead_node_that_is_drained_count_for_their_new_nodes() {
    let (mut survey, ids) = survey("abcd");
    let blob = set("2+1", &[Some(ids[0]), Some(ids[1]), Some(ids[2])]);
    survey.switch_off(ids[0]);
    assert_eq!(survey.lacking(&blob), "a");
    survey.leaving.insert(ids[0]);
    assert_eq!(survey.lacking(&blob), "d");
}

#[test]
fn a_blob_needs_a_node_unless_the_others_are_sure_or_it_is_unreadable_already() {
    let (healthy, ids) = survey("abc");
    let (blob, stopping) = (set("2+1", &[0, 1, 2].map(|at| Some(ids[at]))), ["a"].into());
    assert!(!healthy.depends_on(&blob, &stopping) && healthy.depends_on(&blob, &["a", "b"].into()));
    let needs_after = |change: &dyn Fn(&mut DriveSurvey)| {
        let mut survey = healthy.clone();
        change(&mut survey);
        survey.depends_on(&blob, &stopping)
    };
    assert!(needs_after(&|it| it.switch_off(ids[1])));
    assert!(needs_after(&|it| it.rolled_back.extend([ids[1]])));
    assert!(needs_after(&|it| it
        .unreached_by_gateway
        .extend([("b".into(), "g".into())])));
    assert!(!needs_after(&|it| ids[1..]
        .iter()
        .for_each(|id| it.replace(*id))));
}

#[test]
fn writes_must_continue_only_if_the_layout_allows_that() {
    let (mut survey, ids) = survey("abc");
    assert!(!survey.stops_writes("copies:3", "a") && !survey.stops_writes("2+1", "a"));
    survey
        .unreached_by_gateway
        .insert("b".to_owned(), "g".to_owned());
    assert!(survey.stops_writes("copies:3", "a") && !survey.stops_writes("2+1", "a"));
    survey.switch_off(ids[1]);
    assert!(survey.stops_writes("copies:3", "a"));
    survey.switch_off(ids[2]);
    assert!(!survey.stops_writes("copies:3", "a"));
}
