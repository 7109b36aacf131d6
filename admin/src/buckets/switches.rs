//! Reads and changes the on/off settings of a bucket. The router binds [`set`] to the route of each
//! row of [`SWITCHES`].
//!
//! A switch has a row in the table `bucket_settings` only while it differs from its default. The
//! exception is [`SAFE_POINTS`].

use holdfast_admin_api::buckets::switches::{BucketSwitches, SWITCHES, Switch};
use holdfast_admin_api::endpoint::route::DoneView;
use holdfast_metadata::model::Bucket;
use serde::Deserialize;

use crate::catalog::Catalog;
use crate::http::route::{Incoming, Reply, done};
use crate::snapshots::find_bucket;

/// This switch is stored with the bucket's replication settings, and has a metadata command of its
/// own, because turning it off also drops the bucket's automatic snapshots.
const SAFE_POINTS: &str = "safe_points";

/// The request body of every switch.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SwitchBody {
    enabled: bool,
}

/// Turns `switch` on or off for the bucket in the request's path.
pub(crate) async fn set(catalog: &Catalog, switch: &Switch, request: &Incoming) -> Reply<DoneView> {
    let bucket = request.bucket().expect("a switch's path names a bucket");
    let SwitchBody { enabled } = request.checked.json()?;
    let metadata = &catalog.metadata;
    if switch.name == SAFE_POINTS {
        find_bucket(catalog, bucket).await?;
        metadata.set_safe_points(bucket, enabled).await?;
    } else {
        let state = if enabled { "on" } else { "off" };
        let value = (enabled != switch.default).then(|| state.to_owned());
        metadata
            .set_bucket_setting(bucket, switch.name, value)
            .await?;
    }
    tracing::info!(bucket, switch = switch.name, enabled, "set a bucket switch");
    let result = match enabled {
        true => switch.text.turned_on,
        false => switch.text.turned_off,
    };
    done(format!("bucket {bucket} {result}"))
}

/// Returns the state of all switches of `bucket`.
pub(super) async fn read(catalog: &Catalog, bucket: &Bucket) -> Reply<BucketSwitches> {
    let mut switches = BucketSwitches::default();
    for switch in SWITCHES {
        let is_on = if switch.name == SAFE_POINTS {
            !bucket.replication.has_no_safe_points
        } else {
            let value = catalog.metadata.bucket_setting(bucket.id, switch.name);
            value.await?.map_or(switch.default, |value| value == "on")
        };
        switches.set(switch, is_on);
    }
    Ok(switches)
}
