//! Statement parameters, which are limited to 64-bit integers, text and bytes.

use std::fmt::Write as _;

use holdfast_types::BlobId;
use sqlx::Arguments as _;
use sqlx::postgres::PgArguments;
use uuid::Uuid;

/// One value, borrowed from the command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Value<'v> {
    /// BIGINT.
    Number(Option<i64>),
    /// TEXT.
    Text(Option<&'v str>),
    /// BYTEA or BLOB.
    Bytes(Option<&'v [u8]>),
    /// One or more values of one type, from the members of a [set](super::set).
    Array(&'v [Value<'v>]),
}

impl Value<'_> {
    /// Adds the value to a statement's arguments.
    pub(super) fn bind(&self, arguments: &mut PgArguments) -> Result<(), sqlx::Error> {
        macro_rules! add_array {
            ($elements:expr, $variant:path) => {
                arguments.add(Vec::from_iter($elements.iter().map(|it| match it {
                    $variant(element) => *element,
                    _ => unreachable!("a placeholder has one type"),
                })))
            };
        }
        match *self {
            Self::Array(elements @ [Self::Number(_), ..]) => add_array!(elements, Self::Number),
            Self::Array(elements @ [Self::Text(_), ..]) => add_array!(elements, Self::Text),
            Self::Array(elements) => add_array!(elements, Self::Bytes),
            Self::Number(number) => arguments.add(number),
            Self::Text(text) => arguments.add(text),
            Self::Bytes(bytes) => arguments.add(bytes),
        }
        .map_err(sqlx::Error::Encode)
    }

    pub(super) const fn postgres_type(&self) -> &'static str {
        match self {
            Self::Number(_) => "BIGINT",
            Self::Text(_) => "TEXT",
            Self::Bytes(_) => "BYTEA",
            Self::Array([Self::Number(_), ..]) => "BIGINT[]",
            Self::Array([Self::Text(_), ..]) => "TEXT[]",
            Self::Array(_) => "BYTEA[]",
        }
    }

    /// Appends the value as a PostgreSQL literal. Text and bytes are written as hexadecimal digits,
    /// so their content can't end the literal under any server settings.
    pub(super) fn write_literal(&self, sql: &mut String) {
        let hex = |sql: &mut String, bytes: &[u8]| {
            sql.push_str("decode('");
            for byte in bytes {
                let digit = |nibble: u8| char::from(b"0123456789abcdef"[usize::from(nibble)]);
                sql.extend([digit(byte >> 4), digit(byte & 0xF)]);
            }
            sql.push_str("', 'hex')");
        };
        match *self {
            Self::Number(Some(number)) => {
                let _ = write!(sql, "CAST({number} AS BIGINT)");
            }
            Self::Text(Some(text)) => {
                sql.push_str("convert_from(");
                hex(sql, text.as_bytes());
                sql.push_str(", 'UTF8')");
            }
            Self::Bytes(Some(bytes)) => hex(sql, bytes),
            Self::Number(None) => sql.push_str("CAST(NULL AS BIGINT)"),
            Self::Text(None) => sql.push_str("CAST(NULL AS TEXT)"),
            Self::Bytes(None) => sql.push_str("CAST(NULL AS BYTEA)"),
            Self::Array(elements) => {
                for (position, element) in elements.iter().enumerate() {
                    sql.push_str(if position == 0 { "CAST(E'{" } else { "," });
                    element.write_element(sql);
                }
                let _ = write!(sql, "}}' AS {})", self.postgres_type());
            }
        }
    }

    /// Appends the value as an array element inside an escape string. The string and the array each
    /// remove one level of backslashes.
    fn write_element(&self, sql: &mut String) {
        let _ = match *self {
            Self::Number(Some(number)) => write!(sql, "{number}"),
            Self::Bytes(Some(bytes)) => write!(sql, r"\\\\x{}", hex::encode(bytes)),
            Self::Text(Some(text)) => {
                sql.push('"');
                for byte in text.bytes() {
                    let _ = match byte {
                        b'"' | b'\\' => write!(sql, r"\\\x{byte:02x}"),
                        _ if byte.is_ascii_alphanumeric() => sql.write_char(byte.into()),
                        _ => write!(sql, r"\x{byte:02x}"),
                    };
                }
                sql.write_char('"')
            }
            _ => sql.write_str("NULL"),
        };
    }
}

/// The values of one statement, in the order of its placeholders.
macro_rules! values {
    ($($value:expr),* $(,)?) => {
        &[$($crate::sql::Value::from($value)),*]
    };
}
pub(crate) use values;

impl From<i64> for Value<'_> {
    fn from(number: i64) -> Self {
        Self::Number(Some(number))
    }
}

impl From<u64> for Value<'_> {
    /// Saturates at `i64::MAX`. No stored length, time or number comes near that. The end of an
    /// open range may, and then means "no end".
    fn from(number: u64) -> Self {
        Self::Number(Some(i64::try_from(number).unwrap_or(i64::MAX)))
    }
}

impl From<usize> for Value<'_> {
    fn from(number: usize) -> Self {
        Self::from(number as u64)
    }
}

impl From<u32> for Value<'_> {
    fn from(number: u32) -> Self {
        Self::Number(Some(i64::from(number)))
    }
}

impl From<Option<u32>> for Value<'_> {
    fn from(number: Option<u32>) -> Self {
        Self::Number(number.map(i64::from))
    }
}

impl From<Option<u64>> for Value<'_> {
    fn from(number: Option<u64>) -> Self {
        number.map_or(Self::Number(None), Self::from)
    }
}

impl From<Option<bool>> for Value<'_> {
    fn from(truth: Option<bool>) -> Self {
        Self::Number(truth.map(i64::from))
    }
}

impl From<bool> for Value<'_> {
    fn from(truth: bool) -> Self {
        Self::Number(Some(i64::from(truth)))
    }
}

impl<'v> From<&'v str> for Value<'v> {
    fn from(text: &'v str) -> Self {
        Self::Text(Some(text))
    }
}

impl<'v> From<&'v String> for Value<'v> {
    fn from(text: &'v String) -> Self {
        Self::Text(Some(text))
    }
}

impl<'v> From<Option<&'v str>> for Value<'v> {
    fn from(text: Option<&'v str>) -> Self {
        Self::Text(text)
    }
}

impl<'v> From<&'v [u8]> for Value<'v> {
    fn from(bytes: &'v [u8]) -> Self {
        Self::Bytes(Some(bytes))
    }
}

impl<'v> From<&'v Vec<u8>> for Value<'v> {
    fn from(bytes: &'v Vec<u8>) -> Self {
        Self::Bytes(Some(bytes))
    }
}

impl<'v> From<&'v Uuid> for Value<'v> {
    fn from(id: &'v Uuid) -> Self {
        Self::Bytes(Some(id.as_bytes()))
    }
}

impl<'v> From<&'v BlobId> for Value<'v> {
    fn from(id: &'v BlobId) -> Self {
        Self::Bytes(Some(id.as_bytes()))
    }
}
