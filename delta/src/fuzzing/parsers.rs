//! Fuzz entries for individual parsers of untrusted input.

use crate::codec::{SectionReader, StoredStream};
use crate::fuzz_input::{sample, take, take_part};
use crate::{CHUNK_BYTES_MAX, ReadAt, Tree};

/// A decoded tree must encode back to the same bytes.
pub fn tree(data: &[u8]) {
    if let Ok(tree) = Tree::decode(data) {
        assert_eq!(tree.encode(), data, "a tree has two encodings");
    }
}

/// A primed stream must fail or decompress to exactly its declared size.
pub fn streams(mut data: &[u8]) {
    const RAW_BYTES_MAX: u64 = 1 << 16;
    const WINDOW_LOG: u32 = 20;
    let primer = &sample(take(&mut data)).old;
    let primer = primer.get(..usize::from(take(&mut data)) * 8).unwrap_or(primer);
    let unpack = || {
        let mut section = SectionReader::new(&data, 0..data.size())?;
        let stream = StoredStream::locate(&mut section, RAW_BYTES_MAX)?;
        let raw = stream.decompress_all(&data, primer, WINDOW_LOG)?;
        assert_eq!(raw.len() as u64, stream.raw_bytes, "a stream is not as long as it says");
        Ok::<_, crate::Reason>(())
    };
    let _ = unpack();
}

/// Chunks must cover the stream, and their boundaries must not depend on read sizes.
pub fn chunks(mut data: &[u8]) {
    // Repeat parts to get a long stream from a short input.
    let mut stream = Vec::new();
    let step = 1 + usize::from(take(&mut data)) * 100;
    while !data.is_empty() && stream.len() < CHUNK_BYTES_MAX {
        let times = usize::from(take(&mut data)) * 8;
        let part = take_part(&mut data);
        stream.extend(part.iter().copied().cycle().take((part.len() * times).min(CHUNK_BYTES_MAX)));
    }
    let cut = |reader: &mut dyn std::io::Read| -> Vec<Vec<u8>> {
        crate::chunks(reader).map(|chunk| chunk.expect("memory can be read").bytes).collect()
    };
    let at_once = cut(&mut &stream[..]);
    assert_eq!(at_once.concat(), stream, "chunks are not the stream");
    assert!(at_once.iter().all(|chunk| (1..=CHUNK_BYTES_MAX).contains(&chunk.len())));
    assert_eq!(
        cut(&mut ShortReader { stream: &stream, step }),
        at_once,
        "cuts depend on how a stream is read"
    );
}

/// Returns at most `step` bytes per read.
struct ShortReader<'a> {
    stream: &'a [u8],
    step: usize,
}

impl std::io::Read for ShortReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let most = buffer.len().min(self.step);
        std::io::Read::read(&mut self.stream, &mut buffer[..most])
    }
}
