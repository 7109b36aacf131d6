//! Counts one request, however many attempts the pipeline makes and however it ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_identity::Identity;
use holdfast_metadata::identity::Context;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::ObjectBody;
use http::Response;

use super::Usage;
use super::traffic::{Count, Counters};

/// Counts its request when it is dropped, which also happens if the client disconnects.
#[derive(Debug, Default)]
pub(crate) struct RequestUsage {
    /// `None` while the request has neither a valid signature nor an existing bucket.
    counters: Option<Arc<Counters>>,
    /// The number of upload bytes counted so far. A second attempt reads them again, and must not
    /// count them twice.
    received: Option<Arc<AtomicU64>>,
}

impl RequestUsage {
    /// Assigns the request to the bucket's owner or, without a bucket, to the caller's account.
    pub(crate) fn assign(&mut self, usage: &Usage, caller: Option<&Identity>, context: &Context) {
        let bucket = context.bucket.as_deref();
        let owner = bucket.map(|it| (&it.access.owner, it.bucket.name.as_str()));
        let payer = owner.or(caller.map(|it| (&it.account, "")));
        self.counters =
            payer.map(|(account, name)| usage.0.traffic.counters(account, name, caller));
    }

    /// Returns the counters to which a download adds its bytes.
    pub(crate) fn counters(&self) -> Option<Arc<Counters>> {
        self.counters.clone()
    }

    /// Counts the bytes of an upload as they are read.
    pub(crate) fn count_upload(&mut self, mut body: ObjectBody) -> ObjectBody {
        let Some(counters) = self.counters() else {
            return body;
        };
        let (counted, mut read) = (Arc::clone(self.received.get_or_insert_default()), 0);
        let count = move |piece: &Bytes| {
            read += piece.len() as u64;
            let before = counted.fetch_max(read, Ordering::Relaxed);
            counters.add(Count::ReceivedBytes, read.saturating_sub(before));
        };
        body.stream = body.stream.inspect_ok(count).boxed();
        body
    }

    /// Counts the result, if it is an error.
    pub(crate) fn count_result<B>(&self, result: &Result<Response<B>, S3Error>) {
        let Some(counters) = &self.counters else {
            return;
        };
        let status = (result.as_ref()).map_or_else(S3Error::status, Response::status);
        let count = match result {
            Err(error) if error.code() == ErrorCode::SlowDown => Count::Throttled,
            _ if status.is_server_error() => Count::ServerErrors,
            _ if status.is_client_error() => Count::ClientErrors,
            _ => return,
        };
        counters.add(count, 1);
    }
}

impl Drop for RequestUsage {
    fn drop(&mut self) {
        if let Some(counters) = &self.counters {
            counters.add(Count::Requests, 1);
        }
    }
}
