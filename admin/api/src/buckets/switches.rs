//! The table of bucket switches: the settings of a bucket that are either on or off.
//!
//! One row gives a switch its admin route and action, its field in [`BucketView`](super::BucketView),
//! its `holdfast admin bucket` subcommand, its line in `bucket show`, and its key in the cluster
//! file for `apply` and `export`. `docs/internals/contributing.md` lists the steps to add one.

mod declare;

use serde::{Deserialize, Serialize};

use self::declare::switches;
use crate::endpoint::route::{DoneView, Route};
use crate::endpoint::{ApiRequest, Endpoint as _, endpoints};

switches! {
    safe_points {
        default: true,
        /// Opts a bucket out of safe points, which drops them, or in again.
        route: SetBucketSafePoints "/admin/v1/buckets/{bucket}/safe-points",
        /// Whether the bucket keeps safe points while it is replicated. That is the default.
        body: SafePointsChoice,
        /// Whether the bucket has opted out of safe points.
        non_default_flag: has_no_safe_points,
        text: SwitchText {
            command_help: "Turn a replicated bucket's automatic snapshots (safe points) off, which \
                           frees their space, or on again",
            state_help: "Whether the bucket keeps safe points. They are on by default",
            turned_on: "keeps a safe point in each region that it is copied to",
            turned_off: "keeps no safe points: if a region is lost, objects that were deleted \
                         meanwhile can't be brought back",
            deleted_when_off: Some("its safe points are deleted"),
            in_show: Some(("safe points", "off")),
        },
    }
    streamed_uploads {
        default: false,
        /// Lets a bucket accept uploads of unknown length, or refuse them again.
        route: SetBucketStreamedUploads "/admin/v1/buckets/{bucket}/streamed-uploads",
        /// Whether a PutObject may omit its length.
        body: StreamedUploadsChoice,
        /// Whether it accepts uploads of unknown length.
        non_default_flag: streamed_uploads,
        text: SwitchText {
            command_help: "Let a bucket accept uploads of unknown length, as ffmpeg sends them, or \
                           refuse them again",
            state_help: "Whether the bucket accepts them. They are off by default",
            turned_on: "accepts uploads of unknown length",
            turned_off: "refuses uploads of unknown length",
            deleted_when_off: None,
            in_show: Some(("uploads", "also streamed")),
        },
    }
}

/// A bucket setting that is on or off.
pub struct Switch {
    /// The key in a cluster file and in the table `bucket_settings`.
    pub name: &'static str,
    /// Whether it is on in a new bucket.
    pub default: bool,
    /// The route that sets it. The route's action is the right that the caller needs.
    pub route: Route,
    /// The text that an operator sees.
    pub text: SwitchText,
    /// Builds the request that turns it on or off for the named bucket.
    pub request: fn(bucket: &str, is_on: bool) -> ApiRequest<DoneView>,
    non_default_flag: fn(&mut BucketSwitches) -> &mut bool,
}

/// The help and the messages of a [`Switch`].
pub struct SwitchText {
    /// The help of the subcommand.
    pub command_help: &'static str,
    /// The help of the subcommand's argument `on` or `off`.
    pub state_help: &'static str,
    /// The response after it was turned on. The text follows `bucket NAME`.
    pub turned_on: &'static str,
    /// The response after it was turned off.
    pub turned_off: &'static str,
    /// The warning in a plan of `apply`, if turning it off deletes data.
    pub deleted_when_off: Option<&'static str>,
    /// The label and the value that `bucket show` prints when the switch differs from its default.
    pub in_show: Option<(&'static str, &'static str)>,
}

impl Switch {
    /// Returns the name of the subcommand, which is also the last segment of the route's path.
    pub fn command(&self) -> &'static str {
        self.route.path.rsplit('/').next().unwrap_or_default()
    }
}

impl BucketSwitches {
    /// Returns whether `switch` is on.
    pub fn is_on(self, switch: &Switch) -> bool {
        self.non_default(switch).unwrap_or(switch.default)
    }

    /// Returns whether `switch` is on, or `None` if it has its default value.
    pub fn non_default(mut self, switch: &Switch) -> Option<bool> {
        (switch.non_default_flag)(&mut self).then_some(!switch.default)
    }

    /// Turns `switch` on or off.
    pub fn set(&mut self, switch: &Switch, is_on: bool) {
        *(switch.non_default_flag)(self) = is_on != switch.default;
    }
}
