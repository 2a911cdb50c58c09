//! Chooses the standbys and the grantors.
//!
//! The grantors change by one machine at a time, each after a majority has the change before. So any two majorities
//! that can be in force at once share a machine.

use super::owner::has_majority;
use super::participant::Participant;
use super::record::{Incarnation, Record};
use super::situation::{Situation, Terms};
use super::{GRANTORS_MAX, GRANTORS_MIN, SILENT_AFTER, STANDBYS_MAX};
use crate::identity::NodeId;
use crate::time::Span;

/// A reboot must not cost a new copy of all the data.
const REPLACED_AFTER: Span = Span::seconds(300);

impl Participant {
    /// Takes one step towards the wanted standbys and grantors.
    pub(super) fn adjust_cohort(&self, situation: &Situation<'_>, terms: Terms, record: &mut Record) {
        let mut present = record.grantors.clone();
        present.retain(|grantor| {
            record.standbys.contains(&grantor.node) && situation.candidates.contains(&grantor.node)
        });
        let mut standbys = self.by_preference(situation, &present, situation.candidates);
        standbys.sort_by_key(|standby| self.answer_of(&standby.node).is_some_and(|answer| answer.is_unfit));
        standbys.truncate(terms.standbys.min(STANDBYS_MAX));
        let grantors = self.wanted_grantors(situation, record, &standbys);

        let mut next = record.clone();
        let missing = grantors.iter().find(|wanted| record.grantor(&wanted.node).is_none());
        let surplus = record.grantors.iter().filter(|grantor| !grantors.contains(grantor));
        let surplus = surplus.min_by_key(|grantor| self.is_in_touch(situation.now, grantor));
        if let Some(missing) = missing
            && record.grantors.len() <= grantors.len()
        {
            next.grantors.push(*missing);
        } else if let Some(surplus) = surplus {
            next.grantors.retain(|grantor| grantor != surplus);
        }
        standbys.retain(|standby| next.grantors.contains(standby));
        next.standbys = standbys.iter().map(|standby| standby.node).collect();
        next.standbys.sort_unstable();

        // A change that no majority can store would end a lease that rests on the standbys.
        let can_store = |grantor: &Incarnation| self.is_in_touch(situation.now, grantor);
        if has_majority(&next, &can_store) {
            *record = next;
        }
    }

    fn wanted_grantors(
        &self,
        situation: &Situation<'_>,
        record: &Record,
        standbys: &[Incarnation],
    ) -> Vec<Incarnation> {
        let mut grantors = vec![self.me()];
        grantors.extend(standbys);
        let least = grantors.len().max(GRANTORS_MIN);
        let others = [situation.voters, situation.candidates].concat();
        let (own, outsiders): (Vec<Incarnation>, Vec<Incarnation>) = self
            .by_preference(situation, &record.grantors, &others)
            .into_iter()
            .partition(|machine| others.contains(&machine.node) || (situation.may_own)(&machine.node));
        for machine in own {
            if !grantors.contains(&machine) {
                grantors.push(machine);
            }
        }
        // Former voters from other environments stay only while a takeover needs them.
        for machine in outsiders {
            if grantors.len() < least && !grantors.contains(&machine) {
                grantors.push(machine);
            }
        }
        // Four survive no more losses than three do.
        grantors.truncate(if grantors.len() >= GRANTORS_MAX { GRANTORS_MAX } else { least });
        grantors
    }

    /// Returns the `present` machines and the `others` that answer. Those that have long been silent come last.
    fn by_preference(
        &self,
        situation: &Situation<'_>,
        present: &[Incarnation],
        others: &[NodeId],
    ) -> Vec<Incarnation> {
        let now = situation.now;
        let mut machines = present.to_vec();
        machines.retain(|machine| !self.is_gone(situation, machine));
        for machine in others.iter().filter_map(|node| self.heard_within(now, SILENT_AFTER, node)) {
            if !machines.contains(&machine) {
                machines.push(machine);
            }
        }
        if now >= self.contacts_since + REPLACED_AFTER {
            machines.sort_by_key(|machine| self.heard_within(now, REPLACED_AFTER, &machine.node).is_none());
        }
        machines
    }
}
