//! Maps sequential type and value ids to content-derived codes, so that inserting one does not renumber the rest.

/// Modules with more types or values are not expanded.
const NUMBERS_MAX: usize = 1 << 18;
/// Limit on linear probing for a free code.
const TRIES_MAX: usize = 32;

/// Two-way map between ids, counted from 0, and codes.
#[derive(Debug)]
pub(super) struct Codes {
    /// Indexed by id; [`NONE`] if no code was free.
    codes: Vec<u32>,
    /// Indexed by code: the id plus one. Allocated on first use.
    numbers: Vec<u32>,
    limit: usize,
}

const NONE: u32 = u32::MAX;

impl Codes {
    /// All codes will be below `limit`.
    pub(super) fn new(limit: usize) -> Self {
        Self { codes: Vec::new(), numbers: Vec::new(), limit }
    }

    pub(super) fn len(&self) -> u64 {
        self.codes.len() as u64
    }

    /// Assigns the next id a code derived from `hash`. None if there are too many ids.
    pub(super) fn add(&mut self, named: u64) -> Option<()> {
        let limit = self.limit;
        if self.numbers.is_empty() {
            self.numbers.resize(limit, 0);
        }
        let first = usize::try_from(named % limit as u64).unwrap_or_default();
        let code = (first..first + TRIES_MAX).map(|code| code % limit).find(|code| self.numbers[*code] == 0);
        self.codes.push(code.and_then(|code| u32::try_from(code).ok()).unwrap_or(NONE));
        if let (Some(code), Ok(number)) = (code, u32::try_from(self.codes.len())) {
            self.numbers[code] = number;
        }
        (self.codes.len() <= NUMBERS_MAX).then_some(())
    }

    #[inline]
    pub(super) fn code(&self, number: u64) -> Option<u64> {
        let code = *self.codes.get(usize::try_from(number).ok()?)?;
        (code != NONE).then_some(code.into())
    }

    #[inline]
    pub(super) fn number(&self, code: u64) -> Option<u64> {
        self.numbers.get(usize::try_from(code).ok()?)?.checked_sub(1).map(u64::from)
    }

    pub(super) fn clear(&mut self) {
        for code in self.codes.drain(..) {
            if let Some(number) = self.numbers.get_mut(code as usize) {
                *number = 0;
            }
        }
    }
}
