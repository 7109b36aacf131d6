//! Every implemented operation is a step of the reference model, or is excluded with a reason.

use std::collections::BTreeSet;

use holdfast_s3::route::{Entry, Level, OPERATIONS, SUBRESOURCES, Verb};

use crate::support::client::Call;

/// The operations that the model must send: name, method, path, and the parameters or header that select it.
const STEPS: &str = include_str!("../../model/operations.txt");

/// Implemented operations that the model does not send, each with the reason.
const LEFT_OUT: &[(&str, &str)] = &[
    (
        "RestoreObject",
        "it changes nothing: see `tests/clients/test_storage_classes.py`",
    ),
    ("GetUsage", LAGS),
    ("GetFolderUsage", LAGS),
    ("ListHistory", NEEDS_A_WINDOW),
    ("SetHistoryWindow", NEEDS_A_WINDOW),
    ("PreviewRestore", NEEDS_A_WINDOW),
    ("StartRestore", NEEDS_A_WINDOW),
    ("GetRestore", NEEDS_A_WINDOW),
    ("CancelRestore", NEEDS_A_WINDOW),
];

const NEEDS_A_WINDOW: &str =
    "the states in a window depend on when a worker ran: see `tests/console/test_deleted_files.py`";
const LAGS: &str = "it lags behind the requests: see `tests/operations/test_usage.py`";

/// Returns the AWS name of a request's operation.
pub(crate) fn name_of(call: &Call) -> &'static str {
    let verb = match call.method.as_str() {
        "GET" => Verb::Get,
        "HEAD" => Verb::Head,
        "PUT" => Verb::Put,
        "POST" => Verb::Post,
        "DELETE" => Verb::Delete,
        other => panic!("S3 has no {other}"),
    };
    let level = match call.path.trim_start_matches('/').split_once('/') {
        _ if call.path == "/" => Level::Service,
        Some((_, key)) if !key.is_empty() => Level::Object,
        _ => Level::Bucket,
    };
    let words = call.query.iter().map(|(name, _)| name.as_str());
    let words: BTreeSet<&str> = words.filter(|word| SUBRESOURCES.contains(word)).collect();
    let copies = call
        .headers
        .iter()
        .any(|(name, _)| name == "x-amz-copy-source");
    let is_meant = |entry: &&Entry| {
        let known: BTreeSet<&str> = entry.words.iter().copied().collect();
        (entry.verb, entry.level, entry.copies) == (verb, level, copies)
            && known.is_subset(&words)
            && words
                .difference(&known)
                .all(|word| entry.optional.contains(word))
    };
    let entry = OPERATIONS.iter().find(is_meant);
    entry.map_or_else(
        || panic!("no operation: {}", call.shown()),
        |entry| entry.name,
    )
}

/// The name in a line of [`STEPS`]. The router must give the line's request the same name.
fn checked_name(line: &str) -> &str {
    let words: Vec<&str> = line.split(' ').collect();
    let call = words[3..]
        .iter()
        .fold(Call::new(words[1], words[2]), |call, word| {
            call.flag(word).header(word, "")
        });
    assert_eq!(name_of(&call), words[0]);
    words[0]
}

#[test]
fn every_operation_that_works_is_a_step_or_is_left_out_with_its_reason() {
    let works: BTreeSet<&str> = OPERATIONS
        .iter()
        .filter(|entry| entry.built.is_some())
        .map(|entry| entry.name)
        .collect();
    let mut known: BTreeSet<&str> = STEPS.lines().map(checked_name).collect();
    assert_eq!(known.len(), STEPS.lines().count(), "each is named once");
    for (name, reason) in LEFT_OUT {
        assert!(known.insert(name), "{name} is a step");
        assert!(!reason.is_empty(), "{name} has a reason");
    }
    let unknown: Vec<&&str> = works.difference(&known).collect();
    assert!(
        unknown.is_empty(),
        "the model knows nothing of {unknown:?}: make each a step, or name it in LEFT_OUT"
    );
    let gone: Vec<&&str> = known.difference(&works).collect();
    assert!(gone.is_empty(), "{gone:?} don't work");
}
