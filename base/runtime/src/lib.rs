//! Small shared building blocks: backoff, durable file operations, text files, task sets and token
//! buckets. Callers choose the constants, and this crate depends on no other crate of the
//! workspace.

mod backoff;
pub mod durable;
mod task_set;
mod text;
mod time_left;
mod token_bucket;

pub use self::backoff::{Backoff, Cooldowns};
pub use self::task_set::TaskSet;
pub use self::text::{decode_pem, decode_text, read_pem, read_text};
pub use self::time_left::time_left;
pub use self::token_bucket::TokenBucket;
