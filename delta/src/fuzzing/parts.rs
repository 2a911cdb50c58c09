//! Fuzz entries for the inside of a patch, bypassing its header, digests and compression.

use crate::codec::SectionReader;
use crate::error::Reason;
use crate::fuzz_input::{NEW_BYTES_MAX, sample, take, take_part};
use crate::patch::Body;
use crate::{ReadAt, ScratchMemory, numbers};

/// An arbitrary body must never write more than the declared size.
pub fn body(mut data: &[u8]) {
    let old = &sample(take(&mut data)).old;
    let new_bytes = u64::from(u32::from_le_bytes([take(&mut data), take(&mut data), take(&mut data), 0]));
    check_apply(old, data, new_bytes.min(NEW_BYTES_MAX));
}

/// Windows with arbitrary streams must never write more than the declared size.
pub fn windows(mut data: &[u8]) {
    let old = &sample(take(&mut data)).old;
    let mut windows = Vec::new();
    let mut count = 0;
    let mut all_new_bytes = 0;
    while count == 0 || (!data.is_empty() && count < 4) {
        let new_bytes = u64::from(u16::from_le_bytes([take(&mut data), take(&mut data)]));
        window(old.len() as u64, new_bytes, &mut data, &mut windows);
        all_new_bytes += new_bytes;
        count += 1;
    }
    let mut body = vec![1];
    numbers::put(&mut body, count);
    body.extend(windows);
    check_apply(old, &body, all_new_bytes);
}

/// Writes a window with uncompressed streams.
fn window(old_bytes: u64, new_bytes: u64, data: &mut &[u8], out: &mut Vec<u8>) {
    const LAYOUT: u8 = 2;
    const STREAMS: usize = 8;
    const TURNS: usize = 2;
    let flags = take(data);
    let skip = u64::from(take(data)).min(old_bytes);
    let layout = if flags & LAYOUT == 0 { None } else { Some(take_part(data)) };
    let streams: [&[u8]; STREAMS] = std::array::from_fn(|_| take_part(data));
    for number in [skip, old_bytes - skip, new_bytes, streams[TURNS].len() as u64] {
        numbers::put(out, number);
    }
    out.push(flags & LAYOUT);
    for stream in layout.into_iter().chain(streams) {
        out.push(0);
        numbers::put(out, stream.len() as u64);
        out.extend_from_slice(stream);
    }
}

fn check_apply(old: &[u8], body: &[u8], new_bytes: u64) {
    let mut new = Vec::new();
    let apply = |new: &mut Vec<u8>| {
        let mut section = SectionReader::new(&body, 0..body.size())?;
        Body::read(&mut section, &body, old.size(), new_bytes)?.apply(
            &old,
            &body,
            &ScratchMemory,
            64 << 20,
            new,
        )
    };
    let done: Result<(), Reason> = apply(&mut new);
    assert!(new.len() as u64 <= new_bytes, "more was made than the header says");
    assert!(done.is_err() || new.len() as u64 == new_bytes, "less was made than the header says");
}
