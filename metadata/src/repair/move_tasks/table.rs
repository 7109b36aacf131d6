//! The commands on `move_tasks`. See [`crate::repair::move_tasks`].
//!
//! A *task* is a batch of repairs, moves or copies. The process with the worker's lease *posts* it,
//! another process *claims* and runs it, and the poster *collects* the outcome.
//!
//! - `claimed_until_ms` is 0 until a task is claimed, and is never reset.
//! - The column `region` holds the name of a queue. Repairs and moves use the region's name. Copies
//!   between regions use `REGION/copy`, so that older releases, which can't run them, don't claim
//!   them.
//! - Each transaction of the claiming process locks the task's row. The lease holder can therefore
//!   take a task back only between two such transactions.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;

use crate::engine::apply::Apply;
use crate::error::Result;
use crate::repair::move_tasks::{CLAIM_MS, CollectedTasks};
use crate::sql::{Column, ListSql, Tx, list, values};

/// The owner of some tasks: a region's worker, during one generation of its lease.
pub(crate) struct TaskOwner {
    pub(crate) queue: String,
    pub(crate) worker: &'static str,
    pub(crate) lease: String,
    pub(crate) generation: u64,
}

/// Posts tasks and returns their numbers, in order.
pub(crate) struct PostTasks(pub(crate) TaskOwner, pub(crate) Vec<String>);

static POST: ListSql = ListSql::new(
    &[Column::Number("place"), Column::Text("jobs")],
    "INSERT INTO move_tasks (region, worker, lease, generation, jobs) \
     SELECT $2, $3, $4, $5, jobs FROM listed ORDER BY place RETURNING task_number",
);

#[boxed]
impl Apply for PostTasks {
    type Outcome = Vec<u64>;

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Vec<u64>> {
        let (task_owner, tasks) = (&self.0, list(self.1.iter().enumerate())?);
        let sql = POST.text(tx.dialect());
        let rows = tx
            .fetch(
                sql,
                values![
                    &tasks,
                    &task_owner.queue,
                    task_owner.worker,
                    &task_owner.lease,
                    task_owner.generation
                ],
            )
            .await?;
        let numbers = rows.iter().map(|row| row.number(0));
        let mut numbers = numbers.collect::<Result<Vec<u64>, _>>()?;
        numbers.sort_unstable();
        Ok(numbers)
    }
}

/// Removes the poster's tasks that are finished or whose claim has expired, and all tasks of
/// earlier lease generations. Also removes its unclaimed tasks up to the given number or, without a
/// number, the oldest unclaimed task.
pub(crate) struct CollectTasks(pub(crate) TaskOwner, pub(crate) Option<u64>);

macro_rules! collect {
    ($locking:literal) => {
        concat!(
            "DELETE FROM move_tasks WHERE task_number IN (SELECT task_number FROM move_tasks \
             WHERE lease = $1 AND (generation < $2 OR worker = $3 AND (outcome IS NOT NULL \
             OR claimed_until_ms > 0 AND claimed_until_ms NOT BETWEEN $4 AND $5 \
             OR claimed_until_ms = 0 AND task_number <= (SELECT COALESCE($6, MIN(task_number)) FROM move_tasks \
             WHERE lease = $1 AND generation = $2 AND worker = $3 AND claimed_until_ms = 0)))",
            $locking,
            ") RETURNING task_number, outcome"
        )
    };
}

#[boxed]
impl Apply for CollectTasks {
    type Outcome = CollectedTasks;

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<CollectedTasks> {
        let (task_owner, now_ms) = (&self.0, tx.now_ms());
        let sql = tx
            .dialect()
            .pick(collect!(""), collect!(" FOR UPDATE SKIP LOCKED"));
        // A claim that ends after this time must have been made before the clock went back, so it
        // counts as expired.
        let latest_ms = now_ms + 2 * CLAIM_MS;
        let removed = tx
            .fetch(
                sql,
                values![
                    &task_owner.lease,
                    task_owner.generation,
                    task_owner.worker,
                    now_ms,
                    latest_ms,
                    self.1
                ],
            )
            .await?;
        let mut tasks = CollectedTasks::default();
        for row in removed {
            if let Some(outcome) = row.optional_text(1)? {
                tasks.finished.push((row.number(0)?, outcome));
            }
        }
        let sql = "SELECT task_number, claimed_until_ms FROM move_tasks \
                   WHERE lease = $1 AND generation = $2 AND worker = $3";
        let remaining = tx
            .fetch(
                sql,
                values![&task_owner.lease, task_owner.generation, task_owner.worker],
            )
            .await?;
        for row in remaining {
            match row.number(1)? {
                0 => tasks.waiting.push(row.number(0)?),
                _ => tasks.running.push(row.number(0)?),
            }
        }
        Ok(tasks)
    }
}

/// Selects the next task of the queue `$1`, repairs first. Skips the tasks of paused workers and of
/// earlier lease generations.
macro_rules! next_task {
    () => {
        "SELECT task_number FROM move_tasks WHERE region = $1 AND claimed_until_ms = 0 \
         AND generation = (SELECT generation FROM worker_leases WHERE name = move_tasks.lease) \
         AND NOT EXISTS (SELECT 1 FROM worker_orders WHERE name = move_tasks.worker AND paused = 1) \
         ORDER BY worker <> 'repair', task_number LIMIT 1"
    };
}

/// Whether a task could be claimed.
pub(crate) async fn has_claimable(tx: &mut Tx<'_>, queue: &str) -> Result<bool> {
    tx.exists(next_task!(), values![queue]).await
}

macro_rules! claim {
    ($locking:literal) => {
        concat!(
            "UPDATE move_tasks SET claimed_until_ms = $2 WHERE task_number = (",
            next_task!(),
            $locking,
            ") RETURNING task_number, lease, generation, jobs"
        )
    };
}

/// Claims the next task of a queue, and returns its number, lease, generation and jobs.
#[command(keeps_settings)]
pub(super) async fn claim_next_task(
    tx: &mut Tx<'_>,
    queue: &str,
) -> Result<Option<(u64, String, u64, String)>> {
    let sql = tx
        .dialect()
        .pick(claim!(""), claim!(" FOR UPDATE SKIP LOCKED"));
    let until_ms = tx.now_ms() + CLAIM_MS;
    let row = tx.fetch_one(sql, values![queue, until_ms]).await?;
    row.map(|row| Ok((row.number(0)?, row.text(1)?, row.number(2)?, row.text(3)?)))
        .transpose()
}

/// Renews a claim, and records the task's outcome if there is one.
#[command(keeps_settings)]
pub(super) async fn renew_task_claim(
    tx: &mut Tx<'_>,
    task: u64,
    outcome: Option<String>,
) -> Result<()> {
    let sql = "UPDATE move_tasks SET claimed_until_ms = $2, outcome = COALESCE($3, outcome) \
               WHERE task_number = $1";
    let until_ms = tx.now_ms() + CLAIM_MS;
    tx.execute(sql, values![task, until_ms, outcome.as_deref()])
        .await?;
    Ok(())
}

/// Locks a task's row until the transaction ends, and returns whether the task still exists.
pub(crate) async fn hold(tx: &mut Tx<'_>, task: u64) -> Result<bool> {
    let sql = "SELECT task_number FROM move_tasks WHERE task_number = $1 FOR UPDATE";
    tx.exists(sql, values![task]).await
}
