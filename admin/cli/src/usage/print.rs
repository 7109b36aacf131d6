//! Formats usage as a table or as CSV.

use comfy_table::Cell;
use holdfast_admin_api::units::bytes;
use holdfast_model::usage::{DAY_MS, Figures, FolderUsage, Grouping, UsageReport, UsageRow};

use crate::snapshots::text::printable;
use crate::text::dates::{day, minute};
use crate::text::show::{headed, number};

/// A column that identifies a row: its CSV heading, and a function that reads its value.
type NameColumn = (&'static str, fn(&UsageRow) -> &str);
/// A numeric column: its CSV heading, its table heading, and a function that reads its value.
type FigureColumn = (&'static str, &'static str, fn(&Figures) -> u64);

const ACCOUNT_ID: NameColumn = ("account_id", |it| &it.account_id);
const ACCOUNT: NameColumn = ("account", |it| &it.account);
const BUCKET: NameColumn = ("bucket", |it| &it.bucket);
const USER: NameColumn = ("user", |it| &it.user);
const KEY: NameColumn = ("key", |it| &it.key);

const SPACE: [FigureColumn; 4] = [
    ("stored_bytes", "STORED", |it| it.stored_bytes),
    ("raw_bytes", "RAW", |it| it.raw_bytes),
    ("average_stored_bytes", "AVG STORED", |it| {
        it.average_stored_bytes
    }),
    ("average_raw_bytes", "AVG RAW", |it| it.average_raw_bytes),
];
const TRAFFIC: [FigureColumn; 6] = [
    ("requests", "REQUESTS", |it| it.requests),
    ("received_bytes", "IN", |it| it.received_bytes),
    ("sent_bytes", "OUT", |it| it.sent_bytes),
    ("client_errors", "4XX", |it| it.client_errors),
    ("server_errors", "5XX", |it| it.server_errors),
    ("throttled", "THROTTLED", |it| it.throttled),
];

const fn has_daily_periods(report: &UsageReport) -> bool {
    report.period_seconds * 1000 == DAY_MS
}

fn columns(report: &UsageReport) -> (&'static [NameColumn], Vec<FigureColumn>) {
    let (names, has_space): (&[_], _) = match report.by {
        Grouping::Account => (&[ACCOUNT], true),
        Grouping::Bucket => (&[ACCOUNT, BUCKET], true),
        Grouping::User => (&[ACCOUNT, USER], false),
        Grouping::Key => (&[ACCOUNT, USER, KEY], false),
    };
    let space = SPACE
        .into_iter()
        .filter(|_| has_space && has_daily_periods(report));
    (names, space.chain(TRAFFIC).collect())
}

pub(super) fn report(report: &UsageReport) -> String {
    let starts = || report.periods.iter().map(|it| it.start_ms);
    let (first_ms, last_ms) = (starts().min().unwrap_or(0), starts().max().unwrap_or(0));
    let span = match has_daily_periods(report) {
        true => format!("from {} to {} (UTC)", day(first_ms), day(last_ms)),
        false => format!("since {}", minute(first_ms)),
    };
    if report.rows.is_empty() {
        return format!("No usage {span}. New usage takes up to a minute to appear.\n");
    }
    let (names, figures) = columns(report);
    let upper_case: Vec<_> = names.iter().map(|it| it.0.to_uppercase()).collect();
    let headings = upper_case.iter().map(String::as_str);
    let headings = Vec::from_iter(headings.chain(figures.iter().map(|it| it.1)));
    let mut table = headed(&headings);
    let mut add = |names: Vec<&str>, values: &Figures| {
        let figure = |(name, _, read): &FigureColumn| match name.ends_with("_bytes") {
            true => number(bytes(read(values))),
            false => number(read(values).to_string()),
        };
        let names = names.into_iter().map(|it| Cell::new(printable(it)));
        table.add_row(Vec::from_iter(names.chain(figures.iter().map(figure))));
    };
    for row in &report.rows {
        let name = |(_, read): &NameColumn| Some(read(row)).filter(|it| !it.is_empty());
        let names = names.iter().map(|it| name(it).unwrap_or("-"));
        add(names.collect(), &row.figures);
    }
    let mut total = vec![""; names.len()];
    total[0] = "(total)";
    add(total, &report.total);
    format!("Usage {span}\n{}\n", table.trim_fmt())
}

pub(super) fn report_csv(report: &UsageReport) -> String {
    let (names, figures) = columns(report);
    let names = [&[ACCOUNT_ID], names].concat();
    let headings = names.iter().map(|it| it.0);
    let headings = Vec::from_iter(headings.chain(figures.iter().map(|it| it.0)));
    let line = |row: &UsageRow| {
        let names = names.iter().map(|(_, read)| text_field(read(row)));
        let figures = figures.iter().map(|it| (it.2)(&row.figures).to_string());
        Vec::from_iter(names.chain(figures)).join(",") + "\n"
    };
    headings.join(",") + "\n" + &report.rows.iter().map(line).collect::<String>()
}

/// Formats the folders, the least recently read first.
pub(super) fn folders(mut folders: Vec<FolderUsage>) -> String {
    if folders.is_empty() {
        return "The bucket has no objects.\n".to_owned();
    }
    folders.sort_by_key(|it| (it.last_read_ms, it.is_exact));
    let count = folders[0].bytes.map_or(2, |_| 4);
    let mut table = headed(&["FOLDER", "LAST READ", "OBJECTS", "SIZE"][..count]);
    for it in folders {
        let name = match it.folder.as_str() {
            "" => "(outside folders)".to_owned(),
            name => printable(name),
        };
        let last_read = match it.last_read_ms {
            Some(ms) if it.is_exact => day(ms),
            Some(ms) => format!("not after {}", day(ms)),
            None => "never".to_owned(),
        };
        let mut row = vec![Cell::new(name), Cell::new(last_read)];
        row.extend(it.objects.map(|it| number(it.to_string())));
        row.extend(it.bytes.map(|it| number(bytes(it))));
        table.add_row(row);
    }
    format!("{}\n", table.trim_fmt())
}

pub(super) fn folders_csv(folders: &[FolderUsage]) -> String {
    let line = |it: &FolderUsage| {
        let last_read = it.last_read_ms.map(day).unwrap_or_default();
        let [objects, bytes] = [it.objects, it.bytes].map(|it| it.map(|it| it.to_string()));
        let [objects, bytes] = [objects, bytes].map(Option::unwrap_or_default);
        let (folder, is_exact) = (text_field(&it.folder), it.is_exact);
        format!("{folder},{last_read},{is_exact},{objects},{bytes}\n")
    };
    let lines: String = folders.iter().map(line).collect();
    format!("folder,last_read,is_exact,objects,bytes\n{lines}")
}

/// Quotes a name. It gets a leading apostrophe if a spreadsheet could read it as a formula, a number,
/// a date or a truth value.
fn text_field(name: &str) -> String {
    const MONTHS: &str = "january february march april may june july august september october \
                          november december";
    // A spreadsheet that splits at semicolons ignores the quotes, and begins a cell after each.
    let mut text = printable(name).replace(';', ";'").replace('"', "\"\"");
    let word = name.split(|it: char| !it.is_alphabetic()).next();
    let word = word.unwrap_or_default().to_lowercase();
    let is_month = word.len() >= 3 && MONTHS.split(' ').any(|it| it.starts_with(&word));
    if !name.is_empty() && (is_month || ["", "true", "false"].contains(&word.as_str())) {
        text.insert(0, '\'');
    }
    format!("\"{text}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_text_in_a_spreadsheet() {
        for (name, field) in [
            ("films", r#""films""#),
            ("marketing", r#""marketing""#),
            ("", r#""""#),
            ("=1+1", r#""'=1+1""#),
            ("@a", r#""'@a""#),
            ("-a", r#""'-a""#),
            ("\t=a\n", r#""'\t=a\n""#),
            ("1e10", r#""'1e10""#),
            ("mar-27", r#""'mar-27""#),
            ("TRUE", r#""'TRUE""#),
            ("a\",=b;=c", r#""a"",=b;'=c""#),
        ] {
            assert_eq!(text_field(name), field);
        }
    }
}
