//! Reads MinIO's file of variables. Each line is used, refused, or named in a warning.

use std::collections::BTreeMap;

use super::variables::Variables;

/// The result of reading lines such as `export NAME="value" # comment`.
pub(super) struct EnvFile {
    pub(super) variables: Variables,
    /// Warnings. They never quote values, which may be secret.
    pub(super) warnings: Vec<String>,
}

impl EnvFile {
    /// Parses the file. Its values override those of `environment`, which is consulted only for
    /// warnings. The error is the number of a line that is not `NAME=VALUE`.
    pub(super) fn parse(text: &str, environment: &Variables) -> Result<Self, usize> {
        let text = text.replace("\r\n", "\n");
        let (mut values, mut warnings) = (BTreeMap::new(), Vec::new());
        for (number, line) in (1_usize..).zip(text.split(['\n', '\r']).map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, written) = assignment(line).ok_or(number)?;
            let mut warn =
                |problem: &str| warnings.push(format!("line {number}: {name} {problem}"));
            if !name.starts_with("MINIO_") {
                warn("is ignored, because it does not begin with MINIO_");
                continue;
            }
            let value = match before_comment(written) {
                // MinIO does not recognize comments after values, so clients use the credential
                // with the comment included.
                Some(_) if is_credential(name) => {
                    warn("includes the # and the text after it, as at MinIO");
                    written
                }
                value => value.unwrap_or(written),
            };
            let value = unquoted(value.trim());
            if value.is_empty() && environment.get(name).is_some() {
                warn("is empty, so its value in the environment applies");
            } else if value.is_empty() && written.contains('#') {
                warn("is empty, because the # begins a comment");
            }
            let is_assignment = |word: &str| word.starts_with("MINIO_") && word.contains('=');
            if value.split_whitespace().any(is_assignment) {
                warn("includes another assignment, which needs a line of its own");
            }
            if values
                .insert(name.to_owned(), value.to_owned())
                .is_some_and(|it| it != value)
            {
                warn("replaces the value of an earlier line");
            }
        }
        if values.is_empty() {
            warnings.push("the file sets none of MinIO's variables".to_owned());
        }
        Ok(Self {
            variables: Variables::new(values),
            warnings,
        })
    }
}

/// Splits a line into the name and all text after the `=`.
fn assignment(line: &str) -> Option<(&str, &str)> {
    let (left, written) = line.split_once('=')?;
    let words: Vec<&str> = left.split_whitespace().collect();
    let (["export", name] | [name]) = words[..] else {
        return None;
    };
    let is_name = name.bytes().all(|it| it.is_ascii_graphic());
    is_name.then_some((name, written))
}

/// Returns the text before a comment, or `None` if there is no comment. A comment begins with a `#`
/// after the closing quote, or else after white space.
fn before_comment(written: &str) -> Option<&str> {
    let text = written.trim_start();
    if let Some(quote) = text.chars().next().filter(|it| QUOTES.contains(it)) {
        let (value, rest) = text.split_at(text[1..].find(quote)? + 2);
        if rest.trim_start().starts_with('#') {
            return Some(value);
        }
        if text.ends_with(quote) {
            return None;
        }
    }
    let mut candidates = written.match_indices('#').map(|(at, _)| &written[..at]);
    candidates.find(|before| before.ends_with(char::is_whitespace))
}

fn unquoted(value: &str) -> &str {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    QUOTES.into_iter().find_map(inside).unwrap_or(value)
}

fn is_credential(name: &str) -> bool {
    ["_USER", "_PASSWORD", "_ACCESS_KEY", "MINIO_SECRET_KEY"]
        .iter()
        .any(|it| name.ends_with(it))
}

const QUOTES: [char; 2] = ['"', '\''];

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> EnvFile {
        let environment = Variables::new([("MINIO_SET".to_owned(), "1".to_owned())]);
        EnvFile::parse(text, &environment).unwrap()
    }

    #[test]
    fn parsing_accepts_export_quotes_a_bom_and_any_line_ending() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "\u{feff}# MinIO\nexport\tMINIO_A=\"a b\"\n\n MINIO_B = 'x=y' \nMINIO_C=\n";
            let saved = text.replace('\n', end);
            let file = parse(&holdfast_runtime::decode_text(saved.as_bytes()).unwrap());
            let expected = [("MINIO_A", "a b"), ("MINIO_B", "x=y")];
            assert!(
                file.variables
                    == Variables::new(
                        expected.map(|(name, value)| (name.to_owned(), value.to_owned()))
                    )
            );
            assert_eq!(file.warnings, [""; 0]);
        }
    }

    #[test]
    fn trailing_comments_are_stripped_from_values() {
        for (written, value) in [
            ("https://a.example # was *", Some("https://a.example")),
            ("\"a, b\" # was \"*\"", Some("a, b")),
            ("'a'# was *", Some("a")),
            ("\"a\",\"b\" # was *", Some("a\",\"b")),
            ("\"a # b\"", Some("a # b")),
            ("a#b", Some("a#b")),
            (" # later", None),
        ] {
            let found = parse(&format!("MINIO_A={written}"))
                .variables
                .get("MINIO_A");
            assert_eq!(found.as_deref(), value, "{written}");
        }
    }

    #[test]
    fn a_password_keeps_its_trailing_comment_as_in_minio() {
        let file = parse("MINIO_ROOT_PASSWORD=secret #1");
        assert_eq!(
            file.variables.get("MINIO_ROOT_PASSWORD").unwrap(),
            "secret #1"
        );
        assert!(file.warnings[0].contains("includes the #"));
    }

    #[test]
    fn ineffective_lines_cause_warnings() {
        for (text, expected) in [
            ("", "sets none"),
            ("# MINIO_A=1", "sets none"),
            (
                "MINIO_A=1\nminio_browser=off",
                "line 2: minio_browser is ignored",
            ),
            ("MINIO_A=1\nMINIO_A=2", "line 2: MINIO_A replaces"),
            ("MINIO_SET=", "line 1: MINIO_SET is empty"),
            ("MINIO_A= # https://a.example", "line 1: MINIO_A is empty"),
            ("MINIO_A=1 MINIO_B=2", "line 1: MINIO_A includes another"),
        ] {
            assert!(parse(text).warnings.concat().contains(expected), "{text}");
        }
    }

    #[test]
    fn lines_that_are_not_assignments_are_rejected() {
        for line in ["nonsense", "set MINIO_B=1", "=1", "M\0I\0N\0=\0"] {
            let file = EnvFile::parse(&format!("MINIO_A=1\r\n{line}"), &Variables::default());
            assert_eq!(file.err(), Some(2), "{line}");
        }
    }

    #[test]
    fn origins_with_a_comment_in_them_are_refused() {
        let origins = |rest| {
            let line = format!("MINIO_API_CORS_ALLOW_ORIGIN=https://a.example{rest}");
            parse(&line).variables.cors_origins().ok()
        };
        for comment in ["#was *", " ; was *", " // *"] {
            assert_eq!(origins(comment), None, "{comment}");
        }
        assert_eq!(origins(",*"), Some(Vec::new()));
    }
}
