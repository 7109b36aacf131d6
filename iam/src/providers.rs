//! OpenID Connect providers.
//!
//! A provider's settings decide whose tokens are trusted, so changing them requires full
//! permissions in the account. An account other than the first chooses only the issuer and the
//! audiences. The other settings, which open the console and the private network, are the operator's.

use std::collections::{BTreeMap, BTreeSet};

pub use holdfast_identity::arn::provider_name;
use holdfast_identity::{AccessPolicy, PolicyKind};
use holdfast_macros::boxed;
use holdfast_metadata::identity::{IamChange, IamEntity as _, OidcProvider};
use holdfast_model::oidc::{MAX_KEY_LIFETIME_SECONDS, OidcSettings};
use holdfast_net::Trust;

use super::error::{IamError, Result};
use super::names::{self, Entity};
use super::{Page, PageRequest, Session, limits};
use crate::keys::pair::random_id;
use crate::oidc::check_url;

pub(super) const PROVIDER_ID_PREFIX: &str = "AOPA";
const MAX_TEXT_LEN: usize = 255;
const MAX_CA_LEN: usize = 32 << 10;

impl Session {
    /// Creates a provider. `edit` sets the fields that are not part of `settings`.
    pub async fn create_provider(
        &self,
        settings: &OidcSettings,
        edit: impl Fn(&mut OidcProvider) -> Result<()>,
    ) -> Result<OidcProvider> {
        const ACTION: &str = "iam:CreateOpenIDConnectProvider";
        let mut provider = self.new_provider(settings);
        self.authorize(ACTION, &provider.arn())?;
        edit(&mut provider)?;
        self.change(ACTION, &provider.name, || async {
            let provider = self
                .checked_provider(provider.clone(), OidcSettings::default())
                .await?;
            self.check_room_for_provider(&provider.name).await?;
            Ok((
                provider.clone(),
                vec![IamChange::PutProvider(Box::new(provider))],
            ))
        })
        .await
    }

    /// Returns a provider, given its issuer, name or ARN.
    #[boxed]
    pub async fn get_provider(&self, name: &str) -> Result<OidcProvider> {
        self.find_provider("iam:GetOpenIDConnectProvider", name)
            .await
    }

    /// Lists the providers, ordered by name.
    #[boxed]
    pub async fn list_providers(&self, page: &PageRequest) -> Result<Page<OidcProvider>> {
        let mut found: Page<OidcProvider> =
            self.list("iam:ListOpenIDConnectProviders", page).await?;
        found.items.retain(|it| it.directory.is_none());
        Ok(found)
    }

    /// Changes a provider, authorized as `action`. Sessions stay valid, but a lower key lifetime
    /// shortens personal ones. People who signed in to the console through the provider get their
    /// groups' new policies immediately.
    pub async fn update_provider(
        &self,
        action: &str,
        name: &str,
        edit: impl Fn(&mut OidcProvider) -> Result<()>,
    ) -> Result<OidcProvider> {
        self.change(action, name, || async {
            let mut provider = self.find_provider(action, name).await?;
            let before = provider.settings.clone();
            edit(&mut provider)?;
            let provider = self.checked_provider(provider, before).await?;
            Ok((
                provider.clone(),
                vec![IamChange::PutProvider(Box::new(provider))],
            ))
        })
        .await
    }

    /// Deletes a provider, and ends the sessions that its tokens were exchanged for.
    #[boxed]
    pub async fn delete_provider(&self, name: &str) -> Result<()> {
        const ACTION: &str = "iam:DeleteOpenIDConnectProvider";
        let id = self
            .change(ACTION, name, || async {
                let provider = self.find_provider(ACTION, name).await?;
                Ok((
                    provider.id.clone(),
                    vec![IamChange::DeleteProvider(provider.id)],
                ))
            })
            .await?;
        self.iam.issuers.forget_failure(&id);
        Ok(())
    }

    /// Contacts a provider that was just saved, and returns a warning if it can't be used. This is
    /// not an error, because deployments often register a provider before they start it.
    #[boxed]
    pub async fn test_provider(&self, provider: &OidcProvider) -> Option<String> {
        let error = self
            .iam
            .issuers
            .test(provider, self.metadata())
            .await
            .err()?;
        tracing::warn!(%error, "saved an OpenID Connect provider that can't be used");
        // The cause can name internal addresses and quote the provider's response. Show it only to
        // the first account, which belongs to the store's operator.
        let cause = match self.caller.account.id.is_first() {
            true => error.to_string().replace(char::is_control, " "),
            false => format!("provider {}: the server's log has the cause", provider.name),
        };
        Some(format!(
            "can't use {cause}. The settings are saved; check the issuer, its CA and the network"
        ))
    }

    /// Checks that a trust policy identifies subjects only by claims that the provider's settings
    /// allow for this purpose.
    pub(super) async fn check_subject_claims(&self, trust: &str) -> Result<()> {
        let providers = self
            .metadata()
            .iam_list::<OidcProvider>(self.account, "/", None, limits::PROVIDERS_PER_ACCOUNT)
            .await?;
        let is_configured = |name: &str, claim: &str| {
            let named = providers
                .iter()
                .filter(|it| it.name.eq_ignore_ascii_case(name));
            let mut claims = named.flat_map(|it| {
                it.settings
                    .subject_claims
                    .iter()
                    .chain(&it.settings.groups_claim)
            });
            claims.any(|it| it.eq_ignore_ascii_case(claim))
        };
        AccessPolicy::parse_stored(trust, PolicyKind::Trust)
            .check_subject_claims(is_configured)
            .map_err(|error| IamError::MalformedPolicyDocument(error.to_string()))
    }

    /// Looks up a provider by its issuer, name or ARN, and authorizes `action` on it.
    #[boxed]
    pub async fn find_provider(&self, action: &str, text: &str) -> Result<OidcProvider> {
        let name = provider_name(text);
        let found: Option<OidcProvider> = self.metadata().iam_by_name(self.account, name).await?;
        let found = found.filter(|it| it.directory.is_none());
        let unknown = || names::arn(self.account, OidcProvider::KIND, "/", name);
        let arn = found.as_ref().map_or_else(unknown, Entity::arn);
        self.authorize_tagged(action, &arn, found.as_ref().and_then(Entity::tags), None)?;
        let found = found.filter(|_| !text.starts_with("arn:") || text.eq_ignore_ascii_case(&arn));
        found.ok_or_else(|| IamError::not_found("OpenID Connect provider", &format!("{name:.255}")))
    }

    /// Validates a provider, and replaces the names of its groups' policies by ARNs.
    async fn checked_provider(
        &self,
        mut provider: OidcProvider,
        mut before: OidcSettings,
    ) -> Result<OidcProvider> {
        if !self.has_full_permissions() {
            return Err(IamError::AccessDenied(
                "A provider decides who can get credentials. Use a root key, or a user with AdministratorAccess and no Deny."
                    .to_owned(),
            ));
        }
        let settings = &provider.settings;
        before.issuer.clone_from(&settings.issuer);
        before.audiences.clone_from(&settings.audiences);
        if !self.caller.account.id.is_first() && *settings != before {
            return Err(IamError::AccessDenied(
                "An account sets only the issuer and the audiences of its providers. Ask the store's operator."
                    .to_owned(),
            ));
        }
        // An older gateway would drop the new settings when it changes the provider.
        if settings.key_lifetime_seconds.is_some()
            || settings.private_network
            || !provider.account.is_first() && settings.console_client.is_some()
        {
            let features = "A key lifetime, a private network and sign-in for other accounts";
            self.iam.check_upgraded(features).await?;
        }
        check_addresses(&provider)?;
        check_names(&provider)?;
        let groups = &mut provider.settings.groups;
        limits::check(
            "GroupsPerProvider",
            groups.len(),
            limits::GROUPS_PER_PROVIDER,
        )?;
        self.resolve_group_policies(groups).await?;
        Ok(provider)
    }

    /// Replaces the names of the groups' policies by ARNs, and checks that the policies exist.
    pub(super) async fn resolve_group_policies(
        &self,
        groups: &mut BTreeMap<String, Vec<String>>,
    ) -> Result<()> {
        let policy_names: BTreeSet<String> = groups.values().flatten().cloned().collect();
        limits::check(
            "PoliciesPerProvider",
            policy_names.len(),
            limits::POLICIES_PER_PROVIDER,
        )?;
        for name in policy_names {
            let arn = self.resolve_policy(&name).await?;
            self.default_document(&arn).await?;
            for policy in groups.values_mut().flatten().filter(|it| **it == name) {
                policy.clone_from(&arn);
            }
        }
        Ok(())
    }

    pub(super) fn new_provider(&self, settings: &OidcSettings) -> OidcProvider {
        OidcProvider {
            id: random_id(PROVIDER_ID_PREFIX, 17),
            account: self.account,
            name: provider_name(&settings.issuer).to_owned(),
            created_ms: self.now_ms(),
            tags: BTreeMap::new(),
            thumbprints: Vec::new(),
            settings: settings.clone(),
            directory: None,
        }
    }

    pub(super) async fn check_room_for_provider(&self, name: &str) -> Result<()> {
        self.check_name_is_free::<OidcProvider>(name).await?;
        let count = self
            .metadata()
            .iam_count::<OidcProvider>(self.account)
            .await?;
        limits::check(
            "OpenIdConnectProvidersPerAccount",
            count + 1,
            limits::PROVIDERS_PER_ACCOUNT,
        )
    }
}

fn check_addresses(provider: &OidcProvider) -> Result<()> {
    let invalid = |message| Err(IamError::InvalidInput(message));
    let settings = &provider.settings;
    let is_allowed_byte = |it: u8| it.is_ascii_graphic() && !b"*?#\"\\".contains(&it);
    if settings.issuer.len() > MAX_TEXT_LEN || !settings.issuer.bytes().all(is_allowed_byte) {
        return invalid(format!(
            "An issuer is a URL of at most {MAX_TEXT_LEN} characters, without a query or wildcards."
        ));
    }
    if settings.issuer.contains("/.well-known/") {
        return invalid("Give the issuer without /.well-known/openid-configuration.".to_owned());
    }
    for url in [&settings.issuer].into_iter().chain(&settings.keys_url) {
        check_url(url).map_err(|error| IamError::InvalidInput(error.to_string()))?;
    }
    check_ca(settings.ca.as_deref())?;
    let mut files = settings
        .token_file
        .iter()
        .chain(&settings.client_secret_file);
    // The token would go to any address that the account's discovery document names.
    if !provider.account.is_first() && settings.token_file.is_some() {
        return invalid("Only providers of the first account can use a token file.".to_owned());
    }
    check_key_lifetime(settings.key_lifetime_seconds)?;
    let is_file_name = |name: &str| {
        !name.starts_with('.')
            && name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
    };
    if let Some(file) =
        files.find(|it| it.is_empty() || it.len() > MAX_TEXT_LEN || !is_file_name(it))
    {
        return invalid(format!(
            "`{file:.255}` must be the name of a file in the folder gateway.oidc_secrets, without a path."
        ));
    }
    if settings.console_client.is_some() == settings.groups.is_empty() {
        return invalid(
            "Sign-in to the console needs both a client and at least one group with policies."
                .to_owned(),
        );
    }
    Ok(())
}

pub(super) fn check_ca(ca: Option<&str>) -> Result<()> {
    if ca.is_some_and(|it| {
        it.len() > MAX_CA_LEN || it.contains("PRIVATE KEY") || Trust::of_pem(it).is_err()
    }) {
        return Err(IamError::InvalidInput(
            "The CA must be up to 32 KiB of certificates in PEM form, without a private key."
                .to_owned(),
        ));
    }
    Ok(())
}

pub(super) fn check_key_lifetime(seconds: Option<u32>) -> Result<()> {
    if seconds > Some(MAX_KEY_LIFETIME_SECONDS) {
        let message = "The key lifetime is at most 365 days.";
        return Err(IamError::InvalidInput(message.to_owned()));
    }
    Ok(())
}

fn check_names(provider: &OidcProvider) -> Result<()> {
    let settings = &provider.settings;
    let lists = [
        &settings.audiences,
        &settings.scopes,
        &settings.subject_claims,
        &provider.thumbprints,
    ];
    for list in lists {
        limits::check("ItemsPerProvider", list.len(), limits::ITEMS_PER_PROVIDER)?;
    }
    let mut texts = (lists.into_iter().flatten())
        .chain(settings.groups.keys())
        .chain(&settings.console_client)
        .chain(&settings.groups_claim);
    match texts.find(|it| it.is_empty() || it.len() > MAX_TEXT_LEN || it.contains(char::is_control))
    {
        Some(text) => Err(IamError::Validation(format!(
            "`{text:.40}` is not valid: an audience, scope, client, claim or group has 1 to {MAX_TEXT_LEN} printable characters."
        ))),
        None => Ok(()),
    }
}
