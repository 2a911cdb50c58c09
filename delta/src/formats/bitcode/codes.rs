//! Codes that stand for types and values in place of their numbers, so that one more or less changes no other's.

/// Modules with more types or values are not opened.
const NUMBERS_MAX: usize = 1 << 18;
/// Codes are tried one after another until one is free, but not more than so many.
const TRIES_MAX: usize = 32;

/// Codes of what is numbered from 0 on.
#[derive(Debug)]
pub(super) struct Codes {
    /// By number; where none was free, that is [`NONE`].
    codes: Vec<u32>,
    /// By code, one more than its number. Empty before the first.
    numbers: Vec<u32>,
    limit: usize,
}

const NONE: u32 = u32::MAX;

impl Codes {
    /// Codes below a limit.
    pub(super) fn new(limit: usize) -> Self {
        Self { codes: Vec::new(), numbers: Vec::new(), limit }
    }

    /// How many have a number.
    pub(super) fn len(&self) -> u64 {
        self.codes.len() as u64
    }

    /// Gives the next number, and a code that depends on what it names. None when there are too many.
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

    /// The code of a number.
    #[inline]
    pub(super) fn code(&self, number: u64) -> Option<u64> {
        let code = *self.codes.get(usize::try_from(number).ok()?)?;
        (code != NONE).then_some(code.into())
    }

    /// The number with a code.
    #[inline]
    pub(super) fn number(&self, code: u64) -> Option<u64> {
        self.numbers.get(usize::try_from(code).ok()?)?.checked_sub(1).map(u64::from)
    }

    /// Forgets all.
    pub(super) fn clear(&mut self) {
        for code in self.codes.drain(..) {
            if let Some(number) = self.numbers.get_mut(code as usize) {
                *number = 0;
            }
        }
    }
}
