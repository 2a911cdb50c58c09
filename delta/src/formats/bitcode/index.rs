//! Renumbers ThinLTO summary indexes, which list the values of many modules and what each one uses.
//!
//! The linker numbers values in the order of their name digests (GUIDs). A module-local name includes its source path,
//! so a version in that path renumbers everything. The wide form numbers values by module and original name instead;
//! the linker's ids are recovered from the digests.

use std::ops::Range;

/// The module path block and its entry record.
pub(super) const MODULES: u64 = 19;
const MODULE: u64 = 1;

/// The summary block and the records parsed in it.
pub(super) const SUMMARY: u64 = 20;
const DIGEST: u64 = 16;
const FUNCTION: u64 = 4;
const VARIABLE: u64 = 6;
const ALIAS: u64 = 8;
const ORIGINAL_NAME: u64 = 9;

/// Indexes with more values are not expanded.
const VALUES_MAX: usize = 1 << 18;

/// Whether an operand is a value id. `operand` counts from 0, after the record code.
pub(super) fn is_value_id(code: u64, operand: usize) -> bool {
    match code {
        DIGEST => operand == 0,
        FUNCTION => operand == 0 || operand >= 9,
        VARIABLE => operand == 0 || operand >= 4,
        ALIAS => operand == 0 || operand == 3,
        _ => false,
    }
}

/// The parsed records of an index, with their byte ranges in the wide form.
#[derive(Debug, Default)]
pub(super) struct SummaryIndex {
    modules: Vec<Module>,
    values: Vec<Value>,
    summaries: Vec<Summary>,
}

#[derive(Debug)]
struct Module {
    number: u64,
    /// 16-bit hash of the path.
    path_hash: u64,
}

#[derive(Debug)]
struct Value {
    number: u64,
    digest: u64,
    at: Range<usize>,
}

#[derive(Debug)]
struct Summary {
    number: u64,
    module: u64,
    /// The digest of the name without a path, if it has one.
    name: Option<u64>,
    at: Range<usize>,
}

impl SummaryIndex {
    /// None if there are too many modules.
    pub(super) fn add_module_record(&mut self, values: &[u64]) -> Option<()> {
        if let [MODULE, number, letters @ ..] = values {
            let path =
                letters.iter().fold(0, |sum, letter| (sum ^ letter).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            self.modules.push(Module { number: *number, path_hash: path >> 48 });
        }
        (self.modules.len() <= VALUES_MAX).then_some(())
    }

    /// None if there are too many values or summaries.
    pub(super) fn add_summary_record(&mut self, values: &[u64], at: Range<usize>) -> Option<()> {
        match *values {
            [DIGEST, number, digest, ..] => self.values.push(Value { number, digest, at }),
            [FUNCTION | VARIABLE | ALIAS, number, module, ..] => {
                self.summaries.push(Summary { number, module, name: None, at });
            }
            [ORIGINAL_NAME, name, ..] => {
                if let Some(last) = self.summaries.last_mut().filter(|last| last.at.end == at.start) {
                    last.at.end = at.end;
                    last.name = Some(name);
                }
            }
            _ => {}
        }
        (self.values.len().max(self.summaries.len()) <= VALUES_MAX).then_some(())
    }

    pub(super) fn has_summaries(&self) -> bool {
        !self.summaries.is_empty()
    }

    /// The linker's numbering: from 1, in digest order.
    pub(super) fn by_digest(&self) -> Renumbering {
        let mut ordered: Vec<_> = self.values.iter().map(|value| (value.digest, value.number)).collect();
        ordered.sort_unstable();
        Renumbering::new(ordered.into_iter().map(|(_, number)| number).zip(1..).collect())
    }

    /// The wide form's numbering: derived from module path and original name, so other values do not affect it.
    pub(super) fn by_name(&self) -> Renumbering {
        let mut paths: Vec<_> = self.modules.iter().map(|module| (module.number, module.path_hash)).collect();
        paths.sort_unstable();
        let mut known: Vec<_> = self.summaries.iter().map(|one| (one.number, one.module, one.name)).collect();
        known.sort_unstable();
        let name = |value: &Value| {
            let (_, module, name) = *known.get(known.partition_point(|known| known.0 < value.number))?;
            let path = paths.get(paths.partition_point(|path| path.0 < module))?.1;
            Some(path << 16 | name.unwrap_or(value.digest) & 0xffff)
        };
        let named = self.values.iter().map(|value| (name(value).unwrap_or(0), value.digest, value.number));
        let mut named: Vec<_> = named.collect();
        named.sort_unstable();
        let mut free = 0;
        let given = named.into_iter().map(|(name, _, number)| {
            let given = name.max(free);
            free = given + 1;
            (number, given)
        });
        Renumbering::new(given.collect())
    }

    /// Sorts the value and summary records by their new ids. None if either set is not contiguous.
    pub(super) fn reorder(&self, wide: &[u8], numbers: &Renumbering) -> Option<Vec<u8>> {
        let mut arranged = Vec::with_capacity(wide.len());
        let values = self.values.iter().map(|value| (numbers.apply(value.number), value.at.clone()));
        let summaries = self.summaries.iter().map(|one| (numbers.apply(one.number), one.at.clone()));
        let mut done = 0;
        for mut records in [values.collect::<Vec<_>>(), summaries.collect()] {
            let is_contiguous = records.windows(2).all(|two| two[0].1.end == two[1].1.start);
            let first = records.first()?.1.start;
            let last = records.last()?.1.end;
            if !is_contiguous {
                return None;
            }
            records.sort_by_key(|(number, _)| *number);
            arranged.extend_from_slice(wide.get(done..first)?);
            records.into_iter().for_each(|(_, at)| arranged.extend_from_slice(&wide[at]));
            done = last;
        }
        arranged.extend_from_slice(&wide[done..]);
        Some(arranged)
    }
}

/// Sorted pairs of current id and new id.
#[derive(Debug, Default)]
pub(super) struct Renumbering(Vec<(u64, u64)>);

impl Renumbering {
    fn new(mut pairs: Vec<(u64, u64)>) -> Self {
        pairs.sort_unstable();
        Self(pairs)
    }

    /// Unknown ids map to themselves.
    pub(super) fn apply(&self, number: u64) -> u64 {
        let index = self.0.binary_search_by_key(&number, |(number, _)| *number);
        index.ok().and_then(|position| self.0.get(position)).map_or(number, |(_, given)| *given)
    }
}
