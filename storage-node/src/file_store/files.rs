//! Async access to whole files in the file stores of local drives.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_types::{DriveId, FileStore, JournalStore};

use super::FileStoreFolder;
use crate::LocalStore;

/// One folder on each of several local drives.
pub enum AsyncFileStore {
    /// The drives of an open store.
    Open(Arc<LocalStore>, FileStoreFolder),
    /// An explicit list of file stores.
    Listed(Vec<Arc<dyn FileStore>>),
}

impl AsyncFileStore {
    /// The maximum size of a file that can be read.
    pub const MAX_BYTES: usize = 16 << 20;

    async fn on_disk<T: Send + 'static>(
        &self,
        drive: DriveId,
        work: impl FnOnce(&dyn FileStore) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let file_stores = match self {
            Self::Open(store, folder) => store.file_stores(*folder),
            Self::Listed(file_stores) => file_stores.clone(),
        };
        let file_store = file_stores.into_iter().find(|it| it.drive() == drive);
        let file_store = file_store.ok_or(io::ErrorKind::NotFound)?;
        tokio::task::spawn_blocking(move || work(&*file_store)).await?
    }
}

#[boxed]
impl JournalStore for AsyncFileStore {
    async fn list(&self, drive: DriveId) -> io::Result<Vec<String>> {
        self.on_disk(drive, |file_store| file_store.list()).await
    }

    async fn read(&self, drive: DriveId, name: &str) -> io::Result<Bytes> {
        let name = name.to_owned();
        self.on_disk(drive, move |file_store| read(file_store, &name))
            .await
    }

    async fn write(&self, drive: DriveId, name: &str, content: Bytes) -> io::Result<()> {
        let name = name.to_owned();
        let write = move |file_store: &dyn FileStore| {
            let mut file = file_store.create()?;
            file.append(&content)?;
            file.publish(&name)
        };
        self.on_disk(drive, write).await
    }

    async fn remove(&self, drive: DriveId, name: &str) -> io::Result<()> {
        let name = name.to_owned();
        self.on_disk(drive, move |file_store| file_store.remove(&name))
            .await
    }
}

fn read(file_store: &dyn FileStore, name: &str) -> io::Result<Bytes> {
    let file = file_store.open(name)?;
    let len = usize::try_from(file.len_bytes()?).unwrap_or(usize::MAX);
    if len > AsyncFileStore::MAX_BYTES {
        return Err(io::Error::other(format!("the file {name} is too long")));
    }
    let mut bytes = vec![0; len];
    let mut at = 0;
    while at < len {
        match file.read_at(&mut bytes[at..], at as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => at += read,
        }
    }
    Ok(bytes.into())
}
