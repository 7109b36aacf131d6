//! The old and new value of a setting, in readable form for the output of `apply`.

use serde::Serialize;

use crate::apply::export::exact_size;
use crate::buckets::words::labelled;

/// The old and the new value of one setting, each with one line for each rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(in crate::apply) struct Difference {
    pub(in crate::apply) setting: String,
    pub(in crate::apply) before: Vec<String>,
    pub(in crate::apply) after: Vec<String>,
    /// The data that is deleted because of the change, at once or later.
    pub(in crate::apply) deletes: Vec<String>,
}

impl Difference {
    pub(super) fn new(setting: &str, before: Vec<String>, after: Vec<String>) -> Self {
        Self {
            setting: setting.to_owned(),
            before,
            after,
            deletes: Vec::new(),
        }
    }

    /// Creates the difference of two single values. Sizes in them are rewritten with units.
    pub(super) fn of_values(setting: &str, before: &str, after: &str) -> Self {
        Self::new(setting, vec![with_units(before)], vec![with_units(after)])
    }

    pub(super) fn with_data_loss(
        mut self,
        losses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        self.deletes.extend(losses.into_iter().map(Into::into));
        self
    }

    /// Formats the lines that follow the description of a change.
    pub(in crate::apply) fn text(&self) -> String {
        let (name, margin) = (&self.setting, " ".repeat(self.setting.len()));
        let mut text = labelled(&format!("    {name}  before: "), &self.before);
        text += &labelled(&format!("    {margin}  after:  "), &self.after);
        text.extend(
            self.deletes
                .iter()
                .map(|it| format!("    DELETES DATA: {it}\n")),
        );
        text
    }
}

/// Rewrites `1073741824 bytes` as `1GiB`. The notes hold plain numbers, so values are compared in
/// that form.
fn with_units(text: &str) -> String {
    let rewritten = text.split_once(" bytes").and_then(|(head, tail)| {
        let lead = head.trim_end_matches(|it: char| it.is_ascii_digit());
        let size = exact_size(head[lead.len()..].parse().ok()?);
        Some(format!("{lead}{}{tail}", size.as_str()?))
    });
    rewritten.unwrap_or_else(|| text.to_owned())
}
