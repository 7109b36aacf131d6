//! The set of master keys. Each blob is encrypted with its own *data key*. One master key *wraps*
//! (encrypts) new data keys, and every master key can unwrap those that it wrapped.
//!
//! On a single server, the newest key wraps. When several processes share the stored data, the
//! wrapping key must be one that all of them have. It is selected with [`Keyring::set_wrapping_key`].
//!
//! A key's id is derived from the key, so an id can't be paired with the wrong key, and a typing
//! error in a key is detected. All clones of a keyring share one set of keys, so a rotation applies
//! to the next request. The key file and the environment hold keys in text form.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::key::{self, DataKey, Secret, UnwrapError, WrappedKey};

/// The id of a master key: 16 lower-case hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MasterKeyId(String);

impl MasterKeyId {
    /// Returns the id as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for MasterKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for MasterKeyId {
    type Err = BadKeyring;

    fn from_str(text: &str) -> Result<Self, BadKeyring> {
        let digits = |b: u8| matches!(b, b'0'..=b'9' | b'a'..=b'f');
        if text.len() == 16 && text.bytes().all(digits) {
            Ok(Self(text.to_owned()))
        } else {
            Err(BadKeyring::Id)
        }
    }
}

/// A master key with its id and creation time.
pub struct MasterKey {
    id: MasterKeyId,
    pub(crate) secret: Secret,
    created_ms: u64,
}

impl MasterKey {
    /// Generates a random key.
    pub fn random(now_ms: u64) -> Self {
        Self::of(Secret::random(), now_ms)
    }

    /// Parses a key from Base64.
    ///
    /// # Errors
    /// `Key` unless `text` is the Base64 encoding of 32 bytes.
    pub fn parse(text: &str, created_ms: u64) -> Result<Self, BadKeyring> {
        let bytes = STANDARD.decode(text).map(Zeroizing::new);
        let secret = bytes.ok().and_then(|bytes| Secret::of(&bytes));
        Ok(Self::of(secret.ok_or(BadKeyring::Key)?, created_ms))
    }

    fn of(secret: Secret, created_ms: u64) -> Self {
        let id = hex::encode(&secret.derive(KEY_ID_PURPOSE, &[])[..8]);
        Self {
            id: MasterKeyId(id),
            secret,
            created_ms,
        }
    }

    /// Returns the key's id.
    pub const fn id(&self) -> &MasterKeyId {
        &self.id
    }

    /// Returns the creation time, or 0 if it is unknown.
    pub const fn created_ms(&self) -> u64 {
        self.created_ms
    }

    /// Formats the key as a line of the key file: id, key and creation time.
    pub fn line(&self) -> Zeroizing<String> {
        let key = Zeroizing::new(STANDARD.encode(self.secret.bytes()));
        Zeroizing::new(format!("{} {} {}", self.id, *key, self.created_ms))
    }

    /// Parses a line of the key file.
    ///
    /// # Errors
    /// If the line or the key is malformed, or the id does not match the key.
    pub fn from_line(line: &str) -> Result<Self, BadKeyring> {
        let mut fields = line.split_ascii_whitespace();
        let (Some(id), Some(key), Some(time), None) =
            (fields.next(), fields.next(), fields.next(), fields.next())
        else {
            return Err(BadKeyring::Line);
        };
        let key = Self::parse(key, time.parse().map_err(|_| BadKeyring::Line)?)?;
        if key.id.as_str() == id {
            Ok(key)
        } else {
            Err(BadKeyring::Mismatch(id.to_owned()))
        }
    }
}

impl Clone for MasterKey {
    fn clone(&self) -> Self {
        Self::of(self.secret.copy(), self.created_ms)
    }
}

impl fmt::Debug for MasterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("MasterKey").field(&self.id.0).finish()
    }
}

/// An invalid key or key id. The error never quotes the input, which may contain a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadKeyring {
    /// The id is malformed.
    #[error("a master key's id is 16 hexadecimal digits")]
    Id,
    /// The key is malformed.
    #[error("a master key is 32 random bytes in Base64 (`openssl rand -base64 32` generates one)")]
    Key,
    /// A line of the key file is malformed.
    #[error("each line of the key file must have an id, a key and a time in milliseconds")]
    Line,
    /// The key does not match its id.
    #[error("the key with id {0} does not match that id: the line was altered")]
    Mismatch(String),
    /// No key was given.
    #[error("there is no master key")]
    Empty,
}

/// A data key was wrapped by a master key that is not in the keyring.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("master key {0} is not in the keyring: restore it from a backup")]
pub struct UnknownMasterKey(pub String);

/// The reason why no master key can currently wrap a data key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoWrappingKey {
    /// This process lacks the key that the processes have agreed on.
    #[error("new data keys are wrapped by master key {0}, which is not in the keyring")]
    Missing(String),
    /// No key is shared by all processes.
    #[error("no master key is shared by all gateways and workers")]
    Undecided,
    /// The wrapping key may encrypt only the secrets of access keys, not the data keys of objects.
    /// See [`Keyring::reserve_for_secrets`].
    #[error("master key {0} encrypts only secrets, because a single disk reveals it")]
    Reserved(String),
}

/// The master keys of a process. Cheap to clone; all clones share their state.
#[derive(Clone)]
pub struct Keyring(Arc<RwLock<Ring>>);

struct Ring {
    /// Newest first.
    keys: Vec<Arc<MasterKey>>,
    wraps: WrappingChoice,
    /// Ids of the keys that must not wrap data keys.
    reserved: Vec<String>,
}

/// How the wrapping key is chosen.
enum WrappingChoice {
    Newest,
    /// The key with this id wraps. `None` means that no key does.
    Shared(Option<String>),
}

impl Ring {
    fn wrapping(&self) -> Result<&Arc<MasterKey>, NoWrappingKey> {
        match &self.wraps {
            WrappingChoice::Newest => self.keys.first().ok_or(NoWrappingKey::Undecided),
            WrappingChoice::Shared(None) => Err(NoWrappingKey::Undecided),
            WrappingChoice::Shared(Some(id)) => {
                let key = self.keys.iter().find(|key| key.id.as_str() == id);
                key.ok_or_else(|| NoWrappingKey::Missing(id.clone()))
            }
        }
    }
}

impl Keyring {
    /// Creates a keyring from `keys`, given newest first. The newest key wraps. Of duplicate keys,
    /// the first is kept.
    ///
    /// # Errors
    /// `Empty` if there are no keys.
    pub fn new(keys: impl IntoIterator<Item = MasterKey>) -> Result<Self, BadKeyring> {
        let keys = deduplicate(keys);
        if keys.is_empty() {
            return Err(BadKeyring::Empty);
        }
        Ok(Self::of(keys, WrappingChoice::Newest))
    }

    /// Creates the keyring of a single server that has no key yet. The newest key added will wrap.
    pub fn empty() -> Self {
        Self::of(Vec::new(), WrappingChoice::Newest)
    }

    /// Creates the keyring of a process that shares stored data with other processes. No key wraps
    /// until [`Keyring::set_wrapping_key`] selects one. `keys` may be empty.
    pub fn shared(keys: impl IntoIterator<Item = MasterKey>) -> Self {
        Self::of(deduplicate(keys), WrappingChoice::Shared(None))
    }

    fn of(keys: Vec<Arc<MasterKey>>, wraps: WrappingChoice) -> Self {
        Self(Arc::new(RwLock::new(Ring {
            keys,
            wraps,
            reserved: Vec::new(),
        })))
    }

    fn read(&self) -> RwLockReadGuard<'_, Ring> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self) -> RwLockWriteGuard<'_, Ring> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns all keys, newest first.
    pub fn keys(&self) -> Vec<Arc<MasterKey>> {
        self.read().keys.clone()
    }

    /// Returns the current wrapping key.
    ///
    /// # Errors
    /// If there is no wrapping key. A keyring created by [`Keyring::new`] always has one.
    pub fn wrapping(&self) -> Result<Arc<MasterKey>, NoWrappingKey> {
        self.read().wrapping().cloned()
    }

    /// Returns the current wrapping key if it may wrap the data keys of objects.
    ///
    /// # Errors
    /// If there is no wrapping key, or it is reserved for secrets.
    pub fn wrapping_key_for_objects(&self) -> Result<Arc<MasterKey>, NoWrappingKey> {
        let ring = self.read();
        let key = ring.wrapping()?;
        match ring.reserved.contains(&key.id.0) {
            true => Err(NoWrappingKey::Reserved(key.id.0.clone())),
            false => Ok(Arc::clone(key)),
        }
    }

    /// Restricts the keys with these ids to encrypting the secrets of access keys. They can't be
    /// used for objects.
    pub fn reserve_for_secrets(&self, ids: Vec<String>) {
        self.change().reserved = ids;
    }

    /// Returns whether the wrapping key is chosen together with other processes.
    pub fn is_shared(&self) -> bool {
        matches!(self.read().wraps, WrappingChoice::Shared(_))
    }

    /// Selects the wrapping key by id, even if the keyring lacks that key. `None` disables
    /// wrapping.
    pub fn set_wrapping_key(&self, id: Option<String>) {
        self.change().wraps = WrappingChoice::Shared(id);
    }

    /// Adds a key as the newest.
    pub fn add(&self, key: MasterKey) {
        let mut ring = self.change();
        ring.keys.retain(|other| other.id != key.id);
        ring.keys.insert(0, Arc::new(key));
    }

    /// Adds keys as the oldest, skipping those already in the keyring.
    pub fn append(&self, keys: impl IntoIterator<Item = MasterKey>) {
        let mut ring = self.change();
        for key in keys {
            if ring.keys.iter().all(|other| other.id != key.id) {
                ring.keys.push(Arc::new(key));
            }
        }
    }

    /// Removes a key and returns whether it was removed. The current wrapping key is never removed.
    pub fn remove(&self, id: &MasterKeyId) -> bool {
        let mut ring = self.change();
        if ring.wrapping().is_ok_and(|key| key.id == *id) {
            return false;
        }
        let before = ring.keys.len();
        ring.keys.retain(|key| key.id != *id);
        ring.keys.len() < before
    }

    /// Wraps a blob's data key with the current wrapping key. Returns that key's id and the wrapped
    /// data key.
    ///
    /// # Errors
    /// If no master key may wrap data keys.
    pub fn wrap(
        &self,
        blob: &[u8; 16],
        data: &DataKey,
    ) -> Result<(MasterKeyId, WrappedKey), NoWrappingKey> {
        let master_key = self.wrapping_key_for_objects()?;
        let wrapped = key::wrap(&master_key.secret, WRAP_PURPOSE, blob, data);
        Ok((master_key.id.clone(), wrapped))
    }

    /// Unwraps a blob's data key with the master key whose id is `master_key_id`.
    ///
    /// # Errors
    /// The outer error means that the master key is not in the keyring. The inner error means that
    /// the stored wrapped key was altered.
    pub fn unwrap(
        &self,
        master_key_id: &str,
        blob: &[u8; 16],
        wrapped: &[u8],
    ) -> Result<Result<DataKey, UnwrapError>, UnknownMasterKey> {
        let keys = self.keys();
        let key = keys.iter().find(|key| key.id.as_str() == master_key_id);
        let key = key.ok_or_else(|| UnknownMasterKey(master_key_id.to_owned()))?;
        Ok(key::unwrap(&key.secret, WRAP_PURPOSE, blob, wrapped))
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.keys()).finish()
    }
}

fn deduplicate(keys: impl IntoIterator<Item = MasterKey>) -> Vec<Arc<MasterKey>> {
    let mut unique: Vec<Arc<MasterKey>> = Vec::new();
    for key in keys {
        if unique.iter().all(|other| other.id != key.id) {
            unique.push(Arc::new(key));
        }
    }
    unique
}

/// Domain separation labels. A key or code derived for one purpose is useless for another.
const WRAP_PURPOSE: &str = "holdfast 1: a master key wraps a data key";
const KEY_ID_PURPOSE: &str = "holdfast 1: a master key's name";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_wraps_and_all_unwrap() {
        let ring = Keyring::new([MasterKey::random(1)]).unwrap();
        let clone = ring.clone();
        let (data, blob) = (DataKey::random(), [5; 16]);
        let (old, by_old) = ring.wrap(&blob, &data).unwrap();
        clone.add(MasterKey::random(2));
        let (new, by_new) = ring.wrap(&blob, &data).unwrap();
        assert_ne!(old, new);
        for (id, wrapped) in [(&old, &by_old), (&new, &by_new)] {
            let opened = ring.unwrap(id.as_str(), &blob, wrapped).unwrap().unwrap();
            assert!(opened.is(&data));
        }
        let swapped = ring.unwrap(new.as_str(), &blob, &by_old).unwrap();
        assert_eq!(swapped.unwrap_err(), UnwrapError);

        assert!(!ring.remove(&new), "the newest stays");
        assert!(ring.remove(&old) && !ring.remove(&old));
        let gone = ring.unwrap(old.as_str(), &blob, &by_old).unwrap_err();
        assert_eq!(gone, UnknownMasterKey(old.as_str().to_owned()));
        assert!(Keyring::new([]).is_err());
    }

    #[test]
    fn a_shared_keyring_wraps_with_the_selected_key() {
        let (old, new) = (MasterKey::random(1), MasterKey::random(2));
        let (old_id, new_id) = (old.id.clone(), new.id.clone());
        let ring = Keyring::shared([new, old]);
        let (data, blob) = (DataKey::random(), [5; 16]);
        let wrap = || ring.wrap(&blob, &data).map(|(by, _)| by);
        assert_eq!(wrap(), Err(NoWrappingKey::Undecided));
        ring.set_wrapping_key(Some(old_id.to_string()));
        assert_eq!(wrap(), Ok(old_id.clone()));
        assert!(!ring.remove(&old_id) && ring.remove(&new_id));
        ring.set_wrapping_key(Some(new_id.to_string()));
        assert_eq!(wrap(), Err(NoWrappingKey::Missing(new_id.to_string())));
        assert!(ring.remove(&old_id) && ring.keys().is_empty());
    }

    #[test]
    fn a_key_line_round_trips_and_typing_errors_are_detected() {
        let key = MasterKey::random(42);
        let line = key.line();
        let again = MasterKey::from_line(&line).unwrap();
        assert_eq!((again.id(), again.created_ms()), (key.id(), 42));
        assert_eq!(again.secret.bytes(), key.secret.bytes());
        let fields: Vec<&str> = line.split(' ').collect();
        let other = MasterKey::random(1).line();
        let others = other.split(' ').nth(1).unwrap();
        for (wrong, error) in [
            (format!("{} {others} 42", fields[0]), None),
            (
                format!("{} {} x", fields[0], fields[1]),
                Some(BadKeyring::Line),
            ),
            (
                format!("{} {}", fields[0], fields[1]),
                Some(BadKeyring::Line),
            ),
            (format!("{} short 42", fields[0]), Some(BadKeyring::Key)),
            (String::new(), Some(BadKeyring::Line)),
        ] {
            let found = MasterKey::from_line(&wrong).unwrap_err();
            let mismatch = BadKeyring::Mismatch(fields[0].to_owned());
            assert_eq!(found, error.unwrap_or(mismatch), "{wrong}");
            assert!(!found.to_string().contains(others));
        }
        assert!(!format!("{key:?}").contains(fields[1]));
    }

    /// Metadata rows refer to keys by id, so stored data is readable only if the ids never change.
    #[test]
    fn key_ids_are_stable() {
        let key = MasterKey::parse("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=", 0).unwrap();
        assert_eq!(key.id().as_str(), "450b25e9df484c70");
        assert!("abc".parse::<MasterKeyId>().is_err());
        assert_eq!(key.id().as_str().parse::<MasterKeyId>().unwrap(), *key.id());
    }
}
