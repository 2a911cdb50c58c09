//! Fuzz targets and seeds for containers.

use std::io::{self, Read, Write};

use super::{Chain, Closed, Method, Options, open, unpack};
use crate::access::{ReadAt, load};
use crate::fuzzing::script::{NEW_BYTES_MAX, edit, sample, take, take_part};

/// Layouts that need more memory are skipped, as a real caller would reject them.
const MEMORY_BYTES_MAX: u64 = 64 << 20;

/// Checks that a damaged file, if it opens, is rebuilt to the same bytes.
///
/// # Panics
/// If the round trip fails.
pub fn containers(mut data: &[u8]) {
    let sample = sample(take(&mut data));
    let (mut old, mut new) = (sample.pair.old.clone(), sample.pair.new.clone());
    edit(&mut old, take_part(&mut data));
    edit(&mut new, data);
    let options = Options { plain_bytes_max: NEW_BYTES_MAX, memory_bytes_max: MEMORY_BYTES_MAX };
    let opened = open(&old, &new, options).expect("plain forms can be buffered");
    let Some((opened_old, opened_new)) = opened else { return };
    let all = |held: &dyn ReadAt| load(held, 0..held.size()).expect("the buffer is readable");
    let mut told = Vec::new();
    opened_old.chain.put(&mut told);
    opened_new.chain.put(&mut told);
    let told = &mut &told[..];
    let old_chain = Chain::take(told).expect("the layout decodes");
    let new_chain = Chain::take(told).expect("the layout decodes");
    let mut plain = Vec::new();
    unpack(&old, &old_chain, &mut plain).expect("the old file decompresses");
    assert_eq!(plain, all(&opened_old.plain), "the old plain form differs");
    let mut closed = Vec::new();
    let plain = all(&opened_new.plain);
    let mut reader = Closed::new(new_chain, &plain[..]);
    reader.read_to_end(&mut closed).expect("the new file recompresses");
    assert_eq!(closed, new, "the rebuilt file differs");
}

/// Decodes arbitrary bytes as a container layout and applies it to a sample file.
///
/// # Panics
/// If a decoded layout does not round-trip.
pub fn shells(mut data: &[u8]) {
    let sample = sample(take(&mut data));
    let Ok(chain) = Chain::take(&mut data) else { return };
    let mut told = Vec::new();
    chain.put(&mut told);
    assert_eq!(Chain::take(&mut &told[..]).ok().as_ref(), Some(&chain), "the layout does not round-trip");
    let of = |of: fn(Method) -> u64| chain.memory_bytes(of);
    if of(Method::unpacking_bytes).max(of(Method::packing_bytes)) > MEMORY_BYTES_MAX {
        return;
    }
    let _ = unpack(&sample.pair.old, &chain, &mut Room(NEW_BYTES_MAX));
    let reader = Closed::new(chain, data.chain(&sample.pair.new[..]));
    let _ = io::copy(&mut reader.take(NEW_BYTES_MAX), &mut io::sink());
}

/// Discards up to this many bytes, then fails.
struct Room(u64);

impl Write for Room {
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
    let pair = &sample(which).pair;
    let options = Options { plain_bytes_max: 1 << 20, memory_bytes_max: 64 << 20 };
    let (old, _) = open(&pair.old, &pair.new, options).expect("plain forms can be buffered")?;
    let mut out = vec![which];
    old.chain.put(&mut out);
    let plain = load(&old.plain, 0..old.plain.size().min(3000)).expect("the buffer is readable");
    out.extend(plain);
    Some(out)
}
