//! Lookups in MessagePack values. A missing field is `Nil`, so a chain of lookups needs only one
//! check at its end.

use rmpv::ValueRef;

/// MinIO's documents nest five deep, and the decoder counts each level twice.
const MAX_DEPTH: usize = 32;

/// Reads one value, and advances `bytes`.
pub(crate) fn read<'a>(bytes: &mut &'a [u8]) -> Option<ValueRef<'a>> {
    rmpv::decode::read_value_ref_with_max_depth(bytes, MAX_DEPTH).ok()
}

pub(crate) trait Fields<'a> {
    fn field(&self, name: &str) -> &ValueRef<'a>;
    /// The bytes of a string or a binary.
    fn bytes(&self) -> Option<&[u8]>;
    fn signed(&self) -> Option<i64>;
    fn count(&self) -> Option<usize>;
    /// Empty unless it is an array.
    fn items(&self) -> &[ValueRef<'a>];
    /// Empty unless it is a map.
    fn entries(&self) -> &[(ValueRef<'a>, ValueRef<'a>)];
}

impl<'a> Fields<'a> for ValueRef<'a> {
    fn field(&self, name: &str) -> &Self {
        let mut entries = self.entries().iter();
        let found = entries.find(|it| it.0.bytes() == Some(name.as_bytes()));
        found.map_or(&ValueRef::Nil, |it| &it.1)
    }

    fn bytes(&self) -> Option<&[u8]> {
        match self {
            Self::String(text) => Some(text.as_bytes()),
            Self::Binary(bytes) => Some(bytes),
            _ => None,
        }
    }

    fn signed(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => number.as_i64(),
            _ => None,
        }
    }

    fn count(&self) -> Option<usize> {
        self.signed()?.try_into().ok()
    }

    fn items(&self) -> &[Self] {
        match self {
            Self::Array(items) => items,
            _ => &[],
        }
    }

    fn entries(&self) -> &[(Self, Self)] {
        match self {
            Self::Map(entries) => entries,
            _ => &[],
        }
    }
}

/// Reads a little-endian number with seven bits in each byte, and advances `bytes`.
pub(crate) fn read_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..63).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}
