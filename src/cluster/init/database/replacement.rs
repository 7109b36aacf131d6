//! The state of a replacement of the database's passwords and certificates, in the file
//! `database/replacement.json`.
//!
//! Machines at adjacent [stages](Stage) are compatible, so the cluster keeps serving while each
//! stage is installed on one machine at a time. This file is saved first and the folder's other
//! files are derived from it, so a run can be interrupted at any point.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use holdfast_admin::KeyPair;
use serde::{Deserialize, Serialize};

use super::{AUTHORITY, PASSWORDS, new_secrets};
use crate::admin::certs::folder::{PRIVATE, read, write_if_changed};
use crate::cluster::init::plan::Plan;
use crate::cluster::init::secrets::{
    DATABASE, ENVIRONMENT, URL, read_existing, variable, with_variable,
};

pub(super) const FILE: &str = "replacement.json";

/// A temporary PostgreSQL role with the rights of the role `holdfast`. A role has only one
/// password, so Holdfast logs in as this role while the password of `holdfast` changes.
const INTERIM_ROLE: &str = "holdfast_interim";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(in crate::cluster::init) enum Stage {
    /// No replacement is under way.
    #[default]
    Done,
    /// The new secrets exist only in this file.
    Planned,
    /// The machines trust both authorities, and Holdfast uses the interim role.
    Trust,
    /// The machines use the new passwords and certificates.
    Switch,
    /// The machines trust only the new authority.
    Distrust,
}

/// The content of [`FILE`].
#[derive(Default, Serialize, Deserialize)]
pub(in crate::cluster::init) struct Replacement {
    pub(in crate::cluster::init) stage: Stage,
    /// Counts the stages that have changed the certificates or their authorities.
    pub(super) generation: u64,
    old_authority: String,
    interim_password: String,
    /// The new files of the folder `database`.
    files: BTreeMap<String, String>,
}

impl Replacement {
    pub(in crate::cluster::init) fn read(out: &Path) -> anyhow::Result<Self> {
        Self::parse(read(&out.join(DATABASE).join(FILE))?.as_deref())
    }

    pub(super) fn parse(text: Option<&str>) -> anyhow::Result<Self> {
        // The parser's message could quote a secret.
        let parsed = text.map_or_else(|| Some(Self::default()), |it| serde_json::from_str(it).ok());
        parsed.with_context(|| {
            format!("{DATABASE}/{FILE} is damaged: move the folder away and run `holdfast cluster recover MACHINE`")
        })
    }

    pub(super) fn save(&self, folder: &Path) -> anyhow::Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        write_if_changed(&folder.join(FILE), &text, PRIVATE)
    }

    /// Returns the SQL that must be run on the database's leader before the next stage. It is safe
    /// to repeat.
    pub(in crate::cluster::init) fn statements(&self) -> anyhow::Result<Option<String>> {
        Ok(match self.stage {
            Stage::Done | Stage::Switch => None,
            // The default privileges are needed because an upgrade during the replacement may
            // create tables as the interim role.
            Stage::Planned => Some(format!(
                "DO $$ BEGIN CREATE ROLE {INTERIM_ROLE} IN ROLE holdfast; EXCEPTION WHEN duplicate_object THEN END $$;\n\
                 ALTER ROLE {INTERIM_ROLE} LOGIN PASSWORD '{}';\n\
                 ALTER DEFAULT PRIVILEGES FOR ROLE {INTERIM_ROLE} GRANT ALL ON TABLES TO holdfast;\n\
                 ALTER DEFAULT PRIVILEGES FOR ROLE {INTERIM_ROLE} GRANT ALL ON SEQUENCES TO holdfast;\n",
                self.interim_password
            )),
            Stage::Trust => {
                let roles = ["holdfast", "postgres", "replicator"]
                    .into_iter()
                    .zip(PASSWORDS);
                let alter = |(role, file)| {
                    Ok(format!(
                        "ALTER ROLE {role} PASSWORD '{}';\n",
                        self.file(file)?
                    ))
                };
                Some(roles.map(alter).collect::<anyhow::Result<_>>()?)
            }
            Stage::Distrust => Some(format!(
                "DO $$ BEGIN REASSIGN OWNED BY {INTERIM_ROLE} TO holdfast; DROP OWNED BY {INTERIM_ROLE}; \
                 DROP ROLE {INTERIM_ROLE}; EXCEPTION WHEN undefined_object THEN END $$;\n"
            )),
        })
    }

    /// Saves the next stage. From [`Stage::Done`], this begins a new replacement.
    pub(in crate::cluster::init) fn advance(
        &mut self,
        out: &Path,
        plan: &Plan,
    ) -> anyhow::Result<()> {
        let (folder, generation) = (out.join(DATABASE), self.generation);
        match self.stage {
            Stage::Done => {
                *self = Self {
                    stage: Stage::Planned,
                    generation,
                    old_authority: read_existing(&folder.join(AUTHORITY))?,
                    interim_password: KeyPair::generate().secret_key,
                    files: new_secrets(plan)?,
                }
            }
            Stage::Planned => (self.stage, self.generation) = (Stage::Trust, generation + 1),
            Stage::Trust => (self.stage, self.generation) = (Stage::Switch, generation + 1),
            Stage::Switch => (self.stage, self.generation) = (Stage::Distrust, generation + 1),
            Stage::Distrust => {
                *self = Self {
                    generation,
                    ..Self::default()
                }
            }
        }
        self.save(&folder)
    }

    /// Rewrites the certificates, passwords and database URL in `out`, the folder of `cluster
    /// init`, so that they match the current stage.
    pub(in crate::cluster::init) fn write_files(&self, out: &Path) -> anyhow::Result<()> {
        let (mut files, role, password) = match self.stage {
            Stage::Done | Stage::Planned => return Ok(()),
            Stage::Trust => (
                BTreeMap::new(),
                INTERIM_ROLE,
                self.interim_password.as_str(),
            ),
            Stage::Switch | Stage::Distrust => {
                (self.files.clone(), "holdfast", self.file(PASSWORDS[0])?)
            }
        };
        if self.stage != Stage::Distrust {
            let both_authorities = format!(
                "{}\n{}",
                self.old_authority.trim_end(),
                self.file(AUTHORITY)?
            );
            files.insert(AUTHORITY.to_owned(), both_authorities);
        }
        for (name, text) in &files {
            write_if_changed(&out.join(DATABASE).join(name), text, PRIVATE)?;
        }
        let file = out.join(ENVIRONMENT);
        let environment = read_existing(&file)?;
        let url = with_login(&variable(&environment, URL), role, password).with_context(|| {
            format!(
                "{URL} in {} must have the form postgres://USER:PASSWORD@HOSTS/DATABASE",
                file.display()
            )
        })?;
        write_if_changed(&file, &with_variable(&environment, URL, &url), PRIVATE)
    }

    /// Adds the certificates of servers that join during a replacement to the new files. Those
    /// servers then keep their certificates, and their authority stays trusted.
    pub(super) fn add_certificates(&mut self, certificates: &BTreeMap<String, String>) {
        for (name, text) in certificates {
            let file = self.files.entry(name.clone()).or_default();
            if name != AUTHORITY {
                file.clear();
            }
            file.push_str(text);
        }
    }

    fn file(&self, name: &str) -> anyhow::Result<&str> {
        let text = self.files.get(name).map(String::as_str);
        text.with_context(|| format!("{DATABASE}/{FILE} lacks {name}"))
    }
}

fn with_login(url: &str, role: &str, password: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let (_, servers) = rest.split_once('@')?;
    Some(format!("{scheme}://{role}:{password}@{servers}"))
}
