//! `holdfast admin iam role` and `oidc-provider`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::{HolderName, IamRequest};
use holdfast_admin_api::iam::entities::EntityKind;
use holdfast_admin_api::iam::roles::{RoleSettings, web_identity_trust};
use holdfast_identity::PolicyKind;
use holdfast_identity::arn::provider_name;
use holdfast_model::oidc::OidcSettings;

use super::document::{read_document, read_text};
use super::{PoliciesCommand, Task};
use crate::Admin;
use crate::text::units;

#[derive(Debug, Subcommand)]
pub(super) enum RoleCommand {
    /// Create a role, without any rights. By default, users whose policies allow sts:AssumeRole on it can assume it.
    Create {
        name: String,
        #[command(flatten)]
        settings: RoleArgs,
    },
    /// Change who may assume a role, its description or its longest session. Existing sessions stay.
    Update {
        name: String,
        #[command(flatten)]
        settings: RoleArgs,
    },
    /// List all, with their policies.
    List,
    /// Show one, with its trust policy and inline policies.
    Show { name: String },
    /// Delete one, with its sessions and inline policies.
    Delete { name: String },
    #[command(flatten)]
    Policies(PoliciesCommand),
}

#[derive(Debug, Args)]
pub(super) struct RoleArgs {
    /// The trust policy (JSON); `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "issuer")]
    trust: Option<PathBuf>,
    /// Trust tokens of this OpenID Connect issuer that have a --subject or a --group.
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// A value of the claim `sub`, in which * and ? are wildcards. May be repeated.
    #[arg(long, value_name = "SUBJECT", requires = "issuer")]
    subject: Vec<String>,
    /// A value of the claim `groups`, or of the provider's current --groups-claim. May be repeated.
    #[arg(long, value_name = "GROUP", requires = "issuer")]
    group: Vec<String>,
    /// The longest duration of a session, from 1h to 12h [default: 1h].
    #[arg(long, value_name = "DURATION", value_parser = session_seconds)]
    max_session: Option<u32>,
    /// What the role is for.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum ProviderCommand {
    /// Accept the tokens of an issuer, and test it. If it is known already, all its settings are replaced.
    Set(Box<ProviderArgs>),
    /// List the providers.
    List,
    /// Show the settings of one.
    Show { issuer: String },
    /// Delete one, and end the sessions that were obtained with its tokens.
    Delete { issuer: String },
}

#[derive(Debug, Args)]
pub(super) struct ProviderArgs {
    /// Its URL, exactly as the claim `iss` of its tokens has it.
    issuer: String,
    /// A value that the claim `aud` or `azp` of a token for STS may have. May be repeated.
    #[arg(
        long,
        value_name = "AUDIENCE",
        required_unless_present = "console_client"
    )]
    audience: Vec<String>,
    /// The certificates (PEM) that its TLS certificate is checked against [default: those of the gateway's machine].
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The URL of its signing keys, if discovery can't find them.
    #[arg(long, value_name = "URL")]
    keys_url: Option<String>,
    /// The file in gateway.oidc_secrets with a bearer token for fetching its signing keys.
    #[arg(long, value_name = "NAME")]
    token_file: Option<String>,
    /// The client id that the console signs in with. With --account, `show` prints that account's sign-in address.
    #[arg(long, value_name = "ID", requires = "group")]
    console_client: Option<String>,
    /// The file in gateway.oidc_secrets with the secret of that client. A public client has none.
    #[arg(long, value_name = "NAME", requires = "console_client")]
    client_secret_file: Option<String>,
    /// Gives the members of a group a policy in the console. May be repeated.
    #[arg(long, value_name = "GROUP=POLICY", requires = "console_client", value_parser = group_policy)]
    group: Vec<(String, String)>,
    /// The claim with a person's groups [default: groups].
    #[arg(long, value_name = "CLAIM")]
    groups_claim: Option<String>,
    /// A further claim by which trust policies may name subjects, such as `oid`. May be repeated.
    #[arg(long, value_name = "CLAIM")]
    subject_claim: Vec<String>,
    /// Request the claims that a token lacks from the userinfo endpoint.
    #[arg(long)]
    userinfo: bool,
    /// A scope that the console requests beside `openid`. May be repeated [default: profile, email].
    #[arg(long, value_name = "SCOPE")]
    scope: Vec<String>,
    /// For how long after a sign-in its personal keys and share links may last, up to 365d. 0 turns personal keys off [default: 12h].
    #[arg(long, value_name = "DURATION", requires = "console_client", value_parser = session_seconds)]
    key_lifetime: Option<u32>,
    /// Let the issuer of an account other than the first be on a private network. Only for a host name that you control.
    #[arg(long)]
    private_network: bool,
}

impl RoleCommand {
    pub(super) async fn task(self, admin: &Admin, account: Option<&str>) -> anyhow::Result<Task> {
        Ok(Task::Change(match self {
            Self::List => return Ok(Task::List(EntityKind::Role)),
            Self::Show { name } => return Ok(Task::Show(EntityKind::Role, name)),
            Self::Create { name, settings } => IamRequest::CreateRole {
                name,
                settings: settings.read(admin, account).await?,
            },
            Self::Update { name, settings } => {
                let settings = settings.read(admin, account).await?;
                if settings == RoleSettings::default() {
                    bail!(
                        "nothing to change: give --trust, --issuer, --max-session or --description"
                    );
                }
                IamRequest::UpdateRole { name, settings }
            }
            Self::Delete { name } => IamRequest::DeleteRole { name },
            Self::Policies(command) => command.change(HolderName::Role)?,
        }))
    }
}

impl RoleArgs {
    async fn read(self, admin: &Admin, account: Option<&str>) -> anyhow::Result<RoleSettings> {
        let mut groups_claim = None;
        if let Some(issuer) = self.issuer.as_ref().filter(|_| !self.group.is_empty()) {
            let get = api::GetIamEntity::new(EntityKind::OidcProvider, provider_name(issuer));
            match admin.fetch(get.account(account).request()).await {
                Ok(found) => groups_claim = found.provider.and_then(|it| it.groups_claim),
                Err(error) => eprintln!(
                    "warning: can't read the provider, so --group tests only the claim `groups`: {error:#}"
                ),
            }
        }
        let trust = match (&self.trust, &self.issuer) {
            (Some(file), _) => Some(read_document(file, PolicyKind::Trust)?),
            (None, Some(_)) if self.subject.is_empty() && self.group.is_empty() => {
                bail!(
                    "--issuer needs a --subject or a --group: otherwise anyone with a token could assume the role"
                )
            }
            (None, issuer) => issuer.as_ref().map(|it| {
                web_identity_trust(it, &self.subject, &self.group, groups_claim.as_deref())
            }),
        };
        Ok(RoleSettings {
            trust,
            description: self.description,
            max_session_seconds: self.max_session,
        })
    }
}

impl ProviderCommand {
    pub(super) fn task(self) -> anyhow::Result<Task> {
        let name = |issuer: &str| provider_name(issuer).to_owned();
        Ok(match self {
            Self::List => Task::List(EntityKind::OidcProvider),
            Self::Show { issuer } => Task::Show(EntityKind::OidcProvider, name(&issuer)),
            Self::Delete { issuer } => Task::Change(IamRequest::DeleteOidcProvider {
                name: name(&issuer),
            }),
            Self::Set(args) => Task::Change(IamRequest::PutOidcProvider {
                settings: Box::new(args.read()?),
            }),
        })
    }
}

impl ProviderArgs {
    fn read(self) -> anyhow::Result<OidcSettings> {
        Ok(OidcSettings {
            issuer: self.issuer,
            audiences: self.audience,
            ca: self
                .ca
                .as_deref()
                .map(read_text)
                .transpose()
                .context("--ca")?,
            keys_url: self.keys_url,
            token_file: self.token_file,
            console_client: self.console_client,
            client_secret_file: self.client_secret_file,
            scopes: self.scope,
            groups_claim: self.groups_claim,
            subject_claims: self.subject_claim,
            userinfo: self.userinfo,
            groups: policies_by_name(self.group),
            key_lifetime_seconds: self.key_lifetime,
            private_network: self.private_network,
        })
    }
}

pub(super) fn policies_by_name(pairs: Vec<(String, String)>) -> BTreeMap<String, Vec<String>> {
    let mut policies = BTreeMap::<_, Vec<_>>::new();
    for (name, policy) in pairs {
        policies.entry(name).or_default().push(policy);
    }
    policies
}

/// Parses a session duration. The server checks the range.
pub(super) fn session_seconds(text: &str) -> Result<u32, String> {
    Ok(u32::try_from(units::seconds(text)?).unwrap_or(u32::MAX))
}

/// Splits at the last `=`, because the names of LDAP groups contain that sign.
pub(super) fn group_policy(text: &str) -> Result<(String, String), String> {
    match text.rsplit_once('=') {
        Some((group, policy)) if !group.is_empty() && !policy.is_empty() => {
            Ok((group.to_owned(), policy.to_owned()))
        }
        _ => Err("give a name and a policy, such as engineers=read-write".to_owned()),
    }
}
