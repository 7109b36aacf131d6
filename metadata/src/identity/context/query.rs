//! Reads a request's context in one statement, so that all of it comes from the same snapshot. A
//! fork (a writable clone of another bucket) needs a second statement, for the policies of its
//! *bases*: the buckets that it was cloned from.
//!
//! A request's *context* is everything needed to authorize it: the caller with its policies, and
//! the bucket with its settings. The *generation* is a token that is replaced whenever any context
//! may have changed. A key's *limit* is a policy that caps its rights.
//!
//! The statement is a union of rows `(part, a, b, c, d, n)`, where `part` says what the other
//! columns hold. The row of the part `bucket` also has the bucket's own columns.

use std::collections::BTreeSet;
use std::sync::Arc;

use holdfast_identity::{
    AccessPolicy, Account, BaseBucket, BucketAccess, GrantedPolicy, Identity, KeyLimit, PolicyKind,
    User, UserKind, builtin,
};
use holdfast_sealing::SessionSalt;

use super::generation_column;
use super::parsed::ParsedPolicies;
use crate::buckets;
use crate::buckets::commands::bucket_columns;
use crate::error::{MetadataError, Result};
use crate::identity::access::backup_objects::place_prefix;
use crate::identity::access::bucket::{self, Settings, access_setting_names};
use crate::identity::keys::key_is_enabled;
use crate::identity::reads::account_id;
use crate::identity::secrets::{Secrets, StoredSecret};
use crate::identity::sessions::personal::ONLY_S3;
use crate::identity::{
    AccountRecord, BucketContext, Caller, CallerSecret, Context, Generation, IamGroup, IamRole,
    IamUser, OidcProvider, SESSION_KEY_PREFIX, SessionRecord, SessionRights, SessionSource,
};
use crate::imports::caches;
use crate::links::Person;
use crate::snapshots::base_denies;
use crate::sql::{Row, Tx, values};

/// Number of columns that precede the bucket's columns.
const PART_COLUMNS: usize = 6;

/// Builds the context statement. `$caller` uses $1 to select at most one row, with the same columns
/// as in [`BY_KEY`]. $2 is the bucket's name. $3 is `s3://BUCKET/`, which finds the metadata
/// backups stored in that bucket by their location (`backups.place`). A NULL account means the
/// built-in first account, whose id is 100000000001. `$more` adds further parts.
macro_rules! context {
    ($caller:expr $(, $more:literal)?) => {
        concat!(
            "WITH caller AS (", $caller, "), \
             holders AS (SELECT user_id AS holder_id FROM caller UNION ALL \
             SELECT group_id FROM iam_members WHERE user_id = (SELECT user_id FROM caller)) \
             SELECT part, a, b, c, d, n, ", bucket_columns!(), " FROM (\
             SELECT 'generation' AS part, ", generation_column!(), " AS a, CAST(NULL AS TEXT) AS b, \
             CAST(NULL AS TEXT) AS c, CAST(NULL AS TEXT) AS d, CAST(NULL AS BIGINT) AS n \
             UNION ALL SELECT 'secret', secret_key, sealed_secret, root_fingerprint, NULL, NULL FROM caller \
             UNION ALL SELECT 'key', NULL, key_limit, user_id, \
             (SELECT detail FROM iam_entities WHERE entity_id = caller.user_id), expires_ms FROM caller \
             UNION ALL SELECT 'account', account_id, canonical_id, name, NULL, NULL FROM accounts \
             WHERE account_id = (SELECT COALESCE(caller.account_id, '100000000001') FROM caller) \
             UNION ALL SELECT 'inline', name, document, \
             (SELECT detail FROM iam_entities WHERE entity_id = own.holder_id AND kind = 'group'), NULL, NULL \
             FROM iam_inline_policies AS own WHERE holder_id IN (SELECT holder_id FROM holders) \
             UNION ALL SELECT 'attached', policy_arn, \
             (SELECT document FROM iam_entities JOIN iam_policy_versions \
             ON policy_id = entity_id AND version = default_version WHERE arn = own.policy_arn), NULL, NULL, NULL \
             FROM iam_attachments AS own WHERE holder_id IN (SELECT holder_id FROM holders) \
             UNION ALL SELECT 'bucket', account_id, canonical_id, accounts.name, \
             (SELECT detail FROM policies WHERE policies.name = own.policy), \
             COALESCE(accounts.quota_bytes, accounts.quota_objects) FROM buckets AS own \
             LEFT JOIN accounts ON account_id = COALESCE(own.owner_id, '100000000001') WHERE own.name = $2 \
             UNION ALL SELECT 'setting', own.name, own.value, NULL, NULL, NULL FROM bucket_settings AS own \
             WHERE own.bucket_id = (SELECT bucket_id FROM buckets WHERE name = $2) \
             AND (own.name IN ('cache', 'cors', 'tags', 'base_denies', 'audit_log', ", access_setting_names!(), ") OR substr(own.name, 1, 7) = 'backup:') \
             UNION ALL SELECT 'backup', substr(place, length($3) + 1), NULL, NULL, NULL, NULL FROM backups \
             WHERE substr(place, 1, length($3)) = $3",
            $($more,)?
            ") AS parts LEFT JOIN buckets ON part = 'bucket' AND buckets.name = $2"
        )
    };
}

const BY_KEY: &str = context!(concat!(
    "SELECT secret_key, sealed_secret, root_fingerprint, COALESCE(key_limit, policy) AS key_limit, \
     account_id, user_id, expires_ms FROM access_keys WHERE access_key = $1 AND ",
    key_is_enabled!()
));

/// A session is valid while its key is enabled, and its role and provider exist.
const BY_SESSION: &str = context!(
    concat!(
        "SELECT salt AS secret_key, CAST(NULL AS TEXT) AS sealed_secret, CAST(NULL AS TEXT) AS root_fingerprint, \
         CASE WHEN holder_id IS NULL THEN COALESCE(key_limit, policy) END AS key_limit, owner_id AS account_id, \
         COALESCE(holder_id, user_id) AS user_id, ends_ms AS expires_ms, detail AS session \
         FROM iam_sessions LEFT JOIN access_keys ON access_key = parent_key WHERE session_key = $1 \
         AND (holder_id IS NULL OR EXISTS (SELECT 1 FROM iam_entities WHERE entity_id = holder_id)) \
         AND (EXISTS (SELECT 1 FROM iam_entities WHERE entity_id = provider_id) OR ",
        key_is_enabled!(),
        ")"
    ),
    " UNION ALL SELECT 'session', session, NULL, NULL, NULL, NULL FROM caller"
);

const BY_ENTITY: &str = context!(
    "SELECT CAST('' AS TEXT) AS secret_key, CAST(NULL AS TEXT) AS sealed_secret, CAST(NULL AS TEXT) AS root_fingerprint, \
     CAST(NULL AS TEXT) AS key_limit, account_id, entity_id AS user_id, \
     CAST(NULL AS BIGINT) AS expires_ms FROM iam_entities WHERE entity_id = $1 AND kind IN ('user', 'role', 'oidc-provider')"
);

/// A root key of the first account whose secret is $1.
const BY_ROOT_SECRET: &str = context!(
    "SELECT CAST($1 AS TEXT) AS secret_key, CAST(NULL AS TEXT) AS sealed_secret, CAST(NULL AS TEXT) AS root_fingerprint, \
     CAST(NULL AS TEXT) AS key_limit, CAST(NULL AS TEXT) AS account_id, CAST(NULL AS TEXT) AS user_id, \
     CAST(NULL AS BIGINT) AS expires_ms"
);

/// Reads the context of a request. The caller is included even if its key has expired.
///
/// A read-only store can't record a new root key, so the process may have replaced it only in
/// memory (`replaced_roots`). The process's own root key is then accepted, and the recorded root
/// keys and their sessions are refused.
pub(crate) async fn context(
    tx: &mut Tx<'_>,
    access_key: Option<&str>,
    bucket: Option<&str>,
    parsed: &ParsedPolicies,
    secrets: &Secrets,
) -> Result<Context> {
    let replaced_roots = secrets.replaced_roots.read().clone();
    let mut session_parts = None;
    if access_key.is_some_and(|key| key.starts_with(SESSION_KEY_PREFIX)) {
        session_parts = Some(Parts::fetch(tx, BY_SESSION, access_key, bucket).await?);
    }
    let mut parts = match session_parts.filter(|parts| parts.session.is_some()) {
        Some(parts) => parts,
        None => Parts::fetch(tx, BY_KEY, access_key, bucket).await?,
    };
    if let (Some(replaced), Some(root)) = (replaced_roots, secrets.own_root.get()) {
        let permanent_key = match parts.session.as_ref().map(|it| &it.source) {
            Some(SessionSource::Key(parent)) => Some(parent.as_str()),
            _ => access_key,
        };
        if access_key == Some(&root.access_key) {
            parts = Parts::fetch(tx, BY_ROOT_SECRET, Some(&root.secret_key), bucket).await?;
        } else if replaced.iter().any(|it| permanent_key == Some(it)) {
            parts.key = None;
        }
    }
    let missing = || MetadataError::Corrupt("meta.context_generation is missing".to_owned());
    Ok(Context {
        key_has_expired: false,
        generation: parts.generation.ok_or_else(missing)?,
        caller: parts
            .caller(access_key.unwrap_or_default(), parsed, secrets)?
            .map(Arc::new),
        bucket: parts.bucket(tx, parsed).await?.map(Arc::new),
    })
}

/// Returns the identity of a user, as an unrestricted key of that user would have it.
pub(crate) async fn user_identity(
    tx: &mut Tx<'_>,
    user_id: &str,
    parsed: &ParsedPolicies,
) -> Result<Option<Identity>> {
    let parts = Parts::fetch(tx, BY_ENTITY, Some(user_id), None).await?;
    Ok(parts
        .caller("", parsed, &Secrets::default())?
        .map(|caller| Arc::unwrap_or_clone(caller.identity)))
}

/// The identity of a session of a role, without session policies.
pub(crate) async fn role_identity(
    tx: &mut Tx<'_>,
    role_id: &str,
    parsed: &ParsedPolicies,
) -> Result<Option<Identity>> {
    let parts = Parts::fetch(tx, BY_ENTITY, Some(role_id), None).await?;
    let (Some(key), Some(account)) = (&parts.key, &parts.account) else {
        return Ok(None);
    };
    // `*` is not a valid session name, so this identity is never mistaken for a real session of the
    // role.
    let user = key.json::<IamRole>(3)?.user("*");
    Ok(Some(Identity {
        policies: parts.policies(&user, parsed)?,
        user: Some(user),
        ..Identity::root(read_account(account)?, "")
    }))
}

/// The identity of a person, with the policies that the provider now gives to their groups.
pub(crate) async fn person_identity(
    tx: &mut Tx<'_>,
    person: &Person,
    parsed: &ParsedPolicies,
) -> Result<Option<Identity>> {
    let parts = Parts::fetch(tx, BY_ENTITY, Some(&person.provider_id), None).await?;
    let (Some(key), Some(account)) = (&parts.key, &parts.account) else {
        return Ok(None);
    };
    let provider: OidcProvider = key.json(3)?;
    let user = provider.user(&person.subject, &person.subject);
    Ok(Some(Identity {
        policies: parts.group_policies(&provider, &person.groups, &user, parsed)?,
        user: Some(user),
        ..Identity::root(read_account(account)?, "")
    }))
}

/// The statement's rows, each without its column `part`.
#[derive(Default)]
struct Parts {
    generation: Option<Generation>,
    secret: Option<StoredSecret>,
    session: Option<SessionRecord>,
    /// Columns: NULL; the key's limit; the id of its user, role or provider; that entity's record
    /// as JSON; the key's expiry time.
    key: Option<Row>,
    /// Columns: id, canonical id, name.
    account: Option<Row>,
    /// Columns: name, document, and the group's record if the policy belongs to a group.
    inline: Vec<Row>,
    /// Columns: ARN, and the document unless the policy is built in.
    attached: Vec<Row>,
    /// Columns: the owner's id, canonical id and name; the storage policy; a number that is NULL
    /// unless the owner has a quota; then the bucket's own columns.
    bucket: Option<Row>,
    settings: Settings,
    backup_keys: BTreeSet<Vec<u8>>,
}

impl Parts {
    async fn fetch(
        tx: &mut Tx<'_>,
        sql: &'static str,
        caller: Option<&str>,
        bucket: Option<&str>,
    ) -> Result<Self> {
        // PostgreSQL refuses text with U+0000, which no name has.
        let [caller, bucket] =
            [caller, bucket].map(|name| name.filter(|name| !name.contains('\0')));
        let backup_prefix = bucket.map(place_prefix);
        let mut parts = Self::default();
        for row in tx
            .fetch(sql, values![caller, bucket, backup_prefix.as_deref()])
            .await?
        {
            parts.add(&row.text(0)?, row.without(1))?;
        }
        Ok(parts)
    }

    fn add(&mut self, part: &str, row: Row) -> Result<()> {
        match part {
            "generation" => self.generation = Some(Generation::read(&row, 0)?),
            "secret" => self.secret = Some(StoredSecret::read(&row, 0)?),
            "session" => self.session = Some(row.json(0)?),
            "key" => self.key = Some(row),
            "account" => self.account = Some(row),
            "inline" => self.inline.push(row),
            "attached" => self.attached.push(row),
            "bucket" => self.bucket = Some(row),
            "setting" if row.str(0)?.starts_with("backup:") => {
                self.backup_keys.insert(row.text(1)?.into_bytes());
            }
            "setting" => {
                self.settings.0.insert(row.text(0)?, row.text(1)?);
            }
            "backup" => {
                self.backup_keys.insert(row.text(0)?.into_bytes());
            }
            other => {
                return Err(MetadataError::Corrupt(format!(
                    "a context has a part `{other}`"
                )));
            }
        }
        Ok(())
    }

    /// Builds the caller from the key's rows. Returns `None` if there is no such key.
    fn caller(
        &self,
        access_key: &str,
        parsed: &ParsedPolicies,
        secrets: &Secrets,
    ) -> Result<Option<Caller>> {
        let (Some(key), Some(secret)) = (&self.key, &self.secret) else {
            return Ok(None);
        };
        let missing_error = |what: &str| {
            MetadataError::Corrupt(format!("the {what} of access key {access_key} is missing"))
        };
        let account = read_account(
            self.account
                .as_ref()
                .ok_or_else(|| missing_error("account"))?,
        )?;
        let mut identity = Identity::root(account, access_key);
        identity.session = self.session.as_ref().map(SessionRecord::facts);
        match &self.session {
            Some(session)
                if !matches!(
                    session.rights,
                    SessionRights::Key | SessionRights::KeyWithin(_)
                ) =>
            {
                self.set_role_or_federated_rights(&mut identity, session, key, parsed)?;
            }
            _ => {
                identity.user = key.optional_json::<IamUser>(3)?.map(|it| it.user());
                // Without this check, the key of a missing user would act as a root key.
                if identity.user.is_none() && key.optional_text(2)?.is_some() {
                    return Err(missing_error("user"));
                }
                if let Some(user) = &identity.user {
                    identity.policies = self.policies(user, parsed)?;
                }
                identity.key_limit = key.optional_text(1)?.map(|stored| {
                    let (text, has_iam_limit) = crate::identity::keys::split_limit(&stored);
                    if has_iam_limit || identity.user.is_some() {
                        KeyLimit::Policy(parsed.get(text, PolicyKind::Identity, access_key))
                    } else {
                        KeyLimit::from_root_key_policy(text)
                    }
                });
            }
        }
        if let Some(SessionRights::KeyWithin(policy)) = self.session.as_ref().map(|it| &it.rights) {
            let limit = KeyLimit::Policy(parsed.get(policy, PolicyKind::Identity, access_key));
            // An identity can hold only one limit. If the key has a limit too, treat the session as
            // unknown, because replacing the key's limit could widen its rights.
            if identity.key_limit.replace(limit).is_some() {
                return Ok(None);
            }
        }
        let secret = secrets.open(access_key, secret)?;
        Ok(Some(Caller {
            secret: match self.session {
                Some(_) => CallerSecret::Session(SessionSalt::from_stored(secret)),
                None => CallerSecret::Permanent(secret),
            },
            expires_ms: key.optional_number(4)?,
            identity: Arc::new(identity),
        }))
    }

    /// Sets the user and the rights of a role's or a federated user's session.
    fn set_role_or_federated_rights(
        &self,
        identity: &mut Identity,
        session: &SessionRecord,
        key: &Row,
        parsed: &ParsedPolicies,
    ) -> Result<()> {
        let mut user = match (&session.rights, &session.source) {
            (
                SessionRights::Role {
                    session_name,
                    policies,
                    ..
                },
                _,
            ) => {
                let user = key.json::<IamRole>(3)?.user(session_name);
                identity.policies = self.policies(&user, parsed)?;
                let parse =
                    |text: &String| parsed.get(text, PolicyKind::Identity, &session.access_key);
                let limits: Vec<_> = policies.iter().map(parse).collect();
                let union = AccessPolicy::union(limits.iter().map(|it| &**it));
                identity.key_limit = (!limits.is_empty()).then(|| KeyLimit::Policy(union.into()));
                user
            }
            (
                SessionRights::Groups {
                    name,
                    groups,
                    policy,
                },
                SessionSource::WebIdentity { subject, .. },
            ) => {
                let provider: OidcProvider = key.json(3)?;
                let user = provider.user(subject, name);
                identity.policies = self.group_policies(&provider, groups, &user, parsed)?;
                identity.key_limit = policy.as_ref().map(|text| {
                    KeyLimit::Policy(parsed.get(text, PolicyKind::Identity, &session.access_key))
                });
                if session.personal.is_some() {
                    let source = "the rule that a personal key is only for S3".to_owned();
                    let document = parsed.get(ONLY_S3, PolicyKind::Identity, &source);
                    identity.policies.push(GrantedPolicy { source, document });
                }
                user
            }
            _ => {
                let key = &session.access_key;
                return Err(MetadataError::Corrupt(format!(
                    "session {key} has no role or provider"
                )));
            }
        };
        for (name, value) in &session.attributes.tags {
            user.tags.retain(|(own, _)| !own.eq_ignore_ascii_case(name));
            user.tags.push((name.clone(), value.clone()));
        }
        identity.user = Some(user);
        Ok(())
    }

    /// Returns the policies that `provider` gives to a person in `groups`.
    fn group_policies(
        &self,
        provider: &OidcProvider,
        groups: &[String],
        user: &User,
        parsed: &ParsedPolicies,
    ) -> Result<Vec<GrantedPolicy>> {
        let mapped = groups
            .iter()
            .filter_map(|it| provider.settings.groups.get(it));
        let arns: BTreeSet<_> = mapped.flatten().collect();
        let mut policies = self.policies(user, parsed)?;
        policies.retain(|it| arns.contains(&it.source));
        Ok(policies)
    }

    /// Returns a user's policies, sorted by source so that explanations do not depend on the query
    /// plan.
    fn policies(&self, user: &User, parsed: &ParsedPolicies) -> Result<Vec<GrantedPolicy>> {
        let kind = match user.kind {
            UserKind::Role { .. } => "role",
            UserKind::Iam | UserKind::Federated { .. } => "user",
        };
        let mut policies = Vec::with_capacity(self.inline.len() + self.attached.len());
        for row in &self.inline {
            let source = match row.optional_json::<IamGroup>(2)? {
                Some(group) => format!("inline policy {} of group {}", row.str(0)?, group.name),
                None => format!("inline policy {} of {kind} {}", row.str(0)?, user.name),
            };
            let document = parsed.get(row.str(1)?, PolicyKind::Identity, &source);
            policies.push(GrantedPolicy { source, document });
        }
        for row in &self.attached {
            let source = row.text(0)?;
            let document = match (row.optional_text(1)?, builtin::find(&source)) {
                (Some(text), _) => parsed.get(&text, PolicyKind::Identity, &source),
                (None, Some(builtin)) => Arc::clone(&builtin.document),
                // The policy is unknown: it is a built-in policy of a newer release, or its row was
                // lost. It may have held a Deny, so deny everything.
                (None, None) => Arc::new(AccessPolicy::deny_all()),
            };
            policies.push(GrantedPolicy { source, document });
        }
        policies.sort_by(|a, b| a.source.cmp(&b.source));
        policies.dedup();
        Ok(policies)
    }

    async fn bucket(
        self,
        tx: &mut Tx<'_>,
        parsed: &ParsedPolicies,
    ) -> Result<Option<BucketContext>> {
        let (Some(row), mut settings) = (self.bucket, self.settings) else {
            return Ok(None);
        };
        if row.optional_text(0)?.is_none() {
            return Err(MetadataError::Corrupt(
                "the account that owns a bucket is missing".to_owned(),
            ));
        }
        let (owner, storage_policy) = (read_account(&row)?, row.optional_json(3)?);
        let account_has_quota = row.optional_number(4)?.is_some();
        let bucket = buckets::commands::read(&row.without(PART_COLUMNS - 1))?;
        let (ownership, block) = (settings.ownership()?, settings.block()?);
        let policy_text = settings.0.remove(bucket::POLICY);
        let cache = settings.0.remove(caches::SETTING);
        let mut bases = Vec::new();
        if settings.0.contains_key(base_denies::SETTING) {
            for base_denies::Base { name, policy, tags } in
                base_denies::bases(tx, bucket.id).await?
            {
                let policy = policy.map(|text| parsed.get(&text, PolicyKind::Bucket, &name));
                bases.push(BaseBucket { name, tags, policy });
            }
        }
        let access = BucketAccess {
            bases,
            holds_audit_log: settings.0.contains_key(crate::identity::AUDIT_LOG_SETTING),
            policy: policy_text
                .as_ref()
                .map(|text| parsed.get(text, PolicyKind::Bucket, &bucket.name)),
            acl: settings.acl(&owner)?,
            owner,
            ownership: ownership.in_force,
            block: block.in_force,
        };
        Ok(Some(BucketContext {
            bucket,
            storage_policy,
            account_has_quota,
            access,
            policy_text,
            ownership_controls: ownership.reported,
            public_access_block: block.reported,
            tags: settings.tags()?,
            cors: settings.0.remove("cors"),
            website: settings.0.remove(bucket::WEBSITE),
            cache: cache.as_deref().map(caches::parse).transpose()?,
            holds_backups: !self.backup_keys.is_empty(),
            backup_keys: self.backup_keys,
        }))
    }
}

fn read_account(row: &Row) -> Result<Account> {
    let record = AccountRecord {
        id: account_id(row, 0)?,
        canonical_id: row.text(1)?,
        name: row.text(2)?,
        created_ms: 0,
    };
    Ok(record.account())
}
