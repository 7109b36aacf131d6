//! Repairs the listing pages that MinIO cuts short, when it is the source of an import.
//!
//! MinIO answers a listing from its cache, or by a directory walk in which each drive stops after a
//! page of entries. A walk that continues inside `images/` begins at the name `images`. So all
//! entries of `images-old/` count towards the page's limit, although they sort before the marker
//! and are not returned. The page then lacks keys, and may claim to be the last.
//!
//! A marker that ends with [`NEW_CACHE`] avoids the walk. It makes MinIO list the rest of the
//! prefix in the background, so it is the last resort.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_s3_client::{ListRequest, Marker, Page};

use crate::import::source::Source;
use crate::remote::Result;

/// MinIO appends the state of its cache to the key in a marker, and encodes both to get a continuation token.
const CACHE_STATE: &str = "[minio_cache:";
const NEW_CACHE: &str = "[minio_cache:v2,return:]";
/// The number of wrongly counted entries that a page tolerates. A MinIO drive reads four entries
/// more than the page needs, and one of those can be the marker.
const MAX_MISCOUNT: usize = 2;

/// The key after which a page begins, and MinIO's cache state.
struct Position {
    key: String,
    cache: Option<String>,
}

impl Position {
    fn of(list: ListRequest<'_>, marker: &Marker) -> Self {
        let decoded = marker
            .token
            .as_ref()
            .filter(|_| !list.versions)
            .and_then(|token| String::from_utf8(STANDARD.decode(token).ok()?).ok());
        let text = decoded.as_ref().unwrap_or(&marker.key);
        let split = text.rsplit_once(CACHE_STATE);
        Self {
            key: split.map_or(text.as_str(), |it| it.0).to_owned(),
            cache: split.map(|it| it.1.to_owned()),
        }
    }

    fn is_cached(&self) -> bool {
        self.cache.as_ref().is_some_and(|it| it.contains(",id:"))
    }
}

impl Source {
    /// Returns `page`, which was listed from the marker `from`, unless MinIO may have cut it short.
    /// In that case, lists it again in a way that omits no keys.
    pub(crate) async fn complete_page(
        &self,
        list: ListRequest<'_>,
        from: &Marker,
        page: Page,
    ) -> Result<Page> {
        let is_cached = |next| Position::of(list, next).is_cached();
        if page.next.as_ref().is_some_and(is_cached) {
            return Ok(page);
        }
        let Position { key, cache } = Position::of(list, from);
        let Some(folder) = self.affected_folder(list, &key).await? else {
            return Ok(page);
        };
        let marker = |suffix| Marker {
            key: format!("{key}{suffix}"),
            token: from.token.clone().filter(|_| list.versions),
        };
        // A listing for a client carries no cache state, so each of its pages would start a new
        // cache. Try first to fill the page by listing only the affected folder.
        if cache.is_none() && list.delimiter.is_none() {
            let inside = ListRequest {
                prefix: folder,
                ..list
            };
            let page = self.client.list(inside, &marker("")).await?;
            if page.next.is_some() {
                return Ok(page);
            }
        }
        Ok(self.client.list(list, &marker(NEW_CACHE)).await?)
    }

    /// Returns the deepest folder of `key`, below the prefix, that has so many entries sorted just
    /// before it that MinIO's walk would cut the page short.
    async fn affected_folder<'k>(
        &self,
        list: ListRequest<'_>,
        key: &'k str,
    ) -> Result<Option<&'k str>> {
        let ends = key.rmatch_indices('/').map(|it| it.0);
        let ends: Vec<_> = ends.take_while(|&end| end >= list.prefix.len()).collect();
        if ends.is_empty() || !key.starts_with(list.prefix) || !self.is_minio().await? {
            return Ok(None);
        }
        let mut objects = 0;
        for end in ends {
            let folder = &key[..=end];
            let siblings = ListRequest {
                prefix: &key[..end],
                delimiter: Some("/"),
                versions: false,
                limit: MAX_MISCOUNT + 1,
                ..list
            };
            let page = self.client.list(siblings, &Marker::default()).await?;
            let is_before = |name: &&String| name.as_str() < folder;
            objects += page.keys.keys().filter(is_before).count();
            if objects > MAX_MISCOUNT || page.prefixes.iter().any(|it| is_before(&it)) {
                return Ok(Some(folder));
            }
        }
        Ok(None)
    }
}
