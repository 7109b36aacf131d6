//! What a command on a key begins with: it locks the bucket and the key, and reads what is there.
//!
//! PostgreSQL gets all of it as one message, in which each statement sees what the locks before it were
//! waited for.

use crate::commands::buckets;
use crate::commands::locks::{Lock, transaction_id};
use crate::commands::write::{Existing, Head, Writing, existing_columns, locked_head, read_head};
use crate::error::MetadataError;
use crate::model::{Bucket, VersionId};
use crate::sql::{Row, Statement, Tx, values};

/// Which keys are locked; the others have no head and get none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    /// All.
    All,
    /// Those that were ever written.
    Known,
    /// Those that were ever written, and all of a bucket that has or had versions.
    KnownOrVersioned,
}

/// See the module.
pub(crate) struct Open<'o> {
    bucket: &'o str,
    key: &'o [u8],
    keys: Keys,
    version: Option<&'o VersionId>,
    locks: Vec<Statement<'o>>,
    reads_before: Vec<Statement<'o>>,
    reads: Vec<Statement<'o>>,
}

/// What is there.
pub(crate) struct Opened {
    pub(crate) bucket: Bucket,
    /// What the key's lock gives, if it was taken.
    pub(crate) head: Option<Head>,
    /// The version that was asked for.
    pub(crate) existing: Option<Existing>,
    /// The rows of [`Open::reading_before`] and [`Open::reading`], in this order.
    pub(crate) reads: std::vec::IntoIter<Vec<Row>>,
}

impl Opened {
    /// The key, to be written to.
    pub(crate) fn writing<'w>(&'w self, key: &'w [u8]) -> Result<Writing<'w>, MetadataError> {
        let headless = || MetadataError::Corrupt("a key without a head".to_owned());
        Ok(Writing {
            bucket: &self.bucket,
            key,
            head: self.head.ok_or_else(headless)?,
        })
    }

    /// The only row of the next read.
    pub(crate) fn next_row(&mut self) -> Option<Row> {
        self.reads.next()?.pop()
    }
}

impl<'o> Open<'o> {
    /// Of a key with its current version.
    pub(crate) const fn new(bucket: &'o str, key: &'o [u8], keys: Keys) -> Self {
        Self {
            bucket,
            key,
            keys,
            version: None,
            locks: Vec::new(),
            reads_before: Vec::new(),
            reads: Vec::new(),
        }
    }

    /// The same with another version.
    pub(crate) const fn of_version(mut self, version: Option<&'o VersionId>) -> Self {
        self.version = version;
        self
    }

    /// Takes another lock after the bucket's.
    pub(crate) fn locking(mut self, lock: Option<Statement<'o>>) -> Self {
        self.locks.extend(lock);
        self
    }

    /// Reads something else before the key is locked.
    pub(crate) fn reading_before(mut self, read: Statement<'o>) -> Self {
        self.reads_before.push(read);
        self
    }

    /// Reads something else.
    pub(crate) fn reading(mut self, read: Statement<'o>) -> Self {
        self.reads.push(read);
        self
    }

    /// The same where there is something else to read.
    pub(crate) fn reading_also(mut self, read: Option<Statement<'o>>) -> Self {
        self.reads.extend(read);
        self
    }

    /// Does it.
    pub(crate) async fn run(self, tx: &mut Tx<'_>) -> Result<Opened, MetadataError> {
        let head = self.head(tx);
        let existing = self.existing();
        let mut statements = vec![Lock::bucket(self.bucket).share()];
        statements.extend(self.locks);
        let locks = statements.len();
        statements.push(buckets::by_name(self.bucket));
        statements.extend(self.reads_before);
        let before = statements.len();
        statements.extend([head, existing]);
        statements.extend(self.reads);
        let mut answers = tx.fetch_in_turn(&statements).await?;
        let mut first = |at: usize| answers.get_mut(at).and_then(Vec::pop);
        let bucket = first(locks).ok_or(MetadataError::NoSuchBucket)?;
        let (head, existing) = (first(before), first(before + 1));
        answers.drain(before..before + 2);
        answers.drain(..=locks);
        // A key that was not known may have been written since: that write came later.
        let existing = existing.filter(|_| head.is_some());
        Ok(Opened {
            bucket: buckets::read(&bucket)?,
            head: head.as_ref().map(read_head).transpose()?,
            existing: existing.as_ref().map(Existing::read).transpose()?,
            reads: answers.into_iter(),
        })
    }

    /// Takes the key's lock.
    pub(crate) fn head(&self, tx: &Tx<'_>) -> Statement<'o> {
        macro_rules! of_bucket {
            ($transaction:expr, $which:literal) => {
                locked_head!(concat!(
                    "SELECT bucket_id, $2, 1, $3, ",
                    $transaction,
                    " FROM buckets WHERE name = $1",
                    $which
                ))
            };
        }
        macro_rules! both {
            ($which:literal) => {
                (
                    of_bucket!("0", $which),
                    of_bucket!(transaction_id!(), $which),
                )
            };
        }
        let (sqlite, postgres) = match self.keys {
            Keys::All => both!(""),
            Keys::Known => both!(
                " AND EXISTS (SELECT 1 FROM heads AS known \
                 WHERE known.bucket_id = buckets.bucket_id AND known.key = $2)"
            ),
            Keys::KnownOrVersioned => both!(
                " AND (versioning <> 'unversioned' OR EXISTS (SELECT 1 FROM heads AS known \
                 WHERE known.bucket_id = buckets.bucket_id AND known.key = $2))"
            ),
        };
        Statement::new(
            tx.dialect().pick(sqlite, postgres),
            values![self.bucket, self.key, tx.now_ms()],
        )
    }

    /// Reads the version that was asked for.
    pub(crate) fn existing(&self) -> Statement<'o> {
        match self.version {
            None => Statement::new(
                concat!(
                    "SELECT ",
                    existing_columns!(),
                    " FROM versions WHERE bucket_id = (SELECT bucket_id FROM buckets \
                     WHERE name = $1) AND key = $2 ORDER BY sequence DESC LIMIT 1"
                ),
                values![self.bucket, self.key],
            ),
            Some(version) => Statement::new(
                concat!(
                    "SELECT ",
                    existing_columns!(),
                    " FROM versions WHERE bucket_id = (SELECT bucket_id FROM buckets \
                     WHERE name = $1) AND key = $2 AND version_id = $3"
                ),
                values![self.bucket, self.key, &version.0],
            ),
        }
    }
}
