//! Evidence that the source is still the same bucket, and has not gone back in time.

use holdfast_metadata::imports::PassCursor;
use holdfast_metadata::model::Version;
use holdfast_s3_client::xml;
use http::Method;

use super::page::Page;
use super::source::Source;
use crate::remote::{Result, TransferError};

impl Source {
    /// The bucket's creation date, if the store shows it to this key.
    pub(super) async fn read_created(&self) -> Result<Option<String>> {
        let request = self.client.request(Method::GET, "", "");
        let text = match request.query("prefix", &self.remote_name).send().await {
            Err(error) if !error.is_transient() => return Ok(None),
            response => response?.text().await?,
        };
        let [names, dates] = ["Name", "CreationDate"]
            .map(|it| xml::texts(&text, "ListAllMyBucketsResult", it).unwrap_or_default());
        Ok(names
            .into_iter()
            .zip(dates)
            .find(|it| it.0 == self.remote_name)
            .map(|it| it.1))
    }

    /// Whether the creation date has changed. A pass accepts the new one if the bucket still has known objects, because
    /// AWS also changes it with the bucket's settings.
    pub(crate) async fn may_be_another(&self) -> Result<bool> {
        let Some(known) = &self.facts.created else {
            return Ok(false);
        };
        Ok(self.read_created().await?.is_some_and(|it| it != *known))
    }

    /// A newer version proves nothing: it may have been written after a wipe, and imported for a client's request.
    pub(super) fn is_earlier(&self, listed: &Version) -> bool {
        self.newest_listed_ms
            .is_none_or(|ms| listed.last_modified_ms <= ms)
    }

    /// Must precede the use of a source's object in place of a copy here.
    pub(super) async fn check_identity(&self) -> Result<()> {
        match self.may_be_another().await? {
            false => Ok(()),
            true => Err(TransferError::Refused(format!(
                "the source's bucket has a new creation date, so it may be another one: `holdfast admin import sync {}` checks it",
                self.name.as_str()
            ))),
        }
    }

    /// Whether the absence of `own` is no effect of a rollback, which would also have removed all later versions.
    pub(super) async fn has_later_version_than(&self, own: &Version) -> Result<bool> {
        if self.facts.intact_until_ms <= Some(own.last_modified_ms) {
            return Ok(false);
        }
        let witness = self
            .witness
            .get_or_try_init(|| self.newest_intact_version())
            .await?;
        let Some(witness) = witness
            .as_ref()
            .filter(|it| it.last_modified_ms > own.last_modified_ms)
        else {
            return Ok(false);
        };
        // The source may have gone back during this pass.
        let found = self
            .find(
                &String::from_utf8_lossy(&witness.key),
                Some(&witness.version_id.0),
            )
            .await?;
        Ok(found.is_some_and(|it| it.etag == witness.etag))
    }

    async fn newest_intact_version(&self) -> Result<Option<Version>> {
        let (mut next, mut newest) = (Some(PassCursor::default()), None);
        while let Some(cursor) = next {
            let page = Page::list(self, &cursor).await?;
            let listed = page.keys.into_values().flat_map(|it| it.0);
            newest = listed
                .filter(|it| Some(it.last_modified_ms) <= self.facts.intact_until_ms)
                .chain(newest)
                .max_by_key(|it| it.last_modified_ms);
            next = page.next;
        }
        Ok(newest)
    }
}
