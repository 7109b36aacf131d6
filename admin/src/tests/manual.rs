//! Checks that the manual matches the code.

use std::collections::BTreeMap;

use holdfast_admin_api::api;
use holdfast_admin_api::findings::Code;

use super::server::{Server, drives};

/// Returns the cells of each table row in a page whose first cell is in backticks.
fn rows(page: &str) -> Vec<Vec<String>> {
    let file = format!("../docs/{page}");
    let text = std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{file}: {error}"));
    let rows = text.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| {
        let cells = row.trim_matches('|').split(" | ");
        let bare = |cell: &str| cell.trim().trim_matches('`').to_owned();
        cells.map(bare).collect()
    })
    .collect()
}

/// Normalizes `METHOD /path` by removing the names of its placeholders.
fn bare(route: &str) -> String {
    let segments = route.split('/');
    let bare = segments.map(|one| if one.starts_with('{') { "{}" } else { one });
    bare.collect::<Vec<_>>().join("/")
}

#[test]
fn each_route_of_the_admin_api_is_in_the_manual_and_the_other_way_round() {
    let is_api = |route: &String| route.contains(" /admin/v1/");
    let documented = rows("admin-routes.md").into_iter();
    let mut documented: Vec<String> = documented
        .map(|row| {
            format!(
                "{} {}",
                bare(&row[0]),
                row.get(1).map_or("", String::as_str)
            )
        })
        .filter(is_api)
        .collect();
    let mut there: Vec<String> = api::routes()
        .map(|route| {
            let mark = if route.options.needs_all_rights {
                "` and all rights"
            } else {
                ""
            };
            format!(
                "{} {} {}{mark}",
                route.method,
                bare(route.path),
                route.action
            )
        })
        .filter(is_api)
        .collect();
    documented.sort();
    there.sort();
    assert_eq!(documented, there);
}

#[tokio::test]
async fn each_metric_is_in_the_manual_with_its_type_and_the_other_way_round() {
    let kinds = ["counter", "gauge", "histogram"];
    let documented = rows("metrics.md").into_iter();
    let documented: BTreeMap<String, String> = documented
        .filter(|row| kinds.contains(&row[1].as_str()))
        .map(|row| (row[0].clone(), row[1].clone()))
        .collect();
    let page = Server::start(drives(0)).await.admin.metrics_page().await;
    let page = page.unwrap();
    let there = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let there: BTreeMap<String, String> = there
        .filter_map(|line| line.split_once(' '))
        .map(|(name, kind)| (name.to_owned(), kind.to_owned()))
        .collect();
    assert_eq!(documented, there);
}

/// Returns the trimmed lines of the alert rules.
fn alert_rules() -> Vec<String> {
    let file = "../docker/cluster/monitoring/alerts.yaml";
    let text = std::fs::read_to_string(file).unwrap();
    text.lines().map(|line| line.trim().to_owned()).collect()
}

#[test]
fn the_alert_rules_and_the_manual_are_one_list() {
    let lines = alert_rules();
    let after = |prefix| lines.iter().filter_map(move |it| it.strip_prefix(prefix));
    let severities = after("labels: {severity: ").map(|it| it.trim_end_matches('}'));
    let rules: Vec<(&str, &str)> = after("- alert: ").zip(severities).collect();
    assert_eq!(rules.len(), after("- alert: ").count());
    let rows = rows("monitoring.md");
    let documented = rows.iter().map(|row| (row[0].as_str(), row[1].as_str()));
    let documented: Vec<_> = documented
        .filter(|row| ["page", "look"].contains(&row.1))
        .collect();
    assert_eq!(rules, documented);
    assert!(rules.contains(&("NoDatabaseLeader", "page")));
}

/// A misspelt name would make a rule that never fires.
#[test]
fn the_alert_rules_use_only_metrics_and_finding_codes_that_exist() {
    let (rules, rows) = (alert_rules().join(" "), rows("metrics.md"));
    let words = rules.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    for metric in words.filter(|word| word.starts_with("holdfast_")) {
        assert!(rows.iter().any(|row| row[0] == metric), "{metric}");
    }
    for selector in rules.split("holdfast_finding{").skip(1) {
        let (_, codes) = selector.split_once("code").unwrap();
        for code in codes.split('"').nth(1).unwrap().split('|') {
            let parsed: Code = serde_json::from_value(code.into()).unwrap();
            assert_ne!(parsed, Code::Unknown, "{code}");
        }
    }
}
