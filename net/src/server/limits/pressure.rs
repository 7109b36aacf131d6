//! Memory pressure: while uploads wait for memory, slow uploads are aborted. Downloads never are.

use std::fmt;
use std::sync::Arc;

/// A callback that reports memory pressure. The default never reports any.
#[derive(Clone)]
pub struct Pressure(Arc<dyn Fn() -> bool + Send + Sync>);

impl Pressure {
    /// `is_present` must be cheap, because it is called on each wait for a client.
    pub fn new(is_present: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(is_present))
    }

    pub(crate) fn is_present(&self) -> bool {
        (self.0)()
    }
}

impl Default for Pressure {
    fn default() -> Self {
        Self::new(|| false)
    }
}

impl fmt::Debug for Pressure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pressure").field(&self.is_present()).finish()
    }
}
