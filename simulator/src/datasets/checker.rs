//! Judges starts, claims and writes from outside, by what has really happened.
//!
//! A *line* is the history of the data on one machine between two decisions to replace it. The checker works out which
//! line succeeds which from what their makers could know, and never from the positions that it checks.

use std::collections::BTreeSet;

use groundswell_protocol::state::{Claim, DatasetId};

use super::MACHINES;
use super::machine::{Disk, Machine, View};
use super::writes::{Data, Writes};
use crate::checkers::{Property, Violation};

/// Facts are numbered in the order in which they happen.
pub(super) type FactId = usize;
type LineId = usize;

/// The making of a claim.
struct Fact {
    line: LineId,
    claim: Claim,
    data: Data,
}

struct Line {
    machine: usize,
    dataset: DatasetId,
    began_s: u64,
    succeeds: BTreeSet<LineId>,
    /// When its service first ran, and under which member list.
    announced: Option<(u64, u64)>,
}

/// Where the data on a disk is really from.
#[derive(Clone, Default)]
pub(super) struct Provenance {
    line: Option<LineId>,
    /// What was there at the last start, snapshot or restore.
    pub(super) data: Data,
    consent: Option<Agreement>,
}

#[derive(Clone, Copy)]
struct Agreement {
    first_unknown: FactId,
    copied: Option<LineId>,
}

/// How things stood when a machine began to ask.
pub(super) struct Inquiry {
    began_s: u64,
    census: u64,
    /// What most of the witnesses knew, whichever of them is left out.
    lodged: Vec<FactId>,
}

#[derive(Default)]
pub(super) struct Checker {
    pub(super) now_s: u64,
    pub(super) writes: Writes,
    /// What was set aside, purged, or lost with a disk.
    pub(super) accounted_for: BTreeSet<Data>,
    pub(super) violations: Vec<Violation>,
    facts: Vec<Fact>,
    lines: Vec<Line>,
    /// Datasets in which two claims that knew nothing of each other are in no order.
    forked: BTreeSet<DatasetId>,
    has_lost_disk: [bool; MACHINES],
    last_lost_disk_s: u64,
}

impl Checker {
    pub(super) fn report(&mut self, property: Property, what: String) {
        self.violations.push(Violation { property, at_ms: self.now_s * 1_000, machine: None, what });
    }

    pub(super) fn note_lost_disk(&mut self, machine: usize) {
        self.has_lost_disk[machine] = true;
        self.last_lost_disk_s = self.now_s;
    }

    pub(super) fn note_consent(&self, disk: &mut Disk, copied: Option<FactId>) {
        let copied = copied.map(|fact| self.facts[fact].line);
        disk.provenance.consent = Some(Agreement { first_unknown: self.facts.len(), copied });
    }

    pub(super) fn note_running(&mut self, disk: &Disk, inquiry: &Inquiry) {
        if let Some(line) = disk.provenance.line {
            self.lines[line].announced.get_or_insert((self.now_s, inquiry.census));
        }
    }

    pub(super) fn begin_inquiry(&self, machines: &[Machine], index: usize) -> Inquiry {
        let view = &machines[index].disk.view;
        let witnesses = view.witnesses();
        let facts_of = |witness: usize| machines[witness].disk.ledger.entries().map(|(_, fact)| *fact);
        let is_lodged = |fact: &FactId| {
            let is_as_late =
                |known: FactId| known >= *fact && self.facts[known].line == self.facts[*fact].line;
            let ignorant = witnesses.iter().filter(|witness| !facts_of(**witness).any(is_as_late)).count();
            ignorant <= usize::from(witnesses.len() > 3)
        };
        let known = BTreeSet::from_iter(witnesses.iter().flat_map(|witness| facts_of(*witness)));
        Inquiry {
            began_s: self.now_s,
            census: view.census,
            lodged: known.into_iter().filter(is_lodged).collect(),
        }
    }

    /// Returns what a machine must have learnt from its witnesses.
    fn lodged<'a>(&'a self, inquiry: &'a Inquiry) -> impl Iterator<Item = (FactId, &'a Fact)> {
        let lodged = if self.last_lost_disk_s < inquiry.began_s { inquiry.lodged.as_slice() } else { &[] };
        lodged.iter().map(|fact| (*fact, &self.facts[*fact]))
    }

    fn is_purged(&self, dataset: DatasetId) -> bool {
        self.facts.iter().any(|fact| fact.claim.dataset == dataset && fact.claim.is_purged)
    }

    /// Checks S21 and S22 for a verdict to start.
    pub(super) fn check_start(&mut self, machine: usize, disk: &Disk, claim: &Claim, inquiry: &Inquiry) {
        let data = disk.directory.data;
        if !self.writes.includes(data, disk.provenance.data) {
            self.report(Property::S21, format!("machine {machine} starts on less than it has recorded"));
        }
        self.check_no_second_dataset(machine, claim, inquiry);
        if self.forked.contains(&claim.dataset) {
            return;
        }
        if let Some(agreement) = disk.provenance.consent {
            self.check_consent(machine, disk, agreement, inquiry);
        } else if let Some(line) =
            disk.provenance.line.filter(|line| self.lines[*line].dataset == claim.dataset)
        {
            self.check_line(machine, line, data, inquiry);
        } else if self.lines.iter().any(|line| line.dataset == claim.dataset) {
            self.report(Property::S21, format!("machine {machine} takes a dataset over without consent"));
        }
    }

    pub(super) fn check_no_second_dataset(&mut self, machine: usize, claim: &Claim, inquiry: &Inquiry) {
        let is_new = self.lines.iter().all(|line| line.dataset != claim.dataset);
        if is_new && self.lodged(inquiry).any(|(_, fact)| !self.is_purged(fact.claim.dataset)) {
            self.report(
                Property::S21,
                format!("machine {machine} begins a dataset, although the fleet has one"),
            );
        }
    }

    fn check_consent(&mut self, machine: usize, disk: &Disk, agreement: Agreement, inquiry: &Inquiry) {
        let Some(consent) = disk.holding.consent else { return };
        let is_news = |(id, fact): (FactId, &Fact)| {
            let is_displaced = fact.claim.position.tenure < consent.replaces.tenure;
            id >= agreement.first_unknown && fact.claim.dataset == consent.dataset && !is_displaced
        };
        if self.lodged(inquiry).any(is_news) {
            self.report(
                Property::S21,
                format!("machine {machine} uses a consent, although the data has been in use since"),
            );
        }
    }

    fn check_line(&mut self, machine: usize, line: LineId, data: Data, inquiry: &Inquiry) {
        if self.lines[line].machine != machine {
            self.report(Property::S21, format!("machine {machine} starts on a clone without consent"));
        }
        if self.lodged(inquiry).any(|(_, fact)| fact.line == line && !self.writes.includes(data, fact.data)) {
            self.report(Property::S21, format!("machine {machine} starts on an earlier state of its data"));
        }
        if self.lodged(inquiry).any(|(_, fact)| self.lines[fact.line].succeeds.contains(&line)) {
            self.report(
                Property::S22,
                format!("machine {machine} starts, although the witnesses know its successor"),
            );
        }
        let has_taken_over = |later: &Line| {
            let is_announced =
                |(at_s, census): (u64, u64)| at_s < inquiry.began_s && census == inquiry.census;
            let is_remembered = self.last_lost_disk_s < later.began_s;
            later.succeeds.contains(&line) && later.announced.is_some_and(is_announced) && is_remembered
        };
        if self.lines.iter().any(has_taken_over) {
            self.report(Property::S22, format!("machine {machine} starts, although its successor has run"));
        }
    }

    /// Takes note of a claim before it is written. `inquiry` is what its maker has asked for it.
    pub(super) fn note_claim(
        &mut self,
        machine: usize,
        disk: &mut Disk,
        claim: &Claim,
        inquiry: Option<&Inquiry>,
    ) -> FactId {
        let agreement = disk.provenance.consent.take();
        let generation = |claim: &Claim| (claim.dataset, claim.owner, claim.position.generation);
        let goes_on =
            agreement.is_none() && disk.holding.claim.as_ref().map(generation) == Some(generation(claim));
        let line = match disk.provenance.line {
            Some(line) if goes_on => line,
            own => {
                let mut known =
                    Vec::from_iter(own.into_iter().chain(agreement.and_then(|agreed| agreed.copied)));
                if let Some(inquiry) = inquiry {
                    known.extend(self.lodged(inquiry).map(|(_, fact)| fact.line));
                }
                self.begin_line(machine, claim.dataset, &known)
            }
        };
        disk.provenance.line = Some(line);
        self.check_order(machine, line, claim);
        self.facts.push(Fact { line, claim: claim.clone(), data: disk.directory.data });
        self.facts.len() - 1
    }

    fn begin_line(&mut self, machine: usize, dataset: DatasetId, known: &[LineId]) -> LineId {
        let mut succeeds = BTreeSet::new();
        for earlier in known.iter().filter(|earlier| self.lines[**earlier].dataset == dataset) {
            succeeds.insert(*earlier);
            succeeds.extend(&self.lines[*earlier].succeeds);
        }
        self.lines.push(Line { machine, dataset, began_s: self.now_s, succeeds, announced: None });
        self.lines.len() - 1
    }

    /// Checks that the newest copy by position is the one that was made last in the current line.
    fn check_order(&mut self, machine: usize, line: LineId, claim: &Claim) {
        if self.forked.contains(&claim.dataset) {
            return;
        }
        let mut is_misplaced = false;
        let mut is_fork = false;
        for fact in self.facts.iter().filter(|fact| fact.claim.dataset == claim.dataset) {
            let is_above = claim.position > fact.claim.position;
            if self.lines[line].succeeds.contains(&fact.line) {
                is_misplaced |= !is_above;
            } else if self.lines[fact.line].succeeds.contains(&line) {
                is_misplaced |= is_above;
            } else if fact.claim.position.tenure == claim.position.tenure && fact.claim.owner != claim.owner {
                is_fork = true;
            } else if fact.claim.position.tenure == claim.position.tenure && !is_above {
                is_fork = true;
                is_misplaced |= !self.has_lost_disk[machine];
            }
        }
        if is_misplaced {
            self.report(
                Property::S22,
                format!("machine {machine} makes a claim out of order: {:?}", claim.position),
            );
        }
        if is_fork {
            self.forked.insert(claim.dataset);
        }
    }

    /// Checks that one machine runs, and that no write has vanished.
    pub(super) fn check_end(&mut self, machines: &[Machine], view: &View) {
        let running = Vec::from_iter((0..MACHINES).filter(|index| machines[*index].is_running));
        if let Some(retired) = running.iter().find(|index| !view.members[**index]) {
            self.report(Property::S23, format!("the retired machine {retired} still runs"));
        }
        let &[runner] = running.as_slice() else {
            self.report(Property::L9, format!("these machines run in the end: {running:?}"));
            return;
        };

        let current = machines[runner].disk.holding.claim.as_ref();
        let is_informed = |witness: &usize| {
            let known = current.and_then(|current| machines[*witness].disk.ledger.get(current.dataset));
            known.map(|claim| claim.owner) == current.map(|claim| claim.owner)
        };
        if !view.witnesses().iter().all(is_informed) {
            self.report(Property::L9, format!("a witness does not know that machine {runner} is the owner"));
        }

        // Nothing supersedes the data of another dataset, and a retired machine learns of no successor.
        let is_left_alone = |index: &usize| {
            let dataset = machines[*index].disk.holding.claim.as_ref().map(|claim| claim.dataset);
            *index == runner || !view.members[*index] || dataset != current.map(|claim| claim.dataset)
        };
        let in_place = (0..MACHINES).filter(is_left_alone).map(|index| machines[index].disk.directory.data);
        let lost = self.writes.count_outside(in_place.chain(self.accounted_for.iter().copied()));
        if lost > 0 {
            self.report(
                Property::S22,
                format!("{lost} writes are neither in the current data nor set aside"),
            );
        }
    }
}
