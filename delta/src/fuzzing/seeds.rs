//! Generates a small, varied seed corpus for each fuzz entry. `examples/seeds.rs` writes it to disk.

use super::patches::sample_patch;
use crate::codec::{self, Strength};
use crate::formats::fuzzing::{shells_seed, wide};
use crate::fuzz_input::pairs::KINDS;
use crate::fuzz_input::{choices, sample};
use crate::memory::MemoryTree;
use crate::scan;

/// Seeds for an entry, by its name.
#[must_use]
pub fn seeds(entry: &str) -> Vec<Vec<u8>> {
    match entry {
        "bitcode" => {
            (0..8).map(|lot| [&[lot][..], &length_prefixed(&steps(lot)), &wide(lot)].concat()).collect()
        }
        "body" => kinds().filter_map(body).collect(),
        "changed_delta" => (0..8).map(|which| [&[which % 4, which][..], &steps(which)].concat()).collect(),
        "changed_patch" => kinds().map(|which| [&[which, 0][..], &steps(which)].concat()).collect(),
        "chunks" => (0..4).map(chunks_seed).collect(),
        "containers" => {
            let edited = |which| [&[which][..], &length_prefixed(&[]), &steps(which)].concat();
            kinds().map(edited).chain(kinds().map(|which| vec![which])).collect()
        }
        "delta_parts" => {
            (0..4).map(|which| [&[which][..], &length_prefixed(&PLAN), b"body"].concat()).collect()
        }
        "references" => {
            kinds().map(|which| [&[which][..], &length_prefixed(&steps(which)), &LAYOUT].concat()).collect()
        }
        "round_trip" => kinds().map(round_trip).collect(),
        "round_trip_edited" => {
            let edited =
                |which| [&[which, which / 2][..], &length_prefixed(&steps(which)), &steps(!which)].concat();
            kinds().map(edited).collect()
        }
        "round_trip_pair" => kinds().map(|which| [&[which][..], &choices(which.into())].concat()).collect(),
        "shells" => kinds().filter_map(shells_seed).collect(),
        "streams" => (0..6).map(stream).collect(),
        "tree" => (0..3).map(tree).collect(),
        "windows" => kinds().map(window).collect(),
        _ => Vec::new(),
    }
}

/// One whole group of one file, entry 0; one patch of entry 1 from entry 1.
const PLAN: [u8; 11] = [2, 1, 1, 0, 4, 0, 1, 2, 1, 2, 0];
/// An offset in the window, then the layout of one ELF file with one segment.
const LAYOUT: [u8; 9] = [0, 1, 0, 2, 1, 0, 8, 2, 2];

fn kinds() -> impl Iterator<Item = u8> {
    (0_u8..).take(2 * KINDS.len())
}

fn length_prefixed(bytes: &[u8]) -> Vec<u8> {
    let length = u16::try_from(bytes.len()).expect("BUG: seeds are small");
    [&length.to_le_bytes()[..], bytes].concat()
}

/// A script of three changes.
fn steps(which: u8) -> Vec<u8> {
    choices(usize::from(which) + 1000).into_iter().take(12).collect()
}

/// The body of a sample's patch, without header.
fn body(which: u8) -> Option<Vec<u8>> {
    const HEADER_BYTES: usize = 4 + 1 + 16 + 32;
    let sample = sample(which);
    let number = |number: usize| if number < 128 { 1 } else { 2 + usize::from(number >= 1 << 14) };
    let header = HEADER_BYTES + number(sample.old.len()) + number(sample.new.len());
    let body = sample_patch(which).get(header..)?;
    let [a, b, c, ..] = sample.new.len().to_le_bytes();
    (body.len() < 6000).then(|| [&[which, a, b, c][..], body].concat())
}

fn round_trip(which: u8) -> Vec<u8> {
    let pair = sample(which);
    let some = |bytes: &[u8]| bytes[..bytes.len().min(3000)].to_vec();
    [vec![which], length_prefixed(&some(&pair.old)), some(&pair.new)].concat()
}

/// A window of two regions with a difference and literals.
fn window(which: u8) -> Vec<u8> {
    let layout = if which % 2 == 1 { length_prefixed(&[]) } else { Vec::new() };
    let streams: [&[u8]; 8] = [&[100, 20], &[5, 7], &[16, 1], &[60], &[30], &[2], &[1, 255], &[9; 12]];
    let streams: Vec<u8> = streams.into_iter().flat_map(length_prefixed).collect();
    [&[which, 132, 0, 2 * (which % 2), 0][..], &layout, &streams].concat()
}

fn stream(which: u8) -> Vec<u8> {
    let raw = &sample(which).new;
    let strength = if which.is_multiple_of(2) { Strength::Fast } else { Strength::Best };
    let primer = sample(which).old.get(..64).unwrap_or_default();
    let mut out = vec![which, 8];
    codec::compress(&raw[..raw.len().min(1500)], primer, 20, strength).expect("memory").write(&mut out);
    out
}

fn tree(which: u8) -> Vec<u8> {
    let mut files = MemoryTree::default();
    for part in 0..which {
        let content = &sample(which + part).old;
        files = files.with(&format!("lib/{part}/file"), content.clone());
        files = files.with_link(&format!("link-{part}"), "lib/0");
    }
    scan(&files).expect("memory").encode()
}

fn chunks_seed(which: u8) -> Vec<u8> {
    let noise = choices(usize::from(which));
    [&[which * 3, 200][..], &length_prefixed(&noise), &[255], &length_prefixed(&noise[..usize::from(which)])]
        .concat()
}
