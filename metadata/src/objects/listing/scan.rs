//! Reads a listing page with an index range scan that skips over common prefixes.
//!
//! The scan fetches as many rows as the page may still need. When a key rolls up into a common
//! prefix, the scan continues after the last key with that prefix. A prefix therefore costs one
//! row, however many keys it contains. With a delimiter, the first fetch is one row. The batch size
//! then doubles while the rows are listed on their own and not rolled up. This keeps the wasted
//! rows within a small multiple of the page size.

use std::future::Future;

use crate::error::Result;
use crate::sql::Tx;

/// Maximum number of entries in a page, as in S3.
pub(crate) const MAX_PAGE: usize = 1000;

/// Batch size when the next keys may roll up into a common prefix.
const FIRST_BATCH: usize = 1;

/// The position at which a scan continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Position<T> {
    /// At this key.
    From(Vec<u8>),
    /// Within this key, after the row that the second field identifies (a `Source::Mark`).
    Within(Vec<u8>, T),
}

impl<T> Position<T> {
    /// Returns the position of the first key after `key`.
    pub(crate) fn after_key(mut key: Vec<u8>) -> Self {
        key.push(0);
        Self::From(key)
    }

    fn key(&self) -> &[u8] {
        match self {
            Self::From(key) | Self::Within(key, _) => key,
        }
    }
}

/// A source of rows in key order.
pub(crate) trait Source {
    /// The decoded row.
    type Item: Send;
    /// Identifies and orders the rows of one key.
    type Mark: Clone + Send + Sync;

    /// Fetches up to `limit` rows starting at `from`, with keys below `end`. A shorter result means
    /// that no rows remain.
    fn fetch(
        &self,
        tx: &mut Tx<'_>,
        from: &Position<Self::Mark>,
        end: Option<&[u8]>,
        limit: usize,
    ) -> impl Future<Output = Result<Vec<Self::Item>>> + Send;

    /// Returns a row's key.
    fn key(item: &Self::Item) -> &[u8];

    /// Returns the position after a row.
    fn position_after(item: &Self::Item) -> Position<Self::Mark>;
}

/// The parameters of a listing.
pub(crate) struct Scan<'q> {
    pub(crate) prefix: &'q [u8],
    pub(crate) delimiter: Option<&'q [u8]>,
    pub(crate) limit: usize,
}

pub(crate) enum Entry<I> {
    Item(I),
    CommonPrefix(Vec<u8>),
}

pub(crate) struct Page<I> {
    pub(crate) entries: Vec<Entry<I>>,
    pub(crate) truncated: bool,
    pub(crate) rows_visited: u64,
}

impl<'q> Scan<'q> {
    /// Creates a scan of at most [`MAX_PAGE`] entries. An empty delimiter counts as no delimiter.
    pub(crate) fn new(prefix: &'q [u8], delimiter: Option<&'q [u8]>, limit: usize) -> Self {
        Self {
            prefix,
            delimiter: delimiter.filter(|delimiter| !delimiter.is_empty()),
            limit: limit.min(MAX_PAGE),
        }
    }

    /// Returns the start of the page after the marker `after`, or `None` if nothing can follow it.
    /// A common prefix that contains the marker does not sort after it and is omitted, as on AWS.
    pub(crate) fn start<T>(&self, after: Option<&[u8]>) -> Option<Position<T>> {
        let Some(after) = after else {
            return Some(Position::From(self.prefix.to_vec()));
        };
        let position = match self.common_prefix(after) {
            Some(common) => Position::From(successor(common)?),
            None => Position::after_key(after.to_vec()),
        };
        Some(self.not_before_prefix(position))
    }

    /// Like `start`, for a marker that identifies one row of `key`.
    pub(crate) fn start_within<T>(&self, key: &[u8], mark: T) -> Option<Position<T>> {
        match self.common_prefix(key) {
            Some(_) => self.start(Some(key)),
            None => Some(self.not_before_prefix(Position::Within(key.to_vec(), mark))),
        }
    }

    /// Returns `position`, or the start of the prefix if that is later.
    fn not_before_prefix<T>(&self, position: Position<T>) -> Position<T> {
        if position.key() < self.prefix {
            Position::From(self.prefix.to_vec())
        } else {
            position
        }
    }

    /// Returns the common prefix that `key` rolls up into, if any.
    pub(crate) fn common_prefix<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let delimiter = self.delimiter?;
        let rest = key.strip_prefix(self.prefix)?;
        let at = rest
            .windows(delimiter.len())
            .position(|window| window == delimiter)?;
        Some(&key[..self.prefix.len() + at + delimiter.len()])
    }

    /// Reads the page that begins at `from`.
    pub(crate) async fn page<S: Source + Sync>(
        &self,
        tx: &mut Tx<'_>,
        source: &S,
        from: Option<Position<S::Mark>>,
    ) -> Result<Page<S::Item>> {
        let mut entries = Vec::new();
        let truncated = match from {
            Some(from) if self.limit > 0 => self.fill(tx, source, from, &mut entries).await?,
            _ => false,
        };
        Ok(Page {
            entries,
            truncated,
            rows_visited: tx.rows_visited(),
        })
    }

    /// Fills the page and returns whether more entries follow.
    async fn fill<S: Source + Sync>(
        &self,
        tx: &mut Tx<'_>,
        source: &S,
        mut from: Position<S::Mark>,
        entries: &mut Vec<Entry<S::Item>>,
    ) -> Result<bool> {
        let end = successor(self.prefix);
        let mut batch = match self.delimiter {
            Some(_) => FIRST_BATCH,
            None => self.limit + 1,
        };
        loop {
            if end.as_ref().is_some_and(|end| from.key() >= end.as_slice()) {
                return Ok(false);
            }
            let items = source.fetch(tx, &from, end.as_deref(), batch).await?;
            let is_last = items.len() < batch;
            let mut listed_items = 0;
            entries.reserve(items.len());
            let mut items = items.into_iter().peekable();
            while let Some(item) = items.next() {
                if S::key(&item) < from.key() {
                    continue;
                }
                if entries.len() == self.limit {
                    return Ok(true);
                }
                match self.common_prefix(S::key(&item)).map(<[u8]>::to_vec) {
                    Some(common) => {
                        let next = successor(&common);
                        entries.push(Entry::CommonPrefix(common));
                        match next {
                            Some(next) => from = Position::From(next),
                            None => return Ok(false),
                        }
                    }
                    None => {
                        listed_items += 1;
                        // The rows are in order, so only the next fetch needs the position.
                        if items.peek().is_none() {
                            from = S::position_after(&item);
                        }
                        entries.push(Entry::Item(item));
                    }
                }
            }
            if is_last {
                return Ok(false);
            }
            let remaining = self.limit + 1 - entries.len();
            batch = (listed_items * 2).clamp(FIRST_BATCH.min(remaining), remaining);
        }
    }
}

/// Returns the smallest byte string after all strings that start with `prefix`. Returns `None` if
/// the prefix is empty or consists only of 0xFF bytes.
pub(crate) fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xFF)?;
    let mut next = prefix[..=last].to_vec();
    next[last] += 1;
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_is_the_first_string_after_all_with_the_prefix() {
        assert_eq!(successor(b""), None);
        assert_eq!(successor(b"\xff\xff"), None);
        assert_eq!(successor(b"a"), Some(b"b".to_vec()));
        assert_eq!(successor(b"a/\xff"), Some(b"a0".to_vec()));
        assert_eq!(successor(b"\xfe\xff\xff"), Some(b"\xff".to_vec()));
        assert_eq!(successor(b"\0"), Some(b"\x01".to_vec()));
    }

    #[test]
    fn a_page_starts_after_the_marker_and_its_common_prefix() {
        let scan = Scan::new(b"p/", Some(b"/"), 10);
        let start = |after: Option<&[u8]>| scan.start::<()>(after);
        let from = |key: &[u8]| Some(Position::From(key.to_vec()));
        assert_eq!(start(None), from(b"p/"));
        assert_eq!(start(Some(b"a")), from(b"p/"));
        assert_eq!(start(Some(b"p/")), from(b"p/\0"));
        assert_eq!(start(Some(b"p/a")), from(b"p/a\0"));
        assert_eq!(start(Some(b"p/a/")), from(b"p/a0"));
        assert_eq!(start(Some(b"p/a/b")), from(b"p/a0"));
        assert_eq!(start(Some(b"q")), from(b"q\0"));
    }
}
