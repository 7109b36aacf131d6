//! Temporary credentials for callers that have a token of an OpenID Connect provider, and no key.

use std::sync::Arc;

use holdfast_identity::{
    AccessPolicy, AccountId, GrantedPolicy, Identity, PolicyKind, TrustedRole, evaluate_identity,
    evaluate_web_identity,
};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{OidcProvider, SessionAttributes, SessionRights};

use super::tags::{self, SessionConditions, TAG_SESSION};
use super::{NewSession, Parent, account_of_role};
use crate::error::{IamError, Result};
use crate::oidc::{
    Authorization, AuthorizationCode, Claims, OidcError, claimed_issuer, groups_claim,
};
use crate::{AssumeRole, Connection, Entity, Iam, TemporaryCredentials, limits, provider_name};

impl Iam {
    /// Creates a role session for the bearer of `token`. Also returns the provider and the token's
    /// claims. The userinfo endpoint is called with `access_token`, or else with `token`.
    ///
    /// # Errors
    /// The errors of AssumeRoleWithWebIdentity.
    #[boxed]
    pub async fn assume_role_with_web_identity<'a>(
        &'a self,
        requested: &AssumeRole<'a>,
        (token, access_token): (&str, Option<&str>),
        connection: &Connection,
    ) -> Result<(TemporaryCredentials, OidcProvider, Claims)> {
        const ACTION: &str = "sts:AssumeRoleWithWebIdentity";
        // Token files often end with a line break.
        let (account, token) = (
            account_of_role(requested.role_arn)?,
            token.trim_start_matches('\u{feff}').trim(),
        );
        let audit_refusal =
            |reason: String| connection.trail.refusal(ACTION, requested.role_arn, reason);
        let verified = self.verify_token(account, token).await;
        let (provider, mut claims) =
            verified.inspect_err(|error| audit_refusal(error.to_string()))?;
        connection
            .trail
            .web_identity(&provider.name, &claims.subject);
        if provider.settings.userinfo {
            let bearer = access_token.map_or(token, str::trim);
            self.issuers
                .add_userinfo(&provider, &mut claims, bearer)
                .await;
        }
        let access_denied = || {
            IamError::AccessDenied(format!(
                "Not authorized to perform {ACTION}: the role does not exist, or its trust policy does not allow the subject `{}` of {}.",
                claims.subject, provider.name
            ))
        };
        let Some((role, trust)) = self.role_by_arn(requested.role_arn).await? else {
            audit_refusal("the role does not exist".to_owned());
            return Err(access_denied());
        };
        let attributes = tags::from_token(claims.all.clone())
            .inspect_err(|error| audit_refusal(error.to_string()))?;
        let is_allowed = |action: &str| {
            let call_keys = [("sts:RoleSessionName", Some(requested.session_name))];
            let (request, arn) = (
                connection.role_conditions(self, &role, requested, &call_keys),
                role.arn(),
            );
            let conditions = SessionConditions {
                account,
                attributes: &attributes,
                request: &request,
            };
            let trusted = TrustedRole {
                account,
                arn: &arn,
                trust: &trust,
            };
            connection.record_decision(&evaluate_web_identity(
                &provider.name,
                action,
                trusted,
                &conditions,
            ))
        };
        if !is_allowed(ACTION) {
            return Err(access_denied());
        }
        if !attributes.tags.is_empty() && !is_allowed(TAG_SESSION) {
            return Err(IamError::AccessDenied(format!(
                "Not authorized to perform {TAG_SESSION}: the token has session tags. Allow that action in the role's trust policy."
            )));
        }
        let new = self.role_session(&role, requested, attributes).await?;
        let credentials = self
            .issue(
                (new, Parent::of_subject(&provider, &claims.subject)),
                None,
                connection,
            )
            .await?;
        Ok((credentials, provider, claims))
    }

    /// Returns the names of the providers that the console offers for sign-in: those of the first
    /// account, or else the one with this `id`. Anyone may ask, so another account's provider is
    /// revealed only to those who know its random id.
    ///
    /// # Errors
    /// If the console is not open to a provider with that id, or the metadata fails.
    #[boxed]
    pub async fn console_providers(&self, id: Option<&str>) -> Result<Vec<String>> {
        if let Some(id) = id {
            let missing = || {
                IamError::NoSuchEntity(
                    "This sign-in address is not valid. Ask an administrator for the current one."
                        .to_owned(),
                )
            };
            let provider = self.console_provider_by_id(id).await?.ok_or_else(missing)?;
            return Ok(vec![console_name(provider)]);
        }
        let all = self.metadata.iam_list::<OidcProvider>(
            AccountId::FIRST,
            "/",
            None,
            limits::PROVIDERS_PER_ACCOUNT,
        );
        let offered = all.await?.into_iter().filter(OidcProvider::has_console);
        Ok(offered.map(console_name).collect())
    }

    /// Begins a sign-in to the console. `provider` is an id, or a name in the first account.
    ///
    /// # Errors
    /// If the provider does not exist or can't be reached.
    #[boxed]
    pub async fn begin_sign_in(&self, provider: &str, redirect_uri: &str) -> Result<Authorization> {
        let provider = self.console_provider(provider).await?;
        Ok(self.issuers.authorization(&provider, redirect_uri).await?)
    }

    /// Finishes a sign-in by creating a session with the policies of the person's groups. The
    /// session token is derived from `random`, which must not be guessable.
    ///
    /// # Errors
    /// If the code or the ID token is not valid, or none of the person's groups has policies.
    #[boxed]
    pub async fn finish_sign_in(
        &self,
        provider: &str,
        code: &AuthorizationCode,
        (random, seconds): (&str, u32),
        connection: &Connection,
    ) -> Result<TemporaryCredentials> {
        let provider = self.console_provider(provider).await?;
        let claims = self.issuers.redeem(&provider, code).await?;
        connection
            .trail
            .web_identity(&provider.name, &claims.subject);
        let claim = groups_claim(&provider);
        let groups: Vec<String> = claims
            .all
            .values(claim)
            .into_iter()
            .map(String::from)
            .collect();
        if !groups
            .iter()
            .any(|it| provider.settings.groups.contains_key(it))
        {
            return Err(IamError::AccessDenied(match groups.is_empty() {
                true => format!(
                    "The provider sent no groups in the claim `{claim}`, in your ID token or from its userinfo endpoint. Ask an administrator to add them."
                ),
                false => format!(
                    "None of your groups ({:.500}) has rights here. Ask an administrator.",
                    groups.join(", ")
                ),
            }));
        }
        let display_name = ["preferred_username", "email", "name"]
            .into_iter()
            .flat_map(|it| claims.all.values(it))
            .next();
        let name = format!("{:.64}", display_name.as_deref().unwrap_or(&claims.subject));
        let account = self.metadata.account(provider.account).await?;
        let account = account.ok_or_else(IamError::revoked)?.account();
        let identity = Identity {
            user: Some(provider.user(&claims.subject, &name)),
            ..Identity::root(account, "")
        };
        let attributes = tags::from_token(claims.all.clone())?;
        if !attributes.tags.is_empty() {
            let policies: Vec<String> = groups
                .iter()
                .filter_map(|it| provider.settings.groups.get(it))
                .flatten()
                .cloned()
                .collect();
            self.authorize_sign_in_tags(identity.clone(), policies, &attributes, connection)
                .await?;
        }
        let new = NewSession {
            account: provider.account,
            arn: identity.arn(),
            rights: SessionRights::Groups {
                name,
                groups,
                policy: None,
            },
            attributes,
            seconds,
        };
        self.issue(
            (new, Parent::of_subject(&provider, &claims.subject)),
            Some(random),
            connection,
        )
        .await
    }

    /// Authorizes the session tags of a sign-in. There is no trust policy, so the policies of the
    /// person's groups must allow them.
    async fn authorize_sign_in_tags(
        &self,
        mut person: Identity,
        policy_arns: Vec<String>,
        attributes: &SessionAttributes,
        connection: &Connection,
    ) -> Result<()> {
        let session = self.session(Arc::new(person.clone()), connection.clone());
        for source in policy_arns {
            let text = session.default_document(&source).await?;
            let document = Arc::new(AccessPolicy::parse_stored(&text, PolicyKind::Identity));
            person.policies.push(GrantedPolicy { source, document });
        }
        if let Some(user) = &mut person.user {
            user.tags.extend(attributes.tags.clone());
        }
        let (request, arn) = (connection.conditions(self, &[]), person.arn());
        let conditions = SessionConditions {
            account: person.account.id,
            attributes,
            request: &request,
        };
        if connection.record_decision(&evaluate_identity(&person, TAG_SESSION, &arn, &conditions)) {
            return Ok(());
        }
        Err(IamError::AccessDenied(format!(
            "Your token has session tags, and the policies of your groups don't allow {TAG_SESSION} for them. Ask an administrator."
        )))
    }

    async fn verify_token(
        &self,
        account: AccountId,
        token: &str,
    ) -> Result<(OidcProvider, Claims)> {
        let provider = self.provider(account, &claimed_issuer(token)?).await?;
        let claims = self
            .issuers
            .verify(&provider, token, &provider.settings.audiences)
            .await?;
        Ok((provider, claims))
    }

    async fn console_provider(&self, id_or_name: &str) -> Result<OidcProvider> {
        match self.console_provider_by_id(id_or_name).await? {
            Some(provider) if provider.directory.is_none() => Ok(provider),
            _ => self.provider(AccountId::FIRST, id_or_name).await,
        }
    }

    async fn console_provider_by_id(&self, id: &str) -> Result<Option<OidcProvider>> {
        // PostgreSQL refuses text with a NUL.
        if !id.bytes().all(|it| it.is_ascii_alphanumeric()) {
            return Ok(None);
        }
        let found = self.metadata.iam_by_id::<OidcProvider>(id).await?;
        Ok(found.filter(OidcProvider::has_console))
    }

    async fn provider(&self, account: AccountId, issuer: &str) -> Result<OidcProvider> {
        let found = self
            .metadata
            .iam_by_name::<OidcProvider>(account, provider_name(issuer))
            .await?
            .filter(|it| it.directory.is_none());
        let missing = || {
            OidcError::Invalid(format!(
                "Account {account} has no OpenID Connect provider for {issuer:.255}."
            ))
        };
        Ok(found.ok_or_else(missing)?)
    }
}

fn console_name(provider: OidcProvider) -> String {
    match provider.directory {
        Some(_) => crate::ldap::CONSOLE_NAME.to_owned(),
        None => provider.name,
    }
}
