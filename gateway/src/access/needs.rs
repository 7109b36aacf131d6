//! The IAM actions that each operation needs, and on which resource.
//!
//! The match in [`rule`] is exhaustive, so a new operation does not compile until it has an action.
//!
//! A past state is a bucket as of a snapshot or an earlier time.

use holdfast_s3::header;
use holdfast_s3::op::OperationKind;

use super::facts::Facts;

/// The resource on which an action is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The caller's account.
    Account,
    /// A bucket that does not exist yet, so only the caller's own policies apply.
    NewBucket,
    /// The bucket.
    Bucket,
    /// An object key, regardless of the object stored under it. Writes and deletes have this scope.
    Key,
    /// A stored version, whose ACL and tags apply.
    Version,
    /// Each object key that the request's XML body lists.
    EachKey,
}

/// An action on a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Need {
    pub(super) action: &'static str,
    pub(super) scope: Scope,
}

/// An operation's primary action.
struct Rule {
    scope: Scope,
    action: &'static str,
    /// The action if the request names a version.
    versioned: &'static str,
}

pub(super) const LIST_BUCKET: &str = "s3:ListBucket";
pub(super) const PUT_OBJECT_TAGGING: &str = "s3:PutObjectTagging";
pub(super) const PUT_OBJECT_ACL: &str = "s3:PutObjectAcl";
/// Needed in addition to each action on a past state, on the same resource.
pub(super) const READ_HISTORY: &str = "holdfast:ReadHistory";
const BYPASS: &str = "s3:BypassGovernanceRetention";

#[rustfmt::skip]
const fn rule(kind: OperationKind) -> Rule {
    use OperationKind as Op;
    use Scope::{Account, Bucket, EachKey, Key, NewBucket, Version};
    const fn on(scope: Scope, action: &'static str) -> Rule {
        Rule { scope, action, versioned: action }
    }
    const fn with_versioned(scope: Scope, action: &'static str, versioned: &'static str) -> Rule {
        Rule { scope, action, versioned }
    }
    match kind {
        Op::ListBuckets => on(Account, "s3:ListAllMyBuckets"),
        Op::CreateBucket => on(NewBucket, "s3:CreateBucket"),
        Op::DeleteBucket => on(Bucket, "s3:DeleteBucket"),
        Op::HeadBucket | Op::ListObjects | Op::ListObjectsV2 => on(Bucket, LIST_BUCKET),
        Op::ListObjectVersions => on(Bucket, "s3:ListBucketVersions"),
        Op::ListMultipartUploads => on(Bucket, "s3:ListBucketMultipartUploads"),

        Op::GetObject | Op::HeadObject => with_versioned(Version, "s3:GetObject", "s3:GetObjectVersion"),
        Op::GetObjects => on(EachKey, "s3:GetObject"),
        Op::GetObjectAttributes => with_versioned(Version, "s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"),
        Op::RestoreObject => on(Version, "s3:RestoreObject"),
        Op::PutObject | Op::PostObject | Op::CopyObject | Op::RenameObject | Op::CreateMultipartUpload
        | Op::UploadPart | Op::UploadPartCopy | Op::CompleteMultipartUpload => on(Key, "s3:PutObject"),
        Op::ListParts => on(Key, "s3:ListMultipartUploadParts"),
        Op::AbortMultipartUpload => on(Key, "s3:AbortMultipartUpload"),
        Op::DeleteObject => with_versioned(Key, "s3:DeleteObject", "s3:DeleteObjectVersion"),
        Op::DeleteObjects => on(EachKey, "s3:DeleteObject"),

        Op::GetObjectTagging => with_versioned(Version, "s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
        Op::PutObjectTagging => with_versioned(Version, PUT_OBJECT_TAGGING, "s3:PutObjectVersionTagging"),
        Op::DeleteObjectTagging => with_versioned(Version, "s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
        Op::GetObjectAcl => with_versioned(Version, "s3:GetObjectAcl", "s3:GetObjectVersionAcl"),
        Op::PutObjectAcl => with_versioned(Version, PUT_OBJECT_ACL, "s3:PutObjectVersionAcl"),
        Op::GetObjectRetention => on(Version, "s3:GetObjectRetention"),
        Op::PutObjectRetention => on(Version, "s3:PutObjectRetention"),
        Op::GetObjectLegalHold => on(Version, "s3:GetObjectLegalHold"),
        Op::PutObjectLegalHold => on(Version, "s3:PutObjectLegalHold"),

        Op::CreateGroup => on(Bucket, "s3:CreateAtomicGroup"),
        Op::GetGroup => on(Bucket, "s3:GetAtomicGroup"),
        Op::CommitGroup => on(Bucket, "s3:CommitAtomicGroup"),
        Op::AbortGroup => on(Bucket, "s3:AbortAtomicGroup"),

        Op::CreateSnapshot => on(Bucket, "holdfast:CreateSnapshot"),
        Op::ListSnapshots => on(Bucket, "holdfast:ListSnapshots"),
        Op::DeleteSnapshot => on(Bucket, "holdfast:DeleteSnapshot"),
        Op::ListChanges => on(Bucket, "holdfast:ReadChanges"),
        Op::ListHistory | Op::PreviewRestore | Op::StartRestore | Op::GetRestore | Op::CancelRestore => on(Bucket, READ_HISTORY),
        Op::SetHistoryWindow => on(Bucket, "holdfast:SetHistoryWindow"),
        Op::CreatePin | Op::ListPins | Op::DeletePin => on(Bucket, "holdfast:PinObjects"),
        Op::GetUsage => on(Account, "holdfast:ReadUsage"),
        Op::GetFolderUsage => on(Bucket, "holdfast:ReadUsage"),

        Op::GetBucketLocation => on(Bucket, "s3:GetBucketLocation"),
        Op::GetBucketVersioning => on(Bucket, "s3:GetBucketVersioning"),
        Op::PutBucketVersioning => on(Bucket, "s3:PutBucketVersioning"),
        Op::GetBucketTagging => on(Bucket, "s3:GetBucketTagging"),
        Op::PutBucketTagging | Op::DeleteBucketTagging => on(Bucket, "s3:PutBucketTagging"),
        Op::GetBucketCors => on(Bucket, "s3:GetBucketCORS"),
        Op::PutBucketCors | Op::DeleteBucketCors => on(Bucket, "s3:PutBucketCORS"),
        Op::GetBucketEncryption => on(Bucket, "s3:GetEncryptionConfiguration"),
        Op::PutBucketEncryption | Op::DeleteBucketEncryption => on(Bucket, "s3:PutEncryptionConfiguration"),
        Op::GetObjectLockConfiguration => on(Bucket, "s3:GetBucketObjectLockConfiguration"),
        Op::PutObjectLockConfiguration => on(Bucket, "s3:PutBucketObjectLockConfiguration"),
        Op::GetBucketLifecycleConfiguration => on(Bucket, "s3:GetLifecycleConfiguration"),
        Op::PutBucketLifecycleConfiguration | Op::DeleteBucketLifecycle => on(Bucket, "s3:PutLifecycleConfiguration"),
        Op::GetBucketNotificationConfiguration => on(Bucket, "s3:GetBucketNotification"),
        Op::PutBucketNotificationConfiguration => on(Bucket, "s3:PutBucketNotification"),
        Op::GetBucketReplication => on(Bucket, "s3:GetReplicationConfiguration"),
        Op::PutBucketReplication | Op::DeleteBucketReplication => on(Bucket, "s3:PutReplicationConfiguration"),
        Op::GetBucketAcl => on(Bucket, "s3:GetBucketAcl"),
        Op::PutBucketAcl => on(Bucket, "s3:PutBucketAcl"),
        Op::GetBucketOwnershipControls => on(Bucket, "s3:GetBucketOwnershipControls"),
        Op::PutBucketOwnershipControls | Op::DeleteBucketOwnershipControls => on(Bucket, "s3:PutBucketOwnershipControls"),
        Op::GetPublicAccessBlock => on(Bucket, "s3:GetBucketPublicAccessBlock"),
        Op::PutPublicAccessBlock | Op::DeletePublicAccessBlock => on(Bucket, "s3:PutBucketPublicAccessBlock"),
        Op::GetBucketPolicy => on(Bucket, "s3:GetBucketPolicy"),
        Op::PutBucketPolicy => on(Bucket, "s3:PutBucketPolicy"),
        Op::DeleteBucketPolicy => on(Bucket, "s3:DeleteBucketPolicy"),
        Op::GetBucketPolicyStatus => on(Bucket, "s3:GetBucketPolicyStatus"),
        Op::GetBucketWebsite => on(Bucket, "s3:GetBucketWebsite"),
        Op::PutBucketWebsite => on(Bucket, "s3:PutBucketWebsite"),
        Op::DeleteBucketWebsite => on(Bucket, "s3:DeleteBucketWebsite"),
        Op::GetBucketLogging => on(Bucket, "s3:GetBucketLogging"),
        Op::GetBucketRequestPayment => on(Bucket, "s3:GetBucketRequestPayment"),
        Op::GetBucketAccelerateConfiguration => on(Bucket, "s3:GetAccelerateConfiguration"),
    }
}

impl Need {
    /// Returns the additional action that this one needs on a past state.
    pub(super) const fn on_past_state(self) -> Self {
        Self {
            action: READ_HISTORY,
            ..self
        }
    }
}

/// Returns the action that the operation needs when it names no version.
pub const fn action_of(kind: OperationKind) -> &'static str {
    rule(kind).action
}

/// Returns the operation's primary action.
pub(super) const fn main(kind: OperationKind, version_id: Option<&str>) -> Need {
    let rule = rule(kind);
    Need {
        scope: rule.scope,
        action: match version_id {
            Some(_) => rule.versioned,
            None => rule.action,
        },
    }
}

/// Returns the operation's primary action, followed by the other actions that it or its headers
/// need.
pub(super) fn all(
    kind: OperationKind,
    version_id: Option<&str>,
    facts: &Facts,
) -> impl Iterator<Item = Need> {
    use OperationKind as Op;
    let main = main(kind, version_id);
    let has = |name| facts.header(name).is_some();
    let is_true = |name| {
        let value = facts.header(name);
        value.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    };
    let mut extra_actions = [None; 4];
    match kind {
        Op::PutObject | Op::PostObject | Op::CopyObject | Op::CreateMultipartUpload => {
            let retains =
                has(header::OBJECT_LOCK_MODE) || has(header::OBJECT_LOCK_RETAIN_UNTIL_DATE);
            extra_actions = [
                (!facts.tags.is_empty()).then_some(PUT_OBJECT_TAGGING),
                facts.grants_to_others().then_some(PUT_OBJECT_ACL),
                retains.then_some("s3:PutObjectRetention"),
                has(header::OBJECT_LOCK_LEGAL_HOLD).then_some("s3:PutObjectLegalHold"),
            ];
        }
        Op::CreateBucket => {
            let locks = is_true(header::BUCKET_OBJECT_LOCK_ENABLED);
            extra_actions = [
                facts.grants_to_others().then_some("s3:PutBucketAcl"),
                facts
                    .enables_acls()
                    .then_some("s3:PutBucketOwnershipControls"),
                locks.then_some("s3:PutBucketObjectLockConfiguration"),
                locks.then_some("s3:PutBucketVersioning"),
            ];
        }
        Op::ListChanges | Op::CreatePin | Op::ListPins | Op::DeletePin => {
            extra_actions[0] = Some(LIST_BUCKET)
        }
        Op::GetFolderUsage => extra_actions[0] = Some(LIST_BUCKET),
        _ if has_history_path(kind) => extra_actions[0] = Some(LIST_BUCKET),
        Op::GetObjectAttributes => {
            extra_actions[0] = Some(self::main(Op::GetObject, version_id).action)
        }
        Op::DeleteObject | Op::PutObjectRetention => {
            extra_actions[0] = is_true(header::BYPASS_GOVERNANCE).then_some(BYPASS);
        }
        _ => {}
    }
    let is_conditional = matches!(
        kind,
        Op::PutObject
            | Op::PostObject
            | Op::CopyObject
            | Op::RenameObject
            | Op::CompleteMultipartUpload
            | Op::DeleteObject
    );
    let read = (is_conditional && facts.compares_etag())
        .then(|| self::main(Op::GetObject, version_id).action);
    let replicate = match kind {
        Op::PutObject | Op::CompleteMultipartUpload => Some("s3:ReplicateObject"),
        Op::DeleteObject => Some("s3:ReplicateDelete"),
        _ => None,
    };
    let replicate = replicate.filter(|_| has(header::REPLICA));
    let extra_actions = extra_actions.into_iter().chain([read, replicate]).flatten();
    std::iter::once(main).chain(extra_actions.map(move |action| Need { action, ..main }))
}

/// Returns whether the operation lists or restores the history of the folder or file in its `path`
/// parameter. Such an operation also needs permission to list that path.
pub(super) fn has_history_path(kind: OperationKind) -> bool {
    rule(kind).action == READ_HISTORY
}

/// Returns the operation whose action must be allowed on a version that the operation `kind` looks
/// up.
pub(super) const fn operation_for_lookup(kind: OperationKind) -> OperationKind {
    match rule(kind).scope {
        Scope::Version => kind,
        // The source of a copy or a rename, or a key of GetObjects.
        _ => OperationKind::GetObject,
    }
}

/// Looks up an action by name, ignoring case. Also returns the first operation that needs it.
pub(super) fn of_action(name: &str) -> Option<(OperationKind, Need)> {
    let bypass = Need {
        action: BYPASS,
        scope: Scope::Key,
    };
    let primary_actions = OperationKind::ALL
        .iter()
        .flat_map(|kind| [None, Some("")].map(|version_id| (*kind, main(*kind, version_id))));
    primary_actions
        .chain([(OperationKind::DeleteObject, bypass)])
        .find(|(_, need)| need.scope != Scope::EachKey && need.action.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use holdfast_s3::route::{OPERATIONS, Verb};

    use super::*;

    /// A read-only key or policy allows `s3:Get*` and `s3:List*`.
    #[test]
    fn only_reads_have_actions_that_begin_with_get_or_list() {
        for entry in OPERATIONS {
            let Some(kind) = entry.built else { continue };
            let is_read =
                matches!(entry.verb, Verb::Get | Verb::Head) || kind == OperationKind::GetObjects;
            for version_id in [None, Some("v")] {
                let action = main(kind, version_id).action;
                let reads = action.starts_with("s3:Get") || action.starts_with("s3:List");
                assert_eq!(
                    reads,
                    is_read && action.starts_with("s3:"),
                    "{}",
                    entry.name
                );
            }
        }
    }
}
