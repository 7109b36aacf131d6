//! The API for the alert webhook.

use crate::endpoint::endpoints;
use crate::endpoint::route::DoneView;

endpoints! {
    /// Posts a test message to the responding worker's alert webhook.
    TestAlerts: POST "/admin/v1/alerts/test",
        () => DoneView;
}
