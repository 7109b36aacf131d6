//! `holdfast admin clock`: shows whether the server's clock is trusted, and lets the operator
//! confirm that it is correct.
//!
//! The server pauses time-based deletion, such as lifecycle expiry, while its clock is
//! unsynchronised or has jumped.

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::maintenance::clock::ClockView;
use holdfast_model::status::ClockDoubt;

use crate::Admin;
use crate::text::dates;

#[derive(Debug, Args)]
pub struct ClockArgs {
    /// Confirm that the clock is correct, which resumes time-based deletion. Compare it with
    /// another clock first.
    #[arg(long)]
    confirm: bool,
}

impl Admin {
    /// Shows the clock. With `--confirm`, confirms it first.
    pub(crate) async fn clock(&self, args: &ClockArgs) -> anyhow::Result<()> {
        if !args.confirm {
            return self.show(api::GetClock, describe).await;
        }
        self.show(api::ConfirmClock, describe).await
    }
}

fn describe(clock: &ClockView) -> String {
    match doubt(clock) {
        None => format!("{}; the clock is trusted\n", dates::minute(clock.shown_ms)),
        Some(doubt) => format!("{doubt}\n"),
    }
}

/// Returns why the clock is not trusted and what to do, or `None` if it is trusted.
pub(crate) fn doubt(clock: &ClockView) -> Option<String> {
    let remedy = match clock.doubt? {
        ClockDoubt::Unsynchronised => {
            "Deletion resumes when the system reports a synchronised clock."
        }
        ClockDoubt::Jumped => "Deletion resumes when the clock is corrected.",
    };
    Some(format!(
        "the clock is not trusted: it shows {}, but {} was expected. Time-based deletion is \
         paused. {remedy} If the clock is correct, run `holdfast admin clock --confirm`",
        dates::minute(clock.shown_ms),
        dates::minute(clock.expected_ms)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_clock_message_has_both_times_and_the_remedy() {
        let trusted = ClockView {
            trusted: true,
            doubt: None,
            shown_ms: 951_782_400_000,
            expected_ms: 951_782_400_000,
            trusted_ms: 951_782_400_000,
        };
        assert_eq!(
            describe(&trusted),
            "2000-02-29 00:00 UTC; the clock is trusted\n"
        );
        let jumped = ClockView {
            trusted: false,
            doubt: Some(ClockDoubt::Jumped),
            shown_ms: trusted.shown_ms + 26 * 3_600_000 + 120_000,
            ..trusted
        };
        let text = describe(&jumped);
        for part in ["2000-03-01 02:02 UTC", "2000-02-29 00:00 UTC", "--confirm"] {
            assert!(text.contains(part), "{text}");
        }
    }
}
