//! Pagination of lists. A marker is the sort key of the last item, so it stays valid when items
//! change.

use super::error::{IamError, Result};

const DEFAULT_ITEMS: u32 = 100;
const MAX_ITEMS: u32 = 1000;

/// The pagination parameters of a list call.
#[derive(Debug, Clone, Default)]
pub struct PageRequest {
    /// The marker of the previous page.
    pub marker: Option<String>,
    /// The page size, from 1 to 1,000. Defaults to 100.
    pub max_items: Option<u32>,
    /// If the items have paths, only those with this path prefix are listed.
    pub path_prefix: Option<String>,
}

/// One page of a list. A filtered page may be short or empty and still have a marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The marker for the next page, if there is one.
    pub marker: Option<String>,
}

impl PageRequest {
    pub(super) fn after(&self) -> Option<&str> {
        self.marker.as_deref()
    }

    pub(super) fn prefix(&self) -> &str {
        self.path_prefix.as_deref().unwrap_or("/")
    }

    /// Returns the page size plus one. The extra item shows whether another page follows.
    pub(super) fn fetch_limit(&self) -> Result<usize> {
        match self.max_items.unwrap_or(DEFAULT_ITEMS) {
            count @ 1..=MAX_ITEMS => Ok(count as usize + 1),
            _ => Err(IamError::Validation(format!(
                "MaxItems must be from 1 to {MAX_ITEMS}."
            ))),
        }
    }

    /// Builds the page from items that are already sorted by `key` and begin after the marker.
    pub(super) fn build_page<T>(
        &self,
        mut items: Vec<T>,
        key: impl Fn(&T) -> String,
    ) -> Result<Page<T>> {
        let len = self.fetch_limit()? - 1;
        let marker = items.get(len).and(items.get(len - 1)).map(key);
        items.truncate(len);
        Ok(Page { items, marker })
    }

    /// Selects the page from a complete, unsorted list.
    pub fn select<T>(&self, mut items: Vec<T>, key: impl Fn(&T) -> String) -> Result<Page<T>> {
        items.retain(|item| self.after().is_none_or(|after| key(item).as_str() > after));
        items.sort_by_cached_key(&key);
        self.build_page(items, key)
    }
}
