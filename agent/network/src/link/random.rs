//! Random numbers for jitter: SplitMix64 from a seed of the system. Nothing secret comes from it.

pub(super) struct Random(u64);

impl Random {
    pub(super) fn new() -> Result<Self, getrandom::Error> {
        getrandom::u64().map(Self)
    }

    /// An index below `bound`, which is not 0.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).expect("BUG: it is below a usize")
    }

    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}
