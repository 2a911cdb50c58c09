//! Fuzz targets and seeds for containers.

use std::io::{self, Read, Write};

use super::{ContainerLayout, Method, OpenLimits, RecompressingReader, decompress, open};
use crate::access::{ReadAt, load};
use crate::fuzz_input::{NEW_BYTES_MAX, edit, sample, take, take_part};

/// Layouts that need more memory are skipped, as a real caller would reject them.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Checks that a damaged file, if it opens, is rebuilt to the same bytes.
///
/// # Panics
/// If the round trip fails.
pub fn containers(mut data: &[u8]) {
    let sample = sample(take(&mut data));
    let mut old = sample.old.clone();
    let mut new = sample.new.clone();
    edit(&mut old, take_part(&mut data));
    edit(&mut new, data);
    let options = OpenLimits { plain_bytes_max: NEW_BYTES_MAX, memory_bytes_max: MEMORY_BYTES_MAX };
    let opened = open(&old, &new, options).expect("plain forms can be buffered");
    let Some((opened_old, opened_new)) = opened else { return };
    let all = |buffer: &dyn ReadAt| load(buffer, 0..buffer.size()).expect("the buffer is readable");
    let mut encoded = Vec::new();
    opened_old.layout.encode(&mut encoded);
    opened_new.layout.encode(&mut encoded);
    let encoded = &mut &encoded[..];
    let old_layout = ContainerLayout::decode(encoded).expect("the layout decodes");
    let new_layout = ContainerLayout::decode(encoded).expect("the layout decodes");
    let mut plain = Vec::new();
    decompress(&old, &old_layout, &mut plain).expect("the old file decompresses");
    assert_eq!(plain, all(&opened_old.plain), "the old plain form differs");
    let mut rebuilt = Vec::new();
    let plain = all(&opened_new.plain);
    let mut reader = RecompressingReader::new(new_layout, &plain[..]);
    reader.read_to_end(&mut rebuilt).expect("the new file recompresses");
    assert_eq!(rebuilt, new, "the rebuilt file differs");
}

/// Decodes arbitrary bytes as a container layout and applies it to a sample file.
///
/// # Panics
/// If a decoded layout does not round-trip.
pub fn shells(mut data: &[u8]) {
    let sample = sample(take(&mut data));
    let Ok(layout) = ContainerLayout::decode(&mut data) else { return };
    let mut encoded = Vec::new();
    layout.encode(&mut encoded);
    assert_eq!(
        ContainerLayout::decode(&mut &encoded[..]).ok().as_ref(),
        Some(&layout),
        "the layout does not round-trip"
    );
    let of = |of: fn(Method) -> u64| layout.memory_bytes(of);
    if of(Method::decoder_memory_bytes).max(of(Method::encoder_memory_bytes)) > MEMORY_BYTES_MAX {
        return;
    }
    let _ = decompress(&sample.old, &layout, &mut LimitedSink(NEW_BYTES_MAX));
    let reader = RecompressingReader::new(layout, data.chain(&sample.new[..]));
    let _ = io::copy(&mut reader.take(NEW_BYTES_MAX), &mut io::sink());
}

/// Discards up to this many bytes, then fails.
struct LimitedSink(u64);

impl Write for LimitedSink {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(buffer.len() as u64).ok_or(io::ErrorKind::StorageFull)?;
        Ok(buffer.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A seed: the layout of a sample's old file, then the start of its plain form.
pub(crate) fn shells_seed(which: u8) -> Option<Vec<u8>> {
    let pair = sample(which);
    let options = OpenLimits { plain_bytes_max: 1 << 20, memory_bytes_max: 64 << 20 };
    let (old, _) = open(&pair.old, &pair.new, options).expect("plain forms can be buffered")?;
    let mut out = vec![which];
    old.layout.encode(&mut out);
    let plain = load(&old.plain, 0..old.plain.size().min(3000)).expect("the buffer is readable");
    out.extend(plain);
    Some(out)
}
