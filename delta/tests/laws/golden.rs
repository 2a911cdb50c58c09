//! Deltas stay equal to the byte. A changed digest means that released agents may no longer apply new deltas, or the reverse.
//!
//! A new release of `zstd` or `lzma-rust2` can change the digests too, which is harmless. Before you take the new ones,
//! run `.ci/nightly released`, which exchanges deltas with the released program.

use crate::modes::MODES;
use crate::pairs::{KINDS, Pair, pair};

/// For each kind of pair, the start of the digest of all its deltas.
const DIGESTS: [(&str, &str); KINDS.len()] = [
    ("text", "98db8f7f83434dbd"),
    ("blocks", "4ee46ee3b7e6080d"),
    ("strangers", "a1d0ab9ad1d1fb36"),
    ("executable", "cb63e2db5e08446b"),
    ("archive", "6dff302d8b5d229b"),
    ("gzip", "c1450b304d9cda64"),
    ("zip", "cf471a3c44ff2fb5"),
    ("webassembly", "dcc5b81ba44baca4"),
    ("weights", "0dbe212d0e420265"),
];

fn digest(kind: u8) -> String {
    let mut hasher = blake3::Hasher::new();
    for seed in 0..4 {
        let mut choices = [kind; 400];
        blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut choices[1..]);
        let Pair { old, new } = pair(&choices);
        for mode in MODES {
            hasher.update(&(mode.make)(&old, &new));
        }
    }
    hasher.finalize().to_hex()[..16].to_owned()
}

#[test]
fn deltas_of_every_kind_keep_their_bytes() {
    let found: Vec<_> = (0..).zip(KINDS).map(|(kind, (name, _))| (name, digest(kind))).collect();
    assert_eq!(found, DIGESTS.map(|(name, digest)| (name, digest.to_owned())));
}
