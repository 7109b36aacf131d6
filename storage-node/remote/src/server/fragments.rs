//! Handles requests that write and read fragments in the node's store.

use std::fmt;

use bytes::Bytes;
use holdfast_net::server::{Pipe, Splicer};
use holdfast_storage_node::LocalStore;
use holdfast_types::{Deleted, DriveId, FragmentHeader, FragmentId, FragmentStore, Prefetched};
use http::header::HeaderValue;
use http::request::Parts;
use http::{Method, Response};
use http_body::Body;

use super::response_body::ResponseBody;
use crate::frame::{COMMIT, Frames, checksum};
use crate::message::{
    BAD_BLOCKS, DELETED, Failure, MAX_LISTED, STORED, WAITED, describe, parse_header,
};
use crate::wanted::WantedFragment;

/// Answers a request for the fragments of a drive, or for one of them.
pub(super) async fn handle<B>(
    store: &LocalStore,
    drive: DriveId,
    fragment: Option<FragmentId>,
    head: &Parts,
    body: B,
) -> Result<Response<ResponseBody>, Failure>
where
    B: Body<Data = Bytes> + Send + Unpin,
    B::Error: fmt::Display,
{
    let Some(id) = fragment else {
        return match head.method {
            Method::GET => list(store, drive, head).await,
            _ => Err(unknown(head)),
        };
    };
    match head.method {
        Method::PUT => {
            let header = parse_header(id, &head.headers)?;
            write(store, drive, header, body).await?;
            Ok(ResponseBody::done())
        }
        Method::GET if parameter(head, "stat").is_some() => {
            let header = store.stat(drive, &id).await?;
            let mut response = Response::new(ResponseBody::default());
            describe(&header, response.headers_mut());
            Ok(response)
        }
        Method::GET if parameter(head, "prefetch").is_some() => {
            let header = parse_header(id, &head.headers)?;
            let (first, count) = (number(head, "first")?, number(head, "prefetch")?);
            let mut response = Response::new(ResponseBody::default());
            if store.prefetch(drive, &header, first, count).await? == Prefetched::AfterWaiting {
                response.headers_mut().insert(WAITED, 1.into());
            }
            Ok(response)
        }
        Method::GET => {
            let header = parse_header(id, &head.headers)?;
            let (first, count) = (number(head, "first")?, number(head, "count")?);
            match parameter(head, "verify") {
                Some(_) => verify(store, drive, &header, first, count).await,
                None => match splice(store, drive, &header, first, count, head).await? {
                    Some(response) => Ok(response),
                    None => read(store, drive, &header, first, count).await,
                },
            }
        }
        _ => Err(unknown(head)),
    }
}

/// Returns the response to a delete.
pub(super) fn deleted(deleted: Deleted) -> Response<ResponseBody> {
    let deleted = match deleted {
        Deleted::Removed => "removed",
        Deleted::Absent => "absent",
    };
    let mut response = ResponseBody::done();
    let deleted = HeaderValue::from_static(deleted);
    response.headers_mut().insert(DELETED, deleted);
    response
}

fn unknown(head: &Parts) -> Failure {
    Failure::invalid(format!("there is no {} {}", head.method, head.uri.path()))
}

async fn write<B>(
    store: &dyn FragmentStore,
    drive: DriveId,
    header: FragmentHeader,
    body: B,
) -> Result<(), Failure>
where
    B: Body<Data = Bytes> + Send + Unpin,
    B::Error: fmt::Display,
{
    let mut frames = Frames::new(body);
    let mut writer = store.create(drive, header.clone()).await?;
    for number in 0..header.blocks() {
        let len = header.block_len(number) as usize;
        let block = frames.block(number, len).await.map_err(Failure::invalid)?;
        writer.write_block(block).await?;
    }
    let end = frames.take(COMMIT.len()).await.map_err(Failure::invalid)?;
    if end != COMMIT[..] {
        return Err(Failure::invalid("the body does not end with a commit"));
    }
    Ok(writer.commit().await?)
}

async fn read(
    store: &dyn FragmentStore,
    drive: DriveId,
    header: &FragmentHeader,
    first: u64,
    count: u64,
) -> Result<Response<ResponseBody>, Failure> {
    let blocks = store.read(drive, header, first, count).await?.blocks;
    Ok(blocks_response(first, blocks))
}

/// Responds with stored checksums and unverified blocks, spliced straight from the page cache.
/// Returns `None` if splicing is not possible.
async fn splice(
    store: &LocalStore,
    drive: DriveId,
    header: &FragmentHeader,
    first: u64,
    count: u64,
    head: &Parts,
) -> Result<Option<Response<ResponseBody>>, Failure> {
    let prepare = || {
        head.headers.get(STORED)?;
        let splicer = head.extensions.get::<Splicer>()?;
        let len = store
            .splice_len(header, first, count)
            .filter(|len| *len >= splicer.min_bytes())?;
        let pipes = (0..len).step_by(Pipe::MAX_BYTES).map(|start| {
            let len = Pipe::MAX_BYTES.min(len - start);
            Pipe::open(len).map(|(pipe, writer)| (pipe, (writer, len)))
        });
        Some((splicer, pipes.collect::<Option<(Vec<_>, Vec<_>)>>()?))
    };
    let Some((splicer, (pipes, writers))) = prepare() else {
        return Ok(None);
    };
    let Some(checksums) = store.splice(drive, header, first, count, writers).await? else {
        return Ok(None);
    };
    let checksums: Bytes = checksums.into_iter().flat_map(u64::to_le_bytes).collect();
    let blocks = pipes.into_iter().map(|pipe| splicer.placeholder(pipe));
    let mut response = Response::new(
        [checksums]
            .into_iter()
            .chain(blocks)
            .collect::<ResponseBody>(),
    );
    response.headers_mut().insert(STORED, 1.into());
    Ok(Some(response))
}

/// Reads blocks from the device, and responds with only the position of the first bad one.
async fn verify(
    store: &dyn FragmentStore,
    drive: DriveId,
    header: &FragmentHeader,
    first: u64,
    count: u64,
) -> Result<Response<ResponseBody>, Failure> {
    let bad = store.first_bad_block(drive, header, first, count).await?;
    let mut response = Response::new(ResponseBody::default());
    if let Some(bad) = bad {
        let position = HeaderValue::from(bad - first);
        response.headers_mut().insert(BAD_BLOCKS, position);
    }
    Ok(response)
}

/// Responds with the first block of each fragment, numbered by its position in the request.
pub(super) async fn read_many(
    store: &dyn FragmentStore,
    drive: DriveId,
    wanted: Vec<WantedFragment>,
) -> Result<Response<ResponseBody>, Failure> {
    let headers = wanted.iter().map(WantedFragment::header);
    let headers = headers.collect::<Result<Vec<_>, _>>()?;
    let lens = headers.iter().map(|it| it.blob_len);
    if headers.len() > WantedFragment::MAX_COUNT
        || lens.fold(0, u64::saturating_add) > WantedFragment::MAX_BYTES
    {
        return Err(Failure::invalid(
            "a request reads at most 1000 fragments, of 16 MiB in all",
        ));
    }
    Ok(blocks_response(0, store.read_many(drive, &headers).await?))
}

fn blocks_response(first: u64, blocks: Vec<Option<Bytes>>) -> Response<ResponseBody> {
    let bad: Vec<String> = (0..)
        .zip(&blocks)
        .filter(|(_, block)| block.is_none())
        .map(|(at, _): (u64, _)| at.to_string())
        .collect();
    let numbered = (first..).zip(blocks);
    let intact = numbered.filter_map(|(number, block)| Some((number, block?)));
    let pieces = intact.flat_map(|(number, block)| [checksum(number, &block), block]);
    let mut response = Response::new(pieces.collect::<ResponseBody>());
    if !bad.is_empty() {
        let bad = HeaderValue::from_str(&bad.join(","));
        let bad = bad.expect("numbers and commas");
        response.headers_mut().insert(BAD_BLOCKS, bad);
    }
    response
}

async fn list(
    store: &dyn FragmentStore,
    drive: DriveId,
    head: &Parts,
) -> Result<Response<ResponseBody>, Failure> {
    let after = match parameter(head, "after") {
        None => None,
        Some(after) => Some(after.parse().map_err(Failure::invalid)?),
    };
    let limit = number(head, "limit")?.min(MAX_LISTED as u64);
    let ids = store.list(drive, after.as_ref(), limit as usize).await?;
    let ids: Vec<String> = ids.iter().map(ToString::to_string).collect();
    Ok(ResponseBody::json(&ids))
}

/// Returns a query parameter. The values are ids and numbers, which need no decoding.
fn parameter<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    let pairs = head.uri.query().unwrap_or_default().split('&');
    let mut pairs = pairs.filter_map(|pair| pair.split_once('='));
    pairs
        .find(|(found, _)| *found == name)
        .map(|(_, value)| value)
}

fn number(head: &Parts, name: &str) -> Result<u64, Failure> {
    let number = parameter(head, name).and_then(|text| text.parse().ok());
    number.ok_or_else(|| Failure::invalid(format!("the parameter {name} is not a number")))
}
