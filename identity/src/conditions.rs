//! The values of condition keys for one request.
//!
//! Keys about the principal and the resource's account are resolved here, so that a request can't
//! supply them. All other keys come from the [`Conditions`] that the calling code passes in.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::arn::IAM_PREFIX;
use crate::{AccountId, Identity, UserKind};

/// Looks up condition keys. It is called only for keys that a relevant statement uses.
pub trait Conditions {
    /// Returns the value of `key`, which is in lower case up to its first `/`, as in
    /// `s3:existingobjecttag/Color`. Dates are returned in RFC 3339 or as seconds since the epoch.
    fn get(&self, key: &str) -> Lookup<'_>;
}

/// The value of a condition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup<'a> {
    /// The request does not have the key.
    Absent,
    /// A single value.
    One(Cow<'a, str>),
    /// A set of values. An empty set is the same as `Absent`.
    Many(Vec<Cow<'a, str>>),
    /// Any text with this prefix. A Deny applies if it could apply to any such text.
    StartsWith(Cow<'a, str>),
    /// A value with several interpretations. A Deny applies if it matches any of them.
    Ambiguous {
        /// The only interpretation that an Allow is tested against.
        exact: Option<Cow<'a, str>>,
        /// The other interpretations, such as the values of tags whose names differ in letter case.
        others: Vec<Cow<'a, str>>,
    },
    /// A KMS key, which a policy may spell differently from the request.
    KmsKey {
        /// The key id as the request spells it.
        id: Cow<'a, str>,
        /// The ARN that the id resolves to.
        arn: String,
    },
    /// The value is an attribute of the object, which has not been read yet.
    NeedsObject,
    /// The value can't be determined. A Deny that uses it applies, and an Allow does not.
    Unknown,
}

impl<'a> Lookup<'a> {
    /// Looks up a bucket tag. Returns `None` if `key` does not refer to one.
    pub fn bucket_tag(tags: &'a BTreeMap<String, String>, key: &str) -> Option<Self> {
        let (kind, name) = key.split_once('/')?;
        matches!(kind, "aws:resourcetag" | "s3:buckettag").then(|| Self::tag(tags, name))
    }

    /// Returns the value of the tag `name`. A Deny also sees tags whose names differ in letter
    /// case.
    pub fn tag(tags: impl IntoIterator<Item = (&'a String, &'a String)>, name: &str) -> Self {
        let (mut exact, mut others) = (None, Vec::new());
        let folded = name.chars().flat_map(char::to_lowercase);
        for (tag_name, value) in tags {
            if tag_name == name {
                exact = Some(value.into());
            } else if tag_name
                .chars()
                .flat_map(char::to_lowercase)
                .eq(folded.clone())
            {
                others.push(value.into());
            }
        }
        match others.is_empty() {
            true => exact.map_or(Self::Absent, Self::One),
            false => Self::Ambiguous { exact, others },
        }
    }

    /// Converts the value so that only a Deny sees it. For an Allow it counts as absent.
    fn only_for_denies(self) -> Self {
        let others = match self {
            Self::One(value) => vec![value],
            Self::Ambiguous { exact, others } => exact.into_iter().chain(others).collect(),
            other => return other,
        };
        Self::Ambiguous {
            exact: None,
            others,
        }
    }
}

impl<'a> From<Option<&'a str>> for Lookup<'a> {
    fn from(value: Option<&'a str>) -> Self {
        value.map_or(Self::Absent, |value| Self::One(value.into()))
    }
}

impl From<Option<String>> for Lookup<'_> {
    fn from(value: Option<String>) -> Self {
        value.map_or(Self::Absent, |value| Self::One(value.into()))
    }
}

/// A request without condition keys.
#[derive(Debug, Clone, Copy)]
pub struct NoConditions;

impl Conditions for NoConditions {
    fn get(&self, _key: &str) -> Lookup<'_> {
        Lookup::Absent
    }
}

/// A request whose condition keys are all unknown.
#[derive(Debug, Clone, Copy)]
pub struct UnknownConditions;

impl Conditions for UnknownConditions {
    fn get(&self, _key: &str) -> Lookup<'_> {
        Lookup::Unknown
    }
}

/// Condition keys with values that are known in advance.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConditionValues(BTreeMap<String, Vec<String>>);

impl ConditionValues {
    /// Adds a value to a key, which may be in any letter case.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.0.entry(normalize(key)).or_default().push(value.into());
        self
    }

    /// Gives a key the value [`Lookup::Unknown`].
    #[must_use]
    pub fn with_unknown(mut self, key: &str) -> Self {
        self.0.insert(normalize(key), Vec::new());
        self
    }
}

impl FromIterator<(String, String)> for ConditionValues {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter();
        pairs.fold(Self::default(), |all, (key, value)| all.with(&key, value))
    }
}

impl Conditions for ConditionValues {
    fn get(&self, key: &str) -> Lookup<'_> {
        if key.contains("tag/") {
            return Lookup::tag(
                self.0
                    .iter()
                    .filter_map(|(key, all)| Some((key, all.first()?))),
                key,
            );
        }
        match self.0.get(key).map(Vec::as_slice) {
            None => Lookup::Absent,
            Some([]) => Lookup::Unknown,
            Some([value]) => Lookup::One(value.into()),
            Some(values) => Lookup::Many(values.iter().map(Cow::from).collect()),
        }
    }
}

/// The request's condition keys together with the keys of the principal and the resource.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) identity: Option<&'a Identity>,
    pub(crate) resource_account: Option<AccountId>,
    pub(crate) request: &'a dyn Conditions,
}

impl Conditions for Context<'_> {
    fn get(&self, key: &str) -> Lookup<'_> {
        if let Some(value) = principal_value(self.identity, key) {
            return value;
        }
        match key {
            "aws:resourceaccount" | "s3:resourceaccount" => {
                self.resource_account.map(String::from).into()
            }
            "aws:viaawsservice" | "aws:viaawsmcpservice" => match self.request.get(key) {
                Lookup::Absent => Some("false").into(),
                value => value,
            },
            _ if is_resource_tag(key) => self.request.get(key).only_for_denies(),
            _ => self.request.get(key),
        }
    }
}

/// The value of `aws:userid` and `aws:PrincipalAccount` in an unsigned request.
pub(crate) const ANONYMOUS: &str = "anonymous";

/// Returns `None` if the key is not about the principal.
pub(crate) fn principal_value<'a>(identity: Option<&'a Identity>, key: &str) -> Option<Lookup<'a>> {
    let user = identity.and_then(|identity| identity.user.as_ref());
    let or_anonymous = |id: Option<String>| Lookup::One(id.map_or(ANONYMOUS.into(), Cow::Owned));
    Some(match key {
        "aws:username" => (identity.and_then(Identity::iam_user))
            .map(|user| user.name.as_str())
            .into(),
        "aws:userid" => or_anonymous(identity.map(Identity::user_id)),
        "aws:principalaccount" => or_anonymous(identity.map(|it| it.account.id.to_string())),
        "aws:principalarn" => identity.map(Identity::principal_arn).into(),
        "aws:tokenissuetime" => (identity.and_then(|it| it.session.as_ref()))
            .map(|it| (it.issued_ms / 1000).to_string())
            .into(),
        "aws:multifactorauthpresent" => identity
            .and_then(|it| it.session.as_ref())
            .map(|_| "false")
            .into(),
        "aws:federatedprovider" => (identity.and_then(Identity::claims))
            .map(|it| format!("{IAM_PREFIX}{}:oidc-provider/{}", it.account, it.provider))
            .into(),
        "aws:principalisawsservice" => identity.map(|_| "false").into(),
        "aws:principaltype" => {
            Lookup::One(Cow::Borrowed(match (identity, user.map(|it| &it.kind)) {
                (None, _) => "Anonymous",
                (Some(_), None) => "Account",
                (Some(_), Some(UserKind::Iam)) => "User",
                (Some(_), Some(UserKind::Role { .. })) => "AssumedRole",
                (Some(_), Some(UserKind::Federated { .. })) => "FederatedUser",
            }))
        }
        _ => {
            let name = key.strip_prefix("aws:principaltag/")?;
            let mut tags = user.iter().flat_map(|user| &user.tags);
            let tag = tags.find(|(key, _)| key.eq_ignore_ascii_case(name));
            tag.map(|(_, value)| value.as_str()).into()
        }
    })
}

/// Whether two principals that send the same request can have different values for the key.
pub(crate) fn depends_on_principal(key: &str) -> bool {
    is_principal_key(key) || crate::claims::may_be_claim(key)
}

pub(crate) fn is_principal_key(key: &str) -> bool {
    principal_value(None, key).is_some()
}

/// Whether the key is a tag of a bucket or role. Such tags can make a Deny apply, but never an
/// Allow. Otherwise a caller who may only set tags could give itself further permissions.
pub(crate) fn is_resource_tag(key: &str) -> bool {
    ["aws:resourcetag/", "s3:buckettag/", "iam:resourcetag/"]
        .iter()
        .any(|it| key.starts_with(it))
}

/// Converts a key to lower case. A tag name after the `/` keeps its case.
pub(crate) fn normalize(key: &str) -> String {
    let (name, tag) = key.split_at(key.find('/').unwrap_or(key.len()));
    name.to_ascii_lowercase() + tag
}
