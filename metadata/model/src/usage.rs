//! Usage reports, as the admin API and S3 return them, and the parameters that select one.

use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The length of the periods that are kept for [`KEPT_MINUTES`].
pub const MINUTE_MS: u64 = 60_000;
/// The length of the periods that are kept for [`KEPT_DAYS`]. Days are in UTC.
pub const DAY_MS: u64 = 86_400_000;
/// How far back a report by minutes reaches.
pub const KEPT_MINUTES: u64 = 60;
/// How far back a report by days reaches: the current month, and the 13 before it.
pub const KEPT_DAYS: u64 = 430;
/// Maximum number of folders of a bucket whose last read is recorded.
pub const MAX_FOLDERS: usize = 1000;

/// The parameters of a request for a report, as the client sent them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UsageParameters {
    /// A [`Grouping`]. The default is `bucket`.
    pub by: Option<String>,
    /// The first day. The default is the first of the month of `to`.
    pub from: Option<String>,
    /// The last day. The default is today.
    pub to: Option<String>,
    /// The number of recent minutes, instead of days.
    pub minutes: Option<String>,
    /// Limits the report to the bucket with this name.
    pub bucket: Option<String>,
}

/// Validated [`UsageParameters`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageQuery {
    /// How the rows are grouped.
    pub by: Grouping,
    /// [`MINUTE_MS`] or [`DAY_MS`].
    pub period_ms: u64,
    /// The start of the first period.
    pub first_ms: u64,
    /// The start of the last period.
    pub last_ms: u64,
    /// Limits the report to the bucket with this name.
    pub bucket: Option<String>,
}

/// How the rows of a report are grouped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the names say it")]
pub enum Grouping {
    Account,
    Bucket,
    User,
    Key,
}

/// An invalid parameter of a request for a report.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{parameter}` must be {expected}")]
pub struct InvalidUsageParameter {
    parameter: &'static str,
    expected: String,
}

/// The usage of a span of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageReport {
    /// How the rows are grouped.
    pub by: Grouping,
    /// The rows with the most space first, then those with the most requests.
    pub rows: Vec<UsageRow>,
    /// Whether further rows were left out. `total` and `periods` include them.
    pub is_truncated: bool,
    /// The sum of all rows.
    pub total: Figures,
    /// A minute or a day.
    pub period_seconds: u64,
    /// The totals of each period of the span, the oldest first.
    pub periods: Vec<UsagePeriod>,
}

/// The usage of an account, a bucket, a user or a key. Names that don't apply are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "docs/usage.md describes them")]
pub struct UsageRow {
    pub account: String,
    pub account_id: String,
    pub bucket: String,
    pub user: String,
    pub key: String,
    #[serde(flatten)]
    pub figures: Figures,
}

/// The usage of one minute or one day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsagePeriod {
    /// When it began.
    pub start_ms: u64,
    /// Its totals.
    #[serde(flatten)]
    pub figures: Figures,
}

/// Traffic and storage figures. The storage figures don't apply to users, to access keys, or to
/// reports by minutes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "docs/usage.md describes them")]
pub struct Figures {
    pub requests: u64,
    pub client_errors: u64,
    pub server_errors: u64,
    pub throttled: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub stored_bytes: u64,
    pub raw_bytes: u64,
    pub average_stored_bytes: u64,
    pub average_raw_bytes: u64,
}

/// The top-level folders in one page of a bucket's listing. A folder can continue in the next page.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderPage {
    /// The folders, by name.
    pub folders: Vec<FolderUsage>,
    /// The value of `after` for the next page.
    pub next: Option<String>,
}

/// The last read and the size of a top-level folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderUsage {
    /// See [`top_folder`].
    pub folder: String,
    /// The start of the day of its last read. `None` if it was never read.
    pub last_read_ms: Option<u64>,
    /// Whether `last_read_ms` is exact. If false, it is only an upper bound: the last read was on
    /// that day or earlier, or there was none.
    pub is_exact: bool,
    /// Its current objects in this page, if sizes were requested.
    pub objects: Option<u64>,
    /// Their size.
    pub bytes: Option<u64>,
}

/// Returns a key up to and including its first slash, or the empty name if it has none.
pub fn top_folder(key: &str) -> &str {
    key.find('/').map_or("", |slash| &key[..=slash])
}

/// Returns the start of the day that contains `ms`.
pub const fn start_of_day(ms: u64) -> u64 {
    ms - ms % DAY_MS
}

impl Grouping {
    /// Returns the value of the parameter `by`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Account => "account",
            Self::Bucket => "bucket",
            Self::User => "user",
            Self::Key => "key",
        }
    }
}

impl UsageParameters {
    /// Validates the parameters, and fills in the defaults.
    ///
    /// # Errors
    /// The first invalid parameter. A day whose usage has expired is invalid.
    pub fn resolve(&self, now_ms: u64) -> Result<UsageQuery, InvalidUsageParameter> {
        use Grouping::{Account, Bucket, Key, User};
        let by = [Account, Bucket, User, Key]
            .into_iter()
            .find(|it| it.as_str() == self.by.as_deref().unwrap_or("bucket"))
            .ok_or_else(|| invalid("by", "account, bucket, user or key"))?;
        let bucket = self.bucket.clone();
        if bucket.iter().any(|it| it.contains(char::is_control)) {
            return Err(invalid("bucket", "the name of a bucket"));
        }
        let (period_ms, (first_ms, last_ms)) = match &self.minutes {
            Some(minutes) => (MINUTE_MS, self.minutes(minutes, now_ms)?),
            None => (DAY_MS, self.days(start_of_day(now_ms))?),
        };
        Ok(UsageQuery {
            by,
            period_ms,
            first_ms,
            last_ms,
            bucket,
        })
    }

    fn minutes(&self, text: &str, now_ms: u64) -> Result<(u64, u64), InvalidUsageParameter> {
        let last_ms = now_ms - now_ms % MINUTE_MS;
        match text.parse() {
            Ok(minutes @ 1..=KEPT_MINUTES) if self.from.is_none() && self.to.is_none() => {
                Ok((last_ms.saturating_sub((minutes - 1) * MINUTE_MS), last_ms))
            }
            _ => Err(invalid(
                "minutes",
                format!("1 to {KEPT_MINUTES}, without `from` and `to`"),
            )),
        }
    }

    fn days(&self, today_ms: u64) -> Result<(u64, u64), InvalidUsageParameter> {
        let to_ms = match &self.to {
            Some(to) => parse_day("to", to)?,
            None => today_ms,
        };
        let last_ms = to_ms.min(today_ms);
        let first_of_month = format!("{}-01", &format_day(to_ms)[.."YYYY-MM".len()]);
        let first_ms = parse_day("from", self.from.as_ref().unwrap_or(&first_of_month))?;
        let oldest_ms = today_ms.saturating_sub(KEPT_DAYS * DAY_MS);
        if !(oldest_ms..=last_ms).contains(&first_ms) {
            let oldest = format_day(oldest_ms);
            let expected = format!("{oldest} or later, and not after `to` or today");
            return Err(invalid("from", expected));
        }
        Ok((first_ms, last_ms))
    }
}

fn parse_day(parameter: &'static str, text: &str) -> Result<u64, InvalidUsageParameter> {
    let start = Timestamp::from_iso8601(&format!("{text}T00:00:00Z"));
    let start = start.ok_or_else(|| invalid(parameter, "a day such as 2027-01-31"))?;
    Ok(start.as_ms())
}

fn format_day(ms: u64) -> String {
    Timestamp::from_ms(ms).iso8601()[.."YYYY-MM-DD".len()].to_owned()
}

fn invalid(parameter: &'static str, expected: impl Into<String>) -> InvalidUsageParameter {
    InvalidUsageParameter {
        parameter,
        expected: expected.into(),
    }
}
