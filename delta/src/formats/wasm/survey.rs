//! Works out how each number space shifted, from the matched regions of two wide forms. Runs only when diffing; the
//! result goes into the patch as hints.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::ops::Range;

use super::hints::{Hints, RUNS_MAX};
use super::index::FieldIndex;
use super::spaces::{SPACES, ShiftMap, ShiftRun, mask_of, space_of};
use super::transcoder::FieldKind;
use crate::matching::Region;

/// The cost of encoding a run, in mispredictions. Measured on modules from Go and C compilers.
const RUN_COST: i64 = 4;

/// A running majority vote among a number's references on its new value.
#[derive(Clone, Copy)]
struct MajorityVote {
    new_value: u32,
    count: i32,
}

/// The likely new value of every referenced number.
pub(crate) struct ShiftSurvey {
    data_end: u64,
    votes: [BTreeMap<u32, MajorityVote>; SPACES],
}

impl ShiftSurvey {
    /// Compares the references in all regions. `old` and `new` are the windows; `old` starts at `window_at` in its wide
    /// form.
    pub(crate) fn new(
        index: &mut FieldIndex<'_>,
        window_at: u64,
        old: &[u8],
        new: &[u8],
        regions: &[Region],
    ) -> io::Result<Self> {
        let mut votes: [BTreeMap<u32, MajorityVote>; SPACES] = Default::default();
        for region in regions {
            let old_at = window_at + u64::from(region.old);
            index.visit(old_at..old_at + u64::from(region.bytes), |reference| {
                let Some(space) = space_of(reference.kind) else { return };
                let word = |form: &[u8], at: u64| {
                    let bytes = usize::try_from(at).ok().and_then(|at| form.get(at..)?.first_chunk());
                    bytes.map_or(0, |bytes| u32::from_le_bytes(*bytes)) & mask_of(reference.kind)
                };
                let old_value = word(old, reference.at - window_at);
                let new_value = word(new, reference.at - old_at + u64::from(region.new));
                let vote = votes[space].entry(old_value).or_insert(MajorityVote { new_value, count: 0 });
                if vote.new_value == new_value {
                    vote.count += 1;
                } else if vote.count > 0 {
                    vote.count -= 1;
                } else {
                    *vote = MajorityVote { new_value, count: 1 };
                }
            })?;
        }
        Ok(Self { data_end: index.data_end(), votes })
    }

    /// Summarises the votes as the cheapest list of runs per space.
    pub(crate) fn hints(&self) -> Hints {
        let mut shifts = self.votes.each_ref().map(|votes| ShiftMap { runs: cheapest_runs(votes) });
        for shifts in &mut shifts {
            shifts.runs.truncate(RUNS_MAX);
        }
        Hints { shifts, words: self.pointer_range() }
    }

    /// The values at which a data word may be a pointer: the range of the moved addresses in code. Values far past the
    /// data are ignored.
    fn pointer_range(&self) -> Range<u32> {
        let max = 2 * self.data_end + (1 << 20);
        let [.., addresses, _, _] = &self.votes;
        let moved = |(old_value, vote): &(&u32, &MajorityVote)| {
            **old_value != vote.new_value && u64::from(**old_value) < max
        };
        let first = addresses.iter().find(moved).map_or(0, |(old_value, _)| *old_value);
        let last = addresses.iter().rev().find(moved).map_or(0, |(old_value, _)| *old_value);
        first..last.max(first)
    }

    /// Returns `old` with each reference rewritten to its likely new value.
    pub(crate) fn project(
        &self,
        index: &mut FieldIndex<'_>,
        window_at: u64,
        old: &[u8],
    ) -> io::Result<Vec<u8>> {
        let hints = self.hints();
        let mut image = old.to_vec();
        index.set_words(hints.words.clone());
        index.visit(window_at..window_at + old.len() as u64, |reference| {
            // Most data words are not pointers; those that are share the address space of constants in code.
            let kind = if reference.kind == FieldKind::Word { FieldKind::Constant } else { reference.kind };
            let Some(space) = space_of(kind) else { return };
            let mask = mask_of(reference.kind);
            let at = usize::try_from(reference.at - window_at).unwrap_or(usize::MAX);
            let Some(field) = image.get_mut(at..).and_then(<[u8]>::first_chunk_mut) else { return };
            let old_value = u32::from_le_bytes(*field);
            let vote = self.votes[space].get(&(old_value & mask));
            let new_value =
                vote.map_or_else(|| hints.shifts[space].apply(old_value & mask), |vote| vote.new_value);
            *field = ((new_value & mask) | (old_value & !mask)).to_le_bytes();
        })?;
        Ok(image)
    }
}

/// The cheapest list of runs so far that ends in a given shift, linked from its last run backwards.
struct RunPath {
    cost: i64,
    from: u32,
    previous: Option<usize>,
}

/// Finds the cheapest list of runs, where each mispredicted number costs 1.
fn cheapest_runs(votes: &BTreeMap<u32, MajorityVote>) -> Vec<ShiftRun> {
    // Nodes shared by all paths: (start, shift, previous node).
    let mut nodes: Vec<(u32, u32, Option<usize>)> = Vec::new();
    let mut paths: HashMap<u32, RunPath> = HashMap::new();
    // A path's true cost is its `cost` plus `base`.
    let mut base = 0;
    paths.insert(0, RunPath { cost: 0, from: 0, previous: None });
    let mut best_shift = 0;
    for (old_value, vote) in votes {
        let shift = vote.new_value.wrapping_sub(*old_value);
        let best = &paths[&best_shift];
        let best_cost = best.cost;
        let best_node = (best.from, best_shift, best.previous);
        base += 1;
        let switch_cost = best_cost + RUN_COST;
        if paths.get(&shift).is_none_or(|path| path.cost > switch_cost) {
            nodes.push(best_node);
            paths.insert(
                shift,
                RunPath { cost: switch_cost, from: *old_value, previous: Some(nodes.len() - 1) },
            );
        }
        if let Some(path) = paths.get_mut(&shift) {
            path.cost -= 1;
            if path.cost < paths[&best_shift].cost {
                best_shift = shift;
            }
        }
    }
    let _ = base;
    let best = &paths[&best_shift];
    let mut runs = vec![ShiftRun { from: best.from, shift: best_shift }];
    let mut previous = best.previous;
    while let Some(node) = previous {
        let (from, shift, next) = nodes[node];
        runs.push(ShiftRun { from, shift });
        previous = next;
    }
    runs.reverse();
    if runs.first().is_some_and(|first| first.shift == 0) {
        runs.remove(0);
    }
    runs
}
