//! The attributes that a write requests in addition to its bytes: headers, tags, a customer key and
//! a lock.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::retention::{Lock, MODE, Mode, Retention};
use crate::features::kms::{KMS_KEYS, kms_headers};
use crate::outcome::{Certainty, Refusals, now_ms};
use crate::plan::Feature;
use crate::reference::Version;
use crate::run::{ENCRYPTION, Run};
use crate::support::client::{Call, Payload, encode};
use crate::support::digest::{iso8601, md5_base64};

/// Number of SSE-C keys.
const CUSTOMER_KEYS: usize = 3;

/// The name prefix of the three SSE-C headers.
const CUSTOMER: &str = "x-amz-server-side-encryption-customer-";
const SOURCE_CUSTOMER: &str = "x-amz-copy-source-server-side-encryption-customer-";

/// The attributes that a write requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestedAttributes {
    /// Headers that reads return unchanged.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) tags: BTreeMap<String, String>,
    /// The index of the SSE-C key.
    pub(crate) customer_key: Option<usize>,
    pub(crate) lock: Lock,
    /// Whether the request has a lock mode without a date, which is invalid.
    pub(crate) is_halved: bool,
}

impl RequestedAttributes {
    /// Returns the request headers for all attributes except tags.
    pub(crate) fn headers(&self) -> Vec<(String, String)> {
        let mut headers: Vec<(String, String)> = self.headers.clone().into_iter().collect();
        headers.extend(self.customer_key.into_iter().flat_map(key_headers));
        let lock = self.lock.headers().into_iter();
        headers.extend(lock.map(|(name, value)| (name.to_owned(), value)));
        if self.is_halved {
            headers.push((MODE.to_owned(), Mode::Governance.name().to_owned()));
        }
        headers
    }

    /// Adds all attributes to `call`.
    pub(crate) fn on(&self, mut call: Call) -> Call {
        for (name, value) in self.headers() {
            call = call.header(&name, &value);
        }
        if self.tags.is_empty() {
            return call;
        }
        let tags: Vec<String> = self
            .tags
            .iter()
            .map(|(key, value)| format!("{}={}", encode(key, false), encode(value, false)))
            .collect();
        call.header("x-amz-tagging", &tags.join("&"))
    }
}

/// Returns the SSE-C headers for key `number`.
pub(crate) fn key_headers(number: usize) -> Vec<(String, String)> {
    named_key_headers(CUSTOMER, number)
}

fn named_key_headers(names: &str, number: usize) -> Vec<(String, String)> {
    let key = [b'A' + number as u8; 32];
    [
        ("algorithm", "AES256".to_owned()),
        ("key", STANDARD.encode(key)),
        ("key-md5", md5_base64(&key)),
    ]
    .into_iter()
    .map(|(name, value)| (format!("{names}{name}"), value))
    .collect()
}

/// Adds the SSE-C headers for `key`, if any.
pub(crate) fn with_key(mut call: Call, key: Option<usize>) -> Call {
    for (name, value) in key.into_iter().flat_map(key_headers) {
        call = call.header(&name, &value);
    }
    call
}

/// Adds the SSE-C headers for a copy's source, if any.
pub(crate) fn with_source_key(mut call: Call, key: Option<usize>) -> Call {
    let headers = key.map(|number| named_key_headers(SOURCE_CUSTOMER, number));
    for (name, value) in headers.into_iter().flatten() {
        call = call.header(&name, &value);
    }
    call
}

/// Returns the SSE-C headers that a response must have: all except the key itself.
pub(crate) fn shown_key(key: Option<usize>) -> Vec<(String, String)> {
    let headers = key.into_iter().flat_map(key_headers);
    headers
        .filter(|(name, _)| !name.ends_with("-key"))
        .collect()
}

/// Returns whether `name` is an SSE-C header.
pub(crate) fn is_key_header(name: &str) -> bool {
    name.starts_with(CUSTOMER)
}

/// Whether a digest of the body comes with `call`.
pub(crate) fn has_digest(call: &Call) -> bool {
    let trailer = match &call.payload {
        Payload::SignedChunks { trailer, .. } => trailer.is_some(),
        Payload::UnsignedChunks { .. } => true,
        _ => false,
    };
    let is_digest = |name: &str| {
        name == "content-md5"
            || (name.starts_with("x-amz-checksum-") && name != "x-amz-checksum-algorithm")
    };
    trailer || call.headers.iter().any(|(name, _)| is_digest(name))
}

impl Run {
    /// Draws random attributes for a write to `bucket`.
    pub(crate) fn draw_attributes(&mut self, bucket: &str) -> RequestedAttributes {
        let mut wish = RequestedAttributes {
            headers: self.some_headers(),
            ..RequestedAttributes::default()
        };
        let encrypts = self.plan.has(Feature::Encryption);
        match self.random.below(100) {
            // A mirror can't send SSE-C objects, so the import could not be reverted.
            0..12 if encrypts && !self.buckets[bucket].has_mirror() => {
                wish.headers.remove(ENCRYPTION);
                wish.customer_key = Some(self.some_customer_key());
            }
            12..30 if self.plan.has(Feature::Kms) => wish
                .headers
                .extend(kms_headers(self.random.pick::<&str>(&KMS_KEYS))),
            _ => wish
                .headers
                .retain(|name, _| encrypts || name != ENCRYPTION),
        }
        if self.random.percent(10) {
            wish.tags = self.some_tags(3);
        }
        let lockable = self.buckets[bucket].object_lock.is_some();
        if self.random.percent(if lockable { 40 } else { 2 }) {
            match self.random.below(20) {
                0 => wish.is_halved = true,
                1..14 => wish.lock.retention = Some(self.some_retention()),
                _ => {}
            }
            if self.random.percent(30) {
                wish.lock.hold = Some(self.random.percent(60));
            }
        }
        wish
    }

    fn some_customer_key(&mut self) -> usize {
        self.random.below(CUSTOMER_KEYS as u64) as usize
    }

    /// Draws a retention. It is usually long, but sometimes ends during the run or is in the past.
    pub(crate) fn some_retention(&mut self) -> Retention {
        let mode = match self.random.percent(75) {
            true => Mode::Governance,
            false => Mode::Compliance,
        };
        let until_ms = match self.random.below(20) {
            0 => now_ms() - 3_600_000,
            1..6 => now_ms() + self.random.between(300, 4_000),
            _ if mode == Mode::Compliance && !self.plan.has_lasting_compliance() => now_ms() + 2000,
            _ => now_ms() + self.random.between(1, 10_000) * 24 * 3_600_000,
        };
        Retention {
            mode,
            until: iso8601(until_ms),
        }
    }

    /// Returns the errors that `wish` causes in this bucket at the time of the last request.
    pub(crate) fn refusals_of(&self, bucket: &str, wish: &RequestedAttributes) -> Refusals {
        let held = &self.buckets[bucket];
        let mut refusals = Refusals::default();
        let refused_key = wish.customer_key.is_some() && held.refuses_customer_keys();
        refusals.add_if(refused_key, (403, "AccessDenied"));
        refusals.add_if(wish.is_halved, (400, "InvalidArgument"));
        let asked = wish.is_halved || !wish.lock.is_empty();
        refusals.add_if(asked && held.object_lock.is_none(), (400, "InvalidRequest"));
        if let Some(retention) = &wish.lock.retention {
            let late = retention.holds(self.span).not();
            refusals.add_as(late, (400, "InvalidArgument"));
        }
        refusals
    }

    /// Returns whether a write with this lock must carry a digest of its body.
    pub(crate) fn needs_digest(&self, bucket: &str, lock: &Lock) -> bool {
        let default = self.buckets[bucket].object_lock.and_then(|it| it.default);
        !lock.is_empty() || default.is_some()
    }

    /// Returns the headers stored for an object written with `wish`, including the bucket's default
    /// encryption.
    pub(crate) fn kept_headers(
        &self,
        bucket: &str,
        wish: &RequestedAttributes,
    ) -> BTreeMap<String, String> {
        let mut headers = wish.headers.clone();
        if wish.customer_key.is_none() && !headers.contains_key(ENCRYPTION) {
            let default = self.buckets[bucket].encryption();
            if default.contains("aws:kms") {
                headers.extend(kms_headers(KMS_KEYS[0]));
            } else if default.contains("AES256") {
                headers.insert(ENCRYPTION.to_owned(), "AES256".to_owned());
            }
        }
        headers
    }

    /// Returns the SSE-C key for copying `version`. Sometimes returns a wrong one, and adds its
    /// error to `refusals`.
    pub(crate) fn some_source_key(
        &mut self,
        version: Option<&Version>,
        refusals: &mut Refusals,
    ) -> Option<usize> {
        let version = version.filter(|version| !version.is_marker);
        let right = version.and_then(|version| version.customer_key);
        if version.is_none() || !self.random.percent(8) {
            return right;
        }
        let (given, refusal) = self.wrong_key(right);
        refusals.add(refusal);
        given
    }

    /// Returns a wrong or missing SSE-C key, and the error that it causes.
    pub(crate) fn wrong_key(
        &mut self,
        right: Option<usize>,
    ) -> (Option<usize>, (u16, &'static str)) {
        match right {
            None => (Some(self.some_customer_key()), (400, "InvalidRequest")),
            Some(_) if self.random.percent(50) => (None, (400, "InvalidRequest")),
            Some(right) => (Some((right + 1) % CUSTOMER_KEYS), (403, "AccessDenied")),
        }
    }
}

#[test]
fn what_time_decides_is_unclear_only_while_it_comes() {
    use crate::outcome::Span;
    let retention = Retention {
        mode: Mode::Governance,
        until: iso8601(2_000),
    };
    let holds = |sent_ms, answered_ms| {
        retention.holds(Span {
            sent_ms,
            answered_ms,
        })
    };
    assert_eq!(holds(1_000, 1_999), Certainty::Yes);
    assert_eq!(holds(1_000, 2_000), Certainty::Unclear);
    assert_eq!(holds(2_000, 2_100), Certainty::No);
}
