//! Judges the service's writes from outside.

use groundswell_protocol::failover::Terms;
use groundswell_protocol::time::Time;

use super::machine::Machine;
use crate::checkers::{Property, Violation};

pub(super) struct Checker {
    terms: Terms,
    pub(super) last_writer: usize,
    last_write: Time,
    pub(super) violations: Vec<Violation>,
}

impl Checker {
    pub(super) fn new(terms: Terms) -> Self {
        Self { terms, last_writer: 0, last_write: Time(0), violations: Vec::new() }
    }

    pub(super) fn note_write(&mut self, now: Time, index: usize, machine: &Machine) {
        let former = std::mem::replace(&mut self.last_writer, index);
        let last_write = std::mem::replace(&mut self.last_write, now);
        if last_write == now {
            self.report(now, Property::S25, format!("machine {index} writes beside machine {former}"));
        }
        let lost = last_write.since(machine.data.unwrap_or_default());
        if lost > self.terms.lose_at_most && !machine.is_restored {
            self.report(
                now,
                Property::S26,
                format!("machine {index} lacks {lost:?} of what machine {former} wrote"),
            );
        }
    }

    /// Keeps the first violation of each property.
    pub(super) fn report(&mut self, now: Time, property: Property, what: String) {
        if self.violations.iter().all(|known| known.property != property) {
            self.violations.push(Violation { property, at_ms: now.0, machine: None, what });
        }
    }
}
