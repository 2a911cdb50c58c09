//! Finds what looks wrong in one observation of this machine. A symptom is a trouble only once it has lasted.

use groundswell_api::components::ComponentState;
use groundswell_api::hosts::{HostReport, HostState};
use groundswell_api::maintenance::{MaintenanceView, Resource, Warning};
use groundswell_api::output::{pointing_to_logs, without_output};
use groundswell_api::reports::{Trouble, TroubleKind};
use groundswell_api::schedules::ScheduleReport;
use groundswell_api::snapshots::SetAside;
use groundswell_explain::behind;
use groundswell_explain::watch::{Finding, OwnFinding};
use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::RuleState;
use groundswell_protocol::measure::rule::Action;
use groundswell_protocol::node::status::BehindStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::bytes;

use super::observation::ObservedComponent;
use super::rules::{broken_rule, describe};

/// Every start waits for a moment, and so does a single crash. Nor does a single failed request count.
pub(super) const WAITING_PATIENCE_S: u64 = 8;
const GOING_BACK_PATIENCE_S: u64 = 45;
const STARTING_PATIENCE_S: u64 = 5 * 60;
/// A first certificate may take a few tries, while the other fronts start.
const CERTIFICATE_PATIENCE_S: u64 = 60;
/// Time to fetch and try a release that is done elsewhere.
const CATCHING_UP_PATIENCE_S: u64 = 30 * 60;

/// What may be a trouble.
pub(super) struct Symptom {
    pub(super) kind: TroubleKind,
    pub(super) component: Option<ComponentName>,
    pub(super) why: String,
    /// It counts once it has lasted so long.
    pub(super) patience_s: u64,
    /// How long it had lasted before it was first seen here.
    pub(super) lasted_ms: u64,
}

impl Symptom {
    fn of_machine(kind: TroubleKind, why: String) -> Self {
        Self { kind, component: None, why, patience_s: 0, lasted_ms: 0 }
    }

    pub(super) fn of_component(kind: TroubleKind, component: &ComponentName, why: &str) -> Self {
        Self { component: Some(component.clone()), ..Self::of_machine(kind, without_output(why)) }
    }

    fn after(self, patience_s: u64) -> Self {
        Self { patience_s, ..self }
    }
}

/// Finds what is wrong with how a component runs. `ongoing` is the trouble that it has had until now.
pub(super) fn malfunction(observed: &ObservedComponent, ongoing: Option<&Trouble>) -> Option<Symptom> {
    let ObservedComponent { status, view, .. } = observed;
    if let Some(why) = observed.held.as_ref().filter(|_| view.state != ComponentState::Stopped) {
        return Some(Symptom::of_component(TroubleKind::Unhealthy, &view.component, why));
    }
    let active = status.installed.active.as_ref()?;
    let outage = ongoing.filter(|trouble| trouble.kind == TroubleKind::Unhealthy);
    let is_on_trial = status.installed.trial.is_some();
    // The core holds a trial for as long as the way back from it fails.
    let has_old_version = is_on_trial && view.tree == Some(active.tree);
    let is_going_back = has_old_version && !observed.is_beginning_trial;
    // A version on trial is its rollout's matter, but has not mended anything before it is healthy.
    if is_on_trial && !has_old_version && outage.is_none() {
        return None;
    }

    let symptom = |kind, why: &str| Symptom::of_component(kind, &view.component, why);
    let unhealthy = |why: &str| symptom(TroubleKind::Unhealthy, why);
    let health = observed.health();
    let probe_note = status.health.as_ref().map_or("", |report| &report.note);
    match (view.state, view.note.as_deref()) {
        (ComponentState::Empty, _) => return None,
        (ComponentState::Stopped, note) => {
            return Some(symptom(TroubleKind::Stopped, note.unwrap_or("it was stopped")));
        }
        // Its probes know only that it does not run.
        (ComponentState::Waiting, Some(note)) if observed.is_with_compose => {
            return Some(symptom(TroubleKind::Stopped, note));
        }
        _ if health == Some(Health::Unhealthy) => return Some(unhealthy(probe_note)),
        (ComponentState::Failed, note) => return Some(unhealthy(note.unwrap_or("it keeps failing"))),
        (ComponentState::Waiting, Some(note)) => return Some(unhealthy(note).after(WAITING_PATIENCE_S)),
        (ComponentState::Switching, Some(note)) if is_going_back && outage.is_none() => {
            return Some(unhealthy(note).after(GOING_BACK_PATIENCE_S));
        }
        _ => {}
    }

    // A restart makes its health unknown, and only a probe that passes shows that it has helped.
    let is_unproven = view.state == ComponentState::Switching
        || health == Some(Health::Unknown)
        || (health.is_none() && is_on_trial);
    if is_unproven && let Some(outage) = outage {
        return Some(unhealthy(&outage.why));
    }
    if view.state == ComponentState::Running && health == Some(Health::Unknown) {
        let why = format!("it has not become healthy: {probe_note}");
        return Some(symptom(TroubleKind::Warning, &why).after(STARTING_PATIENCE_S));
    }
    rule_violation(observed, ongoing)
}

/// Reports the data that the machine has replaced without an operator asking for that.
pub(super) fn set_aside(observed: &ObservedComponent, node: NodeId) -> Option<Symptom> {
    let (id, why) = observed.set_aside.first()?;
    let component = &observed.view.component;
    let what = match why {
        SetAside::Superseded => "writes that the machine which took the data over lacks",
        SetAside::RolledBack | SetAside::Replaced => "the writes that a rollback has undone",
    };
    // Each machine numbers its own snapshots, and an export goes to the present owner by default.
    let machine = node.short();
    let why = format!(
        "snapshot {id} has {what}: read it with `swell snapshot export {component} FILE --snapshot {id} --machine \
         {machine}`, and remove it there with `swell snapshot remove {component} {id}`"
    );
    Some(Symptom::of_component(TroubleKind::SetAside, component, &why))
}

fn rule_violation(observed: &ObservedComponent, ongoing: Option<&Trouble>) -> Option<Symptom> {
    let condition = observed.own_condition()?;
    let worst = broken_rule(condition, ongoing.is_some())?;
    let (kind, why) = describe(worst, condition);

    let mut symptom = Symptom::of_component(kind, &observed.view.component, &why);
    if worst.state != RuleState::Firing {
        symptom.patience_s = WAITING_PATIENCE_S;
    }
    // Other rules are seen at once, and their time may include an earlier trouble.
    if worst.rule.then == Action::Warn {
        symptom.lasted_ms = worst.beyond_ms.unwrap_or(0);
    }
    Some(symptom)
}

/// Judges that this machine lacks a release which is done elsewhere.
pub(super) fn lag(status: &BehindStatus) -> Option<Symptom> {
    let patience_s = match status.reason {
        // Somebody wants it so.
        BehindReason::Pinned | BehindReason::Window => return None,
        BehindReason::Failed | BehindReason::Blocked | BehindReason::AgentTooOld => 0,
        _ => CATCHING_UP_PATIENCE_S,
    };
    let status = BehindStatus { note: pointing_to_logs(&status.note), ..status.clone() };
    let why = format!("it {}", behind::cause(&status));
    Some(Symptom::of_component(TroubleKind::Behind, &status.component, &why).after(patience_s))
}

/// A machine that has gone back is only behind for as long as the cause may be an outage.
pub(super) fn of_watch(found: &OwnFinding) -> Option<Symptom> {
    let kind = match found.finding {
        Finding::Alarm | Finding::StaysBack => TroubleKind::Worse,
        Finding::Comparing => TroubleKind::Behind,
        Finding::SecondTrial => return None,
    };
    Some(Symptom::of_component(kind, &found.component, &found.why))
}

pub(super) fn failed_tasks(component: &ComponentName, schedules: &[ScheduleReport]) -> Option<Symptom> {
    let own = schedules.iter().filter(|report| report.task.component == *component);
    let troubles: Vec<&str> = own.filter_map(|report| report.trouble.as_deref()).collect();
    if troubles.is_empty() {
        return None;
    }
    Some(Symptom::of_component(TroubleKind::Task, component, &troubles.join("; ")))
}

/// Returns at most one symptom of each kind for a component, since troubles are told apart by those two.
pub(super) fn of_hosts(hosts: &[HostReport], now_unix_ms: u64) -> Vec<Symptom> {
    let mut found: Vec<Symptom> = Vec::new();
    for symptom in hosts.iter().filter_map(|host| of_host(host, now_unix_ms)) {
        let is_same = |other: &Symptom| other.kind == symptom.kind && other.component == symptom.component;
        if !found.iter().any(is_same) {
            found.push(symptom);
        }
    }
    found
}

fn of_host(host: &HostReport, now_unix_ms: u64) -> Option<Symptom> {
    let symptom = |kind, what: &str| {
        let mut why = format!("{}{} {what}", host.name, host.path);
        if let Some(error) = &host.last_error {
            why = format!("{why}: {error}");
        }
        Symptom::of_component(kind, &host.component, &why)
    };
    let unserved = || symptom(TroubleKind::Host, "is not served");
    match host.state {
        HostState::FrontDown | HostState::NotAllowed | HostState::Conflict => {
            Some(unserved().after(WAITING_PATIENCE_S))
        }
        HostState::Starting => Some(unserved().after(STARTING_PATIENCE_S)),
        HostState::NoCertificate => {
            Some(symptom(TroubleKind::Host, "has no valid certificate").after(CERTIFICATE_PATIENCE_S))
        }
        // Without an error, the lack of instances is the component's own trouble.
        HostState::Serving if host.instances == 0 && host.last_error.is_some() => {
            Some(unserved().after(WAITING_PATIENCE_S))
        }
        HostState::Serving if host.is_near_expiry(now_unix_ms) => {
            Some(symptom(TroubleKind::Certificate, "needs a new certificate").after(WAITING_PATIENCE_S))
        }
        HostState::Serving | HostState::Backend | HostState::Other => None,
    }
}

pub(super) fn full_disks(maintenance: &MaintenanceView) -> Option<Symptom> {
    let warnings = maintenance.warnings.iter().filter(|warning| warning.of == Resource::Disk);
    let disks: Vec<String> = warnings.map(|warning| describe_disk(warning, maintenance)).collect();
    if disks.is_empty() {
        return None;
    }
    Some(Symptom::of_machine(TroubleKind::Disk, disks.join("; ")))
}

fn describe_disk(warning: &Warning, maintenance: &MaintenanceView) -> String {
    let disk = maintenance.disks.iter().find(|disk| Some(&disk.path) == warning.path.as_ref());
    let Some(folder) = disk.and_then(|disk| disk.largest.as_ref()) else { return warning.what.clone() };
    format!(
        "{}; the largest of the agent's directories there is {}, with {}",
        warning.what,
        folder.path,
        bytes(folder.bytes)
    )
}

pub(super) fn overdue_backup(why: String) -> Symptom {
    Symptom::of_machine(TroubleKind::Backup, why)
}

pub(super) fn unsent_messages(failing_receivers: &[String]) -> Option<Symptom> {
    if failing_receivers.is_empty() {
        return None;
    }
    // The reason is left out. It may hold a receiver's address, which is not for other members.
    let why = format!("the receiver {} does not take its messages", failing_receivers.join(", "));
    Some(Symptom::of_machine(TroubleKind::Unsent, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_in_their_last_fifth_are_one_trouble_for_their_component() {
        let hosts = ["shop.test", "www.shop.test"].map(|name| HostReport {
            name: name.to_owned(),
            path: String::new(),
            component: ComponentName::new("web").unwrap(),
            state: HostState::Serving,
            https_port: Some(443),
            instances: 1,
            issued_unix_ms: Some(0),
            expires_unix_ms: Some(100),
            last_error: None,
        });
        assert!(of_hosts(&hosts, 80).is_empty());
        let kinds = Vec::from_iter(of_hosts(&hosts, 81).iter().map(|symptom| symptom.kind));
        assert_eq!(kinds, [TroubleKind::Certificate]);
    }
}
