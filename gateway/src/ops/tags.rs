//! Tags of objects and buckets.
//!
//! An object's tags are stored in its version's row and updated in place. A bucket's tags are a
//! bucket setting.

use std::collections::BTreeMap;

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::PutTags;
use holdfast_metadata::model::VersionSelector;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    BucketInput, ObjectTaggingInput, ObjectTaggingOutput, PutBucketTaggingInput,
    PutObjectTaggingInput, TagSet, Tagged,
};

use super::Handler;
use super::convert;
use super::error::{Target, corrupt};
use super::get::version::{MAX_LOOKUPS, kept_changing};

/// Name of the bucket setting that holds the tags as a JSON object.
const SETTING: &str = "tags";

/// Converts a bucket's tags to a setting's name and value. As on AWS, an empty tag set counts as
/// absent.
pub(super) fn setting_of(tags: &TagSet) -> Result<Option<(String, String)>, S3Error> {
    if tags.is_empty() {
        return Ok(None);
    }
    let value = serde_json::to_string(&convert::stored_tags(tags)).map_err(corrupt)?;
    Ok(Some((SETTING.to_owned(), value)))
}

impl Handler {
    pub(super) async fn get_object_tagging(
        &self,
        input: &ObjectTaggingInput,
    ) -> Result<ObjectTaggingOutput, S3Error> {
        let found = self
            .find(&input.bucket, &input.key, input.version_id.as_ref())
            .await?;
        Ok(ObjectTaggingOutput {
            version_id: found.shown_id()?,
            tags: convert::tags(&found.version.attributes),
        })
    }

    /// Tags exactly the version that the lookup found, so that the response names the version that
    /// was changed.
    pub(super) async fn put_object_tagging(
        &self,
        input: PutObjectTaggingInput,
    ) -> Result<ObjectTaggingOutput, S3Error> {
        let PutObjectTaggingInput { object, tags } = input;
        let target = Target::object(&object.bucket, &object.key, object.version_id.as_ref());
        for _ in 0..MAX_LOOKUPS {
            let found = self
                .find(&object.bucket, &object.key, object.version_id.as_ref())
                .await?;
            let command = PutTags {
                bucket: object.bucket.as_str().to_owned(),
                key: object.key.as_bytes().to_vec(),
                version: VersionSelector::Exact(found.version.version_id.clone()),
                tags: convert::stored_tags(&tags),
                origin: self.origin.clone(),
            };
            match self
                .metadata
                .for_version(found.version.uid)
                .put_tags(command)
                .await
            {
                Ok(()) => {
                    return Ok(ObjectTaggingOutput {
                        version_id: found.shown_id()?,
                        tags,
                    });
                }
                // The version was deleted after the lookup. Look it up again.
                Err(MetadataError::NoSuchVersion) => {}
                Err(error) => return Err(target.error(error)),
            }
        }
        Err(kept_changing())
    }

    pub(super) async fn get_bucket_tagging(&self, input: &BucketInput) -> Result<TagSet, S3Error> {
        let stored = self.setting(&input.bucket, SETTING).await?;
        let Some(stored) = stored else {
            return Err(
                S3Error::new(ErrorCode::NoSuchTagSet).with("BucketName", input.bucket.as_str())
            );
        };
        let tags: BTreeMap<String, String> = serde_json::from_str(&stored).map_err(corrupt)?;
        TagSet::new(tags, Tagged::Bucket).map_err(corrupt)
    }

    pub(super) async fn put_bucket_tagging(
        &self,
        input: PutBucketTaggingInput,
    ) -> Result<(), S3Error> {
        let stored = setting_of(&input.tags)?.map(|(_, value)| value);
        self.set_setting(&input.bucket, SETTING, stored).await
    }

    pub(super) async fn delete_bucket_tagging(&self, input: BucketInput) -> Result<(), S3Error> {
        self.set_setting(&input.bucket, SETTING, None).await
    }

    /// Returns the stored value of a bucket setting.
    pub(super) async fn setting(
        &self,
        name: &BucketName,
        setting: &str,
    ) -> Result<Option<String>, S3Error> {
        let bucket = self.bucket(name).await?;
        let found = self.metadata.bucket_setting(bucket.id, setting).await;
        found.map_err(|e| Target::bucket(name).error(e))
    }

    /// Sets a bucket setting, or removes it if `value` is `None`.
    pub(super) async fn set_setting(
        &self,
        name: &BucketName,
        setting: &str,
        value: Option<String>,
    ) -> Result<(), S3Error> {
        let set = self
            .metadata
            .set_bucket_setting(name.as_str(), setting, value)
            .await;
        set.map_err(|e| Target::bucket(name).error(e))
    }
}
