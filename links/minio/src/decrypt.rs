//! Decrypts data that MinIO wrote with a static KMS key: objects with SSE-S3 or SSE-KMS, and its
//! configuration.
//!
//! The static key decrypts a data key. That decrypts an object's key, which decrypts the object in
//! packages of 64 KiB (DARE 2.0).

use std::collections::BTreeMap;
use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use serde_json::Value;

use crate::object::{Buffered, Pieces};
use crate::xl_meta::Record;
use crate::{Error, ONLINE_IMPORT, SYSTEM_FOLDER, damaged};

pub(crate) const PACKAGE_LEN: u64 = 64 << 10;
/// A header and a tag.
pub(crate) const PACKAGE_OVERHEAD: u64 = 32;
const HEADER_LEN: usize = 16;
const TAG_LEN: usize = 16;
const CONFIG_PIECE_LEN: usize = 16 << 10;
const PREFIX: &str = "server-side-encryption-";

/// The value of `MINIO_KMS_SECRET_KEY`.
#[derive(Clone, PartialEq, Eq)]
pub struct StaticKey {
    name: String,
    secret: Secret,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Secret([u8; 32]);

impl std::fmt::Debug for StaticKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StaticKey({})", self.name)
    }
}

impl Secret {
    pub(crate) fn derive(&self, parts: &[&[u8]]) -> Self {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.0));
        parts.iter().for_each(|it| mac.update(it));
        Self(
            mac.sign()
                .as_ref()
                .try_into()
                .expect("SHA-256 has 32 bytes"),
        )
    }

    /// HChaCha20, which `ring` lacks. Source: draft-irtf-cfrg-xchacha, section 2.2.
    fn hchacha20(&self, input: [u8; 16]) -> Self {
        let bytes = [&b"expand 32-byte k"[..], &self.0[..], &input[..]].concat();
        let (words, _) = bytes.as_chunks::<4>();
        let mut state = Vec::from_iter(words.iter().map(|it| u32::from_le_bytes(*it)));
        for round in 0..20 {
            for column in 0..4 {
                // Odd rounds work on the diagonals.
                let [a, b, c, d] =
                    [0, 1, 2, 3].map(|row| 4 * row + (column + row * (round % 2)) % 4);
                for (sum, term, mixed, bits) in
                    [(a, b, d, 16), (c, d, b, 12), (a, b, d, 8), (c, d, b, 7)]
                {
                    state[sum] = state[sum].wrapping_add(state[term]);
                    state[mixed] = (state[mixed] ^ state[sum]).rotate_left(bits);
                }
            }
        }
        let outer_rows = state[..4].iter().chain(&state[12..]);
        let key = Vec::from_iter(outer_rows.flat_map(|it| it.to_le_bytes()));
        Self(key.try_into().expect("eight words have 32 bytes"))
    }

    fn cipher(&self, algorithm: &'static Algorithm) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(algorithm, &self.0).expect("both ciphers take 32 bytes"))
    }

    /// Decrypts the package at `index` of a stream.
    fn open_package(&self, header: &[u8], body: Vec<u8>, index: u32) -> Option<Vec<u8>> {
        let (associated, nonce) = header.split_first_chunk::<4>()?;
        let algorithm = match associated[..2] {
            [0x20, 0] => &AES_256_GCM,
            [0x20, 1] => &CHACHA20_POLY1305,
            _ => return None,
        };
        let mut nonce: [u8; 12] = nonce.try_into().ok()?;
        for (byte, mask) in nonce[8..].iter_mut().zip(index.to_le_bytes()) {
            *byte ^= mask;
        }
        open(&self.cipher(algorithm), &nonce, associated, body)
    }

    /// Decrypts a stream of one package, such as an encrypted key or ETag.
    pub(crate) fn open_short(&self, sealed: &[u8]) -> Option<Vec<u8>> {
        let (header, body) = sealed.split_at_checked(HEADER_LEN)?;
        self.open_package(header, body.to_vec(), 0)
    }
}

fn open(
    key: &LessSafeKey,
    nonce: &[u8],
    associated: &[u8],
    mut sealed: Vec<u8>,
) -> Option<Vec<u8>> {
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let len = key
        .open_in_place(nonce, Aad::from(associated), &mut sealed)
        .ok()?
        .len();
    sealed.truncate(len);
    Some(sealed)
}

fn decode_base64(json: &Value) -> Option<Vec<u8>> {
    STANDARD.decode(json.as_str()?).ok()
}

impl StaticKey {
    /// Reads `NAME:BASE64`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        // A variable that was set by `$(cat FILE)` has the file's byte order mark.
        let text = text.trim_start_matches('\u{feff}');
        let parsed = text.trim().split_once(':').and_then(|(name, key)| {
            Some(Self {
                name: name.to_owned(),
                secret: Secret(STANDARD.decode(key).ok()?.try_into().ok()?),
            })
        });
        let form = "MinIO's KMS key must be NAME:KEY, where KEY is 32 bytes in Base64";
        parsed.ok_or_else(|| Error::Volume(form.to_owned()))
    }

    /// The key's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The text that [`Self::parse`] reads.
    pub fn secret_text(&self) -> String {
        format!("{}:{}", self.name, STANDARD.encode(self.secret.0))
    }

    /// Derives a key for `purpose`, in Base64. The derived key reveals nothing about this key.
    pub fn derived(&self, purpose: &str) -> String {
        STANDARD.encode(self.secret.derive(&[purpose.as_bytes()]).0)
    }

    /// Decrypts a data key. MinIO releases up to 2024 wrote JSON. Later ones write the ciphertext,
    /// the IV and the nonce.
    fn open_data_key(&self, sealed: &[u8], context: &BTreeMap<String, String>) -> Option<Secret> {
        let json = serde_json::from_slice::<Value>(sealed).ok();
        let (bytes, iv, nonce) = match &json {
            Some(json) => (
                decode_base64(&json["bytes"])?,
                decode_base64(&json["iv"])?,
                decode_base64(&json["nonce"])?,
            ),
            None => {
                let (rest, nonce) = sealed.split_last_chunk::<12>()?;
                let (bytes, iv) = rest.split_last_chunk::<16>()?;
                (bytes.to_vec(), iv.to_vec(), nonce.to_vec())
            }
        };
        // The releases that wrote JSON chose ChaCha20 on a processor without AES instructions.
        let cipher = match json.is_some_and(|it| it["aead"] == "ChaCha20Poly1305") {
            true => (self.secret.hchacha20(iv.try_into().ok()?)).cipher(&CHACHA20_POLY1305),
            false => self.secret.derive(&[&iv]).cipher(&AES_256_GCM),
        };
        let key = open(&cipher, &nonce, go_json(context).as_bytes(), bytes)?;
        key.try_into().ok().map(Secret)
    }

    fn open_object_key(&self, record: &Record, kind: Kind, path: &str) -> Option<Secret> {
        let field = |name| {
            STANDARD
                .decode(record.system.get(&format!("{PREFIX}{name}"))?)
                .ok()
        };
        let mut context: BTreeMap<String, String> = match field("context") {
            Some(json) => serde_json::from_slice(&json).ok()?,
            None => BTreeMap::new(),
        };
        let (bucket, _) = path.split_once('/')?;
        context
            .entry(bucket.to_owned())
            .or_insert_with(|| path.to_owned());
        let data_key = self.open_data_key(&field("s3-kms-sealed-key")?, &context)?;
        let (domain, sealed) = match kind {
            Kind::S3 => ("SSE-S3", field("s3-sealed-key")?),
            Kind::Kms => ("SSE-KMS", field("kms-sealed-key")?),
        };
        let binding = [
            &field("iv")?[..],
            domain.as_bytes(),
            b"DAREv2-HMAC-SHA256",
            path.as_bytes(),
        ];
        data_key
            .derive(&binding)
            .open_short(&sealed)?
            .try_into()
            .ok()
            .map(Secret)
    }

    /// Decrypts a file below `config/`. An encrypted file begins with the byte 1.
    pub(crate) fn open_config(&self, path: &str, file: &[u8]) -> Option<Vec<u8>> {
        let (len, rest) = file.strip_prefix(&[1])?.split_first_chunk::<4>()?;
        let (header, body) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        let header: Value = serde_json::from_slice(header).ok()?;
        let context = [(SYSTEM_FOLDER.to_owned(), format!("{SYSTEM_FOLDER}/{path}"))].into();
        let key = self.open_data_key(&decode_base64(&header["kmskey"])?, &context)?;
        let cipher = key.cipher(match header["algorithm"].as_str()? {
            "AES-256-GCM" => &AES_256_GCM,
            _ => &CHACHA20_POLY1305,
        });
        let prefix = decode_base64(&header["nonce"])?;
        let nonce = |counter: u32| [&prefix[..], &counter.to_le_bytes()].concat();
        let first = Nonce::try_assume_unique_for_key(&nonce(0)).ok()?;
        let tag = cipher
            .seal_in_place_separate_tag(first, Aad::empty(), &mut [])
            .ok()?;
        let (pieces, mut plain) = (body.chunks(CONFIG_PIECE_LEN + TAG_LEN), Vec::new());
        let count = pieces.len();
        for (counter, piece) in (1..).zip(pieces) {
            let flag = if counter as usize == count { 0x80 } else { 0 };
            let associated = [&[flag], tag.as_ref()].concat();
            plain.extend(open(&cipher, &nonce(counter), &associated, piece.to_vec())?);
        }
        (count > 0).then_some(plain)
    }
}

/// Encodes the map exactly as Go's JSON encoder does, because the bytes are authenticated as
/// associated data.
fn go_json(map: &BTreeMap<String, String>) -> String {
    let quoted = |text: &str| {
        let escape = |letter: char| match letter {
            '"' | '\\' => format!("\\{letter}"),
            '\n' | '\r' | '\t' => letter.escape_default().to_string(),
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                format!("\\u{:04x}", u32::from(letter))
            }
            _ => letter.to_string(),
        };
        format!("\"{}\"", text.chars().map(escape).collect::<String>())
    };
    let members = map
        .iter()
        .map(|(name, value)| format!("{}:{}", quoted(name), quoted(value)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    S3,
    Kms,
}

pub(crate) fn is_encrypted(record: &Record) -> bool {
    record
        .system
        .keys()
        .any(|it| it.starts_with(PREFIX) && it.ends_with("sealed-key"))
}

/// Returns the key of an encrypted version, or why it is unavailable.
pub(crate) fn object_key(
    key: Option<&StaticKey>,
    record: &Record,
    (bucket, name): (&str, &str),
) -> Result<(Secret, Kind), String> {
    let has = |name| record.system.contains_key(&format!("{PREFIX}{name}"));
    let kind = match (has("s3-sealed-key"), has("kms-sealed-key")) {
        (true, _) => Kind::S3,
        (_, true) => Kind::Kms,
        _ => {
            return Err("it is encrypted with a customer's key (SSE-C): copy it from a running MinIO with a client that has the key".to_owned());
        }
    };
    let path = format!("{bucket}/{}", name.trim_end_matches('/'));
    let opened = key.and_then(|it| it.open_object_key(record, kind, &path));
    opened.map(|it| (it, kind)).ok_or_else(|| {
        format!("it is encrypted, and MINIO_KMS_SECRET_KEY does not open it. If its key is in another KMS, {ONLINE_IMPORT}")
    })
}

/// The plaintext of a stream of packages.
pub(crate) struct Decrypted {
    pub(crate) input: Buffered,
    pub(crate) key: Secret,
    /// The index of the next package.
    pub(crate) index: u32,
    /// Number of bytes to skip at the start of that package.
    pub(crate) skip: usize,
}

impl Pieces for Decrypted {
    fn next_piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(header) = self.input.take(HEADER_LEN)? else {
            return Ok(None);
        };
        let len = usize::from(u16::from_le_bytes([header[2], header[3]])) + 1;
        let body = self.input.take(len + TAG_LEN)?.unwrap_or_default();
        let plain = self.key.open_package(&header, body, self.index);
        let mut plain = plain.ok_or_else(|| damaged("an encrypted package"))?;
        plain.drain(..std::mem::take(&mut self.skip).min(plain.len()));
        self.index = self.index.wrapping_add(1);
        Ok(Some(plain))
    }
}
