//! Builds the text of a *cluster file*, the TOML description of a store that `holdfast admin apply`
//! takes. The `toml` crate quotes every value, so a name can't inject TOML syntax.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use toml::Value;

const HEADER: &str = "\
# Written by `holdfast admin export`. Apply it with `holdfast admin apply FILE`.
# Not included: access keys, tokens, snapshots, locks of history windows, the base of a fork,
# and the replication rules, ACLs and public access blocks of buckets.
";

/// The sections that are single tables.
pub(super) const GATEWAY: &str = "gateway";
pub(super) const CHECK: &str = "check";

/// The entries in the order in which they are printed.
#[derive(Default)]
pub(super) struct Document(Vec<Entry>);

/// One `[[section]]`.
pub(super) struct Entry {
    section: &'static str,
    fields: Vec<(&'static str, Value)>,
    comments: Vec<&'static str>,
}

impl Document {
    pub(super) fn push(&mut self, entry: Entry) {
        self.0.push(entry);
    }

    /// Returns the document as JSON, with a list of entries for each section.
    pub(super) fn json(&self) -> serde_json::Result<String> {
        let mut sections = BTreeMap::<_, Vec<BTreeMap<_, _>>>::new();
        for entry in &self.0 {
            let fields = entry.fields.iter().map(|(key, value)| (key, value));
            sections
                .entry(entry.section)
                .or_default()
                .push(fields.collect());
        }
        serde_json::to_string(&sections)
    }
}

impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEADER)?;
        for entry in &self.0 {
            match entry.section {
                section @ (GATEWAY | CHECK) => writeln!(f, "\n[{section}]")?,
                section => writeln!(f, "\n[[{section}]]")?,
            }
            for (key, value) in &entry.fields {
                writeln!(f, "{key} = {value}")?;
            }
            for comment in &entry.comments {
                writeln!(f, "# {comment}")?;
            }
        }
        Ok(())
    }
}

impl Entry {
    pub(super) const fn new(section: &'static str) -> Self {
        Self {
            section,
            fields: Vec::new(),
            comments: Vec::new(),
        }
    }

    pub(super) fn named(section: &'static str, name: &str) -> Self {
        Self::new(section).with("name", Some(name))
    }

    /// Adds a field, unless it is `None`.
    pub(super) fn with(mut self, key: &'static str, value: Option<impl Into<Value>>) -> Self {
        self.fields.extend(value.map(|value| (key, value.into())));
        self
    }

    pub(super) fn with_comment(mut self, comment: Option<&'static str>) -> Self {
        self.comments.extend(comment);
        self
    }
}

/// Returns the items as an array, or `None` if there are none.
pub(super) fn list(items: impl IntoIterator<Item = impl Into<Value>>) -> Option<Value> {
    let items: Vec<Value> = items.into_iter().map(Into::into).collect();
    (!items.is_empty()).then_some(Value::Array(items))
}

/// Returns an inline table of the fields that are not `None`.
pub(super) fn table<const N: usize>(fields: [(&str, Option<Value>); N]) -> Value {
    let given = fields
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), value?)));
    Value::Table(given.collect())
}

pub(super) fn quota(quota: QuotaView) -> Option<Value> {
    let fields = [
        ("bytes", quota.bytes.map(size)),
        ("objects", quota.objects.map(count)),
    ];
    (quota != QuotaView::default()).then(|| table(fields))
}

pub(super) fn rate_limit(limit: RateLimitView) -> Option<Value> {
    let fields = [
        ("requests_per_second", limit.requests_per_second.map(count)),
        ("bytes_per_second", limit.bytes_per_second.map(size)),
    ];
    (limit != RateLimitView::default()).then(|| table(fields))
}

/// Formats a size exactly, because applying a rounded size would change the setting.
pub(in crate::apply) fn size(bytes: u64) -> Value {
    const UNITS: [(&str, u64); 8] = [
        ("TiB", 1 << 40),
        ("TB", 1_000_000_000_000),
        ("GiB", 1 << 30),
        ("GB", 1_000_000_000),
        ("MiB", 1 << 20),
        ("MB", 1_000_000),
        ("KiB", 1 << 10),
        ("kB", 1000),
    ];
    with_unit(bytes, &UNITS)
}

pub(super) fn duration(seconds: u64) -> Value {
    with_unit(seconds, &[("h", 3600), ("m", 60), ("s", 1)])
}

/// Formats `number` with the first unit that divides it evenly.
fn with_unit(number: u64, units: &[(&str, u64)]) -> Value {
    let exact = units
        .iter()
        .find(|(_, factor)| number > 0 && number.is_multiple_of(*factor));
    exact.map_or_else(
        || count(number),
        |(unit, factor)| format!("{}{unit}", number / factor).into(),
    )
}

/// Converts a count. TOML's integers are signed, so a larger number becomes a string.
fn count(number: u64) -> Value {
    i64::try_from(number).map_or_else(|_| number.to_string().into(), Value::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::units;

    #[test]
    fn sizes_are_exact_and_read_back() {
        for (bytes, written) in [
            (0, "0"),
            (65537, "65537"),
            (500 << 30, "\"500GiB\""),
            (3_000_000_000, "\"3GB\""),
            (u64::MAX, "\"18446744073709551615\""),
        ] {
            assert_eq!(size(bytes).to_string(), written);
            assert_eq!(units::size(written.trim_matches('"')), Ok(bytes));
        }
        assert_eq!(duration(5400).to_string(), "\"90m\"");
    }

    #[test]
    fn special_characters_cannot_inject_toml() {
        for text in [
            "",
            "a\"\n[[user]]\nname = \"x",
            "'''\"\"\"\\",
            "\r\n\t\0\u{7f}é # $(x)",
            "\n'",
        ] {
            let tags = BTreeMap::from([(text.to_owned(), text.to_owned())]);
            let mut file = Document::default();
            file.push(Entry::named("bucket", text).with("tags", Some(tags)));
            let read: toml::Table = file.to_string().parse().unwrap();
            assert_eq!(read.len(), 1, "{file}");
            assert_eq!(read["bucket"][0]["name"].as_str(), Some(text));
            assert_eq!(read["bucket"][0]["tags"][text].as_str(), Some(text));
        }
    }
}
