//! Reads a metadata backup that was stored in a bucket directly from the drives, without any
//! metadata.
//!
//! The backup's *manifest*, a small file on every drive, lists the blobs that hold its bytes. The
//! location and layout of their fragments are found by searching the drives. Nothing on the drives
//! is changed.

pub(super) mod command;
mod nodes;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io::{Seek as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use futures::{Stream, StreamExt as _};
use holdfast_admin::settings::master_keys::StoredKeys;
use holdfast_admin_cli::text::progress::{Position, Progress};
use holdfast_erasure::Blobs;
use holdfast_metadata::recovery::backup::{Manifest, ManifestPiece, Manifests};
use holdfast_metadata::recovery::row_journal::Survey;
use holdfast_runtime::durable::NewFile;
use holdfast_sealing::{DataKey, Keyring, Open, sealed_len};
use holdfast_storage_node::{AsyncFileStore, FileStoreFolder};
use holdfast_types::{
    BlobId, BlobLocation, DriveId, FragmentId, FragmentIndex, FragmentStore, Generation,
    JournalStore, Placement, Region,
};

use self::nodes::Nodes;
use super::master_keys::stored_keys;
use crate::minio_server::variables::{Variables, master_key_of};
use crate::roles::gateway::blobs_without_reporting;
use crate::start::{DataFolder, inspect, read_only_file_stores};

/// The drives of a store whose metadata is lost.
pub(super) enum Drives {
    /// Drives below a data folder, which stays locked while this value exists.
    Local(DataFolder),
    /// Drives on storage nodes.
    OnNodes(Nodes),
}

impl Drives {
    /// Locks a data folder. Fails if it has no drive, because an empty result would suggest that no backup exists.
    async fn in_data_folder(root: &Path) -> anyhow::Result<Self> {
        let drives = root.join("drives");
        let unreadable = || format!("can't read {}", drives.display());
        if drives.try_exists().with_context(unreadable)? {
            let data = DataFolder::lock(root)?;
            let file_stores = read_only_file_stores(&data, FileStoreFolder::Backups).await?;
            if !file_stores.is_empty() {
                return Ok(Self::Local(data));
            }
        }
        bail!(
            "no drive was searched: no storage node was named, and {} has no readable drive.\n\
             In a cluster, add `--config /etc/holdfast/holdfast.toml --cluster-file /etc/holdfast/cluster.toml` and \
             use sudo. Without a cluster file, give `--node NAME=HOST:PORT` for each storage node.\n\
             For a single server, name its data folder with --data. If that folder is new, run `holdfast serve` with \
             the store's drives once, which links them there",
            drives.display()
        )
    }

    /// Reads the backup manifests from the drives.
    pub(super) async fn manifests(&self) -> anyhow::Result<Manifests> {
        let file_stores = match self {
            Self::Local(data) => read_only_file_stores(data, FileStoreFolder::Backups).await?,
            Self::OnNodes(nodes) => nodes.store.manifest_stores(),
        };
        Ok(tokio::task::spawn_blocking(move || Manifests::read(&file_stores)).await?)
    }

    /// Returns the drives' files of the PostgreSQL journal (the continuous backup of the metadata),
    /// and a listing of those files.
    async fn journal(&self) -> anyhow::Result<(Arc<dyn JournalStore>, Survey)> {
        let (drives, files): (_, Arc<dyn JournalStore>) = match self {
            Self::Local(data) => {
                let file_stores = read_only_file_stores(data, FileStoreFolder::Journal).await?;
                (
                    file_stores.iter().map(|it| it.drive()).collect(),
                    Arc::new(AsyncFileStore::Listed(file_stores)),
                )
            }
            Self::OnNodes(Nodes { store, .. }) => (
                store.drives().iter().map(|it| it.id).collect(),
                store.journal(),
            ),
        };
        let survey = Survey::take(&*files, drives).await;
        Ok((files, survey))
    }

    async fn fragments(&self) -> anyhow::Result<Arc<dyn FragmentStore>> {
        Ok(match self {
            Self::Local(data) => Arc::new(inspect::open_drives(data).await?),
            Self::OnNodes(nodes) => Arc::new(nodes.store.clone()),
        })
    }

    fn master_keys(&self) -> anyhow::Result<StoredKeys> {
        match self {
            Self::Local(data) => stored_keys(data.root(), &[]),
            Self::OnNodes(nodes) => Ok(StoredKeys::read(&nodes.master_keys, None)?),
        }
    }
}

/// Reads a backup into a new file, which gets its final name once it is complete and durable.
pub(super) async fn backup_from_drives(
    drives: &Drives,
    manifest: &Manifest,
    to: &Path,
    as_json: bool,
) -> anyhow::Result<()> {
    let mut output = create_output(to)?;
    let is_encrypted = manifest.pieces.iter().any(|piece| piece.seal.is_some());
    let keys = match is_encrypted {
        true => {
            let minio_key = Variables::from_process().with_env_file()?.kms_key()?;
            Some(
                drives
                    .master_keys()?
                    .into_keyring(minio_key.as_ref().map(master_key_of))?,
            )
        }
        false => None,
    };
    let store = drives.fragments().await?;
    let source = BlobReader {
        blobs: blobs_without_reporting(Arc::clone(&store)),
        store,
        keys,
    };
    let (written, total) = (output.file.try_clone()?, manifest.bytes);
    let _progress = Progress::poll(as_json, move || {
        let done = written.metadata().map_or(0, |file| file.len());
        Position::bytes("reading the backup", done, total)
    });
    for (number, piece) in manifest.pieces.iter().enumerate() {
        source
            .read(piece, &mut output.file)
            .await
            .with_context(|| format!("piece {} of {}", number + 1, manifest.pieces.len()))?;
    }
    output
        .finish()
        .with_context(|| format!("can't create {}", to.display()))
}

/// Creates `TO.partial`, which is renamed to `to` when it is finished. The file is locked, so that
/// another run can tell it from the leftover of a killed run. If the file system has no locks, the
/// recovery continues without them.
pub(super) fn create_output(to: &Path) -> anyhow::Result<NewFile> {
    let partial = to.with_added_extension("partial");
    // This lock serializes runs that start at the same moment.
    let _folder = File::open(to.with_file_name(".")).inspect(|it| drop(it.lock()));
    if let Ok(Err(TryLockError::WouldBlock)) = File::open(&partial).map(|it| it.try_lock_shared()) {
        bail!(
            "another process is writing {}: wait for it, or name another file",
            to.display()
        );
    }
    if to.exists() {
        bail!("{} already exists", to.display());
    }
    NewFile::create(to, partial.clone(), 0o600)
        .inspect(|new| drop(new.file.lock()))
        .with_context(|| format!("can't write {}", partial.display()))
}

/// Reads blobs from the drives without metadata.
struct BlobReader {
    store: Arc<dyn FragmentStore>,
    blobs: Blobs,
    keys: Option<Keyring>,
}

impl BlobReader {
    /// Appends the content of one piece (one blob) of the backup to `file`. If the drives hold the
    /// blob in several encodings (*generations*), any readable one is used.
    async fn read(&self, piece: &ManifestPiece, file: &mut File) -> anyhow::Result<()> {
        let key = self.key(piece)?;
        let begin = file.stream_position()?;
        let blob_len = match key {
            None => piece.len,
            Some(_) => sealed_len(piece.len),
        };
        let mut reason = format!(
            "the available drives have too few fragments of blob {}",
            piece.blob
        );
        for location in self.locate(piece.blob).await {
            if location.len != blob_len {
                continue;
            }
            let copied = match &key {
                None => copy(self.blobs.get(location, 0..piece.len), file).await,
                Some(key) => {
                    let range = 0..piece.len;
                    let open = Open::range(key, piece.len, &range, |sealed| {
                        self.blobs.get(location, sealed)
                    });
                    match open {
                        Some(open) => copy(open, file).await,
                        None => Ok(()),
                    }
                }
            };
            let len = file.stream_position()? - begin;
            match copied {
                Ok(()) if len == piece.len => return Ok(()),
                Ok(()) => reason = format!("blob {} returned {len} bytes", piece.blob),
                Err(error) => reason = format!("blob {}: {error:#}", piece.blob),
            }
            file.set_len(begin)?;
            file.seek(std::io::SeekFrom::Start(begin))?;
        }
        bail!(reason)
    }

    fn key(&self, piece: &ManifestPiece) -> anyhow::Result<Option<DataKey>> {
        let (Some(seal), Some(keys)) = (&piece.seal, &self.keys) else {
            return Ok(None);
        };
        let wrapped = hex::decode(&seal.wrapped_key).context("its wrapped key is malformed")?;
        let opened = keys.unwrap(&seal.master_key, piece.blob.as_bytes(), &wrapped);
        let opened = opened.with_context(|| {
            format!(
                "it is encrypted, and master key {} is not available: put a key file that has it into the data folder, or set HOLDFAST_MASTER_KEYS",
                seal.master_key
            )
        })?;
        opened
            .map(Some)
            .map_err(|_| anyhow::anyhow!("its wrapped key is damaged"))
    }

    /// Returns the blob's locations that have enough fragments, newest generation first.
    async fn locate(&self, blob: BlobId) -> Vec<BlobLocation> {
        let mut matching: BTreeMap<(Region, Generation), Vec<(FragmentIndex, DriveId)>> =
            BTreeMap::new();
        for drive in self.store.drives() {
            // Skip a drive that can't be listed. The others may have enough fragments.
            for id in self.fragments(drive.id, blob).await.unwrap_or_default() {
                let slot = matching.entry((id.region, id.generation)).or_default();
                slot.push((id.index, drive.id));
            }
        }
        let mut locations = Vec::new();
        for ((region, generation), fragments) in matching {
            let location = self
                .location_from_header(blob, &region, generation, &fragments)
                .await;
            locations.extend(location);
        }
        locations.sort_by_key(|location| std::cmp::Reverse(location.placement.generation));
        locations
    }

    async fn location_from_header(
        &self,
        blob: BlobId,
        region: &Region,
        generation: Generation,
        fragments: &[(FragmentIndex, DriveId)],
    ) -> Option<BlobLocation> {
        for (index, drive) in fragments {
            let id = FragmentId {
                blob,
                region: region.clone(),
                generation,
                index: *index,
            };
            let Ok(header) = self.store.stat(*drive, &id).await else {
                continue;
            };
            let mut drives = vec![None; usize::from(header.layout.width())];
            for (index, drive) in fragments {
                if let Some(slot) = drives.get_mut(usize::from(index.0)) {
                    *slot = Some(*drive);
                }
            }
            let placement = Placement {
                region: region.clone(),
                generation,
                layout: header.layout,
                drives,
            };
            return Some(BlobLocation {
                blob,
                len: header.blob_len,
                placement,
            });
        }
        None
    }

    /// Lists a blob's fragments on a drive.
    async fn fragments(&self, drive: DriveId, blob: BlobId) -> anyhow::Result<Vec<FragmentId>> {
        let mut after = last_id_before(blob)?;
        let mut matching = Vec::new();
        loop {
            let page = self.store.list(drive, Some(&after), PAGE_LEN).await?;
            let is_last = page.len() < PAGE_LEN;
            for id in page {
                if id.blob > blob {
                    return Ok(matching);
                }
                after = id.clone();
                if id.blob == blob {
                    matching.push(id);
                }
            }
            if is_last {
                return Ok(matching);
            }
        }
    }
}

/// Returns an id that sorts just before all fragments of a blob.
fn last_id_before(blob: BlobId) -> anyhow::Result<FragmentId> {
    let before = u128::from_be_bytes(*blob.as_bytes()).saturating_sub(1);
    Ok(FragmentId {
        blob: BlobId::from_bytes(before.to_be_bytes()),
        region: Region::parse(&"z".repeat(Region::MAX_LEN))?,
        generation: Generation(u32::MAX),
        index: FragmentIndex(u8::MAX),
    })
}

async fn copy<E>(
    mut bytes: impl Stream<Item = Result<bytes::Bytes, E>> + Unpin,
    file: &mut File,
) -> anyhow::Result<()>
where
    E: std::error::Error + Send + Sync + 'static,
{
    while let Some(piece) = bytes.next().await {
        file.write_all(&piece?)?;
    }
    Ok(())
}

/// Fragments per list request.
const PAGE_LEN: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_run_cannot_write_the_same_output_file() {
        let folder = tempfile::tempdir().unwrap();
        let to = folder.path().join("backup");
        let refusal = || create_output(&to).map(drop).unwrap_err().to_string();
        std::fs::write(to.with_extension("partial"), "of a killed run").unwrap();
        let mut first = create_output(&to).unwrap();
        assert!(refusal().starts_with("another process is writing"));
        first.file.write_all(b"first").unwrap();
        first.finish().unwrap();
        assert!(refusal().ends_with("already exists"));
        assert_eq!(std::fs::read(&to).unwrap(), b"first");
    }
}
