//! The options that give a new access key a chosen id and secret.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;

use crate::first_line;

/// Shorter secrets cause a warning, because one signed request or presigned URL lets an attacker
/// test guesses offline.
const ADVISED_SECRET_CHARS: usize = 16;

#[derive(Debug, Args)]
pub(crate) struct KeyPairArgs {
    /// Import this access key instead of generating one.
    #[arg(long, value_name = "KEY")]
    access_key: Option<String>,
    /// The secret of the imported key. Other users of this machine can see it while the command
    /// runs: prefer --secret-key-file.
    #[arg(
        long,
        value_name = "SECRET",
        requires = "access_key",
        conflicts_with = "secret_key_file"
    )]
    secret_key: Option<String>,
    /// A file whose first line is the secret of the imported key; `-` is standard input.
    #[arg(long, value_name = "FILE", requires = "access_key")]
    pub(crate) secret_key_file: Option<PathBuf>,
}

impl KeyPairArgs {
    /// Returns the id and the secret, or `None` if the server should generate them.
    pub(crate) fn read(self) -> anyhow::Result<Option<(String, String)>> {
        let Some(access_key) = self.access_key else {
            return Ok(None);
        };
        let secret_key = match (self.secret_key, self.secret_key_file) {
            (Some(secret), _) => secret,
            (None, Some(file)) => first_line(&file)?,
            (None, None) => {
                bail!("an imported key needs its secret: --secret-key-file or --secret-key")
            }
        };
        if secret_key.chars().count() < ADVISED_SECRET_CHARS || secret_key == access_key {
            eprintln!(
                "warning: this secret is easy to guess: use at least {ADVISED_SECRET_CHARS} random characters, or leave \
                 out the pair to have one generated"
            );
        }
        Ok(Some((access_key, secret_key)))
    }
}
