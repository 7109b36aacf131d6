//! Parses the text of a policy into statements, or reports the location and cause of an error.

use super::condition::Condition;
use super::json::Json;
use super::pattern::Syntax;
use super::principals::Principals;
use super::{Effect, Pattern, PatternSet, PolicyError, PolicyErrorKind, PolicyKind, Statement};
use crate::evaluate::{belongs_to_service, is_bucket_action};
use crate::limits::{
    BUCKET_POLICY_BYTES, IDENTITY_POLICY_CHARS, POLICY_TEXT_BYTES, POLICY_VARIABLES, policy_chars,
};

const ROOT_PLACE: &str = "policy";

/// Returns the JSON of a policy. A policy is stored as it was sent, perhaps with a byte order mark.
pub fn policy_json(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

pub(super) fn document(text: &str, kind: PolicyKind) -> Result<Vec<Statement>, PolicyError> {
    check_size(text, kind)?;
    let text = policy_json(text);
    let json = Json::parse(text)?;
    let [version, id, statements] = json.fields(ROOT_PLACE, ["Version", "Id", "Statement"])?;
    id.map(|id| id.text("Id")).transpose()?;
    let parser = Parser {
        kind,
        variables: has_variables(version)?,
    };
    let items = statements.map(Json::items).unwrap_or_default();
    if items.is_empty() {
        let cause = "`Statement` is missing or empty; give at least one statement";
        return Err(PolicyError::malformed(ROOT_PLACE, cause));
    }
    let mut statements = (items.iter().enumerate())
        .map(|(index, item)| parser.statement(item, &format!("Statement[{index}]")))
        .collect::<Result<Vec<_>, _>>()?;
    for (statement, found) in statements
        .iter_mut()
        .zip(super::invisible::in_statements(text, items))
    {
        statement.invisible = found;
    }
    let variables = statements.iter().flat_map(Statement::variables).count();
    check_limit(variables, POLICY_VARIABLES, "variables")?;
    statements
        .iter_mut()
        .for_each(super::spellings::resolve_denied_names);
    if kind == PolicyKind::Trust {
        super::trust::check_subjects(&statements)?;
    }
    Ok(statements)
}

fn check_size(text: &str, kind: PolicyKind) -> Result<(), PolicyError> {
    match kind {
        PolicyKind::Bucket => check_limit(text.len(), BUCKET_POLICY_BYTES, "bytes"),
        PolicyKind::Identity | PolicyKind::Trust => {
            check_limit(text.len(), POLICY_TEXT_BYTES, "bytes")?;
            let unit = "characters without white space";
            check_limit(policy_chars(text), IDENTITY_POLICY_CHARS, unit)
        }
    }
}

fn check_limit(count: usize, limit: usize, unit: &str) -> Result<(), PolicyError> {
    if count <= limit {
        return Ok(());
    }
    Err(PolicyError {
        place: ROOT_PLACE.to_owned(),
        cause: format!("the document has {count} {unit}, and the limit is {limit}; shorten it"),
        kind: PolicyErrorKind::TooLarge,
    })
}

fn has_variables(version: Option<&Json>) -> Result<bool, PolicyError> {
    match version.map(|it| it.text("Version")).transpose()? {
        Some("2012-10-17") => Ok(true),
        Some("2008-10-17") | None => Ok(false),
        Some(other) => Err(PolicyError::malformed(
            "Version",
            format!("unknown version `{other}`; use 2012-10-17"),
        )),
    }
}

struct Parser {
    kind: PolicyKind,
    variables: bool,
}

/// An element or its `Not…` form, whichever is present.
struct Element<'a> {
    json: &'a Json,
    place: String,
    is_negated: bool,
}

impl Parser {
    fn statement(&self, json: &Json, place: &str) -> Result<Statement, PolicyError> {
        #[rustfmt::skip]
        let [sid, effect, principal, not_principal, action, not_action, resource, not_resource, condition] =
            json.fields(place, [
                "Sid", "Effect", "Principal", "NotPrincipal", "Action", "NotAction", "Resource",
                "NotResource", "Condition",
            ])?;
        let sid = sid.map(|it| it.text(&format!("{place}.Sid"))).transpose()?;
        let effect = parse_effect(effect, place)?;
        let principals = self.principals([principal, not_principal], effect, place)?;
        let actions = Element::of("Action", [action, not_action], place)?;
        let any_resource = Json::Text("*".to_owned());
        let resources = match [resource, not_resource] {
            [None, None] if self.kind == PolicyKind::Trust => [Some(&any_resource), None],
            _ if self.kind == PolicyKind::Trust => {
                let cause =
                    "a trust policy has no `Resource`, because it applies to its role; remove it";
                return Err(PolicyError::malformed(place, cause));
            }
            forms => forms,
        };
        let resources = Element::of("Resource", resources, place)?;
        let conditions = condition
            .map(|it| Condition::parse_block(it, &format!("{place}.Condition"), self.variables));
        Ok(Statement {
            sid: sid.filter(|sid| !sid.is_empty()).map(str::to_owned),
            effect,
            principals,
            actions: actions.patterns(|text| self.action(text))?,
            resources: resources.patterns(|text| self.resource(text))?,
            conditions: conditions.transpose()?.unwrap_or_default(),
            invisible: None,
        })
    }

    fn principals(
        &self,
        forms: [Option<&Json>; 2],
        effect: Effect,
        place: &str,
    ) -> Result<Option<Principals>, PolicyError> {
        if self.kind == PolicyKind::Identity {
            let cause = "only a bucket policy can have `Principal` or `NotPrincipal`; remove it";
            return match forms {
                [None, None] => Ok(None),
                _ => Err(PolicyError::malformed(place, cause)),
            };
        }
        let element = Element::of("Principal", forms, place)?;
        if element.is_negated && self.kind == PolicyKind::Trust {
            let cause = "a trust policy can't have `NotPrincipal`; use `Principal`";
            return Err(PolicyError::malformed(&element.place, cause));
        }
        if element.is_negated && effect == Effect::Allow {
            let cause = "`NotPrincipal` can be used only with Deny; use `Principal`";
            return Err(PolicyError::malformed(&element.place, cause));
        }
        Principals::parse(element.json, &element.place, element.is_negated).map(Some)
    }

    fn action(&self, text: &str) -> Result<Pattern, String> {
        let is_word = |word: &str, others: &str| {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || others.contains(c);
            !word.is_empty() && word.chars().all(is_valid)
        };
        match text.split_once(':') {
            None if text == "*" => Ok(Pattern::action(text)),
            Some((service, name)) if is_word(service, "-") && is_word(name, "*?-_") => {
                if self.kind == PolicyKind::Bucket && !is_bucket_action(text) {
                    return Err(format!(
                        "`{text}` does not apply to buckets; use actions that begin with `s3:` or `holdfast:`"
                    ));
                }
                if self.kind == PolicyKind::Trust && !belongs_to_service(text, "sts") {
                    return Err(format!(
                        "`{text}` does not belong in a trust policy; use `sts:AssumeRole` or \
                         `sts:AssumeRoleWithWebIdentity`, and attach the role's rights as policies"
                    ));
                }
                Ok(Pattern::action(text))
            }
            _ => Err(format!(
                "`{text}` is not an action; write `*` or SERVICE:NAME, such as `s3:GetObject`"
            )),
        }
    }

    fn resource(&self, text: &str) -> Result<Pattern, String> {
        let is_complete = text.split(':').count() >= 6 || text.ends_with('*');
        if text != "*" && !(text.starts_with("arn:") && is_complete) {
            return Err(format!(
                "`{text}` is not an ARN; write `*` or an ARN such as `arn:aws:s3:::BUCKET/*`"
            ));
        }
        let syntax = Syntax {
            wildcards: true,
            variables: self.variables,
        };
        Pattern::parse(text, syntax)
    }
}

fn parse_effect(json: Option<&Json>, place: &str) -> Result<Effect, PolicyError> {
    let place = format!("{place}.Effect");
    let cause = match json.map(|it| it.text(&place)).transpose()? {
        Some("Allow") => return Ok(Effect::Allow),
        Some("Deny") => return Ok(Effect::Deny),
        Some(other) => format!("unknown effect `{other}`; use Allow or Deny"),
        None => "the element is missing; use Allow or Deny".to_owned(),
    };
    Err(PolicyError::malformed(&place, cause))
}

impl<'a> Element<'a> {
    fn of(name: &str, forms: [Option<&'a Json>; 2], place: &str) -> Result<Self, PolicyError> {
        let cause = match forms {
            [Some(json), None] | [None, Some(json)] => {
                let is_negated = forms[0].is_none();
                let not = if is_negated { "Not" } else { "" };
                return Ok(Self {
                    json,
                    place: format!("{place}.{not}{name}"),
                    is_negated,
                });
            }
            [None, None] => format!("`{name}` is missing; add it"),
            [Some(_), Some(_)] => format!("both `{name}` and `Not{name}` are given; remove one"),
        };
        Err(PolicyError::malformed(place, cause))
    }

    fn patterns(
        &self,
        convert: impl Fn(&str) -> Result<Pattern, String>,
    ) -> Result<PatternSet, PolicyError> {
        Ok(PatternSet {
            patterns: self.json.each_text(&self.place, convert)?,
            is_negated: self.is_negated,
        })
    }
}
