//! The report of an IAM import. It contains no secret.

use std::fmt::Write as _;

use serde::Serialize;

/// The result of an IAM import. Entries are named like `user ann`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) dry_run: bool,
    /// Entries that are in the store now, whether this run or an earlier one created them.
    pub(super) imported: Vec<String>,
    /// The number of changes that this run made, or would make.
    pub(super) changes: u64,
    /// Parts of entries that were left out.
    pub(super) notes: Vec<Remark>,
    /// Entries that were skipped and need the operator's attention.
    pub(super) skipped: Vec<Remark>,
}

#[derive(Debug, Serialize)]
pub(super) struct Remark {
    pub(super) entry: String,
    pub(super) text: String,
}

impl Report {
    pub(super) fn text(&self) -> String {
        let mut lines = String::new();
        for (label, remarks) in [("note", &self.notes), ("SKIPPED", &self.skipped)] {
            for Remark { entry, text } in remarks {
                let line = format!("{label}: {entry}: {text}");
                let _ = writeln!(lines, "{}", line.replace(char::is_control, "?"));
            }
        }
        let count = |kind| {
            self.imported
                .iter()
                .filter(|it| it.starts_with(kind))
                .count()
        };
        let [policies, groups, users, keys] = ["policy ", "group ", "user ", "key "].map(count);
        let verb = if self.dry_run {
            "Would import"
        } else {
            "Imported"
        };
        let (changes, skipped) = (self.changes, self.skipped.len());
        lines
            + &format!(
                "{verb} policies: {policies}, groups: {groups}, users: {users}, keys: {keys}. Changes: {changes}. Skipped: {skipped}.\n"
            )
    }
}
