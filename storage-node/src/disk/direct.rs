//! Direct I/O, which transfers data between the device and process memory without the page cache.
//!
//! It works only on whole, aligned pages, and some file systems reject it. These functions transfer
//! as much as possible and return the byte count. The caller transfers the rest through the cache.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};

use bytes::Bytes;
use holdfast_types::Buffer;
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::io::{Errno, preadv, pwritev};

use super::PAGE;

/// Writes the whole pages of `pieces` and returns the number of bytes written.
pub(super) fn write(file: &File, pieces: &[Bytes], offset: u64) -> io::Result<usize> {
    let pages = pages(pieces);
    let mut slices: Vec<IoSlice<'_>> = pages.iter().map(|it| IoSlice::new(it)).collect();
    slices.retain(|slice| !slice.is_empty());
    with_o_direct(file, || pwritev(file, &slices, offset))
}

/// Reads into the leading whole, aligned pages of `pieces` and returns the number of bytes read.
pub(super) fn read(file: &File, pieces: &mut [Buffer], offset: u64) -> io::Result<usize> {
    let mut slices = Vec::with_capacity(pieces.len());
    for piece in pieces.iter_mut().take_while(|it| Buffer::is_aligned(it)) {
        let (pages, rest) = piece.as_chunks_mut::<PAGE>();
        slices.push(IoSliceMut::new(pages.as_flattened_mut()));
        if !rest.is_empty() {
            break;
        }
    }
    with_o_direct(file, || preadv(file, &mut slices, offset))
}

/// Runs `call` with `O_DIRECT` set on the file. Returns 0 bytes if direct I/O is refused or
/// interrupted.
fn with_o_direct(file: &File, call: impl FnOnce() -> Result<usize, Errno>) -> io::Result<usize> {
    if fcntl_setfl(file, OFlags::DIRECT).is_err() {
        return Ok(0);
    }
    let result = call();
    fcntl_setfl(file, OFlags::empty())?;
    match result {
        Err(Errno::INVAL | Errno::OPNOTSUPP | Errno::INTR) => Ok(0),
        result => Ok(result?),
    }
}

/// Returns the whole pages of `pieces` in aligned memory. Copies only the unaligned pieces.
fn pages(pieces: &[Bytes]) -> Vec<Bytes> {
    let is_aligned = |piece: &Bytes| Buffer::is_aligned(piece);
    let mut pages = Vec::with_capacity(pieces.len());
    for run in pieces.chunk_by(|one, next| !is_aligned(one) && !is_aligned(next)) {
        let aligned = match run {
            [piece] if is_aligned(piece) => piece.clone(),
            _ => concat_aligned(run),
        };
        pages.push(aligned.slice(..aligned.len() / PAGE * PAGE));
        if !aligned.len().is_multiple_of(PAGE) {
            break;
        }
    }
    pages
}

fn concat_aligned(pieces: &[Bytes]) -> Bytes {
    let mut buffer = Buffer::aligned(pieces.iter().map(Bytes::len).sum());
    let mut filled = 0;
    for piece in pieces {
        buffer[filled..][..piece.len()].copy_from_slice(piece);
        filled += piece.len();
    }
    buffer.freeze()
}

#[cfg(test)]
mod tests {
    use super::{Buffer, Bytes, PAGE, pages};
    use crate::disk::{Cache, Disk as _, RealDisk};

    fn piece(misalignment: usize, len: usize) -> Bytes {
        let mut buffer = Buffer::aligned(misalignment + len);
        for (at, byte) in buffer.iter_mut().enumerate() {
            *byte = ((at + len) % 251) as u8;
        }
        buffer.freeze().slice(misalignment..)
    }

    #[test]
    fn any_alignment_of_memory_length_and_offset_is_written_and_read() {
        let folder = tempfile::tempdir().unwrap();
        let volume = RealDisk::new(folder.path()).attach().unwrap();
        let shapes = [(0, 2 * PAGE), (1, PAGE), (0, PAGE + 9), (3, 5)];
        for case in 0..128 {
            let pieces =
                [case, case >> 2, case >> 4].map(|it| piece(shapes[it % 4].0, shapes[it % 4].1));
            let (offset, expected) = ([PAGE, 7][case >> 6], pieces.concat());
            let file = volume.create_new(&case.to_string()).unwrap();
            file.write_pieces(&pieces, offset as u64, Cache::Bypass)
                .unwrap();
            let written = std::fs::read(folder.path().join(case.to_string())).unwrap();
            assert!(written[offset..] == expected, "case {case}");
            for cache in [Cache::Use, Cache::Bypass] {
                let lens = [PAGE, expected.len(), case % 3 * PAGE];
                let mut read = lens.map(Buffer::aligned);
                let len = file.read_pieces(&mut read, offset as u64, cache).unwrap();
                let read = read.map(Buffer::freeze).concat();
                assert!(read[..len] == expected, "case {case}");
            }
        }
    }

    #[test]
    fn aligned_pieces_are_not_copied() {
        let pieces = [piece(1, PAGE), piece(0, PAGE + 1)];
        let pages = pages(&pieces);
        assert!(pages[0].as_ptr().addr().is_multiple_of(PAGE));
        assert_eq!(
            (pages[1].as_ptr(), pages[1].len()),
            (pieces[1].as_ptr(), PAGE)
        );
    }
}
