//! Findings about imports from the folders of a stopped MinIO.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Severity::{Critical, Info, Warning};
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::{bytes, count};
use holdfast_links::is_volume;
use holdfast_metadata::imports::Import;
use holdfast_minio::{Activity, Volume, folders_of};

use super::facts::Facts;

/// The addresses of the volumes on which MinIO has run since the last copy was ordered.
pub(super) async fn used_volumes(imports: &[Import]) -> BTreeSet<String> {
    let sources = imports.iter().map(|it| &it.job.source);
    let known: BTreeSet<_> = sources
        .filter_map(|it| Some((it.url.clone()?, it.volume.as_ref()?.activity.clone())))
        .collect();
    if known.is_empty() {
        return BTreeSet::new();
    }
    let is_used = |(address, stamp): &(String, String)| {
        folders_of(address).is_ok_and(|it| Activity::of(&it).is_after(stamp))
    };
    let used = tokio::task::spawn_blocking(move || {
        known.into_iter().filter(is_used).map(|it| it.0).collect()
    });
    used.await.unwrap_or_default()
}

/// The imported buckets that their volume lacks, each with whether its copy is complete.
pub(super) async fn lost_sources(imports: &[Import]) -> Vec<(String, bool)> {
    let imports = Vec::from_iter(
        imports
            .iter()
            .filter(|it| it.job.source.volume.is_some())
            .cloned(),
    );
    if imports.is_empty() {
        return Vec::new();
    }
    let check = move || {
        let mut volumes = BTreeMap::new();
        let is_lost = |import: &&Import| {
            let address = import.job.source.url.clone().filter(|it| is_volume(it));
            let buckets = |address: &String| Volume::open(&folders_of(address)?, None)?.buckets();
            let found = address.map(|it| {
                volumes
                    .entry(it)
                    .or_insert_with_key(|it| buckets(it).unwrap_or_default())
            });
            found.is_some_and(|names| names.iter().all(|it| it != import.source_bucket()))
        };
        imports
            .iter()
            .filter(is_lost)
            .map(|it| (it.name.clone(), it.job.source.is_switched))
            .collect()
    };
    tokio::task::spawn_blocking(check).await.unwrap_or_default()
}

fn lost_source((bucket, is_copied): &(String, bool)) -> Finding {
    let (severity, risk) = match is_copied {
        true => (
            Warning,
            "It was copied, and is served. Its lifecycle rules wait, and no bucket can be released.",
        ),
        false => (
            Critical,
            "Its listings fail, and so do reads of objects that only MinIO's files have.",
        ),
    };
    Finding::new(
        severity,
        Code::MinioVolume,
        format!("MinIO's files of bucket {bucket} are missing or can't be read"),
        risk,
        format!(
            "Put them back, with .minio.sys. If you deleted them on purpose, keep only what was copied with \
             `holdfast admin import stop {bucket} --yes`."
        ),
    )
}

pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(links) = facts.background.as_ref().map(|it| &it.links) else {
        return Vec::new();
    };
    let imports: Vec<_> = links
        .imports
        .iter()
        .filter(|it| it.source_is_volume)
        .collect();
    let mut findings = Vec::from_iter(links.used_volumes.iter().map(|folders| {
        Finding::new(
            Warning,
            Code::MinioVolume,
            format!("MinIO runs on {folders}, or has run there since it was copied"),
            "MinIO's clients don't see the writes here, and its new buckets, users and settings are missing here.",
            "Stop MinIO, and point its clients at this store. Then run `holdfast admin import sync --all --delete`.",
        )
    }));
    findings.extend(links.lost_sources.iter().map(lost_source));
    if let Some(largest) = imports
        .iter()
        .filter(|it| it.missing_space_bytes > 0)
        .max_by_key(|it| it.missing_space_bytes)
    {
        findings.push(Finding::new(
            Warning,
            Code::MinioVolume,
            format!(
                "bucket {} does not fit beside MinIO's files: its copy needs {} more",
                largest.bucket,
                bytes(largest.missing_space_bytes)
            ),
            "It is served from MinIO's files, which are neither scrubbed nor repaired.",
            "Add space and run `holdfast admin import sync --all --delete`. Or move it one verified key at a time: \
             `holdfast admin import release --all` explains that, and changes nothing.",
        ));
    }
    if findings.is_empty() && !imports.is_empty() {
        findings.push(Finding::new(
            Info,
            Code::MinioVolume,
            format!("MinIO's files of {} are still there", count(imports.len() as u64, "bucket")),
            "They take space, and MinIO would not see new writes. Lifecycle rules and snapshots of these buckets wait.",
            "When you are sure that you won't return to MinIO, run `holdfast admin import release --all`.",
        ));
    }
    findings
}
