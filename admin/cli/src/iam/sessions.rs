//! `holdfast admin iam session`: temporary credentials.

use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::sessions::{RevokeRequest, SessionsView};

use crate::Admin;
use crate::snapshots::text::printable;
use crate::text::dates::minute;
use crate::text::show::headed;

#[derive(Debug, Subcommand)]
pub(super) enum SessionCommand {
    /// List the temporary credentials, personal keys, console sign-ins and share links that are valid.
    List(Selector),
    /// End sessions at once. Whoever still has the key or token that obtained them can get new ones.
    Revoke {
        #[command(flatten)]
        selector: Selector,
        /// All sessions of the account, with its console sign-ins and share links.
        #[arg(
            long,
            conflicts_with = "Selector",
            required_unless_present = "Selector"
        )]
        all: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Selector {
    /// The first column of `list`, or the permanent key that sessions were obtained with.
    access_key: Option<String>,
    /// The sessions of a role.
    #[arg(long, value_name = "ROLE")]
    role: Option<String>,
    /// The sessions that were obtained with tokens of this subject (the claim `sub`).
    #[arg(long, value_name = "SUBJECT")]
    subject: Option<String>,
}

impl Admin {
    pub(super) async fn iam_session(
        &self,
        account: Option<&str>,
        command: SessionCommand,
    ) -> anyhow::Result<()> {
        match command {
            SessionCommand::List(selector) => {
                let list = api::ListSessions::new()
                    .account(account)
                    .access_key(selector.access_key)
                    .role(selector.role)
                    .subject(selector.subject);
                let page = |after| list.clone().after(after).request();
                let sessions = self.all_pages(page, |it| (it.sessions, it.next)).await?;
                let next = None;
                self.print_value(&SessionsView { sessions, next }, table)
            }
            SessionCommand::Revoke { selector, all } => {
                let request = api::RevokeSessions::new()
                    .account(account)
                    .with(&RevokeRequest {
                        access_key: selector.access_key,
                        role: selector.role,
                        subject: selector.subject,
                        all,
                    });
                self.show(request, |it| {
                    match it.revoked {
 0 => "revoked 0 sessions: none matches. `iam session list` shows those that exist\n".to_owned(),
 count => format!("revoked {count} session(s)\n"),
 }
                })
                .await
            }
        }
    }
}

fn table(view: &SessionsView) -> String {
    let mut table = headed(&[
        "ACCESS KEY",
        "ACTS AS",
        "OBTAINED WITH",
        "CREATED",
        "EXPIRES",
        "KIND",
    ]);
    for it in &view.sessions {
        let source = match (&it.provider, &it.subject) {
            (Some(provider), Some(subject)) => format!("{subject} of {provider}"),
            _ => it.source_key.clone().unwrap_or_default(),
        };
        let name = it.arn.splitn(6, ':').last().unwrap_or_default();
        table.add_row([
            it.access_key.clone(),
            printable(
                &it.name
                    .as_ref()
                    .map_or(name.to_owned(), |person| format!("{name} ({person})")),
            ),
            printable(&source),
            minute(it.created_ms),
            minute(it.expires_ms),
            it.kind.as_deref().unwrap_or("temporary key").to_owned(),
        ]);
    }
    format!("{table}\n")
}
