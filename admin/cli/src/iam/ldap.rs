//! `holdfast admin iam ldap`.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use holdfast_admin_api::iam::changes::IamRequest;
use holdfast_admin_api::iam::entities::EntityKind;
use holdfast_model::ldap::{DIRECTORY_NAME, LdapSettings};

use super::Task;
use super::document::{read_password, read_text};
use super::roles::{group_policy, policies_by_name, session_seconds};

#[derive(Debug, Subcommand)]
pub(super) enum LdapCommand {
    /// Test a directory and connect it. If the account has one already, all its settings are replaced.
    Set(Box<LdapArgs>),
    /// Show the settings.
    Show,
    /// Disconnect the directory, and end the sessions, keys and share links of its people.
    Delete,
}

#[derive(Debug, Args)]
pub(super) struct LdapArgs {
    /// Its servers, the preferred one first: ldaps://HOST or HOST for TLS, ldap://HOST for StartTLS. Each may have a port.
    #[arg(value_name = "SERVER", required = true, value_delimiter = ',')]
    servers: Vec<String>,
    /// The DN below which people and groups are searched. May be repeated.
    #[arg(long, value_name = "DN", required = true)]
    base: Vec<String>,
    /// The account that searches the directory [default: anonymous].
    #[arg(long, value_name = "DN")]
    bind_dn: Option<String>,
    /// The file with its password; `-` is standard input. Without it, the stored password is kept for the same servers.
    #[arg(long, value_name = "FILE", requires = "bind_dn")]
    bind_password_file: Option<PathBuf>,
    /// The certificates (PEM) that the servers' certificates are checked against [default: those of the store's machines].
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Gives the members of a group a policy. GROUP is its cn or its DN. May be repeated.
    #[arg(long, value_name = "GROUP=POLICY", value_parser = group_policy)]
    group: Vec<(String, String)>,
    /// Gives one person a policy. PERSON is their name or their DN. May be repeated.
    #[arg(long, value_name = "PERSON=POLICY", value_parser = group_policy)]
    person: Vec<(String, String)>,
    /// The filter that finds a person by the name %s [default: by sAMAccountName or userPrincipalName in Active Directory, else by uid].
    #[arg(long, value_name = "FILTER")]
    user_filter: Option<String>,
    /// The DN below which groups are searched, instead of --base. May be repeated.
    #[arg(long, value_name = "DN")]
    group_base: Vec<String>,
    /// The filter that finds all groups of the person with the DN %d and the name %s [default: direct and nested groups].
    #[arg(long, value_name = "FILTER")]
    group_filter: Option<String>,
    /// For how long after a sign-in its personal keys and share links may last, up to 365d. 0 turns personal keys off [default: 30d].
    #[arg(long, value_name = "DURATION", value_parser = session_seconds)]
    key_lifetime: Option<u32>,
}

impl LdapCommand {
    pub(super) fn task(self) -> anyhow::Result<Task> {
        let args = match self {
            Self::Show => return Ok(Task::Show(EntityKind::Ldap, DIRECTORY_NAME.to_owned())),
            Self::Delete => return Ok(Task::Change(IamRequest::DeleteLdap)),
            Self::Set(args) => *args,
        };
        let ca = args.ca.as_deref().map(read_text).transpose();
        let password = args.bind_password_file.as_deref().map(read_password);
        Ok(Task::Change(IamRequest::PutLdap {
            settings: Box::new(LdapSettings {
                servers: args.servers.iter().map(|it| it.trim().to_owned()).collect(),
                ca: ca.context("--ca")?,
                bind_dn: args.bind_dn,
                bases: args.base,
                user_filter: args.user_filter,
                group_bases: args.group_base,
                group_filter: args.group_filter,
                groups: policies_by_name(args.group),
                people: policies_by_name(args.person),
                key_lifetime_seconds: args.key_lifetime,
            }),
            bind_password: password.transpose().context("--bind-password-file")?,
        }))
    }
}
