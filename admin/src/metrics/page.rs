//! Tables of metrics, and their rendering in Prometheus's text format.

use std::fmt::{Display, Write as _};

/// A metric whose value is read from a `T`.
pub(super) struct Row<T> {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    pub(super) kind: Kind,
    pub(super) read: Read<T>,
}

/// The Prometheus type of a metric.
pub(super) enum Kind {
    /// A value that only increases until the process ends. Its name ends in `_total`.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
}

pub(super) enum Read<T> {
    Integer(fn(&T) -> u64),
    /// The function returns `None` while the value is unknown, and the sample is then omitted.
    IfKnown(fn(&T) -> Option<f64>),
}

pub(super) const fn counter<T>(
    name: &'static str,
    help: &'static str,
    read: fn(&T) -> u64,
) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Counter,
        read: Read::Integer(read),
    }
}

pub(super) const fn gauge<T>(
    name: &'static str,
    help: &'static str,
    read: fn(&T) -> u64,
) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Gauge,
        read: Read::Integer(read),
    }
}

pub(super) const fn gauge_if_known<T>(
    name: &'static str,
    help: &'static str,
    read: fn(&T) -> Option<f64>,
) -> Row<T> {
    Row {
        name,
        help,
        kind: Kind::Gauge,
        read: Read::IfKnown(read),
    }
}

/// A metrics page in Prometheus's text format.
///
/// Source: Prometheus, "Exposition formats", text format 0.0.4.
pub(super) struct Page(pub(super) String);

impl Page {
    /// Adds each metric of a table, read from one source.
    pub(super) fn export<T>(&mut self, table: &[Row<T>], source: T) {
        self.export_if_known(table, Some(source));
    }

    /// Like [`Self::export`], but adds the metrics without samples if there is no source.
    pub(super) fn export_if_known<T>(&mut self, table: &[Row<T>], source: Option<T>) {
        self.export_each(table, source.map(|it| (String::new(), it)));
    }

    /// Adds each metric of a table, with one sample per source. Each source comes with its labels.
    pub(super) fn export_each<T>(
        &mut self,
        table: &[Row<T>],
        source: impl IntoIterator<Item = (String, T)>,
    ) {
        let source: Vec<(String, T)> = source.into_iter().collect();
        for row in table {
            let kind = match row.kind {
                Kind::Counter => "counter",
                Kind::Gauge => "gauge",
            };
            // Write the header even without samples, so that the metric can be discovered.
            self.line(format_args!("# HELP {} {}", row.name, row.help));
            self.line(format_args!("# TYPE {} {kind}", row.name));
            for (labels, source) in &source {
                match row.read {
                    Read::Integer(read) => self.sample(row.name, labels, read(source)),
                    Read::IfKnown(read) => {
                        if let Some(value) = read(source) {
                            self.sample(row.name, labels, value);
                        }
                    }
                }
            }
        }
    }

    pub(super) fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        if labels.is_empty() {
            self.line(format_args!("{name} {value}"));
        } else {
            self.line(format_args!("{name}{{{labels}}} {value}"));
        }
    }

    pub(super) fn line(&mut self, line: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{line}").expect("a string takes all that is written");
    }
}

/// Formats a label as `name="value"`, with the value escaped.
pub(super) fn label(name: &str, value: impl Display) -> String {
    let value = value.to_string();
    let value = value.replace('\\', r"\\").replace('"', r#"\""#);
    format!("{name}=\"{}\"", value.replace('\n', r"\n"))
}

/// Returns the whole seconds from `then_ms` to `now_ms`, or 0 for a time in the future.
pub(super) fn seconds_since(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.saturating_sub(then_ms) / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renders_prometheus_text_format() {
        let table = [
            counter("a_total", "All.", |(all, _): &(u64, Option<f64>)| *all),
            gauge_if_known("b", "Some.", |(_, some)| *some),
        ];
        let mut page = Page(String::new());
        let needs_escaping = label("of", "a\"b\\c\nd");
        page.export_each(
            &table,
            [
                (needs_escaping, (1, Some(0.5))),
                (label("of", 7), (2, None)),
            ],
        );
        page.export(&table[1..], (0, Some(-1.0)));
        assert_eq!(
            page.0,
            r#"# HELP a_total All.
# TYPE a_total counter
a_total{of="a\"b\\c\nd"} 1
a_total{of="7"} 2
# HELP b Some.
# TYPE b gauge
b{of="a\"b\\c\nd"} 0.5
# HELP b Some.
# TYPE b gauge
b -1
"#
        );
    }
}
