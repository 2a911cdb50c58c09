//! A stream of any length as compressed and encrypted frames.
//!
//! A frame is encrypted like an object of a copy, and holds its own number. An empty one ends the stream, so a stream
//! that is cut off never passes for whole.

use std::io::{self, Cursor, Read, Write};

use groundswell_protocol::digest::Digest;

use super::Cipher;

pub const FRAME_BYTES: usize = 4 << 20;

/// Returns the public name of the transfer that uses this cipher.
pub fn transfer_id(cipher: &Cipher) -> Digest {
    cipher.name(&Digest([0; 32]))
}

fn seal(cipher: &Cipher, number: u64, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut piece = zstd::bulk::compress(bytes, 1)?;
    piece.extend(number.to_le_bytes());
    let name = cipher.name(&Digest::of(&piece));
    let mut frame = cipher.encrypt(&name, piece)?;
    frame.extend(name.0);
    Ok(frame)
}

/// Returns the bytes in the frame with this number.
pub fn open(cipher: &Cipher, number: u64, frame: &[u8]) -> io::Result<Vec<u8>> {
    let altered = || io::Error::other("the data was altered on its way");
    let (object, name) = frame.split_last_chunk::<32>().ok_or_else(altered)?;
    let piece = cipher.decrypt(&Digest(*name), object.to_vec()).ok_or_else(altered)?;
    let compressed = piece.strip_suffix(&number.to_le_bytes()).ok_or_else(altered)?;
    zstd::bulk::decompress(compressed, FRAME_BYTES)
}

/// Cuts a stream into frames, and gives each to `send` with its number.
pub struct FrameWriter<F> {
    cipher: Cipher,
    send: F,
    number: u64,
    pending: Vec<u8>,
    has_failed: bool,
}

impl<F: FnMut(u64, Vec<u8>) -> io::Result<()>> FrameWriter<F> {
    pub fn new(cipher: Cipher, send: F) -> Self {
        Self { cipher, send, number: 0, pending: Vec::new(), has_failed: false }
    }

    /// Sends the rest, and the frame that ends the stream.
    pub fn finish(mut self) -> io::Result<()> {
        self.flush()?;
        self.send_pending()
    }

    fn send_pending(&mut self) -> io::Result<()> {
        // A tar builder writes once more when it is dropped, and must not wait for a dead machine again.
        if self.has_failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let sent = (self.send)(self.number, seal(&self.cipher, self.number, &self.pending)?);
        self.has_failed = sent.is_err();
        self.number += 1;
        self.pending.clear();
        sent
    }
}

impl<F: FnMut(u64, Vec<u8>) -> io::Result<()>> Write for FrameWriter<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == FRAME_BYTES {
            self.send_pending()?;
        }
        let count = bytes.len().min(FRAME_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.pending.is_empty() { Ok(()) } else { self.send_pending() }
    }
}

/// Reads the stream in the frames that `fetch` returns by their numbers.
pub struct FrameReader<F> {
    cipher: Cipher,
    fetch: F,
    number: u64,
    current: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl<F: FnMut(u64) -> io::Result<Vec<u8>>> FrameReader<F> {
    pub fn new(cipher: Cipher, fetch: F) -> Self {
        Self { cipher, fetch, number: 0, current: Cursor::default(), has_ended: false }
    }
}

impl<F: FnMut(u64) -> io::Result<Vec<u8>>> Read for FrameReader<F> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let is_used_up = self.current.position() == self.current.get_ref().len() as u64;
        if is_used_up && !self.has_ended {
            let frame = (self.fetch)(self.number)?;
            let bytes = open(&self.cipher, self.number, &frame)?;
            self.number += 1;
            self.has_ended = bytes.is_empty();
            self.current = Cursor::new(bytes);
        }
        self.current.read(into)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_opens_only_whole_in_order_and_with_its_secret() {
        let stream = vec![7; FRAME_BYTES + 1];
        let mut frames = Vec::new();
        let mut writer = FrameWriter::new(Cipher::new(&[1; 32]), |_, frame| {
            frames.push(frame);
            Ok(())
        });
        writer.write_all(&stream).unwrap();
        writer.finish().unwrap();

        let read = |secret: u8, order: &[usize]| {
            let mut chosen = order.iter().map(|index| frames[*index].clone());
            let fetch = |_| chosen.next().ok_or_else(|| io::Error::other("cut off"));
            let mut bytes = Vec::new();
            FrameReader::new(Cipher::new(&[secret; 32]), fetch).read_to_end(&mut bytes).ok()?;
            Some(bytes)
        };
        assert!(read(1, &[0, 1, 2]) == Some(stream));
        assert!(read(2, &[0, 1, 2]).is_none());
        assert!(read(1, &[0, 2]).is_none());
        assert!(read(1, &[0, 1]).is_none());
    }
}
