//! The times from which replication rules apply, preserved across edits.
//!
//! A rule replicates only the versions written from its `from_ms` on, and the delete markers from
//! its `deletes_from_ms` on. A client always replaces all rules at once, so each new rule takes
//! these times from the old rules that covered its keys. Otherwise an edit could drop versions that
//! still wait to be sent, or send old versions that no rule had selected. It could also send old
//! deletes to a destination that was meant to keep those objects.

use super::LinkRule;

/// Sets the start times of `rules`. A rule takes the start of an `old` rule whose filter is the
/// same or wider. If there is none, it starts at `now_ms`.
pub(super) fn inherit(rules: &mut Vec<LinkRule>, old: &[LinkRule], now_ms: u64) {
    rules.retain(|rule| !rule.is_disabled || old.iter().any(|it| has_same_filter(it, rule)));
    let removed: Vec<_> = old
        .iter()
        .filter(|old| !rules.iter().any(|it| has_same_filter(it, old)))
        .collect();
    for rule in rules.iter_mut() {
        let same = old.iter().find(|it| has_same_filter(it, rule));
        let parent = same.or_else(|| old.iter().find(|it| includes(it, rule)));
        rule.from_ms = rule
            .from_ms
            .map(|_| parent.map_or(now_ms, |it| it.from_ms.unwrap_or(0)));
    }
    for index in 0..rules.len() {
        rules[index].deletes_from_ms =
            start_of_deletes(&rules[index], &rules[..index], old, now_ms);
    }
    // If an old rule was replaced by a wider one that starts later, add a rule with the old filter
    // and the old start. The old rule's unsent versions are then still replicated.
    for old in removed {
        if let Some(wider) = rules
            .iter()
            .find(|it| includes(it, old))
            .filter(|it| it.from_ms > old.from_ms)
        {
            rules.push(LinkRule {
                prefix: old.prefix.clone(),
                tags: old.tags.clone(),
                from_ms: old.from_ms,
                ..wider.clone()
            });
        }
    }
}

/// Returns the time from which `rule` replicates delete markers, or `None` if it replicates none.
/// That is the latest such time among the old rules that covered its keys. An old rule that
/// replicated no deletes counts as `now_ms`. `preceding_rules` holds the new rules that take precedence over
/// `rule`.
fn start_of_deletes(
    rule: &LinkRule,
    preceding_rules: &[LinkRule],
    old: &[LinkRule],
    now_ms: u64,
) -> Option<u64> {
    rule.deletes_from_ms.filter(|_| !rule.is_disabled)?;
    let mut from_ms = 0;
    for old in old
        .iter()
        .filter(|it| includes(it, rule) || includes(rule, it))
    {
        let shadows_old_rule = |it: &LinkRule| match it.is_disabled {
            true => old.is_disabled && has_same_filter(it, old),
            false => includes(it, old),
        };
        if has_same_filter(old, rule) || !preceding_rules.iter().any(shadows_old_rule) {
            from_ms = from_ms.max(old.deletes_from_ms.unwrap_or(now_ms));
            if includes(old, rule) {
                break;
            }
        }
    }
    Some(from_ms)
}

/// Whether `wider` selects every object that `rule` selects.
fn includes(wider: &LinkRule, rule: &LinkRule) -> bool {
    wider.selects(rule.prefix.as_bytes(), &rule.tags)
}

fn has_same_filter(a: &LinkRule, b: &LinkRule) -> bool {
    (&a.prefix, &a.tags) == (&b.prefix, &b.tags)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores each replication configuration in turn, at the times 1, 2, ... Returns `from_ms` and
    /// `deletes_from_ms` of each rule after the last one. A rule is written as `PREFIX:FLAGS`, with
    /// the flags `e` (existing objects), `d` (deletes) and `o` (off).
    fn start_times_after(documents: &[&str]) -> Vec<(Option<u64>, Option<u64>)> {
        let mut stored = Vec::new();
        for (now_ms, document) in (1..).zip(documents) {
            let rules =
                document
                    .split(' ')
                    .filter_map(|it| it.split_once(':'))
                    .map(|(prefix, flags)| LinkRule {
                        prefix: prefix.to_owned(),
                        from_ms: (!flags.contains('e')).then_some(0),
                        deletes_from_ms: flags.contains('d').then_some(0),
                        is_disabled: flags.contains('o'),
                        ..LinkRule::default()
                    });
            let (mut first, mut again) = (rules.clone().collect(), rules.collect());
            inherit(&mut first, &stored, now_ms);
            inherit(&mut again, &first, 99);
            assert_eq!(first, again, "storing {document} twice");
            stored = first;
        }
        stored
            .iter()
            .map(|it| (it.from_ms, it.deletes_from_ms))
            .collect()
    }

    #[test]
    fn a_rule_keeps_its_backlog_and_gains_no_older_versions() {
        assert_eq!(
            start_times_after(&["a:e :"]),
            [(None, None), (Some(1), None)]
        );
        assert_eq!(start_times_after(&[":", "a:"]), [(Some(1), None)]);
        assert_eq!(
            start_times_after(&["a:", ":"]),
            [(Some(2), None), (Some(1), None)]
        );
        assert_eq!(
            start_times_after(&[":o", ":", ":o", ":"]),
            [(Some(2), None)]
        );
    }

    #[test]
    fn earlier_deletes_are_never_applied() {
        assert_eq!(
            start_times_after(&["a:ed :e", "a:ed :ed"]),
            [(None, Some(0)), (None, Some(2))]
        );
        assert_eq!(start_times_after(&["a:e :ed", ":ed"]), [(None, Some(2))]);
        assert_eq!(
            start_times_after(&["a:e :ed", ":ed a:e"]),
            [(None, Some(2)), (None, None)]
        );
        assert_eq!(
            start_times_after(&["a:e :ed", "a:eo :ed"]),
            [(None, None), (None, Some(2))]
        );
        assert_eq!(
            start_times_after(&[":ed", ":edo", ":ed"]),
            [(None, Some(3))]
        );
    }
}
