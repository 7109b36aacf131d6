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

/// The longest key as a row, as an entry and as XML.
const BYTES_PER_ENTRY: u64 = 4 << 10;
/// The document, its tree, the operation's input, and the rows or results for each of its keys or parts.
const BYTES_PER_DOCUMENT_BYTE: u64 = 6;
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
        caller: Caller,
        route: &Route,
        body_len: Option<u64>,
    ) -> Result<Self, S3Error> {
        let document_len = match parse::body_use(route.kind) {
            BodyUse::Document { max_len } => body_len.unwrap_or(u64::MAX).min(max_len as u64),
            BodyUse::None | BodyUse::Object => 0,
        };
        let bytes =
            document_len * BYTES_PER_DOCUMENT_BYTE + page_entries(route) as u64 * BYTES_PER_ENTRY;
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
        let mut share = match self
            .share
            .map_or_else(|| self.budget.try_acquire(len, self.sharer), Ok)
        {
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
