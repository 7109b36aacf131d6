//! The API for imports.
//!
//! An *import* copies a bucket from another store while clients already use it here. The source is
//! a *link* (a registered S3 service), or a *volume* (the data folders of a stopped MinIO). A
//! *mirror* sends the bucket's new writes back to the source. A *release* deletes MinIO's files
//! once their objects are copied.

use holdfast_model::links::ImportPhase;
use serde::{Deserialize, Serialize};

use super::registry::LinkFields;
use super::routes::KeyProblem;
use crate::endpoint::endpoints;

endpoints! {
    /// Lists the buckets of another store.
    FindImportBuckets: POST "/admin/v1/import-source/buckets",
        LinkFields => SourceBucketsView, all_rights(), slow();
    /// Lists the buckets at a link; none if its key may not list them.
    ListLinkBuckets(name): GET "/admin/v1/links/{name}/buckets",
        () => SourceBucketsView, all_rights(), slow();
    /// Checks one page of a bucket of another store, and changes nothing.
    PreviewImport: POST "/admin/v1/import-source/preview",
        PreviewRequest => PreviewView, all_rights(), slow();
    /// Starts to import a bucket. Clients can use it from then on.
    StartImport(name): PUT "/admin/v1/imports/{name}",
        NewImport => StartedView, created(), all_rights(), slow();
    /// Lists the imports with their progress.
    ListImports: GET "/admin/v1/imports",
        () => ImportsView;
    /// Starts the next `step` of an import: `sync`, `verify`, `finish`, `release` or `stop`. `add` only names keys.
    AdvanceImport(name): POST "/admin/v1/imports/{name}",
        ImportOrder => ImportView, accepted(), all_rights(), slow();
    /// Checks one page of the source of a finished import for objects that clients have written there since.
    FindLateWrites(name): POST "/admin/v1/imports/{name}/late-writes",
        LateWritesRequest => LateWritesView, all_rights(), slow();
    /// Forecasts the release of MinIO's volume. With `start` it also begins it, and with `retire` it ends a released volume instead.
    ReleaseVolume(name): POST "/admin/v1/links/{name}/release",
        VolumeRequest => VolumeView, all_rights(), slow();
}

/// A request to inspect, release or retire MinIO's volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct VolumeRequest {
    /// Renames `.minio.sys` and removes the link, unless buckets are in use.
    #[serde(default)]
    pub retire: bool,
    /// Begins the release. Fails, and deletes nothing, if the forecast has obstacles.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub start: bool,
    /// The buckets to forecast or release; all if it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub buckets: Vec<String>,
    /// Allows keys to survive the loss of fewer drives than in MinIO.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_less_parity: bool,
}

/// The data that remains on MinIO's volume. `buckets_in_use`, `kept_buckets` and `renamed` are filled with `retire`,
/// `left_out` always, and the others without it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VolumeView {
    /// Files that belong to no object.
    pub loose_files: PathSample,
    /// Keys with a version that too few drives have, or about which the drives disagree.
    pub remnants: PathSample,
    /// Multipart uploads that were never completed.
    pub open_uploads: u64,
    /// Buckets that have an open import, or objects and no import.
    pub buckets_in_use: Vec<String>,
    /// Buckets whose import has finished, and of which the volume still has objects.
    pub kept_buckets: Vec<String>,
    /// The new paths of `.minio.sys`.
    pub renamed: Vec<String>,
    /// Reasons why the release would not start.
    pub obstacles: Vec<String>,
    /// The objects, settings and users that this store lacks, or has in a weaker form.
    pub left_out: Vec<String>,
    /// `null` while a drive or a bucket's files are missing.
    pub space: Option<ReleaseSpaceView>,
}

/// The space of a release, in raw bytes on all drives together.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReleaseSpaceView {
    /// The copies that it still has to make.
    pub copy_bytes: u64,
    /// The free space that it needs at its start.
    pub needed_bytes: u64,
    /// The part of that which is not free.
    pub missing_bytes: u64,
    /// The same as a sentence.
    pub text: String,
}

/// A number of paths, and the first of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PathSample {
    /// All of them.
    pub count: u64,
    /// Up to 20.
    pub first: Vec<String>,
}

/// A page of a source to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct LateWritesRequest {
    /// The `next` of the page before.
    pub after: Option<String>,
}

/// The objects of one page that only the source has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct LateWritesView {
    /// Their keys.
    pub keys: Vec<KeyProblem>,
    /// The versions that were checked.
    pub versions: u64,
    /// Why the source can't be listed, as after it was turned off.
    pub unreachable: Option<String>,
    /// `null` on the last page.
    pub next: Option<String>,
}

/// The buckets of another store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SourceBucketsView {
    /// Their names.
    pub buckets: Vec<String>,
}

/// A page of a dry run to make.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PreviewRequest {
    /// The other store.
    pub source: LinkFields,
    /// Its bucket.
    pub bucket: String,
    /// The bucket's name here, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target_bucket: Option<String>,
    /// Settings to leave out, such as `lifecycle`.
    #[serde(default)]
    pub skip_settings: Vec<String>,
    /// Whether the import would have a mirror.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mirror_back: bool,
    /// The `next` of the page before.
    pub after: Option<String>,
}

/// A page of a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PreviewView {
    /// How the bucket's settings will differ; only on the first page.
    pub notes: Vec<String>,
    /// Reasons why the import would not start; likewise.
    pub obstacles: Vec<String>,
    /// Versions and delete markers.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// Those that can't be imported.
    pub problems: Vec<KeyProblem>,
    /// `null` on the last page.
    pub next: Option<String>,
}

/// An import to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewImport {
    /// The link that has the bucket.
    pub link: String,
    /// The bucket's name there, if it differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_bucket: Option<String>,
    /// Settings to leave out, such as `lifecycle`.
    #[serde(default)]
    pub skip_settings: Vec<String>,
    /// Whether writes and deletes are also sent to the source.
    #[serde(default)]
    pub mirror_back: bool,
}

/// An import that has started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StartedView {
    /// How the bucket's settings differ from the source's.
    pub notes: Vec<String>,
}

/// The next step of an import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
pub enum ImportOrder {
    /// Copies what is missing or was changed at the source.
    Sync {
        /// Also compares metadata, tags, locks and bytes.
        #[serde(default)]
        deep: bool,
        /// Removes imported versions that the source has deleted.
        #[serde(default)]
        delete: bool,
        /// Accepts that the source's bucket has become empty.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        allow_empty: bool,
        /// No client writes to the source any more, so reads need not consult it after this sync.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        switched: bool,
    },
    /// Makes later steps include keys that the source does not list.
    Add {
        /// The keys.
        keys: Vec<String>,
    },
    /// Compares both sides.
    Verify {
        /// Only their listings.
        #[serde(default)]
        quick: bool,
    },
    /// After a verification: compares all but the bytes again, and makes the bucket an ordinary one.
    Finish,
    /// For MinIO's volume: copies and verifies each key, deletes its files there, and then finishes.
    Release,
    /// Ends the import and its mirror, even if objects have not arrived.
    Stop,
}

/// All imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportsView {
    /// The oldest bucket first.
    pub imports: Vec<ImportView>,
}

/// An import, with the results of its running or last pass.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ImportView {
    /// The bucket.
    pub bucket: String,
    /// The source; `null` once it is no longer read.
    pub link: Option<String>,
    /// The source's address at the last step.
    pub source_url: Option<String>,
    /// The bucket's name at the source, if it differs.
    pub source_bucket: Option<String>,
    /// Whether the source serves keys that it does not list, as MinIO does.
    pub source_hides_keys: bool,
    /// Whether the source is the folders of a stopped MinIO.
    pub source_is_volume: bool,
    /// The free space that is missing to copy the bucket beside MinIO's files.
    pub missing_space_bytes: u64,
    /// Whether the running or last pass deletes MinIO's files.
    pub releases: bool,
    /// The region whose workers copy.
    pub region: String,
    /// `counting`, `copying`, `copied`, `verifying`, `verified`, `differs`, `finishing`, `locking`, `finished` or `stopping`.
    #[cfg_attr(test, schemars(with = "String"))]
    pub phase: ImportPhase,
    /// Versions and delete markers that the pass has handled.
    pub versions_done: u64,
    /// All of the source; 0 while they are counted.
    pub versions_total: u64,
    /// The size of `versions_done`, and the bytes received of the next versions.
    pub bytes_done: u64,
    /// The size of `versions_total`.
    pub bytes_total: u64,
    /// An estimate, from the pass's speed in the last minute.
    pub left_seconds: Option<u64>,
    /// Imported versions that the source has deleted since, and that are still here.
    pub deleted_at_source: u64,
    /// Those that the pass has removed here.
    pub removed: u64,
    /// Those of them that it has moved to `set_aside_bucket`, because the source may have lost them.
    pub set_aside: u64,
    /// `null` if there are none.
    pub set_aside_bucket: Option<String>,
    /// Keys and settings that are missing or differ.
    pub problems: u64,
    /// The first of those. The bucket's conflicts have all.
    pub first_problems: Vec<KeyProblem>,
    /// Why the pass is waiting.
    pub error: Option<String>,
}
