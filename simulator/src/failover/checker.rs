//! Judges the service's writes from outside.

use groundswell_protocol::failover::Terms;
use groundswell_protocol::time::Time;

use super::machine::Machine;

#[derive(Debug)]
pub struct Violation {
    pub property: &'static str,
    pub what: String,
}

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
            self.report("S25", format!("at {now:?} machine {index} writes beside machine {former}"));
        }
        let lost = last_write.since(machine.data.unwrap_or_default());
        if lost > self.terms.lose_at_most && !machine.is_restored {
            self.report(
                "S26",
                format!("at {now:?} machine {index} lacks {lost:?} of what machine {former} wrote"),
            );
        }
    }

    /// Keeps the first violation of each property.
    pub(super) fn report(&mut self, property: &'static str, what: String) {
        if self.violations.iter().all(|known| known.property != property) {
            self.violations.push(Violation { property, what });
        }
    }
}
