//! Charges a request's document, its parsed form and its response to the memory budget.
//!
//! The share is taken before the document is read or a page is listed, and returned when the client has the response.
//! A small request takes none: the limit on requests bounds those.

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

use super::turns::FEW_KEYS;
use crate::request::Request;

/// The longest key as a row, as an entry and as XML.
const BYTES_PER_ENTRY: u64 = 4 << 10;
/// The document, its tree, the operation's input, and the rows or results for each of its keys or parts.
const BYTES_PER_DOCUMENT_BYTE: u64 = 6;
/// Rules are also converted, stored and journaled, each in a copy of its own.
const BYTES_PER_RULES_BYTE: u64 = 32;
/// To load the longest rules and write them out.
const STORED_RULES_BYTES: u64 = 4 << 20;
/// A response without a share may wait for one if it is no longer than this, as a page of parts is.
const MAX_WAITING_BYTES: u64 = 384 << 10;
const FREE_BYTES: u64 = FEW_KEYS as u64 * BYTES_PER_ENTRY;

/// The memory of one request.
pub(super) struct DocumentMemory<'b> {
    budget: &'b Budget,
    sharer: Sharer,
    share: Option<Share>,
}

impl<'b> DocumentMemory<'b> {
    /// `body_len` is `None` if the request does not state it.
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
        // Addresses cost nothing, so all anonymous clients together get the part of one key.
        let caller = request
            .identity()
            .map_or(Caller::UNNAMED, |_| request.caller());
        let (sharer, mut share) = (caller.into(), None);
        if bytes > FREE_BYTES {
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

    /// Keeps as much as the response's document needs, until that has been sent. Only a read is refused for want of it.
    pub(super) async fn keep_for(
        self,
        response: Response<ResponseBody>,
        kind: OperationKind,
        is_read: bool,
    ) -> Result<Response<ResponseBody>, S3Error> {
        let is_document = !matches!(kind, OperationKind::GetObject | OperationKind::GetObjects);
        let len = response.body().size_hint().exact();
        let Some(len) = len.filter(|len| is_document && *len > FREE_BYTES) else {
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
        let charged = Bytes::from_owner(Charged {
            document,
            _share: share,
        });
        Ok(Response::from_parts(head, response::full(charged)))
    }
}

/// The connection may still hold these bytes after the response's body has ended.
struct Charged {
    document: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.document
    }
}

/// How many keys a request may list. 0 if it is no such listing.
pub(super) fn page_entries(route: &Route) -> usize {
    let parameter = match route.kind {
        OperationKind::ListObjects
        | OperationKind::ListObjectsV2
        | OperationKind::ListObjectVersions => "max-keys",
        OperationKind::ListMultipartUploads => "max-uploads",
        _ => return 0,
    };
    let requested = route.query.get(parameter).ok().flatten();
    let requested = requested.and_then(|it| it.parse().ok());
    requested.unwrap_or(MAX_KEYS).min(MAX_KEYS) as usize
}

fn slow_down(busy: Busy) -> S3Error {
    S3Error::slow_down(AbortReason::Memory, &busy.to_string(), 1)
}
