//! Parses and formats a policy's rules for copies on demand.
//!
//! A *copy on demand* is a region's cached copy of an object that is often read there. A rule names
//! the region, the number of reads after which an object is copied, and a budget in bytes. With
//! `reads=never`, objects are copied to the region only by `holdfast pin`.

use holdfast_admin_api::storage::policies::DemandRuleView;
use holdfast_admin_api::units::bytes;
use holdfast_model::regions::DemandRule;
use holdfast_types::Region;

use crate::text::units;

/// Parses a rule such as `region=west,reads=3,budget=500GiB`.
pub(super) fn rule(text: &str) -> Result<DemandRuleView, String> {
    const FORM: &str = "give region, reads and budget once each: region=west,reads=3,budget=500GiB";
    let parts: Vec<_> = text.split(',').map(|it| it.split_once('=')).collect();
    let value = |name: &str| {
        let found = parts.iter().flatten().find(|it| it.0.trim() == name);
        let found = found.filter(|_| parts.len() == 3);
        found.map(|it| it.1.trim()).ok_or(FORM)
    };
    let (region, reads, budget) = (value("region")?, value("reads")?, value("budget")?);
    let region = Region::parse(region).map_err(|error| error.to_string())?;
    Ok(DemandRuleView {
        region: region.to_string(),
        reads: self::reads(reads)?,
        budget_bytes: units::size(budget)?,
    })
}

/// Parses a number of reads: at least 1, or `never`.
pub(crate) fn reads(text: &str) -> Result<u32, String> {
    match text.parse() {
        Err(_) if text == "never" => Ok(DemandRule::NEVER),
        Ok(reads @ 1..) => Ok(reads),
        _ => Err(format!(
            "`{text}` is not a number of reads: give 1 to {} reads, or `never`",
            DemandRule::MAX_READS
        )),
    }
}

/// Formats the rules with exact numbers and in sorted order, so that two lists can be compared.
pub(crate) fn rules_text(rules: &[DemandRuleView]) -> String {
    let text = |rule: &DemandRuleView| {
        let (region, reads, budget) = (&rule.region, rule.reads, rule.budget_bytes);
        format!("region={region},reads={reads},budget={budget}")
    };
    let mut texts: Vec<String> = rules.iter().map(text).collect();
    texts.sort();
    format!("[{}]", texts.join(", "))
}

/// Formats a rule as a line of `policy show`.
pub(super) fn describe(rule: &DemandRuleView) -> String {
    if rule.reads == DemandRule::NEVER {
        return format!(
            "  pins may bring objects to region {}, within {}\n",
            rule.region,
            bytes(rule.budget_bytes)
        );
    }
    format!(
        "  copied on demand to region {} at read {} there, within {}\n",
        rule.region,
        rule.reads,
        bytes(rule.budget_bytes)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_needs_each_field_once() {
        let parsed = rule("budget=2KiB, region=west, reads=3").unwrap();
        assert_eq!(rules_text(&[parsed]), "[region=west,reads=3,budget=2048]");
        for text in [
            "west",
            "region=west,reads=3",
            "region=west,reads=3,reads=4",
            "region=west,reads=3,budget=1,layout=2+1",
            "region=west,reads=-1,budget=1",
            "region=West,reads=3,budget=1",
        ] {
            assert!(rule(text).is_err(), "{text}");
        }
    }
}
