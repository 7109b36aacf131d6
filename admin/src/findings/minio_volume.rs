//! Findings about imports from a *volume*: the data folders of a stopped MinIO. They report that
//! MinIO has run there again, that MinIO's files are missing, or that the drives lack space for a
//! copy in addition to those files.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *release* deletes MinIO's files once their objects are copied.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Severity::{Critical, Info, Warning};
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::links::imports::ImportView;
use holdfast_admin_api::units::{bytes, count};
use holdfast_links::{OWN_VOLUME_LINK, ReleaseOutlook, is_volume, users_activity};
use holdfast_metadata::imports::Import;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_minio::{Activity, Volume, folders_of};

use super::facts::Facts;

/// An import from a MinIO volume.
#[derive(Clone)]
pub(super) struct VolumeImport {
    import: Import,
    /// The volume's current address. It comes from the import's *link*, the stored record of its
    /// source, which is updated when the volume moves.
    address: String,
    /// A fingerprint of MinIO's activity on the volume, taken when the last copy was requested.
    /// Later activity shows that MinIO has run since.
    activity: String,
    /// The same fingerprint, taken when MinIO's users were last compared with this store's. It is
    /// set only if `holdfast server` itself runs in this volume's folders.
    users_activity: Option<String>,
}

pub(super) async fn volume_imports(
    metadata: &Metadata,
    imports: &[Import],
) -> Result<Vec<VolumeImport>, MetadataError> {
    if imports.iter().all(|it| it.job.source.volume.is_none()) {
        return Ok(Vec::new());
    }
    let (links, users) = tokio::try_join!(metadata.links(None), users_activity(metadata))?;
    let to_volume_import = |import: &Import| {
        let link = links
            .iter()
            .find(|it| Some(&it.name) == import.link.as_ref())?;
        Some(VolumeImport {
            address: Some(link.settings.url.clone()).filter(|it| is_volume(it))?,
            activity: import.job.source.volume.as_ref()?.activity.clone(),
            users_activity: users.clone().filter(|_| link.name == OWN_VOLUME_LINK),
            import: import.clone(),
        })
    };
    Ok(imports.iter().filter_map(to_volume_import).collect())
}

/// Returns the addresses of the volumes that MinIO has changed since this store last copied from
/// them.
pub(super) async fn changed_volumes(imports: &[VolumeImport]) -> BTreeSet<String> {
    let mut recorded_fingerprints = BTreeSet::new();
    for it in imports {
        for fingerprint in it.users_activity.iter().chain([&it.activity]) {
            recorded_fingerprints.insert((it.address.clone(), fingerprint.clone()));
        }
    }
    if recorded_fingerprints.is_empty() {
        return BTreeSet::new();
    }
    let has_changed = |(address, fingerprint): &(String, String)| {
        folders_of(address).is_ok_and(|it| Activity::of(&it).is_after(fingerprint))
    };
    let changed = tokio::task::spawn_blocking(move || {
        recorded_fingerprints
            .into_iter()
            .filter(has_changed)
            .map(|it| it.0)
            .collect()
    });
    changed.await.unwrap_or_default()
}

/// Returns the buckets on whose volume MinIO has run again during their import.
pub(super) fn minio_rerun_buckets(imports: &[Import]) -> BTreeSet<String> {
    let has_returned = |it: &&Import| {
        let facts = it.job.source.volume.as_ref();
        facts.is_some_and(|it| it.returned_ms.is_some())
    };
    let minio_rerun_buckets = imports.iter().filter(has_returned);
    minio_rerun_buckets.map(|it| it.name.clone()).collect()
}

/// Returns the imported buckets that are missing from their volume, each with whether it can be
/// served without the volume.
pub(super) async fn lost_sources(imports: Vec<VolumeImport>) -> Vec<(String, bool)> {
    if imports.is_empty() {
        return Vec::new();
    }
    let check = move || {
        let (mut volumes, mut lost) = (BTreeMap::new(), Vec::new());
        for VolumeImport {
            import,
            address,
            activity,
            ..
        } in imports
        {
            let folders = folders_of(&address).unwrap_or_default();
            let buckets = || Volume::open(&folders, None)?.buckets();
            let names = volumes
                .entry(address)
                .or_insert_with(|| buckets().unwrap_or_default());
            if names.iter().all(|it| it != import.source_bucket()) {
                let is_served =
                    import.job.source.is_switched && !Activity::of(&folders).is_after(&activity);
                lost.push((import.name, is_served));
            }
        }
        lost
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
            "Its listings fail, and so do reads of MinIO's objects.",
        ),
    };
    Finding::new(
        severity,
        Code::MinioVolume,
        format!("MinIO's files of bucket {bucket} are missing or can't be read"),
        risk,
        format!(
            "Put them back, with .minio.sys. If they were deleted on purpose, keep only what was copied with \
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
    let mut findings = Vec::from_iter(links.changed_volumes.iter().map(|folders| {
        Finding::new(
            Warning,
            Code::MinioVolume,
            format!("MinIO runs on {folders}, or has run there since it was copied"),
            "MinIO's clients don't see the writes here, and its new buckets, users and settings are missing here.",
            "Stop MinIO, and point its clients at this store. Then run `holdfast admin import sync --all --delete`. If this \
             server runs on these folders, restart it too: only a start follows MinIO's users and new buckets.",
        )
    }));
    findings.extend(links.lost_sources.iter().map(lost_source));
    let with_conflicts = links.import_differences.iter().filter(|it| it.1 > 0);
    findings.extend(
        with_conflicts
            .filter(|it| links.minio_rerun_buckets.contains(&it.0))
            .map(conflicts),
    );
    let lacking_space = imports.iter().filter(|it| it.missing_space_bytes > 0);
    let largest = lacking_space.max_by_key(|it| it.missing_space_bytes);
    findings.extend(largest.map(|it| no_space_finding(it, &links.release)));
    if findings.is_empty()
        && let Some(next_step) = facts.advice_on_minio_files()
    {
        findings.push(Finding::new(
            Info,
            Code::MinioVolume,
            format!("MinIO's files of {} are still there", count(imports.len() as u64, "bucket")),
            "They take space, and MinIO would not see new writes. Lifecycle rules and snapshots of these buckets wait.",
            next_step,
        ));
    }
    findings
}

impl Facts {
    /// Returns advice on whether and how to delete MinIO's files, or `None` if no import reads such
    /// files.
    pub(crate) fn advice_on_minio_files(&self) -> Option<String> {
        let links = &self.background.as_ref()?.links;
        let imports = links.imports.iter().filter(|it| it.source_is_volume);
        let next_step = match imports.map(|it| it.problems).max()? {
            0 => {
                "When you are sure that you won't return to MinIO, run `holdfast admin import release --all`."
            }
            _ => "Keep them: they may have the only copy of the keys that are missing or differ.",
        };
        Some(keep_files_advice(&links.release).unwrap_or_else(|| next_step.to_owned()))
    }
}

/// Returns the advice to keep MinIO's files if drives are offline. The copies are then not fully
/// redundant, and a release would fail.
fn keep_files_advice(release: &ReleaseOutlook) -> Option<String> {
    let offline = release.offline_drives.as_ref()?;
    Some(format!(
        "Keep MinIO's files: {offline}, so they may be the only redundancy."
    ))
}

fn conflicts((bucket, open): &(String, u64)) -> Finding {
    Finding::new(
        Warning,
        Code::MinioVolume,
        format!(
            "MinIO has run again, and bucket {bucket} has {} with it",
            count(*open, "open conflict")
        ),
        "Clients get this store's state of these keys, which may be that of an abandoned trial. Both sides keep their bytes, \
         and the release waits.",
        format!(
            "`holdfast admin import conflicts {bucket}` lists them. `holdfast admin import resolve {bucket} --all --keep SIDE` keeps \
             this store's state with `here` and MinIO's with `there`, and gives up the other."
        ),
    )
}

fn no_space_finding(import: &ImportView, release: &ReleaseOutlook) -> Finding {
    let for_release = match release.space.map(|it| it.missing_bytes) {
        None => String::new(),
        Some(0) => ", but the space suffices for the release".to_owned(),
        Some(missing) => format!(", and the release needs {} more", bytes(missing)),
    };
    Finding::new(
        Warning,
        Code::MinioVolume,
        format!("bucket {} does not fit beside MinIO's files{for_release}", import.bucket),
        "It is served from MinIO's files, which are neither scrubbed nor repaired.",
        keep_files_advice(release).unwrap_or_else(|| format!(
            "The release moves it one verified key at a time: `holdfast admin import release --all` shows the forecast, and changes \
             nothing. To keep MinIO's files beside a copy instead, add {} and run `holdfast admin import sync --all --delete`.",
            bytes(import.missing_space_bytes)
        )),
    )
}
