//! Delta-codes the symbol table that follows a module. Many of its 32-bit words are string table offsets, so one added
//! name would otherwise change half of them.

/// Header words that hold offsets of the table's own strings.
const HEADER_NAMES: [usize; 3] = [1, 11, 13];
/// Header word that holds the offset of the symbols.
const SYMBOLS_AT: usize = 7;
const HEADER_WORDS: usize = 17;
/// A symbol is the offset and size of its name, the offset and size of its IR name, and two more words.
const SYMBOL_WORDS: usize = 6;

/// Replaces each word with its difference from the prediction. `names_end` is the end of the module's last name.
pub(super) fn encode(table: &mut [u8], names_end: u64) {
    transform(table, names_end, |word, expected| (word, word.wrapping_sub(expected)));
}

/// Inverse of [`encode`].
pub(super) fn decode(table: &mut [u8], names_end: u64) {
    transform(table, names_end, |word, expected| {
        let word = word.wrapping_add(expected);
        (word, word)
    });
}

/// `convert` maps a word and its prediction to the original word and the replacement.
fn transform(table: &mut [u8], names_end: u64, convert: impl Fn(u32, u32) -> (u32, u32)) {
    let names_end = u32::try_from(names_end & 0xffff_ffff).unwrap_or_default();
    let mut symbols_at = usize::MAX;
    let mut begin = 0_u32;
    let mut size = 0_u32;
    let (words, _) = table.as_chunks_mut::<4>();
    for (at, word) in words.iter_mut().enumerate() {
        let field = at.checked_sub(symbols_at).map(|at| at % SYMBOL_WORDS);
        let expected = match field {
            Some(0) => begin.wrapping_add(size),
            Some(2) => begin,
            Some(3) => size,
            None if HEADER_NAMES.contains(&at) => names_end,
            _ => 0,
        };
        let (original, replacement) = convert(u32::from_le_bytes(*word), expected);
        *word = replacement.to_le_bytes();
        match field {
            Some(0) => begin = original,
            Some(1) => size = original,
            None if at == SYMBOLS_AT => symbols_at = (original as usize / 4).max(HEADER_WORDS),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// A symbol table with names of these lengths.
    fn table(names: &[u32]) -> Vec<u8> {
        let mut words = vec![3; 20];
        words[SYMBOLS_AT] = 4 * 20;
        let mut begin = 0;
        for size in names {
            words.extend([begin, *size, begin, *size, 7, 8]);
            begin += size;
        }
        HEADER_NAMES.into_iter().for_each(|at| words[at] = begin);
        words.into_iter().flat_map(u32::to_le_bytes).collect()
    }

    #[test]
    fn a_longer_name_changes_nothing_but_its_size() {
        let encoded = |names: &[u32]| {
            let mut table = table(names);
            encode(&mut table, names.iter().sum::<u32>().into());
            table
        };
        let one = encoded(&[5, 9, 4, 6]);
        let other = encoded(&[5, 10, 4, 6]);
        assert_eq!(one.iter().zip(&other).filter(|(one, other)| one != other).count(), 1);
    }

    proptest! {
        #[test]
        fn symbol_table_round_trips(table in vec(any::<u8>(), 0..400), symbols_at in 0_u8..90, names_end: u64) {
            let mut changed = table.clone();
            if let Some(at) = changed.get_mut(4 * SYMBOLS_AT..4 * SYMBOLS_AT + 4) {
                at.copy_from_slice(&[symbols_at, 0, 0, 0]);
            }
            let before = changed.clone();
            encode(&mut changed, names_end);
            decode(&mut changed, names_end);
            prop_assert_eq!(changed, before);
        }
    }
}
