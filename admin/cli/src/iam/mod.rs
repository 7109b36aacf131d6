//! `holdfast admin iam`: accounts, users, groups, roles, policies, keys and sessions.
//!
//! A *holder* is a user, group or role: an entity that holds policies.

pub(super) mod document;
mod explain;
pub(crate) mod key_pair;
pub(super) mod keys;
mod ldap;
pub(super) mod publish;
mod roles;
mod sessions;
mod show;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::iam::account_limits::AccountLimitsView;
use holdfast_admin_api::iam::changes::{HolderName, IamRequest};
use holdfast_admin_api::iam::entities::{EntitiesView, EntityKind};

use self::document::read_policy;
use self::explain::ExplainArgs;
use self::keys::IamKeyCommand;
use self::ldap::LdapCommand;
use self::roles::{ProviderCommand, RoleCommand};
use self::sessions::SessionCommand;
use super::Admin;
use crate::buckets::quota::QuotaArgs;
use crate::buckets::rate_limit::RateArgs;

#[derive(Debug, Args)]
pub struct IamArgs {
    /// The account to work in, by name or id [default: the first account].
    #[arg(long, global = true, value_name = "ACCOUNT")]
    account: Option<String>,
    #[command(subcommand)]
    command: IamCommand,
}

#[derive(Debug, Subcommand)]
enum IamCommand {
    /// Accounts. Each has its own buckets, users, groups and policies.
    #[command(subcommand)]
    Account(AccountCommand),
    /// Users. A new user has no rights and no keys.
    #[command(subcommand)]
    User(HolderCommand),
    /// Groups. Their policies apply to all their members.
    #[command(subcommand)]
    Group(GroupCommand),
    /// Roles: rights that users, pods and jobs assume for a time.
    #[command(subcommand)]
    Role(RoleCommand),
    /// OpenID Connect providers, whose tokens assume roles and sign in to the console.
    #[command(subcommand)]
    OidcProvider(ProviderCommand),
    /// The company's directory (Active Directory or LDAP), whose people sign in with their password.
    #[command(subcommand)]
    Ldap(LdapCommand),
    /// Temporary credentials.
    #[command(subcommand)]
    Session(SessionCommand),
    /// Policies that can be attached to users, groups and roles.
    #[command(subcommand)]
    Policy(IamPolicyCommand),
    /// Access keys of users, and root keys of accounts.
    #[command(subcommand)]
    Key(IamKeyCommand),
    /// Show why an S3 request would be allowed or denied, or why a past request was.
    Explain(ExplainArgs),
}

#[derive(Debug, Subcommand)]
enum AccountCommand {
    /// Create an account and print its first root key.
    Create { name: String },
    /// List all accounts.
    List,
    /// Show an account.
    Show { name: String },
    /// Rename an account. Its id stays.
    Rename { name: String, new_name: String },
    /// Delete an account that has no buckets, users, groups or policies, with its root keys.
    Delete { name: String },
    /// Set how much all its buckets may hold together. A limit that is not given is removed.
    Quota {
        name: String,
        #[command(flatten)]
        quota: QuotaArgs,
    },
    /// Set the rate limit of all its keys together. A limit that is not given is removed.
    RateLimit {
        name: String,
        #[command(flatten)]
        rate: RateArgs,
    },
    /// Show its quota, its rate limit and what it stores.
    Limits { name: String },
}

#[derive(Debug, Subcommand)]
enum HolderCommand {
    /// Create a user or group, without any rights.
    Create { name: String },
    /// List all, with their policies.
    List,
    /// Show one, with the documents of its inline policies.
    Show { name: String },
    /// Delete a user with its keys, sessions and inline policies, or a group that has no members or policies.
    Delete { name: String },
    #[command(flatten)]
    Policies(PoliciesCommand),
}

#[derive(Debug, Subcommand)]
enum PoliciesCommand {
    /// Attach a policy.
    Attach {
        name: String,
        /// A name, an ARN, or one of read-only, read-write, write-only and admin.
        policy: String,
    },
    /// Detach a policy.
    Detach { name: String, policy: String },
    /// Create or replace an inline policy.
    PutPolicy {
        name: String,
        policy: String,
        /// The policy document (JSON); `-` is standard input.
        file: PathBuf,
    },
    /// Delete an inline policy.
    DeletePolicy { name: String, policy: String },
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    #[command(flatten)]
    Holder(HolderCommand),
    /// Add a user to a group.
    Add { group: String, user: String },
    /// Remove a user from a group.
    Remove { group: String, user: String },
}

#[derive(Debug, Subcommand)]
enum IamPolicyCommand {
    /// Create a policy. It grants nothing until it is attached.
    Create {
        name: String,
        /// The policy document (JSON); `-` is standard input.
        file: PathBuf,
    },
    /// List the built-in policies and those of the account.
    List,
    /// Print the document of a policy.
    Show { policy: String },
    /// Replace the document of a policy, for all users and groups that have it.
    Update {
        policy: String,
        /// The policy document (JSON); `-` is standard input.
        file: PathBuf,
    },
    /// Delete a policy that is not attached.
    Delete { policy: String },
}

/// The API operation that an entity command translates to.
enum Task {
    List(EntityKind),
    Show(EntityKind, String),
    Change(IamRequest),
    Limits(ApiRequest<AccountLimitsView>),
}

impl AccountCommand {
    fn task(self) -> Task {
        Task::Change(match self {
            Self::List => return Task::List(EntityKind::Account),
            Self::Show { name } => return Task::Show(EntityKind::Account, name),
            Self::Create { name } => IamRequest::CreateAccount {
                name,
                id: None,
                without_key: false,
            },
            Self::Rename { name, new_name } => IamRequest::RenameAccount { name, new_name },
            Self::Delete { name } => IamRequest::DeleteAccount { name },
            Self::Quota { name, quota } => {
                return Task::Limits(api::SetAccountQuota::new(name).with(&quota.quota()));
            }
            Self::RateLimit { name, rate } => {
                return Task::Limits(api::SetAccountRateLimit::new(name).with(&rate.limit()));
            }
            Self::Limits { name } => {
                return Task::Limits(api::GetAccountLimits::new(name).request());
            }
        })
    }
}

impl HolderCommand {
    fn task(self, kind: EntityKind) -> anyhow::Result<Task> {
        let is_user = kind == EntityKind::User;
        let holder = if is_user {
            HolderName::User
        } else {
            HolderName::Group
        };
        Ok(Task::Change(match self {
            Self::List => return Ok(Task::List(kind)),
            Self::Show { name } => return Ok(Task::Show(kind, name)),
            Self::Create { name } if is_user => IamRequest::CreateUser { name },
            Self::Create { name } => IamRequest::CreateGroup { name },
            Self::Delete { name } if is_user => IamRequest::DeleteUser { name },
            Self::Delete { name } => IamRequest::DeleteGroup { name },
            Self::Policies(command) => command.change(holder)?,
        }))
    }
}

impl PoliciesCommand {
    fn change(self, holder: fn(String) -> HolderName) -> anyhow::Result<IamRequest> {
        Ok(match self {
            Self::Attach { name, policy } => IamRequest::Attach {
                holder: holder(name),
                policy,
            },
            Self::Detach { name, policy } => IamRequest::Detach {
                holder: holder(name),
                policy,
            },
            Self::PutPolicy { name, policy, file } => IamRequest::PutInline {
                holder: holder(name),
                name: policy,
                document: read_policy(&file)?,
            },
            Self::DeletePolicy { name, policy } => IamRequest::DeleteInline {
                holder: holder(name),
                name: policy,
            },
        })
    }
}

impl GroupCommand {
    fn task(self) -> anyhow::Result<Task> {
        Ok(Task::Change(match self {
            Self::Holder(command) => return command.task(EntityKind::Group),
            Self::Add { group, user } => IamRequest::AddMember { group, user },
            Self::Remove { group, user } => IamRequest::RemoveMember { group, user },
        }))
    }
}

impl IamPolicyCommand {
    fn task(self) -> anyhow::Result<Task> {
        Ok(Task::Change(match self {
            Self::List => return Ok(Task::List(EntityKind::Policy)),
            Self::Show { policy } => return Ok(Task::Show(EntityKind::Policy, policy)),
            Self::Create { name, file } => IamRequest::CreatePolicy {
                name,
                document: read_policy(&file)?,
            },
            Self::Update { policy, file } => IamRequest::UpdatePolicy {
                policy,
                document: read_policy(&file)?,
            },
            Self::Delete { policy } => IamRequest::DeletePolicy { policy },
        }))
    }
}

impl Admin {
    pub(super) async fn iam(&self, args: IamArgs) -> anyhow::Result<()> {
        let account = args.account.as_deref();
        let task = match args.command {
            IamCommand::Account(command) => command.task(),
            IamCommand::User(command) => command.task(EntityKind::User)?,
            IamCommand::Group(command) => command.task()?,
            IamCommand::Role(command) => command.task(self, account).await?,
            IamCommand::OidcProvider(command) => command.task()?,
            IamCommand::Ldap(command) => command.task()?,
            IamCommand::Session(command) => return self.iam_session(account, command).await,
            IamCommand::Policy(command) => command.task()?,
            IamCommand::Key(command) => return self.iam_key(account, command).await,
            IamCommand::Explain(args) => return self.explain(account, args).await,
        };
        match task {
            Task::List(kind) => {
                let all = self.all_entities(kind, account).await?;
                self.print_value(&all, |all| show::entities(kind, all))
            }
            Task::Show(kind, name) => {
                let request = api::GetIamEntity::new(kind, name)
                    .account(account)
                    .request();
                self.show(request, |entity| show::entity(kind, entity))
                    .await
            }
            Task::Limits(request) => self.show(request, show::limits).await,
            Task::Change(change) => self.change_iam(account, &change).await,
        }
    }

    async fn change_iam(&self, account: Option<&str>, change: &IamRequest) -> anyhow::Result<()> {
        let request = api::ChangeIam::new().account(account).with(change);
        let response = self.client.call(request).await?;
        self.print(&response, show::changed)?;
        for warning in response.json()?.warnings {
            eprintln!("warning: {warning}");
        }
        Ok(())
    }

    /// Fetches all pages of entities as one list.
    pub(super) async fn all_entities(
        &self,
        kind: EntityKind,
        account: Option<&str>,
    ) -> anyhow::Result<EntitiesView> {
        let list = api::ListIamEntities::new(kind).account(account);
        let page = |after| list.clone().after(after).request();
        // During an upgrade, the server may be of a release without directories.
        let is_unknown =
            kind == EntityKind::Ldap && self.client.send(page(None)).await?.is_not_found();
        let entities = match is_unknown {
            true => Vec::new(),
            false => self.all_pages(page, |it| (it.entities, it.next)).await?,
        };
        Ok(EntitiesView {
            entities,
            next: None,
        })
    }
}
