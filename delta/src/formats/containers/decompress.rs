//! Decompresses a file to its plain form, given its container layout.

use std::io::{self, BufRead, BufReader, Read, Write};

use super::layout::{ContainerLayout, trailer_bytes};
use crate::access::ReadAt;
use crate::error::Reason;

const BUFFER_BYTES: usize = 64 << 10;

/// Writes exactly as many bytes as the layout states. Holds only one decoder and its window per nesting level.
pub(crate) fn decompress(
    file: &(impl ReadAt + ?Sized),
    layout: &ContainerLayout,
    out: &mut dyn Write,
) -> Result<(), Reason> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, SequentialReader { file, at: 0 });
    write_plain(&mut file, layout, out)?;
    expect_end(&mut file)
}

fn write_plain(
    source: &mut dyn BufRead,
    layout: &ContainerLayout,
    out: &mut dyn Write,
) -> Result<(), Reason> {
    for container in &layout.containers {
        copy(source, container.gap, out)?;
        let decompressed = container.method.decoder(source)?;
        let mut decompressed = BufReader::with_capacity(BUFFER_BYTES, decompressed);
        write_plain(&mut decompressed, &container.layout, out)?;
        expect_end(&mut decompressed)?;
        drop(decompressed);
        copy(source, trailer_bytes(container.method) as u64, &mut io::sink())?;
    }
    copy(source, layout.tail, out)
}

fn copy(source: &mut dyn BufRead, count: u64, out: &mut dyn Write) -> Result<(), Reason> {
    let mut left = count;
    while left > 0 {
        let ready = source.fill_buf().map_err(classify_error)?;
        if ready.is_empty() {
            return Err(Reason::Malformed("a container is shorter than declared"));
        }
        let count = ready.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        out.write_all(&ready[..count]).map_err(Reason::Write)?;
        source.consume(count);
        left -= count as u64;
    }
    Ok(())
}

fn expect_end(source: &mut dyn BufRead) -> Result<(), Reason> {
    if source.fill_buf().map_err(classify_error)?.is_empty() {
        Ok(())
    } else {
        Err(Reason::Malformed("a container is longer than declared"))
    }
}

/// Blames read errors on the old file and decompression errors on the delta.
fn classify_error(error: io::Error) -> Reason {
    if error.get_ref().is_some_and(<dyn std::error::Error + Send + Sync>::is::<Unreadable>) {
        Reason::from_old(error)
    } else {
        Reason::Malformed("a container fails to decompress")
    }
}

/// Adapts [`ReadAt`] to [`Read`].
struct SequentialReader<'a, F: ?Sized> {
    file: &'a F,
    at: u64,
}

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct Unreadable(io::Error);

impl<F: ReadAt + ?Sized> Read for SequentialReader<'_, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.file.size().saturating_sub(self.at);
        let count = buffer.len().min(usize::try_from(left).unwrap_or(usize::MAX));
        let read = self.file.read_exact_at(&mut buffer[..count], self.at);
        read.map_err(|error| io::Error::new(error.kind(), Unreadable(error)))?;
        self.at += count as u64;
        Ok(count)
    }
}
