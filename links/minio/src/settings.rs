//! Reads the settings of a stopped MinIO server, which `mc admin config set` stores in its drive
//! folders.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{Error, ONLINE_IMPORT, Result, SYSTEM_FOLDER, Volume};

impl Volume {
    /// A JSON file below `config/`. With a KMS key MinIO encrypts these.
    pub(crate) fn config_file(&self, path: &str) -> Result<Option<Value>> {
        let Some(file) = self.system_file(path)? else {
            return Ok(None);
        };
        let decrypted = || self.kms_key.as_ref()?.open_config(path, &file);
        let parsed = serde_json::from_slice(&file).ok();
        let parsed = parsed.or_else(|| serde_json::from_slice(&decrypted()?).ok());
        parsed.map(Some).ok_or_else(|| {
            Error::Volume(format!(
                "MinIO's {SYSTEM_FOLDER}/{path} is encrypted, and MINIO_KMS_SECRET_KEY does not open it: set the value that MinIO had. \
                 If MinIO used another KMS, start Holdfast on an empty folder, and {ONLINE_IMPORT}"
            ))
        })
    }

    /// Returns each setting that has a value, by the name of the equivalent environment variable,
    /// such as `MINIO_API_CORS_ALLOW_ORIGIN`.
    pub fn settings(&self) -> Result<BTreeMap<String, String>> {
        let config = self.config_file("config/config.json")?.unwrap_or_default();
        let mut variables = BTreeMap::new();
        for (subsystem, targets) in config.as_object().into_iter().flatten() {
            for (target, pairs) in targets.as_object().into_iter().flatten() {
                let suffix = if target == "_" {
                    String::new()
                } else {
                    format!("_{target}")
                };
                let pairs = pairs.as_array().into_iter().flatten();
                let pairs =
                    pairs.filter_map(|it| Some((it["key"].as_str()?, it["value"].as_str()?)));
                let pairs: Vec<_> = pairs.filter(|it| !it.1.is_empty()).collect();
                if !pairs.contains(&("enable", "off")) {
                    let name =
                        |key: &str| format!("MINIO_{subsystem}_{key}{suffix}").to_ascii_uppercase();
                    variables.extend(
                        pairs
                            .iter()
                            .map(|(key, value)| (name(key), (*value).to_owned())),
                    );
                }
            }
        }
        Ok(variables)
    }
}
