//! Optimises a list of regions for patch size with the Viterbi algorithm.
//!
//! The scan only counts matching bytes. But each region has a fixed cost, and a mismatch costs more than a literal.
//! Here the state at each new byte is the diagonal of a nearby region, or none, and the cheapest path to each state is
//! kept. This drops, joins, extends and splits regions, and never raises the cost.

use super::Region;
use super::compare::{common_prefix, count_mismatches};

/// Regions on each side whose diagonals are candidates.
const NEARBY: usize = 6;
/// Diagonals tracked at once.
const TRACKED_MAX: usize = 20;
/// A matching run of at least this length is consumed in one step.
const RUN_BYTES_MIN: usize = 16;

/// Estimated encoding costs, roughly in bits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Prices {
    /// A region, whatever its length.
    pub(crate) region: u32,
    /// A byte in a region that differs from the old file's.
    pub(crate) wrong: u32,
    /// A byte in no region.
    pub(crate) literal: u32,
}

impl Default for Prices {
    fn default() -> Self {
        Self { region: 100, wrong: 10, literal: 6 }
    }
}

/// The cheapest regions on the diagonals given. Regions are in the new file's order and do not overlap there.
pub(crate) fn optimise(old: &[u8], new: &[u8], regions: &[Region], prices: &Prices) -> Vec<Region> {
    if regions.is_empty() {
        return Vec::new();
    }
    let mut search = PathSearch {
        old,
        new,
        prices: *prices,
        at: 0,
        paths: vec![Path { diagonal: None, cost: 0, start: 0, before: NO_STEP, saved_step: NO_STEP }],
        steps: Vec::new(),
    };
    for index in 0..=regions.len() {
        // From here to the next region's beginning.
        let here = index.saturating_sub(1);
        let nearby = &regions[here.saturating_sub(NEARBY)..(index + NEARBY).min(regions.len())];
        search.track(nearby);
        search.advance(regions.get(index).map_or(new.len(), |region| region.new as usize));
    }
    search.finish()
}

#[cfg(test)]
pub(super) fn price(old: &[u8], new: &[u8], regions: &[Region], prices: &Prices) -> u64 {
    let mut literals = new.len();
    let mut wrong = 0;
    for region in regions {
        let from = region.old as usize;
        let at = region.new as usize;
        let bytes = region.bytes as usize;
        literals -= bytes;
        wrong += count_mismatches(&old[from..from + bytes], &new[at..at + bytes]);
    }
    regions.len() as u64 * u64::from(prices.region)
        + wrong as u64 * u64::from(prices.wrong)
        + literals as u64 * u64::from(prices.literal)
}

const NO_STEP: u32 = u32::MAX;

/// The cheapest path to the current byte that ends on a given diagonal.
#[derive(Clone, Copy)]
struct Path {
    /// None: in no region.
    diagonal: Option<isize>,
    cost: u64,
    /// Offset at which the path joined the diagonal.
    start: usize,
    /// Index of the previous step.
    before: u32,
    /// Index of the current step, once another path has branched from it.
    saved_step: u32,
}

/// A range on one diagonal, up to the start of the step after it.
struct PathStep {
    diagonal: Option<isize>,
    start: usize,
    before: u32,
}

struct PathSearch<'a> {
    old: &'a [u8],
    new: &'a [u8],
    prices: Prices,
    /// The byte of the new file that comes next.
    at: usize,
    /// The first path is the literal one, outside any region.
    paths: Vec<Path>,
    steps: Vec<PathStep>,
}

impl<'a> PathSearch<'a> {
    /// Tracks the diagonals of these regions, and prunes costly others.
    fn track(&mut self, nearby: &[Region]) {
        let ceiling = self.ceiling();
        // Always keep the cheapest path: the others branch from it.
        let cheapest = self.paths[self.cheapest()].diagonal;
        let wanted = |diagonal: isize| nearby.iter().any(|region| region.diagonal() == diagonal);
        let capacity = TRACKED_MAX - nearby.len();
        let mut others = 0;
        self.paths.retain(|path| {
            let Some(diagonal) = path.diagonal else { return true };
            if wanted(diagonal) || path.diagonal == cheapest {
                return true;
            }
            others += 1;
            path.cost < ceiling && others <= capacity
        });
        for region in nearby {
            let diagonal = Some(region.diagonal());
            if self.paths.iter().all(|path| path.diagonal != diagonal) {
                let cheapest = self.cheapest();
                let before = self.save_step(cheapest);
                self.paths.push(Path {
                    diagonal,
                    cost: ceiling,
                    start: self.at,
                    before,
                    saved_step: NO_STEP,
                });
            }
        }
    }

    fn cheapest(&self) -> usize {
        let mut cheapest = 0;
        for (index, path) in self.paths.iter().enumerate() {
            if path.cost < self.paths[cheapest].cost
                || (path.cost == self.paths[cheapest].cost && cheapest == 0)
            {
                cheapest = index;
            }
        }
        cheapest
    }

    /// What it costs to begin a region here.
    fn ceiling(&self) -> u64 {
        self.paths[self.cheapest()].cost + u64::from(self.prices.region)
    }

    /// Saves a path's current step so that others can branch from it.
    fn save_step(&mut self, index: usize) -> u32 {
        let path = &mut self.paths[index];
        if path.saved_step == NO_STEP {
            path.saved_step = u32::try_from(self.steps.len()).expect("BUG: more steps than bytes");
            self.steps.push(PathStep { diagonal: path.diagonal, start: path.start, before: path.before });
        }
        path.saved_step
    }

    fn advance(&mut self, end: usize) {
        while self.at < end {
            let cheapest = self.cheapest();
            if let Some(diagonal) = self.paths[cheapest].diagonal {
                let run = common_prefix(aligned_old(self.old, self.at, diagonal), &self.new[self.at..end]);
                if run >= RUN_BYTES_MIN {
                    self.consume(run);
                    continue;
                }
            }
            self.consume(1);
        }
    }

    /// Consumes one byte, or a run that the cheapest path matches exactly.
    fn consume(&mut self, bytes: usize) {
        let ceiling = self.ceiling();
        let cheapest = self.cheapest();
        let new = &self.new[self.at..self.at + bytes];
        for (index, path) in self.paths.iter_mut().enumerate() {
            let each = match path.diagonal {
                None => Some(bytes as u64 * u64::from(self.prices.literal)),
                // Restarting after the run would cost no more.
                Some(_) if path.cost >= ceiling && bytes > 1 && index != cheapest => None,
                Some(diagonal) => aligned_old(self.old, self.at, diagonal)
                    .get(..bytes)
                    .map(|old| count_mismatches(old, new) as u64 * u64::from(self.prices.wrong)),
            };
            path.cost = each.map_or(u64::MAX, |each| path.cost.saturating_add(each));
        }
        self.at += bytes;
        self.relax();
    }

    /// Restarts each path for which branching from the cheapest one costs less.
    fn relax(&mut self) {
        let cheapest = self.cheapest();
        let least = self.paths[cheapest].cost;
        for index in 0..self.paths.len() {
            let path = &self.paths[index];
            let ceiling = least + path.diagonal.map_or(0, |_| u64::from(self.prices.region));
            if path.cost > ceiling {
                let diagonal = path.diagonal;
                let before = self.save_step(cheapest);
                self.paths[index] =
                    Path { diagonal, cost: ceiling, start: self.at, before, saved_step: NO_STEP };
            }
        }
    }

    fn finish(mut self) -> Vec<Region> {
        let cheapest = self.cheapest();
        let mut step = self.save_step(cheapest);
        let mut end = self.new.len();
        let mut regions = Vec::new();
        while let Some(PathStep { diagonal, start, before }) = self.steps.get(step as usize) {
            if let Some(diagonal) = diagonal
                && *start < end
            {
                regions.push(region(*start, end, *diagonal));
            }
            end = *start;
            step = *before;
        }
        regions.reverse();
        regions
    }
}

/// The old bytes aligned with `new[at..]`; empty if out of range.
fn aligned_old(old: &[u8], at: usize, diagonal: isize) -> &[u8] {
    at.checked_add_signed(diagonal).and_then(|at| old.get(at..)).unwrap_or_default()
}

fn region(start: usize, end: usize, diagonal: isize) -> Region {
    let short = |number: usize| u32::try_from(number).expect("BUG: a file of 4 GiB or more to match");
    Region { old: short(start.strict_add_signed(diagonal)), new: short(start), bytes: short(end - start) }
}
