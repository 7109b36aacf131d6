//! Splits a bucket policy into two parts: the statement that `bucket publish` maintains, and all
//! other statements.
//!
//! To *publish* a prefix is to let anonymous clients read its objects.

use std::collections::BTreeSet;

use holdfast_identity::{AccessPolicy, PolicyKind, arn, escape_invisible, policy_json};
use serde_json::{Value, json};

use crate::http::error::AdminError;
use crate::http::route::Reply;

const SID: &str = "HoldfastPublish";
/// The only version of the policy language in which `*`, `?` and `$` can be escaped.
const VERSION: &str = "2012-10-17";

/// The two parts of the policy of one bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Parts {
    /// The published prefixes. The empty prefix stands for the whole bucket.
    pub(super) prefixes: BTreeSet<String>,
    /// The document with the other statements, as a list; `None` if there are none.
    pub(super) rest: Option<Value>,
    /// Whether the original document has unescaped invisible characters. If it has none, all
    /// invisible characters are escaped when the document is written back, so that its escapes are
    /// preserved.
    pub(super) has_invisible_chars: bool,
}

impl Parts {
    /// Validates and splits a document. A publish statement that was edited by hand counts as one
    /// of the other statements.
    pub(super) fn split(bucket: &str, text: &str) -> Reply<Self> {
        let malformed = |cause: &dyn std::fmt::Display| {
            AdminError::invalid(format!(
                "the policy of bucket {bucket} is malformed: {cause}"
            ))
        };
        AccessPolicy::parse(text, PolicyKind::Bucket)
            .and_then(|policy| policy.check_bucket(bucket))
            .map_err(|error| malformed(&error))?;
        let text = policy_json(text);
        let mut document: Value = serde_json::from_str(text).map_err(|error| malformed(&error))?;
        let (mut prefixes, mut others) = (BTreeSet::new(), Vec::new());
        for statement in list(&document["Statement"]) {
            match prefixes_of(bucket, statement) {
                Some(found) => prefixes.extend(found),
                None => others.push(statement.clone()),
            }
        }
        let has_others = !others.is_empty();
        document["Statement"] = others.into();
        let rest = has_others.then_some(document);
        Ok(Self {
            prefixes,
            rest,
            has_invisible_chars: escape_invisible(text) != text,
        })
    }

    /// Joins the parts into one document. Returns `None` if there is no statement.
    pub(super) fn join(&self, bucket: &str) -> Reply<Option<String>> {
        if self.prefixes.is_empty() {
            return Ok(self.rest.as_ref().map(|it| self.text_of(it)));
        }
        let empty = || json!({"Version": VERSION, "Statement": []});
        let mut document = self.rest.clone().unwrap_or_else(empty);
        if document["Version"] != VERSION && self.prefixes.iter().any(|it| escape(it) != *it) {
            return Err(AdminError::invalid(format!(
                "a prefix with *, ? or $ needs a bucket policy of version {VERSION}; set `Version` in the policy \
                 of bucket {bucket} first"
            )));
        }
        let mut statements = list(&document["Statement"]).to_vec();
        if statements.iter().any(|it| it["Sid"] == SID) {
            return Err(AdminError::invalid(format!(
                "the statement {SID} in the policy of bucket {bucket} was edited; remove it or give it another Sid"
            )));
        }
        statements.push(statement(bucket, &self.prefixes));
        document["Statement"] = statements.into();
        Ok(Some(self.text_of(&document)))
    }

    fn text_of(&self, document: &Value) -> String {
        match self.has_invisible_chars {
            true => document.to_string(),
            false => escape_invisible(&document.to_string()),
        }
    }

    /// Returns whether the other statements grant something to everyone.
    pub(super) fn is_rest_public(&self) -> bool {
        self.rest_policy().is_some_and(|rest| rest.is_public())
    }

    /// Returns whether one of the other statements can deny an anonymous read of a published
    /// prefix.
    pub(super) fn may_be_denied(&self, bucket: &str) -> bool {
        self.rest_policy().is_some_and(|rest| {
            let mut arns = self.prefixes.iter().map(|it| arn::object(bucket, it));
            arns.any(|arn| rest.may_deny_anonymous("s3:GetObject", &arn))
        })
    }

    fn rest_policy(&self) -> Option<AccessPolicy> {
        let text = self.rest.as_ref()?.to_string();
        Some(AccessPolicy::parse_stored(&text, PolicyKind::Bucket))
    }
}

fn statement(bucket: &str, prefixes: &BTreeSet<String>) -> Value {
    let resource = |prefix: &String| arn::object(bucket, &format!("{}*", escape(prefix)));
    json!({
        "Sid": SID,
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": prefixes.iter().map(resource).collect::<Vec<_>>(),
    })
}

/// Returns the published prefixes, if `found` is a statement that [`statement`] could have written.
fn prefixes_of(bucket: &str, found: &Value) -> Option<BTreeSet<String>> {
    let start = arn::object(bucket, "");
    let prefix = |resource: &Value| {
        let escaped = resource.as_str()?.strip_prefix(&start)?.strip_suffix('*')?;
        let plain = escaped
            .replace("${*}", "*")
            .replace("${?}", "?")
            .replace("${$}", "$");
        (escape(&plain) == escaped).then_some(plain)
    };
    let prefixes = list(&found["Resource"])
        .iter()
        .map(prefix)
        .collect::<Option<_>>()?;
    let mut expected = statement(bucket, &prefixes);
    expected["Resource"] = found["Resource"].clone();
    (expected == *found).then_some(prefixes)
}

/// Escapes a prefix, so that it is not read as a wildcard or a variable.
fn escape(prefix: &str) -> String {
    let escaped = prefix.chars().map(|it| match it {
        '*' | '?' | '$' => format!("${{{it}}}"),
        _ => it.to_string(),
    });
    escaped.collect()
}

fn list(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DENY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject",
        "Resource": "arn:aws:s3:::films/*"}}"#;

    #[test]
    fn prefixes_with_special_characters_round_trip() {
        let prefixes = [
            "",
            "a/",
            "*",
            "a?b",
            "${aws:username}/",
            "${*}",
            "$",
            "${$}{*}",
            "é \"",
        ];
        let parts = Parts {
            prefixes: prefixes.map(str::to_owned).into(),
            ..Parts::default()
        };
        let text = parts.join("films").unwrap().unwrap();
        assert!(text.contains("films/${$}{aws:username}/*"), "{text}");
        assert_eq!(Parts::split("films", &text).unwrap(), parts);
    }

    #[test]
    fn other_statements_keep_their_meaning() {
        let mut parts = Parts::split("films", DENY).unwrap();
        parts.prefixes.insert("a/".to_owned());
        let text = parts.join("films").unwrap().unwrap();
        assert_eq!(Parts::split("films", &text).unwrap(), parts);
        assert!(!parts.is_rest_public() && !parts.may_be_denied("films"));
        for (denied, expected) in [("films/a/b", true), ("films/b/*", false)] {
            let text = text
                .replace("DeleteObject", "Get*")
                .replace("films/*", denied);
            let guarded = Parts::split("films", &text).unwrap();
            assert_eq!(guarded.may_be_denied("films"), expected, "{denied}");
        }

        let edited = Parts::split("films", &text.replace("s3:GetObject", "s3:*")).unwrap();
        assert!(edited.prefixes.is_empty() && edited.is_rest_public());

        parts.prefixes.insert("*".to_owned());
        assert!(parts.join("films").unwrap_err().message.contains(VERSION));
    }
}
