//! `--replace-database-secrets`: takes the machines through the stages of a [`Replacement`] of the
//! database's passwords and certificates.
//!
//! This is the last step of `cluster apply`. For each stage it changes the PostgreSQL roles on the
//! database's leader, rewrites the *folder* (the output of `cluster init`, with the plan and each
//! machine's files), and installs that on all machines.

use anyhow::{bail, ensure};

use super::Run;
use crate::cluster::init::database::replacement::{Replacement, Stage};
use crate::cluster::init::rewrite;

impl Run<'_> {
    /// Rejects the option, before anything is changed, if the secrets can't be replaced.
    pub(super) fn check_replacement(&self) -> anyhow::Result<()> {
        if !self.args.replace_database_secrets {
            return Ok(());
        }
        ensure!(
            !self.plan.database_machines().is_empty(),
            "this cluster uses your own PostgreSQL, so its passwords and certificates are not in the folder: see \
             \"Change the password\" in database.md of the manual. Nothing was changed"
        );
        ensure!(
            self.skipped_machines().is_empty(),
            "a skipped machine could not reach the database with its old passwords and certificates: bring it back, or \
             remove it from the plan. Nothing was changed"
        );
        Ok(())
    }

    /// Begins a replacement if the option is given, and continues an unfinished one in any case.
    /// The folder must already be installed on all machines.
    pub(super) fn replace_database_secrets(&mut self) -> anyhow::Result<()> {
        let (out, plan) = (&self.args.out, self.plan);
        let mut replacement = Replacement::read(out)?;
        if replacement.stage == Stage::Done && !self.args.replace_database_secrets {
            return Ok(());
        }
        // Skip the database servers that were removed from the plan. They have left the database by
        // now.
        self.targets.retain(|it| plan.has_machine(&it.machine.name));
        loop {
            let has_unmerged_files = self
                .targets
                .iter()
                .any(|it| !it.check.unmerged_files.is_empty());
            if has_unmerged_files || !self.skipped_machines().is_empty() {
                say!(
                    "\nwarning: the database's secrets are not replaced yet. That needs all machines, without unmerged files."
                );
                return Ok(());
            }
            if let Some(statements) = replacement.statements()? {
                self.run_on_leader(&statements)?;
            }
            replacement.advance(out, plan)?;
            rewrite(out)?;
            match replacement.stage {
                Stage::Planned => continue,
                Stage::Trust => {
                    say!("\nReplacing the database's secrets, 1 of 3: trusting a new authority.")
                }
                Stage::Switch => {
                    say!(
                        "\nReplacing the database's secrets, 2 of 3: new passwords and certificates."
                    );
                    self.update_server_passwords()?;
                }
                Stage::Distrust => say!(
                    "\nReplacing the database's secrets, 3 of 3: ending the trust in the old authority."
                ),
                Stage::Done => break,
            }
            for target in &mut self.targets {
                target.check = target.run_check(out)?;
            }
            self.install_all()?;
        }
        // Install once more, to update the machines' copies of the plan. Otherwise `cluster
        // recover` would restore the replacement as unfinished. This restarts nothing.
        self.install_all()?;
        say!("\nThe database has new passwords and certificates. Back up the folder again.");
        Ok(())
    }

    /// Updates all database servers together, because a standby with the old password can't follow
    /// a new leader.
    fn update_server_passwords(&self) -> anyhow::Result<()> {
        let mut servers = self.targets.iter().filter(|it| it.machine.database);
        servers.try_for_each(|it| it.install(&self.args.out, &["--passwords"]))
    }

    fn run_on_leader(&self, statements: &str) -> anyhow::Result<()> {
        let obstacle = self.wait(|| {
            let mut errors = Vec::new();
            for server in self.targets.iter().filter(|it| it.machine.database) {
                match server.host.query(&["sql_on_leader"], statements.as_bytes()) {
                    Ok(_) => return Ok(None),
                    Err(error) => errors.push(format!("{}: {error}", server.machine.name)),
                }
            }
            Ok(Some(errors.join("; ")))
        })?;
        match obstacle {
            None => Ok(()),
            Some(cause) => bail!(
                "can't change the roles in PostgreSQL ({cause}). Check `sudo holdfast-database status` on a database \
                 machine, then run this command again"
            ),
        }
    }
}
