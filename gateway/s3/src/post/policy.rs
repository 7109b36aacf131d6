//! A form's policy: its expiry time, and the values that the form's fields may have.
//!
//! Every field must be covered by a condition that holds, so that the holder of a signed policy
//! can't send anything that the signer did not allow. Names are compared case-insensitively, as at
//! AWS.

use holdfast_model::timestamp::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use crate::error::{ErrorCode, S3Error};

/// The allowed length of the file in bytes, inclusive at both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SizeRange {
    /// The minimum length.
    pub min: u64,
    /// The maximum length.
    pub max: u64,
}

impl SizeRange {
    /// Returns the error for a file that is too long.
    pub fn too_large(self) -> S3Error {
        S3Error::new(ErrorCode::EntityTooLarge)
            .with("MaxSizeAllowed", self.max.to_string())
            .closing()
    }

    /// Returns the error for a file of `len` bytes that is too short.
    pub fn too_small(self, len: u64) -> S3Error {
        S3Error::new(ErrorCode::EntityTooSmall)
            .with("ProposedSize", len.to_string())
            .with("MinSizeAllowed", self.min.to_string())
            .closing()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Condition {
    /// The field's name in lower case.
    field: String,
    test: Test,
    /// The condition as it is shown in an error message.
    text: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Test {
    /// The field must equal this value.
    Equal(String),
    /// The field must have this prefix. In a list of content types, each one must.
    StartsWith(String),
    /// The field's name lacks the `$` prefix. AWS accepts such a policy, but the condition never
    /// holds.
    Impossible,
}

/// A parsed policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    expires: Timestamp,
    conditions: Vec<Condition>,
    size: Option<SizeRange>,
}

#[derive(Deserialize)]
struct Document {
    expiration: Option<Value>,
    conditions: Option<Value>,
}

impl Policy {
    /// Parses a policy's JSON.
    ///
    /// # Errors
    /// `InvalidPolicyDocument`.
    pub fn parse(document: &[u8]) -> Result<Self, S3Error> {
        let document: Document =
            serde_json::from_slice(document).map_err(|_| invalid("Invalid JSON."))?;
        let expires = match document.expiration {
            Some(Value::String(text)) => Timestamp::from_iso8601(&text)
                .ok_or_else(|| invalid(&format!("Invalid 'expiration' value: '{text}'")))?,
            Some(_) => return Err(invalid("Invalid 'expiration' value.")),
            None => return Err(invalid("Policy missing expiration.")),
        };
        let conditions = match document.conditions {
            Some(Value::Array(conditions)) => conditions,
            Some(_) => return Err(invalid("Invalid 'conditions' value: must be a List.")),
            None => return Err(invalid("Policy missing conditions.")),
        };
        let mut policy = Self {
            expires,
            conditions: Vec::new(),
            size: None,
        };
        for condition in conditions {
            policy.add(condition)?;
        }
        Ok(policy)
    }

    fn add(&mut self, condition: Value) -> Result<(), S3Error> {
        match condition {
            Value::Object(pairs) => {
                if pairs.is_empty() {
                    return Err(invalid("Invalid Simple-Condition: no pair."));
                }
                for (name, value) in pairs {
                    let Value::String(value) = value else {
                        return Err(invalid("Invalid Simple-Condition: value must be a string."));
                    };
                    let field = name.to_ascii_lowercase();
                    self.conditions.push(Condition {
                        text: format!("[\"eq\", \"${field}\", \"{value}\"]"),
                        field,
                        test: Test::Equal(value),
                    });
                }
                Ok(())
            }
            Value::Array(parts) => self.add_operation(&parts),
            _ => Err(invalid("Invalid condition test: must be a List or Object.")),
        }
    }

    fn add_operation(&mut self, parts: &[Value]) -> Result<(), S3Error> {
        let Some(Value::String(operation)) = parts.first() else {
            return Err(invalid("Invalid Condition: missing operation identifier."));
        };
        let [_, first, second] = parts else {
            let reason = format!("Invalid {operation}: wrong number of arguments.");
            return Err(invalid(&reason));
        };
        let operation = operation.to_ascii_lowercase();
        if operation == "content-length-range" {
            let (Some(min), Some(max)) = (number(first), number(second)) else {
                return Err(invalid(
                    "Invalid content-length-range: must be two numbers.",
                ));
            };
            let former = self.size.unwrap_or(SizeRange {
                min: 0,
                max: u64::MAX,
            });
            // If there are two ranges, both must hold.
            self.size = Some(SizeRange {
                min: min.max(former.min),
                max: max.min(former.max),
            });
            return Ok(());
        }
        let (Value::String(field), Value::String(value)) = (first, second) else {
            return Err(invalid(
                "Invalid condition: field and value must be strings.",
            ));
        };
        let test = match operation.as_str() {
            "eq" => Test::Equal(value.clone()),
            "starts-with" => Test::StartsWith(value.clone()),
            other => {
                let reason = format!("Invalid Condition: unknown operation '{other}'.");
                return Err(invalid(&reason));
            }
        };
        let field = field.to_ascii_lowercase();
        let text = Value::from([operation.as_str(), &field, value]).to_string();
        let (field, test) = match field.strip_prefix('$') {
            Some(name) => (name.to_owned(), test),
            None => (field, Test::Impossible),
        };
        self.conditions.push(Condition { field, test, text });
        Ok(())
    }

    /// Returns the allowed length of the file.
    pub const fn size(&self) -> Option<SizeRange> {
        self.size
    }

    /// Checks that the policy has not expired, that all its conditions hold, and that each field is
    /// covered by a condition. Field names must be in lower case.
    ///
    /// # Errors
    /// `AccessDenied`, naming the check that failed.
    pub fn check(&self, now: Timestamp, fields: &[(String, String)]) -> Result<(), S3Error> {
        if now > self.expires {
            return Err(denied("Policy expired.".to_owned()));
        }
        let value = |name: &str| {
            let found = fields.iter().find(|(known, _)| known == name);
            found.map_or("", |(_, value)| value.as_str())
        };
        for condition in &self.conditions {
            if !condition.holds(value(&condition.field)) {
                let reason = format!("Policy Condition failed: {}", condition.text);
                return Err(denied(reason));
            }
        }
        let covered = |name: &str| {
            self.conditions
                .iter()
                .any(|condition| condition.field == name)
        };
        match fields
            .iter()
            .find(|(name, _)| !needs_no_condition(name) && !covered(name))
        {
            None => Ok(()),
            Some((name, _)) => Err(denied(format!("Extra input fields: {name}"))),
        }
    }
}

impl Condition {
    fn holds(&self, value: &str) -> bool {
        match &self.test {
            Test::Equal(wanted) => value == wanted,
            Test::StartsWith(prefix) if self.field == "content-type" => value
                .split(',')
                .all(|kind| kind.trim_start().starts_with(prefix.as_str())),
            Test::StartsWith(prefix) => value.starts_with(prefix.as_str()),
            Test::Impossible => false,
        }
    }
}

/// Returns whether a field needs no condition: the policy, its signature, the file, and `x-ignore-`
/// fields.
fn needs_no_condition(name: &str) -> bool {
    matches!(
        name,
        "policy" | "x-amz-signature" | "awsaccesskeyid" | "signature" | "file"
    ) || name.starts_with("x-ignore-")
}

/// Parses a JSON number or a string of digits.
fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Number(number) => number.as_u64(),
        Value::String(text) if text.bytes().all(|b| b.is_ascii_digit()) => text.parse().ok(),
        _ => None,
    }
}

fn invalid(reason: &str) -> S3Error {
    S3Error::message(
        ErrorCode::InvalidPolicyDocument,
        format!("Invalid Policy: {reason}"),
    )
    .closing()
}

fn denied(reason: String) -> S3Error {
    S3Error::message(
        ErrorCode::AccessDenied,
        format!("Invalid according to Policy: {reason}"),
    )
    .closing()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(conditions: &str) -> Result<Policy, S3Error> {
        let document =
            format!("{{\"expiration\": \"2030-01-01T00:00:00Z\", \"conditions\": [{conditions}]}}");
        Policy::parse(document.as_bytes())
    }

    fn check(conditions: &str, fields: &[(&str, &str)]) -> Result<(), String> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let fields: Vec<_> = fields.iter().map(owned).collect();
        let now = Timestamp::from_iso8601("2029-12-31T23:59:59Z").unwrap();
        policy(conditions)
            .unwrap()
            .check(now, &fields)
            .map_err(|error| error.text().to_owned())
    }

    #[test]
    fn each_field_needs_a_condition_and_each_condition_holds() {
        let two = "{\"Bucket\": \"b\"}, [\"Starts-With\", \"$KEY\", \"user/\"]";
        assert_eq!(check(two, &[("bucket", "b"), ("key", "user/x")]), Ok(()));
        let free = [
            ("bucket", "b"),
            ("key", "user/"),
            ("policy", "p"),
            ("x-amz-signature", "s"),
        ];
        assert_eq!(check(two, &free), Ok(()));
        assert_eq!(
            check(
                two,
                &[("bucket", "b"), ("key", "user/x"), ("x-ignore-a", "1")]
            ),
            Ok(())
        );
        for (fields, reason) in [
            (
                &[("bucket", "c"), ("key", "user/x")][..],
                "Invalid according to Policy: Policy Condition failed: [\"eq\", \"$bucket\", \"b\"]",
            ),
            (
                &[("bucket", "b"), ("key", "other/x")],
                "Invalid according to Policy: Policy Condition failed: \
                 [\"starts-with\",\"$key\",\"user/\"]",
            ),
            (
                &[("bucket", "b")],
                "Invalid according to Policy: Policy Condition failed: \
                 [\"starts-with\",\"$key\",\"user/\"]",
            ),
            (
                &[("bucket", "b"), ("key", "user/x"), ("x-amz-meta-a", "1")],
                "Invalid according to Policy: Extra input fields: x-amz-meta-a",
            ),
        ] {
            assert_eq!(check(two, fields), Err(reason.to_owned()));
        }
        assert_eq!(
            check("[\"starts-with\", \"$acl\", \"\"]", &[("acl", "x")]),
            Ok(())
        );
        assert_eq!(check("[\"eq\", \"$acl\", \"x\"]", &[("acl", "x")]), Ok(()));
    }

    #[test]
    fn every_listed_content_type_must_have_the_prefix() {
        let images = "[\"starts-with\", \"$Content-Type\", \"image/\"]";
        let is_allowed = |value| check(images, &[("content-type", value)]).is_ok();
        assert!(is_allowed("image/png"));
        assert!(is_allowed("image/png, image/gif"));
        assert!(!is_allowed("image/png, text/html"));
        assert!(!is_allowed("image/png,"));
    }

    #[test]
    fn a_condition_on_a_field_without_its_dollar_never_holds() {
        let failed = check("[\"eq\", \"key\", \"x\"]", &[("key", "x")]).unwrap_err();
        let expected = "Policy Condition failed: [\"eq\",\"key\",\"x\"]";
        assert!(failed.ends_with(expected), "{failed}");
    }

    #[test]
    fn policy_expires() {
        let policy = policy("").unwrap();
        let at = |text| Timestamp::from_iso8601(text).unwrap();
        assert!(policy.check(at("2030-01-01T00:00:00Z"), &[]).is_ok());
        let error = policy.check(at("2030-01-01T00:00:01Z"), &[]).unwrap_err();
        assert_eq!(error.code(), ErrorCode::AccessDenied);
        assert_eq!(error.text(), "Invalid according to Policy: Policy expired.");
    }

    #[test]
    fn two_size_ranges_are_intersected() {
        let size = |conditions: &str| policy(conditions).unwrap().size();
        assert_eq!(size(""), None);
        let range = |min, max| Some(SizeRange { min, max });
        assert_eq!(size("[\"content-length-range\", 1, \"10\"]"), range(1, 10));
        let two = "[\"content-length-range\", 1, 10], [\"content-length-range\", 5, 20]";
        assert_eq!(size(two), range(5, 10));
    }

    #[test]
    fn invalid_policies_are_rejected() {
        for conditions in [
            "1",
            "\"x\"",
            "{}",
            "{\"key\": 1}",
            "[]",
            "[\"eq\", \"$key\"]",
            "[\"ends-with\", \"$key\", \"x\"]",
            "[\"eq\", \"$key\", 1]",
            "[\"content-length-range\", -1, 2]",
            "[\"content-length-range\", \"a\", 2]",
            "[\"content-length-range\", 1.5, 2]",
        ] {
            let error = policy(conditions).unwrap_err();
            assert_eq!(
                error.code(),
                ErrorCode::InvalidPolicyDocument,
                "{conditions}"
            );
        }
        for document in [
            "",
            "[]",
            "{}",
            "{\"expiration\": \"2030-01-01T00:00:00Z\"}",
            "{\"conditions\": []}",
            "{\"expiration\": \"soon\", \"conditions\": []}",
            "{\"expiration\": 1, \"conditions\": []}",
            "{\"expiration\": \"2030-01-01T00:00:00Z\", \"conditions\": {}}",
            "{\"EXPIRATION\": \"2030-01-01T00:00:00Z\", \"conditions\": []}",
        ] {
            let error = Policy::parse(document.as_bytes()).unwrap_err();
            assert_eq!(error.code(), ErrorCode::InvalidPolicyDocument, "{document}");
        }
    }
}
