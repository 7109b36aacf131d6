//! Manages SQLite's *journal*: the log of all metadata commits that `serve` writes to several
//! drives.
//!
//! At startup, a lost or outdated database is restored from the journal before anything is served.
//! From then on every commit is written to the journal. Each drive keeps its copy in a
//! [`FileStore`], a folder of small files.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, bail};
use holdfast_admin::storage::journal_size;
use holdfast_metadata::Metadata;
use holdfast_metadata::recovery::journal::{
    self, JournalConfig, Permission, Recovered, Recovery, recover, setting_of,
};
use holdfast_storage_node::{FileStoreFolder, LocalStore, ReadOnlyFileStore};
use holdfast_types::{ClusterId, FileStore, FragmentStore as _};

use super::data_folder::DataFolder;
use super::first_start::{FixedSettings, SETTING};

/// Brings the database up to date from the journal on the drives below the data folder. Must be
/// called before the database is opened.
pub(crate) async fn restore(
    data: &DataFolder,
    permission: Permission,
) -> anyhow::Result<Recovered> {
    let file_stores = read_only_file_stores(data, FileStoreFolder::Metadata).await?;
    let recovered = recover(Recovery {
        database: data.database(),
        file_stores,
        permission,
    })
    .await?;
    match &recovered {
        Recovered::New | Recovered::Kept => {}
        Recovered::RolledForward { to } => {
            tracing::info!(
                group = to.group,
                "replayed the last metadata transaction from the journal on the drives"
            );
        }
        Recovered::Restored {
            to,
            rows,
            groups,
            set_aside,
        } => tracing::warn!(
            epoch = to.epoch,
            group = to.group,
            rows,
            groups,
            set_aside = set_aside.as_ref().map(|path| path.display().to_string()),
            "rebuilt the metadata database from the journal on the drives"
        ),
    }
    Ok(recovered)
}

/// Starts writing the journal to the drives of `store`. With too few drives the store is read-only.
pub(crate) async fn start(
    metadata: &Metadata,
    store: &Arc<LocalStore>,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    let drives = store.drives();
    if !drives.iter().any(|drive| drive.state.readable()) {
        let errors = drives
            .iter()
            .map(|it| format!("\n  {} is {}: {}", it.path, it.state, it.reason));
        bail!(
            "none of the store's drives can be used:{}",
            String::from_iter(errors)
        );
    }
    let config = JournalConfig {
        cluster,
        size: journal_size::required(metadata).await?,
        file_stores: sqlite_journal_stores(store),
        rebase_bytes: JournalConfig::REBASE_BYTES,
        check_every: JournalConfig::CHECK_EVERY,
    };
    match metadata.start_journal(config).await {
        Ok(()) => Ok(()),
        Err(reason) => bail!("can't keep the metadata's journal on the drives: {reason}"),
    }
}

/// Marks any earlier SQLite journal on the drives as ended, because the metadata is now in
/// PostgreSQL and that journal must never be restored. Runs in the background. An offline drive is
/// updated at the next start.
pub(crate) async fn end(
    metadata: &Metadata,
    store: &Arc<LocalStore>,
    cluster: ClusterId,
) -> anyhow::Result<()> {
    let epoch = metadata.epoch().await?;
    let file_stores = store.file_stores(FileStoreFolder::Metadata);
    tokio::spawn(async move {
        for failure in journal::end(file_stores, cluster, epoch).await {
            tracing::warn!("a drive still has an old journal of the metadata: {failure}");
        }
    });
    Ok(())
}

/// Returns a function that lists the drives' file stores for the SQLite journal. The list is empty
/// if the metadata is in PostgreSQL, so any journal left from before a move is ignored.
pub(crate) fn file_stores_in_use(
    store: &Arc<LocalStore>,
    metadata: &Metadata,
) -> Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync> {
    if metadata.is_embedded() {
        sqlite_journal_stores(store)
    } else {
        Arc::new(Vec::new)
    }
}

fn sqlite_journal_stores(
    store: &Arc<LocalStore>,
) -> Arc<dyn Fn() -> Vec<Arc<dyn FileStore>> + Send + Sync> {
    let store = Arc::clone(store);
    Arc::new(move || store.file_stores(FileStoreFolder::Metadata))
}

/// Returns the file stores of all folders below DATA/drives that are drives of this store.
///
/// A drive of another store is skipped if the database identifies this store's cluster. Otherwise
/// this fails, because it is unknown whose metadata to restore.
pub(crate) async fn read_only_file_stores(
    data: &DataFolder,
    folder: FileStoreFolder,
) -> anyhow::Result<Vec<Arc<dyn FileStore>>> {
    let drives = data.drives();
    let listing = tokio::task::spawn_blocking(move || ReadOnlyFileStore::below(&drives, folder));
    let (mut found, unresponsive) = listing
        .await?
        .with_context(|| format!("can't read {}", data.drives().display()))?;
    if let (true, [first, ..]) = (found.is_empty(), &unresponsive[..])
        && !data.database().exists()
    {
        // The unresponsive drives may hold this store's metadata, so the store must not be treated
        // as new.
        bail!(
            "there is no database, and {} is not responding: it may hold an existing store, so no new \
             one was created. Check that disk",
            first.display()
        );
    }
    let clusters: BTreeSet<ClusterId> = found
        .iter()
        .map(|file_store| file_store.identity().cluster)
        .collect();
    if clusters.len() > 1 {
        let fixed = setting_of(&data.database(), SETTING).await;
        let fixed: Option<FixedSettings> = fixed.and_then(|text| serde_json::from_str(&text).ok());
        let Some(FixedSettings { cluster, .. }) = fixed else {
            bail!(
                "{} has drives of several clusters ({}), and no database says which one \
                 is this store: unmount or unlink the drives of the others",
                data.drives().display(),
                clusters
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(", ")
            );
        };
        found.retain(|file_store| file_store.identity().cluster == cluster);
    }
    found.sort_by_key(|file_store| file_store.identity().drive);
    let file_store = |file_store| Arc::new(file_store) as Arc<dyn FileStore>;
    Ok(found.into_iter().map(file_store).collect())
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::MetadataConfig;
    use holdfast_storage_node::format_drive;
    use holdfast_types::{DriveId, Region, SystemClock};

    use super::*;

    #[tokio::test]
    async fn drives_of_another_store_are_never_used() {
        let folder = tempfile::tempdir().unwrap();
        let data = DataFolder::lock(&folder.path().join("data")).unwrap();
        data.create_database_folder().unwrap();
        assert!(
            read_only_file_stores(&data, FileStoreFolder::Metadata)
                .await
                .unwrap()
                .is_empty()
        );
        let (ours, theirs) = (ClusterId::generate(), ClusterId::generate());
        let ids: Vec<DriveId> = (1..=3).map(|n| DriveId::from_bytes([n; 16])).collect();
        // The other store's drive sorts first.
        for (number, cluster) in [(0, theirs), (1, ours), (2, ours)] {
            format_drive(&data.drive(number + 1), cluster, ids[usize::from(number)]).unwrap();
        }
        let refused = read_only_file_stores(&data, FileStoreFolder::Metadata)
            .await
            .err()
            .unwrap()
            .to_string();
        assert!(refused.contains("several clusters"), "{refused}");
        let config = MetadataConfig::new(format!("sqlite:{}", data.database().display()));
        let region = Region::parse("us-east-1").unwrap();
        let metadata = Metadata::open(&config, region.clone(), Arc::new(SystemClock));
        let metadata = metadata.await.unwrap();
        let fixed = FixedSettings {
            cluster: ours,
            region,
            layout: "2+1".parse().unwrap(),
            drives: 2,
        };
        let text = serde_json::to_string(&fixed).unwrap();
        metadata.init_setting(SETTING, &text).await.unwrap();
        metadata.close().await;
        let found = read_only_file_stores(&data, FileStoreFolder::Metadata)
            .await
            .unwrap();
        let found: Vec<DriveId> = found.iter().map(|file_store| file_store.drive()).collect();
        assert_eq!(found, ids[1..]);
    }
}
