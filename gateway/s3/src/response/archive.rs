//! The response of GetObjects: a tar archive with one member for each requested object, in order.
//!
//! The format is POSIX pax. A member's name is its key. An object that could not be read is a member below
//! `__errors__/` whose pax header has the error's code, so that extracting the archive leaves no file in its place.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_model::timestamp::Timestamp;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tar::{Builder, Header};

use super::ResponseBody;
use crate::error::S3Error;
use crate::name::ObjectKey;
use crate::op::{BufferedObject, ByteStream, GetObjectsOutput, ObjectsPiece};

const BLOCK_LEN: usize = 512;
/// Two blocks of zeros end an archive.
static ZEROS: [u8; 2 * BLOCK_LEN] = [0; 2 * BLOCK_LEN];
/// The length of the name field of a header. Longer names go into a pax header.
const NAME_LEN: usize = 100;

/// The response of GetObjects.
pub fn get_objects(output: GetObjectsOutput) -> Response<ResponseBody> {
    let members = output.map_ok(members).try_flatten();
    let body = members.chain(once(Bytes::from_static(&ZEROS)));
    let mut response = Response::new(StreamBody::new(body.map_ok(Frame::data)).boxed_unsync());
    let tar = HeaderValue::from_static("application/x-tar");
    response.headers_mut().insert(CONTENT_TYPE, tar);
    response
}

fn members(piece: ObjectsPiece) -> ByteStream {
    let mut archive = Vec::new();
    match piece {
        ObjectsPiece::Buffered(objects) => {
            let lens = objects.iter().map(|(_, it)| it.as_ref().map_or(0, len_of));
            archive.reserve(
                lens.map(|len| len.next_multiple_of(BLOCK_LEN) + BLOCK_LEN)
                    .sum(),
            );
            for (key, outcome) in &objects {
                match outcome {
                    Ok(object) => write_object(&mut archive, key, object),
                    Err(error) => write_error(&mut archive, key, error),
                }
            }
            once(archive.into())
        }
        ObjectsPiece::Streamed(key, object) => {
            let len = object.body_len();
            write_header(
                &mut archive,
                key.as_str(),
                len,
                object.head.last_modified,
                None,
            );
            let padding = once(Bytes::from_static(padding(len)));
            once(archive.into())
                .chain(object.body)
                .chain(padding)
                .boxed()
        }
    }
}

fn write_object(archive: &mut Vec<u8>, key: &ObjectKey, object: &BufferedObject) {
    let len = len_of(object) as u64;
    write_header(archive, key.as_str(), len, object.last_modified, None);
    for piece in &object.bytes {
        archive.extend_from_slice(piece);
    }
    archive.extend_from_slice(padding(len));
}

fn write_error(archive: &mut Vec<u8>, key: &ObjectKey, error: &S3Error) {
    let (name, text) = (format!("__errors__/{}", key.as_str()), format!("{error}\n"));
    let (len, code) = (text.len() as u64, error.code().as_str());
    write_header(archive, &name, len, Timestamp::default(), Some(code));
    archive.extend_from_slice(text.as_bytes());
    archive.extend_from_slice(padding(len));
}

fn write_header(
    archive: &mut Vec<u8>,
    name: &str,
    len: u64,
    modified: Timestamp,
    error: Option<&str>,
) {
    let fits = name.len() <= NAME_LEN && name.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    if !fits || error.is_some() {
        let error = error.map(|code| ("HOLDFAST.error", code.as_bytes()));
        let mut pax = Builder::new(Vec::new());
        pax.append_pax_extensions([("path", name.as_bytes())].into_iter().chain(error))
            .expect("writing to a Vec can't fail");
        archive.extend_from_slice(pax.get_ref());
    }
    let mut header = Header::new_ustar();
    // `set_path` would refuse or normalize keys such as `a//b` and `../c`.
    let short = &name.as_bytes()[..name.len().min(NAME_LEN)];
    header.as_old_mut().name[..short.len()].copy_from_slice(short);
    header.set_entry_type(tar::EntryType::Regular);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(len);
    header.set_mtime(modified.as_seconds());
    header.set_cksum();
    archive.extend_from_slice(header.as_bytes());
}

fn len_of(object: &BufferedObject) -> usize {
    object.bytes.iter().map(Bytes::len).sum()
}

/// Returns the zeros that fill the last block of a member of `len` bytes.
fn padding(len: u64) -> &'static [u8] {
    &ZEROS[..(len.next_multiple_of(BLOCK_LEN as u64) - len) as usize]
}

fn once(bytes: Bytes) -> ByteStream {
    stream::iter((!bytes.is_empty()).then_some(Ok(bytes))).boxed()
}
