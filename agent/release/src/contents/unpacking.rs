//! Looks into compressed files, for those who search for keys.

use std::io::Read;

use memchr::memmem::find_iter;

/// How much of a compressed file's content is searched.
const UNPACKED_BYTES_MAX: u64 = 16 << 20;
/// How much of each entry of a zip file is searched. A key file shows what it is in its first lines.
const ENTRY_BYTES_MAX: u64 = 4 << 10;
const ZIP_ENTRY: &[u8] = b"PK\x03\x04";

/// Whether `search` finds something in a gzip, bzip2, xz, zstd or zip file. It finds nothing in any other.
pub(super) fn search_unpacked(bytes: &[u8], search: &dyn Fn(&mut dyn Read) -> bool) -> bool {
    let search = |unpacked: &mut dyn Read| search(&mut unpacked.take(UNPACKED_BYTES_MAX));
    match bytes {
        [0x1f, 0x8b, ..] => search(&mut flate2::bufread::MultiGzDecoder::new(bytes)),
        [b'B', b'Z', b'h', ..] => search(&mut bzip2::bufread::BzDecoder::new(bytes)),
        [0xfd, b'7', b'z', b'X', b'Z', ..] => search(&mut liblzma::bufread::XzDecoder::new(bytes)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            zstd::Decoder::with_buffer(bytes).is_ok_and(|mut decoder| search(&mut decoder))
        }
        _ if bytes.starts_with(ZIP_ENTRY) => find_iter(bytes, ZIP_ENTRY)
            .filter_map(|at| deflated_entry(&bytes[at..]))
            .any(|entry| search(&mut flate2::bufread::DeflateDecoder::new(entry).take(ENTRY_BYTES_MAX))),
        _ => false,
    }
}

/// What follows a zip entry's header, name and extra field, if it is deflated.
fn deflated_entry(entry: &[u8]) -> Option<&[u8]> {
    const METHOD_OFFSET: usize = 8;
    const NAME_LENGTH_OFFSET: usize = 26;
    const EXTRA_LENGTH_OFFSET: usize = 28;
    const HEADER_BYTES: usize = 30;
    const DEFLATE: usize = 8;

    let field = |at: usize| Some(usize::from(u16::from_le_bytes(*entry.get(at..)?.first_chunk()?)));
    if field(METHOD_OFFSET)? != DEFLATE {
        return None;
    }
    let start = HEADER_BYTES + field(NAME_LENGTH_OFFSET)? + field(EXTRA_LENGTH_OFFSET)?;
    entry.get(start..)
}
