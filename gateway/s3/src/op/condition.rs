//! Conditional reads and writes.
//!
//! The protocol layer only parses conditions. The store evaluates them, and for a write it does so
//! inside the transaction. [`ReadConditions::check`] is the only implementation of the evaluation
//! order of RFC 9110 (13.2.2) and AWS.

use holdfast_model::timestamp::Timestamp;

use crate::error::S3Error;

/// An entity tag without its quotes: 32 hex digits, followed by `-<parts>` for a multipart object.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ETag(String);

impl ETag {
    /// Creates the ETag of a single-part object or a part from its MD5.
    pub fn from_md5(md5: &[u8; 16]) -> Self {
        Self(hex::encode(md5))
    }

    /// Creates an ETag from its stored form, which has no quotes.
    pub const fn from_stored(text: String) -> Self {
        Self(text)
    }

    /// Creates an ETag from text with or without quotes.
    pub fn from_text(text: &str) -> Self {
        let text = text.trim();
        let inner = text
            .strip_prefix('"')
            .and_then(|rest| rest.strip_suffix('"'));
        Self(inner.unwrap_or(text).to_owned())
    }

    /// Returns the ETag without quotes.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the ETag in quotes, as it is sent.
    pub fn quoted(&self) -> String {
        format!("\"{}\"", self.0)
    }
}

/// The value of an If-Match or If-None-Match header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ETagCondition {
    /// `*`: any object.
    Any,
    /// Any of these ETags.
    OneOf(Vec<ETag>),
}

impl ETagCondition {
    /// Returns whether the condition matches an object with this ETag.
    pub fn names(&self, etag: &ETag) -> bool {
        match self {
            Self::Any => true,
            Self::OneOf(tags) => tags.contains(etag),
        }
    }
}

/// The conditions of a read, or of a copy on its source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadConditions {
    /// Proceed only if the object's ETag matches.
    pub if_match: Option<ETagCondition>,
    /// Proceed only if the object's ETag does not match.
    pub if_none_match: Option<ETagCondition>,
    /// Proceed only if the object was modified after this time.
    pub if_modified_since: Option<Timestamp>,
    /// Proceed only if the object was not modified after this time.
    pub if_unmodified_since: Option<Timestamp>,
    /// Send the range only if the object matches this validator. Otherwise send the whole object.
    pub if_range: Option<IfRange>,
}

/// The validator of an If-Range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IfRange {
    /// An ETag, compared with strong comparison.
    ETag(ETag),
    /// Must equal Last-Modified; a later date does not match.
    Date(Timestamp),
}

/// The result of evaluating the conditions of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// All conditions hold.
    Proceed,
    /// The client's copy is current. A read responds with 304.
    NotModified {
        /// The name of the condition's header.
        condition: &'static str,
    },
    /// A condition does not hold: 412.
    Failed {
        /// The condition's header, as AWS writes it.
        condition: &'static str,
    },
}

impl ReadConditions {
    /// Returns whether a Range header applies to this object, according to RFC 9110 (13.1.5).
    pub fn allows_range(&self, etag: &ETag, last_modified: Timestamp) -> bool {
        match &self.if_range {
            None => true,
            Some(IfRange::ETag(wanted)) => wanted == etag,
            Some(IfRange::Date(date)) => date.as_seconds() == last_modified.as_seconds(),
        }
    }

    /// Returns the conditions as they apply at `now`. An If-Modified-Since in the future is
    /// removed, because AWS ignores it.
    #[must_use]
    pub fn at(&self, now: Timestamp) -> Self {
        Self {
            if_modified_since: self.if_modified_since.filter(|since| *since <= now),
            ..self.clone()
        }
    }

    /// Evaluates the conditions in the order of RFC 9110. If-Unmodified-Since is ignored if there
    /// is an If-Match, and If-Modified-Since is ignored if there is an If-None-Match.
    pub fn check(&self, etag: &ETag, last_modified: Timestamp) -> Verdict {
        let modified = last_modified.as_seconds();
        match (&self.if_match, self.if_unmodified_since) {
            (Some(condition), _) if !condition.names(etag) => {
                return Verdict::Failed {
                    condition: "If-Match",
                };
            }
            (None, Some(since)) if modified > since.as_seconds() => {
                return Verdict::Failed {
                    condition: "If-Unmodified-Since",
                };
            }
            _ => {}
        }
        match (&self.if_none_match, self.if_modified_since) {
            (Some(condition), _) if condition.names(etag) => Verdict::NotModified {
                condition: "If-None-Match",
            },
            (None, Some(since)) if modified <= since.as_seconds() => Verdict::NotModified {
                condition: "If-Modified-Since",
            },
            _ => Verdict::Proceed,
        }
    }

    /// Runs [`Self::check`] for a read, which fails with 304 or 412.
    ///
    /// # Errors
    /// `NotModified` or `PreconditionFailed`.
    pub fn check_read(&self, etag: &ETag, last_modified: Timestamp) -> Result<(), S3Error> {
        match self.check(etag, last_modified) {
            Verdict::Proceed => Ok(()),
            Verdict::NotModified { .. } => Err(S3Error::not_modified(etag, last_modified)),
            Verdict::Failed { condition } => Err(S3Error::precondition_failed(condition)),
        }
    }

    /// Runs [`Self::check`] for the source of a copy, which always fails with 412.
    ///
    /// # Errors
    /// `PreconditionFailed`.
    pub fn check_copy_source(&self, etag: &ETag, last_modified: Timestamp) -> Result<(), S3Error> {
        match self.check(etag, last_modified) {
            Verdict::Proceed => Ok(()),
            Verdict::NotModified { condition } | Verdict::Failed { condition } => {
                let header = format!("x-amz-copy-source-{condition}");
                Err(S3Error::precondition_failed(&header))
            }
        }
    }
}

/// The condition of a write on the current version of its key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WriteCondition {
    /// No condition.
    #[default]
    Always,
    /// `If-None-Match: *`: the key must have no current object (a delete marker counts as none).
    /// Fails with 412 and the Condition `If-None-Match`.
    IfAbsent,
    /// `If-Match: *`: the key must have a current object. Fails with 412, or with `NoSuchKey` for a
    /// delete.
    IfPresent,
    /// `If-Match: "..."`: the current object must have this ETag. Fails with 412 and the Condition
    /// `If-Match`, or with `NoSuchKey` if there is no object.
    IfETag(ETag),
    /// Any other combination of headers, evaluated as RFC 9110 (13.2.2) says.
    Other {
        /// `If-Match`.
        if_match: Option<ETagCondition>,
        /// `If-None-Match`.
        if_none_match: Option<ETagCondition>,
        /// `If-Unmodified-Since`.
        if_unmodified_since: Option<Timestamp>,
    },
}

impl WriteCondition {
    /// Returns whether the condition fails for a key without an object.
    pub const fn needs_object(&self) -> bool {
        match self {
            Self::Always | Self::IfAbsent => false,
            Self::IfPresent | Self::IfETag(_) => true,
            Self::Other { if_match, .. } => if_match.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::from_ms(1_000_000_500);

    fn tags(tags: &[&str]) -> Option<ETagCondition> {
        Some(ETagCondition::OneOf(
            tags.iter().map(|tag| ETag::from_text(tag)).collect(),
        ))
    }

    fn at(seconds: u64) -> Option<Timestamp> {
        Some(Timestamp::from_ms(seconds * 1000))
    }

    fn verdict(conditions: &ReadConditions) -> Verdict {
        conditions.check(&ETag::from_text("\"aa\""), NOW)
    }

    #[test]
    fn conditions_are_evaluated_in_the_order_of_the_rfc() {
        let failed = |condition| Verdict::Failed { condition };
        let not_modified = |condition| Verdict::NotModified { condition };
        let none = ReadConditions::default;
        let cases = [
            (none(), Verdict::Proceed),
            (
                ReadConditions {
                    if_match: tags(&["aa"]),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags(&["bb", "aa"]),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags(&["bb"]),
                    ..none()
                },
                failed("If-Match"),
            ),
            (
                ReadConditions {
                    if_none_match: tags(&["aa"]),
                    ..none()
                },
                not_modified("If-None-Match"),
            ),
            (
                ReadConditions {
                    if_none_match: Some(ETagCondition::Any),
                    ..none()
                },
                not_modified("If-None-Match"),
            ),
            (
                ReadConditions {
                    if_none_match: tags(&["bb"]),
                    ..none()
                },
                Verdict::Proceed,
            ),
            // Clients see whole seconds, so the object's extra half second is ignored.
            (
                ReadConditions {
                    if_modified_since: at(1_000_000),
                    ..none()
                },
                not_modified("If-Modified-Since"),
            ),
            (
                ReadConditions {
                    if_modified_since: at(999_999),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_unmodified_since: at(1_000_000),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_unmodified_since: at(999_999),
                    ..none()
                },
                failed("If-Unmodified-Since"),
            ),
            (
                ReadConditions {
                    if_match: tags(&["aa"]),
                    if_unmodified_since: at(1),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_none_match: tags(&["bb"]),
                    if_modified_since: at(2_000_000),
                    ..none()
                },
                Verdict::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags(&["bb"]),
                    if_none_match: tags(&["aa"]),
                    ..none()
                },
                failed("If-Match"),
            ),
        ];
        for (conditions, expected) in cases {
            assert_eq!(verdict(&conditions), expected, "{conditions:?}");
        }
    }

    #[test]
    fn future_if_modified_since_is_ignored() {
        let etag = ETag::from_text("aa");
        let conditions = ReadConditions {
            if_modified_since: at(1_000_001),
            ..ReadConditions::default()
        };
        let not_modified = Verdict::NotModified {
            condition: "If-Modified-Since",
        };
        assert_eq!(conditions.check(&etag, NOW), not_modified);
        assert_eq!(conditions.at(NOW).check(&etag, NOW), Verdict::Proceed);
        let later = Timestamp::from_ms(1_000_001_000);
        assert_eq!(conditions.at(later).check(&etag, NOW), not_modified);
    }

    #[test]
    fn a_read_answers_304_and_a_copy_412() {
        let etag = ETag::from_text("aa");
        let conditions = ReadConditions {
            if_none_match: Some(ETagCondition::Any),
            ..ReadConditions::default()
        };
        let read = conditions.check_read(&etag, NOW).unwrap_err();
        assert_eq!(read.status().as_u16(), 304);
        let copy = conditions.check_copy_source(&etag, NOW).unwrap_err();
        assert_eq!(copy.status().as_u16(), 412);
        assert_eq!(
            copy.extra("Condition"),
            Some("x-amz-copy-source-If-None-Match")
        );
    }
}
