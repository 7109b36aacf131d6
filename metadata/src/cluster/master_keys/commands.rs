//! Master keys, identified by name, and the blobs' data keys that they *wrap* (encrypt).
//!
//! Publishing a blob whose data key is wrapped takes the master key's shared lock and requires that
//! the key is not retired. Retiring a master key takes the lock exclusively and requires that the
//! key wraps nothing. No row therefore ever names a discarded key, however long a write takes.

use holdfast_metadata_macros::command;

use crate::cluster::master_keys::wrapping_key;
use crate::cluster::{self, ProcessHeartbeat};
use crate::error::{MetadataError, Result};
use crate::identity::keys;
use crate::model::{Rewrapped, Seal};
use crate::objects::locks::{self, Lock};
use crate::placement::blobs;
use crate::sql::{Reads, Statement, Tx, values};

/// Registers master keys by name. This must happen before a key wraps its first data key. A
/// retired key stays retired.
#[command]
pub async fn register_master_keys(tx: &mut Tx<'_>, keys: Vec<String>) -> Result<()> {
    let now_ms = tx.now_ms();
    for key in &keys {
        tx.execute(
            "INSERT INTO master_keys (master_key, admitted_ms, retired) VALUES ($1, $2, 0) \
             ON CONFLICT (master_key) DO NOTHING",
            values![key, now_ms],
        )
        .await?;
    }
    Ok(())
}

/// The condition under which a master key may be retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetireCondition {
    /// The key wraps nothing.
    Unused,
    /// No process has the key any more. It may still wrap data keys.
    Lost,
}

/// Retires a master key, so that it wraps nothing new. Returns false if the key is still in use.
#[command]
pub(super) async fn retire_key_if(
    tx: &mut Tx<'_>,
    key: &str,
    condition: RetireCondition,
) -> Result<bool> {
    let mut reads = Reads::new();
    reads.extend([
        Lock::wrapping_key().exclusive(),
        Lock::master_key(key).exclusive(),
    ]);
    let retired = reads.add(is_retired(key));
    let row = tx.fetch_batch(&reads).await?.row(retired);
    row.ok_or(MetadataError::NotFound("master key"))?;
    let mut processes = cluster::queries::processes(tx).await?;
    processes.retain(ProcessHeartbeat::may_serve);
    let is_used = match condition {
        RetireCondition::Lost => processes.iter().any(|it| it.process.has_master_key(key)),
        RetireCondition::Unused => {
            // The stored choice of wrapping key is ignored if the store is no longer a cluster.
            let wraps =
                !processes.is_empty() && wrapping_key::decided(tx).await?.as_deref() == Some(key);
            wraps
                || blobs::is_any_wrapped_by(tx, key).await?
                || keys::is_any_sealed_by(tx, key).await?
                || crate::identity::directory::is_any_sealed_by(tx, key).await?
        }
    };
    if is_used {
        return Ok(false);
    }
    tx.execute(
        "UPDATE master_keys SET retired = 1 WHERE master_key = $1",
        values![key],
    )
    .await?;
    Ok(true)
}

/// Fails with `KeyRetired` if the master key that wraps a blob's data key was retired.
pub(crate) async fn check(tx: &mut Tx<'_>, seal: &Seal) -> Result<()> {
    match &seal.master_key {
        Some(key) => lock_unretired_key(tx, key).await,
        None => Ok(()),
    }
}

fn is_retired(key: &str) -> Statement<'_> {
    Statement::new(
        "SELECT retired FROM master_keys WHERE master_key = $1",
        values![key],
    )
}

/// Keeps a master key from being retired until the transaction ends. Fails with `KeyRetired` if it
/// is already retired.
pub(crate) async fn lock_unretired_key(tx: &mut Tx<'_>, key: &str) -> Result<()> {
    let row = locks::lock_and_fetch(tx, Lock::master_key(key).share(), is_retired(key)).await?;
    match row.map(|row| row.truth(0)).transpose()? {
        Some(false) => Ok(()),
        Some(true) | None => Err(MetadataError::KeyRetired),
    }
}

/// Stores data keys that were rewrapped with master key `to`, skipping those that changed since
/// they were read. Returns the number stored.
///
/// # Errors
/// `KeyRetired`.
#[command]
pub async fn rewrap(tx: &mut Tx<'_>, to: &str, keys: Vec<Rewrapped>) -> Result<u64> {
    lock_unretired_key(tx, to).await?;
    let mut stored_count = 0;
    for rewrapped in &keys {
        stored_count += blobs::rewrap(tx, rewrapped, to).await?;
    }
    Ok(stored_count)
}
