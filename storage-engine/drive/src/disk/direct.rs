//! Direct I/O (`O_DIRECT`): writes that bypass the page cache, and the aligned buffers that they require.
use super::DIRECT_BYTES;
use bytes::{Buf, Bytes};
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;
use std::io::{self, IoSlice};
use std::path::Path;

/// Writes the buffers consecutively to an existing file, with direct I/O.
///
/// Returns `None` if the caller should use buffered I/O instead: the file system lacks direct I/O or has larger
/// sectors, or the process has run out of file descriptors.
pub fn write(path: &Path, mut offset: u64, parts: &[Bytes]) -> Option<io::Result<()>> {
    let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::DIRECT | OFlags::CLOEXEC, Mode::empty()).ok()?;
    let runs = aligned(parts);
    let mut slices: Vec<IoSlice> = runs.iter().map(|run| IoSlice::new(run)).collect();
    let mut left = &mut slices[..];
    while !left.is_empty() {
        match rustix::io::pwritev(&file, left, offset) {
            Ok(0) | Err(Errno::INVAL) => return None,
            Ok(written) => {
                IoSlice::advance_slices(&mut left, written);
                offset += written as u64;
            }
            Err(Errno::INTR) => {}
            Err(error) => return Some(Err(error.into())),
        }
    }
    Some(Ok(()))
}

/// Regroups the bytes into buffers of whole sectors that are aligned in memory. Only unaligned bytes are copied.
fn aligned(parts: &[Bytes]) -> Vec<Bytes> {
    let (mut runs, mut loose, mut at) = (Vec::new(), Vec::<&[u8]>::new(), 0usize);
    for part in parts {
        let start = (at.wrapping_neg() % DIRECT_BYTES).min(part.len());
        let end = part.len() - (part.len() - start) % DIRECT_BYTES;
        if start < end && part[start..].as_ptr().addr().is_multiple_of(DIRECT_BYTES) {
            loose.push(&part[..start]);
            runs.extend(aligned_copy(&loose));
            runs.push(part.slice(start..end));
            loose = vec![&part[end..]];
        } else {
            loose.push(part);
        }
        at += part.len();
    }
    runs.extend(aligned_copy(&loose));
    runs
}

/// Copies the parts into one aligned buffer. Returns `None` if they are empty.
fn aligned_copy(parts: &[&[u8]]) -> Option<Bytes> {
    let len = Some(parts.iter().map(|part| part.len()).sum::<usize>()).filter(|len| *len > 0)?;
    let mut buffer = Vec::<u8>::with_capacity(DIRECT_BYTES + len);
    let start = buffer.as_ptr().addr().wrapping_neg() % DIRECT_BYTES;
    buffer.resize(start, 0);
    parts.iter().for_each(|part| buffer.extend_from_slice(part));
    let mut copy = Bytes::from(buffer);
    copy.advance(start);
    Some(copy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn runs_are_aligned_and_have_the_same_bytes(cuts in vec((0..5 * DIRECT_BYTES, any::<bool>()), 0..6)) {
            let bytes: Vec<u8> = (0..5 * DIRECT_BYTES).map(|at| (at % 251) as u8).collect();
            let (mut rest, mut parts) = (aligned_copy(&[&bytes]).unwrap(), Vec::new());
            for (len, is_moved) in cuts {
                let part = rest.split_to(len % (rest.len() + 1));
                parts.push(if is_moved { Bytes::copy_from_slice(&part) } else { part });
            }
            parts.push(rest);
            let runs = aligned(&parts);
            prop_assert_eq!(runs.concat(), bytes);
            prop_assert!(runs.iter().all(|run| (run.as_ptr().addr() | run.len()).is_multiple_of(DIRECT_BYTES)));
        }
    }

    #[test]
    fn sectors_that_stand_aligned_are_not_copied() {
        let whole = aligned_copy(&[&[7; 4 * DIRECT_BYTES]]).unwrap();
        let runs = aligned(&[Bytes::from_static(&[7; 32]), whole.slice(32..)]);
        assert_eq!((runs.len(), runs[1].as_ptr()), (2, whole[DIRECT_BYTES..].as_ptr()));
    }
}
