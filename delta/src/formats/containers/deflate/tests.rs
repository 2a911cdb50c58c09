//! Round trips of deflate streams from several encoders.

use std::io::Write;

use flate2::{Compression, write::DeflateEncoder};
use proptest::prelude::*;

use super::super::tests::text;
use super::*;

fn zlib(plain: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(level));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn reencode(
    plain: &[u8],
    settings: EncoderSettings,
    corrections: &Corrections,
    step: usize,
) -> Result<Vec<u8>, crate::Reason> {
    let mut encoder = Encoder::new(settings, corrections.clone(), plain.len() as u32)?;
    let mut out = Vec::new();
    for part in plain.chunks(step) {
        encoder.feed(part, &mut out)?;
    }
    encoder.finish(&mut out)?;
    Ok(out)
}

/// Returns the size of the corrections.
fn assert_round_trip(compressed: &[u8], plain: &[u8], step: usize) -> usize {
    let mut decompressed = Vec::new();
    assert_eq!(decompress(compressed, &mut decompressed, plain.len()), Ok(compressed.len()));
    assert!(decompressed == plain, "unpacked bytes differ");
    let (settings, corrections) =
        infer_settings(compressed, usize::MAX, None).expect("the stream is reproducible");
    assert!(
        reencode(plain, settings, &corrections, step).unwrap() == compressed,
        "{settings:?} {corrections:?}"
    );
    corrections.bytes()
}

#[test]
fn zlib_streams_need_no_corrections() {
    let plain = text(7, 120_000);
    for level in 1..=9 {
        let compressed = zlib(&plain, level);
        assert_eq!(assert_round_trip(&compressed, &plain, 7_001), 0, "level {level}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn zlib_streams_round_trip(seed: u64, bytes in 0usize..60_000, level in 0u32..=9, step in 1usize..70_000) {
        let plain = text(seed, bytes);
        assert_round_trip(&zlib(&plain, level), &plain, step);
    }

    #[test]
    fn miniz_streams_round_trip(seed: u64, bytes in 0usize..40_000, level in 0u8..=10) {
        let plain = text(seed, bytes);
        assert_round_trip(&miniz_oxide::deflate::compress_to_vec(&plain, level), &plain, 9_999);
    }

    #[test]
    fn arbitrary_corrections_never_panic(
        tokens in proptest::collection::vec(any::<u8>(), 0..60),
        blocks in proptest::collection::vec(0u8..140, 0..60),
        seed: u64, bytes in 0usize..5_000, level in 0u8..=9,
    ) {
        let plain = text(seed, bytes);
        let _ = reencode(&plain, EncoderSettings { level, memory: 1, hash_four: seed % 2 == 0 }, &Corrections { tokens, blocks }, 100);
    }

    #[test]
    fn damaged_streams_round_trip_or_are_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..600), at in 0usize..3_000, with: u8) {
        let _ = decompress(&bytes, &mut Vec::new(), 1_000);
        let mut compressed = zlib(&text(3, 9_000), 6);
        let at = at % compressed.len();
        compressed[at] ^= with;
        let mut plain = Vec::new();
        if let Ok(size) = decompress(&compressed, &mut plain, 20_000) {
            let (settings, corrections) = infer_settings(&compressed[..size], usize::MAX, None).unwrap();
            prop_assert_eq!(reencode(&plain, settings, &corrections, 999).unwrap(), &compressed[..size]);
        }
        prop_assert!(plain.len() <= 20_000);
    }
}

#[test]
fn streams_with_flushes_round_trip() {
    use flate2::{Compress, FlushCompress};
    let plain = text(5, 50_000);
    let mut compressed = Vec::with_capacity(60_000);
    let mut stream = Compress::new(Compression::new(6), false);
    for (part, flush) in plain
        .chunks(10_000)
        .zip([FlushCompress::Sync, FlushCompress::Partial, FlushCompress::Full].iter().cycle())
    {
        stream.compress_vec(part, &mut compressed, *flush).unwrap();
    }
    stream.compress_vec(&[], &mut compressed, FlushCompress::Finish).unwrap();
    assert_round_trip(&compressed, &plain, 4_096);
}
