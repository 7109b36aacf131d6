//! Generates the tables of `docs/admin-routes.md` and `docs/metrics.md`, and checks that they are current.
//!
//! A table follows a line `<!-- generated: PREFIX ... -->`. Each row goes to the table with the longest prefix of its
//! key. The text around the tables is edited in the page.

use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::route::Route;

use super::server::{Server, drives};

#[test]
fn the_routes_page_is_current() {
    let rows = api::routes().filter_map(|route| {
        let key = route.path.strip_prefix("/admin/v1/")?;
        let rights = match route.options.needs_all_rights {
            true => " and all rights",
            false => "",
        };
        let (method, path, action) = (&route.method, route.path, route.action);
        let description = describe(route);
        let line = format!("| `{method} {path}` | `{action}`{rights} | {description} |");
        Some((key, line))
    });
    assert_current(
        "admin-routes.md",
        "| route | action | description |",
        rows.collect(),
    );
}

#[tokio::test]
async fn the_metrics_page_is_current() {
    let scrape = Server::start(drives(0)).await.admin.metrics_page().await;
    let scrape = scrape.unwrap();
    assert_current(
        "metrics.md",
        "| name | type | description |",
        metric_rows(&scrape),
    );
}

/// The key that selects and sorts a row, and its line of Markdown.
type Row<'a> = (&'a str, String);

/// Returns the description of a route, followed by its query parameters.
fn describe(route: &Route) -> String {
    let (description, names) = (route.description.trim(), route.query);
    match names.is_empty() {
        true => description.to_owned(),
        false => format!("{description} `?{}`", names.join("&")),
    }
}

fn metric_rows(scrape: &str) -> Vec<Row<'_>> {
    let types = scrape.lines().filter_map(|it| it.strip_prefix("# TYPE "));
    let rows = types.map(|line| {
        let (name, kind) = line.split_once(' ').unwrap();
        let (_, rest) = scrape.split_once(&format!("# HELP {name} ")).unwrap();
        let help = rest.lines().next().unwrap();
        let key = name.trim_start_matches("holdfast_");
        (key, format!("| `{name}` | {kind} | {help} |"))
    });
    rows.collect()
}

fn assert_current(page: &str, header: &str, rows: Vec<Row<'_>>) {
    let file = format!("../docs/{page}");
    let read = || std::fs::read_to_string(&file).unwrap();
    let current = fill_tables(&read(), header, rows);
    if super::is_update() && read() != current {
        std::fs::write(&file, &current).unwrap();
    }
    assert!(
        read() == current,
        "docs/{page} is out of date: run `HOLDFAST_UPDATE=1 cargo test -p holdfast-admin is_current`"
    );
}

/// Replaces all tables of `page`. They have three columns.
fn fill_tables(page: &str, header: &str, mut rows: Vec<Row<'_>>) -> String {
    rows.sort();
    let markers: Vec<&str> = rows.iter().map(|(key, _)| marker_of(page, key)).collect();
    let mut lines = Vec::new();
    for line in page.lines().filter(|line| !line.starts_with('|')) {
        lines.push(line);
        if line.starts_with(MARKER) {
            lines.extend([header, "|---|---|---|"]);
            let own = rows.iter().zip(&markers).filter(|(_, it)| **it == line);
            lines.extend(own.map(|((_, row), _)| row.as_str()));
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the marker line that starts the table for `key`.
fn marker_of<'a>(page: &'a str, key: &str) -> &'a str {
    let matches = page.lines().filter_map(|line| {
        let prefixes = line.strip_prefix(MARKER)?.split_whitespace();
        let matching = prefixes.filter(|prefix| key.starts_with(prefix));
        Some((matching.map(str::len).max()?, line))
    });
    let Some((_, line)) = matches.max() else {
        panic!("no table for {key}: add a prefix of it to a `{MARKER}` line");
    };
    line
}

const MARKER: &str = "<!-- generated:";

#[test]
fn stale_rows_are_replaced_and_the_longest_prefix_wins() {
    let page = "<!-- generated: a -->\n| stale |\n\nText.\n<!-- generated: ab c -->\n";
    let rows = ["c", "abc", "a"].map(|key| (key, format!("| {key} |")));
    assert_eq!(
        fill_tables(page, "| h |", rows.into()),
        "<!-- generated: a -->\n| h |\n|---|---|---|\n| a |\n\nText.\n\
         <!-- generated: ab c -->\n| h |\n|---|---|---|\n| abc |\n| c |\n"
    );
}

#[test]
#[should_panic(expected = "no table for b")]
fn a_row_without_a_table_fails() {
    fill_tables("<!-- generated: a -->\n", "", vec![("b", String::new())]);
}
