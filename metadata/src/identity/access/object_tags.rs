//! Chooses the tags of an object that is restored from a snapshot. Access policies can test tags,
//! so restoring the old tags could bring back access that was revoked since. The chosen tags grant
//! only the access that both the old and the later tags grant.
//!
//! Both the presence and the absence of a tag can grant access, so the choice depends on the
//! policies. A tag that no policy tests is restored unchanged.

use std::collections::BTreeMap;

use holdfast_identity::{AccessPolicy, Conditions, Lookup, PolicyKind};
use serde_json::{Value, json};

use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Tx, values};

type Tags = BTreeMap<String, String>;

const KEY_PREFIX: &str = "s3:existingobjecttag/";

/// The uses of object tags in access policies, by the tag's name in lower case.
#[derive(Debug, Default)]
pub(crate) struct TagTests(BTreeMap<String, Vec<TagTest>>);

#[derive(Debug, PartialEq)]
enum TagTest {
    /// The tag is used as a policy variable (`${...}`), so its effect depends on the request.
    Variable,
    Condition {
        name: String,
        is_deny: bool,
        /// A policy that denies everything under this one condition. Evaluating it shows whether
        /// the condition holds for given tags.
        probe: AccessPolicy,
        has_variable: bool,
    },
}

impl TagTests {
    /// Collects the tag tests of all IAM policies, of the policies that limit access keys, and of
    /// the policies that apply to `bucket`.
    pub(crate) async fn read(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Self> {
        let sql = "SELECT document FROM (SELECT document FROM iam_inline_policies \
                   UNION ALL SELECT document FROM iam_policy_versions \
                   UNION ALL SELECT COALESCE(key_limit, policy) FROM access_keys \
                   UNION ALL SELECT value FROM bucket_settings WHERE bucket_id = $1) AS documents \
                   WHERE lower(document) LIKE '%existingobjecttag%'";
        let mut tests = Self::default();
        for row in tx.fetch(sql, values![bucket.0]).await? {
            tests.add(row.str(0)?);
        }
        for base in crate::snapshots::base_denies::bases(tx, bucket).await? {
            tests.add(&base.policy.unwrap_or_default());
        }
        Ok(tests)
    }

    /// Adds the tag tests of a policy, or of the policies within a JSON document.
    pub(crate) fn add(&mut self, text: &str) {
        let folded = text.to_lowercase().replace("\\/", "/");
        if !folded.contains("existingobjecttag") {
            return;
        }
        for rest in folded.split(&format!("${{{KEY_PREFIX}")).skip(1) {
            let name = rest.split(['}', ',']).next().unwrap_or_default();
            self.push(name.trim(), TagTest::Variable);
        }
        // The stored policy of an access key may have a prefix before its JSON.
        let document = &text[text.find('{').unwrap_or(0)..];
        self.visit(&serde_json::from_str(document).unwrap_or_default());
    }

    fn visit(&mut self, json: &Value) {
        match json {
            Value::String(text) => self.add(text),
            Value::Array(items) => items.iter().for_each(|it| self.visit(it)),
            Value::Object(fields) if fields.contains_key("Effect") => self.add_statement(json),
            Value::Object(fields) => fields.values().for_each(|it| self.visit(it)),
            _ => {}
        }
    }

    fn add_statement(&mut self, statement: &Value) {
        for (operator, keys) in statement["Condition"].as_object().into_iter().flatten() {
            for (key, values) in keys.as_object().into_iter().flatten() {
                let parts = key.split_at_checked(KEY_PREFIX.len());
                let Some((_, name)) = parts.filter(|it| it.0.eq_ignore_ascii_case(KEY_PREFIX))
                else {
                    continue;
                };
                let deny = json!({"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {operator: {key: values}}});
                let document = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
                let test = TagTest::Condition {
                    name: name.to_owned(),
                    is_deny: statement["Effect"] == "Deny",
                    probe: AccessPolicy::parse_stored(&document, PolicyKind::Identity),
                    has_variable: values.to_string().contains("${"),
                };
                self.push(name, test);
            }
        }
    }

    fn push(&mut self, name: &str, test: TagTest) {
        let tests = self.0.entry(name.to_lowercase()).or_default();
        if !tests.contains(&test) {
            tests.push(test);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn is_any_tested(&self, tags: &Tags) -> bool {
        tags.keys()
            .any(|it| self.0.contains_key(&it.to_lowercase()))
    }

    /// Returns `old` with a safe value for each tested tag. The candidates are the old value, the
    /// later value and no tag, in that order. The first that permits only what both states permit
    /// is chosen. If none qualifies, the later value is used.
    pub(crate) fn common(&self, old: &Tags, later: &Tags) -> Tags {
        let (mut result, none) = (old.clone(), Tags::new());
        for (name, tests) in &self.0 {
            let [old, later] = [old, later].map(|tags| -> Tags {
                let named = tags.iter().filter(|it| it.0.to_lowercase() == *name);
                named.map(|it| (it.0.clone(), it.1.clone())).collect()
            });
            let permits_no_more_than = |inner: &Tags, outer: &Tags| {
                let is_safe = |it: &TagTest| {
                    it.permits(inner) == Some(false) || it.permits(outer) == Some(true)
                };
                inner == outer || tests.iter().all(is_safe)
            };
            let mut choices = [&old, &later, &none].into_iter();
            let choice = choices
                .find(|it| permits_no_more_than(it, &old) && permits_no_more_than(it, &later));
            result.retain(|it, _| !old.contains_key(it));
            result.extend(choice.unwrap_or(&later).clone());
        }
        result
    }
}

impl TagTest {
    /// Whether this test lets a request through with these tags: an Allow's condition holds, or a
    /// Deny's does not. `None` if that depends on the request.
    fn permits(&self, tags: &Tags) -> Option<bool> {
        let Self::Condition {
            name,
            is_deny,
            probe,
            has_variable,
        } = self
        else {
            return None;
        };
        // As in the evaluation of requests, a Deny matches a tag's name in any letter case, and an
        // Allow only the exact name.
        let matching_tags = Vec::from_iter(tags.iter().filter(|it| *is_deny || it.0 == name));
        if *has_variable && !matching_tags.is_empty() {
            return None;
        }
        let value = OnlyTag(Lookup::tag(matching_tags, name));
        let denies = probe.possible_denies("s3:GetObject", "arn:aws:s3:::bucket/key", &value);
        Some(denies.is_empty() == *is_deny)
    }
}

struct OnlyTag<'a>(Lookup<'a>);

impl Conditions for OnlyTag<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        match key.starts_with(KEY_PREFIX) {
            true => self.0.clone(),
            false => Lookup::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tested_tag_is_restored_with_the_most_restrictive_value() {
        // Effect, operator and value of the condition; the old, the later and the restored tag.
        for line in [
            "Allow StringEquals yes: yes no no",
            "Allow StringEquals yes: yes - -",
            "Allow StringEquals yes: - yes -",
            "Allow StringEquals yes: a b a",
            "Allow StringNotEquals secret: - secret secret",
            "Allow StringEqualsIfExists a: - b b",
            "Allow StringEquals ${aws:username}: ann bob -",
            "Allow StringEquals ${aws:username}: ann ann ann",
            "Deny StringLike s*: open secret secret",
            "Deny StringLike s*: secret - secret",
            "Deny StringNotEquals open: open - -",
            "Deny Null false: - a a",
            "Deny StringEquals ${aws:username}: ann bob bob",
        ] {
            let words = Vec::from_iter(line.split(' '));
            let condition =
                json!({words[1]: {"S3:ExistingObjectTag/Class": words[2].trim_end_matches(':')}});
            let policy = json!({"Statement": {"Effect": words[0], "Condition": condition}});
            let mut tests = TagTests::default();
            tests.add(
                &json!({"copied": [{"policy": policy.to_string().replace('/', "\\/")}]})
                    .to_string(),
            );
            let tags = |at: usize, other: &str| -> Tags {
                let pairs = [("Class", words[at]), ("untested", other)].into_iter();
                let pairs = pairs.filter(|it| it.1 != "-");
                pairs.map(|it| (it.0.to_owned(), it.1.to_owned())).collect()
            };
            assert_eq!(
                tests.common(&tags(3, "old"), &tags(4, "later")),
                tags(5, "old"),
                "{line}"
            );
        }
    }
}
