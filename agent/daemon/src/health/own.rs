//! Follows this machine's symptoms over time: which have become troubles, since when, and after which change.

use std::collections::BTreeMap;

use groundswell_api::causes::Obstacle;
use groundswell_api::components::{ComponentState, HistoryEntry};
use groundswell_api::reports::{Change, Trouble, TroubleKind};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::names::ComponentName;

use super::charts::Chart;
use super::observation::ObservedComponent;
use super::rules::figures;
use super::symptoms::{self, Symptom};
use super::{Observation, uncopied};

/// Healing that is older belongs to an earlier trouble.
const HEALING_GAP_MS: u64 = 120_000;
/// A single crash of longer ago is no part of a crash loop.
const CRASH_LOOP_MAX_MS: u64 = 30 * HEALING_GAP_MS;
/// A trouble that begins so soon after a restart is the one that the restart was to mend.
const RELAPSE_WITHIN_MS: u64 = 60_000;

/// A symptom that is being followed.
#[derive(Clone)]
struct Watched {
    trouble: Trouble,
    first_seen_s: u64,
    /// It has lasted long enough to be a trouble.
    counts: bool,
}

type WatchList = BTreeMap<(TroubleKind, Option<ComponentName>), Watched>;

#[derive(Default)]
pub(super) struct OwnHealth {
    watched: WatchList,
    charts: BTreeMap<ComponentName, Box<Chart>>,
}

impl OwnHealth {
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        self.watched
            .values()
            .filter(|watched| watched.counts)
            .map(|watched| watched.trouble.clone())
            .collect()
    }

    pub(super) fn chart(&self, component: &ComponentName) -> Option<&Chart> {
        self.charts.get(component).map(Box::as_ref)
    }

    /// Takes in an observation. Troubles whose symptom it does not show have ended.
    pub(super) fn review(&mut self, observation: &Observation) {
        let mut before = std::mem::take(&mut self.watched);
        for symptom in find_symptoms(observation, &before) {
            let key = (symptom.kind, symptom.component.clone());
            let affected = affected_component(&symptom, observation);
            // A trouble that gets better or worse keeps its beginning.
            let same_trouble = affected.and_then(|observed| ongoing(&before, observed)).cloned();
            let earlier = same_trouble.or_else(|| before.remove(&key));

            let mut watched = earlier.unwrap_or_else(|| Watched::begin(&symptom, observation));
            watched.update(symptom, observation);
            self.watched.insert(key, watched);
        }
        self.update_charts(observation);
    }

    fn update_charts(&mut self, observation: &Observation) {
        self.charts.retain(|name, _| observation.component(name).is_some());
        for observed in &observation.components {
            if let Some(condition) = observed.own_condition() {
                let chart = self.charts.entry(observed.view.component.clone()).or_default();
                chart.add(figures(condition), observation.running_s);
            }
        }
    }
}

impl Watched {
    fn begin(symptom: &Symptom, observation: &Observation) -> Self {
        let affected = affected_component(symptom, observation);
        let first_crash = affected.and_then(|observed| healing_began(observed, observation.unix_ms));
        let since_unix_ms = first_crash.unwrap_or(observation.unix_ms.saturating_sub(symptom.lasted_ms));

        let mut earlier = suspect_changes(symptom, observation);
        earlier.retain(|change| change.unix_ms <= since_unix_ms);
        let trouble = Trouble {
            node: observation.node,
            kind: symptom.kind,
            component: symptom.component.clone(),
            since_unix_ms,
            why: String::new(),
            change: earlier.into_iter().max_by_key(|change| change.unix_ms),
            later_change: None,
            obstacle: None,
            uses: Vec::new(),
        };
        Self { trouble, first_seen_s: observation.running_s, counts: false }
    }

    fn update(&mut self, symptom: Symptom, observation: &Observation) {
        let mut later = suspect_changes(&symptom, observation);
        later.retain(|change| change.unix_ms > self.trouble.since_unix_ms);
        self.trouble.later_change = later.into_iter().max_by_key(|change| (change.is_switch, change.unix_ms));
        self.trouble.obstacle = find_obstacle(&symptom, observation, self.trouble.obstacle);
        if let Some(affected) = affected_component(&symptom, observation) {
            self.trouble.uses.clone_from(&affected.traits.uses);
            if self.trouble.obstacle.is_none() && was_restarted_in_vain(affected, self.trouble.since_unix_ms)
            {
                // The cause is not known, only that a restart does not remove it.
                self.trouble.obstacle = Some(Obstacle::Other);
            }
        }
        self.trouble.kind = symptom.kind;
        self.trouble.why = symptom.why;
        self.counts |= observation.running_s >= self.first_seen_s + symptom.patience_s;
    }
}

fn find_obstacle(symptom: &Symptom, observation: &Observation, before: Option<Obstacle>) -> Option<Obstacle> {
    let observed = symptom.component.as_ref().and_then(|name| observation.component(name));
    let is_held = observed.is_some_and(|observed| observed.held.is_some());
    if is_held && matches!(symptom.kind, TroubleKind::Unhealthy | TroubleKind::Behind) {
        return Some(Obstacle::DataHeld);
    }
    if symptom.kind == TroubleKind::Behind {
        let component = symptom.component.as_ref()?;
        let lacking = observation.behind.iter().find(|lacking| lacking.component == *component)?;
        return Obstacle::of_lag(lacking.reason);
    }
    let is_with_compose = |observed: &ObservedComponent| {
        observed.is_with_compose && symptom.component.as_ref() == Some(&observed.view.component)
    };
    if symptom.kind == TroubleKind::Stopped && observation.components.iter().any(is_with_compose) {
        return Some(Obstacle::CannotRun);
    }

    let affected = affected_component(symptom, observation)?;
    match affected.view.state {
        ComponentState::Waiting if affected.view.note.is_some() => Some(Obstacle::CannotRun),
        // In a crash loop it runs for a moment now and then.
        ComponentState::Running if healing_began(affected, observation.unix_ms).is_some() => before,
        _ => None,
    }
}

/// Returns whether the agent or an operator has started the present version anew during a trouble. Shortly before it
/// counts too, since a restart hides a trouble until probes or requests have failed again.
fn was_restarted_in_vain(observed: &ObservedComponent, since_unix_ms: u64) -> bool {
    use ServiceStep::{Command, HealRestart, Rollback, Switch};
    let newest_first = observed.history.iter().rev();
    let mut since_switch = newest_first.take_while(|entry| !matches!(entry.step, Switch | Rollback));
    let restart = since_switch.find(|entry| matches!(entry.step, Command | HealRestart));
    restart.is_some_and(|entry| entry.unix_ms + RELAPSE_WITHIN_MS >= since_unix_ms)
}

fn find_symptoms(observation: &Observation, before: &WatchList) -> Vec<Symptom> {
    let mut found = Vec::new();
    for observed in &observation.components {
        let trouble = ongoing(before, observed).map(|watched| &watched.trouble);
        found.extend(symptoms::malfunction(observed, trouble));
        found.extend(symptoms::set_aside(observed, observation.node));
        found.extend(symptoms::failed_tasks(&observed.view.component, &observation.schedules));
    }
    found.extend(uncopied::find(observation));
    found.extend(observation.watch_findings.iter().filter_map(symptoms::of_watch));
    for lacking in &observation.behind {
        // The watch says it better.
        if observation.watch_findings.iter().all(|own| own.component != lacking.component) {
            found.extend(symptoms::lag(lacking));
        }
    }
    found.extend(symptoms::of_hosts(&observation.hosts, observation.unix_ms));
    for finding in &observation.findings {
        found.push(Symptom::of_component(finding.kind, &finding.component, &finding.why));
    }
    found.extend(symptoms::full_disks(&observation.maintenance));
    found.extend(observation.backup_trouble.clone().map(symptoms::overdue_backup));
    found.extend(symptoms::unsent_messages(&observation.failing_receivers));
    found
}

/// Returns the trouble with how a component runs, if it has one.
fn ongoing<'a>(list: &'a WatchList, observed: &ObservedComponent) -> Option<&'a Watched> {
    let keys = [TroubleKind::Unhealthy, TroubleKind::Warning]
        .map(|kind| (kind, Some(observed.view.component.clone())));
    keys.iter().filter_map(|key| list.get(key)).find(|watched| watched.counts)
}

/// Returns the symptom's component, if its changes may explain the symptom.
fn affected_component<'a>(symptom: &Symptom, observation: &'a Observation) -> Option<&'a ObservedComponent> {
    if !matches!(symptom.kind, TroubleKind::Unhealthy | TroubleKind::Warning) {
        return None;
    }
    observation.component(symptom.component.as_ref()?)
}

/// Returns the time of a crash loop's first crash. That comes before the loop is seen, and perhaps before this
/// agent's start.
fn healing_began(observed: &ObservedComponent, now_unix_ms: u64) -> Option<u64> {
    use ServiceStep::{HealRepair, HealRestart, HealStop};
    let newest_first = observed.history.iter().rev();
    let healing: Vec<&HistoryEntry> =
        newest_first.take_while(|entry| matches!(entry.step, HealRestart | HealRepair | HealStop)).collect();

    let latest = healing.first()?;
    let is_current = latest.step == HealStop || latest.unix_ms + HEALING_GAP_MS >= now_unix_ms;
    if !is_current {
        return None;
    }
    let first = healing.iter().rfind(|entry| entry.unix_ms + CRASH_LOOP_MAX_MS >= latest.unix_ms)?;
    Some(first.unix_ms.min(now_unix_ms))
}

/// Returns the changes that may explain a symptom: those of its component, its settings and what it needs or uses.
fn suspect_changes(symptom: &Symptom, observation: &Observation) -> Vec<Change> {
    let Some(affected) = affected_component(symptom, observation) else { return Vec::new() };
    let is_related = |name: &ComponentName| {
        *name == affected.view.component
            || affected.needs.contains(name)
            || affected.traits.uses.contains(name)
    };
    let related = observation.components.iter().filter(|observed| is_related(&observed.view.component));
    related.flat_map(changes).collect()
}

/// Returns the changes in a component's history. A reload is none, since it only follows from a switch of its settings.
fn changes(observed: &ObservedComponent) -> Vec<Change> {
    use ServiceStep::{Command, HealPrevious, Restore, Rollback, Scale, Switch};
    let mut changes = Vec::new();
    let mut is_healing = false;
    for entry in &observed.history {
        let is_switch = matches!(entry.step, Switch | Rollback);
        let is_change = match entry.step {
            Switch | Command | Restore | Scale => true,
            // When healing goes back, the release that it gives up on still stands, and is still the suspect.
            Rollback => !is_healing,
            _ => false,
        };
        if is_change {
            changes.push(Change {
                component: observed.view.component.clone(),
                unix_ms: entry.unix_ms,
                what: entry.what.clone(),
                is_switch,
                is_update: entry.step == Switch && observed.status.installed.previous.is_some(),
            });
        }
        if entry.step == HealPrevious {
            is_healing = true;
        } else if is_switch {
            is_healing = false;
        }
    }
    changes
}

#[cfg(test)]
mod tests {

    use groundswell_api::maintenance::MaintenanceView;
    use groundswell_api::reports::Traits;
    use groundswell_explain::watch::{Finding, OwnFinding};
    use groundswell_protocol::facts::BehindReason;
    use groundswell_protocol::facts::health::Health;
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::node::status::BehindStatus;
    use groundswell_release::sample;

    use super::symptoms::WAITING_PATIENCE_S;
    use super::*;

    fn seen(name: &str, history: &[(u64, ServiceStep)]) -> ObservedComponent {
        let view = serde_json::json!({ "component": name, "state": "running", "ports": [], "preview_ports": [], "instances": [] });
        let entry = |(unix_ms, step): &(u64, ServiceStep)| HistoryEntry {
            unix_ms: *unix_ms,
            step: *step,
            what: format!("{step:?}"),
        };
        ObservedComponent {
            status: sample::component(name, "1"),
            view: serde_json::from_value(view).unwrap(),
            traits: Traits::default(),
            snapshot_interval: None,
            is_with_compose: false,
            is_beginning_trial: false,
            needs: vec![ComponentName::new("site").unwrap()],
            history: history.iter().map(entry).collect(),
            held: None,
            set_aside: Vec::new(),
        }
    }

    fn look(components: Vec<ObservedComponent>) -> Observation {
        let maintenance = MaintenanceView::default();
        Observation {
            node: PublicKey([1; 32]),
            components,
            copies: uncopied::OwnCopies::default(),
            behind: Vec::new(),
            maintenance,
            schedules: Vec::new(),
            hosts: Vec::new(),
            failing_receivers: Vec::new(),
            findings: Vec::new(),
            watch_findings: Vec::new(),
            backup_trouble: None,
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
    fn a_long_preparation_is_no_trouble_but_a_long_way_back_is() {
        let troubles = |is_beginning_trial| {
            let mut system = seen("swell.os", &[]);
            system.is_beginning_trial = is_beginning_trial;
            system.status.installed.trial = sample::component("swell.os", "2").installed.active;
            system.view.tree = system.status.installed.active.as_ref().map(|active| active.tree);
            system.view.state = ComponentState::Switching;
            system.view.note = Some("the machine is draining".to_owned());
            let mut look = look(vec![system]);
            let mut own = OwnHealth::default();
            own.review(&look);
            look.running_s += 600;
            own.review(&look);
            own.troubles().len()
        };
        assert_eq!(troubles(true), 0);
        assert_eq!(troubles(false), 1);
    }

    #[test]
    fn what_went_back_to_compose_is_stopped_for_that_reason() {
        let mut db = seen("db", &[]);
        db.is_with_compose = true;
        db.status.health.as_mut().unwrap().health = Health::Unhealthy;
        db.view.state = ComponentState::Waiting;
        db.view.note = Some("it was rolled back to Compose".to_owned());
        let mut own = OwnHealth::default();
        own.review(&look(vec![db]));
        let trouble = &own.troubles()[0];
        assert_eq!((trouble.kind, trouble.obstacle), (TroubleKind::Stopped, Some(Obstacle::CannotRun)));
        assert!(trouble.why.contains("Compose"));
    }

    #[test]
    fn only_a_recent_restart_of_this_version_was_in_vain() {
        use ServiceStep::{Command, HealRestart, Switch};
        let obstacle_after = |history: &[(u64, ServiceStep)]| {
            let mut web = seen("web", history);
            web.status.health.as_mut().unwrap().health = Health::Unhealthy;
            let mut own = OwnHealth::default();
            own.review(&look(vec![web]));
            own.troubles()[0].obstacle
        };
        assert_eq!(obstacle_after(&[(90_000, Command)]), Some(Obstacle::Other));
        assert_eq!(obstacle_after(&[(90_000, HealRestart)]), Some(Obstacle::Other));
        assert_eq!(obstacle_after(&[(10, Command)]), None);
        assert_eq!(obstacle_after(&[(90_000, Command), (95_000, Switch)]), None);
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
        assert_eq!(own.troubles()[0].obstacle, Some(Obstacle::CannotRun));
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

    #[test]
    fn a_machine_that_went_back_has_one_trouble_which_follows_its_verdict() {
        let release = sample::rollout("web", 2);
        let mut look = look(vec![seen("web", &[])]);
        look.behind = vec![BehindStatus {
            node: look.node,
            component: release.component.clone(),
            version: release.version,
            rollout: release.rollout,
            reason: BehindReason::Failed,
            note: String::new(),
            retry_in_ms: None,
        }];
        let mut own = OwnHealth::default();
        let mut kinds_after = |finding| {
            look.watch_findings =
                vec![OwnFinding { component: release.component.clone(), finding, why: String::new() }];
            own.review(&look);
            Vec::from_iter(own.troubles().iter().map(|trouble| trouble.kind))
        };
        assert_eq!(kinds_after(Finding::Comparing), [TroubleKind::Behind]);
        assert_eq!(kinds_after(Finding::SecondTrial), []);
        assert_eq!(kinds_after(Finding::StaysBack), [TroubleKind::Worse]);
    }
}
