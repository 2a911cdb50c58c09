//! A reusable output buffer. It is not zeroed between uses, which would cost as much as filling it.

#[derive(Default)]
pub(super) struct OutputBuffer {
    /// Only the first `filled` bytes are valid.
    bytes: Vec<u8>,
    filled: usize,
}

impl OutputBuffer {
    pub(super) fn clear(&mut self) {
        self.filled = 0;
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.filled).unwrap_or_default()
    }

    /// Space for `bytes` more bytes, with arbitrary content.
    pub(super) fn spare(&mut self, bytes: usize) -> &mut [u8] {
        let end = self.filled + bytes;
        if self.bytes.len() < end {
            self.bytes.resize(end, 0);
        }
        self.bytes.get_mut(self.filled..end).unwrap_or_default()
    }

    /// Marks the first `bytes` bytes of the spare space as written.
    pub(super) fn commit(&mut self, bytes: usize) {
        self.filled = self.bytes.len().min(self.filled + bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_bytes_append_and_space_is_reused() {
        let mut buffer = OutputBuffer::default();
        buffer.spare(4).copy_from_slice(b"abcd");
        buffer.commit(2);
        assert_eq!(buffer.bytes(), b"ab");
        buffer.spare(2).copy_from_slice(b"xy");
        buffer.commit(2);
        assert_eq!(buffer.bytes(), b"abxy");
        buffer.clear();
        assert_eq!(buffer.bytes(), b"");
        assert_eq!(buffer.spare(5).len(), 5);
    }
}
