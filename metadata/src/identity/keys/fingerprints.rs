//! The stored *fingerprints* (hashes of the secret) of the root key and of former root keys. They
//! let a process recognise its root key without storing the secret.
//!
//! The metadata's backup journal copies every row to the data drives. No row may therefore hold a
//! *fast* hash of a secret, because someone with a drive could guess the secret from it.
//! Fingerprints are *slow* hashes (Argon2id). Releases up to 0.23 stored fast hashes, and can
//! compare only those. So they are converted once the last process of such a release has stopped.

use holdfast_sealing::Fingerprint;

use crate::cluster::{settings, upgrade};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::sql::{Dialect, Tx, values};

pub(crate) const RETIRED: &str = "retired_root_keys";
/// The setting that is 1 while SQLite's journal may still have the rows from before a conversion.
pub(crate) const IN_JOURNAL: &str = "fast_fingerprints_in_journal";

/// Returns a fingerprint in the form that all running processes can compare: slow after the upgrade
/// has finished, and fast before. `others` are existing fingerprints of this store.
pub(crate) async fn stored_form(
    tx: &mut Tx<'_>,
    fingerprint: &Fingerprint,
    others: &[String],
) -> Result<String> {
    Ok(match upgrade::is_upgraded(tx).await? {
        true => fingerprint.slow(others),
        false => fingerprint.fast(),
    })
}

/// Returns the fingerprints of former root keys, and locks their setting. Processes that start at
/// the same moment therefore set their root keys one after the other.
pub(crate) async fn lock_retired(tx: &mut Tx<'_>) -> Result<Vec<String>> {
    let sql = "INSERT INTO settings (name, value) VALUES ($1, '[]') \
               ON CONFLICT (name) DO UPDATE SET value = settings.value";
    tx.execute(sql, values![RETIRED]).await?;
    retired(tx).await
}

async fn retired(tx: &mut Tx<'_>) -> Result<Vec<String>> {
    let text = settings::queries::setting(tx, RETIRED).await?;
    serde_json::from_str(text.as_deref().unwrap_or("[]"))
        .map_err(|error| MetadataError::Corrupt(format!("the setting {RETIRED}: {error}")))
}

pub(crate) async fn write_retired(tx: &mut Tx<'_>, retired: &[String]) -> Result<()> {
    settings::commands::put_setting(tx, RETIRED, &json(&retired)?).await
}

/// Whether [`convert_to_slow`] has anything to do.
pub(crate) async fn has_fast(tx: &mut Tx<'_>) -> Result<bool> {
    let sql = "SELECT 1 FROM access_keys WHERE root_fingerprint NOT LIKE 'argon2id:%' \
               UNION ALL SELECT 1 FROM console_records WHERE owner LIKE '% ________________' LIMIT 1";
    Ok(tx.exists(sql, values![]).await?
        || !retired(tx).await?.iter().all(|it| Fingerprint::is_slow(it)))
}

/// Converts the fast fingerprints to slow ones, and removes the fingerprints from the `owner` of
/// the console's links and jobs.
pub(crate) async fn convert_to_slow(tx: &mut Tx<'_>) -> Result<()> {
    set_secure_delete(tx, "PRAGMA secure_delete = ON").await?;
    let mut retired = lock_retired(tx).await?;
    for index in 0..retired.len() {
        if !Fingerprint::is_slow(&retired[index]) {
            retired[index] = Fingerprint::from_fast(retired[index].clone()).slow(&retired);
        }
    }
    write_retired(tx, &retired).await?;
    let sql =
        "SELECT root_fingerprint FROM access_keys WHERE root_fingerprint NOT LIKE 'argon2id:%'";
    for row in tx.fetch(sql, values![]).await? {
        let fast = row.text(0)?;
        let slow = Fingerprint::from_fast(fast.clone()).slow(&retired);
        let sql = "UPDATE access_keys SET root_fingerprint = $2 WHERE root_fingerprint = $1";
        tx.execute(sql, values![&fast, &slow]).await?;
    }
    // Without its fingerprint, a console job (a folder deletion) of an earlier key could pass for a
    // job of a new key with the same name, and be resumed. So delete such jobs.
    for sql in [
        "DELETE FROM console_records WHERE kind = 'job' AND owner LIKE '% ________________'",
        "UPDATE console_records SET owner = substr(owner, 1, length(owner) - 17) \
         WHERE owner LIKE '% ________________'",
    ] {
        tx.execute(sql, values![]).await?;
    }
    settings::commands::put_setting(tx, IN_JOURNAL, "1").await?;
    set_secure_delete(tx, "PRAGMA secure_delete = OFF").await
}

/// Sets `secure_delete` on SQLite. Its file may be on a data drive, and by default keeps the bytes
/// of replaced rows.
async fn set_secure_delete(tx: &mut Tx<'_>, pragma: &'static str) -> Result<()> {
    if matches!(tx.dialect(), Dialect::Sqlite) {
        tx.fetch(pragma, values![]).await?;
    }
    Ok(())
}
