//! Policy documents that were parsed before, by their text. Equal text gives an equal policy, so no
//! entry is ever stale.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_identity::{AccessPolicy, PolicyKind};
use holdfast_types::memory::scaled;
use parking_lot::Mutex;

/// The cache is emptied when its documents exceed this size.
const MAX_TEXT_BYTES: usize = 16 << 20;

/// A cache of parsed policies, keyed by their text.
#[derive(Default)]
pub(crate) struct ParsedPolicies(Mutex<State>);

#[derive(Default)]
struct State {
    identity_policies: HashMap<String, Arc<AccessPolicy>>,
    bucket_policies: HashMap<String, Arc<AccessPolicy>>,
    trust_policies: HashMap<String, Arc<AccessPolicy>>,
    text_bytes: usize,
}

impl State {
    const fn of(&mut self, kind: PolicyKind) -> &mut HashMap<String, Arc<AccessPolicy>> {
        match kind {
            PolicyKind::Identity => &mut self.identity_policies,
            PolicyKind::Bucket => &mut self.bucket_policies,
            PolicyKind::Trust => &mut self.trust_policies,
        }
    }
}

impl ParsedPolicies {
    /// Parses a stored document, or returns it from the cache. An unreadable document may have held
    /// a Deny, so it denies everything.
    pub(crate) fn get(&self, text: &str, kind: PolicyKind, name: &str) -> Arc<AccessPolicy> {
        if let Some(policy) = self.0.lock().of(kind).get(text) {
            return Arc::clone(policy);
        }
        let policy = Arc::new(AccessPolicy::parse(text, kind).unwrap_or_else(|error| {
            tracing::error!(name, %error, "a stored policy is unreadable and denies everything: replace it");
            AccessPolicy::deny_all()
        }));
        let mut state = self.0.lock();
        if state.text_bytes > scaled(MAX_TEXT_BYTES) {
            *state = State::default();
        }
        state.text_bytes += text.len();
        state.of(kind).insert(text.to_owned(), Arc::clone(&policy));
        policy
    }
}
