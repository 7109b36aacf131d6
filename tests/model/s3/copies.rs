//! CopyObject: which attributes come from the source, which come from the request, and when the
//! bytes are rewritten.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::objects::written_version;
use super::wishes::{RequestedAttributes, with_source_key};
use crate::features::kms::KMS_KEY;
use crate::features::snapshots::split_alias;
use crate::outcome::Refusals;
use crate::reference::{Checksum, Version, Versioning};
use crate::run::{ENCRYPTION, Run};
use crate::support::client::{Call, encode};
use crate::support::digest::checksum;
use crate::support::http::Response;
use crate::support::xml::Element;

/// The attributes that a copy requests, and whether they replace the source's metadata.
struct Copy {
    wish: RequestedAttributes,
    replaces: bool,
}

impl Copy {
    fn on(&self, mut call: Call) -> Call {
        if self.replaces {
            call = call.header("x-amz-metadata-directive", "REPLACE");
        }
        if !self.wish.tags.is_empty() {
            call = call.header("x-amz-tagging-directive", "REPLACE");
        }
        self.wish.on(call)
    }

    /// Whether a copy onto itself would change nothing.
    fn changes_nothing(&self) -> bool {
        let is_encrypted =
            self.wish.customer_key.is_some() || self.wish.headers.contains_key(ENCRYPTION);
        !self.replaces && !is_encrypted
    }
}

impl Run {
    pub(crate) fn copy(&mut self) {
        let (from, to) = (self.some_view(), self.some_bucket());
        let (source_key, key) = (self.some_key(&from), self.some_key(&to));
        let id = self.some_version(&from, &source_key);
        let held = &self.buckets[&from];
        let source = match &id {
            Some(id) => held.version(&source_key, id),
            None => held.newest(&source_key),
        };
        let source = source.cloned();
        let condition = self.some_condition(&to, &key);
        let copy = self.some_copy(&to);
        let mut named = format!("/{from}/{}", encode(&source_key, true));
        if let Some(id) = &id {
            named.push_str(&format!("?versionId={id}"));
        }
        let call = condition.on(Call::object("PUT", &to, &key));
        let mut call = copy.on(call.header("x-amz-copy-source", &named));
        let source_condition = self.some_source_condition(source.as_ref());
        if let Some((name, value, _)) = &source_condition {
            call = call.header(name, value);
        }
        let mut refusals = Refusals::default();
        let opened_with = self.some_source_key(source.as_ref(), &mut refusals);
        let Some(answer) = self.write(&with_source_key(call, opened_with)) else {
            return;
        };
        condition.add_to(&mut refusals);
        match (&source, &id) {
            (Some(version), Some(_)) if version.is_marker => refusals.add((400, "InvalidRequest")),
            (Some(version), None) if version.is_marker => refusals.add((404, "NoSuchKey")),
            (None, Some(_)) => refusals.add((404, "NoSuchVersion")),
            (None, None) => refusals.add((404, "NoSuchKey")),
            _ => {}
        }
        let onto_itself = from == to && source_key == key && id.is_none();
        // A bucket's default encryption counts as a change, and so does dropping a customer's key.
        let is_encrypted_anew = self.buckets[&to].encrypts()
            || source
                .as_ref()
                .is_some_and(|it| it.headers.contains_key(KMS_KEY))
            || source
                .as_ref()
                .is_some_and(|source| source.customer_key.is_some());
        let illegal = onto_itself && copy.changes_nothing() && !is_encrypted_anew;
        refusals.add_if(illegal, (400, "InvalidRequest"));
        let fails = source_condition.is_some_and(|(_, _, holds)| !holds);
        refusals.add_if(fails, (412, "PreconditionFailed"));
        let len = source.as_ref().map_or(0, |source| source.body.len());
        refusals.add_all(self.refusals_of_object(&to, &key, &copy.wish, len));
        if refusals.done(&answer) {
            let source = source.expect("a source is there");
            let mut copy = copy;
            // Encrypted bytes stay at least SSE-S3, and a copy onto itself keeps its KMS key.
            if copy.wish.customer_key.is_none()
                && !self.kept_headers(&to, &copy.wish).contains_key(ENCRYPTION)
                && (source.customer_key.is_some() || source.headers.contains_key(ENCRYPTION))
            {
                let headers = &mut copy.wish.headers;
                headers.insert(ENCRYPTION.to_owned(), "AES256".to_owned());
                if split_alias(&from).map_or(&*from, |it| it.0) == to && source_key == key {
                    let kept = source.headers.clone().into_iter();
                    headers.extend(kept.filter(|it| it.0.starts_with(ENCRYPTION)));
                }
            }
            self.copied(&from, source, (&to, &key), copy, &answer);
        }
    }

    /// Draws a copy that either keeps its source's headers, except encryption, or replaces them.
    fn some_copy(&mut self, to: &str) -> Copy {
        let replaces = self.random.percent(40);
        let mut wish = self.draw_attributes(to);
        if !replaces {
            wish.headers.retain(|name, _| name.starts_with(ENCRYPTION));
        }
        Copy { wish, replaces }
    }

    fn copied(
        &mut self,
        from: &str,
        source: Version,
        (to, key): (&str, &str),
        copy: Copy,
        answer: &Response,
    ) {
        assert_eq!(answer.status, 200, "{}", answer.shown());
        let result = Element::parse(&answer.body);
        assert_eq!(result.name, "CopyObjectResult");
        if self.buckets[from].versioning != Versioning::Unversioned {
            let named = answer.header("x-amz-copy-source-version-id");
            assert_eq!(named, Some(source.id.as_str()));
        }
        let Copy { wish, replaces } = copy;
        let customer_key = wish.customer_key;
        let mut headers = self.kept_headers(to, &wish);
        if !replaces {
            headers.extend(without_encryption(&source.headers));
        }
        let is_as = |headers: &BTreeMap<String, String>| headers.contains_key(ENCRYPTION);
        let is_shared = customer_key.is_none()
            && source.customer_key.is_none()
            && is_as(&headers) == is_as(&source.headers)
            && !headers.contains_key(KMS_KEY)
            && !source.headers.contains_key(KMS_KEY);
        let etag = result.text_of("ETag").trim_matches('"').to_owned();
        // An object that is still at the source of an import is rewritten.
        let was_fetched =
            source.is_imported && self.buckets[from].is_importing() && etag != source.etag;
        // So is an object with less redundancy than its policy. Operator steps raise the parity
        // only from this layout.
        let was_weak = self.plan.layout().1 == "2+1" && etag != source.etag;
        let written = if is_shared && !was_fetched && !was_weak {
            assert_eq!(etag, source.etag);
            Version {
                body: Arc::clone(&source.body),
                checksum: source
                    .checksum
                    .clone()
                    .map(|found| joined(found, &source.body)),
                last_modified: None,
                ..source.clone()
            }
        } else {
            // The bytes are rewritten, as by a PUT.
            let algorithm = source.checksum.map(|checksum| checksum.algorithm);
            written_version(source.body, customer_key, algorithm.as_ref(), &etag)
        };
        let copied = Version {
            headers,
            tags: match wish.tags.is_empty() {
                true => source.tags,
                false => wish.tags,
            },
            lock: wish.lock,
            ..written
        };
        let mut id = answer.header("x-amz-version-id");
        if self.buckets[to].versioning == Versioning::Suspended {
            assert_eq!(id.take(), Some("null"), "unlike a PUT, a copy names it");
        }
        self.publish(to, key, copied, id);
    }

    /// A condition on the source of a copy, and whether it holds.
    fn some_source_condition(
        &mut self,
        source: Option<&Version>,
    ) -> Option<(&'static str, String, bool)> {
        let etag = format!("\"{}\"", source.map(|v| v.etag.as_str()).unwrap_or("x"));
        let wrong = "\"0123456789abcdef0123456789abcdef\"".to_owned();
        match self.random.below(10) {
            0 => Some(("x-amz-copy-source-if-match", etag, true)),
            1 => Some(("x-amz-copy-source-if-match", wrong, false)),
            2 => Some(("x-amz-copy-source-if-none-match", etag, false)),
            3 => Some(("x-amz-copy-source-if-none-match", wrong, true)),
            _ => None,
        }
    }
}

/// Returns the checksum of a copy. A composite CRC of the source becomes a full-object checksum.
fn joined(found: Checksum, body: &[u8]) -> Checksum {
    if found.kind != "COMPOSITE" || !found.algorithm.starts_with("CRC") {
        return found;
    }
    Checksum {
        value: checksum(&found.algorithm, body),
        kind: "FULL_OBJECT",
        ..found
    }
}

fn without_encryption(headers: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut headers = headers.clone();
    headers.retain(|name, _| !name.starts_with(ENCRYPTION));
    headers
}
