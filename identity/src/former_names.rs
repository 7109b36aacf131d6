//! When a user or role is deleted or renamed, revokes what bucket policies and trust policies grant
//! to its former name.
//!
//! Otherwise the next owner of the name would inherit the grants. AWS replaces such a principal
//! with its unique id. Here `user/ann` becomes `gone/ann`, which matches no caller. The replacement
//! is no longer than the original, so the policy stays within its size limit. It is also still a
//! valid principal, so older releases can read the policy.

use std::slice;

use serde_json::Value;

use crate::arn::{self, IAM_PREFIX, STS_PREFIX};

const FORMER_PREFIX: &str = "gone/";

/// Returns the document without its grants to the user or role `former`, an ARN whose path is
/// ignored. Returns `None` if there are no such grants.
///
/// A grant is the `Principal` of an Allow or the `NotPrincipal` of a Deny. A Deny of the name is
/// kept.
pub fn without_grants_to(document: &str, former: &str) -> Option<String> {
    let mut json: Value = serde_json::from_str(crate::policy_json(document)).ok()?;
    let mut is_changed = false;
    for statement in items(json.get_mut("Statement")?) {
        let element = match statement["Effect"].as_str() {
            Some("Deny") => "/NotPrincipal/AWS",
            _ => "/Principal/AWS",
        };
        for principal in statement.pointer_mut(element).into_iter().flat_map(items) {
            if let Some(replacement) = principal.as_str().and_then(|it| replacement(it, former)) {
                *principal = replacement.into();
                is_changed = true;
            }
        }
    }
    is_changed.then(|| json.to_string())
}

/// Whether [`without_grants_to`] wrote this principal.
pub(crate) fn is_former(principal: &str) -> bool {
    let parts = principal.strip_prefix(IAM_PREFIX);
    (parts.and_then(|it| it.split_once(':'))).is_some_and(|it| it.1.starts_with(FORMER_PREFIX))
}

fn items(one_or_list: &mut Value) -> &mut [Value] {
    match one_or_list {
        Value::Array(items) => items,
        one => slice::from_mut(one),
    }
}

/// Returns the replacement for `principal` if it is `former` or one of its sessions.
fn replacement(principal: &str, former: &str) -> Option<String> {
    let (account, (kind, name)) = (arn::account_of(principal)?, principal.split_once('/')?);
    let entity = match kind.starts_with(STS_PREFIX) && kind.ends_with(":assumed-role") {
        true => arn::role(account, "/", name.split('/').next()?),
        false => principal.to_owned(),
    };
    arn::is_same_entity(&entity, former)
        .then(|| format!("{IAM_PREFIX}{account}:{FORMER_PREFIX}{name}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ANN: &str = "arn:aws:iam::100000000001:user/ann";

    fn edited(effect: &str, element: &str, principal: &str, former: &str) -> Option<String> {
        let statement = json!({"Effect": effect, element: {"AWS": principal}});
        let text = without_grants_to(&json!({"Statement": statement}).to_string(), former)?;
        let json: Value = serde_json::from_str(&text).unwrap();
        Some(json["Statement"][element]["AWS"].as_str()?.to_owned())
    }

    #[test]
    fn grants_are_revoked_and_denies_are_kept() {
        let gone = Some("arn:aws:iam::100000000001:gone/ann".to_owned());
        assert_eq!(edited("Allow", "Principal", ANN, ANN), gone);
        assert_eq!(edited("Deny", "NotPrincipal", ANN, ANN), gone);
        assert_eq!(edited("Deny", "Principal", ANN, ANN), None);
    }

    #[test]
    fn only_the_same_kind_account_and_name_are_replaced() {
        let role = "arn:aws:iam::100000000001:role/ann";
        for (principal, former, expected) in [
            ("iam::100000000001:user/staff/ANN", ANN, Some("staff/ANN")),
            ("iam::100000000001:user/anna", ANN, None),
            ("iam::100000000001:user/ann/bob", ANN, None),
            ("iam::100000000002:user/ann", ANN, None),
            ("iam::100000000001:role/ann", ANN, None),
            ("iam::100000000001:root", ANN, None),
            ("sts::100000000001:assumed-role/ann/x", ANN, None),
            ("sts::100000000001:assumed-role/ann/x", role, Some("ann/x")),
            ("sts::100000000001:assumed-role/x/ann", role, None),
        ] {
            assert_eq!(
                edited(
                    "Allow",
                    "Principal",
                    &format!("arn:aws:{principal}"),
                    former
                ),
                expected.map(|it| format!("arn:aws:iam::100000000001:gone/{it}")),
                "{principal}"
            );
        }
    }
}
