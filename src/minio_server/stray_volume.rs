//! Handles a MinIO that was started again by mistake, after `import release` had deleted its data
//! from the folders.
//!
//! MinIO then creates a new, empty *volume* (its on-disk store) there. `holdfast server` must not
//! take that for the volume that it imported.

use anyhow::bail;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_metadata::Metadata;
use holdfast_minio::{SYSTEM_FOLDER, Volume};

const CAUSE: &str = "MinIO was started on these folders again, and has created a new volume";

/// Returns a finding if the volume has no objects, so that there is nothing to take over. Fails if
/// one of its non-empty buckets has the same name as a bucket in this store.
pub(super) async fn check(volume: &Volume, metadata: &Metadata) -> anyhow::Result<Option<Finding>> {
    let (buckets, mut has_objects) = (volume.buckets()?, false);
    let names = || {
        [SYSTEM_FOLDER]
            .into_iter()
            .chain(buckets.iter().map(String::as_str))
    };
    let paths = volume
        .folders()
        .iter()
        .flat_map(|folder| names().map(move |it| folder.join(it)));
    let files = Vec::from_iter(
        paths
            .filter(|it| it.exists())
            .map(|it| it.display().to_string()),
    )
    .join(" ");
    for name in &buckets {
        if !volume.has_keys(name)? {
            continue;
        }
        has_objects = true;
        if metadata.bucket(name).await.is_ok() {
            bail!(
                "{CAUSE} with a second bucket {name}. This store is intact. Stop MinIO, move its new files to \
                 other folders, one for each drive, and start again: {files}. Then fetch what clients wrote to MinIO with \
                 `holdfast admin import start {name} --as NEW_NAME --from FOLDERS`"
            );
        }
    }
    Ok((!has_objects).then(|| {
        Finding::new(
            Severity::Warning,
            Code::MinioVolume,
            CAUSE,
            "Its new files hold no objects, and are ignored. If it runs again, its clients see an empty store.",
            format!("Make sure that MinIO stays stopped, delete its new files, and restart this server: {files}"),
        )
    }))
}
