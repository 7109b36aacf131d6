//! `holdfast admin iam key`: access keys of users, and root keys of accounts.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Subcommand;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::iam::changes::{IamRequest, ImportedKey};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::document::read_policy;
use super::show;
use crate::Admin;
use crate::iam::key_pair::KeyPairArgs;

#[derive(Debug, Subcommand)]
pub(super) enum IamKeyCommand {
    /// Create a key and print its secret once, or give a user a pair that you choose.
    Create {
        /// The user that the key is for.
        #[arg(long, value_name = "USER", required_unless_present = "root")]
        user: Option<String>,
        /// Create a root key, which has all rights in the account. If a user runs this command, the
        /// new key belongs to that user.
        #[arg(long, conflicts_with = "user")]
        root: bool,
        /// When it expires: after a time such as 12h or 90d, or at a date such as 2030-01-31 (00:00 UTC) or
        /// 2030-01-31T12:00:00Z.
        #[arg(long, value_name = "WHEN", value_parser = expiry)]
        expires: Option<u64>,
        /// A policy document (JSON) that narrows its rights; `-` is standard input.
        #[arg(long, value_name = "FILE")]
        policy: Option<PathBuf>,
        /// What the key is for.
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
        #[command(flatten)]
        pair: KeyPairArgs,
    },
    /// List keys with their last use. Secrets are never shown.
    List {
        /// The user [default: the account's root keys, or the keys of the user that signs].
        #[arg(long, value_name = "USER")]
        user: Option<String>,
    },
    /// Refuse requests with a key until it is enabled.
    Disable { access_key: String },
    /// Accept a disabled key again.
    Enable { access_key: String },
    /// Delete a key.
    Delete { access_key: String },
}

impl Admin {
    pub(super) async fn iam_key(
        &self,
        account: Option<&str>,
        command: IamKeyCommand,
    ) -> anyhow::Result<()> {
        let change = match command {
            IamKeyCommand::List { user } => {
                let list = api::ListIamKeys::new().account(account).user(user);
                return self.show(list.request(), show::keys).await;
            }
            IamKeyCommand::Create {
                user,
                root: _,
                expires,
                policy,
                description,
                pair,
            } => {
                let document = policy.as_deref().map(read_policy).transpose()?;
                match pair.read()? {
                    None => IamRequest::CreateKey {
                        user,
                        description,
                        expires_ms: expires,
                        document,
                    },
                    Some((access_key, secret_key)) => IamRequest::ImportKey {
                        user: user.context(
                            "a chosen pair needs --user; for a root key of the first account, run `holdfast admin key create`",
                        )?,
                        key: ImportedKey {
                            access_key,
                            secret_key,
                            description,
                            expires_ms: expires,
                            document,
                            disabled: false,
                        },
                    },
                }
            }
            IamKeyCommand::Disable { access_key } => IamRequest::DisableKey { access_key },
            IamKeyCommand::Enable { access_key } => IamRequest::EnableKey { access_key },
            IamKeyCommand::Delete { access_key } => IamRequest::DeleteKey { access_key },
        };
        self.change_iam(account, &change).await
    }
}

/// Parses a duration from now or a date into milliseconds since 1970.
pub(crate) fn expiry(text: &str) -> Result<u64, String> {
    let now = crate::text::dates::now_ms() / 1000;
    let seconds = expiry_seconds(text, now);
    seconds.and_then(|it| it.checked_mul(1000)).ok_or_else(|| {
        "give a time such as 30m, 12h or 90d, or a date such as 2030-01-31 or 2030-01-31T12:00:00Z".to_owned()
    })
}

fn expiry_seconds(text: &str, now_seconds: u64) -> Option<u64> {
    // A bare number is refused, because it could mean days or seconds.
    if text.parse::<u64>().is_err()
        && let Ok(seconds) = crate::text::units::seconds(text)
    {
        return seconds.checked_add(now_seconds);
    }
    let parse = |text: &str| OffsetDateTime::parse(text, &Rfc3339).ok();
    let time = parse(text).or_else(|| parse(&format!("{text}T00:00:00Z")))?;
    time.unix_timestamp().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_accepts_a_duration_or_a_date() {
        assert_eq!(expiry_seconds("2d", 5), Some(172_805));
        assert_eq!(expiry_seconds("1970-01-02", 5), Some(86_400));
        assert_eq!(expiry_seconds("1970-01-02T01:00:00+01:00", 5), Some(86_400));
        for bad in [
            "",
            "90",
            "d",
            "-1d",
            "1969-01-01",
            "2030-02-30",
            "999999999999999999d",
        ] {
            assert_eq!(expiry_seconds(bad, 5), None, "{bad}");
        }
    }
}
