//! Tables of MinIO-specific behaviour, and whether Holdfast translates, ignores or rejects each
//! item.
//!
//! `holdfast server` uses the table of environment variables. The gateway uses the permissions that
//! MinIO implies, and the policy checker uses the actions that only MinIO has. The importer uses
//! the rules for rewriting policies and lifecycle configurations. A security setting is always
//! translated or rejected, never ignored.

use self::Treatment::{Ignored, Protection, Refused, Translated};
use crate::action_matches;

/// How `holdfast server` handles a MinIO environment variable, or the same setting in MinIO's
/// volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Treatment {
    /// The setting has the same effect here.
    Translated,
    /// A security setting that has the same effect here. The text states the consequence for a
    /// store that lacks it.
    Protection(&'static str),
    /// A security setting that can't be translated. The text states the consequence of running
    /// without it.
    Refused(&'static str),
    /// A setting that is not about security. It is ignored with a warning.
    Ignored,
}

/// Each entry has a name pattern, a neutral value, and the treatment of all other values. The
/// neutral value, such as `off`, asks for nothing that needs handling. The first match is used.
#[rustfmt::skip]
const VARIABLES: &[(&str, &str, Treatment)] = &[
    ("MINIO_ROOT_USER*", "", Translated),
    ("MINIO_ROOT_PASSWORD*", "", Translated),
    ("MINIO_ACCESS_KEY", "", Translated),
    ("MINIO_ACCESS_KEY_FILE", "", Translated),
    ("MINIO_SECRET_KEY", "", Translated),
    ("MINIO_SECRET_KEY_FILE", "", Translated),
    ("MINIO_SITE_REGION", "", Translated),
    ("MINIO_REGION", "", Translated),
    ("MINIO_REGION_NAME", "", Translated),
    ("MINIO_DOMAIN", "", Translated),
    ("MINIO_VOLUMES", "", Translated),
    ("MINIO_DEFAULT_BUCKETS", "", Translated),
    ("MINIO_ADDRESS", "", Translated),
    ("MINIO_CONSOLE_ADDRESS", "", Translated),
    ("MINIO_SERVER_URL", "", Translated),
    ("MINIO_API_PORT_NUMBER", "", Translated),
    ("MINIO_CONSOLE_PORT_NUMBER", "", Translated),
    ("MINIO_IDENTITY_LDAP_SRV_RECORD_NAME", "", Ignored),
    ("MINIO_IDENTITY_LDAP_TLS_SKIP_VERIFY", "off", Ignored),
    ("MINIO_IDENTITY_LDAP_USER_DN_ATTRIBUTES", "", Ignored),
    ("MINIO_IDENTITY_LDAP_*", "", Translated),
    ("MINIO_CI_CD", "", Translated),
    ("MINIO_ROOTDRIVE_THRESHOLD_SIZE", "", Translated),
    ("MINIO_ROOTDISK_THRESHOLD_SIZE", "", Translated),
    ("MINIO_CONFIG_ENV_FILE", "config.env", Protection("The settings in that file have no effect.")),
    ("MINIO_DATA_DIR", "", Protection("The objects are not in that folder, and may be lost with the container.")),
    ("MINIO_CERTS_DIR", "", Protection("Objects and sign-ins cross the network unencrypted.")),
    ("MINIO_SCHEME", "http", Protection("Objects and sign-ins cross the network unencrypted.")),
    ("MINIO_BROWSER", "on", Protection("The console is on.")),
    ("MINIO_API_CORS_ALLOW_ORIGIN", "*", Protection("Web pages of every origin may send requests.")),
    ("MINIO_KMS_AUTO_ENCRYPTION", "off", Protection("Uploads that don't ask for encryption are stored unencrypted.")),
    ("MINIO_KMS_SECRET_KEY_FILE", "kms_master_key", Protection("The master key is stored beside the objects.")),
    ("MINIO_KMS_SECRET_KEY", "", Protection("The master key is stored beside the objects.")),
    ("MINIO_STORAGE_CLASS_STANDARD", "", Protection("Objects may have less parity than that.")),
    ("MINIO_KMS_KES_ENDPOINT", "off", Refused("The master key is stored beside the objects, unless encryption.md's settings give one.")),
    ("MINIO_KMS_SERVER", "off", Refused("The master key is stored beside the objects, unless encryption.md's settings give one.")),
    ("MINIO_POLICY_PLUGIN_URL", "off", Refused("Policies decide all requests, and the plugin is never asked.")),
    ("MINIO_POLICY_OPA_URL", "off", Refused("Policies decide all requests, and the plugin is never asked.")),
    ("MINIO_AUDIT_*_ENABLE*", "off", Refused("No audit log is kept, unless the section [audit] of the configuration names one.")),
    ("MINIO_API_ROOT_ACCESS", "on", Refused("The root key works.")),
    ("MINIO_WORM", "off", Refused("Objects can be changed, unless their bucket has object lock.")),
];

/// Parses a boolean setting, accepting the same words as MinIO.
pub fn switch(value: &str) -> Option<bool> {
    match &*value.trim().to_ascii_lowercase() {
        "on" | "true" | "t" | "1" | "yes" | "enabled" => Some(true),
        "off" | "false" | "f" | "0" | "no" | "disabled" => Some(false),
        _ => None,
    }
}

/// Returns the treatment of an environment variable with this value, and the variable's neutral
/// value (the one that needs no handling).
pub fn variable(name: &str, value: &str) -> (Treatment, &'static str) {
    let Some(&(_, neutral, treatment)) = VARIABLES.iter().find(|it| action_matches(it.0, name))
    else {
        return (Ignored, "");
    };
    let is_neutral =
        value == neutral || switch(value).is_some() && switch(value) == switch(neutral);
    (if is_neutral { Translated } else { treatment }, neutral)
}

/// Actions that AWS requires for the listed operations, but MinIO does not. A Deny of the action
/// still applies here.
const IMPLIED_RIGHTS: [(&str, &[&str]); 6] = [
    ("s3:PutObjectTagging", UPLOADS),
    // This applies only where the upload's ACL is ignored.
    ("s3:PutObjectAcl", UPLOADS),
    ("s3:GetObjectTagging", &["CopyObject"]),
    ("s3:GetObjectVersionTagging", &["CopyObject"]),
    // Without the permission, the response lists only the buckets that the caller may list or get
    // the location of.
    ("s3:ListAllMyBuckets", &["ListBuckets"]),
    // AWS requires this for revealing that an object does not exist.
    (
        "s3:ListBucket",
        &[
            "GetObject",
            "HeadObject",
            "GetObjectAttributes",
            "GetObjectTagging",
            "CopyObject",
            "UploadPartCopy",
        ],
    ),
];
const UPLOADS: &[&str] = &[
    "PutObject",
    "PostObject",
    "CopyObject",
    "CreateMultipartUpload",
    "UploadPart",
    "UploadPartCopy",
    "CompleteMultipartUpload",
];

/// Whether MinIO lets a caller who may run `operation` do so without an Allow of `action`.
pub fn is_implied(action: &str, operation: &str) -> bool {
    IMPLIED_RIGHTS
        .iter()
        .any(|it| it.0 == action && it.1.contains(&operation))
}

/// MinIO's actions for extensions that Holdfast rejects for everyone, so a Deny of them is always
/// satisfied.
const REFUSED_ACTIONS: [&str; 5] = [
    "s3:ForceDeleteBucket",
    "s3:ListenBucketNotification",
    "s3:ListenNotification",
    "s3:PutObjectFanOut",
    "s3:ResetBucketReplicationState",
];

/// Whether the pattern matches an action that only MinIO has.
pub fn has_refused_action(pattern: &str) -> bool {
    REFUSED_ACTIONS.iter().any(|it| action_matches(pattern, it))
}

/// Pairs of actions. MinIO authorizes requests for the second action by the first, so allowing only
/// the second has no effect there.
pub(crate) const AUTHORIZED_BY: [(&str, &str); 7] = [
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:GetBucketPolicy", "s3:GetBucketAcl"),
    ("s3:PutBucketPolicy", "s3:PutBucketAcl"),
];
/// Pairs of actions. In MinIO, an Allow of the first also allows the second.
pub(crate) const ALSO_ALLOWED: [(&str, &str); 1] = [("s3:ListBucket", "s3:ListBucketVersions")];
/// Pairs of actions. A Deny of the first must also deny the second here, to have the same effect as
/// in MinIO.
pub(crate) const ALSO_DENIED: [(&str, &str); 3] = [
    ALSO_ALLOWED[0],
    // In MinIO only a bucket policy can make objects public. Here these settings let ACLs do that.
    ("s3:PutBucketPolicy", "s3:PutBucketOwnershipControls"),
    ("s3:PutBucketPolicy", "s3:PutBucketPublicAccessBlock"),
];
/// The calls with which a user gets a temporary key for itself, which need no Allow. MinIO has only
/// the first.
pub(crate) const OWN_SESSION_ACTIONS: [&str; 2] = ["sts:AssumeRole", "sts:GetSessionToken"];

/// Completes the lifecycle rules that MinIO accepts and AWS does not.
pub fn translate_lifecycle(document: &str) -> String {
    with_filters(&with_noncurrent_days(document))
}

/// Removes empty filters, and then gives `<Filter/>` to each rule that has neither a filter nor a
/// prefix. In MinIO an empty filter is the same as none, and a rule without one applies to all
/// objects.
fn with_filters(document: &str) -> String {
    let empty = [
        "<And></And>",
        "<And/>",
        "<And />",
        "<Filter></Filter>",
        "<Filter/>",
        "<Filter />",
    ];
    let document = (empty.iter()).fold(document.to_owned(), |text, it| text.replace(it, ""));
    let complete = |piece: &str| match piece.strip_suffix("</Rule>") {
        Some(rule) if !rule.contains("<Filter") && !rule.contains("<Prefix") => {
            format!("{rule}<Filter/></Rule>")
        }
        _ => piece.to_owned(),
    };
    document.split_inclusive("</Rule>").map(complete).collect()
}

/// MinIO accepts "keep the N newest noncurrent versions" without a number of days, and AWS does
/// not. This adds one day, after which the older versions expire.
fn with_noncurrent_days(document: &str) -> String {
    const START: &str = "<NoncurrentVersionExpiration>";
    let document = document.replace("MaxNoncurrentVersions>", "NewerNoncurrentVersions>");
    let mut pieces = document.split(START);
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (element, _) = piece
            .split_once("</NoncurrentVersionExpiration>")
            .unwrap_or_default();
        result += START;
        if element.contains("<NewerNoncurrentVersions>") && !element.contains("<NoncurrentDays>") {
            result += "<NoncurrentDays>1</NoncurrentDays>";
        }
        result += piece;
    }
    result
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn security_settings_need_handling_only_with_a_non_neutral_value() {
        let of = |name, value| variable(name, value).0;
        assert_matches!(of("MINIO_AUDIT_WEBHOOK_ENABLE_splunk", "True"), Refused(_));
        assert_matches!(of("MINIO_BROWSER", "off"), Protection(_));
        assert_matches!(of("MINIO_API_ROOT_ACCESS", "nonsense"), Refused(_));
        assert_eq!(of("MINIO_AUDIT_WEBHOOK_ENABLE", "false"), Translated);
        assert_eq!(of("MINIO_API_CORS_ALLOW_ORIGIN", "*"), Translated);
        assert_eq!(
            of("MINIO_BROWSER_REDIRECT_URL", "https://a.example"),
            Ignored
        );
    }

    #[test]
    fn only_a_rule_without_a_filter_gets_one() {
        let filtered = "<Rule><Prefix>a</Prefix></Rule><Rule><Filter><Tag/></Filter></Rule>";
        assert_eq!(
            translate_lifecycle(&format!(
                "<A><Rule><ID>&lt;Filter</ID></Rule>{filtered}</A>"
            )),
            format!("<A><Rule><ID>&lt;Filter</ID><Filter/></Rule>{filtered}</A>")
        );
    }

    #[test]
    fn an_empty_filter_is_removed_if_the_rule_has_a_prefix() {
        let of = |inner: &str| translate_lifecycle(&format!("<Rule>{inner}</Rule>"));
        assert_eq!(
            of("<Filter></Filter><Prefix>a</Prefix>"),
            "<Rule><Prefix>a</Prefix></Rule>"
        );
        assert_eq!(of("<Filter><And/></Filter>"), "<Rule><Filter/></Rule>");
    }

    #[test]
    fn only_a_rule_without_days_gets_one() {
        let rule = |inner: &str| {
            format!(
                "<Rule><NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration><Filter/></Rule>"
            )
        };
        let (newer, day) = (
            "<NewerNoncurrentVersions>3</NewerNoncurrentVersions>",
            "<NoncurrentDays>1</NoncurrentDays>",
        );
        let month = rule(&format!("{newer}<NoncurrentDays>30</NoncurrentDays>"));
        assert_eq!(
            translate_lifecycle(&(rule(newer) + &month)),
            rule(&format!("{day}{newer}")) + &month
        );
    }
}
