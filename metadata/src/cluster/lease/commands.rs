//! Acquires, renews and releases leases, and checks the lease under which a worker's command runs.
//!
//! A *lease* is a time-limited right of one process to run a background task. Its *generation*
//! rises with each new holder. A *term* is the time for which a lease lasts without renewal.

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use uuid::Uuid;

use crate::cluster::lease::queries::{LeaseRow, read_lease};
use crate::cluster::lease::{Fence, LeaseResponse, TakeLease};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::objects::locks::{self, Lock};
use crate::repair::move_tasks;
use crate::sql::{Reads, Statement, Tx, values};

/// The query for the lease with a given name, with the columns that [`read_lease`] expects.
macro_rules! lease_row {
    () => {
        "SELECT generation, holder, holder_name, since_ms, until_ms FROM worker_leases \
         WHERE name = $1"
    };
}

#[boxed]
impl Apply for TakeLease {
    type Outcome = LeaseResponse;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<LeaseResponse> {
        // Read without a lock, so that a process waiting for the lease does not block the holder's
        // commands.
        if let Some(current) = read_row(tx, &self.name).await? {
            let now_ms = tx.database_now_ms().await?;
            if self.kept == Some(current.generation) && self.keep(tx, now_ms).await? {
                return Ok(LeaseResponse::Ours {
                    generation: current.generation,
                    since_ms: current.since_ms,
                });
            }
            if !self.may_take(&current, now_ms) {
                return Ok(current.refusal(now_ms));
            }
        }
        tx.execute(
            "INSERT INTO worker_leases \
             (name, generation, holder, holder_name, since_ms, until_ms) \
             VALUES ($1, 0, $2, $3, 0, 0) ON CONFLICT DO NOTHING",
            values![&self.name, &self.holder, &self.holder_name],
        )
        .await?;
        // The commands that renew, end or raise a lease don't take its advisory lock, and only lock
        // its row. So take both locks, so that none of them runs between this read and the update.
        let locked = Statement::new(concat!(lease_row!(), " FOR UPDATE"), values![&self.name]);
        let row = locks::lock_and_fetch(tx, Lock::lease(&self.name).exclusive(), locked).await?;
        let locked = read_lease(&row.ok_or(MetadataError::NotFound("lease"))?, 0)?;
        // Read the time after locking, because the lock may have taken a while.
        let now_ms = tx.database_now_ms().await?;
        if !self.may_take(&locked, now_ms) {
            return Ok(locked.refusal(now_ms));
        }
        let generation = locked.generation + 1;
        tx.execute(
            "UPDATE worker_leases SET generation = $2, holder = $3, holder_name = $4, \
             since_ms = $5, until_ms = $6 WHERE name = $1",
            values![
                &self.name,
                generation,
                &self.holder,
                &self.holder_name,
                now_ms,
                now_ms.saturating_add(self.term_ms)
            ],
        )
        .await?;
        Ok(LeaseResponse::Ours {
            generation,
            since_ms: now_ms,
        })
    }
}

impl TakeLease {
    /// Returns whether the lease has expired or already belongs to this process.
    ///
    /// A lease is never granted for longer than one term. If it ends much later than that, it was
    /// renewed before the database's clock went back. Its holder may be dead, so it counts as
    /// expired. The bound is two terms and not one, because the clock may be slightly behind after
    /// a database failover.
    fn may_take(&self, lease: &LeaseRow, now_ms: u64) -> bool {
        let longest_ms = now_ms.saturating_add(self.term_ms.saturating_mul(2));
        !(now_ms + 1..=longest_ms).contains(&lease.until_ms) || lease.holder == self.holder
    }

    /// Extends the lease if this process still holds the generation `self.kept`. Returns whether it
    /// does.
    async fn keep(&self, tx: &mut Tx<'_>, now_ms: u64) -> Result<bool> {
        let renewed = tx
            .execute(
                "UPDATE worker_leases SET until_ms = $4 \
                 WHERE name = $1 AND holder = $2 AND generation = $3 AND until_ms > 0",
                values![
                    &self.name,
                    &self.holder,
                    self.kept.unwrap_or_default(),
                    now_ms.saturating_add(self.term_ms)
                ],
            )
            .await?;
        Ok(renewed > 0)
    }
}

async fn read_row(tx: &mut Tx<'_>, name: &str) -> Result<Option<LeaseRow>> {
    let row = tx.fetch_one(lease_row!(), values![name]).await?;
    row.map(|row| read_lease(&row, 0)).transpose()
}

/// Renews all leases of a process, including expired leases that no other process has taken.
pub(crate) struct RenewLeases {
    pub(crate) holder: Uuid,
    pub(crate) term_ms: u64,
}

#[boxed]
impl Apply for RenewLeases {
    /// The names and generations of the renewed leases.
    type Outcome = Vec<(String, u64)>;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Self::Outcome> {
        // As a batch, the read shares its round trip with BEGIN.
        let (_, now_ms) = tx.fetch_batch_and_time(Reads::new()).await?;
        let until_ms = now_ms.saturating_add(self.term_ms);
        let rows = tx
            .fetch(
                "UPDATE worker_leases SET until_ms = $2 WHERE holder = $1 AND until_ms > 0 \
                 RETURNING name, generation",
                values![&self.holder, until_ms],
            )
            .await?;
        rows.iter()
            .map(|row| Ok((row.text(0)?, row.number(1)?)))
            .collect()
    }
}

/// Ends the leases of one process, or of all processes.
pub(crate) struct EndLeases {
    pub(crate) holder: Option<Uuid>,
}

#[boxed]
impl Apply for EndLeases {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        match &self.holder {
            Some(holder) => {
                tx.execute(
                    "UPDATE worker_leases SET until_ms = 0 WHERE holder = $1 AND until_ms > 0",
                    values![holder],
                )
                .await?
            }
            None => {
                tx.execute(
                    "UPDATE worker_leases SET until_ms = 0 WHERE until_ms > 0",
                    values![],
                )
                .await?
            }
        };
        Ok(())
    }
}

/// Ensures that the next holder of a lease gets a generation above `seen`, because a restored
/// database may have lost later generations. A holder with a lower generation loses the lease.
#[command]
pub async fn bump_lease_generation(tx: &mut Tx<'_>, name: &str, seen: u64) -> Result<()> {
    tx.execute(
        "INSERT INTO worker_leases \
         (name, generation, holder, holder_name, since_ms, until_ms) \
         VALUES ($1, $2, $3, '', 0, 0) \
         ON CONFLICT (name) DO UPDATE SET generation = excluded.generation, until_ms = 0 \
         WHERE worker_leases.generation < excluded.generation",
        values![name, seen, &Uuid::nil()],
    )
    .await?;
    Ok(())
}

/// The lease generation under which a command is sent. The command runs only while that generation
/// is current. `task` identifies a batch of work that the lease's holder has handed to this
/// process.
pub(crate) struct LeaseTerm {
    name: String,
    generation: u64,
    task: Option<u64>,
}

impl LeaseTerm {
    /// Returns the lease generation that `fence` currently holds, or fails with `LeaseLost`.
    pub(crate) fn of(fence: &Fence) -> Result<Self> {
        let name = fence.name().to_owned();
        match fence.generation() {
            Some(generation) => Ok(Self {
                name,
                generation,
                task: fence.task(),
            }),
            None => Err(MetadataError::LeaseLost(name)),
        }
    }

    /// Prevents a takeover of the lease until the transaction ends. Fails if the lease was already
    /// taken over.
    pub(crate) fn hold<'t>(&'t self, tx: &'t mut Tx<'_>) -> BoxFuture<'t, Result<()>> {
        Box::pin(async move {
            let generation = Statement::new(
                "SELECT generation FROM worker_leases WHERE name = $1",
                values![&self.name],
            );
            let lock = Lock::lease(&self.name).share();
            let row = locks::lock_and_fetch(tx, lock, generation).await?;
            let current_generation = row.map(|row| row.number(0)).transpose()?;
            let is_held = match self.task {
                _ if current_generation != Some(self.generation) => false,
                Some(task) => move_tasks::table::hold(tx, task).await?,
                None => true,
            };
            if !is_held {
                return Err(MetadataError::LeaseLost(self.name.clone()));
            }
            Ok(())
        })
    }
}
