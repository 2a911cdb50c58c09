//! WebAssembly's LEB128 numbers, which may be padded beyond their shortest encoding.

pub(super) const BYTES_32_MAX: usize = 5;
pub(super) const BYTES_64_MAX: usize = 10;

/// A value and its encoded size.
pub(super) type Decoded<T> = Option<(T, usize)>;

#[inline]
pub(super) fn read_u32(bytes: &[u8]) -> Decoded<u32> {
    let first = *bytes.first()?;
    if first < 0x80 {
        return Some((u32::from(first), 1));
    }
    let mut value = u32::from(first & 0x7f);
    for (at, byte) in bytes.iter().enumerate().take(BYTES_32_MAX).skip(1) {
        value |= u32::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            return (at < 4 || *byte < 0x10).then_some((value, at + 1));
        }
    }
    None
}

#[inline]
pub(super) fn read_i32(bytes: &[u8]) -> Decoded<i32> {
    let (value, size) = read_i64(bytes.get(..bytes.len().min(BYTES_32_MAX)).unwrap_or_default())?;
    Some((i32::try_from(value).ok()?, size))
}

#[inline]
pub(super) fn read_i64(bytes: &[u8]) -> Decoded<i64> {
    let mut value = 0_i64;
    for (at, byte) in bytes.iter().enumerate().take(BYTES_64_MAX) {
        value |= i64::from(byte & 0x7f) << (7 * at);
        if *byte < 0x80 {
            let size = at + 1;
            if size == BYTES_64_MAX {
                return matches!(byte, 0 | 0x7f).then_some((value, size));
            }
            let unused = 64 - 7 * size;
            return Some(((value << unused) >> unused, size));
        }
    }
    None
}

/// The encoded size of the first number, of any type.
#[inline]
pub(super) fn length(bytes: &[u8]) -> Option<usize> {
    bytes.iter().take(BYTES_64_MAX).position(|byte| *byte < 0x80).map(|last| last + 1)
}

/// The shortest encoding's size.
#[inline]
pub(super) fn unsigned_size(value: u32) -> usize {
    (38 - (value | 1).leading_zeros() as usize) / 7
}

/// The shortest encoding's size.
#[inline]
pub(super) fn signed_size(value: i64) -> usize {
    let magnitude = (value ^ (value >> 63)).cast_unsigned();
    (64 - magnitude.leading_zeros() as usize) / 7 + 1
}

/// Encodes `value` padded to `bytes`, which must be at least its shortest size.
#[inline]
pub(super) fn encode(value: i64, bytes: usize) -> ([u8; BYTES_64_MAX], usize) {
    let bytes = bytes.clamp(1, BYTES_64_MAX);
    let mut encoded = [0; BYTES_64_MAX];
    let mut rest = value;
    for byte in encoded.iter_mut().take(bytes) {
        *byte = rest.to_le_bytes()[0] | 0x80;
        rest >>= 7;
    }
    if let Some(last) = encoded.get_mut(bytes - 1) {
        *last &= 0x7f;
    }
    (encoded, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn numbers_round_trip_with_any_padding(value: u32, signed_value: i32, long: i64, more in 0_usize..10) {
            let size = unsigned_size(value);
            let (bytes, length) = encode(i64::from(value), (size + more).min(BYTES_32_MAX));
            prop_assert_eq!(read_u32(&bytes), Some((value, length)));
            let size = signed_size(i64::from(signed_value));
            let (bytes, length) = encode(i64::from(signed_value), (size + more).min(BYTES_32_MAX));
            prop_assert_eq!(read_i32(&bytes), Some((signed_value, length)));
            let size = signed_size(long);
            let (bytes, length) = encode(long, (size + more).min(BYTES_64_MAX));
            prop_assert_eq!(read_i64(&bytes), Some((long, length)));
        }

        #[test]
        fn decoded_numbers_encode_to_the_same_bytes(bytes: [u8; 12]) {
            if let Some((value, size)) = read_u32(&bytes) {
                prop_assert!(size >= unsigned_size(value));
                prop_assert_eq!(&encode(i64::from(value), size).0[..size], &bytes[..size]);
            }
            if let Some((value, size)) = read_i32(&bytes) {
                prop_assert!(size >= signed_size(i64::from(value)));
                prop_assert_eq!(&encode(i64::from(value), size).0[..size], &bytes[..size]);
            }
            if let Some((value, size)) = read_i64(&bytes) {
                prop_assert!(size >= signed_size(value));
                prop_assert_eq!(&encode(value, size).0[..size], &bytes[..size]);
            }
        }
    }
}
