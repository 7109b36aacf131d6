//! Keys in a local file, one `NAME:BASE64` per line.
//!
//! Lines with the same name are versions of one key. The last version wraps new object keys, and
//! every version can unwrap. The file is read for each call, so it can change while the server
//! runs.

use std::path::PathBuf;

use holdfast_macros::boxed;
use holdfast_runtime::decode_text;
use holdfast_sealing::{CustomerKey, Keyring, MasterKey, SecretError};
use zeroize::Zeroizing;

use super::{KeyService, KmsError, KmsKeyName, ObjectKey};

/// A key service that reads a local file.
pub struct KeyFile {
    path: PathBuf,
    /// The keys as text, if they were given directly instead of in a file.
    inline_keys: Option<Zeroizing<String>>,
}

impl KeyFile {
    /// Opens the key file and validates it once.
    ///
    /// # Errors
    /// If the file can't be read, or a line is not a key.
    pub fn open(path: PathBuf) -> Result<Self, KmsError> {
        let file = Self {
            path,
            inline_keys: None,
        };
        file.parse(std::fs::read(&file.path))?;
        Ok(file)
    }

    /// Parses the keys in `value`, which comes from the environment variable `name`.
    ///
    /// # Errors
    /// If a line is not a key.
    pub fn of_variable(name: &str, value: String) -> Result<Self, KmsError> {
        let file = Self {
            path: name.into(),
            inline_keys: Some(value.clone().into()),
        };
        file.parse(Ok(value.into_bytes()))?;
        Ok(file)
    }

    fn parse(
        &self,
        content: std::io::Result<Vec<u8>>,
    ) -> Result<Vec<(KmsKeyName, MasterKey)>, KmsError> {
        let fault =
            |cause: String| KmsError::Unavailable(format!("{}: {cause}", self.path.display()));
        let text = content.and_then(|bytes| decode_text(&Zeroizing::new(bytes)));
        let text = Zeroizing::new(text.map_err(|error| fault(error.to_string()))?);
        let lines = (1..).zip(text.lines().map(str::trim));
        let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        keys.map(|(number, line)| {
            let (name, key) = line.split_once(':').unwrap_or_default();
            let parsed = KmsKeyName::parse(name.trim()).zip(MasterKey::parse(key.trim(), 0).ok());
            parsed.ok_or_else(|| {
                fault(format!(
                    "line {number} is not NAME:KEY, where KEY is 32 bytes in Base64 (`openssl rand -base64 32`) and {}",
                    KmsKeyName::RULE
                ))
            })
        })
        .collect()
    }

    /// Returns the versions of a key, oldest first.
    async fn versions(&self, name: &KmsKeyName) -> Result<Vec<MasterKey>, KmsError> {
        let keys = match &self.inline_keys {
            Some(text) => self.parse(Ok(text.to_string().into_bytes()))?,
            None => self.parse(tokio::fs::read(&self.path).await)?,
        };
        Ok(keys
            .into_iter()
            .filter(|it| it.0 == *name)
            .map(|it| it.1)
            .collect())
    }
}

#[boxed]
impl KeyService for KeyFile {
    async fn generate(&self, name: &KmsKeyName) -> Result<ObjectKey, KmsError> {
        let newest = self.versions(name).await?.pop();
        let newest = newest.ok_or_else(|| KmsError::NoSuchKey(name.to_string()))?;
        let plain = CustomerKey::random();
        let wrapped =
            newest.seal_secret(name.as_str(), &Zeroizing::new(hex::encode(plain.bytes())));
        Ok(ObjectKey { plain, wrapped })
    }

    async fn unwrap(&self, name: &KmsKeyName, wrapped: &str) -> Result<CustomerKey, KmsError> {
        let file = self.path.display();
        let damaged = || {
            KmsError::Rejected(format!(
                "the object's key is damaged, or was not wrapped by {file}"
            ))
        };
        let opened =
            Keyring::shared(self.versions(name).await?).open_secret(name.as_str(), wrapped);
        let text = Zeroizing::new(opened.map_err(|error| match error {
            SecretError::MissingMasterKey(id) if !id.starts_with("vault") => KmsError::Rejected(
                format!("{file} lacks the line of key {name} that the object needs (id {id})"),
            ),
            _ => damaged(),
        })?);
        let bytes = Zeroizing::new(hex::decode(&*text).unwrap_or_default());
        CustomerKey::new(&bytes).ok_or_else(damaged)
    }
}
