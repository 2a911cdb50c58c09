//! Runs the scenario's steps, decides when the run is over, and checks the final state (L1, L3, L5, L16).

use groundswell_protocol::bounds::DIRECT_FLEET_MAX;
use groundswell_protocol::node::record::Ending;

use super::fingerprint::Fingerprint;
use super::queue::WORLD;
use super::{SimEvent, World};
use crate::checkers::Property;
use crate::checkers::impossible::Impossible;
use crate::fleet::Release;
use crate::machine::Machine;
use crate::report::trace::PARTITION;
use crate::report::{Outcome, ReleaseOutcome, RunCounters};
use crate::scenario::releases::{Expect, HealthModel};
use crate::scenario::{Act, Goal, Step, When};
use crate::time::Moment;

/// How long the run continues after the fleet has settled.
const QUIET_MILLISECONDS: u64 = 75_000;
/// The final part of the quiet period, in which no rollout activity is allowed.
const STILL_MILLISECONDS: u64 = 45_000;
/// Send budget of an idle machine in a fleet of 12. It scales with the fleet, as every beacon reaches every node.
const IDLE_BYTES_PER_SECOND_OF_12: u64 = 2_048;
/// What heartbeats and their answers may add to that.
const IDLE_BYTES_OF_REPLICAS: u64 = 2_048;

impl World {
    pub(super) fn arm_timed_steps(&mut self) {
        for step in 0..self.scenario.steps.len() {
            if let When::At(milliseconds) = self.scenario.steps[step].when {
                self.push(Moment::milliseconds(milliseconds), WORLD, SimEvent::Step { step });
            }
        }
    }

    /// Queues the steps whose condition now holds. They run as separate events, never inside the current one.
    pub(super) fn queue_due_steps(&mut self) {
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
                self.push(self.now, WORLD, SimEvent::Step { step });
            }
        }
    }

    pub(super) fn perform_step(&mut self, step: usize) {
        self.steps_done[step] = true;
        let act = self.scenario.steps[step].act.clone();
        match act {
            Act::Publish { release, on } => {
                self.publish(release, self.select_machines(step, on).first().copied());
            }
            Act::Crash { who, back_after } => {
                for node in self.select_machines(step, who) {
                    self.crash(node, back_after);
                }
            }
            Act::Split { permille } => self.split(step, permille),
            Act::Fault(_) => self.begin_fault(step),
            Act::Heal => {
                self.links.heal();
                self.recorder.ended(self.now, PARTITION, None);
                self.checkers.on_faulty_links(self.now);
                self.narrator.log(self.now, "the network heals");
                self.links_changed();
            }
            Act::Disk { who, broken } => {
                for node in self.select_machines(step, who) {
                    self.machines[node as usize].disk.set_broken(broken);
                    let what = if broken { "refuses writes" } else { "takes writes again" };
                    let what = format!("the disk of machine {node} {what}");
                    self.narrator.log(self.now, &what);
                    if broken {
                        self.recorder.began(self.now, "disk", Some(node), &what);
                    } else {
                        self.recorder.ended(self.now, "disk", Some(node));
                    }
                    self.calm_since = self.now;
                }
            }
            Act::Snapshot { who } => {
                for node in self.select_machines(step, who) {
                    self.machines[node as usize].take_snapshot();
                    let what = format_args!("an image of machine {node} is taken");
                    self.recorder.marked(self.now, "disk", Some(node), what);
                }
            }
            Act::Restore { who } => {
                for node in self.select_machines(step, who) {
                    self.crash(node, Some(2_000));
                    self.machines[node as usize].restore_snapshot(self.fleet.id);
                    self.checkers.on_disk_lost(self.now, node);
                    let what = format!("machine {node} will come back on an old image");
                    self.narrator.log(self.now, &what);
                    self.recorder.marked(self.now, "disk", Some(node), &what);
                }
            }
            Act::Enrol { who } => {
                for index in self.select_machines(step, who) {
                    let census = self.fleet.enrol(index);
                    self.narrator.log(self.now, &format!("machine {index} is enrolled"));
                    self.submit(0, census, None);
                }
            }
            Act::Move { who, ring } => {
                for index in self.select_machines(step, who) {
                    self.move_machine(index, &ring);
                }
            }
            Act::Core => self.isolate_healthy_subset(step),
            Act::OwnVoters => {
                let census = self.fleet.give_own_voters();
                self.checkers.on_own_voters();
                self.narrator.log(self.now, "each ring gets its own voters");
                self.submit(0, census, None);
            }
            Act::Rotate => self.rotate(),
            Act::Command { release, order } => self.command(release, order),
            Act::Approve { release, ring } => self.approve(release, &ring),
            Act::KillFlag { on } => self.kill_flag(on),
            Act::Pin(pin) => self.pin(step, &pin),
            Act::Drain { who, lift } => self.drain(step, who, lift),
            Act::Scale { release, replicas } => self.scale(release, replicas),
        }
        self.replicas.disturbed_at = self.now;
        if let Some(Step { when: When::After(milliseconds), .. }) = self.scenario.steps.get(step + 1) {
            let at = self.now.after_milliseconds(*milliseconds);
            self.push(at, WORLD, SimEvent::Step { step: step + 1 });
        }
    }

    fn split(&mut self, step: usize, permille: u32) {
        let mut order: Vec<u32> = (0..self.scenario.nodes).collect();
        self.step_rng(step).shuffle(&mut order);
        let away = u64::from(self.scenario.nodes) * u64::from(permille) / 1000;
        let away = usize::try_from(away).unwrap_or(0);
        for node in &order[..away] {
            self.links.set_side(*node, 1);
        }
        let what = format!("the network splits: {away} machines here, {} there", order.len() - away);
        self.narrator.log(self.now, &what);
        self.recorder.began(self.now, PARTITION, None, &what);
        self.links_changed();
    }

    pub(super) fn is_liar(&self, node: u32) -> bool {
        self.liars.iter().any(|(liar, _)| *liar == node)
    }

    /// The number of machines whose service is broken but passes its probes.
    fn unnoticed(&self) -> u32 {
        let lies = |machine: &&Machine| {
            let slots = machine.slots.get(&self.fleet.component);
            slots
                .and_then(|slots| slots.active)
                .is_some_and(|tree| self.health_model(tree) == HealthModel::Lies)
        };
        u32::try_from(self.machines.iter().filter(|machine| machine.is_on()).filter(lies).count())
            .unwrap_or(u32::MAX)
    }

    pub(super) fn tick(&mut self) {
        self.run_periodic_checks();
        self.count_replicas();
        self.retry_submissions();
        self.skip_wait();
        let settled = self.steps_over()
            && self.faults.are_over()
            && self.outstanding().next().is_none()
            && self.unsettled_replicas().is_none()
            && !self.awaits_verdict_after_recall();
        match self.settled_at {
            None if settled => self.settled_at = Some(self.now),
            Some(_) if !settled => self.settled_at = None,
            _ => {}
        }
        if let Some(settled_at) = self.settled_at {
            // A spare on a slow line may still fetch its copy.
            let since = if self.must_be_idle() { settled_at.max(self.last_transfer) } else { settled_at };
            let watched = self.now.milliseconds_since(since);
            if watched < QUIET_MILLISECONDS - STILL_MILLISECONDS {
                self.bytes_when_idle = None;
            } else if self.bytes_when_idle.is_none() {
                self.bytes_when_idle = Some((self.now, self.counters.frame_bytes));
            }
            let until = Moment::seconds(self.fingerprint.until_seconds());
            if watched >= QUIET_MILLISECONDS && self.now >= until && !self.awaits_watch() {
                return self.end();
            }
        }
        if self.now >= Moment::seconds(self.scenario.limit_seconds)
            || self.has_safety_violation()
            || (!settled && self.cannot_end())
        {
            return self.end();
        }
        self.push(self.now.after_milliseconds(1_000), WORLD, SimEvent::Look);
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

    fn has_safety_violation(&self) -> bool {
        self.checkers.violations().iter().any(|v| v.property.is_safety())
    }

    fn end(&mut self) {
        self.over = true;
        self.check_ending();
        self.check_exposure();
        if self.settled_at.is_some() {
            self.check_idle();
            self.check_watch();
        } else if !self.has_safety_violation() {
            self.impossible = self.why_impossible();
            if self.impossible.is_none() {
                self.report_unsettled();
            }
        }
    }

    fn check_ending(&mut self) {
        let may_stop = self.checkers.power_may_stop() || self.checkers.clock_may_stop();
        let is_met = |expect, ending| match expect {
            Expect::Completes => ending == Ending::Done || may_stop,
            Expect::Stops => ending == Ending::Stopped,
            Expect::Ends => true,
        };
        let of_goal = match self.scenario.goal {
            Goal::Completes(_) => Expect::Completes,
            Goal::Stops(_) => Expect::Stops,
            Goal::Ends(_) => Expect::Ends,
        };
        let mut violations = Vec::new();
        let mut unclear = None;
        if let Some(ending) = self.ending().filter(|ending| !is_met(of_goal, *ending)) {
            let what = format!("the release ended {ending:?}; the scenario expects {:?}", self.scenario.goal);
            if ending == Ending::Stopped && self.checkers.stayed_unclear(self.goal().rollout) {
                unclear = Some(Impossible::Unclear { version: self.goal().spec.version.clone() });
            } else {
                let is_of_watch = self.checkers.is_recalled(self.goal().rollout)
                    || ending == Ending::Done && self.goal().plan.watch.is_some();
                violations.push((if is_of_watch { Property::L16 } else { Property::L3 }, what));
            }
        }
        for release in &self.releases {
            let (version, Some(ending)) = (&release.spec.version, self.ending_of(release)) else { continue };
            if let Some(expect) = release.spec.expect.filter(|expect| !is_met(*expect, ending)) {
                violations.push((
                    Property::L3,
                    format!("{version} ended {ending:?}; the scenario expects {expect:?}"),
                ));
            }
            let is_stopped = |part: &Release| self.ending_of(part) == Some(Ending::Stopped);
            let is_torn = self.releases.iter().any(|part| part.is_bundled_with(release) && is_stopped(part));
            if is_torn && ending == Ending::Done && self.settled_at.is_some() {
                violations.push((
                    Property::S14,
                    format!("{version} is done, and another part of its bundle stopped"),
                ));
            }
        }
        self.impossible = unclear;
        for (property, what) in violations {
            self.checkers.record_violation(self.now, property, None, what);
        }
    }

    fn check_exposure(&mut self) {
        for release in &self.releases {
            let Some(most) = release.spec.exposed_max else { continue };
            let exposed = self.ran.get(&release.tree).map_or(0, std::collections::BTreeSet::len);
            if exposed > most as usize {
                let what =
                    format!("{exposed} machines ran {}; the scenario allows {most}", release.spec.version);
                self.checkers.record_violation(self.now, Property::L3, None, what);
            }
        }
    }

    /// L5 does not apply with liars, which cause activity, or without gossip, where syncs take minutes to converge.
    fn must_be_idle(&self) -> bool {
        self.liars.is_empty() && self.scenario.gossip
    }

    fn check_idle(&mut self) {
        let moved = self.last_activity().max(self.last_transfer);
        let must_be_idle = self.must_be_idle();
        if self.now.milliseconds_since(moved) < STILL_MILLISECONDS && must_be_idle {
            let what = format!("a rollout was still active at {moved}");
            self.checkers.record_violation(self.now, Property::L5, None, what);
        }
        let Some((since, bytes)) = self.bytes_when_idle else { return };
        let seconds = (self.now.milliseconds_since(since) / 1000).max(1);
        let nodes = u64::from(self.scenario.nodes);
        let idle = (self.counters.frame_bytes - bytes) / seconds / nodes;
        self.counters.idle_bytes_per_second = idle;
        // Only up to that size does everybody hear from everybody.
        let heard = if self.machines.len() > DIRECT_FLEET_MAX { 12 } else { nodes.max(12) };
        let budget = IDLE_BYTES_PER_SECOND_OF_12 * heard / 12
            + if self.replicas.are_used() { IDLE_BYTES_OF_REPLICAS } else { 0 };
        if idle > budget && must_be_idle {
            let what = format!("an idle machine sends {idle} bytes a second; the budget is {budget}");
            self.checkers.record_violation(self.now, Property::L5, None, what);
        }
    }

    fn report_unsettled(&mut self) {
        if self.outstanding().next().is_none() && self.report_unsettled_replicas() {
            return;
        }
        let release = self.outstanding().next().unwrap_or_else(|| self.goal());
        let unsettled = self.unsettled(release);
        let rollout = release.rollout;
        // The first ones are often alike.
        let why: Vec<String> = unsettled
            .iter()
            .take(2)
            .chain(unsettled.iter().skip(2).rev().take(2))
            .map(|node| {
                let machine = &self.machines[*node as usize];
                let Some(status) = machine.status(self.now) else { return format!("{node} is off") };
                let Some(view) = status.rollouts.iter().find(|r| r.rollout == rollout) else {
                    return format!("{node} does not know it ({:?})", status.signing);
                };
                format!(
                    "{node}: rank {:?} {:?}, open {}, term {}, allowed {}, holds for {:?}, waits for {:?}, {:?}, {:?}",
                    view.my_rank,
                    view.my_stage,
                    view.open,
                    view.term,
                    view.allowed,
                    view.hold,
                    view.gates.my_wait,
                    view.tally,
                    status.signing
                )
            })
            .collect();
        let what = format!(
            "{} machines have not settled in time on {}: {}",
            unsettled.len(),
            release.spec.version,
            why.join("; ")
        );
        self.checkers.record_violation(self.now, Property::L1, None, what);
    }

    pub(super) fn outcome(self, seed: u64, fingerprint: &Fingerprint) -> Outcome {
        let goal = &self.releases[self.scenario.goal.release()];
        let exposed = self.ran.get(&goal.tree).map_or(0, std::collections::BTreeSet::len);
        let ending = self.ending();
        let traffic = self.transfers.traffic().clone();
        let checks = self.reader.verify_counts();
        let counters = RunCounters {
            signatures_asked: checks.requested,
            signatures_verified: checks.verified,
            way: self.links.stats(),
            mesh_neighbours: (0..self.scenario.nodes).map(|node| self.gossip.mesh(node).len() as u64).sum(),
            crossed_bytes: traffic.cross_zone_bytes(),
            most_sent_bytes: traffic.sent.iter().copied().max().unwrap_or(0),
            most_vote_bytes: self.vote_bytes.iter().copied().max().unwrap_or(0),
            ..self.counters
        };
        let of_release = |release: &Release| ReleaseOutcome {
            version: release.spec.version.clone(),
            ending: self.ending_of(release).map(|ending| format!("{ending:?}").to_lowercase()),
            ended_ms: self.ended_at.get(&release.rollout).map(|at| at.as_milliseconds()),
            exposed: self.ran.get(&release.tree).map_or(0, std::collections::BTreeSet::len),
        };
        let published = self.releases.iter().filter(|one| self.narrator.publisher(one.rollout).is_some());
        Outcome {
            releases: published.map(of_release).collect(),
            skipped_ms: (self.wall_start - self.scenario.calendar.begins) * 1000,
            scenario: self.scenario.name.clone(),
            about: self.scenario.about.clone(),
            nodes: self.scenario.nodes,
            seed,
            ending: ending.map(|e| format!("{e:?}").to_lowercase()),
            virtual_ms: self.now.as_milliseconds(),
            settled_ms: self.settled_at.map(Moment::as_milliseconds),
            times: self.times,
            kill: self.kill,
            network: self.network_costs(),
            replicas: self.replicas.figures(),
            stop_reason: self.narrator.stop_reason(goal.rollout),
            unnoticed: self.unnoticed(),
            left_behind: u32::try_from(self.left_behind()).unwrap_or(u32::MAX),
            exposed: u32::try_from(exposed).unwrap_or(u32::MAX),
            waves: self.narrator.waves(goal.rollout),
            counters,
            traffic,
            fingerprint: format!("{:016x}", fingerprint.value()),
            impossible: self.impossible,
            violations: self.checkers.violations().to_vec(),
            again: format!(
                "swell-sim run {} --nodes {} --seed {seed}",
                self.scenario.name, self.scenario.nodes
            ),
            real_ms: 0,
        }
    }
}
