//! The reference model of object lock: when a version is protected, and which changes to its lock
//! are allowed.

use crate::outcome::{Certainty, Span, now_ms};
use crate::support::digest::iso8601;
use crate::support::http::Response;

/// How strict a retention is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Governance,
    Compliance,
}

impl Mode {
    /// AWS's name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Governance => "GOVERNANCE",
            Self::Compliance => "COMPLIANCE",
        }
    }
}

/// A retention that protects a version until a date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) mode: Mode,
    /// The date as in `2026-11-20T07:08:09.123Z`. Such strings sort chronologically.
    pub(crate) until: String,
}

impl Retention {
    /// Returns whether the retention was still in effect during `span`.
    pub(crate) fn holds(&self, span: Span) -> Certainty {
        if self.until > iso8601(span.answered_ms) {
            Certainty::Yes
        } else if self.until <= iso8601(span.sent_ms) {
            Certainty::No
        } else {
            Certainty::Unclear
        }
    }

    fn is_bypassed(&self, bypass: bool) -> bool {
        bypass && self.mode == Mode::Governance
    }
}

/// A version's retention and legal hold.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) retention: Option<Retention>,
    /// The legal hold, if it was ever set.
    pub(crate) hold: Option<bool>,
}

impl Lock {
    /// Returns whether neither a retention nor a legal hold was set.
    pub(crate) const fn is_empty(&self) -> bool {
        self.retention.is_none() && self.hold.is_none()
    }

    /// Returns whether the lock forbids deleting the version.
    pub(crate) fn holds(&self, bypass: bool, span: Span) -> Certainty {
        match &self.retention {
            _ if self.hold == Some(true) => Certainty::Yes,
            Some(retention) if !retention.is_bypassed(bypass) => retention.holds(span),
            _ => Certainty::No,
        }
    }

    /// Returns whether the retention lasts longer than any test.
    pub(crate) fn outlasts_a_run(&self) -> bool {
        let long = iso8601(now_ms() + 12 * 3_600_000);
        let retention = self.retention.as_ref();
        retention.is_some_and(|retention| retention.until > long)
    }

    /// Returns whether `new` may replace the retention. It must extend it in the same mode, unless
    /// the old retention is absent, expired or bypassed.
    pub(crate) fn may_become(
        &self,
        new: Option<&Retention>,
        bypass: bool,
        span: Span,
    ) -> Certainty {
        match (&self.retention, new) {
            (None, _) => Certainty::Yes,
            (Some(old), Some(new)) if new.mode == old.mode && new.until >= old.until => {
                Certainty::Yes
            }
            (Some(old), _) if old.is_bypassed(bypass) => Certainty::Yes,
            (Some(old), _) => old.holds(span).not(),
        }
    }

    /// Returns the lock as headers.
    pub(crate) fn headers(&self) -> Vec<(&'static str, String)> {
        let mut headers = Vec::new();
        if let Some(Retention { mode, until }) = &self.retention {
            headers.push((MODE, mode.name().to_owned()));
            headers.push((UNTIL, until.clone()));
        }
        if let Some(on) = self.hold {
            headers.push((HOLD, status(on).to_owned()));
        }
        headers
    }

    /// Compares the lock with a response's headers.
    pub(crate) fn compare(&self, answer: &Response) {
        let found: Vec<(&str, String)> = [MODE, UNTIL, HOLD]
            .into_iter()
            .filter_map(|name| Some((name, answer.header(name)?.to_owned())))
            .collect();
        assert_eq!(found, self.headers(), "{}", answer.shown());
    }
}

/// Returns AWS's name for a legal hold's state.
pub(crate) const fn status(on: bool) -> &'static str {
    match on {
        true => "ON",
        false => "OFF",
    }
}

/// The retention that a bucket applies to new versions that request none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DefaultRetention {
    pub(crate) mode: Mode,
    pub(crate) days: u64,
}

impl DefaultRetention {
    /// Returns the default retention from a response, and checks its date for a version written
    /// during `span`.
    pub(crate) fn given(&self, span: Span, answer: &Response) -> Retention {
        let until = answer.header(UNTIL).expect("a default is given");
        let after = |ms| iso8601(ms + self.days * 24 * 3_600_000);
        let (first, last) = (after(span.sent_ms), after(span.answered_ms));
        assert!(
            first.as_str() <= until && until <= last.as_str(),
            "{until} is not from {first} to {last}"
        );
        Retention {
            mode: self.mode,
            until: until.to_owned(),
        }
    }
}

pub(crate) const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
