//! Remembers the last page of each process that has answered.
//!
//! Instances share a listening socket, and so do the workers of one instance, so each scrape may reach other counters.
//! Processes are told apart by who accepted the connection, by the start time on the page, and else by their counters.
//! Workers may also pool their counters. That is assumed while each one's page continues that of the one before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_protocol::measure::Metric;

use crate::owner::Process;
use crate::page::Page;
use crate::reader::NUMBERS_MAX;

pub(super) const RESPONDERS_MAX: usize = 128;
/// Numbers in all remembered pages.
const REMEMBERED_MAX: usize = 2 * NUMBERS_MAX;
/// Numbers of series that have vanished, kept with each page.
const GONE_MAX: usize = 50_000;
/// A process has had its chance to answer after this many scrapes for each process.
const ROUNDS_EACH: u64 = 6;
/// After this many new start times in a row, the exporter is taken to compute one for each page.
const NEW_STARTS_MAX: u32 = 16;
/// After this many pages that continue another worker's, a worker that is new is taken to pool its counters too.
const POOLING_CERTAIN: i32 = 4;
/// One page that does not continue them outweighs so many that do.
const POOLING_REFUTED: i32 = -16;

#[derive(Clone)]
struct Responder {
    process: Option<Process>,
    page: Arc<Page>,
    size: usize,
    first_round: u64,
    last_round: u64,
    rates: BTreeMap<Metric, f64>,
}

impl Responder {
    fn instance(&self) -> Option<u32> {
        self.process.map(|process| process.instance)
    }
}

#[derive(Clone, Default)]
pub(super) struct Responders {
    /// The latest is last.
    known: Vec<Responder>,
    /// By instance: the evidence that its workers pool their counters.
    pooling: BTreeMap<u32, i32>,
    instances: BTreeSet<u32>,
    instances_since: u64,
    new_starts: u32,
    round: u64,
}

impl Responders {
    /// Returns the page that this one continues.
    pub(super) fn record(
        &mut self,
        page: &Page,
        process: Option<Process>,
        pids: &[u32],
    ) -> Option<Arc<Page>> {
        self.round += 1;
        self.set_instances(pids);
        if self.new_starts < NEW_STARTS_MAX {
            let is_new = |known: &Responder| known.page.started != page.started;
            let is_explained = process.is_some() && self.known.iter().all(|known| known.process != process);
            self.new_starts =
                if self.known.iter().all(is_new) && !is_explained { self.new_starts + 1 } else { 0 };
        }
        let own = self.find(page, process);
        let pooled = process.and_then(|process| self.find_pooled(page, process, own.is_some()));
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
            let siblings = self.known.iter_mut().filter(|other| other.instance() == responder.instance());
            siblings.for_each(|sibling| sibling.rates.clear());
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

    fn set_instances(&mut self, pids: &[u32]) {
        let instances: BTreeSet<u32> = pids.iter().copied().collect();
        if instances != self.instances {
            self.known.retain(|known| known.instance().is_none_or(|instance| instances.contains(&instance)));
            self.pooling.retain(|instance, _| instances.contains(instance));
            self.instances = instances;
            self.instances_since = self.round;
        }
    }

    /// Of those that it may be, the one whose counters are nearest.
    fn find(&self, page: &Page, process: Option<Process>) -> Option<usize> {
        let candidates = self.known.iter().enumerate().rev().filter(|(_, known)| {
            (known.page.started == page.started || self.new_starts == NEW_STARTS_MAX)
                && known.process.zip(process).is_none_or(|(one, other)| one == other)
        });
        let distances = candidates.map(|(index, known)| {
            let difference = page.difference(&known.page);
            (index, difference.fell > difference.rose, difference.distance)
        });
        distances
            .min_by(|one, other| one.1.cmp(&other.1).then(one.2.total_cmp(&other.2)))
            .map(|(index, ..)| index)
    }

    /// The instance's latest page, if it is another worker's and this one continues it.
    fn find_pooled(&mut self, page: &Page, process: Process, is_known: bool) -> Option<usize> {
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
        (*evidence >= if is_known { 0 } else { POOLING_CERTAIN }).then_some(index)
    }

    fn forget(&mut self) {
        let patience = ROUNDS_EACH * self.known.len().max(self.instances.len()) as u64;
        self.known.retain(|known| {
            self.round - known.last_round <= patience && known.process.is_none_or(Process::is_running)
                || known.last_round == self.round
        });
        let mut size: usize = self.known.iter().map(|known| known.size).sum();
        while self.known.len() > RESPONDERS_MAX || size > REMEMBERED_MAX && self.known.len() > 1 {
            size -= self.known.remove(0).size;
        }
    }

    /// Takes the rate of the process that answered last, and estimates that of all.
    pub(super) fn add_up(&mut self, metric: &Metric, rate: f64) -> f64 {
        let Some((latest, others)) = self.known.split_last_mut() else { return rate };
        latest.rates.insert(metric.clone(), rate);
        // One that has not answered since the latest appeared may be the same process before a restart.
        let others = others.iter().filter(|other| {
            other.last_round > latest.first_round
                || other.process.zip(latest.process).is_some_and(|(one, other)| one != other)
        });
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
