//! A bit set of machine indices.

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineSet {
    words: Vec<u64>,
}

impl MachineSet {
    /// Creates a set sized for `nodes` machines. Indices beyond its capacity are ignored.
    pub fn of(nodes: usize, indices: impl IntoIterator<Item = u32>) -> Self {
        let mut set = Self { words: vec![0; nodes.div_ceil(64)] };
        for index in indices {
            if let Some(word) = set.words.get_mut(index as usize / 64) {
                *word |= 1 << (index % 64);
            }
        }
        set
    }

    pub fn complement(&self) -> Self {
        Self { words: self.words.iter().map(|word| !word).collect() }
    }

    pub fn contains(&self, index: u32) -> bool {
        self.words.get(index as usize / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_in_either_a_set_or_its_complement() {
        let set = MachineSet::of(130, [0, 64, 129, 1000]);
        let others = set.complement();
        for index in 0..130 {
            assert_eq!(set.contains(index), [0, 64, 129].contains(&index));
            assert_ne!(set.contains(index), others.contains(index));
        }
        assert!(!set.contains(1000));
    }
}
