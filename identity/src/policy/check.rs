//! The policy checker: finds the parts of a valid policy that can never match.
//!
//! It is separate from parsing, so a stored policy always loads. Facts about the store are optional: without them,
//! only the text is checked.

mod conditions;
mod impossible;
mod names;
mod resources;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use self::names::{UNUSED_ACTIONS, USED_ACTIONS};
use super::principals::Entry;
use super::{AccessPolicy, Effect, Pattern, PolicyError, Statement, trust};
use crate::arn;
use crate::claims::{claim_in, may_be_claim};
use crate::conditions::normalize;

/// Maximum number of warnings that get a spelling suggestion, which costs a comparison with every
/// name.
const MAX_SUGGESTIONS: usize = 20;
const WEB_IDENTITY: &str = "sts:AssumeRoleWithWebIdentity";

/// A part of a policy that does not have the effect that it appears to have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyWarning {
    /// A path such as `Statement[0].Action`.
    pub place: String,
    /// The mistake, and how to correct it.
    pub cause: String,
    /// The consequence of the mistake.
    pub impact: Impact,
}

/// The consequence of a [`PolicyWarning`], ordered from least to most serious.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impact {
    /// No request gets more access than the policy appears to give.
    Harmless,
    /// A request that the policy appears to deny can succeed.
    Unprotected,
    /// A Deny has a name that is invalid on AWS too. Such a statement can't be added to a bucket
    /// policy.
    Invalid,
}

/// Facts about the store. A check is skipped if its fact is missing.
#[derive(Debug, Clone, Default)]
pub struct StoreFacts {
    /// The region that clients sign for.
    pub region: Option<String>,
    /// The names of the account's OpenID Connect providers.
    pub providers: Option<Vec<String>>,
    /// The valid storage classes.
    pub storage_classes: Option<Vec<String>>,
    /// For each of [`AccessPolicy::named_principals`], the ARN of the principal with that name, if there is one.
    pub principals: BTreeMap<String, Option<String>>,
}

impl fmt::Display for PolicyWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.cause)
    }
}

impl AccessPolicy {
    /// Returns all warnings, the most serious first.
    pub fn warnings(&self, store: &StoreFacts) -> Vec<PolicyWarning> {
        check(self.statements.iter().enumerate(), store)
    }

    /// Checks a policy that will replace `stored`. Statements that are already stored pass.
    ///
    /// # Errors
    /// The first Deny that has an invisible character, or that can match no request here or on AWS.
    pub fn check_denies_can_match(&self, stored: Option<&Self>) -> Result<(), PolicyError> {
        let store = StoreFacts::default();
        for (index, deny) in self.new_denies(stored) {
            let mut warnings = Vec::new();
            let mut checker = Checker::new(index, deny, &store, &mut warnings);
            checker.check_characters();
            if let Some(it) = checker.warnings.first() {
                return Err(PolicyError::malformed(&it.place, &it.cause));
            }
            let Some(element) = checker.impossible_element() else {
                continue;
            };
            checker.check_all();
            warnings.sort_by_key(|it| (!it.place.ends_with(element), Reverse(it.impact)));
            let cause = warnings.first().map_or(
                "no request has this action, resource and condition together; correct or remove the statement",
                |it| &it.cause,
            );
            let place = format!("Statement[{index}].{element}");
            return Err(PolicyError::malformed(
                &place,
                format!("the Deny can never match: {cause}"),
            ));
        }
        Ok(())
    }

    /// Like [`Self::check_denies_can_match`], for a bucket policy.
    ///
    /// # Errors
    /// Also the first warning that is [`Impact::Invalid`].
    pub fn check_new_denies(
        &self,
        stored: Option<&Self>,
        store: &StoreFacts,
    ) -> Result<(), PolicyError> {
        self.check_denies_can_match(stored)?;
        match check(self.new_denies(stored), store).first() {
            Some(it) if it.impact == Impact::Invalid => {
                Err(PolicyError::malformed(&it.place, &it.cause))
            }
            _ => Ok(()),
        }
    }

    fn new_denies(&self, stored: Option<&Self>) -> impl Iterator<Item = (usize, &Statement)> {
        let denies = self.with_effect(Effect::Deny);
        denies.filter(move |(_, deny)| !stored.is_some_and(|it| it.contains(deny)))
    }

    /// Returns the ARNs of the accounts, users and roles in the policy's principals and conditions,
    /// and of its resources' accounts.
    pub fn named_principals(&self) -> BTreeSet<String> {
        self.statements
            .iter()
            .flat_map(|statement| {
                let entries = statement.principals.iter().flat_map(|it| &it.entries);
                let tested = statement
                    .conditions
                    .iter()
                    .flat_map(conditions::principal_arns);
                let owners = statement
                    .resources
                    .patterns
                    .iter()
                    .filter_map(resources::owner);
                entries
                    .filter_map(arn_of)
                    .chain(tested.map(str::to_owned))
                    .chain(owners)
            })
            .collect()
    }

    /// Whether checking this policy needs [`StoreFacts::providers`].
    pub fn may_name_provider(&self) -> bool {
        let mut principals = self.statements.iter().flat_map(|it| &it.principals);
        self.condition_keys().any(may_be_claim)
            || principals.any(|it| it.providers().next().is_some())
    }
}

fn check<'a>(
    statements: impl Iterator<Item = (usize, &'a Statement)>,
    store: &StoreFacts,
) -> Vec<PolicyWarning> {
    let mut warnings = Vec::new();
    for (index, statement) in statements {
        Checker::new(index, statement, store, &mut warnings).check_all();
    }
    warnings.dedup();
    warnings.sort_by_key(|it| Reverse(it.impact));
    warnings
}

/// Checks one statement.
struct Checker<'a> {
    index: usize,
    statement: &'a Statement,
    store: &'a StoreFacts,
    /// The actions that the statement matches, out of those that Holdfast's requests use.
    actions: Vec<&'static str>,
    warnings: &'a mut Vec<PolicyWarning>,
}

impl<'a> Checker<'a> {
    fn new(
        index: usize,
        statement: &'a Statement,
        store: &'a StoreFacts,
        warnings: &'a mut Vec<PolicyWarning>,
    ) -> Self {
        let used = USED_ACTIONS.iter().copied();
        Self {
            index,
            statement,
            store,
            actions: used.filter(|it| statement.has_action(it)).collect(),
            warnings,
        }
    }

    fn check_all(&mut self) {
        self.check_characters();
        self.check_actions();
        self.check_principals();
        self.check_resources();
        self.check_conditions();
        if let Some(cause) = trust::wildcard_owner_error(self.statement, trust::may_be_configured) {
            self.warn("Condition", Impact::Unprotected, &cause);
        }
    }

    fn check_characters(&mut self) {
        let statement = self.statement;
        if let (Effect::Deny, Some(text)) = (statement.effect, &statement.invisible) {
            self.warn("", Impact::Unprotected, &format!(
                "`{text}` has an invisible character, which is shown here as an escape; remove it, or write that escape if the name has it"
            ));
        }
    }

    fn warn(&mut self, element: &str, impact: Impact, cause: &str) {
        // The cause quotes the policy, and is printed on terminals.
        let cause = cause.replace(char::is_control, "\u{fffd}");
        let dot = if element.is_empty() { "" } else { "." };
        let place = format!("Statement[{}]{dot}{element}", self.index);
        self.warnings.push(PolicyWarning {
            place,
            cause,
            impact,
        });
    }

    /// Returns the impact of an element that matches nothing.
    fn unmatched_impact(&self, is_negated: bool) -> Impact {
        match self.statement.effect.restricts(is_negated) {
            true => Impact::Unprotected,
            false => Impact::Harmless,
        }
    }

    /// Returns the impact of a name that exists neither here nor on AWS.
    fn invalid_name_impact(&self, is_negated: bool) -> Impact {
        match self.statement.effect {
            Effect::Deny => Impact::Invalid,
            Effect::Allow => self.unmatched_impact(is_negated),
        }
    }

    fn suggest<T: fmt::Display>(&self, nearest: impl FnOnce() -> Option<T>) -> String {
        match (self.warnings.len() < MAX_SUGGESTIONS)
            .then(nearest)
            .flatten()
        {
            Some(name) => format!("did you mean `{name}`?"),
            None => "correct or remove it".to_owned(),
        }
    }

    fn check_actions(&mut self) {
        let actions = &self.statement.actions;
        let element = if actions.is_negated {
            "NotAction"
        } else {
            "Action"
        };
        let mut unused = Vec::new();
        for action in &actions.patterns {
            let text = action.text();
            if matched_actions(action, &USED_ACTIONS).next().is_some()
                || crate::minio_habits::has_refused_action(text)
            {
                continue;
            }
            if matched_actions(action, &UNUSED_ACTIONS).next().is_some()
                || names::belongs_to_aws_only_service(text)
            {
                unused.push(text);
                continue;
            }
            let advice = self.suggest(|| names::nearest_action(text));
            let cause = format!("`{text}` is not an action here or at AWS; {advice}");
            self.warn(
                element,
                self.invalid_name_impact(actions.is_negated),
                &cause,
            );
        }
        if !unused.is_empty() && !actions.is_negated {
            let has = |name: &str| unused.iter().any(|it| it.eq_ignore_ascii_case(name));
            let (impact, advice) =
                if has("kms:Encrypt") && !self.actions.contains(&"kms:GenerateDataKey") {
                    (
                        self.unmatched_impact(false),
                        "writes need `kms:GenerateDataKey`",
                    )
                } else {
                    (Impact::Harmless, "you can leave that out")
                };
            let cause = format!(
                "no request to Holdfast needs `{}`; {advice}",
                unused.join("`, `")
            );
            self.warn(element, impact, &cause);
        }
    }

    fn check_principals(&mut self) {
        let Some(principals) = &self.statement.principals else {
            return;
        };
        let is_negated = principals.is_negated;
        let element = if is_negated {
            "NotPrincipal"
        } else {
            "Principal"
        };
        let is_for_tokens =
            self.actions.contains(&WEB_IDENTITY) || self.actions == ["sts:TagSession"];
        for entry in &principals.entries {
            let (impact, cause) = match (entry, malformed(entry)) {
                (Entry::Other(text), _) if crate::former_names::is_former(text) => (
                    self.unmatched_impact(is_negated),
                    format!("`{text}` was a user or role that was deleted or renamed; remove it"),
                ),
                (_, Some(text)) => (
                    self.invalid_name_impact(is_negated),
                    format!(
                        "`{text}` can't be a principal; use a form such as `arn:aws:iam::ACCOUNT:user/NAME`"
                    ),
                ),
                (Entry::Other(text), _) => (
                    if text.starts_with("arn:") {
                        self.unmatched_impact(is_negated)
                    } else {
                        Impact::Harmless
                    },
                    format!(
                        "`{text}` sends no requests to Holdfast; name an account, user or role of this store"
                    ),
                ),
                (Entry::Account(_) | Entry::User(..) | Entry::Role(..) | Entry::Session(_), _)
                    if self.actions == [WEB_IDENTITY] =>
                {
                    (
                        self.unmatched_impact(is_negated),
                        format!(
                            "the caller of `{WEB_IDENTITY}` is no account, user or role; name its provider as `Federated`"
                        ),
                    )
                }
                (Entry::Provider(_, name), _) if !is_for_tokens => (
                    self.unmatched_impact(is_negated),
                    format!(
                        "the provider `{name}` matches only for `sts:AssumeRoleWithWebIdentity`; name a role"
                    ),
                ),
                (Entry::Provider(_, name), _)
                    if self.is_claim(&format!("{name}:sub")) == Some(false) =>
                {
                    (
                        self.unmatched_impact(is_negated),
                        format!(
                            "the account has no provider `{name}`; correct the name, or add the provider"
                        ),
                    )
                }
                _ => {
                    if let Some(arn) = arn_of(entry) {
                        self.check_exists(element, &arn, is_negated);
                    }
                    continue;
                }
            };
            self.warn(element, impact, &cause);
        }
    }

    fn check_exists(&mut self, element: &str, arn: &str, is_negated: bool) {
        let ignores_path = self.statement.effect == Effect::Deny && !is_negated;
        let cause = match self.store.principals.get(arn) {
            Some(None) => format!("`{arn}` does not exist; correct or remove it"),
            Some(Some(real)) if !ignores_path && !real.eq_ignore_ascii_case(arn) => {
                format!("`{arn}` has the wrong path; did you mean `{real}`?")
            }
            _ => return,
        };
        self.warn(element, self.unmatched_impact(is_negated), &cause);
    }

    /// Whether a key names a claim of one of the account's providers. Returns `None` if the
    /// providers are unknown.
    fn is_claim(&self, key: &str) -> Option<bool> {
        let (key, providers) = (normalize(key), self.store.providers.as_ref()?);
        Some(providers.iter().any(|name| claim_in(&key, name).is_some()))
    }
}

fn matched_actions(
    pattern: &Pattern,
    actions: &[&'static str],
) -> impl Iterator<Item = &'static str> {
    actions
        .iter()
        .copied()
        .filter(|it| pattern.matches_action(it))
}

fn arn_of(entry: &Entry) -> Option<String> {
    match entry {
        Entry::Account(account) | Entry::Provider(Some(account), _) => Some(arn::root(*account)),
        Entry::User(account, name) => Some(arn::user(*account, "", name)),
        Entry::Role(account, name) => Some(arn::role(*account, "", name)),
        _ => None,
    }
}

/// Returns the text of a principal whose form is invalid on AWS too.
fn malformed(entry: &Entry) -> Option<String> {
    let text = match entry {
        Entry::CanonicalId(id) => {
            let is_valid = id.len() >= 64 && id.bytes().all(|it| it.is_ascii_hexdigit());
            return (!is_valid).then(|| id.clone());
        }
        Entry::Session(text) | Entry::Other(text) => text.clone(),
        _ => arn_of(entry)?,
    };
    (!is_principal(&text)).then_some(text)
}

fn is_principal(text: &str) -> bool {
    let is_name = |name: &str| {
        !name.is_empty()
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+=,.@_-".contains(c))
    };
    let ["arn", _, service, "", account, name] = text.splitn(6, ':').collect::<Vec<_>>()[..] else {
        // A service principal is a host name.
        return is_name(text) && text.contains('.');
    };
    let is_named = match (service, &name.split('/').collect::<Vec<_>>()[..]) {
        ("iam", ["root"] | ["saml-provider", _]) | ("sts", ["federated-user", _, ..]) => true,
        ("iam", ["user" | "role", .., name]) => is_name(name),
        ("sts", ["assumed-role", role, session]) => is_name(role) && is_name(session),
        _ => false,
    };
    account == "cloudfront" || (is_named && arn::account_of(text).is_some())
}
