//! Chooses the master key that wraps (encrypts) the data keys of new blobs. One choice applies to
//! all processes of a cluster.
//!
//! An operator distributes the keys to each gateway and worker, so at first only some processes
//! have a new key. A key wraps nothing until every process that may serve has reported having it.
//! No process therefore meets a data key that it cannot unwrap.
//!
//! The wrapping key changes only when all processes have both that key and a newer one. A process
//! that starts without the wrapping key does not change the choice, and must not serve.

use crate::cluster::master_keys::commands::register_master_keys;
use crate::cluster::settings::commands::put_setting;
use crate::cluster::{self, ClusterProcess, MasterKeysInUse, ProcessHeartbeat, settings};
use crate::error::Result;
use crate::objects::locks::Lock;
use crate::sql::{Reads, Row, Statement, Tx, values};

/// The setting that stores the wrapping key's name.
const SETTING: &str = "wrapping_master_key";

/// A setting that is created when gateways and workers are seen running with different master keys.
/// A process that stops removes its row from `processes`. Only this setting then shows that a
/// process without the key may start again.
const UNSHARED: &str = "master_key_unshared";

/// Whether processes have run with different master keys since [`confirm_shared`].
pub(crate) async fn was_unshared(tx: &mut Tx<'_>) -> Result<bool> {
    Ok(settings::queries::setting(tx, UNSHARED).await?.is_some())
}

/// Records the operator's confirmation that stopped processes also have the master key. Does
/// nothing while a running process lacks it.
pub(crate) async fn confirm_shared(tx: &mut Tx<'_>) -> Result<()> {
    tx.run_sequentially(&[Lock::wrapping_key().exclusive()])
        .await?;
    if !KeyInventory::read(tx).await?.is_unshared() {
        tx.execute("DELETE FROM settings WHERE name = $1", values![UNSHARED])
            .await?;
    }
    Ok(())
}

/// Returns the most recently chosen wrapping key.
pub(crate) async fn decided(tx: &mut Tx<'_>) -> Result<Option<String>> {
    settings::queries::setting(tx, SETTING).await
}

/// Chooses the wrapping key again, from the keys that the processes have reported.
pub(crate) async fn decide_wrapping_key(tx: &mut Tx<'_>) -> Result<()> {
    // Under this lock, a joining process is either seen here or sees the new choice.
    tx.run_sequentially(&[Lock::wrapping_key().exclusive()])
        .await?;
    let inventory = KeyInventory::read(tx).await?;
    if let Some(key) = inventory.replacement() {
        register_master_keys(tx, vec![key.clone()]).await?;
        put_setting(tx, SETTING, &key).await?;
    }
    Ok(())
}

/// The inputs for choosing the wrapping key. They are read under the wrapping key's lock, shared or
/// exclusive.
pub(crate) struct KeyInventory {
    known: Vec<KnownKey>,
    /// The current wrapping key, unless it was retired.
    decided: Option<String>,
    /// The keys of each process that may serve, newest first, without retired ones.
    held: Vec<Vec<String>>,
}

impl KeyInventory {
    pub(crate) async fn read(tx: &mut Tx<'_>) -> Result<Self> {
        let mut reads = Reads::new();
        let known = reads.add(Statement::new(KNOWN_KEYS, &[]));
        let decided = reads.add(Statement::new(
            "SELECT value FROM settings WHERE name = $1",
            values![SETTING],
        ));
        let processes = reads.add(Statement::new(cluster::queries::PROCESSES, &[]));
        let (mut fetched, now_ms) = tx.fetch_batch_and_time(reads).await?;
        let known = read_known_keys(&fetched.take(known))?;
        let decided = fetched.row(decided).map(|row| row.text(0)).transpose()?;
        let is_retired = |key: &String| known.iter().any(|it| it.name == *key && it.is_retired);
        let decided = decided.filter(|key| !is_retired(key));
        let processes =
            cluster::queries::read_processes(&fetched.take(processes), now_ms)?.into_iter();
        let held = processes.filter(ProcessHeartbeat::may_serve).map(|seen| {
            let keys = seen.process.master_keys.into_iter().flatten();
            keys.filter(|key| !is_retired(key)).collect()
        });
        Ok(Self {
            held: held.collect(),
            decided,
            known,
        })
    }

    /// Returns the key that should replace the current wrapping key, if any.
    pub(crate) fn replacement(&self) -> Option<String> {
        let decided = self.decided.as_deref();
        let key = choose(decided, &self.held);
        key.filter(|_| key != decided).map(str::to_owned)
    }

    /// Returns whether the processes have no key in common, or only some of them have the wrapping
    /// key.
    fn is_unshared(&self) -> bool {
        let all_have = |key: &String| self.held.iter().all(|keys| keys.contains(key));
        let keys = || self.held.iter().flatten();
        let is_split = keys().any(|key| self.decided.as_ref() == Some(key) && !all_have(key));
        !self.held.is_empty() && (is_split || !keys().any(all_have))
    }

    /// Sets the flag that [`was_unshared`] reads if the processes have different master keys.
    pub(crate) async fn note_unshared(&self, tx: &mut Tx<'_>) -> Result<()> {
        if self.is_unshared() && !was_unshared(tx).await? {
            put_setting(tx, UNSHARED, "true").await?;
        }
        Ok(())
    }

    /// Returns the key with which a process wraps, and the needed keys that it lacks.
    pub(crate) fn for_process(&self, own: &ClusterProcess) -> MasterKeysInUse {
        let in_use = |key: &&KnownKey| !key.is_retired;
        let encrypts = self.known.iter().any(|key| key.wraps);
        let is_needed =
            |key: &&KnownKey| key.wraps || (encrypts && self.decided.as_ref() == Some(&key.name));
        let needed = self.known.iter().filter(in_use).filter(is_needed);
        let missing = needed.filter(|key| !own.has_master_key(&key.name));
        // Processes of the previous release report no keys, so no key can be agreed on while they
        // run. Each process then wraps with its newest key that is already registered.
        let is_registered = |own: &&String| {
            self.known
                .iter()
                .filter(in_use)
                .any(|key| key.name == **own)
        };
        let newest_registered = || own.master_keys.iter().flatten().find(is_registered);
        MasterKeysInUse {
            wraps: self.decided.as_ref().or_else(newest_registered).cloned(),
            missing: missing.map(|key| key.name.clone()).collect(),
        }
    }
}

/// Returns the key that wraps from now on: the newest key that all processes have. `held` lists the
/// keys of each process, newest first.
fn choose<'k>(current: Option<&'k str>, held: &'k [Vec<String>]) -> Option<&'k str> {
    let all_have = |key: &str| held.iter().all(|keys| keys.iter().any(|own| own == key));
    if current.is_some_and(|key| !all_have(key)) {
        return current;
    }
    let mut newest = held
        .iter()
        .map(|keys| keys.iter().map(String::as_str).find(|key| all_have(key)));
    match newest.next().flatten() {
        // The processes may list their keys in different orders. Change the key only if all agree
        // on which shared key is the newest.
        Some(key) if newest.all(|other| other == Some(key)) => Some(key),
        _ => current,
    }
}

struct KnownKey {
    name: String,
    is_retired: bool,
    /// Whether it encrypts a data key, or the secret of an access key. The root key's secret does
    /// not count, because every process has that in its configuration.
    wraps: bool,
}

const KNOWN_KEYS: &str = "SELECT master_key, retired, (SELECT COUNT(*) FROM (SELECT 1 FROM blobs \
    WHERE blobs.master_key = master_keys.master_key LIMIT 1) AS wrapped) + \
    (SELECT COUNT(*) FROM (SELECT 1 FROM access_keys WHERE root_fingerprint IS NULL \
    AND substr(sealed_secret, 1, 16) = master_keys.master_key LIMIT 1) AS sealed) \
    FROM master_keys ORDER BY admitted_ms, master_key";

fn read_known_keys(rows: &[Row]) -> Result<Vec<KnownKey>> {
    rows.iter()
        .map(|row| {
            Ok(KnownKey {
                name: row.text(0)?,
                is_retired: row.truth(1)?,
                wraps: row.number(2)? > 0,
            })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::choose;

    #[test]
    fn the_newest_key_that_all_processes_have_is_chosen() {
        let (old, new, newer) = ("old", "new", "newer");
        for (before, held, after) in [
            (None, vec![vec![new, old]], Some(new)),
            (None, vec![vec![old], vec![new]], None),
            (None, vec![vec![old], vec![]], None),
            (Some(old), vec![vec![new, old], vec![old]], Some(old)),
            (Some(old), vec![vec![new, old], vec![new, old]], Some(new)),
            // An old key wraps again only if all processes have its successor and list the old key
            // first.
            (Some(new), vec![vec![new, old], vec![old]], Some(new)),
            (Some(new), vec![vec![old], vec![old]], Some(new)),
            (Some(new), vec![vec![old, new], vec![old, new]], Some(old)),
            (Some(old), vec![vec![new, old], vec![old, new]], Some(old)),
            (
                Some(old),
                vec![vec![newer, new, old], vec![new, old]],
                Some(new),
            ),
        ] {
            let held: Vec<Vec<String>> = held
                .iter()
                .map(|keys: &Vec<&str>| keys.iter().map(|&key| key.to_owned()).collect())
                .collect();
            assert_eq!(choose(before, &held), after, "{before:?} {held:?}");
        }
    }
}
