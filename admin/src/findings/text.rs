//! Formats names for the text of findings.

pub(super) use holdfast_types::shell_word as quoted;

/// Lists the first few `names`, followed by the number of the rest.
pub(super) fn format_names(names: &[impl AsRef<str>]) -> String {
    const MAX_SHOWN: usize = 8;
    let shown: Vec<&str> = names.iter().take(MAX_SHOWN).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
