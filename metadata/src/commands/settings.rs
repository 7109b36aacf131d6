//! What is fixed at first start, and policies.

use async_trait::async_trait;

use crate::commands::Apply;
use crate::error::{MetadataError, Result};
use crate::model::Policy;
use crate::queries::access;
use crate::sql::{Tx, values};

/// Sets a setting if it has no value yet.
pub(crate) struct FixSetting {
    pub(crate) name: String,
    pub(crate) value: String,
}

#[async_trait]
impl Apply for FixSetting {
    type Outcome = String;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<String> {
        tx.execute(
            "INSERT INTO settings (name, value) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
            values![&self.name, &self.value],
        )
        .await?;
        let value = access::setting(tx, &self.name).await?;
        value.ok_or(MetadataError::NotFound("setting"))
    }
}

/// Sets a setting, whatever it was.
pub(crate) struct PutSetting {
    pub(crate) name: String,
    pub(crate) value: String,
}

#[async_trait]
impl Apply for PutSetting {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        tx.execute(
            "INSERT INTO settings (name, value) VALUES ($1, $2) \
             ON CONFLICT (name) DO UPDATE SET value = excluded.value",
            values![&self.name, &self.value],
        )
        .await?;
        Ok(())
    }
}

/// Sets a setting that has no value, or still has the expected one.
pub(crate) struct SwapSetting {
    pub(crate) name: String,
    pub(crate) expected: String,
    pub(crate) value: String,
}

#[async_trait]
impl Apply for SwapSetting {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let sql = "INSERT INTO settings (name, value) VALUES ($1, $2) \
                   ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE settings.value = $3";
        let changed = tx
            .execute(sql, values![&self.name, &self.value, &self.expected])
            .await?;
        Ok(changed > 0)
    }
}

/// Makes a policy, or changes it.
pub(crate) struct PutPolicy(pub(crate) Policy);

#[async_trait]
impl Apply for PutPolicy {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let detail = super::json(&self.0)?;
        tx.execute(
            "INSERT INTO policies (name, detail) VALUES ($1, $2) \
             ON CONFLICT (name) DO UPDATE SET detail = excluded.detail",
            values![&self.0.name, &detail],
        )
        .await?;
        Ok(())
    }
}
