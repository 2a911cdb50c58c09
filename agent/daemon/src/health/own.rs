//! Finds what is wrong on this machine, and remembers since when and after which change.

use std::collections::BTreeMap;

use groundswell_api::components::{ComponentState, ComponentView, HistoryEntry, InstanceState};
use groundswell_api::maintenance::{MaintenanceView, Resource};
use groundswell_api::output::{OUTPUT_ELSEWHERE, without_output};
use groundswell_api::reports::{Change, ComponentReport, Figures, Period, Traits, Trouble, TroubleKind};
use groundswell_explain::behind;
use groundswell_explain::rules::without_data;
use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::RuleState;
use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::measure::rule::Action;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::status::{BehindStatus, ComponentStatus};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::bytes;

use super::charts::{Chart, POINTS};
use super::rules::{broken_rule, describe, figures};

/// Every start waits for a moment, and so does a single crash. Nor does a single failed request count.
const WAITING_PATIENCE_S: u64 = 8;
const GOING_BACK_PATIENCE_S: u64 = 45;
const STARTING_PATIENCE_S: u64 = 5 * 60;
/// Time to fetch and try a release that is done elsewhere.
const CATCHING_UP_PATIENCE_S: u64 = 30 * 60;
/// Healing that is older belongs to an earlier trouble.
const HEALING_GAP_MS: u64 = 120_000;
const RECENT_POINTS: u64 = 20;

/// One component, as the core and its task see it.
pub(crate) struct Seen {
    pub(crate) status: ComponentStatus,
    pub(crate) view: ComponentView,
    pub(crate) traits: Traits,
    /// With its settings.
    pub(crate) needs: Vec<ComponentName>,
    pub(crate) history: Vec<HistoryEntry>,
}

impl Seen {
    /// That of settings is measured on the service that reads them, and would count twice.
    fn own_condition(&self) -> Option<&Condition> {
        self.status.condition.as_ref().filter(|_| self.traits.downtime.is_some())
    }
}

/// This machine at one moment.
pub(crate) struct Look {
    pub(crate) node: NodeId,
    pub(crate) components: Vec<Seen>,
    pub(crate) behind: Vec<BehindStatus>,
    pub(crate) maintenance: MaintenanceView,
    pub(crate) failing_receivers: Vec<String>,
    pub(crate) unix_ms: u64,
    /// Since the agent's start.
    pub(crate) running_s: u64,
}

type Subject = (TroubleKind, Option<ComponentName>);

/// What may be a trouble.
struct Symptom {
    subject: Subject,
    why: String,
    /// It counts once it has lasted so long.
    patience_s: u64,
    /// Before it was first seen here.
    lasted_ms: u64,
}

#[derive(Clone)]
struct Watched {
    trouble: Trouble,
    first_seen_s: u64,
    counts: bool,
}

#[derive(Default)]
pub(crate) struct OwnHealth {
    watched: BTreeMap<Subject, Watched>,
    charts: BTreeMap<ComponentName, Box<Chart>>,
}

impl OwnHealth {
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        self.watched.values().filter(|one| one.counts).map(|one| one.trouble.clone()).collect()
    }

    pub(crate) fn review(&mut self, look: &Look) {
        let mut before = std::mem::take(&mut self.watched);
        let of_components = look
            .components
            .iter()
            .filter_map(|seen| symptom(seen, ongoing(&before, &seen.view.component).map(|one| &one.trouble)));
        let symptoms: Vec<Symptom> = of_components
            .chain(look.behind.iter().filter_map(lag))
            .chain(shortage(&look.maintenance))
            .chain(unsent(&look.failing_receivers))
            .collect();
        for Symptom { subject, why, patience_s, lasted_ms } in symptoms {
            // A trouble that gets better or worse keeps its beginning.
            let same =
                affected(&subject, look).and_then(|seen| ongoing(&before, &seen.view.component)).cloned();
            let mut watched =
                same.or_else(|| before.remove(&subject)).unwrap_or_else(|| begin(&subject, lasted_ms, look));
            watched.trouble.kind = subject.0;
            watched.trouble.why = why;
            let since = watched.trouble.since_unix_ms;
            let later = affected(&subject, look).into_iter().flat_map(|seen| changes(seen, &look.components));
            watched.trouble.later_change =
                later.filter(|one| one.unix_ms > since).max_by_key(|one| (one.is_switch, one.unix_ms));
            watched.counts |= look.running_s >= watched.first_seen_s + patience_s;
            self.watched.insert(subject, watched);
        }
        self.charts.retain(|name, _| look.components.iter().any(|seen| seen.view.component == *name));
        for seen in &look.components {
            if let Some(condition) = seen.own_condition() {
                self.charts
                    .entry(seen.view.component.clone())
                    .or_default()
                    .add(figures(condition), look.running_s);
            }
        }
    }

    pub(crate) fn points(&self, component: &ComponentName, period: Period, running_s: u64) -> Vec<Figures> {
        self.charts.get(component).map(|chart| chart.points(period, POINTS, running_s)).unwrap_or_default()
    }

    /// `None` if it has no version here.
    pub(crate) fn report(&self, seen: &Seen, running_s: u64) -> Option<ComponentReport> {
        let Seen { status, view, .. } = seen;
        let slot = status.installed.trial.as_ref().or(status.installed.active.as_ref());
        let slot = slot.filter(|_| view.state != ComponentState::Empty)?;
        let chart = self.charts.get(&view.component);
        let mut recent = chart
            .map(|chart| chart.points(Period::QuarterHour, RECENT_POINTS, running_s))
            .unwrap_or_default();
        recent.iter_mut().for_each(|point| (point.latency, point.cpu, point.memory) = (None, None, None));
        recent.drain(..recent.iter().take_while(|point| point.requests.is_none()).count());
        let running = view.instances.iter().filter(|one| one.state == InstanceState::Running).count();
        // That of a switch which has failed stays, also when the version before it runs well.
        let is_well = view.state == ComponentState::Running
            && status.health.as_ref().is_some_and(|report| report.health == Health::Healthy);
        let note =
            view.note.as_deref().filter(|_| !is_well).or(status.health.as_ref().map(|report| &*report.note));
        Some(ComponentReport {
            component: view.component.clone(),
            // Healing may run another than the core has installed.
            version: view.version.clone().unwrap_or_else(|| slot.version.clone()),
            rollout: slot.rollout,
            is_on_trial: status.installed.trial.is_some(),
            state: view.state,
            health: status.health.as_ref().map(|report| report.health),
            note: without_output(note.unwrap_or_default()),
            instances: running.try_into().unwrap_or(u16::MAX),
            restarts: view.instances.iter().fold(0, |sum, one| sum.saturating_add(one.restarts)),
            traits: seen.traits.clone(),
            figures: seen.own_condition().map(figures).unwrap_or_default(),
            recent,
            unwatched: seen.own_condition().and_then(without_data),
        })
    }
}

/// The trouble with how a component runs, if it has one.
fn ongoing<'a>(all: &'a BTreeMap<Subject, Watched>, component: &ComponentName) -> Option<&'a Watched> {
    let kinds = [TroubleKind::Unhealthy, TroubleKind::Warning].into_iter();
    kinds.filter_map(|kind| all.get(&(kind, Some(component.clone())))).find(|one| one.counts)
}

/// A version on trial is its rollout's matter, but has not mended anything before it is healthy.
fn symptom(seen @ Seen { status, view, .. }: &Seen, before: Option<&Trouble>) -> Option<Symptom> {
    let ongoing = before.filter(|one| one.kind == TroubleKind::Unhealthy).map(|one| &*one.why);
    let active = status.installed.active.as_ref()?;
    // The core holds a trial for as long as the way back from it fails.
    let is_going_back = status.installed.trial.is_some() && view.tree == Some(active.tree);
    if status.installed.trial.is_some() && !is_going_back && ongoing.is_none() {
        return None;
    }
    let found = |kind, why: &str, patience_s| {
        Some(Symptom {
            subject: (kind, Some(view.component.clone())),
            why: without_output(why),
            patience_s,
            lasted_ms: 0,
        })
    };
    let health = status.health.as_ref();
    let note = view.note.as_deref();
    match (view.state, health.map(|report| report.health)) {
        (ComponentState::Empty, _) => None,
        (ComponentState::Stopped, _) => found(TroubleKind::Stopped, note.unwrap_or("it was stopped"), 0),
        (_, Some(Health::Unhealthy)) => found(TroubleKind::Unhealthy, &health?.note, 0),
        (ComponentState::Failed, _) => found(TroubleKind::Unhealthy, note.unwrap_or("it keeps failing"), 0),
        (ComponentState::Waiting, _) if note.is_some() => {
            found(TroubleKind::Unhealthy, note?, WAITING_PATIENCE_S)
        }
        (ComponentState::Switching, _) if is_going_back && note.is_some() && ongoing.is_none() => {
            found(TroubleKind::Unhealthy, note?, GOING_BACK_PATIENCE_S)
        }
        // A restart makes its health unknown, and only a probe that passes shows that it has helped.
        (ComponentState::Switching, _) | (_, Some(Health::Unknown)) if ongoing.is_some() => {
            found(TroubleKind::Unhealthy, ongoing?, 0)
        }
        (_, None) if ongoing.is_some() && status.installed.trial.is_some() => {
            found(TroubleKind::Unhealthy, ongoing?, 0)
        }
        (ComponentState::Running, Some(Health::Unknown)) => found(
            TroubleKind::Warning,
            &format!("it has not become healthy: {}", health?.note),
            STARTING_PATIENCE_S,
        ),
        _ => {
            let worst = broken_rule(seen.own_condition()?, before.is_some())?;
            let (kind, why) = describe(worst, seen.own_condition()?);
            let patience_s = if worst.state == RuleState::Firing { 0 } else { WAITING_PATIENCE_S };
            Some(Symptom {
                // Other rules are seen at once, and their time may include an earlier trouble.
                lasted_ms: worst.beyond_ms.filter(|_| worst.rule.then == Action::Warn).unwrap_or(0),
                ..found(kind, &why, patience_s)?
            })
        }
    }
}

fn lag(one: &BehindStatus) -> Option<Symptom> {
    let patience_s = match one.reason {
        // Somebody wants it so.
        BehindReason::Pinned | BehindReason::Window => return None,
        BehindReason::Failed | BehindReason::Blocked | BehindReason::AgentTooOld => 0,
        _ => CATCHING_UP_PATIENCE_S,
    };
    let why =
        without_output(&format!("it {}", behind::cause(one))).replace(OUTPUT_ELSEWHERE, "; see its logs");
    Some(Symptom {
        subject: (TroubleKind::Behind, Some(one.component.clone())),
        why,
        patience_s,
        lasted_ms: 0,
    })
}

fn shortage(maintenance: &MaintenanceView) -> Option<Symptom> {
    let describe = |warning: &groundswell_api::maintenance::Warning| {
        let disk = maintenance.disks.iter().find(|disk| Some(&disk.path) == warning.path.as_ref());
        match disk.and_then(|disk| disk.largest.as_ref()) {
            Some(folder) => format!(
                "{}; the largest of the agent's folders there is {}, with {}",
                warning.what,
                folder.path,
                bytes(folder.bytes)
            ),
            None => warning.what.clone(),
        }
    };
    let all: Vec<String> =
        maintenance.warnings.iter().filter(|one| one.of == Resource::Disk).map(describe).collect();
    (!all.is_empty()).then(|| Symptom {
        subject: (TroubleKind::Disk, None),
        why: all.join("; "),
        patience_s: 0,
        lasted_ms: 0,
    })
}

/// The reason may hold a receiver's address, which is not for other members.
fn unsent(receivers: &[String]) -> Option<Symptom> {
    (!receivers.is_empty()).then(|| Symptom {
        subject: (TroubleKind::Unsent, None),
        why: format!("the receiver {} does not take its messages", receivers.join(", ")),
        patience_s: 0,
        lasted_ms: 0,
    })
}

/// The component, if its changes may explain the trouble.
fn affected<'a>((kind, component): &Subject, look: &'a Look) -> Option<&'a Seen> {
    let seen = look.components.iter().find(|seen| Some(&seen.view.component) == component.as_ref());
    seen.filter(|_| matches!(kind, TroubleKind::Unhealthy | TroubleKind::Warning))
}

fn begin(subject @ (kind, component): &Subject, lasted_ms: u64, look: &Look) -> Watched {
    let seen = affected(subject, look);
    let since_unix_ms = seen
        .and_then(|seen| healing_began(seen, look.unix_ms))
        .unwrap_or(look.unix_ms.saturating_sub(lasted_ms));
    let earlier = seen.into_iter().flat_map(|seen| changes(seen, &look.components));
    let change = earlier.filter(|one| one.unix_ms <= since_unix_ms).max_by_key(|one| one.unix_ms);
    let trouble = Trouble {
        node: look.node,
        kind: *kind,
        component: component.clone(),
        since_unix_ms,
        why: String::new(),
        change,
        later_change: None,
    };
    Watched { trouble, first_seen_s: look.running_s, counts: false }
}

/// The first crash comes before a loop is seen, and perhaps before this agent's start.
fn healing_began(seen: &Seen, unix_ms: u64) -> Option<u64> {
    use ServiceStep::{HealRepair, HealRestart, HealStop};
    let healing =
        seen.history.iter().rev().take_while(|one| matches!(one.step, HealRestart | HealRepair | HealStop));
    let is_current = |one: &HistoryEntry| one.step == HealStop || one.unix_ms + HEALING_GAP_MS >= unix_ms;
    let exits: Vec<&HistoryEntry> = healing.collect();
    exits.first().filter(|last| is_current(last))?;
    // A single crash of long ago is no part of it.
    let is_part = |one: &&&HistoryEntry| one.unix_ms + 30 * HEALING_GAP_MS >= exits[0].unix_ms;
    exits.iter().rfind(is_part).map(|first| first.unix_ms.min(unix_ms))
}

/// Of the component, its settings and what it needs. A reload only follows from a switch of its settings.
fn changes<'a>(seen: &'a Seen, all: &'a [Seen]) -> impl Iterator<Item = Change> + 'a {
    use ServiceStep::{Command, HealPrevious, Restore, Rollback, Scale, Switch};
    let related = all
        .iter()
        .filter(|one| one.view.component == seen.view.component || seen.needs.contains(&one.view.component));
    related.flat_map(|of| {
        // When healing goes back, the release that it gives up on still stands, and is still the suspect.
        let mut is_healing = false;
        let entries = of.history.iter().filter(move |entry| match entry.step {
            HealPrevious => {
                is_healing = true;
                false
            }
            Switch | Rollback => !std::mem::take(&mut is_healing) || entry.step == Switch,
            step => matches!(step, Command | Restore | Scale),
        });
        entries.map(|entry| Change {
            component: of.view.component.clone(),
            unix_ms: entry.unix_ms,
            what: entry.what.clone(),
            is_switch: matches!(entry.step, Switch | Rollback),
            is_update: entry.step == Switch && of.status.installed.previous.is_some(),
        })
    })
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::PublicKey;
    use groundswell_release::sample;

    use super::*;

    fn seen(name: &str, history: &[(u64, ServiceStep)]) -> Seen {
        let view = serde_json::json!({ "component": name, "state": "running", "ports": [], "preview_ports": [], "instances": [] });
        let entry = |(unix_ms, step): &(u64, ServiceStep)| HistoryEntry {
            unix_ms: *unix_ms,
            step: *step,
            what: format!("{step:?}"),
        };
        Seen {
            status: sample::component(name, "1"),
            view: serde_json::from_value(view).unwrap(),
            traits: Traits::default(),
            needs: vec![ComponentName::new("site").unwrap()],
            history: history.iter().map(entry).collect(),
        }
    }

    fn look(components: Vec<Seen>) -> Look {
        let maintenance = MaintenanceView::default();
        Look {
            node: PublicKey([1; 32]),
            components,
            behind: Vec::new(),
            maintenance,
            failing_receivers: Vec::new(),
            unix_ms: 100_000,
            running_s: 0,
        }
    }

    #[test]
    fn a_crash_loop_is_one_trouble_from_its_first_exit_until_a_probe_passes() {
        use ServiceStep::{HealRestart, Switch};
        let mut look = look(vec![
            seen("web", &[(10, Switch), (90_000, HealRestart), (99_000, HealRestart)]),
            seen("site", &[(80_000, Switch), (95_000, Switch)]),
            seen("other", &[(85_000, Switch)]),
        ]);
        let mut own = OwnHealth::default();
        let mut after = |health, note: &str| {
            let report = look.components[0].status.health.as_mut().unwrap();
            report.health = health;
            report.note = note.to_owned();
            look.unix_ms += 2_000;
            own.review(&look);
            own.troubles()
        };
        assert_eq!(after(Health::Unknown, ""), []);
        let troubles = after(Health::Unhealthy, "it ends; its last output: a password");
        let Trouble { since_unix_ms, why, change: Some(change), .. } = &troubles[0] else {
            panic!("{troubles:?}")
        };
        assert_eq!((*since_unix_ms, why.as_str()), (90_000, "it ends; see its logs."));
        assert_eq!((change.component.as_str(), change.unix_ms), ("site", 80_000));
        assert_eq!(after(Health::Unknown, "starting"), troubles);
        assert_eq!(after(Health::Healthy, ""), []);
    }

    #[test]
    fn waiting_counts_only_when_it_lasts_and_a_trial_neither_begins_nor_ends_it() {
        let mut own = OwnHealth::default();
        let mut look = look(vec![seen("web", &[])]);
        look.components[0].view.state = ComponentState::Waiting;
        look.components[0].view.note = Some("no db".to_owned());
        let counts = [0, WAITING_PATIENCE_S - 1, WAITING_PATIENCE_S].map(|running_s| {
            look.running_s = running_s;
            own.review(&look);
            own.troubles().len()
        });
        assert_eq!(counts, [0, 0, 1]);
        let installed = &mut look.components[0].status.installed;
        installed.trial.clone_from(&installed.active);
        let mut fresh = OwnHealth::default();
        for running_s in [10, 99] {
            look.running_s = running_s;
            own.review(&look);
            fresh.review(&look);
        }
        assert_eq!((own.troubles().len(), fresh.troubles().len()), (1, 0));
    }
}
