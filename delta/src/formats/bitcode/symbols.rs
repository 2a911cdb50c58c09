//! Delta-codes the symbol table that follows a module. Many of its 32-bit words are string table offsets, so one added
//! name would otherwise change half of them.

/// Header words that hold offsets of the table's own strings.
const OWN_NAMES: [usize; 3] = [1, 11, 13];
/// Header word that holds the offset of the symbols.
const SYMBOLS_AT: usize = 7;
const HEAD_WORDS: usize = 17;
/// A symbol is the offset and size of its name, the offset and size of its IR name, and two more words.
const SYMBOL_WORDS: usize = 6;

/// Replaces each word with its difference from the prediction. `names_end` is the end of the module's last name.
pub(super) fn hide(table: &mut [u8], names_end: u64) {
    change(table, names_end, |word, expected| (word, word.wrapping_sub(expected)));
}

/// Inverse of [`encode`].
pub(super) fn show(table: &mut [u8], names_end: u64) {
    change(table, names_end, |word, expected| {
        let word = word.wrapping_add(expected);
        (word, word)
    });
}

/// `convert` maps a word and its prediction to the original word and the replacement.
fn change(table: &mut [u8], names_end: u64, of: impl Fn(u32, u32) -> (u32, u32)) {
    let names_end = u32::try_from(names_end & 0xffff_ffff).unwrap_or_default();
    let mut symbols_at = usize::MAX;
    let (mut begin, mut size) = (0_u32, 0_u32);
    let (words, _) = table.as_chunks_mut::<4>();
    for (at, word) in words.iter_mut().enumerate() {
        let field = at.checked_sub(symbols_at).map(|at| at % SYMBOL_WORDS);
        let expected = match field {
            Some(0) => begin.wrapping_add(size),
            Some(2) => begin,
            Some(3) => size,
            None if OWN_NAMES.contains(&at) => names_end,
            _ => 0,
        };
        let (was, put) = of(u32::from_le_bytes(*word), expected);
        *word = put.to_le_bytes();
        match field {
            Some(0) => begin = was,
            Some(1) => size = was,
            None if at == SYMBOLS_AT => symbols_at = (was as usize / 4).max(HEAD_WORDS),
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
        OWN_NAMES.into_iter().for_each(|at| words[at] = begin);
        words.into_iter().flat_map(u32::to_le_bytes).collect()
    }

    #[test]
    fn a_longer_name_changes_nothing_but_its_size() {
        let hidden = |names: &[u32]| {
            let mut table = table(names);
            hide(&mut table, names.iter().sum::<u32>().into());
            table
        };
        let (one, other) = (hidden(&[5, 9, 4, 6]), hidden(&[5, 10, 4, 6]));
        assert_eq!(one.iter().zip(&other).filter(|(one, other)| one != other).count(), 1);
    }

    proptest! {
        #[test]
        fn what_is_hidden_is_shown_again(table in vec(any::<u8>(), 0..400), symbols_at in 0_u8..90, names_end: u64) {
            let mut changed = table.clone();
            if let Some(at) = changed.get_mut(4 * SYMBOLS_AT..4 * SYMBOLS_AT + 4) {
                at.copy_from_slice(&[symbols_at, 0, 0, 0]);
            }
            let before = changed.clone();
            hide(&mut changed, names_end);
            show(&mut changed, names_end);
            prop_assert_eq!(changed, before);
        }
    }
}
