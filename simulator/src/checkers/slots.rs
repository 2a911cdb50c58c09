//! Checks slot operations: activation, revert, confirmation and boot.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::TRIAL_BOOTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::few::FewOf;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;

use super::{Property, Referees};
use crate::world::queue::Moment;

impl Referees {
    /// Called before a machine switches from `current` to `tree`.
    pub fn activating(&mut self, now: Moment, place: u32, current: Option<Digest>, tree: Digest) {
        if self.liars.contains(&place) || current == Some(tree) {
            return;
        }
        self.began_from.insert((place, tree), current);
        let Some(rollout) = self.releases.values().find(|known| known.tree == tree).map(|k| k.rollout) else {
            let what = format!("activates {tree:?}, which nobody released");
            return self.breach(now, Property::S1, Some(place), what);
        };
        let mut breaches = self.unlawful(place, current, rollout);
        let part = self.part(now, place, rollout);
        let first = !std::mem::replace(&mut part.tried, true);
        if first {
            breaches.extend(self.unprepared(place, rollout));
        }
        breaches.extend(self.too_many(now, place, rollout));
        self.part(now, place, rollout).news = None;
        let still = self.parts.range(super::of_machine(place)).any(|(_, part)| part.news.is_some());
        if !still {
            self.listening[place as usize] = false;
        }
        for (property, what) in breaches {
            self.breach(now, property, Some(place), what);
        }
    }

    /// Checks that apply to every activation, including a resumed trial.
    fn unlawful(&mut self, place: u32, current: Option<Digest>, id: RolloutId) -> Vec<(Property, String)> {
        let mut breaches = Vec::new();
        let Some(known) = self.releases.get(&id) else { return breaches };
        if !known.signed {
            breaches.push((Property::S1, "activates a release that too few keys signed".to_owned()));
        }
        let running = current.and_then(|tree| self.releases.values().find(|known| known.tree == tree));
        if running.is_some_and(|running| running.order > known.order) {
            breaches.push((Property::S2, format!("downgrades to sequence {}", known.order.sequence)));
        }
        let needed = known.needed(&self.nodes[place as usize]);
        let opened = known.openers(needed);
        if opened < known.quorum && known.promoted < needed {
            let quorum = known.quorum;
            let what = format!(
                "activates rank {} when {opened} of the {quorum} jurors needed had opened it",
                needed - 1
            );
            breaches.push((Property::S4, what));
        }
        if self.parts.get(&(place, id)).is_some_and(|part| part.stopped) {
            breaches.push((Property::S5, "activates a release that it knows to be stopped".to_owned()));
        }
        let twins = self.releases.values().filter(|twin| twin.place() == known.place());
        let met: BTreeSet<RolloutId> = twins
            .map(|twin| twin.rollout)
            .filter(|twin| self.parts.get(&(place, *twin)).is_some_and(|part| part.met))
            .collect();
        // A release that the newest policy lists as done no longer conflicts with a duplicate sequence.
        let is_settled = self.rotated.done.contains(&id) && self.rotated.knowing.contains(&place);
        if met.len() > 1 && !is_settled {
            breaches.push((Property::S8, "activates one of two releases with the same order".to_owned()));
        }
        let first = *self.activated.entry(known.place()).or_insert(id);
        if first != id {
            let what = format!("activates {id:?}; {first:?} of the same order ran before");
            breaches.push((Property::S8, what));
        }
        breaches
    }

    /// S4: a machine that was replaced while it was away must not activate and overfill the wave.
    fn too_many(&mut self, now: Moment, place: u32, id: RolloutId) -> Option<(Property, String)> {
        let (nodes, liars, started) = (&self.nodes, &self.liars, &self.started);
        let lies = |node: &NodeId| !liars.is_empty() && super::lies(nodes, liars, node);
        // A node that vanished during its trial is forgotten once all other machines have restarted.
        let last_off = |node: &NodeId| {
            let running = started.iter().filter(|(other, _)| !self.off.contains(other));
            let others = running.filter(|(other, _)| nodes.get(**other as usize) != Some(node));
            others.map(|(_, at)| *at).min().unwrap_or_default()
        };
        let begun = self.releases.get_mut(&id)?.begins(now, nodes[place as usize], lies, last_off)?;
        Some((
            Property::S4,
            format!("switches to the release: {begun} machines have, more than its wave allows"),
        ))
    }

    /// A first activation also requires no known pause, contact with jurors and a durable trial record.
    fn unprepared(&self, place: u32, id: RolloutId) -> Vec<(Property, String)> {
        let mut breaches = Vec::new();
        let (Some(known), Some(part)) = (self.releases.get(&id), self.parts.get(&(place, id))) else {
            return breaches;
        };
        if part.flow.1 && !part.done {
            breaches.push((Property::S5, "activates a release that it knows to be paused".to_owned()));
        }
        let me = self.nodes[place as usize];
        let (news, seat) = (part.news.unwrap_or_default(), known.seat(&me));
        let (fresh, told, needed) = (news.beacons.others(seat), news.seen.others(seat), known.confirmers());
        if fresh < needed {
            let what = format!("activates with fresh beacons from {fresh} jurors; it needs {needed}");
            breaches.push((Property::S5, what));
        }
        if told < needed && known.needed(&me) <= known.members() {
            let what = format!("activates when {told} jurors have acknowledged its trial; it needs {needed}");
            breaches.push((Property::L3, what));
        }
        if self
            .trials
            .get(&(place, known.component.clone()))
            .is_none_or(|(tree, boots)| *tree != known.tree || *boots == 0)
        {
            breaches.push((Property::S9, "activates before the trial is durable".to_owned()));
        }
        breaches
    }

    /// L4: a trial must be abandoned after too many boots.
    pub(super) fn count_starts(&mut self, now: Moment, place: u32) {
        let of_machine = self.trials.iter().filter(|((of, _), _)| *of == place);
        let boots = of_machine.map(|(_, (_, boots))| *boots).max().unwrap_or(0);
        if boots > TRIAL_BOOTS_MAX {
            self.given_up.insert(place);
        }
        if boots > TRIAL_BOOTS_MAX + 1 && !self.liars.contains(&place) {
            let what = format!("starts inside a trial for the {boots}th time");
            self.breach_once(now, Property::L4, Some(place), what);
        }
    }

    /// S6: a booting machine must find a slot to run.
    pub fn starting(&mut self, now: Moment, place: u32, active: Option<Digest>, here: &FewOf<Digest>) {
        let ran = self.began_from.keys().any(|(other, tree)| *other == place && here.contains(tree));
        if active.is_some_and(|active| !here.contains(&active))
            || (active.is_none() && ran && !here.is_empty())
        {
            self.breach(now, Property::S6, Some(place), "starts and finds no slot to run".to_owned());
        }
    }

    /// Called before a machine reverts from `current` to `tree`. `is_present` is whether `tree` is in a slot.
    pub fn reverting(
        &mut self,
        now: Moment,
        place: u32,
        component: &ComponentName,
        (current, tree): (Option<Digest>, Option<Digest>),
        here: bool,
    ) {
        if self.liars.contains(&place) || current == tree {
            return;
        }
        if !here {
            let what = format!("reverts to {tree:?}, which is no longer stored");
            self.breach(now, Property::S6, Some(place), what);
        }
        let began_from = current.and_then(|current| self.began_from.get(&(place, current)).copied());
        let anchor = self.anchors.get(&(place, component.clone())).copied();
        if began_from != Some(tree) && (tree.is_none() || anchor != tree) {
            let what = format!(
                "reverts to {tree:?}; the trial began from {began_from:?}, the anchor is {anchor:?}"
            );
            self.breach(now, Property::S2, Some(place), what);
        }
    }

    /// Records the new anchor and checks that the active tree is kept.
    pub fn confirming(
        &mut self,
        now: Moment,
        place: u32,
        component: &ComponentName,
        active: Option<Digest>,
        (tree, keep): (Digest, &[Digest]),
    ) {
        self.anchors.insert((place, component.clone()), tree);
        if active.is_some_and(|active| !keep.contains(&active)) {
            self.breach(now, Property::S6, Some(place), "drops the active tree".to_owned());
        }
    }
}
