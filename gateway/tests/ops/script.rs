//! Intercepts the metadata's SQL statements. It can pause a statement until the test releases it,
//! count rows, and drop a COMMIT or its reply.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use holdfast_macros::boxed;
use holdfast_metadata::StatementHook;
use tokio::sync::Notify;

/// Controls the interception. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct Script(Arc<Inner>);

#[derive(Default)]
struct Inner {
    held: Mutex<Option<Hold>>,
    commit: Mutex<Option<Loss>>,
    rows: AtomicU64,
}

/// The message of the next COMMIT that is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The COMMIT never reaches the database.
    Request,
    /// The COMMIT succeeds, but its reply is lost.
    Reply,
}

#[derive(Clone)]
struct Hold {
    text: &'static str,
    reached: Arc<Notify>,
    go: Arc<Notify>,
}

/// A paused statement.
pub(crate) struct Held(Hold);

impl Held {
    /// Waits until the statement has run and its result is being held back.
    pub(crate) async fn reached(&self) {
        self.0.reached.notified().await;
    }

    /// Releases the statement's result.
    pub(crate) fn let_go(&self) {
        self.0.go.notify_one();
    }
}

impl Script {
    /// Holds back the result of the next statement that contains `text`.
    pub(crate) fn hold(&self, text: &'static str) -> Held {
        let (reached, go) = (Arc::default(), Arc::default());
        let hold = Hold { text, reached, go };
        *self.0.held.lock().unwrap() = Some(hold.clone());
        Held(hold)
    }

    /// Drops the next COMMIT or its reply.
    pub(crate) fn lose_commit(&self, loss: Loss) {
        *self.0.commit.lock().unwrap() = Some(loss);
    }

    /// Returns the number of rows read or changed since the previous call.
    pub(crate) fn take_rows(&self) -> u64 {
        self.0.rows.swap(0, Ordering::SeqCst)
    }

    fn lose(&self, sql: &str, loss: Loss) -> Result<(), sqlx::Error> {
        let mut commit = self.0.commit.lock().unwrap();
        if sql == "COMMIT" && *commit == Some(loss) {
            *commit = None;
            return Err(sqlx::Error::Io(std::io::Error::other("lost on the way")));
        }
        Ok(())
    }

    fn is_held(&self, sql: &str) -> Option<Hold> {
        let mut held = self.0.held.lock().unwrap();
        held.take_if(|hold| sql.contains(hold.text))
    }
}

#[boxed]
impl StatementHook for Script {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        self.lose(sql, Loss::Request)
    }

    async fn after(&self, sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        self.0.rows.fetch_add(rows, Ordering::SeqCst);
        self.lose(sql, Loss::Reply)?;
        if let Some(hold) = self.is_held(sql) {
            hold.reached.notify_one();
            hold.go.notified().await;
        }
        Ok(())
    }
}
