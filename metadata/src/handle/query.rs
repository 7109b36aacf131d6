//! Runs a query: borrows a connection, applies the time limit, and retries after a failover.
//!
//! The runner is not generic, so it is compiled once for all queries.

use futures::future::BoxFuture;
use holdfast_macros::boxed;

use super::Metadata;
use crate::engine::postgres::RetryBudget;
use crate::engine::{Extent, Reader};
use crate::error::Result;

/// What the statements of a query see.
#[derive(Clone, Copy)]
pub(crate) enum Isolation {
    /// Each statement sees its own snapshot.
    Statement,
    /// All statements see the same snapshot.
    Snapshot,
}

/// One attempt at a query, which stores its own result.
type Attempt<'a> = dyn Fn(Reader) -> BoxFuture<'a, Result<()>> + Sync + 'a;

impl Metadata {
    /// Calls `attempt` until it succeeds. A failure is retried only while another PostgreSQL server
    /// may have become the leader.
    #[boxed]
    pub(crate) async fn retry_query(
        &self,
        isolation: Isolation,
        extent: Extent,
        attempt: &Attempt<'_>,
    ) -> Result<()> {
        let source = self.query_source();
        let mut tries = RetryBudget::default();
        loop {
            let reader = source.reader(isolation, extent).await?;
            let bounds = reader.bounds();
            let result = bounds.keep(attempt(reader).as_mut()).await;
            match result {
                Err(error) if source.should_retry(&error, &mut tries).await => {}
                result => return result,
            }
        }
    }
}

/// Runs an `async fn(&mut Tx, ..)` as a query of one statement (`reader`), or of several that see
/// the same snapshot (`snapshot`). The argument in `reader(Lookup)` is the [`Extent`].
macro_rules! run_query {
    ($self:ident . reader $(($extent:ident))?, $($query:tt)+) => {
        crate::handle::run_query!(@ $self, Statement, ($($extent)?), $($query)+)
    };
    ($self:ident . snapshot $(($extent:ident))?, $($query:tt)+) => {
        crate::handle::run_query!(@ $self, Snapshot, ($($extent)?), $($query)+)
    };
    (@ $self:ident, $isolation:ident, (), $($query:tt)+) => {
        crate::handle::run_query!(@ $self, $isolation, (Any), $($query)+)
    };
    (@ $self:ident, $isolation:ident, ($extent:ident), $($query:ident)::+ ( $($argument:expr),* )) => {{
        let mut rows = parking_lot::Mutex::new(None);
        let result = $self.retry_query(
            crate::handle::query::Isolation::$isolation,
            crate::engine::Extent::$extent,
            &|reader| Box::pin(async {
                let mut reader = reader;
                let assumption = $self.assumption.as_ref();
                let result = $($query)::+(&mut reader.tx_assuming(assumption), $($argument),*).await;
                reader.finish(result.as_ref().err());
                *rows.lock() = Some(result?);
                Ok(())
            }),
        ).await;
        result.map(|()| rows.get_mut().take().expect("a successful attempt stores its result"))
    }};
}

pub(crate) use run_query;
