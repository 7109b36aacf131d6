//! Finds objects that clients wrote to the source after its import had finished.

use async_recursion::async_recursion as boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::imports::{Import, ImportProblem, PassCursor};
use holdfast_metadata::links::{QueuedKey, Receipt};
use holdfast_metadata::model::{Version, VersionSelector};
use holdfast_model::timestamp::Timestamp;

use super::page::Page;
use crate::Engine;
use crate::remote::{Result, TransferError};

/// One page of the search.
#[derive(Default)]
pub struct LateWrites {
    /// Keys whose object at the source never came here.
    pub keys: Vec<ImportProblem>,
    /// The versions that were checked.
    pub versions: u64,
    /// Where the next page begins.
    pub next: Option<PassCursor>,
}

impl Engine {
    /// Checks one page of the source of a finished import. Finds nothing if no link has the source's address any more.
    #[boxed]
    pub async fn late_writes(&self, mut import: Import, from: PassCursor) -> Result<LateWrites> {
        let routes = self.metadata.routes(Some(import.bucket)).await?;
        let mirror = routes.iter().find(|it| it.plan.is_mirror());
        let links = self.metadata.links(None).await?.into_iter();
        let mut by_address =
            links.filter(|it| Some(&it.settings.url) == import.job.source.url.as_ref());
        let link = mirror.and_then(|it| it.plan.destination.link.clone());
        import.link = link.or_else(|| Some(by_address.next()?.name));
        let source = match self.source_of(&import).await {
            Err(TransferError::Changed) => return Ok(LateWrites::default()),
            source => source?,
        };
        // The last pass has compared all earlier objects.
        let compared_ms = source.facts.source_time_ms(import.job.pass.began_ms);
        let page = Page::list(&source, &from).await?;
        let mut found = LateWrites {
            next: page.next,
            ..LateWrites::default()
        };
        for (key, (listed, _)) in page.keys {
            found.versions += listed.len() as u64;
            let late = listed.iter().find(|it| {
                it.is_current && !it.is_delete_marker && it.last_modified_ms >= compared_ms
            });
            if let Some(theirs) = late
                && !self.has_object(theirs, mirror.map(|it| it.id)).await?
            {
                let date = Timestamp::from_ms(theirs.last_modified_ms).iso8601();
                let reason = format!("written directly to the source at {date}");
                found.keys.push(ImportProblem { key, reason });
            }
        }
        Ok(found)
    }

    /// Whether a version here has the bytes of `theirs`, or the mirror has sent them.
    async fn has_object(&self, theirs: &Version, mirror: Option<uuid::Uuid>) -> Result<bool> {
        let (bucket, key) = (theirs.bucket, &theirs.key);
        if let Some(route) = mirror {
            let queued = QueuedKey::unqueued(route, key.clone());
            let (versions, receipts) = self.metadata.queued_key_state(bucket, &queued).await?;
            let sent = receipts.iter().filter(|it| *it.0 != Receipt::READ);
            let mut etags = versions
                .iter()
                .map(|it| &it.etag)
                .chain(sent.map(|it| &it.1.etag));
            return Ok(etags.any(|it| *it == theirs.etag));
        }
        let current = VersionSelector::Current;
        match self.metadata.version(bucket, key, &current).await {
            Err(MetadataError::NoSuchKey) => Ok(false),
            own => Ok(own?.etag == theirs.etag),
        }
    }
}
