//! The requests for a bucket's history window, the period for which it keeps deleted and
//! overwritten objects: ListHistory, SetHistoryWindow, and the requests that preview, start, show
//! and cancel a restore.

use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Origin;
use holdfast_metadata::snapshots::{
    DiffCursor, DiffEntry, ENCRYPTED_SINCE, HistoryError, Requester, RestoreRequest,
    loses_encryption,
};
use holdfast_model::history::log::{Author, is_folder};
use holdfast_model::history::restore::PlannedKey;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    GetRestoreOutput, HistoryInput, HistoryPage, HistoryWindowInput, OperationKind, Restore,
    RestorePreview,
};

use crate::access::history as access;
use crate::ops::Handler;
use crate::ops::error::Target;

impl Handler {
    pub(crate) async fn list_history(&self, input: &HistoryInput) -> Result<HistoryPage, S3Error> {
        let (context, to_s3_error) = (
            self.bucket_context(&input.bucket).await?,
            error_converter(&input.bucket),
        );
        let (request, bucket, path) = (&self.request, &context.bucket, input.path.as_str());
        let mut page = if is_folder(path) {
            let from = cursor(input)?;
            self.metadata
                .deleted_keys(bucket, path.as_bytes(), input.by_folder, &from)
                .await
        } else {
            access::check_history_of(request, &context, path)?;
            let with_versions =
                access::may_list(request, OperationKind::ListObjectVersions, &context, path);
            self.metadata
                .key_history(bucket, path.as_bytes(), with_versions)
                .await
        }
        .map_err(&to_s3_error)?;
        page.entries.retain_mut(|entry| {
            let is_allowed = access::check_history_of(request, &context, &entry.key).is_ok();
            // A deleted folder is represented by one of the objects in it. If the caller may not
            // see that object, show only the folder's name.
            if let Some(folder) = &entry.folder
                && !(is_allowed
                    && access::may_list(request, OperationKind::ListObjects, &context, &entry.key))
            {
                (entry.key, entry.event.author, entry.event.size) = (folder.clone(), None, None);
            }
            entry.event.author = entry
                .event
                .author
                .take()
                .map(|it| self.shown_author(it, &context));
            is_allowed || entry.folder.is_some()
        });
        let history = self.metadata.history(bucket).await.map_err(to_s3_error)?;
        (page.window_seconds, page.window_from_ms) =
            (history.settings.window_seconds, history.window_from_ms);
        Ok(page)
    }

    fn may_read_history_of(&self, bucket: &BucketContext, key: &str) -> bool {
        access::check_history_of(&self.request, bucket, key).is_ok()
    }

    /// Removes from a restore's report the keys whose history the caller may not read.
    fn shown_restore(&self, mut restore: Restore, bucket: &BucketContext) -> Restore {
        let keys = &mut restore.skipped_keys;
        keys.retain(|it| self.may_read_history_of(bucket, &it.key));
        restore
    }

    /// Hides the name of a change's author from callers in other accounts. The bucket's owner still
    /// sees the author's account id, because the owner's policy or ACL granted that account access.
    fn shown_author(&self, author: Author, bucket: &BucketContext) -> Author {
        let reader = self.request.identity().map(|it| it.account.id);
        match author.account {
            Some(account) if reader.is_none_or(|it| it.to_string() != account) => {
                let account = (reader == Some(bucket.access.owner.id)).then_some(account);
                let name = account.as_ref().map_or_else(
                    || "another account".to_owned(),
                    |it| format!("account {it}"),
                );
                Author { account, name }
            }
            _ => author,
        }
    }

    pub(crate) async fn set_history_window(
        &self,
        input: HistoryWindowInput,
    ) -> Result<(), S3Error> {
        let (context, to_s3_error) = (
            self.bucket_context(&input.bucket).await?,
            error_converter(&input.bucket),
        );
        self.request
            .trail
            .argument("window_seconds", input.seconds.into());
        let old = self
            .metadata
            .history(&context.bucket)
            .await
            .map_err(&to_s3_error)?
            .settings;
        // Shortening the window destroys history. It therefore needs the permission to delete
        // snapshots, which a bucket policy can't grant.
        if input.seconds < old.window_seconds {
            access::authorize_also(&self.request, OperationKind::DeleteSnapshot, &context)?;
        }
        // A locked window can't be shortened, even by an administrator. Lengthening it could
        // therefore not be undone.
        let now_ms = self.metadata.now_ms();
        let is_locked = old.window_locked_until_ms.is_some_and(|it| it > now_ms);
        if is_locked && input.seconds > old.window_seconds {
            let message = "The window is locked, so only an administrator can lengthen it.";
            return Err(S3Error::message(ErrorCode::AccessDenied, message));
        }
        let mut new = old.clone();
        new.window_seconds = input.seconds;
        // Turning the window off also removes its lock. The metadata refuses this unless the lock
        // has expired.
        new.window_locked_until_ms
            .take_if(|_| input.seconds.is_none());
        self.metadata
            .set_history(&context.bucket.name, new, Some(old))
            .await
            .map_err(to_s3_error)
    }

    pub(crate) async fn preview_restore(
        &self,
        input: &HistoryInput,
    ) -> Result<RestorePreview, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let (identity, requester) = access::requester(&self.request, &context)?;
        let (restore, from) = (
            restore_request(input, requester.clone(), Origin::default()),
            cursor(input)?,
        );
        let page = self
            .metadata
            .preview_restore(&context.bucket, &restore, &from)
            .await;
        let (page, now_ms) = (
            page.map_err(error_converter(&input.bucket))?,
            self.metadata.now_ms(),
        );
        let planned = |entry: &DiffEntry| {
            let mut restored_and_current = entry.from.iter().zip(&entry.to);
            let would_lose_encryption = restored_and_current
                .any(|(from, to)| loses_encryption(&from.attributes, &to.attributes));
            let denial =
                access::check_restored_key(identity, &context, &requester, now_ms, entry).err();
            PlannedKey {
                key: String::from_utf8_lossy(&entry.key).into_owned(),
                restored_size: entry.from.as_ref().map(|it| it.size),
                current_size: entry.to.as_ref().map(|it| it.size),
                skipped: denial
                    .or_else(|| would_lose_encryption.then(|| ENCRYPTED_SINCE.to_owned())),
            }
        };
        // A key that the restore would change is always shown.
        let is_shown =
            |it: &PlannedKey| it.skipped.is_none() || self.may_read_history_of(&context, &it.key);
        Ok(RestorePreview {
            entries: page.entries.iter().map(planned).filter(is_shown).collect(),
            next: page.next.map(|it| it.to_string()),
        })
    }

    pub(crate) async fn start_restore(&self, input: HistoryInput) -> Result<Restore, S3Error> {
        let (context, to_s3_error) = (
            self.bucket_context(&input.bucket).await?,
            error_converter(&input.bucket),
        );
        let (_, requester) = access::requester(&self.request, &context)?;
        access::authorize_restore_of(&self.request, &context, &input.path)?;
        let history = self
            .metadata
            .history(&context.bucket)
            .await
            .map_err(&to_s3_error)?;
        // Without a window, the restore takes a snapshot so that it can be undone.
        if history.settings.window_seconds.is_none() && input.point.is_some() {
            access::authorize_also(&self.request, OperationKind::CreateSnapshot, &context)?;
        }
        let restore = restore_request(&input, requester, self.origin.clone());
        let restore = self
            .metadata
            .start_restore(restore)
            .await
            .map_err(to_s3_error)?;
        let (trail, point) = (&self.request.trail, restore.point.as_str());
        trail.argument("path", input.path.into());
        trail.argument("point", point.into());
        Ok(restore)
    }

    pub(crate) async fn get_restore(
        &self,
        input: &HistoryInput,
    ) -> Result<GetRestoreOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let newest = self
            .metadata
            .newest_restore(context.bucket.id)
            .await
            .map_err(error_converter(&input.bucket))?
            .map(|it| self.shown_restore(it, &context));
        // The report names keys, and the caller was authorized only for `input.path`. So return
        // only a restore within that path.
        Ok(newest.filter(|it| match is_folder(&input.path) {
            true => it.prefix.starts_with(&input.path),
            false => it.is_s3_request && it.prefix == input.path,
        }))
    }

    pub(crate) async fn cancel_restore(&self, input: HistoryInput) -> Result<Restore, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        access::authorize_restore_of(&self.request, &context, &input.path)?;
        let Some(restore) = self
            .get_restore(&input)
            .await?
            .filter(|it| it.is_s3_request)
        else {
            let message = "No restore of this path is running, or an administrator started it.";
            return Err(S3Error::message(ErrorCode::InvalidBucketState, message));
        };
        let cancelled = self
            .metadata
            .cancel_restore(&context.bucket.name, Some(restore.undo_snapshot));
        let cancelled = cancelled.await.map_err(error_converter(&input.bucket))?;
        Ok(self.shown_restore(cancelled, &context))
    }
}

fn restore_request(input: &HistoryInput, requester: Requester, origin: Origin) -> RestoreRequest {
    RestoreRequest {
        bucket: requester.bucket.clone(),
        point: input.point.clone(),
        prefix: input.path.clone(),
        keep_new: input.keep_new || input.point.is_none(),
        old_access: false,
        origin,
        requester: Some(requester),
    }
}

fn cursor(input: &HistoryInput) -> Result<DiffCursor, S3Error> {
    let parse = |token: &str| {
        let message = "The continuation token provided is incorrect";
        DiffCursor::parse(token)
            .map_err(|_| S3Error::invalid_argument(message, "continuation-token", token))
    };
    input
        .continuation
        .as_deref()
        .map_or(Ok(DiffCursor::default()), parse)
}

/// Returns a function that converts metadata errors. An unknown snapshot or a time outside the
/// window is reported as such. Only requests that name a past state in place of a bucket get
/// `NoSuchBucket` for them.
fn error_converter(bucket: &BucketName) -> impl Fn(MetadataError) -> S3Error {
    move |error| match error {
        MetadataError::History(HistoryError::OutsideWindow(message)) => {
            S3Error::invalid_request(message)
        }
        other => Target::bucket(bucket).snapshot_error(other),
    }
}
