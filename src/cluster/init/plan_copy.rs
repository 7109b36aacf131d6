//! The copy of the *folder* that each machine keeps, and the history that orders these copies. The
//! folder is the output of `cluster init`: the cluster's plan, its keys and each machine's files.
//! `cluster recover` rebuilds a lost folder from the copies.
//!
//! A machine's copy has the plan, and only those secrets that grant no rights beyond what the
//! machine already has. No copy has a root authority's key.
//!
//! The *history* lists a digest of each state of the folder, oldest first. A folder may change a
//! machine only if the folder's history extends the history in the machine's copy. An old backup or
//! a second operator's folder therefore can't undo a change.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::edge;
use super::machine::Machine;
use super::plan::{self, Plan};
use super::secrets::{DATABASE, ENVIRONMENT, Secrets, read_existing};
use crate::admin::certs::folder::{PRIVATE, read, write_if_changed};

/// Where a machine keeps its copy, below `/`.
pub(super) const PLAN_COPY_PATH: &str = "etc/holdfast/plan-copy";

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PlanCopy {
    /// The length of the history, on the first line for `install.sh`.
    revision: usize,
    pub(super) history: Vec<String>,
    /// The file contents, keyed by their path in the folder.
    pub(super) files: BTreeMap<String, String>,
}

impl PlanCopy {
    /// Copies the folder `out`, and adds its state to its history.
    pub(super) fn record(out: &Path, plan: &Plan, secrets: &Secrets) -> anyhow::Result<Self> {
        let mut files = BTreeMap::from([
            (plan::FILE.to_owned(), read_existing(&out.join(plan::FILE))?),
            (ENVIRONMENT.to_owned(), secrets.environment.clone()),
        ]);
        files.extend(edge::shared_files(plan).map(|(name, text)| (name.into(), text.into())));
        for (name, text) in secrets.database.iter().flat_map(|it| it.files()) {
            files.insert(format!("{DATABASE}/{name}"), text.clone());
        }
        let state = Sha256::digest(serde_json::to_vec(&(&files, secrets.certs.trust_files()?))?);
        let (state, mut history) = (hex::encode(&state[..8]), read_history(out)?);
        if history.last() != Some(&state) {
            history.push(state);
            write_history(out, &history)?;
        }
        Ok(Self {
            revision: history.len(),
            history,
            files,
        })
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        // The parser's message would quote a line, which may be a secret.
        let copy = toml::from_str(text).ok();
        copy.with_context(|| format!("/{PLAN_COPY_PATH} is damaged"))
    }

    pub(super) fn plan(&self) -> anyhow::Result<Plan> {
        let text = self.files.get(plan::FILE);
        Plan::parse(text.with_context(|| format!("/{PLAN_COPY_PATH} has no plan"))?)
    }

    /// Returns the copy for one machine. Only a database server gets the database's secrets. It may
    /// have the other servers' keys too, because its own certificate already gives full access to
    /// the database. A witness, which runs only the database, gets none of Holdfast's keys.
    pub(super) fn text_for(&self, machine: &Machine) -> anyhow::Result<String> {
        let mut copy = self.clone();
        copy.files.retain(|path, _| match path.split_once('/') {
            Some(_) => machine.database,
            None => path == plan::FILE || !machine.is_witness(),
        });
        Ok(toml::to_string(&copy)?)
    }
}

/// Whether a path from a machine's copy is one that [`PlanCopy::record`] writes.
pub(super) fn is_copied(path: &str) -> bool {
    match path.split_once('/') {
        Some((folder, name)) => folder == DATABASE && !name.contains('/') && !name.starts_with('.'),
        None => [plan::FILE, ENVIRONMENT].contains(&path) || edge::SHARED_FILES.contains(&path),
    }
}

pub(super) fn read_history(out: &Path) -> anyhow::Result<Vec<String>> {
    let text = read(&out.join(HISTORY))?.unwrap_or_default();
    let states = text.split_whitespace();
    Ok(states.map(str::to_owned).collect())
}

pub(super) fn write_history(out: &Path, history: &[String]) -> anyhow::Result<()> {
    write_if_changed(&out.join(HISTORY), &(history.join("\n") + "\n"), PRIVATE)
}

const HISTORY: &str = "history";
