//! Parses and formats a policy's copies in other regions.

use std::fmt::Write as _;

use holdfast_admin_api::storage::policies::{PolicyRegionView, PolicyView};
use holdfast_admin_api::units::{bytes, duration};
use holdfast_model::regions::ObjectFilter;
use holdfast_types::DriveClass;

use crate::text::units::{self, object_size};

/// Parses `REGION[=LAYOUT][@CLASS]`.
pub(crate) fn region_copy(text: &str) -> Result<PolicyRegionView, String> {
    let (text, drive_class) = match text.split_once('@') {
        Some((text, class)) => (text, Some(drive_class(class)?)),
        None => (text, None),
    };
    let (region, layout) = match text.split_once('=') {
        Some((region, layout)) => (region, Some(layout)),
        None => (text, None),
    };
    let region = holdfast_types::Region::parse(region).map_err(|error| error.to_string())?;
    let layout = layout.map(str::parse::<holdfast_types::Layout>).transpose();
    let layout = layout.map_err(|error| error.to_string())?;
    Ok(PolicyRegionView {
        region: region.to_string(),
        layout: layout.map(|layout| layout.to_string()),
        drive_class,
    })
}

pub(super) fn drive_class(text: &str) -> Result<DriveClass, String> {
    text.parse::<DriveClass>()
        .map_err(|error| error.to_string())
}

/// The inverse of [`region_copy`].
pub(crate) fn region_copy_text(copy: &PolicyRegionView) -> String {
    let mut text = copy.region.clone();
    text.extend(copy.layout.iter().map(|layout| format!("={layout}")));
    text.extend(copy.drive_class.iter().map(|class| format!("@{class}")));
    text
}

/// Parses a filter such as `prefix=raw/,tag=KEY=VALUE,from=1MiB,below=1GiB,class=STANDARD`.
pub(super) fn filter(text: &str) -> Result<ObjectFilter, String> {
    let mut filter = ObjectFilter::default();
    let mut given_conditions = Vec::new();
    for part in text.split(',') {
        let (name, value) = part
            .split_once('=')
            .ok_or_else(|| format!("`{part}` has no `=`"))?;
        let (name, mut tag) = (name.trim(), None);
        match name {
            "prefix" => filter.prefix = super::checked_prefix(value),
            "from" => filter.at_least_bytes = object_size(value.trim())?,
            "below" => filter.below_bytes = Some(object_size(value.trim())?),
            "class" if value.trim().is_empty() => {
                return Err("class= needs a storage class".to_owned());
            }
            "class" => filter.storage_class = Some(value.trim().to_owned()),
            "tag" => {
                let pair = value.split_once('=').filter(|(key, _)| !key.is_empty());
                let (key, value) = pair.ok_or("a tag is written tag=KEY=VALUE")?;
                filter.tags.insert(key.to_owned(), value.to_owned());
                tag = Some(key);
            }
            _ => {
                return Err(format!(
                    "unknown condition `{name}`: use prefix, tag, from, below or class"
                ));
            }
        }
        if given_conditions.contains(&(name, tag)) {
            return Err(format!(
                "`{name}` is given twice: repeat --copy-filter for alternatives"
            ));
        }
        given_conditions.push((name, tag));
    }
    Ok(filter)
}

/// Parses a recovery point objective in seconds. 0 means no objective.
pub(crate) fn objective(text: &str) -> Result<u64, String> {
    match text.trim() {
        "0" | "none" => Ok(0),
        text => Ok(units::duration(text)?.as_secs().max(1)),
    }
}

/// Formats the lines of `policy show` about copies in other regions.
pub(super) fn describe(policy: &PolicyView) -> String {
    let mut text = String::new();
    for copy in &policy.regions {
        let layout = copy.layout.as_ref();
        let layout = layout.map_or_else(String::new, |layout| format!(", as {layout}"));
        let class = copy.drive_class.as_ref();
        let class = class.map_or_else(String::new, |class| format!(", on {class}"));
        let _ = writeln!(text, "  copied to region {}{layout}{class}", copy.region);
    }
    if !policy.regions.is_empty() {
        let _ = writeln!(text, "  commit mode: {}", policy.commit);
    }
    for filter in &policy.filters {
        let _ = writeln!(text, "  copy filter: {}", describe_filter(filter));
    }
    if let Some(seconds) = policy.objective_seconds {
        let _ = writeln!(text, "  recovery point objective: {}", duration(seconds));
    }
    text.extend(policy.on_demand.iter().map(super::on_demand::describe));
    text
}

/// Describes the objects that a filter selects.
pub(super) fn describe_filter(filter: &ObjectFilter) -> String {
    let mut parts = vec![match filter.prefix.as_str() {
        "" => "all keys".to_owned(),
        prefix => format!("keys that begin with `{prefix}`"),
    }];
    parts.extend(
        filter
            .tags
            .iter()
            .map(|(key, value)| format!("tagged {key}={value}")),
    );
    if filter.at_least_bytes > 0 {
        parts.push(format!("from {}", bytes(filter.at_least_bytes)));
    }
    parts.extend(
        filter
            .below_bytes
            .map(|below| format!("below {}", bytes(below))),
    );
    parts.extend(
        filter
            .storage_class
            .iter()
            .map(|class| format!("of class {class}")),
    );
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_filters_parse_and_invalid_ones_are_rejected() {
        let read =
            filter("prefix=a=1/, tag=k=v=w,tag=empty=,from=1KiB,below=2KiB,class=VIDEO").unwrap();
        assert_eq!(
            describe_filter(&read),
            "keys that begin with `a=1/`, tagged empty=, tagged k=v=w, from 1.00 KiB, below 2.00 KiB, of class VIDEO"
        );
        for text in [
            "",
            "raw/",
            "tag=k",
            "class=",
            "size=1",
            "prefix=a,prefix=b",
            "tag=k=1,tag=k=2",
        ] {
            assert!(filter(text).is_err(), "{text}");
        }
    }
}
