//! Locates tensors in uncompressed zip members: PyTorch checkpoints and NumPy .npz files.
//!
//! A checkpoint's tensors are the members `NAME/data/NUMBER`. All are assumed to have the first storage type named in
//! its pickle. Archives over 4 GiB are not supported.

use super::{TENSORS_MAX, Tensor, numpy};
use crate::access::{ReadAt, load};
use crate::formats::tensors::element::ElementType;

const END_BYTES: u64 = 22;
const COMMENT_BYTES_MAX: u64 = 1 << 16;
const DIRECTORY_BYTES_MAX: u64 = 16 << 20;
const PICKLE_BYTES_MAX: u64 = 4 << 20;

/// An uncompressed member.
struct ZipMember<'a> {
    name: &'a [u8],
    at: u64,
    bytes: u64,
}

pub(super) fn find(file: &dyn ReadAt) -> Option<Vec<Tensor>> {
    let directory = directory(file)?;
    let members = members(file, &directory)?;
    let pickle = members.iter().find(|member| member.name.ends_with(b"/data.pkl"));
    if let Some(pickle) = pickle {
        let prefix = &pickle.name[..pickle.name.len() - b".pkl".len()];
        let element = pickled_element(file, pickle)?;
        return Some(checkpoint(&members, prefix, element));
    }
    let arrays = members.iter().filter(|member| member.name.ends_with(b".npy"));
    let arrays = arrays.filter_map(|member| {
        let tensor = numpy::find(file, member.at..member.at + member.bytes)?;
        Some(Tensor { name: member.name.to_vec(), ..tensor })
    });
    Some(arrays.collect())
}

/// The tensors in a checkpoint's data folder.
fn checkpoint(members: &[ZipMember<'_>], folder: &[u8], element: ElementType) -> Vec<Tensor> {
    let tensors = members.iter().filter_map(|member| {
        let number = member.name.strip_prefix(folder)?.strip_prefix(b"/")?;
        let is_tensor =
            number.iter().all(u8::is_ascii_digit) && member.bytes.is_multiple_of(element.bytes() as u64);
        // Leave the folder out of the name: it contains the checkpoint's name, which may change.
        is_tensor.then(|| Tensor { at: member.at, bytes: member.bytes, element, name: number.to_vec() })
    });
    tensors.collect()
}

fn pickled_element(file: &dyn ReadAt, pickle: &ZipMember<'_>) -> Option<ElementType> {
    if pickle.bytes > PICKLE_BYTES_MAX {
        return None;
    }
    let pickle = load(file, pickle.at..pickle.at + pickle.bytes).ok()?;
    let names: [(&[u8], ElementType); 4] = [
        (b"\nBFloat16Storage\n", ElementType::Bf16),
        (b"\nHalfStorage\n", ElementType::F16),
        (b"\nFloatStorage\n", ElementType::F32),
        (b"\nDoubleStorage\n", ElementType::F64),
    ];
    // Pickle spells out each type only once. Assume the first is that of the weights.
    let offset_of = |name: &[u8]| pickle.windows(name.len()).position(|part| part == name);
    let placed = names.into_iter().filter_map(|(name, element)| Some((offset_of(name)?, element)));
    placed.min_by_key(|(offset, _)| *offset).map(|(_, element)| element)
}

/// Loads the central directory.
fn directory(file: &dyn ReadAt) -> Option<Vec<u8>> {
    let from = file.size().saturating_sub(END_BYTES + COMMENT_BYTES_MAX);
    let tail = load(file, from..file.size()).ok()?;
    let last = tail.len().checked_sub(usize::try_from(END_BYTES).ok()?)?;
    let end = (0..=last).rev().find(|at| tail[*at..].starts_with(b"PK\x05\x06"))?;
    let bytes = u64::from(u32(&tail, end + 12)?);
    let at = u64::from(u32(&tail, end + 16)?);
    let ends = at.checked_add(bytes).filter(|ends| *ends <= file.size())?;
    (bytes <= DIRECTORY_BYTES_MAX).then_some(())?;
    load(file, at..ends).ok()
}

/// The uncompressed members, in directory order.
fn members<'a>(file: &dyn ReadAt, directory: &'a [u8]) -> Option<Vec<ZipMember<'a>>> {
    let mut members = Vec::new();
    let mut rest = directory;
    while rest.starts_with(b"PK\x01\x02") {
        let lengths = [u16(rest, 28)?, u16(rest, 30)?, u16(rest, 32)?].map(usize::from);
        let head = rest.get(46..)?;
        let name = head.get(..lengths[0])?;
        let compressed_bytes = u32(rest, 20)?;
        let bytes = u32(rest, 24)?;
        if u16(rest, 10)? == 0 && compressed_bytes == bytes {
            let at = data_at(file, u32(rest, 42)?.into())?;
            let ends = at.checked_add(bytes.into()).filter(|ends| *ends <= file.size())?;
            members.push(ZipMember { name, at, bytes: ends - at });
        }
        if members.len() > TENSORS_MAX {
            return None;
        }
        rest = head.get(lengths.iter().sum()..)?;
    }
    Some(members)
}

/// Offset of a member's data. The local header's size may differ from that in the central directory.
fn data_at(file: &dyn ReadAt, head_at: u64) -> Option<u64> {
    let mut head = [0; 30];
    file.read_exact_at(&mut head, head_at).ok()?;
    let lengths = u64::from(u16(&head, 26)?) + u64::from(u16(&head, 28)?);
    head.starts_with(b"PK\x03\x04").then_some(head_at + 30 + lengths)
}

fn u16(bytes: &[u8], at: usize) -> Option<u16> {
    bytes.get(at..)?.first_chunk().copied().map(u16::from_le_bytes)
}

fn u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_le_bytes)
}
