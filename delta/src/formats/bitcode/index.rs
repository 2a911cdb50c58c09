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
pub(super) fn names_value(code: u64, place: usize) -> bool {
    match code {
        DIGEST => place == 0,
        FUNCTION => place == 0 || place >= 9,
        VARIABLE => place == 0 || place >= 4,
        ALIAS => place == 0 || place == 3,
        _ => false,
    }
}

/// The parsed records of an index, with their byte ranges in the wide form.
#[derive(Debug, Default)]
pub(super) struct Index {
    modules: Vec<Module>,
    values: Vec<Value>,
    summaries: Vec<Summary>,
}

#[derive(Debug)]
struct Module {
    number: u64,
    /// 16-bit hash of the path.
    path: u64,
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

impl Index {
    /// None if there are too many modules.
    pub(super) fn note_module(&mut self, values: &[u64]) -> Option<()> {
        if let [MODULE, number, letters @ ..] = values {
            let path =
                letters.iter().fold(0, |sum, letter| (sum ^ letter).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            self.modules.push(Module { number: *number, path: path >> 48 });
        }
        (self.modules.len() <= VALUES_MAX).then_some(())
    }

    /// None if there are too many values or summaries.
    pub(super) fn note(&mut self, values: &[u64], at: Range<usize>) -> Option<()> {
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

    pub(super) fn is_any(&self) -> bool {
        !self.summaries.is_empty()
    }

    /// The linker's numbering: from 1, in digest order.
    pub(super) fn by_digest(&self) -> Numbers {
        let mut ordered: Vec<_> = self.values.iter().map(|value| (value.digest, value.number)).collect();
        ordered.sort_unstable();
        Numbers::new(ordered.into_iter().map(|(_, number)| number).zip(1..).collect())
    }

    /// The wide form's numbering: derived from module path and original name, so other values do not affect it.
    pub(super) fn by_name(&self) -> Numbers {
        let mut paths: Vec<_> = self.modules.iter().map(|module| (module.number, module.path)).collect();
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
        Numbers::new(given.collect())
    }

    /// Sorts the value and summary records by their new ids. None if either set is not contiguous.
    pub(super) fn arranged(&self, wide: &[u8], numbers: &Numbers) -> Option<Vec<u8>> {
        let mut arranged = Vec::with_capacity(wide.len());
        let values = self.values.iter().map(|value| (numbers.of(value.number), value.at.clone()));
        let summaries = self.summaries.iter().map(|one| (numbers.of(one.number), one.at.clone()));
        let mut done = 0;
        for mut stretch in [values.collect::<Vec<_>>(), summaries.collect()] {
            let are_together = stretch.windows(2).all(|two| two[0].1.end == two[1].1.start);
            let (first, last) = (stretch.first()?.1.start, stretch.last()?.1.end);
            if !are_together {
                return None;
            }
            stretch.sort_by_key(|(number, _)| *number);
            arranged.extend_from_slice(wide.get(done..first)?);
            stretch.into_iter().for_each(|(_, at)| arranged.extend_from_slice(&wide[at]));
            done = last;
        }
        arranged.extend_from_slice(&wide[done..]);
        Some(arranged)
    }
}

/// Sorted pairs of current id and new id.
#[derive(Debug, Default)]
pub(super) struct Numbers(Vec<(u64, u64)>);

impl Numbers {
    fn new(mut pairs: Vec<(u64, u64)>) -> Self {
        pairs.sort_unstable();
        Self(pairs)
    }

    /// Unknown ids map to themselves.
    pub(super) fn of(&self, number: u64) -> u64 {
        let place = self.0.binary_search_by_key(&number, |(number, _)| *number);
        place.ok().and_then(|place| self.0.get(place)).map_or(number, |(_, given)| *given)
    }
}
