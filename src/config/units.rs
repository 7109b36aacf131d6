//! Units in the configuration file: every setting named `*_bytes` or `*_seconds` takes a number, or a string with a
//! unit. The strings are replaced by numbers before the file is deserialized, so no section has to know about units.

use std::ops::Range;

use holdfast_admin_cli::text::invalid::{Invalid, position};
use holdfast_admin_cli::text::units;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// Returns `text` with each size or duration string replaced by its number. Also rejects shell
/// variables in strings.
pub(super) fn resolve(text: &str) -> Result<String, Invalid> {
    // Syntax errors are reported later, by deserialization.
    let Ok(document) = DeTable::parse(text) else {
        return Ok(text.to_owned());
    };
    let mut numbers = Vec::new();
    for (section, settings) in document.get_ref() {
        for (name, value) in settings.get_ref().as_table().into_iter().flatten() {
            let setting = format!("{}.{}", section.get_ref(), name.get_ref());
            for (span, written) in strings(value) {
                let invalid = |reason| Invalid {
                    at: Some(position(text, span.start)),
                    reason: format!("{setting}: {reason}"),
                };
                // Don't check drive folders for shell variables. They are never created, so no harm
                // is done, and a missing drive must not stop the server from starting.
                if setting != "storage_node.drives" {
                    super::check_expanded(written.as_ref()).map_err(invalid)?;
                }
                let number = match setting.rsplit_once('_') {
                    Some((_, "bytes")) => units::size(written),
                    Some((_, "seconds")) => units::seconds(written),
                    _ => continue,
                };
                let number = number.map_err(|error| invalid(error.to_string()))?;
                numbers.push((span, number));
            }
        }
    }
    numbers.sort_by_key(|(span, _)| span.start);
    let mut resolved = text.to_owned();
    for (span, number) in numbers.into_iter().rev() {
        resolved.replace_range(span, &number.to_string());
    }
    Ok(resolved)
}

/// The value if it is a string, or the strings in it if it is a list or a table.
fn strings<'a>(value: &'a Spanned<DeValue<'_>>) -> Vec<(Range<usize>, &'a str)> {
    match value.get_ref() {
        DeValue::String(string) => vec![(value.span(), string.as_ref())],
        DeValue::Array(items) => items.iter().flat_map(strings).collect(),
        DeValue::Table(table) => table.values().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn a_setting_takes_a_number_or_a_string_with_a_unit() {
        let with_units = "\u{feff}gateway = { memory_budget_bytes = '256MiB', idle_timeout_seconds = \"10m\" }\r\n\
            storage_node.reserve_bytes = \"1.5 TiB\" # größer\r\n\
            [worker]\r\n\
            sample_after_seconds = [\"1m\", 120, \"1h 30m\"]\r\n\
            rebalance_least_bytes = \"2GB\"\r\n\
            lifecycle_day_seconds = \"1d\"\r\n";
        let with_numbers = "[gateway]\nmemory_budget_bytes = 268435456\nidle_timeout_seconds = 600\n\
            [storage_node]\nreserve_bytes = 1649267441664\n\
            [worker]\nsample_after_seconds = [60, 120, 5400]\n\
            rebalance_least_bytes = 2000000000\nlifecycle_day_seconds = 86400\n";
        let config = |text| Config::parse(text).unwrap().0;
        assert_eq!(config(with_units), config(with_numbers));
    }

    #[test]
    fn unit_errors_name_the_setting_and_line() {
        for (text, expected) in [
            (
                "[gateway]\n\nmemory_budget_bytes = \"1h\"",
                "line 3, column 23: gateway.memory_budget_bytes: not a size: `1h`",
            ),
            (
                "[worker]\nsample_after_seconds = [1, \"1GiB\", 3]",
                "line 2, column 28: worker.sample_after_seconds: not a duration",
            ),
            (
                "[gateway]\nidle_timeout_seconds = \"2d\"",
                "line 2, column 24: gateway.idle_timeout_seconds: 172800 is not between",
            ),
            (
                "[worker]\ndrive_gone_seconds = 1.5",
                "line 2, column 22: invalid type: floating point `1.5`, expected a whole number",
            ),
            (
                "[worker]\nquarantine_seconds = \"7d\"\nquarantin_seconds = \"7d\"",
                "line 3, column 1: unknown field `quarantin_seconds`",
            ),
        ] {
            let message = Config::parse(text).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text:?}: {message}");
        }
    }
}
