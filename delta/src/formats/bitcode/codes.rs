//! Maps sequential type and value ids to content-derived codes, so that inserting one does not renumber the rest.

/// Modules with more types or values are not expanded.
const IDS_MAX: usize = 1 << 18;
/// Limit on linear probing for a free code.
const PROBES_MAX: usize = 32;

/// Two-way map between ids, counted from 0, and codes.
#[derive(Debug)]
pub(super) struct CodeTable {
    /// Indexed by id; [`NONE`] if no code was free.
    codes: Vec<u32>,
    /// Indexed by code: the id plus one. Allocated on first use.
    ids: Vec<u32>,
    limit: usize,
}

const NONE: u32 = u32::MAX;

impl CodeTable {
    /// All codes will be below `limit`.
    pub(super) fn new(limit: usize) -> Self {
        Self { codes: Vec::new(), ids: Vec::new(), limit }
    }

    pub(super) fn len(&self) -> u64 {
        self.codes.len() as u64
    }

    /// Assigns the next id a code derived from `hash`. None if there are too many ids.
    pub(super) fn add(&mut self, hash: u64) -> Option<()> {
        let limit = self.limit;
        if self.ids.is_empty() {
            self.ids.resize(limit, 0);
        }
        let first = usize::try_from(hash % limit as u64).unwrap_or_default();
        let code = (first..first + PROBES_MAX).map(|code| code % limit).find(|code| self.ids[*code] == 0);
        self.codes.push(code.and_then(|code| u32::try_from(code).ok()).unwrap_or(NONE));
        if let (Some(code), Ok(number)) = (code, u32::try_from(self.codes.len())) {
            self.ids[code] = number;
        }
        (self.codes.len() <= IDS_MAX).then_some(())
    }

    #[inline]
    pub(super) fn code(&self, id: u64) -> Option<u64> {
        let code = *self.codes.get(usize::try_from(id).ok()?)?;
        (code != NONE).then_some(code.into())
    }

    #[inline]
    pub(super) fn id(&self, code: u64) -> Option<u64> {
        self.ids.get(usize::try_from(code).ok()?)?.checked_sub(1).map(u64::from)
    }

    pub(super) fn clear(&mut self) {
        for code in self.codes.drain(..) {
            if let Some(number) = self.ids.get_mut(code as usize) {
                *number = 0;
            }
        }
    }
}
