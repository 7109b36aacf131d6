//! Charges a request's *document* (its XML or JSON body), its parsed form and its response to the
//! memory budget.
//!
//! The memory is reserved before the document is read or a page is listed, and released when the
//! response has been sent. Small requests reserve nothing, because the limit on concurrent requests
//! bounds their memory.

use bytes::Bytes;
use holdfast_erasure::{Budget, Busy, Share, Sharer};
use holdfast_net::server::AbortReason;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{MAX_KEYS, OperationKind};
use holdfast_s3::parse::{self, BodyUse};
use holdfast_s3::response::{self, ResponseBody};
use holdfast_s3::route::Route;
use holdfast_types::caller::Caller;
use http::Response;
use http_body::Body;
use http_body_util::BodyExt as _;

use super::fair_queue::FEW_KEYS;
use crate::request::Request;

/// Memory per listing entry: the longest key as a row, as an entry and as XML.
const BYTES_PER_ENTRY: u64 = 4 << 10;
/// Memory per document byte. Covers the document, its parse tree, the operation's input, and the
/// rows or results for its keys or parts.
const BYTES_PER_DOCUMENT_BYTE: u64 = 6;
/// Memory per byte of a lifecycle or replication configuration. Its rules are also converted,
/// stored and written to the metadata journal, and each step makes a copy.
const BYTES_PER_RULES_BYTE: u64 = 32;
/// Memory to load and serialize the largest rule set.
const STORED_RULES_BYTES: u64 = 4 << 20;
/// Maximum size of a response that may wait for memory without a prior reservation. A ListParts
/// response fits.
const MAX_WAITING_BYTES: u64 = 384 << 10;
const UNCHARGED_BYTES: u64 = FEW_KEYS as u64 * BYTES_PER_ENTRY;

/// The memory reservation of one request.
pub(super) struct DocumentMemory<'b> {
    budget: &'b Budget,
    sharer: Sharer,
    share: Option<Share>,
}

impl<'b> DocumentMemory<'b> {
    /// Reserves the memory that a request will need. `body_len` is `None` if the request does not
    /// state it.
    pub(super) async fn reserve(
        budget: &'b Budget,
        request: &Request,
        route: &Route,
        body_len: Option<u64>,
    ) -> Result<Self, S3Error> {
        let len = |max_len| body_len.unwrap_or(u64::MAX).min(max_len as u64);
        let bytes = match (parse::body_use(route.kind), route.kind) {
            (rules @ BodyUse::Document { max_len }, _) if rules == BodyUse::RULES => {
                len(max_len) * BYTES_PER_RULES_BYTE
            }
            (BodyUse::Document { max_len }, _) => len(max_len) * BYTES_PER_DOCUMENT_BYTE,
            (
                _,
                OperationKind::GetBucketLifecycleConfiguration
                | OperationKind::GetBucketReplication,
            ) => STORED_RULES_BYTES,
            _ => page_entries(route) as u64 * BYTES_PER_ENTRY,
        };
        // Clients can change their address at no cost, so all anonymous clients share the allowance
        // of one access key.
        let caller = request
            .identity()
            .map_or(Caller::UNNAMED, |_| request.caller());
        let (sharer, mut share) = (caller.into(), None);
        if bytes > UNCHARGED_BYTES {
            share = Some(
                Box::pin(budget.acquire(bytes, sharer))
                    .await
                    .map_err(slow_down)?,
            );
        }
        Ok(Self {
            budget,
            sharer,
            share,
        })
    }

    /// Holds enough memory for the response document until it has been sent. Only reads are
    /// rejected for lack of memory.
    pub(super) async fn reserve_for_response(
        self,
        response: Response<ResponseBody>,
        kind: OperationKind,
        is_read: bool,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let is_document = !matches!(kind, OperationKind::GetObject | OperationKind::GetObjects);
        let len = response.body().size_hint().exact();
        let Some(len) = len.filter(|len| is_document && *len > UNCHARGED_BYTES) else {
            return Ok(response);
        };
        let share = match self.share {
            Some(share) => Ok(share),
            None if is_read && len <= MAX_WAITING_BYTES => {
                Box::pin(self.budget.acquire(len, self.sharer)).await
            }
            None => self.budget.try_acquire(len, self.sharer),
        };
        let mut share = match share {
            Ok(share) => share,
            Err(busy) if is_read => return Err(slow_down(busy)),
            Err(_) => return Ok(response),
        };
        share.resize(len);
        let (head, body) = response.into_parts();
        let document = Box::pin(body.collect()).await?.to_bytes();
        let charged = Bytes::from_owner(ChargedDocument {
            document,
            _share: share,
        });
        Ok(Response::from_parts(head, response::full(charged)))
    }
}

/// A document with its memory reservation. The connection may still hold the bytes after the
/// response body has ended.
struct ChargedDocument {
    document: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for ChargedDocument {
    fn as_ref(&self) -> &[u8] {
        &self.document
    }
}

/// Returns the maximum number of keys that a request may list, or 0 for other operations.
pub(super) fn page_entries(route: &Route) -> usize {
    let parameter = match route.kind {
        OperationKind::ListObjects
        | OperationKind::ListObjectsV2
        | OperationKind::ListObjectVersions => "max-keys",
        OperationKind::ListMultipartUploads => "max-uploads",
        OperationKind::GetUsage | OperationKind::GetFolderUsage => return MAX_KEYS as usize,
        _ => return 0,
    };
    let requested = route.query.get(parameter).ok().flatten();
    let requested = requested.and_then(|it| it.parse().ok());
    requested.unwrap_or(MAX_KEYS).min(MAX_KEYS) as usize
}

fn slow_down(busy: Busy) -> S3Error {
    S3Error::slow_down(AbortReason::Memory, &busy.to_string(), 1)
}
