//! Shows what an IAM request changes in a policy document, a role or a provider. The descriptions
//! of other requests, such as `attach policy admin to user ann`, need no addition.

use holdfast_admin_api::iam::changes::IamRequest;
use holdfast_admin_api::iam::entities::EntityView;
use serde_json::{Value, json};

use super::ldap::comparable_directory;
use super::roles::comparable_provider;
use crate::apply::plan::Difference;
use crate::buckets::words;

/// Returns the differences that `request` makes. `entity` is the current state, or `None` if the
/// entity does not exist yet.
pub(super) fn of(request: &IamRequest, entity: Option<&EntityView>) -> Vec<Difference> {
    let new_document = request.policy().map(|it| it.0);
    let document = |old: Option<&String>| {
        let (before, after) = (
            words::policy(old.map(String::as_str)),
            words::policy(new_document),
        );
        vec![Difference::new("document", before, after)]
    };
    match request {
        IamRequest::CreatePolicy { .. } | IamRequest::UpdatePolicy { .. } => {
            document(entity.and_then(|it| it.document.as_ref()))
        }
        IamRequest::PutInline { name, .. } | IamRequest::DeleteInline { name, .. } => {
            let mut inline = entity.into_iter().flat_map(|it| &it.inline);
            document(
                inline
                    .find(|it| it.0.eq_ignore_ascii_case(name))
                    .map(|it| it.1),
            )
        }
        IamRequest::CreateRole { settings, .. } | IamRequest::UpdateRole { settings, .. } => {
            let (old, new) = (json!(entity.map(|it| &it.role)), json!(settings));
            // A role setting that the request omits keeps its value.
            let mut found = differing_fields(&old, &new);
            found.retain(|it| !new[&it.setting].is_null());
            found
        }
        IamRequest::PutOidcProvider { settings } => {
            let stored = entity.and_then(|it| it.provider.clone());
            let mut found = differing_fields(&json!(stored), &json!(settings));
            // Omit defaults, and policies that are only named in another way.
            let old = comparable_provider(stored.unwrap_or_default());
            let new = comparable_provider(settings.as_ref().clone());
            found.retain(|it| old[&it.setting] != new[&it.setting]);
            found
        }
        IamRequest::PutLdap { settings, .. } => {
            let stored = entity.and_then(|it| it.directory.clone());
            let mut found = differing_fields(&json!(stored), &json!(settings));
            let old = comparable_directory(stored.unwrap_or_default());
            let new = comparable_directory(settings.as_ref().clone());
            found.retain(|it| old[&it.setting] != new[&it.setting]);
            found
        }
        _ => Vec::new(),
    }
}

/// Reports a new bind password without showing it.
pub(super) fn bind_password() -> Difference {
    Difference::of_values(
        "bind_password",
        "the stored one",
        "that of bind_password_file",
    )
}

/// Returns the fields in which two JSON objects differ.
fn differing_fields(old: &Value, new: &Value) -> Vec<Difference> {
    let objects = [old, new].into_iter().filter_map(Value::as_object);
    let keys = std::collections::BTreeSet::from_iter(objects.flat_map(|it| it.keys()));
    let differences = keys.into_iter().map(|key| {
        let [before, after] = [&old[key], &new[key]].map(|value| match value {
            _ if key == "trust" => words::policy(value.as_str()),
            Value::Null => words::or_none([]),
            _ => vec![value.to_string()],
        });
        Difference::new(key, before, after)
    });
    differences.filter(|it| it.before != it.after).collect()
}
