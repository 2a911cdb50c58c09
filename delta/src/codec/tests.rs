//! Tests of stream compression: round trips, method choice and malformed input.

use proptest::prelude::*;
use proptest::sample::Index;

use super::*;

const WINDOW_LOG: u32 = 20;

fn decompressed(bytes: &[u8], primer: &[u8]) -> Result<Vec<u8>, Reason> {
    let delta: &dyn ReadAt = &bytes;
    let mut section = SectionReader::new(delta, 0..bytes.len() as u64)?;
    let stream = StoredStream::locate(&mut section, 1 << 20)?;
    if !section.is_at_end() {
        return Err(Reason::Malformed("more follows"));
    }
    stream.decompress_all(delta, primer, WINDOW_LOG)
}

fn bytes_of(packed: &CompressedStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    packed.write(&mut bytes);
    assert_eq!(bytes.len(), packed.size());
    bytes
}

fn texts() -> impl Strategy<Value = Vec<u8>> {
    (1_u8..=255, 0_usize..3000)
        .prop_flat_map(|(letters, length)| proptest::collection::vec(0..letters, length))
}

fn all_encodings(raw: &[u8], primer: &[u8]) -> Vec<CompressedStream> {
    let raw_bytes = raw.len() as u64;
    let mut encodings = vec![
        CompressedStream { method: CompressionMethod::Stored, raw_bytes, bytes: raw.to_vec() },
        compress(raw, primer, WINDOW_LOG, Strength::Fast).unwrap(),
        compress(raw, primer, WINDOW_LOG, Strength::Best).unwrap(),
    ];
    for strength in [Strength::Fast, Strength::Best] {
        let bytes = zstandard::compress(raw, primer, WINDOW_LOG, strength).unwrap();
        encodings.push(CompressedStream { method: CompressionMethod::Zstd, raw_bytes, bytes });
    }
    for bytes in lzma::compress(raw, primer, WINDOW_LOG).unwrap() {
        encodings.push(CompressedStream { method: CompressionMethod::Lzma, raw_bytes, bytes });
    }
    encodings
}

proptest! {
    #[test]
    fn every_method_round_trips(raw in texts(), primer in texts()) {
        for packed in all_encodings(&raw, &primer) {
            prop_assert_eq!(&decompressed(&bytes_of(&packed), &primer).unwrap(), &raw);
        }
    }

    #[test]
    fn compression_adds_at_most_a_header(raw in texts()) {
        let packed = compress(&raw, &[], WINDOW_LOG, Strength::Best).unwrap();
        prop_assert!(packed.size() <= 1 + 2 + raw.len());
    }

    #[test]
    fn corrupt_streams_never_panic_or_exceed_the_limit(raw in texts(), at: Index, flip in 1_u8..) {
        for packed in all_encodings(&raw, b"primer") {
            let mut bytes = bytes_of(&packed);
            let at = at.index(bytes.len());
            bytes[at] ^= flip;
            if let Ok(found) = decompressed(&bytes, b"primer") {
                prop_assert!(found.len() <= 1 << 20);
            }
        }
    }

    #[test]
    fn arbitrary_streams_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = decompressed(&bytes, &[]);
        let _ = decompressed(&[&[1, 100, 100], &bytes[..]].concat(), &[]);
        let _ = decompressed(&[&[2, 100, 100, 93, 16], &bytes[..]].concat(), &[]);
    }
}

#[test]
fn truncated_streams_are_refused() {
    let raw = b"the quick brown fox jumps over the lazy dog".repeat(20);
    for packed in all_encodings(&raw, b"the lazy dog") {
        let bytes = bytes_of(&packed);
        for length in 0..bytes.len() {
            assert!(decompressed(&bytes[..length], b"the lazy dog").is_err());
        }
    }
}

#[test]
fn a_similar_primer_shrinks_the_stream() {
    let primer: Vec<u8> = (0_u32..500).flat_map(|n| n.wrapping_mul(0x9e37_79b9).to_be_bytes()).collect();
    let raw = &primer[100..900];
    let alone = compress(raw, &[], WINDOW_LOG, Strength::Best).unwrap();
    let primed = compress(raw, &primer, WINDOW_LOG, Strength::Best).unwrap();
    assert!(primed.size() < alone.size() / 10, "{} {}", primed.size(), alone.size());
}

#[test]
fn a_primer_with_dictionary_magic_is_treated_as_raw_bytes() {
    let primer = [&0xec30_a437_u32.to_le_bytes()[..], &[7; 100]].concat();
    for packed in all_encodings(&[7; 500], &primer) {
        assert_eq!(decompressed(&bytes_of(&packed), &primer).unwrap(), [7; 500]);
    }
}

#[test]
fn a_window_beyond_the_bound_is_refused() {
    let raw = vec![7; 10_000];
    let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
    encoder.window_log(WINDOW_LOG + 1).unwrap();
    encoder.include_contentsize(false).unwrap();
    io::copy(&mut &raw[..], &mut encoder).unwrap();
    let bytes = encoder.finish().unwrap();
    let packed = CompressedStream { method: CompressionMethod::Zstd, raw_bytes: 10_000, bytes };
    assert!(decompressed(&bytes_of(&packed), &[]).is_err());
    let mut bytes = lzma::compress(&raw, &[], WINDOW_LOG).unwrap().remove(0);
    bytes[1] = u8::try_from(WINDOW_LOG).unwrap() + 1;
    let packed = CompressedStream { method: CompressionMethod::Lzma, raw_bytes: 10_000, bytes };
    assert!(decompressed(&bytes_of(&packed), &[]).is_err());
}

#[test]
fn estimate_in_parts_is_accurate_for_incompressible_data() {
    let noise: Vec<u8> = (0..100_000_u32)
        .flat_map(|n| n.wrapping_mul(0x9e37_79b1).rotate_left(n % 32).to_le_bytes())
        .collect();
    let whole = compress_file(&noise, crate::limits::WHOLE_WINDOW_LOG).unwrap().size();
    assert!(estimate_in_parts(&noise).unwrap().abs_diff(whole) < whole / 50);
    assert_eq!(estimate_in_parts(&Vec::new()).unwrap(), 0);
}

#[test]
fn large_number_streams_use_lzma_only_for_a_clear_gain() {
    // Every fourth byte has fewer values than the others, which only LZMA makes use of.
    let method = |values: u64| {
        let mut state = 1_u64;
        let raw: Vec<u8> = (0..96 << 10)
            .map(|at| {
                state = state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
                ((state >> 56) % if at % 4 == 0 { values } else { 32 }).to_le_bytes()[0]
            })
            .collect();
        let by_lzma = lzma::compress(&raw, &[], WINDOW_LOG).unwrap().iter().map(Vec::len).min().unwrap();
        let by_zstd = zstandard::compress(&raw, &[], WINDOW_LOG, Strength::Best).unwrap().len();
        assert!(by_lzma < by_zstd);
        assert_eq!(compress(&raw, &[], WINDOW_LOG, Strength::Best).unwrap().method, CompressionMethod::Lzma);
        compress_numbers(&raw, WINDOW_LOG, Strength::Best).unwrap().method
    };
    assert_eq!(method(4), CompressionMethod::Lzma);
    assert_eq!(method(16), CompressionMethod::Zstd);
}

#[test]
fn noise_is_only_what_the_best_level_cannot_shrink() {
    let mut noise = vec![0; 1 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    let skewed: Vec<u8> = noise.iter().map(|byte| byte % 232).collect();
    let repeated = noise.repeat(2);
    let found =
        [&noise, &skewed, &repeated].map(|file| is_noise(file, crate::limits::WHOLE_WINDOW_LOG).unwrap());
    assert_eq!(found, [true, false, false]);
}
