//! Limits the work of applying a tree delta.
//!
//! Each group reads its sources and may decompress containers, however little it outputs, and there can be one group
//! per file. The budget derives from the sizes of both trees. The encoder respects it too.

use crate::error::Reason;
use crate::limits::{WORK_BASE_BYTES, WORK_FACTOR};
use crate::tree::Tree;

pub(super) struct WorkBudget {
    limit: u64,
    spent: u64,
}

impl WorkBudget {
    pub(super) fn new(old: &Tree, new: &Tree) -> Self {
        let bytes = old.bytes().saturating_add(new.bytes());
        Self { limit: bytes.saturating_mul(WORK_FACTOR).saturating_add(WORK_BASE_BYTES), spent: 0 }
    }

    /// The budget for an index or a plan.
    pub(super) fn small() -> Self {
        Self { limit: WORK_BASE_BYTES, spent: 0 }
    }

    /// Fails without spending anything if the limit would be exceeded.
    pub(super) fn spend(&mut self, bytes: u64) -> Result<(), Reason> {
        let found = self.spent.saturating_add(bytes);
        if found > self.limit {
            return Err(Reason::Limit { what: "bytes of work", found, limit: self.limit });
        }
        self.spent = found;
        Ok(())
    }
}
