//! Runs the scenario's steps, decides when the run is over, and checks the final state (L1, L3, L5).

use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::ReleaseOrder;

use super::fingerprint::Fingerprint;
use super::queue::{Moment, WORLD};
use super::{Happening, World};
use crate::checkers::Property;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::machine::service::HealthLaw;
use crate::report::trace::PARTITION;
use crate::report::{Counters, Outcome};
use crate::scenario::{Act, Goal, Step, When};

/// How long the run continues after the fleet has settled.
const QUIET_MILLISECONDS: u64 = 75_000;
/// The final part of the quiet period, in which no rollout activity is allowed.
const STILL_MILLISECONDS: u64 = 45_000;
/// Send budget of an idle machine in a fleet of 12. It scales with the fleet, as every beacon reaches every node.
const IDLE_BYTES_PER_SECOND_OF_12: u64 = 2_048;

impl World {
    pub(super) fn arm_timed_steps(&mut self) {
        for step in 0..self.scenario.steps.len() {
            if let When::At(milliseconds) = self.scenario.steps[step].when {
                self.push(Moment::milliseconds(milliseconds), WORLD, Happening::Step { step });
            }
        }
    }

    /// Queues the steps whose condition now holds. They run as separate events, never inside the current one.
    pub(super) fn due_steps(&mut self) {
        for step in 0..self.scenario.steps.len() {
            if self.steps_done[step] {
                continue;
            }
            let due = match self.scenario.steps[step].when {
                When::At(_) | When::After(_) => false,
                When::Opened { release, ranks } => {
                    let ranks = ranks.of(self.scenario.nodes);
                    self.opened.get(&self.releases[release].rollout).is_some_and(|open| *open >= ranks)
                }
                When::Running { release, nodes } => {
                    let nodes = nodes.of(self.scenario.nodes) as usize;
                    self.ran.get(&self.releases[release].tree).is_some_and(|ran| ran.len() >= nodes)
                }
            };
            if due {
                self.steps_done[step] = true;
                self.push(self.now, WORLD, Happening::Step { step });
            }
        }
    }

    pub(super) fn perform_step(&mut self, step: usize) {
        self.steps_done[step] = true;
        let act = self.scenario.steps[step].act.clone();
        match act {
            Act::Publish { release, on } => self.publish(release, self.whom(step, on).first().copied()),
            Act::Crash { who, back_after } => {
                for node in self.whom(step, who) {
                    self.crash(node, back_after);
                }
            }
            Act::Split { permille } => self.split(step, permille),
            Act::Fault(_) => self.begin_fault(step),
            Act::Heal => {
                self.links.heal();
                self.recorder.ended(self.now, PARTITION, None);
                self.referees.links_were_bad(self.now);
                self.story.tell(self.now, "the network heals");
                self.links_changed();
            }
            Act::Disk { who, broken } => {
                for node in self.whom(step, who) {
                    self.machines[node as usize].disk.set_broken(broken);
                    let what = if broken { "refuses writes" } else { "takes writes again" };
                    let what = format!("the disk of machine {node} {what}");
                    self.story.tell(self.now, &what);
                    if broken {
                        self.recorder.began(self.now, "disk", Some(node), &what);
                    } else {
                        self.recorder.ended(self.now, "disk", Some(node));
                    }
                    self.calm_since = self.now;
                }
            }
            Act::Snapshot { who } => {
                for node in self.whom(step, who) {
                    self.machines[node as usize].take_image();
                    let what = format_args!("an image of machine {node} is taken");
                    self.recorder.marked(self.now, "disk", Some(node), what);
                }
            }
            Act::Restore { who } => {
                for node in self.whom(step, who) {
                    self.crash(node, Some(2_000));
                    self.machines[node as usize].put_image_back(self.fleet.id);
                    let what = format!("machine {node} will come back on an old image");
                    self.story.tell(self.now, &what);
                    self.recorder.marked(self.now, "disk", Some(node), &what);
                }
            }
            Act::Enrol { who } => {
                for place in self.whom(step, who) {
                    let census = self.fleet.enrol(place);
                    self.story.tell(self.now, &format!("machine {place} is enrolled"));
                    self.hand_over(0, census, None);
                }
            }
            Act::Core => self.heal_core(step),
            Act::Rotate => self.rotate(),
            Act::Command { release, order } => self.command(release, order),
        }
        if let Some(Step { when: When::After(milliseconds), .. }) = self.scenario.steps.get(step + 1) {
            let at = self.now.after_milliseconds(*milliseconds);
            self.push(at, WORLD, Happening::Step { step: step + 1 });
        }
    }

    fn split(&mut self, step: usize, permille: u32) {
        let mut order: Vec<u32> = (0..self.scenario.nodes).collect();
        self.lot(step).shuffle(&mut order);
        let away = u64::from(self.scenario.nodes) * u64::from(permille) / 1000;
        let away = usize::try_from(away).unwrap_or(0);
        for node in &order[..away] {
            self.links.set_side(*node, 1);
        }
        let what = format!("the network splits: {away} machines here, {} there", order.len() - away);
        self.story.tell(self.now, &what);
        self.recorder.began(self.now, PARTITION, None, &what);
        self.links_changed();
    }

    pub(super) fn is_liar(&self, node: u32) -> bool {
        self.liars.iter().any(|(liar, _)| *liar == node)
    }

    /// How the goal's release ended, as far as any honest machine knows.
    pub(super) fn ending(&self) -> Option<Ending> {
        let rollout = self.releases[self.scenario.goal.release()].rollout;
        let mut known = (0..self.scenario.nodes)
            .filter(|node| self.counts(*node))
            .filter_map(|node| self.endings.get(&(node, rollout)));
        let first = *known.next()?;
        Some(if known.any(|e| *e == Ending::Stopped) { Ending::Stopped } else { first })
    }

    /// The tree that every machine should run after this ending.
    fn wanted(&self, ending: Ending) -> Option<Digest> {
        match ending {
            Ending::Done => Some(self.releases[self.scenario.goal.release()].tree),
            Ending::Stopped | Ending::Superseded => {
                self.scenario.installed.then(|| self.back_to(self.releases[self.scenario.back_to].order).tree)
            }
        }
    }

    /// The release with this order, or a later completed one: a release superseded by the goal's resumes when that is
    /// stopped.
    fn back_to(&self, order: ReleaseOrder) -> &Release {
        let goal = self.scenario.goal.release();
        let done = |release: &&Release| {
            let mut those = (0..self.scenario.nodes).filter(|node| self.counts(*node));
            those.any(|node| self.endings.get(&(node, release.rollout)) == Some(&Ending::Done))
        };
        let others = self.releases.iter().enumerate().filter(|(place, _)| *place != goal).map(|(_, one)| one);
        let later = others.filter(|release| release.order > order).filter(done).max_by_key(|one| one.order);
        later.unwrap_or(&self.releases[self.scenario.back_to])
    }

    /// Machines that must settle but are off, run the wrong tree or do not know the ending.
    pub(super) fn unsettled(&self) -> Vec<u32> {
        match self.ending() {
            Some(ending) => self.not_at(ending).collect(),
            None => (0..self.scenario.nodes).collect(),
        }
    }

    fn is_settled(&self) -> bool {
        self.ending().is_some_and(|ending| self.not_at(ending).next().is_none())
    }

    /// Whether the releases of all other components have ended on every machine that knows them.
    fn others_ended(&self) -> bool {
        let others = || self.releases.iter().filter(|release| release.law.component != self.fleet.component);
        let goes_on = |machine: &Machine, release: &Release| {
            // An operator may have promoted it while machines were trying it.
            self.referees.is_on_trial(machine.place, release.rollout)
                || machine.standing(release.rollout).is_some()
                    && !self.endings.contains_key(&(machine.place, release.rollout))
        };
        let machines = self.machines.iter().filter(|machine| machine.is_on());
        machines
            .filter(|m| self.counts(m.place))
            .all(|machine| others().all(|other| !goes_on(machine, other)))
    }

    /// Whether the goal's release was stopped and one that it superseded is still in progress.
    fn superseded_goes_on(&self) -> bool {
        let goal = &self.releases[self.scenario.goal.release()];
        let older = |one: &&Release| one.law.component == goal.law.component && one.order < goal.order;
        let goes_on = |release: &Release| {
            self.machines.iter().filter(|machine| self.counts(machine.place)).any(|machine| {
                machine.standing(release.rollout).is_some()
                    && !self.endings.contains_key(&(machine.place, release.rollout))
            })
        };
        self.ending() == Some(Ending::Stopped) && self.releases.iter().skip(1).filter(older).any(goes_on)
    }

    /// Machines whose state does not match this ending.
    fn not_at(&self, ending: Ending) -> impl Iterator<Item = u32> {
        let wanted = self.wanted(ending);
        let rollout = self.releases[self.scenario.goal.release()].rollout;
        self.machines
            .iter()
            .filter(|machine| !machine.buried && self.counts(machine.place))
            .filter(move |machine| {
                let active = machine.slots.get(&self.fleet.component).and_then(|slots| slots.active);
                let knows = self.endings.get(&(machine.place, rollout)) == Some(&ending);
                !machine.is_on()
                    || !knows
                    || (active != wanted
                        && !self.failed_by_itself(machine, ending)
                        && !self.has_nothing_older(machine, ending))
            })
            .map(|machine| machine.place)
    }

    /// Whether the release completed but failed on this machine, which correctly reverted.
    fn failed_by_itself(&self, machine: &Machine, ending: Ending) -> bool {
        let active = machine.slots.get(&self.fleet.component).and_then(|slots| slots.active);
        let rollout = self.releases[self.scenario.goal.release()].rollout;
        ending == Ending::Done
            && (active == self.wanted(Ending::Stopped)
                || active.is_some_and(|tree| self.gave_way(machine.place, tree)))
            && machine.standing(rollout).is_some_and(|standing| standing.stage == Stage::Failed)
    }

    /// Whether `tree` belongs to an older release that the machine does not know to be stopped, even one that was
    /// superseded before it completed.
    fn gave_way(&self, node: u32, tree: Digest) -> bool {
        let stopped =
            |release: &Release| self.endings.get(&(node, release.rollout)) == Some(&Ending::Stopped);
        let goal = &self.releases[self.scenario.goal.release()];
        let mut older = self.releases.iter().filter(|release| release.order < goal.order);
        older.any(|release| release.tree == tree && !stopped(release))
    }

    /// Whether a machine stays on a stopped release because it has nothing to revert to.
    fn has_nothing_older(&self, machine: &Machine, ending: Ending) -> bool {
        let rollout = self.releases[self.scenario.goal.release()].rollout;
        ending == Ending::Stopped
            && self.wanted(ending).is_none()
            && machine.standing(rollout).is_some_and(|standing| standing.stage == Stage::Stuck)
    }

    /// The number of machines that reverted from a completed release.
    fn left_behind(&self) -> usize {
        let Some(ending) = self.ending() else { return 0 };
        self.machines.iter().filter(|machine| self.failed_by_itself(machine, ending)).count()
    }

    /// The number of machines whose service is broken but passes its probes.
    fn unnoticed(&self) -> u32 {
        let lies = |machine: &&Machine| {
            let slots = machine.slots.get(&self.fleet.component);
            slots.and_then(|slots| slots.active).is_some_and(|tree| self.law(tree) == HealthLaw::Lies)
        };
        u32::try_from(self.machines.iter().filter(|machine| machine.is_on()).filter(lies).count())
            .unwrap_or(u32::MAX)
    }

    pub(super) fn look(&mut self) {
        self.look_around();
        self.hand_over_again();
        let settled = self.steps_over()
            && self.faults.are_over()
            && self.is_settled()
            && self.others_ended()
            && !self.superseded_goes_on();
        match self.settled_at {
            None if settled => self.settled_at = Some(self.now),
            Some(_) if !settled => self.settled_at = None,
            _ => {}
        }
        if let Some(settled_at) = self.settled_at {
            let watched = self.now.milliseconds_since(settled_at);
            if watched < QUIET_MILLISECONDS - STILL_MILLISECONDS {
                self.bytes_when_idle = None;
            } else if self.bytes_when_idle.is_none() {
                self.bytes_when_idle = Some((self.now, self.counters.frame_bytes));
            }
            let until = Moment::seconds(self.fingerprint.until_seconds());
            if watched >= QUIET_MILLISECONDS && self.now >= until {
                return self.end();
            }
        }
        if self.now >= Moment::seconds(self.scenario.limit_seconds)
            || self.has_safety_breach()
            || (!settled && self.cannot_end())
        {
            return self.end();
        }
        self.push(self.now.after_milliseconds(1_000), WORLD, Happening::Look);
    }

    /// Whether no step is pending. Steps with an unmet condition do not count, since they may never run.
    pub(super) fn steps_over(&self) -> bool {
        // Nor does a step that waits for such a step.
        let mut before = true;
        self.scenario.steps.iter().zip(&self.steps_done).all(|(step, done)| {
            let to_come = match step.when {
                When::At(_) => true,
                When::After(_) => before,
                When::Opened { .. } | When::Running { .. } => false,
            };
            before = *done;
            *done || !to_come
        })
    }

    fn has_safety_breach(&self) -> bool {
        self.referees.violations().iter().any(|v| v.property.is_safety())
    }

    fn end(&mut self) {
        self.over = true;
        self.judge_ending();
        if self.settled_at.is_some() {
            self.judge_quiet();
        } else if !self.has_safety_breach() {
            self.impossible = self.why_impossible();
            if self.impossible.is_none() {
                self.judge_unsettled();
            }
        }
    }

    fn judge_ending(&mut self) {
        let Some(ending) = self.ending() else { return };
        let matches = match self.scenario.goal {
            Goal::Completes(_) => ending == Ending::Done || self.referees.power_may_stop(),
            Goal::Stops(_) => ending == Ending::Stopped,
            Goal::Ends(_) => true,
        };
        if !matches {
            let what = format!("the release ended {ending:?}; the scenario expects {:?}", self.scenario.goal);
            self.referees.breach(self.now, Property::L3, None, what);
        }
    }

    fn judge_quiet(&mut self) {
        let moved = self.last_motion();
        // L5 does not apply with liars, which cause activity, or without gossip, where syncs take minutes to converge.
        let honest = self.liars.is_empty() && self.scenario.gossip;
        if self.now.milliseconds_since(moved) < STILL_MILLISECONDS && honest {
            let what = format!("a rollout was still active at {moved}");
            self.referees.breach(self.now, Property::L5, None, what);
        }
        let Some((since, bytes)) = self.bytes_when_idle else { return };
        let seconds = (self.now.milliseconds_since(since) / 1000).max(1);
        let nodes = u64::from(self.scenario.nodes);
        let idle = (self.counters.frame_bytes - bytes) / seconds / nodes;
        self.counters.idle_bytes_per_second = idle;
        let budget = IDLE_BYTES_PER_SECOND_OF_12 * nodes.max(12) / 12;
        if idle > budget && honest {
            let what = format!("an idle machine sends {idle} bytes a second; the budget is {budget}");
            self.referees.breach(self.now, Property::L5, None, what);
        }
    }

    fn judge_unsettled(&mut self) {
        let unsettled = self.unsettled();
        let rollout = self.releases[self.scenario.goal.release()].rollout;
        let why: Vec<String> = unsettled
            .iter()
            .take(4)
            .map(|node| {
                let machine = &self.machines[*node as usize];
                let Some(status) = machine.status(self.now) else { return format!("{node} is off") };
                let Some(view) = status.rollouts.iter().find(|r| r.rollout == rollout) else {
                    return format!("{node} does not know it ({:?})", status.signing);
                };
                format!(
                    "{node}: rank {:?} {:?}, open {}, term {}, allowed {}, holds for {:?}, {:?}, {:?}",
                    view.my_rank,
                    view.my_stage,
                    view.open,
                    view.term,
                    view.allowed,
                    view.hold,
                    view.tally,
                    status.signing
                )
            })
            .collect();
        let what = format!("{} machines have not settled in time: {}", unsettled.len(), why.join("; "));
        self.referees.breach(self.now, Property::L1, None, what);
    }

    pub(super) fn outcome(self, seed: u64, fingerprint: &Fingerprint) -> Outcome {
        let goal = &self.releases[self.scenario.goal.release()];
        let exposed = self.ran.get(&goal.tree).map_or(0, std::collections::BTreeSet::len);
        let ending = self.ending();
        let traffic = self.bulk.traffic().clone();
        let checks = self.reader.checks();
        let counters = Counters {
            signatures_asked: checks.asked,
            signatures_verified: checks.verified,
            way: self.links.tally(),
            mesh_neighbours: (0..self.scenario.nodes).map(|node| self.overlay.mesh(node).len() as u64).sum(),
            crossed_bytes: traffic.crossed(),
            most_sent_bytes: traffic.sent.iter().copied().max().unwrap_or(0),
            ..self.counters
        };
        Outcome {
            scenario: self.scenario.name.clone(),
            about: self.scenario.about.clone(),
            nodes: self.scenario.nodes,
            seed,
            ending: ending.map(|e| format!("{e:?}").to_lowercase()),
            virtual_ms: self.now.as_milliseconds(),
            settled_ms: self.settled_at.map(Moment::as_milliseconds),
            unnoticed: self.unnoticed(),
            left_behind: u32::try_from(self.left_behind()).unwrap_or(u32::MAX),
            exposed: u32::try_from(exposed).unwrap_or(u32::MAX),
            waves: self.story.waves(goal.rollout),
            counters,
            traffic,
            fingerprint: format!("{:016x}", fingerprint.value()),
            impossible: self.impossible,
            violations: self.referees.violations().to_vec(),
            again: format!(
                "swell-sim run {} --nodes {} --seed {seed}",
                self.scenario.name, self.scenario.nodes
            ),
            real_ms: 0,
        }
    }
}
