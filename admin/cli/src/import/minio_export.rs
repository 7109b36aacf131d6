//! Reads MinIO's users, groups, policies and keys for `holdfast admin import iam`. The source is
//! the ZIP file of `mc admin cluster iam export`, or a *volume*: the data folders of a stopped
//! MinIO.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use holdfast_minio::{StaticKey, Volume, folders_of};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use zip::ZipArchive;

/// Maximum size of one unpacked file. It fits more than 100,000 service accounts with a policy
/// each.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// The policy that stands for the rights of MinIO's root user.
const ROOT_POLICY: &str = "root-user";

/// The environment variable with the key that decrypts MinIO's users and encrypted objects.
pub(super) const KMS_VARIABLE: &str = "MINIO_KMS_SECRET_KEY";

/// Returns the text of an export's file, such as `users.json`.
type Files<'a> = &'a mut dyn FnMut(&str) -> anyhow::Result<String>;

/// The entries of an export, by name.
pub(super) struct Export {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) users: BTreeMap<String, User>,
    /// The names that own service accounts or have policies, but are not among the export's users
    /// or groups. They are MinIO's root user, or LDAP and OpenID Connect identities.
    pub(super) external: BTreeSet<String>,
}

#[derive(Deserialize)]
pub(super) struct Group {
    status: String,
    pub(super) members: Option<BTreeSet<String>>,
    #[serde(skip)]
    pub(super) policies: BTreeSet<String>,
}

#[derive(Default)]
pub(super) struct User {
    pub(super) is_disabled: bool,
    pub(super) policies: BTreeSet<String>,
    pub(super) groups: BTreeSet<String>,
    /// The user's own key, whose id is the user's name, and the user's service accounts.
    pub(super) keys: BTreeMap<String, Key>,
}

/// An entry of `users.json` or `svcaccts.json`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Key {
    pub(super) secret_key: String,
    status: String,
    /// The user of a service account.
    pub(super) parent: Option<String>,
    pub(super) name: Option<String>,
    pub(super) description: Option<String>,
    /// The expiration time in RFC 3339 format.
    pub(super) expiration: Option<String>,
    session_policy: Option<Value>,
}

#[derive(Deserialize)]
struct Mapping {
    /// Comma-separated policy names.
    policy: String,
}

impl Export {
    pub(super) fn read(path: &Path, root_user: Option<&str>) -> anyhow::Result<Self> {
        let folders = folders_of(&path.to_string_lossy()).ok();
        let mut export = match folders.filter(|it| it.iter().any(|it| it.is_dir())) {
            None => Self::from_zip(path, root_user)?,
            Some(folders) => {
                let key = std::env::var(KMS_VARIABLE).ok().filter(|it| !it.is_empty());
                let key = key.map(|it| StaticKey::parse(&it)).transpose()?;
                Self::of_volume(&Volume::open(&folders, key)?, root_user)?
            }
        };
        if let Some(root) = root_user {
            export.grant_root_rights(root)?;
        }
        Ok(export)
    }

    fn from_zip(path: &Path, root_user: Option<&str>) -> anyhow::Result<Self> {
        let name = path.display();
        let file = File::open(path).with_context(|| format!("can't read {name}"))?;
        (ZipArchive::new(file).map_err(anyhow::Error::from))
            .and_then(|mut zip| Self::parse(&mut |name| unpack(&mut zip, name), root_user))
            .with_context(|| {
                format!("{name} is not a complete ZIP file of `mc admin cluster iam export`")
            })
    }

    pub(super) fn of_volume(volume: &Volume, root_user: Option<&str>) -> anyhow::Result<Self> {
        let files = volume.identities()?;
        Self::parse(&mut |name| Ok(files[name].to_string()), root_user)
            .context("can't read MinIO's users")
    }

    /// Gives the root user all rights if it has service accounts, and otherwise removes it from the
    /// export.
    pub(super) fn grant_root_rights_if_used(&mut self, name: Option<&str>) -> anyhow::Result<()> {
        match name.and_then(|it| Some((it, self.users.get(it)?))) {
            Some((name, user)) if user.keys.is_empty() => drop(self.users.remove(name)),
            Some((name, user)) if !user.keys.contains_key(name) => self.grant_root_rights(name)?,
            _ => {}
        }
        Ok(())
    }

    fn parse(files: Files<'_>, root_user: Option<&str>) -> anyhow::Result<Self> {
        let mut users = BTreeMap::from_iter(root_user.map(|it| (it.to_owned(), User::default())));
        for (name, key) in entries::<Key>(files, "users.json")? {
            let user = users.entry(name.clone()).or_default();
            user.is_disabled = key.is_disabled();
            user.keys.insert(name, key);
        }
        let mut external = BTreeSet::new();
        for (id, key) in entries::<Key>(files, "svcaccts.json")? {
            let parent = key.parent.clone().unwrap_or_default();
            match users.get_mut(&parent) {
                Some(user) => drop(user.keys.insert(id, key)),
                None => drop(external.insert(parent)),
            }
        }
        for (name, mapping) in entries::<Mapping>(files, "user_mappings.json")? {
            match users.get_mut(&name) {
                Some(user) => user.policies = mapping.names(),
                None => drop(external.insert(name)),
            }
        }
        let mut groups = entries::<Group>(files, "groups.json")?;
        for (name, mapping) in entries::<Mapping>(files, "group_mappings.json")? {
            match groups.get_mut(&name) {
                Some(group) => group.policies = mapping.names(),
                None => drop(external.insert(name)),
            }
        }
        for (name, group) in &groups {
            for member in group.members.iter().flatten() {
                if let Some(user) = users.get_mut(member) {
                    user.groups.insert(name.clone());
                    // MinIO denies all requests of a member of a disabled group, even those that
                    // the user's own policies allow.
                    user.is_disabled |= group.is_disabled();
                }
            }
        }
        external.extend(entries::<IgnoredAny>(files, "stsuser_mappings.json")?.into_keys());
        Ok(Self {
            policies: entries(files, "policies.json")?,
            groups,
            users,
            external,
        })
    }

    fn grant_root_rights(&mut self, name: &str) -> anyhow::Result<()> {
        let user = self.users.entry(name.to_owned()).or_default();
        ensure!(
            !user.keys.contains_key(name),
            "--root-user: {name} is an ordinary user. Give MinIO's MINIO_ROOT_USER"
        );
        ensure!(
            !user.keys.is_empty(),
            "--root-user: the export has no service account of {name}. Check the name, or leave the option out"
        );
        ensure!(
            !self.policies.contains_key(ROOT_POLICY),
            "--root-user needs the policy name {ROOT_POLICY}. Rename that policy in MinIO"
        );
        user.policies = [ROOT_POLICY.to_owned()].into();
        let all = json!({"Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"]});
        self.policies
            .insert(ROOT_POLICY.to_owned(), json!({"Statement": [all]}));
        Ok(())
    }
}

impl Group {
    pub(super) fn is_disabled(&self) -> bool {
        self.status == "disabled"
    }
}

impl Key {
    pub(super) fn is_disabled(&self) -> bool {
        !matches!(self.status.as_str(), "enabled" | "on")
    }

    /// Returns the key's own policy, or `None` if the key has all rights of its user. MinIO also
    /// writes that case as a policy without a version and statements.
    pub(super) fn policy(&self) -> Option<&Value> {
        let is_blank = |it: &Value| it["Version"] == "" && it["Statement"].is_null();
        self.session_policy.as_ref().filter(|it| !is_blank(it))
    }
}

impl Mapping {
    fn names(&self) -> BTreeSet<String> {
        let names = self.policy.split(',').filter(|it| !it.trim().is_empty());
        names.map(str::to_owned).collect()
    }
}

fn unpack(zip: &mut ZipArchive<File>, name: &str) -> anyhow::Result<String> {
    let (path, mut bytes) = (format!("iam-assets/{name}"), Vec::new());
    let file = zip.by_name(&path).with_context(|| path.clone())?;
    file.take(MAX_FILE_BYTES + 1)
        .read_to_end(&mut bytes)
        .with_context(|| path.clone())?;
    ensure!(
        bytes.len() as u64 <= MAX_FILE_BYTES,
        "{path} is larger than 256 MiB"
    );
    holdfast_runtime::decode_text(&bytes).with_context(|| format!("can't read {path}"))
}

/// Parses one file of the export. Every file is required, because a user could lose a Deny if the
/// groups or a mapping were missing.
fn entries<T: DeserializeOwned>(
    files: Files<'_>,
    name: &str,
) -> anyhow::Result<BTreeMap<String, T>> {
    // The parser's own message is dropped, because it can quote a secret.
    let parsed: Option<_> = serde_json::from_str(&files(name)?).map_err(|it| {
        anyhow!(
            "iam-assets/{name} has unexpected JSON at line {}, column {}",
            it.line(),
            it.column()
        )
    })?;
    Ok(parsed.unwrap_or_default())
}
