//! Object Lock: a bucket's default retention, and the retention and legal hold of versions.
//!
//! A requested lock is validated before the body is read. The metadata decides whether a locked
//! version may be deleted or its lock weakened, while it holds the database lock on the key.

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{PutLegalHold, PutRetention};
use holdfast_metadata::model::{
    self, Bucket, BucketLock, Bypass, ChangeCause, LockState, VersionLock, VersionSelector,
};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::header;
use holdfast_s3::op::{
    BodyClaims, BucketInput, DefaultRetention, GovernanceBypass, LegalHold, ObjectLock,
    ObjectLockConfiguration, ObjectLockInput, PutObjectLegalHoldInput,
    PutObjectLockConfigurationInput, PutObjectRetentionInput, Retention, RetentionMode,
    RetentionPeriod,
};
use holdfast_s3::parse::has_digest;

use super::Handler;
use super::error::{Target, corrupt, no_object_lock};
use super::get::version::{MAX_LOOKUPS, kept_changing};

/// The operation that uploads the data of a locked object. It selects AWS's error message.
#[derive(Debug, Clone, Copy)]
pub(super) enum UploadKind {
    /// PutObject or a form upload.
    Object,
    /// UploadPart.
    Part,
}

/// A change to a version's lock.
#[derive(Debug, Clone, Copy)]
enum LockChange {
    Retention(Option<model::Retention>, Bypass),
    Hold(bool),
}

impl Handler {
    pub(super) async fn put_object_lock_configuration(
        &self,
        input: PutObjectLockConfigurationInput,
    ) -> Result<(), S3Error> {
        let default = input.configuration.default.map(stored_default);
        let set = self
            .metadata
            .set_object_lock(input.bucket.as_str(), default)
            .await;
        set.map_err(|e| Target::bucket(&input.bucket).error(e))
    }

    pub(super) async fn get_object_lock_configuration(
        &self,
        input: &BucketInput,
    ) -> Result<ObjectLockConfiguration, S3Error> {
        match self.bucket(&input.bucket).await?.object_lock {
            BucketLock::On(default) => Ok(ObjectLockConfiguration {
                default: default.map(shown_default),
            }),
            BucketLock::Off => Err(
                S3Error::new(ErrorCode::ObjectLockConfigurationNotFoundError)
                    .with("BucketName", input.bucket.as_str()),
            ),
            BucketLock::Unreadable => Err(corrupt(Unreadable)),
        }
    }

    pub(super) async fn put_object_retention(
        &self,
        input: PutObjectRetentionInput,
    ) -> Result<(), S3Error> {
        if let Some(retention) = &input.retention {
            self.check_in_future(retention)?;
        }
        let retention = input.retention.map(stored_retention);
        let change = LockChange::Retention(retention, self.bypass(input.bypass));
        self.change_lock(&input.object, change).await
    }

    pub(super) async fn put_object_legal_hold(
        &self,
        input: PutObjectLegalHoldInput,
    ) -> Result<(), S3Error> {
        let change = LockChange::Hold(input.hold == LegalHold::On);
        self.change_lock(&input.object, change).await
    }

    /// Changes the lock of exactly the version that the lookup found. Delete markers are detected
    /// here, because only the gateway can return the right S3 error for them.
    async fn change_lock(
        &self,
        object: &ObjectLockInput,
        change: LockChange,
    ) -> Result<(), S3Error> {
        let target = Target::object(&object.bucket, &object.key, object.version_id.as_ref());
        for _ in 0..MAX_LOOKUPS {
            let version = self.find_lockable(object).await?;
            match self.put_lock(object, version, change).await {
                Ok(()) => return Ok(()),
                // The version was deleted after the lookup. Look it up again.
                Err(MetadataError::NoSuchVersion) => {}
                Err(error) => return Err(target.error(error)),
            }
        }
        Err(kept_changing())
    }

    async fn put_lock(
        &self,
        object: &ObjectLockInput,
        version: model::Version,
        change: LockChange,
    ) -> Result<(), MetadataError> {
        let bucket = object.bucket.as_str().to_owned();
        let key = object.key.as_bytes().to_vec();
        let origin = self.origin.clone();
        let metadata = self.metadata.for_version(version.uid);
        let version = VersionSelector::Exact(version.version_id);
        match change {
            LockChange::Retention(retention, bypass) => {
                let command = PutRetention {
                    bucket,
                    key,
                    version,
                    retention,
                    bypass,
                    origin,
                };
                metadata.put_retention(command).await
            }
            LockChange::Hold(on) => {
                let command = PutLegalHold {
                    bucket,
                    key,
                    version,
                    on,
                    origin,
                };
                metadata.put_legal_hold(command).await
            }
        }
    }

    pub(super) async fn get_object_lock(
        &self,
        input: &ObjectLockInput,
    ) -> Result<ObjectLock, S3Error> {
        match self.find_lockable(input).await?.lock {
            VersionLock::Known(state) => Ok(shown_state(&state)),
            VersionLock::Unreadable => Err(corrupt(Unreadable)),
        }
    }

    /// Looks up the requested version. Fails if the bucket does not have Object Lock.
    async fn find_lockable(&self, input: &ObjectLockInput) -> Result<model::Version, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        if bucket.object_lock == BucketLock::Off {
            return Err(no_object_lock());
        }
        let version_id = input.version_id.as_ref();
        let found = self.find(&input.bucket, &input.key, version_id).await?;
        Ok(found.version)
    }

    /// Rejects a lock that is invalid for a new object. The bucket may change before the object is
    /// published, so the commit checks again.
    pub(super) fn check_lock(&self, bucket: &Bucket, lock: &ObjectLock) -> Result<(), S3Error> {
        if lock.is_empty() {
            return Ok(());
        }
        if bucket.object_lock == BucketLock::Off {
            return Err(no_object_lock());
        }
        match &lock.retention {
            Some(retention) => self.check_in_future(retention),
            None => Ok(()),
        }
    }

    /// Rejects data for a locked object if it has no digest, as AWS does. Form uploads are exempt,
    /// because their sender can't compute a digest.
    pub(super) fn check_digest(
        &self,
        bucket: &Bucket,
        has_lock: bool,
        claims: &BodyClaims,
        kind: UploadKind,
    ) -> Result<(), S3Error> {
        let is_locked = has_lock || matches!(bucket.object_lock, BucketLock::On(Some(_)));
        if !is_locked
            || self.compatibility.minio
            || has_digest(claims)
            || self.origin.cause == ChangeCause::Form
            || self.is_import()
        {
            return Ok(());
        }
        Err(S3Error::invalid_request(match kind {
            UploadKind::Object => {
                "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests \
                 with Object Lock parameters"
            }
            UploadKind::Part => {
                "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Part requests with \
                 Object Lock parameters"
            }
        }))
    }

    fn check_in_future(&self, retention: &Retention) -> Result<(), S3Error> {
        if retention.until > self.request.received {
            return Ok(());
        }
        Err(S3Error::invalid_argument(
            "The retain until date must be in the future!",
            header::OBJECT_LOCK_RETAIN_UNTIL_DATE.as_str(),
            &retention.until.iso8601_exact(),
        ))
    }

    /// Converts the request's bypass flag. A caller without `s3:BypassGovernanceRetention` has
    /// already been rejected.
    pub(super) const fn bypass(&self, requested: GovernanceBypass) -> Bypass {
        match requested {
            GovernanceBypass::Asked => Bypass::Governance,
            GovernanceBypass::NotAsked => Bypass::No,
        }
    }
}

/// Converts a requested lock to its stored form.
pub fn stored_lock(lock: ObjectLock) -> LockState {
    LockState {
        retention: lock.retention.map(stored_retention),
        legal_hold: lock.legal_hold.map(|hold| hold == LegalHold::On),
    }
}

/// Converts a version's lock to the form that clients see. An unreadable lock is shown as empty,
/// but still protects the version.
pub fn shown_lock(lock: &VersionLock) -> ObjectLock {
    match lock {
        VersionLock::Known(state) => shown_state(state),
        VersionLock::Unreadable => ObjectLock::default(),
    }
}

fn shown_state(state: &LockState) -> ObjectLock {
    ObjectLock {
        retention: state.retention.map(|retention| Retention {
            mode: shown_mode(retention.mode),
            until: Timestamp::from_ms(retention.until_ms),
        }),
        legal_hold: state.legal_hold.map(|on| match on {
            true => LegalHold::On,
            false => LegalHold::Off,
        }),
    }
}

fn stored_retention(retention: Retention) -> model::Retention {
    model::Retention {
        mode: stored_mode(retention.mode),
        until_ms: retention.until.as_ms(),
    }
}

const fn stored_mode(mode: RetentionMode) -> model::RetentionMode {
    match mode {
        RetentionMode::Governance => model::RetentionMode::Governance,
        RetentionMode::Compliance => model::RetentionMode::Compliance,
    }
}

const fn shown_mode(mode: model::RetentionMode) -> RetentionMode {
    match mode {
        model::RetentionMode::Governance => RetentionMode::Governance,
        model::RetentionMode::Compliance => RetentionMode::Compliance,
    }
}

fn stored_default(default: DefaultRetention) -> model::DefaultRetention {
    model::DefaultRetention {
        mode: stored_mode(default.mode),
        period: match default.period {
            RetentionPeriod::Days(days) => model::RetentionPeriod::Days(days),
            RetentionPeriod::Years(years) => model::RetentionPeriod::Years(years),
        },
    }
}

fn shown_default(default: model::DefaultRetention) -> DefaultRetention {
    DefaultRetention {
        mode: shown_mode(default.mode),
        period: match default.period {
            model::RetentionPeriod::Days(days) => RetentionPeriod::Days(days),
            model::RetentionPeriod::Years(years) => RetentionPeriod::Years(years),
        },
    }
}

/// Error for a stored lock that can't be parsed.
#[derive(Debug, thiserror::Error)]
#[error("can't read the object lock: treating the affected versions as locked")]
struct Unreadable;
