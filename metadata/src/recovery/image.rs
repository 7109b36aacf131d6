//! The complete metadata as one stream that either database can write and read.
//!
//! An *image* is a consistent copy of all rows. `admin metadata backup` writes one, and the journal
//! on the drives starts from one. It carries its format version, the schema under which it was
//! taken, its position in the metadata's history, and checksums. An image is valid only if it has
//! its end frame. `docs/internals/formats.md` describes every byte.

mod bulk;
mod cell;
pub(crate) mod dump;
mod frames;
pub(crate) mod load;
mod tables;

pub(crate) use cell::{Cell, Malformed, Reader as CellReader, of_sqlite, put_cell, put_value};
pub(crate) use dump::{HeaderInfo, count_rows, dump, of_postgres};
pub(crate) use frames::{Frame, Header, ImageWriter};
pub use frames::{ImageError, ImageInfo, ImageReader, Source};
pub(crate) use load::{Target, arguments, insert_sqlite, load, load_counting, quoted_names};
pub(crate) use tables::{Schema, Table, schema_of_postgres, schema_of_sqlite};

/// The checksum of everything that Holdfast writes: CRC-64/NVME.
pub(crate) fn checksum(parts: &[&[u8]]) -> u64 {
    let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc64Nvme);
    for part in parts {
        digest.update(part);
    }
    digest.finalize()
}
