//! The event log of a run: one line per change in the fleet's state.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::facts::{RolloutId, StopReason, WatchState};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::measure::words;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Hold;

use super::Wave;
use super::trace::{describe_hold, describe_stop};
use crate::fleet::{Fleet, Release};
use crate::scenario::calendar::moment_text;
use crate::time::Moment;

/// Only the first few stop ballots are logged; the rest add nothing.
const LOGGED_STOPS_MAX: usize = 3;

/// Turns node events into log lines, reporting each fleet-wide change once.
pub struct Narrator {
    on_line: Box<dyn FnMut(&str)>,
    versions: BTreeMap<RolloutId, String>,
    publishers: BTreeMap<RolloutId, u32>,
    opened: BTreeMap<RolloutId, Vec<(Moment, u32)>>,
    terms: BTreeMap<RolloutId, u32>,
    stops: BTreeMap<RolloutId, BTreeMap<u32, StopReason>>,
    /// The lasting holds and the verdicts that have been logged since the last opening.
    said: Vec<(RolloutId, Result<Verdict, Hold>)>,
    done: BTreeSet<RolloutId>,
    stopped: BTreeSet<RolloutId>,
    reverts: u32,
    /// After a jump every machine takes its clock for wrong until it hears the others.
    has_jumped: bool,
}

impl Narrator {
    pub fn new(sink: Box<dyn FnMut(&str)>, releases: &[Release]) -> Self {
        Self {
            on_line: sink,
            versions: releases.iter().map(|r| (r.rollout, r.spec.version.clone())).collect(),
            publishers: BTreeMap::new(),
            opened: BTreeMap::new(),
            terms: BTreeMap::new(),
            stops: BTreeMap::new(),
            said: Vec::new(),
            done: BTreeSet::new(),
            stopped: BTreeSet::new(),
            reverts: 0,
            has_jumped: false,
        }
    }

    pub fn log(&mut self, now: Moment, what: &str) {
        (self.on_line)(&format!("{now} s  {what}"));
    }

    pub fn published(&mut self, now: Moment, node: u32, release: &Release) {
        self.publishers.insert(release.rollout, node);
        let version = &release.spec.version;
        let members = release.roster.count();
        self.log(now, &format!("{version} is published on machine {node} for {members} machines"));
    }

    /// The machine on which the release was published.
    pub fn publisher(&self, rollout: RolloutId) -> Option<u32> {
        self.publishers.get(&rollout).copied()
    }

    pub fn jumped(&mut self, now: Moment, seconds: u64, to: u64) {
        self.has_jumped = true;
        self.log(now, &format!("all wall clocks jump {seconds} s, to {}", moment_text(to)));
    }

    pub fn crashed(&mut self, now: Moment, node: u32, back_after: Option<u64>) {
        let back =
            back_after.map_or("for good".to_owned(), |ms| format!("for {}.{:03} s", ms / 1000, ms % 1000));
        self.log(now, &format!("machine {node} loses its power {back}"));
    }

    pub fn on_event(&mut self, now: Moment, node: u32, event: &Event, fleet: &Fleet) {
        let version =
            |scenario: &Self, rollout| scenario.versions.get(rollout).map_or("?", String::as_str).to_owned();
        match event {
            // They were there before the run.
            Event::Opened { rollout, .. } | Event::Done { rollout } if self.publisher(*rollout).is_none() => {
            }
            Event::Watched { rollout, node: watcher, state, note }
                if *watcher == fleet.nodes[node as usize] =>
            {
                let what = match state {
                    WatchState::Alarm => format!("raises an alarm: {note}"),
                    WatchState::WentBack => format!("goes back under watch: {note}"),
                    WatchState::Off | WatchState::On | WatchState::Over => "has no more trouble".to_owned(),
                };
                self.log(now, &format!("{}: machine {node} {what}", version(self, rollout)));
            }
            Event::Opened { rollout, to, .. } => self.on_opened(now, *rollout, *to),
            Event::Term { rollout, term, leader }
                if self.terms.get(rollout).is_none_or(|known| known < term) =>
            {
                self.terms.insert(*rollout, *term);
                let leader = fleet.index_of(*leader).map_or("nobody".to_owned(), |n| format!("machine {n}"));
                self.log(now, &format!("{}: term {term}, led by {leader}", version(self, rollout)));
            }
            Event::StopBallot { rollout, reason } => {
                self.stops.entry(*rollout).or_default().insert(node, *reason);
                let count = self.stops[rollout].len();
                if count > LOGGED_STOPS_MAX {
                    return;
                }
                let why = describe_stop(*reason);
                self.log(
                    now,
                    &format!("{}: juror {node} says stop ({count}): {why}", version(self, rollout)),
                );
            }
            Event::Stopped { rollout, why } if self.stopped.insert(*rollout) => {
                self.log(now, &format!("{}: stopped: {why}", version(self, rollout)));
            }
            Event::Done { rollout } if !self.stopped.contains(rollout) && self.done.insert(*rollout) => {
                self.log(now, &format!("{}: done", version(self, rollout)));
            }
            Event::Switched { revert: true, .. } => {
                self.reverts += 1;
                let count = self.reverts;
                self.log(now, &format!("machine {node} is back on its old version ({count})"));
            }
            Event::Clock { ahead_s } if *ahead_s != 0 && !self.has_jumped => {
                let how = if *ahead_s > 0 { "ahead" } else { "behind" };
                self.log(now, &format!("machine {node} finds its clock {} s {how}", ahead_s.unsigned_abs()));
            }
            Event::Alert { rule, firing, value, .. } => {
                self.log(now, &format!("machine {node}: {}", words::alert(rule, *firing, *value)));
            }
            Event::Compared { rollout, verdict, what } if self.is_news(*rollout, Ok(*verdict)) => {
                self.log(now, &format!("{}: juror {node}: {what}", version(self, rollout)));
            }
            Event::Holding {
                rollout,
                hold:
                    hold @ (Hold::Rule
                    | Hold::Comparison
                    | Hold::NotKnown
                    | Hold::BudgetUsedUp
                    | Hold::Window
                    | Hold::Pinned
                    | Hold::Approval
                    | Hold::Soak
                    | Hold::Check
                    | Hold::CheckFailed
                    | Hold::NoGoodMachine
                    | Hold::Bundle
                    | Hold::Unrefuted),
            } if self.is_news(*rollout, Err(*hold)) => {
                self.log(
                    now,
                    &format!("{}: juror {node} holds: {}", version(self, rollout), describe_hold(*hold)),
                );
            }
            _ => {}
        }
    }

    fn is_news(&mut self, rollout: RolloutId, what: Result<Verdict, Hold>) -> bool {
        let is_news = !self.said.contains(&(rollout, what));
        self.said.extend(is_news.then_some((rollout, what)));
        is_news
    }

    /// The reason that most jurors gave for a stop.
    pub fn stop_reason(&self, rollout: RolloutId) -> Option<StopReason> {
        let reasons = || self.stops.get(&rollout).into_iter().flat_map(BTreeMap::values).copied();
        reasons().max_by_key(|reason| reasons().filter(|other| other == reason).count())
    }

    fn on_opened(&mut self, now: Moment, rollout: RolloutId, to: u32) {
        let waves = self.opened.entry(rollout).or_default();
        let before = waves.last().map_or(0, |(_, open)| *open);
        if to > before {
            waves.push((now, to));
            self.said.retain(|(of, _)| *of != rollout);
            let version = self.versions.get(&rollout).map_or("?", String::as_str);
            let line = format!("{version}: open {before} -> {to}");
            self.log(now, &line);
        }
    }

    /// The waves of a rollout, with the time that each took until the next was opened.
    pub fn waves(&self, rollout: RolloutId) -> Vec<Wave> {
        let Some(opened) = self.opened.get(&rollout) else { return Vec::new() };
        let before = std::iter::once(0).chain(opened.iter().map(|(_, open)| *open));
        let next = opened.iter().skip(1).map(|(at, _)| Some(*at)).chain(std::iter::once(None));
        opened
            .iter()
            .zip(before)
            .zip(next)
            .filter_map(|(((at, open), before), next)| {
                Some(Wave { nodes: open - before, milliseconds: next?.milliseconds_since(*at) })
            })
            .collect()
    }
}
