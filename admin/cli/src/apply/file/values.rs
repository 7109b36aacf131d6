//! Parsers for the values of a cluster file: sizes, durations, limits, rules and filters.
//!
//! Each parser returns the value in the form that the admin API reports, so that the two can be
//! compared.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use holdfast_admin_api::buckets::quotas::QuotaView;
use holdfast_admin_api::buckets::rate_limits::RateLimitView;
use holdfast_admin_api::storage::policies::{DemandRuleView, PolicyRegionView, RuleView};
use holdfast_model::regions::ObjectFilter;
use holdfast_types::{DriveClass, Layout};
use serde::de::{Error as _, Visitor};
use serde::{Deserialize, Deserializer};

use crate::storage::policies::copies;
use crate::text::units;

pub(super) fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map_err(D::Error::custom)
}

/// Parses the text as a `T`, and returns the canonical form that `T` displays.
pub(super) fn canonical<'de, D: Deserializer<'de>, T: FromStr<Err: fmt::Display> + fmt::Display>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    parsed(deserializer).map(|value: T| Some(value.to_string()))
}

/// Removes trailing slashes, because nodes report their folders without them.
pub(super) fn folders<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<String>>, D::Error> {
    let folders = Vec::<PathBuf>::deserialize(deserializer)?.into_iter();
    Ok(Some(folders.map(normalize_folder).collect()))
}

pub(super) fn drive_classes<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, DriveClass>, D::Error> {
    let classes = BTreeMap::<String, DriveClass>::deserialize(deserializer)?.into_iter();
    Ok(classes
        .map(|(folder, class)| (normalize_folder(folder.into()), class))
        .collect())
}

fn normalize_folder(folder: PathBuf) -> String {
    let folder: PathBuf = folder.components().collect();
    folder.display().to_string()
}

/// A visitor that accepts a number, or a string with a unit.
pub(super) struct Quantity {
    pub(super) expected: &'static str,
    pub(super) parse: fn(&str) -> Result<u64, String>,
}

impl Visitor<'_> for Quantity {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.expected)
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<u64, E> {
        u64::try_from(value).map_err(|_| E::custom("the value must not be negative"))
    }

    fn visit_str<E: serde::de::Error>(self, value: &str) -> Result<u64, E> {
        (self.parse)(value).map_err(E::custom)
    }
}

pub(super) fn size<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let size = Quantity {
        expected: "a size like 4096 or \"500GiB\"",
        parse: |text| Ok(units::size(text)?),
    };
    deserializer.deserialize_any(size).map(Some)
}

/// Parses a rate in bytes per second.
pub(super) fn rate<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    deserializer.deserialize_any(Quantity {
        expected: "a rate like \"100MiB\"",
        parse: crate::regions::bandwidth::rate,
    })
}

/// Parses a replication objective in seconds. 0 means no objective.
pub(super) fn objective<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<u64>, D::Error> {
    let objective = Quantity {
        expected: "a duration like \"15m\", or \"none\"",
        parse: copies::objective,
    };
    deserializer.deserialize_any(objective).map(Some)
}

/// Parses a quota. An omitted limit is removed.
pub(super) fn quota<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<QuotaView>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        deny_unknown_fields,
        expecting = "{ bytes = \"500GiB\", objects = 1000 }"
    )]
    struct Quota {
        #[serde(default, deserialize_with = "size")]
        bytes: Option<u64>,
        objects: Option<u64>,
    }
    let Quota { bytes, objects } = Quota::deserialize(deserializer)?;
    Ok(Some(QuotaView { bytes, objects }))
}

/// Parses a rate limit. An omitted limit is removed.
pub(super) fn rate_limit<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<RateLimitView>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        deny_unknown_fields,
        expecting = "{ requests_per_second = 200, bytes_per_second = \"100MiB\" }"
    )]
    struct RateLimit {
        requests_per_second: Option<u64>,
        #[serde(default, deserialize_with = "size")]
        bytes_per_second: Option<u64>,
    }
    let limit = RateLimit::deserialize(deserializer)?;
    if [limit.requests_per_second, limit.bytes_per_second].contains(&Some(0)) {
        return Err(D::Error::custom(
            "a rate limit must be at least 1; leave it out for no limit",
        ));
    }
    Ok(Some(RateLimitView {
        requests_per_second: limit.requests_per_second,
        bytes_per_second: limit.bytes_per_second,
    }))
}

pub(super) fn rules<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<RuleView>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Rule {
        #[serde(default)]
        prefix: String,
        #[serde(default, deserialize_with = "size")]
        from: Option<u64>,
        #[serde(default, deserialize_with = "size")]
        below: Option<u64>,
        #[serde(deserialize_with = "parsed")]
        layout: Layout,
        drive_class: Option<DriveClass>,
    }
    let rules = Vec::<Rule>::deserialize(deserializer)?.into_iter();
    let rules = rules.map(|rule| RuleView {
        prefix: rule.prefix,
        at_least_bytes: rule.from.unwrap_or(0),
        below_bytes: rule.below,
        layout: rule.layout.to_string(),
        drive_class: rule.drive_class,
    });
    Ok(Some(rules.collect()))
}

/// Parses a list of strings in the syntax of `--region-copy`.
pub(super) fn region_copies<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<PolicyRegionView>>, D::Error> {
    let texts = Vec::<String>::deserialize(deserializer)?;
    let regions: Result<_, _> = texts.iter().map(|it| copies::region_copy(it)).collect();
    regions.map(Some).map_err(D::Error::custom)
}

pub(super) fn copies_on_demand<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<DemandRuleView>>, D::Error> {
    #[derive(Deserialize)]
    #[serde(
        deny_unknown_fields,
        expecting = "{ region = \"west\", reads = 3, budget = \"500GiB\" }"
    )]
    struct Rule {
        region: String,
        #[serde(deserialize_with = "reads")]
        reads: u32,
        #[serde(deserialize_with = "size")]
        budget: Option<u64>,
    }
    let rules = Vec::<Rule>::deserialize(deserializer)?.into_iter();
    let rules = rules.map(|rule| DemandRuleView {
        region: rule.region,
        reads: rule.reads,
        budget_bytes: rule.budget.unwrap_or(0),
    });
    Ok(Some(rules.collect()))
}

/// Parses a number, or `"never"`.
fn reads<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let text = match toml::Value::deserialize(deserializer)? {
        toml::Value::String(text) => text,
        other => other.to_string(),
    };
    crate::storage::policies::on_demand::reads(&text).map_err(serde::de::Error::custom)
}

pub(super) fn copy_filters<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<Vec<ObjectFilter>>, D::Error> {
    #[derive(Default, Deserialize)]
    #[serde(
        deny_unknown_fields,
        default,
        expecting = "{ prefix = \"raw/\", from = \"1MiB\", tags = { keep = \"yes\" } }"
    )]
    struct Filter {
        prefix: String,
        tags: BTreeMap<String, String>,
        #[serde(deserialize_with = "size")]
        from: Option<u64>,
        #[serde(deserialize_with = "size")]
        below: Option<u64>,
        class: Option<String>,
    }
    let filters = Vec::<Filter>::deserialize(deserializer)?.into_iter();
    let filters = filters.map(|filter| ObjectFilter {
        prefix: filter.prefix,
        tags: filter.tags,
        at_least_bytes: filter.from.unwrap_or(0),
        below_bytes: filter.below,
        storage_class: filter.class,
    });
    Ok(Some(filters.collect()))
}
