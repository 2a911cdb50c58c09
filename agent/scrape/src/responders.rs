//! Remembers the last metrics page of each process that has answered, so that a new page is compared with the right one.
//!
//! Instances share a listening socket, and so do the workers of one instance, so each scrape may reach other counters.
//! Processes are told apart by who accepted the connection, by the start time on the page, and else by their counters.
//! Workers may also pool their counters. That is assumed while each one's page continues that of the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::measure::Metric;

use crate::draft::NUMBERS_MAX;
use crate::owner::Process;
use crate::page::{Difference, Page};

pub(super) const RESPONDERS_MAX: usize = 128;
/// The most numbers in all remembered pages together.
const REMEMBERED_MAX: usize = 2 * NUMBERS_MAX;
/// The most numbers of vanished series that are kept with each page.
const GONE_MAX: usize = 50_000;
/// A process has had its chance to answer after this many scrapes for each process.
const ROUNDS_EACH: u64 = 6;
/// After this many new start times in a row, the exporter is taken to compute one for each page.
const NEW_STARTS_MAX: u32 = 16;
/// After this many pages that continue another worker's, a worker that is new is taken to pool its counters too.
const POOLING_CERTAIN: i32 = 4;
/// One page that does not continue them outweighs so many that do.
const POOLING_REFUTED: i32 = -16;

/// A process that has answered, and its last page.
#[derive(Clone)]
struct Responder {
    process: Option<Process>,
    page: Arc<Page>,
    /// How many numbers the page holds.
    size: usize,
    first_round: u64,
    last_round: u64,
    /// Its latest rate of each metric, per second.
    rates: BTreeMap<Metric, f64>,
}

impl Responder {
    fn instance(&self) -> Option<u32> {
        self.process.map(|process| process.instance)
    }

    /// Whether both processes are known, and differ.
    fn is_other_than(&self, process: Option<Process>) -> bool {
        self.process.is_some() && process.is_some() && self.process != process
    }
}

#[derive(Clone, Default)]
pub(super) struct Responders {
    /// The responders in the order in which they last answered.
    known: Vec<Responder>,
    /// By instance: the evidence that its workers pool their counters.
    pooling: BTreeMap<u32, i32>,
    /// The main processes of the serving instances.
    instances: BTreeSet<u32>,
    /// The round in which `instances` last changed.
    instances_since: u64,
    /// How many pages in a row had a new start time that no new process explains.
    new_starts: u32,
    /// How many pages have been recorded. Each scrape is one round.
    round: u64,
}

impl Responders {
    /// Remembers a page, and returns the earlier page whose counters it continues.
    pub(super) fn record(
        &mut self,
        page: &Page,
        process: Option<Process>,
        pids: &[u32],
    ) -> Option<Arc<Page>> {
        self.round += 1;
        self.set_instances(pids);
        self.count_new_starts(page, process);

        let own = self.find(page, process);
        let pooled = process.and_then(|process| self.track_pooling(page, process, own.is_some()));
        let earlier = pooled.or(own).map(|index| Arc::clone(&self.known[index].page));

        let kept = match &earlier {
            Some(earlier) => page.with_gone_series(earlier, GONE_MAX),
            None => page.clone(),
        };
        let mut responder = Responder {
            process,
            size: kept.size(),
            page: Arc::new(kept),
            first_round: self.round,
            last_round: self.round,
            rates: BTreeMap::new(),
        };

        if pooled.is_some() {
            // The new rate is that of all of them.
            for other in &mut self.known {
                if other.instance() == responder.instance() {
                    other.rates.clear();
                }
            }
        }
        // Counters that fell may be those of another process, so the earlier ones are kept for its return.
        if let Some(index) = own.filter(|index| page.difference(&self.known[*index].page).fell == 0) {
            let before = self.known.remove(index);
            responder.first_round = before.first_round;
            responder.process = process.or(before.process);
        }
        self.known.push(responder);
        self.forget();
        earlier
    }

    /// Updates `new_starts`. Once it has reached its limit it stays there, and start times no longer tell processes
    /// apart.
    fn count_new_starts(&mut self, page: &Page, process: Option<Process>) {
        if self.new_starts >= NEW_STARTS_MAX {
            return;
        }
        let is_new_start = self.known.iter().all(|known| known.page.started != page.started);
        let is_new_process = process.is_some() && self.known.iter().all(|known| known.process != process);
        if is_new_start && !is_new_process {
            self.new_starts += 1;
        } else {
            self.new_starts = 0;
        }
    }

    /// Notes which instances serve now, and forgets the others.
    fn set_instances(&mut self, pids: &[u32]) {
        let instances: BTreeSet<u32> = pids.iter().copied().collect();
        if instances != self.instances {
            self.known.retain(|known| known.instance().is_none_or(|instance| instances.contains(&instance)));
            self.pooling.retain(|instance, _| instances.contains(instance));
            self.instances = instances;
            self.instances_since = self.round;
        }
    }

    /// Returns the index of the responder that most likely sent `page`: of those that it may be, the one whose counters
    /// are nearest.
    fn find(&self, page: &Page, process: Option<Process>) -> Option<usize> {
        let candidates = self.known.iter().enumerate().rev().filter(|(_, known)| {
            let start_fits = known.page.started == page.started || self.new_starts == NEW_STARTS_MAX;
            start_fits && !known.is_other_than(process)
        });
        let differences = candidates.map(|(index, known)| (index, page.difference(&known.page)));

        let mostly_fell = |difference: &Difference| difference.fell > difference.rose;
        let (index, _) = differences.min_by(|(_, left), (_, right)| {
            mostly_fell(left).cmp(&mostly_fell(right)).then(left.distance.total_cmp(&right.distance))
        })?;
        Some(index)
    }

    /// Updates the evidence that an instance's workers pool their counters. Returns the index of the instance's latest
    /// responder, if that is another worker and `page` continues its page.
    fn track_pooling(&mut self, page: &Page, process: Process, is_known: bool) -> Option<usize> {
        let index = self.known.iter().rposition(|known| known.instance() == Some(process.instance))?;
        let latest = &self.known[index];
        if latest.process == Some(process) {
            return None;
        }
        let difference = page.difference(&latest.page);
        let evidence = self.pooling.entry(process.instance).or_default();
        if difference.fell > 0 || latest.page.started != page.started {
            *evidence = POOLING_REFUTED;
        } else if difference.rose > 0 {
            *evidence = (*evidence + 1).min(POOLING_CERTAIN);
        }
        // A wrong guess about a known worker counts too little. About a new one it could count its whole past.
        let needed = if is_known { 0 } else { POOLING_CERTAIN };
        (*evidence >= needed).then_some(index)
    }

    /// Drops responders that have ended or long been silent, and then the oldest until the limits hold.
    fn forget(&mut self) {
        let patience = ROUNDS_EACH * self.known.len().max(self.instances.len()) as u64;
        self.known.retain(|known| {
            let silent_rounds = self.round - known.last_round;
            silent_rounds == 0 || (silent_rounds <= patience && known.process.is_none_or(Process::is_running))
        });

        let mut size: usize = self.known.iter().map(|known| known.size).sum();
        while self.known.len() > RESPONDERS_MAX || size > REMEMBERED_MAX && self.known.len() > 1 {
            size -= self.known.remove(0).size;
        }
    }

    /// Records the rate of the process that answered last, and estimates that of all.
    pub(super) fn total_rate(&mut self, metric: &Metric, rate: f64) -> f64 {
        let Some((latest, others)) = self.known.split_last_mut() else { return rate };
        latest.rates.insert(metric.clone(), rate);

        // One that has not answered since the latest appeared may be the same process before a restart.
        let others = others
            .iter()
            .filter(|other| other.last_round > latest.first_round || other.is_other_than(latest.process));
        let rates =
            others.chain([&*latest]).filter_map(|known| Some((known.instance(), *known.rates.get(metric)?)));
        let (owners, rates): (Vec<_>, Vec<_>) = rates.unzip();
        let unknown = owners.iter().filter(|owner| owner.is_none()).count();
        let heard = owners.iter().flatten().collect::<BTreeSet<_>>().len() + unknown;

        // An instance that has no rate yet is taken to be like the others. One that never answers gets no clients either.
        let is_early = self.round - self.instances_since < ROUNDS_EACH * self.instances.len() as u64;
        let instances = if is_early { self.instances.len().max(heard) } else { heard };
        rates.iter().sum::<f64>() * instances as f64 / heard as f64
    }
}
