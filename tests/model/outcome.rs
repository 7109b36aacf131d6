//! The set of acceptable responses to a request, derived from every error condition that applies to
//! it. A time-dependent condition may change while the request is in flight, and then either
//! response is acceptable.

use std::time::{SystemTime, UNIX_EPOCH};

use crate::support::http::Response;

/// An HTTP status and an S3 error code.
pub(crate) type Refusal = (u16, &'static str);

/// The interval from sending a request to receiving its response, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Span {
    pub(crate) sent_ms: u64,
    pub(crate) answered_ms: u64,
}

/// Milliseconds since 1970.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.expect("it is after 1970").as_millis() as u64
}

/// Whether a condition holds when the server evaluates it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certainty {
    Yes,
    No,
    /// It depends on the exact time.
    Unclear,
}

impl Certainty {
    /// Returns the negation.
    pub(crate) const fn not(self) -> Self {
        match self {
            Self::Yes => Self::No,
            Self::No => Self::Yes,
            Self::Unclear => Self::Unclear,
        }
    }
}

/// All errors that apply to a request. If several apply, the server may return any one of them.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    certain: Vec<Refusal>,
    possible: Vec<Refusal>,
}

impl Refusals {
    /// Adds an error that certainly applies.
    pub(crate) fn add(&mut self, refusal: Refusal) {
        self.certain.push(refusal);
    }

    /// Adds an error if `wrong` is true.
    pub(crate) fn add_if(&mut self, wrong: bool, refusal: Refusal) {
        if wrong {
            self.add(refusal);
        }
    }

    /// Adds an error as certain or possible, according to `is`.
    pub(crate) fn add_as(&mut self, is: Certainty, refusal: Refusal) {
        match is {
            Certainty::Yes => self.add(refusal),
            Certainty::No => {}
            Certainty::Unclear => self.possible.push(refusal),
        }
    }

    /// Adds all errors of `others`.
    pub(crate) fn add_all(&mut self, others: Self) {
        self.certain.extend(others.certain);
        self.possible.extend(others.possible);
    }

    /// Adds an alternative response for an error that already applies.
    pub(crate) fn or(&mut self, refusal: Refusal) {
        self.possible.push(refusal);
    }

    /// Returns whether the request succeeded. Fails the test if it should have failed, or failed
    /// with an unexpected error.
    #[track_caller]
    pub(crate) fn done(&self, answer: &Response) -> bool {
        if (200..300).contains(&answer.status) {
            assert!(
                self.certain.is_empty(),
                "done in spite of {:?}: {}",
                self.certain,
                answer.shown()
            );
            return true;
        }
        let found = (answer.status, answer.code());
        let mut expected = self.certain.iter().chain(&self.possible);
        assert!(
            expected.any(|refusal| *refusal == found),
            "expected {self:?}: {}",
            answer.shown()
        );
        false
    }
}
