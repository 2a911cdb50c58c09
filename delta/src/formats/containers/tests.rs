//! Round trips and limits for every kind of container.

use std::io::{Read, Write};

use flate2::Compression;
use liblzma::stream::{Check, Filters, LzmaOptions, Stream};
use proptest::prelude::*;

use super::*;
use crate::access::{ReadAt, load};

/// Text-like bytes: words of a small vocabulary, some of them random.
pub(super) fn text(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(2) + 1;
    let mut next = move |below: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::from(state.to_be_bytes()[0]) * below / 256
    };
    let words: Vec<Vec<u8>> = (0..200)
        .map(|_| (0..2 + next(9)).map(|_| b"etaoinsrhldcumfpgwybvkxjqz"[next(26)]).collect())
        .collect();
    let mut out = Vec::new();
    while out.len() < bytes {
        let common = next(200) + 1;
        out.extend_from_slice(&words[next(common)]);
        out.push(if next(9) == 0 { next(256).to_le_bytes()[0] } else { b' ' });
    }
    out.truncate(bytes);
    out
}

const OPTIONS: OpenLimits = OpenLimits { plain_bytes_max: 64 << 20, memory_bytes_max: 200 << 20 };

fn gzip(plain: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = flate2::GzBuilder::new().filename("a name").write(Vec::new(), Compression::new(level));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn zlib(plain: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), Compression::new(level));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn bzip2(plain: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = ::bzip2::write::BzEncoder::new(Vec::new(), ::bzip2::Compression::new(level));
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn lzma(plain: &[u8], stream: Stream) -> Vec<u8> {
    let mut encoder = liblzma::write::XzEncoder::new_stream(Vec::new(), stream);
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn xz(plain: &[u8], preset: u32) -> Vec<u8> {
    lzma(plain, Stream::new_easy_encoder(preset, Check::Crc64).unwrap())
}

/// An entry of a zip archive, without the directory.
fn zip(plain: &[u8], level: u32) -> Vec<u8> {
    let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), Compression::new(level));
    encoder.write_all(plain).unwrap();
    let compressed = encoder.finish().unwrap();
    let mut out = b"PK\x03\x04\x14\0\0\0\x08\0....CRC-".to_vec();
    out.extend_from_slice(&compressed.len().to_le_bytes()[..4]);
    out.extend_from_slice(&plain.len().to_le_bytes()[..4]);
    out.extend_from_slice(b"\x04\0\0\0name");
    out.extend(compressed);
    out
}

/// Opens a pair, checks that the encoded layouts reproduce it, and returns both plain forms.
fn round_trip(old: &[u8], new: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (opened_old, opened_new) = open(old, new, OPTIONS).unwrap()?;
    let all = |buffer: &dyn ReadAt| load(buffer, 0..buffer.size()).unwrap();
    let old_plain = all(&opened_old.plain);
    let new_plain = all(&opened_new.plain);
    let mut encoded = Vec::new();
    opened_old.layout.encode(&mut encoded);
    opened_new.layout.encode(&mut encoded);
    let mut rest = &encoded[..];
    let old_layout = ContainerLayout::decode(&mut rest).unwrap();
    let new_layout = ContainerLayout::decode(&mut rest).unwrap();
    assert!(rest.is_empty());
    assert_eq!(
        (&old_layout.plain_bytes(), &new_layout.plain_bytes()),
        (&Some(old_plain.len() as u64), &Some(new_plain.len() as u64))
    );
    assert!(new_layout == opened_new.layout);
    let mut plain = Vec::new();
    decompress(old, &old_layout, &mut plain).unwrap();
    assert!(plain == old_plain);
    let mut rebuilt = Vec::new();
    let mut rest = &new_plain[..];
    RecompressingReader::new(new_layout, &mut rest).read_to_end(&mut rebuilt).unwrap();
    assert!(rebuilt == new && rest.is_empty());
    Some((old_plain, new_plain))
}

/// Whether a pair made with `compress` opens down to the original text.
fn opens(compress: impl Fn(&[u8]) -> Vec<u8>) -> bool {
    let one = text(1, 60_000);
    let other = text(2, 50_000);
    let around = |compressed: Vec<u8>| [&b"before "[..], &compressed, b" and after"].concat();
    // Check only the start: block headers may interrupt the text.
    let holds = |all: &[u8], part: &[u8]| all.windows(8_000).any(|window| window == &part[..8_000]);
    let plain = round_trip(&around(compress(&one)), &around(compress(&other)));
    plain.is_some_and(|(old, new)| holds(&old, &one) && holds(&new, &other))
}

#[test]
fn every_method_round_trips() {
    assert!(opens(|plain| gzip(plain, 6)));
    assert!(opens(|plain| zlib(plain, 9)));
    assert!(opens(|plain| zip(plain, 6)));
    assert!(opens(|plain| bzip2(plain, 9)));
    assert!(opens(|plain| bzip2(plain, 1)));
    assert!(opens(|plain| xz(plain, 0)));
    assert!(opens(|plain| xz(plain, 3)));
    assert!(opens(|plain| xz(plain, 6)));
    assert!(opens(|plain| xz(plain, 9 | 1 << 31)));
    assert!(opens(|plain| zstd::bulk::compress(plain, 19).unwrap()));
    assert!(opens(|plain| zstd::stream::encode_all(plain, 3).unwrap()));
    assert!(opens(|plain| lzma(
        plain,
        Stream::new_lzma_encoder(&LzmaOptions::new_preset(6).unwrap()).unwrap()
    )));
}

/// A delta names only a container's settings. If a new library compresses differently, machines of the other version
/// cannot apply it, and fetch the files. These checksums are from the libraries of 0.5.0.
#[test]
fn compressors_write_what_released_ones_write() {
    let zstd = |level| Method::Zstd { level, checksum: false, sized: true, window: 19 };
    let xz = |preset| {
        let lzma = method::LzmaSettings { dictionary: 20, properties: 93, preset };
        Method::Lzma2 { filter: 0, lzma }
    };
    let plain = text(1, 300_000);
    for (method, released) in [
        (zstd(1), 0x9457_c14a),
        (zstd(3), 0xe828_aee1),
        (zstd(6), 0xc1c9_d173),
        (zstd(9), 0x111f_59a1),
        (zstd(15), 0x8433_03c3),
        (zstd(19), 0xab01_df1b),
        (xz(1), 0xec6d_85aa),
        (xz(6), 0xbe8d_3539),
        (Method::Bzip2(9), 0x725d_8176),
    ] {
        let corrections = deflate::Corrections::default();
        let mut compressor = compressor::Compressor::new(method, corrections, plain.len() as u64).unwrap();
        let mut compressed = Vec::new();
        compressor.feed(&plain, &mut compressed).unwrap();
        compressor.finish(&mut compressed).unwrap();

        let mut checksum = flate2::Crc::new();
        checksum.update(&compressed);
        assert_eq!(checksum.sum(), released, "{method:?}");
    }
}

#[test]
#[cfg(feature = "bitcode")]
fn bitcode_opens_nested_or_standalone() {
    use crate::formats::bitcode;

    let around = |lot: u64| {
        let module = bitcode::samples::module(lot);
        (gzip(&[&b"member"[..], &module, &[0; 500], &text(lot, 5_000)].concat(), 6), module)
    };
    let (old, _) = around(5);
    let (new, module) = around(6);
    let (old_plain, new_plain) = round_trip(&old, &new).unwrap();
    for plain in [old_plain, new_plain] {
        assert!(!plain.windows(4).any(|four| four == bitcode::MAGIC));
    }
    // A standalone module is a container too.
    assert!(round_trip(&bitcode::samples::module(5), &module).is_some());
}

#[test]
fn xz_opens_with_filters_or_multiple_blocks() {
    let options = LzmaOptions::new_preset(6).unwrap();
    assert!(opens(|plain| {
        lzma(plain, Stream::new_stream_encoder(Filters::new().x86().lzma2(&options), Check::Crc32).unwrap())
    }));
    let stream = |plain: &[u8]| {
        let mut stream = Stream::new_easy_encoder(6, Check::Sha256).unwrap();
        let mut out = Vec::with_capacity(200_000);
        for part in plain.chunks(9_000) {
            stream.process_vec(part, &mut out, liblzma::stream::Action::Run).unwrap();
            while stream.process_vec(&[], &mut out, liblzma::stream::Action::FullFlush).unwrap()
                != liblzma::stream::Status::StreamEnd
            {}
        }
        stream.process_vec(&[], &mut out, liblzma::stream::Action::Finish).unwrap();
        out
    };
    assert!(opens(stream));
    let file = stream(&text(1, 60_000));
    let blocks = find::find(&file, 0, &mut find::ScanBudget::new(&file, 20_000));
    assert_eq!(blocks.len(), 2, "the blocks share one budget");
}

#[test]
fn xz_opens_when_its_first_chunk_is_uncompressed() {
    let mut noise = vec![0; 300_000];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    let mut options = LzmaOptions::new_preset(6).unwrap();
    options.position_bits(0);
    let compress = |plain: &[u8]| {
        lzma(plain, Stream::new_stream_encoder(Filters::new().lzma2(&options), Check::Crc32).unwrap())
    };
    let old = [&noise, &text(1, 60_000)[..]].concat();
    let new = [&noise, &text(2, 50_000)[..]].concat();
    let (old_plain, new_plain) = round_trip(&compress(&old), &compress(&new)).unwrap();
    let holds = |all: &[u8], part: &[u8]| all.windows(8_000).any(|window| window == &part[..8_000]);
    assert!(holds(&old_plain, &text(1, 60_000)) && holds(&new_plain, &text(2, 50_000)));
}

#[test]
fn nested_containers_open_up_to_the_depth_limit() {
    let nested = |plain: &[u8], depth| (0..depth).fold(plain.to_vec(), |inner, _| gzip(&inner, 6));
    assert!(opens(|plain| nested(plain, 2)));
    assert!(opens(|plain| xz(&gzip(plain, 9), 6)));
    assert!(opens(|plain| nested(plain, DEPTH_MAX)));
    assert!(!opens(|plain| nested(plain, DEPTH_MAX + 1)));
}

#[test]
fn streams_shared_by_both_files_stay_closed() {
    let same = gzip(&text(1, 9_000), 6);
    let old = [gzip(&text(2, 9_000), 6), same.clone()].concat();
    let new = [same.clone(), gzip(&text(3, 9_000), 6)].concat();
    let (old, new) = round_trip(&old, &new).unwrap();
    assert!(old.ends_with(&same) && new.starts_with(&same));
    assert!(open(&same, &same, OPTIONS).unwrap().is_none());
}

#[test]
fn nothing_in_an_executable_is_opened() {
    let executable = |seed: u64| {
        let mut file = b"\x7fELF\x02\x01".to_vec();
        file.resize(64, 0);
        file.extend(gzip(&text(seed, 20_000), 6));
        let sections_at = file.len() as u64;
        file[40..48].copy_from_slice(&sections_at.to_le_bytes());
        file[58] = 64;
        file[60] = 2;
        file.extend([0; 128]);
        file
    };
    let old = executable(1);
    let new = executable(2);
    assert!(open(&old, &new, OPTIONS).unwrap().is_none());
    let after = |mut file: Vec<u8>, seed| {
        file.extend(gzip(&text(seed, 20_000), 6));
        file
    };
    assert!(round_trip(&after(old, 3), &after(new, 4)).is_some(), "a stream after the executable opens");
}

#[test]
fn decompression_bombs_stay_closed() {
    let zeros = vec![0; 20 << 20];
    let bomb = gzip(&zeros, 6);
    let other = gzip(&zeros[1..], 6);
    assert!(open(&bomb, &other, OPTIONS).unwrap().is_none());
    let small = OpenLimits { plain_bytes_max: 10_000, ..OPTIONS };
    assert!(open(&gzip(&text(1, 10_001), 6), &gzip(&text(2, 10_001), 6), small).unwrap().is_none());
}

#[test]
fn containers_over_the_memory_limit_stay_closed() {
    let little = OpenLimits { memory_bytes_max: 1 << 20, ..OPTIONS };
    let old = xz(&text(1, 200_000), 6);
    let new = xz(&text(2, 200_000), 6);
    assert!(open(&old, &new, little).unwrap().is_none());
    let (_, opened) = open(&old, &new, OPTIONS).unwrap().unwrap();
    assert_eq!(opened.layout.containers.len(), 1);
    assert!(opened.layout.memory_bytes(Method::encoder_memory_bytes) <= OPTIONS.memory_bytes_max);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn mixed_and_truncated_containers_round_trip(seeds: [u64; 3], kinds: [u8; 3], sizes in [0usize..9_000, 0..9_000, 0..9_000], cut in 0usize..9_000) {
        let make = |shift: u64| {
            let mut all = Vec::new();
            for position in 0..3 {
                let plain = text(seeds[position] ^ shift, sizes[position]);
                let level = u32::from(kinds[position] >> 4) % 10;
                all.extend(match kinds[position] % 6 {
                    0 => gzip(&plain, level),
                    1 => zlib(&gzip(&plain, level), 1),
                    2 => zip(&plain, level),
                    3 => bzip2(&plain, level.max(1)),
                    4 => xz(&[zip(&plain, 6), plain].concat(), level % 4),
                    _ => plain,
                });
            }
            all
        };
        let old = make(0);
        let mut new = make(1);
        round_trip(&old, &new);
        new.truncate(cut.min(new.len()));
        round_trip(&old, &new);
    }

    #[test]
    fn random_bytes_stay_closed(seed in proptest::collection::vec(any::<u8>(), 1..3_000)) {
        prop_assert!(open(&seed, &seed[..seed.len() / 2], OPTIONS).unwrap().is_none());
    }

    #[test]
    fn corrupt_layouts_never_panic(at: usize, with in 1u8.., bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let old = [gzip(&text(1, 4_000), 6), xz(&text(2, 3_000), 0), bzip2(&text(3, 2_000), 1)].concat();
        let new = [gzip(&gzip(&text(4, 4_000), 6), 5), xz(&text(5, 3_000), 0), bzip2(&text(6, 2_000), 1)].concat();
        let (old_opened, new_opened) = open(&old, &new, OPTIONS).unwrap().unwrap();
        for layout in [old_opened.layout, new_opened.layout] {
            let mut encoded = Vec::new();
            layout.encode(&mut encoded);
            let position = at % encoded.len();
            encoded[position] ^= with;
            apply_layout(&encoded, &old);
        }
        apply_layout(&bytes, &old);
    }
}

/// Applies an untrusted layout after checking its cost, as a real caller does.
fn apply_layout(encoded: &[u8], old: &[u8]) {
    let Ok(layout) = ContainerLayout::decode(&mut &encoded[..]) else { return };
    let is_small = |of| layout.memory_bytes(of) < 64 << 20;
    if layout.plain_bytes().is_none_or(|bytes| bytes > 1 << 20)
        || !is_small(Method::decoder_memory_bytes)
        || !is_small(Method::encoder_memory_bytes)
    {
        return;
    }
    let _ = decompress(old, &layout, &mut Vec::new());
    let _ = RecompressingReader::new(layout, &text(9, 20_000)[..]).read_to_end(&mut Vec::new());
}
