//! Reads `multipart/form-data` as it arrives. Fields are buffered up to a limit, and the file is
//! streamed.
//!
//! The crate `multer` is unsuitable. It buffers all available input, and it hides the file's
//! offset, which is needed to bound the upload's size before the first byte is stored.

use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use holdfast_net::server::BodyError;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http_body::Body;
use http_body_util::BodyExt;

use super::malformed;
use crate::body::body_error;
use crate::error::{ErrorCode, S3Error};

/// Maximum bytes of a form before its file: AWS's 20 KiB of fields, plus their framing.
pub(super) const MAX_BEFORE_FILE: usize = 64 << 10;
/// Maximum total length of all field names and values, as at AWS.
pub(super) const MAX_FIELDS_LEN: usize = 20 << 10;
/// Maximum number of fields.
pub(super) const MAX_FIELDS: usize = 100;
/// Maximum bytes after the file. That allows a submit button, but not another upload.
pub(super) const MAX_AFTER_FILE: u64 = 64 << 10;
/// Maximum length of a boundary, from RFC 2046.
const MAX_BOUNDARY: usize = 70;

/// An incremental reader of a form's body.
pub struct FormReader {
    raw: Pin<Box<dyn Body<Data = Bytes, Error = BodyError> + Send>>,
    buffer: BytesMut,
    /// Bytes of the body that are not in the buffer yet.
    unread_len: u64,
    /// `\r\n--BOUNDARY`.
    delimiter: Vec<u8>,
}

impl std::fmt::Debug for FormReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FormReader")
            .field("to_come", &self.unread_len)
            .finish_non_exhaustive()
    }
}

/// The headers of a form's file part.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FilePart {
    /// The file's name on the client, without its directories.
    pub filename: String,
}

/// The parsed headers of a part.
#[derive(Debug, PartialEq, Eq)]
struct PartHead {
    name: String,
    filename: Option<String>,
}

impl FormReader {
    /// Creates a reader for the request's body.
    ///
    /// # Errors
    /// `PreconditionFailed` if the body is not a form. `MalformedPOSTRequest` if it has no
    /// boundary. `MissingContentLength`.
    pub fn new<B>(head: &Parts, raw: B) -> Result<Self, S3Error>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        let parameters = parameters(head).ok_or_else(Self::no_form)?;
        let boundary = boundary(parameters).ok_or_else(malformed)?;
        let unread_len = content_length(head)
            .ok_or_else(|| S3Error::new(ErrorCode::MissingContentLength).closing())?;
        Ok(Self {
            raw: Box::pin(raw),
            // A delimiter includes the preceding CRLF, which the first delimiter lacks.
            buffer: BytesMut::from(&b"\r\n"[..]),
            unread_len,
            delimiter: [b"\r\n--", boundary.as_bytes()].concat(),
        })
    }

    /// Returns the error for a POST to a bucket whose body is not a form.
    pub fn no_form() -> S3Error {
        S3Error::new(ErrorCode::PreconditionFailed)
            .with(
                "Condition",
                "Bucket POST must be of the enclosure-type multipart/form-data",
            )
            .closing()
    }

    /// Returns whether a request's Content-Type declares a form.
    pub fn is_form(head: &Parts) -> bool {
        parameters(head).is_some()
    }

    /// Reads the fields before the file, in order, and the headers of the file part.
    ///
    /// # Errors
    /// `MalformedPOSTRequest`, `MaxPostPreDataLengthExceeded`, or `InvalidArgument` if there is no
    /// file.
    pub async fn fields(&mut self) -> Result<(Vec<(String, String)>, FilePart), S3Error> {
        let mut read = 0;
        let mut fields = Vec::new();
        let mut fields_len = 0;
        // No data may precede the first delimiter.
        if !self.read_until_delimiter(&mut read).await?.is_empty() {
            return Err(malformed());
        }
        while self.has_another_part(&mut read).await? {
            let head = self.part_head(&mut read).await?;
            if head.name.eq_ignore_ascii_case("file") {
                let filename = head.filename.unwrap_or_default();
                let from = filename.rfind(['/', '\\']).map_or(0, |at| at + 1);
                let filename = filename[from..].to_owned();
                return Ok((fields, FilePart { filename }));
            }
            let value = self.read_until_delimiter(&mut read).await?;
            let value = String::from_utf8(value.to_vec()).map_err(|_| malformed())?;
            fields_len += head.name.len() + value.len();
            if fields_len > MAX_FIELDS_LEN || fields.len() >= MAX_FIELDS {
                return Err(too_long());
            }
            fields.push((head.name, value));
        }
        Err(S3Error::invalid_argument(
            "POST requires exactly one file upload per request.",
            "file",
            "0",
        )
        .closing())
    }

    /// Returns the maximum length of the file: the remaining bytes minus the closing delimiter.
    pub fn file_len_at_most(&self) -> Option<u64> {
        let left = self.buffer.len() as u64 + self.unread_len;
        left.checked_sub(self.delimiter.len() as u64 + 2)
    }

    /// Returns the next bytes of the file. At its end, reads the rest of the form and returns
    /// `None`.
    ///
    /// # Errors
    /// `MalformedPOSTRequest` if the form does not end correctly, `IncompleteBody`,
    /// `RequestTimeout`.
    pub async fn file_piece(&mut self) -> Result<Option<Bytes>, S3Error> {
        loop {
            match find(&self.buffer, &self.delimiter) {
                PatternMatch::At(0) => {
                    self.buffer.advance(self.delimiter.len());
                    self.end().await?;
                    return Ok(None);
                }
                PatternMatch::At(at) | PatternMatch::MayBeginAt(at) if at > 0 => {
                    return Ok(Some(self.buffer.split_to(at).freeze()));
                }
                PatternMatch::Nowhere if !self.buffer.is_empty() => {
                    return Ok(Some(self.buffer.split().freeze()));
                }
                _ => self.read_more().await?,
            }
        }
    }

    /// Reads the rest of the form after the file. Any further fields are ignored.
    async fn end(&mut self) -> Result<(), S3Error> {
        if self.buffer.len() as u64 + self.unread_len > MAX_AFTER_FILE {
            return Err(malformed());
        }
        while self.unread_len > 0 {
            self.read_more().await?;
        }
        if let Some(frame) = self.raw.frame().await
            && frame
                .map_err(body_error)?
                .into_data()
                .is_ok_and(|data| !data.is_empty())
        {
            return Err(malformed());
        }
        // The last delimiter is followed by two dashes. If there is no such delimiter, the form was
        // truncated.
        let mut closing = self.delimiter.clone();
        closing.extend_from_slice(b"--");
        let closes_at_once = self.buffer.starts_with(b"--");
        if closes_at_once || matches!(find(&self.buffer, &closing), PatternMatch::At(_)) {
            self.buffer.clear();
            return Ok(());
        }
        Err(malformed())
    }

    /// Returns the bytes before the next delimiter, and consumes the delimiter.
    async fn read_until_delimiter(&mut self, read: &mut usize) -> Result<Bytes, S3Error> {
        self.read_until(&self.delimiter.clone(), read).await
    }

    /// Returns the bytes before `end`, and consumes `end`.
    async fn read_until(&mut self, end: &[u8], read: &mut usize) -> Result<Bytes, S3Error> {
        // Searching from the start after each small piece would take quadratic time.
        let mut searched = 0;
        loop {
            match find(&self.buffer[searched..], end) {
                PatternMatch::At(at) => {
                    let value = self.buffer.split_to(searched + at).freeze();
                    self.buffer.advance(end.len());
                    self.count_bytes_before_file(read, value.len() + end.len())?;
                    return Ok(value);
                }
                PatternMatch::MayBeginAt(at) => searched += at,
                PatternMatch::Nowhere => searched = self.buffer.len(),
            }
            self.read_more_fields(*read).await?;
        }
    }

    /// Returns whether the last delimiter is followed by another part, as opposed to the form's
    /// end.
    async fn has_another_part(&mut self, read: &mut usize) -> Result<bool, S3Error> {
        while self.buffer.len() < 2 {
            self.read_more_fields(*read).await?;
        }
        let next = self.buffer.split_to(2);
        self.count_bytes_before_file(read, 2)?;
        match &*next {
            b"\r\n" => Ok(true),
            b"--" => Ok(false),
            _ => Err(malformed()),
        }
    }

    async fn part_head(&mut self, read: &mut usize) -> Result<PartHead, S3Error> {
        part_head(&self.read_until(b"\r\n\r\n", read).await?).ok_or_else(malformed)
    }

    fn count_bytes_before_file(&self, read: &mut usize, len: usize) -> Result<(), S3Error> {
        *read += len;
        if *read > MAX_BEFORE_FILE {
            return Err(too_long());
        }
        Ok(())
    }

    /// Reads more input before the file, within the size limit.
    async fn read_more_fields(&mut self, read: usize) -> Result<(), S3Error> {
        if read + self.buffer.len() > MAX_BEFORE_FILE {
            return Err(too_long());
        }
        self.read_more().await
    }

    async fn read_more(&mut self) -> Result<(), S3Error> {
        let Some(frame) = self.raw.frame().await else {
            return Err(match self.unread_len {
                0 => malformed(),
                _ => S3Error::new(ErrorCode::IncompleteBody).closing(),
            });
        };
        let data = frame.map_err(body_error)?.into_data().unwrap_or_default();
        self.unread_len = self
            .unread_len
            .checked_sub(data.len() as u64)
            .ok_or_else(malformed)?;
        self.buffer.extend_from_slice(&data);
        Ok(())
    }
}

fn too_long() -> S3Error {
    S3Error::new(ErrorCode::MaxPostPreDataLengthExceeded).closing()
}

fn content_length(head: &Parts) -> Option<u64> {
    let text = head.headers.get(CONTENT_LENGTH)?.to_str().ok()?;
    text.parse().ok()
}

/// Returns the parameters of a form's Content-Type, or `None` if the body is not a form.
fn parameters(head: &Parts) -> Option<&str> {
    let text = head.headers.get(CONTENT_TYPE)?.to_str().ok()?;
    let (kind, parameters) = text.split_once(';').unwrap_or((text, ""));
    let is_form = kind.trim().eq_ignore_ascii_case("multipart/form-data");
    is_form.then_some(parameters)
}

fn boundary(parameters: &str) -> Option<String> {
    parameters
        .split(';')
        .filter_map(|parameter| parameter.split_once('='))
        .find(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))
        .map(|(_, value)| value.trim().trim_matches('"').to_owned())
        .filter(|value| !value.is_empty() && value.len() <= MAX_BOUNDARY)
}

/// Parses the field name and the file name of a part.
fn part_head(head: &[u8]) -> Option<PartHead> {
    let head = std::str::from_utf8(head).ok()?;
    let disposition = head.split("\r\n").find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.trim()
            .eq_ignore_ascii_case("content-disposition")
            .then_some(value)
    })?;
    let (kind, mut rest) = disposition.split_once(';')?;
    if !kind.trim().eq_ignore_ascii_case("form-data") {
        return None;
    }
    let (mut name, mut filename) = (None, None);
    loop {
        let (parameter, value) = rest.split_once('=')?;
        let (value, after_value) = parameter_value(value)?;
        match parameter.trim().to_ascii_lowercase().as_str() {
            "name" if name.is_none() => name = Some(value),
            "filename" if filename.is_none() => filename = Some(value),
            "name" | "filename" => return None,
            _ => {}
        }
        match after_value.trim_start().strip_prefix(';') {
            Some(next) => rest = next,
            None if after_value.trim().is_empty() => break,
            None => return None,
        }
    }
    Some(PartHead {
        name: name?,
        filename,
    })
}

/// Parses a quoted or unquoted parameter value. Also returns the remaining text.
fn parameter_value(text: &str) -> Option<(String, &str)> {
    let text = text.trim_start();
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(';').unwrap_or(text.len());
        return Some((text[..end].trim().to_owned(), &text[end..]));
    };
    let mut value = String::new();
    let mut characters = quoted.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => return Some((value, &quoted[at + 1..])),
            // Only these two characters are escaped. Any other backslash is a Windows path
            // separator.
            '\\' => match characters.next_if(|(_, next)| matches!(next, '"' | '\\')) {
                Some((_, escaped)) => value.push(escaped),
                None => value.push('\\'),
            },
            plain => value.push(plain),
        }
    }
    None
}

/// The result of searching for a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PatternMatch {
    /// The whole pattern is at this offset.
    At(usize),
    /// The text ends with a prefix of the pattern, which begins at this offset.
    MayBeginAt(usize),
    Nowhere,
}

/// Searches for a pattern that begins with a carriage return, which is rare in the text.
fn find(text: &[u8], pattern: &[u8]) -> PatternMatch {
    let mut from = 0;
    while let Some(at) = text[from..].iter().position(|byte| *byte == b'\r') {
        let at = from + at;
        let rest = &text[at..];
        if rest.starts_with(pattern) {
            return PatternMatch::At(at);
        }
        if rest.len() < pattern.len() && pattern.starts_with(rest) {
            return PatternMatch::MayBeginAt(at);
        }
        from = at + 1;
    }
    PatternMatch::Nowhere
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_found_whole_or_in_part() {
        for (text, expected) in [
            ("abc", PatternMatch::Nowhere),
            ("", PatternMatch::Nowhere),
            ("ab\r\n--Xcd", PatternMatch::At(2)),
            ("\r\n--X", PatternMatch::At(0)),
            ("ab\r", PatternMatch::MayBeginAt(2)),
            ("ab\r\n-", PatternMatch::MayBeginAt(2)),
            ("ab\r\r\n--X", PatternMatch::At(3)),
            ("ab\r\n-\r\n--Y\r", PatternMatch::MayBeginAt(10)),
        ] {
            assert_eq!(find(text.as_bytes(), b"\r\n--X"), expected, "{text:?}");
        }
    }

    #[test]
    fn part_headers_yield_name_and_filename() {
        let of = |head: &str| {
            part_head(head.as_bytes()).map(|head| (head.name, head.filename.unwrap_or_default()))
        };
        let pair = |name: &str, filename: &str| Some((name.to_owned(), filename.to_owned()));
        for (head, expected) in [
            ("Content-Disposition: form-data; name=\"a\"", pair("a", "")),
            ("content-disposition:form-data;name=a", pair("a", "")),
            (
                "Content-Type: text/plain\r\nContent-Disposition: form-data; name=\"file\"; \
                 filename=\"a;b\\\"c\\d.txt\"",
                pair("file", "a;b\"c\\d.txt"),
            ),
            ("Content-Disposition: form-data; filename=\"x\"", None),
            (
                "Content-Disposition: form-data; name=\"a\"; name=\"b\"",
                None,
            ),
            ("Content-Disposition: form-data; name=\"a", None),
            ("Content-Disposition: form-data; name=\"a\" x", None),
            ("Content-Disposition: attachment; name=\"a\"", None),
            ("Content-Type: text/plain", None),
            ("", None),
        ] {
            assert_eq!(of(head), expected, "{head}");
        }
    }
}
