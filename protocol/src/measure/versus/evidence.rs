//! All that one version's requests have shown, against the history of the version before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::episode::Course;
use super::fault::{Fault, Symptom};
use super::history::History;
use super::repeats::LatestRepeats;
use super::route::RouteCourse;
use super::tally::Tally;
use crate::bounds::ROUTES_MAX;
use crate::measure::statistics::Log;
use crate::measure::traffic::{Outcomes, RouteId, Traffic};
use crate::time::{Span, Time};

/// After a trouble, the version must serve well for this long.
const RECOVERY: Span = Span::seconds(10);
/// At odds of 32:1, the old version does not have the fault.
const CLEARED_BITS: Log = 5;
/// How long the old version must have had the load, since queues take time to grow and waits to be noticed.
const CONTROL_TIME: Span = Span::seconds(3);
const CONTROL_TIME_OF_LATENCY: Span = Span::seconds(8);

/// What a plan leaves to the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watched {
    pub errors: bool,
    pub latency: bool,
    pub refusals: bool,
    /// Errors without a single success keep a trial open, also if the plan has a limit of its own for them.
    pub needs_success: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing speaks against it, which may be for want of requests.
    Sound,
    /// A trouble has just ended.
    Recovering,
    /// It has failed this many requests, and served none.
    NoSuccess(u64),
    /// It may be chance, or may pass.
    Suspect(Fault),
    /// The old version fails the same requests.
    Shared(Fault),
    Worse(Fault),
}

#[derive(Clone, Debug)]
pub struct Evidence {
    watched: Watched,
    began_at: Time,
    /// Of the symptoms in `OF_ALL_REQUESTS`.
    courses: [Course; 3],
    /// Only routes that used to succeed.
    routes: BTreeMap<RouteId, RouteCourse>,
    /// Those that the version before has not seen, and that this one has served.
    new_routes: BTreeSet<RouteId>,
    repeats: LatestRepeats,
    /// Of the routes that should succeed. That both versions fail a bot's path excuses nothing else.
    repeats_of_visitors: LatestRepeats,
    errors_of_visitors: Tally,
    total: Outcomes,
}

const OF_ALL_REQUESTS: [Symptom; 3] = [Symptom::Errors, Symptom::Unanswered, Symptom::Slow];

impl Watched {
    fn includes(self, symptom: Symptom) -> bool {
        if symptom.is_of_latency() { self.latency } else { self.errors }
    }

    /// Without the failures that are not watched.
    fn filter(self, outcomes: &Outcomes) -> Outcomes {
        let count = |is_watched, count| if is_watched { count } else { 0 };
        Outcomes {
            errors: count(self.errors, outcomes.errors),
            refused: count(self.refusals, outcomes.refused),
            abandoned: count(self.latency, outcomes.abandoned),
            ..*outcomes
        }
    }
}

impl Evidence {
    pub fn new(watched: Watched, now: Time) -> Self {
        Self {
            watched,
            began_at: now,
            courses: Default::default(),
            routes: BTreeMap::new(),
            new_routes: BTreeSet::new(),
            repeats: LatestRepeats::default(),
            repeats_of_visitors: LatestRepeats::default(),
            errors_of_visitors: Tally::default(),
            total: Outcomes::default(),
        }
    }

    pub fn add(&mut self, traffic: &Traffic, past: &History, now: Time) {
        self.add_to_courses(traffic, past, now);
        self.add_to_routes(traffic, past, now);
        self.add_of_visitors(traffic, past, now);
        let round = traffic.total();
        self.repeats.add(round.repeats, round.errors, now);
        self.total.merge(&round);
    }

    fn add_to_courses(&mut self, traffic: &Traffic, past: &History, now: Time) {
        for (route, outcomes) in &traffic.routes {
            let is_new = *route != RouteId::OTHER && !past.knows(*route);
            if is_new && outcomes.successes > 0 && self.new_routes.len() < ROUTES_MAX {
                self.new_routes.insert(*route);
            }
        }
        for (course, symptom) in self.courses.iter_mut().zip(OF_ALL_REQUESTS) {
            let mut round = Tally::default();
            for (route, outcomes) in &traffic.routes {
                let may_be_long_poll = symptom == Symptom::Unanswered && self.new_routes.contains(route);
                if self.watched.includes(symptom) && !may_be_long_poll {
                    round.add(past.weigh(symptom, *route, outcomes));
                }
            }
            course.add(round, now);
        }
    }

    fn add_to_routes(&mut self, traffic: &Traffic, past: &History, now: Time) {
        // Their errors already show among those of all requests.
        let mut rare = Outcomes::default();
        for (_, outcomes) in traffic.routes.iter().filter(|(route, _)| past.is_rare(*route)) {
            rare.successes = rare.successes.saturating_add(outcomes.successes);
            rare.refused = rare.refused.saturating_add(outcomes.refused);
        }
        for (route, outcomes) in traffic.routes.iter().chain([&(RouteId::RARE, rare)]) {
            if *route != RouteId::OTHER && *outcomes != Outcomes::default() && past.used_to_succeed(*route) {
                let outcomes = self.watched.filter(outcomes);
                let round = past.weigh(Symptom::Lost(*route), *route, &outcomes);
                self.routes.entry(*route).or_default().add(round, &outcomes, now);
            }
        }
    }

    fn add_of_visitors(&mut self, traffic: &Traffic, past: &History, now: Time) {
        let expects_unknown = past.expects_unknown_routes();
        let mut round = Outcomes::default();
        for (route, outcomes) in &traffic.routes {
            let is_of_visitors =
                if past.knows(*route) { past.used_to_succeed(*route) } else { expects_unknown };
            if is_of_visitors || *route == RouteId::OTHER {
                round.merge(outcomes);
                self.errors_of_visitors.add(past.weigh(Symptom::Errors, *route, outcomes));
            }
        }
        self.repeats_of_visitors.add(round.repeats, round.errors, now);
    }

    /// Whether the routes that used to succeed are as well as ever, so that the errors may be a bot's doing.
    pub fn spares_visitors(&self, fault: &Fault) -> bool {
        let errors = &self.errors_of_visitors;
        fault.symptom == Symptom::Errors && errors.count > 0 && !errors.exceeds()
    }

    pub fn successes(&self) -> u64 {
        self.total.successes.into()
    }

    pub fn requests(&self) -> u64 {
        self.total.requests()
    }

    /// Whether its latest requests were worse than allowed, by however little.
    pub fn has_trouble(&self) -> bool {
        self.courses.iter().any(Course::has_episode)
    }

    /// What it has served well still counts.
    pub fn forget_troubles(&mut self) {
        self.courses.iter_mut().for_each(Course::forget_episode);
        self.routes.values_mut().for_each(RouteCourse::forget_decline);
    }

    /// From now on errors count, whatever the plan has said.
    pub fn watch_errors(&mut self) {
        self.watched.errors = true;
    }

    /// A fault of requests that this version has never served well. While one that it did serve well fails too, the cause
    /// is more likely an outage.
    pub fn fault_of_first_requests(&self, past: &History, now: Time) -> Option<Fault> {
        let faults = self.faults(past, now);
        let is_outage =
            faults.iter().any(|fault| fault.has_served_well && matches!(fault.symptom, Symptom::Lost(_)));
        let is_own = |fault: &Fault| !fault.is_of_errors || !self.repeats_of_visitors.explains(&fault.tally);
        faults
            .into_iter()
            .find(|fault| !is_outage && !fault.has_served_well && fault.is_due() && is_own(fault))
    }

    fn faults(&self, past: &History, now: Time) -> Vec<Fault> {
        let has_no_success = self.total.successes == 0;
        let of_all =
            self.courses.iter().zip(OF_ALL_REQUESTS).map(|(course, symptom)| course.fault(symptom, now));
        let of_routes =
            self.routes.iter().map(|(route, course)| course.fault(*route, past, has_no_success, now));
        let mut faults: Vec<Fault> = of_all.chain(of_routes).flatten().collect();
        // If every route still succeeds, errors that both versions make are the doing of those who ask.
        let has_lost_route = faults.iter().any(|fault| matches!(fault.symptom, Symptom::Lost(_)));
        let has_routes = self.routes.keys().any(|route| *route != RouteId::RARE);
        if has_routes && !has_lost_route && self.repeats.are_alike() {
            faults.retain(|fault| fault.symptom != Symptom::Errors);
        }
        faults
    }

    pub fn verdict(&self, past: &History, now: Time) -> Verdict {
        let judge = |fault: Fault| {
            if fault.is_of_errors && self.repeats_of_visitors.explains(&fault.tally) {
                Verdict::Shared(fault)
            } else {
                Verdict::of(fault)
            }
        };
        // Of equally grave ones the first, since a fault of all requests says more than one of a route.
        if let Some(gravest) =
            self.faults(past, now).into_iter().map(judge).rev().max_by_key(Verdict::gravity)
        {
            return gravest;
        }
        let failed = u64::from(self.total.errors) + self.given_up(past);
        if self.watched.needs_success && self.total.successes == 0 && failed > 0 {
            return Verdict::NoSuccess(failed);
        }
        let recovered_at = self.courses.iter().filter_map(|course| course.recovered_at).max();
        if recovered_at.is_some_and(|at| now < at + RECOVERY) { Verdict::Recovering } else { Verdict::Sound }
    }

    /// The requests whose clients have waited for seconds and then left. Where that was usual, they are long polls.
    fn given_up(&self, past: &History) -> u64 {
        if !self.watched.latency || past.has_unanswered() {
            return 0;
        }
        self.total.times.unanswered().min(self.total.abandoned.into())
    }

    /// Of the old version, after the machine has gone back: whether it is free of the new one's fault. `None` while
    /// its requests do not say.
    pub fn is_free_of(&self, fault: &Fault, past: &History, now: Time) -> Option<bool> {
        let own = self.tally_of(fault.symptom);
        if own.is_like(&fault.tally) {
            let has_it_too = own.bad >= 2 && own.is_suspect();
            return if has_it_too { Some(false) } else { None };
        }
        // Overload makes one version fail and the other slow.
        if self.faults(past, now).iter().any(|own| own.proven_for >= Some(CONTROL_TIME)) {
            return Some(false);
        }
        let least = if fault.symptom.is_of_latency() { CONTROL_TIME_OF_LATENCY } else { CONTROL_TIME };
        let is_cleared = now >= self.began_at + least && own.is_better_than(&fault.tally, CLEARED_BITS);
        if is_cleared { Some(true) } else { None }
    }

    /// The same by however few requests there are.
    pub fn seems_free_of(&self, fault: &Fault) -> bool {
        !self.tally_of(fault.symptom).is_like(&fault.tally)
    }

    fn tally_of(&self, symptom: Symptom) -> Tally {
        if let Symptom::Lost(route) = symptom {
            return self.routes.get(&route).map(|course| course.all).unwrap_or_default();
        }
        let mut all = self.courses.iter().zip(OF_ALL_REQUESTS);
        all.find(|(_, of)| *of == symptom).map(|(course, _)| course.all).unwrap_or_default()
    }
}

impl Verdict {
    /// For a fault that the old version does not share.
    pub fn of(fault: Fault) -> Self {
        if fault.is_due() { Self::Worse(fault) } else { Self::Suspect(fault) }
    }

    pub fn fault(&self) -> Option<Fault> {
        match *self {
            Self::Suspect(fault) | Self::Shared(fault) | Self::Worse(fault) => Some(fault),
            Self::Sound | Self::Recovering | Self::NoSuccess(_) => None,
        }
    }

    pub fn gravity(&self) -> u8 {
        match self {
            Self::Sound | Self::Recovering | Self::NoSuccess(_) => 0,
            Self::Suspect(_) => 1,
            Self::Shared(_) => 2,
            Self::Worse(_) => 3,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sound => f.write_str("its requests fare no worse than before"),
            Self::Recovering => f.write_str("its requests have only just recovered"),
            Self::NoSuccess(errors) => {
                write!(f, "no request has succeeded, and {errors} failed; it needs one that succeeds")
            }
            Self::Suspect(fault) => write!(f, "{fault}, which may be chance or may pass"),
            Self::Shared(fault) => {
                write!(f, "{fault}, and so does the old version: the cause is probably elsewhere")
            }
            Self::Worse(fault) => fault.fmt(f),
        }
    }
}
