//! Caches the signing keys of recent requests. Deriving a key takes more hashing than the rest of a
//! signature check.

use std::cell::RefCell;
use std::collections::HashMap;

use super::credential::SecretKey;
use super::key::SigningKey;
use super::scope::CredentialScope;

/// Number of access keys cached per thread. A full cache is emptied.
const CAPACITY: usize = 256;

thread_local! {
    static RECENT: RefCell<HashMap<String, (SecretKey, CredentialScope, SigningKey)>> = RefCell::default();
}

/// A cached [`SigningKey::derive`]. `secret` is the current secret of `access_key`, so a key
/// derived from a replaced secret is never used.
pub(super) fn signing_key(
    access_key: &str,
    secret: &SecretKey,
    scope: &CredentialScope,
) -> SigningKey {
    RECENT.with_borrow_mut(|recent| {
        if let Some((known_secret, known_scope, key)) = recent.get(access_key)
            && known_scope == scope
            && known_secret == secret
        {
            return key.clone();
        }
        if recent.len() >= CAPACITY {
            recent.clear();
        }
        let key = SigningKey::derive(secret, scope);
        recent.insert(
            access_key.to_owned(),
            (secret.clone(), scope.clone(), key.clone()),
        );
        key
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_is_derived_again_when_secret_or_scope_changes() {
        for (secret, day) in [("old", "1"), ("old", "1"), ("new", "1"), ("new", "2")] {
            let scope = CredentialScope {
                day: day.to_owned(),
                region: "us-east-1".to_owned(),
                service: "s3".to_owned(),
            };
            let secret = SecretKey::new(secret);
            let derived = SigningKey::derive(&secret, &scope).sign("text");
            assert!(signing_key("AKID", &secret, &scope).verify("text", &derived));
        }
    }
}
