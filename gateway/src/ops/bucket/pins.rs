//! CreatePin, ListPins and DeletePin.
//!
//! A *pin* keeps a copy of the objects under a prefix in one region, for fast reads there, until it
//! expires or is deleted. In a cache of another store, it also keeps them available without that
//! store.

use std::collections::BTreeSet;

use holdfast_metadata::regions::pins::PinKey;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{PinInput, PinStatus, Pins};

use crate::ops::Handler;
use crate::ops::error::Target;

impl Handler {
    pub(crate) async fn create_pin(&self, input: PinInput) -> Result<PinStatus, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        if self.blobs.region_count() < 2 && !context.bucket.mode.is_cache() {
            return Err(S3Error::invalid_request(
                "Pins need a cluster with several regions. This store has all its objects in one, and the bucket is no \
                 cache of another store.",
            ));
        }
        let created = self
            .metadata
            .create_pin(self.pin_key(&input)?, input.seconds)
            .await;
        created.map_err(|error| Target::bucket(&input.bucket).error(error))
    }

    pub(crate) async fn list_pins(&self, input: &PinInput) -> Result<Pins, S3Error> {
        let bucket = self.bucket_context(&input.bucket).await?.bucket.id;
        let pins = self.metadata.pins(Some(bucket)).await;
        let mut pins = pins.map_err(|error| Target::bucket(&input.bucket).error(error))?;
        let is_in_region = |it: &PinStatus| {
            input
                .region
                .as_ref()
                .is_none_or(|region| region == it.region.as_str())
        };
        pins.retain(|it| it.prefix.starts_with(&input.prefix) && is_in_region(it));
        Ok(Pins {
            here: self.metadata.region().to_string(),
            pins,
        })
    }

    pub(crate) async fn delete_pin(&self, input: PinInput) -> Result<(), S3Error> {
        match self.metadata.release_pin(self.pin_key(&input)?).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(S3Error::message(
                ErrorCode::NoSuchPin,
                "No pin has this prefix, region and name. It may have expired.",
            )),
            Err(error) => Err(Target::bucket(&input.bucket).error(error)),
        }
    }

    fn pin_key(&self, input: &PinInput) -> Result<PinKey, S3Error> {
        let (drives, here) = (self.blobs.known_drives(), self.metadata.region());
        let regions = BTreeSet::from_iter(drives.iter().map(|it| &it.region));
        let name = input.region.as_deref().unwrap_or(here.as_str());
        let Some(region) = regions.iter().find(|it| it.as_str() == name) else {
            let known = Vec::from_iter(regions.iter().map(|it| it.as_str())).join(", ");
            return Err(S3Error::invalid_argument(
                format!("No region of this name has drives. These have: {known}."),
                "region",
                name,
            ));
        };
        Ok(PinKey {
            bucket: input.bucket.as_str().to_owned(),
            region: (*region).clone(),
            prefix: input.prefix.clone(),
            name: input.name.clone(),
        })
    }
}
