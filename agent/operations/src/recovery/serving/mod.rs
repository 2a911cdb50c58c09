//! Decides from the machines' own reports whether each application serves. Nothing here does IO.
//!
//! The signed releases say what must run where. Only a report counts as evidence that it does.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::components::ComponentState;
use groundswell_api::hosts::{HostReport, HostState};
use groundswell_api::reports::{ComponentReport, MachineReport, Trouble, TroubleKind};
use groundswell_application::routes::{Route, Standing};
use groundswell_application::{Fleet, Release, Role, Stage};
use groundswell_explain::{Wording, behind, replicas, unpin_command};
use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{BehindStatus, Status};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::{Keeps, Pin};
use groundswell_release::audiences;
use groundswell_state::backup::SavedRelease;
use serde::Serialize;

use crate::risks::Risk;

/// What a command answers for.
#[derive(Clone, Default)]
pub(super) struct Scope {
    /// The machines that have replaced others. `None` stands for the whole fleet.
    pub(super) heirs: Option<BTreeSet<NodeId>>,
    /// Members that are known to be lost, and were not replaced.
    pub(super) lost: BTreeSet<NodeId>,
    /// The releases that were for the replaced machines. Each must still have a machine.
    pub(super) left: BTreeSet<RolloutId>,
    /// Each heir with what its predecessor is known to have run.
    pub(super) inherited: BTreeSet<(NodeId, ComponentName)>,
    /// The completed releases of the backup.
    pub(super) saved: Vec<SavedRelease>,
}

impl Scope {
    pub(super) fn concerns(&self, node: &NodeId) -> bool {
        self.heirs.as_ref().is_none_or(|heirs| heirs.contains(node))
    }
}

/// What one machine has just said of itself.
pub(super) struct Answer {
    pub(super) report: MachineReport,
    pub(super) troubles: Vec<Trouble>,
}

/// Whether waiting may close a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outlook {
    /// It serves, but its trial could still take it back.
    OnTrial,
    UnderWay,
    /// A machine reports an obstacle, and keeps trying.
    Troubled,
    NeedsOperator,
}

/// Something that does not serve. Machines with the same reason share one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Gap {
    /// A release, a host or a machine's agent.
    pub(super) what: String,
    pub(super) machines: Vec<NodeId>,
    pub(super) why: String,
    pub(super) todo: String,
    pub(super) outlook: Outlook,
}

impl Gap {
    fn new(what: &str, outlook: Outlook, why: impl Into<String>, todo: impl Into<String>) -> Self {
        Self { what: what.to_owned(), machines: Vec::new(), why: why.into(), todo: todo.into(), outlook }
    }

    fn on(self, node: NodeId) -> Self {
        Self { machines: vec![node], ..self }
    }

    pub(super) fn describe(&self, wording: &Wording) -> String {
        let Self { what, machines, why, todo, .. } = self;
        if machines.is_empty() {
            return format!("{what}: {why}; {todo}");
        }
        format!("{what} on {}: {why}; {todo}", wording.machines(machines))
    }
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// Each component with the machines on which it was seen ready.
    pub(super) ready: BTreeMap<ComponentName, BTreeSet<NodeId>>,
    /// How many hosts were seen served, counted once for each front.
    pub(super) fronted: usize,
    pub(super) gaps: Vec<Gap>,
    /// What does not run, or not in its newest version, because an operator wants it so.
    pub(super) notes: BTreeSet<String>,
}

impl Verdict {
    /// Returns a number that rises while the fleet comes back.
    pub(super) fn progress(&self) -> usize {
        self.fronted + self.ready.values().map(BTreeSet::len).sum::<usize>()
    }

    fn add(&mut self, gap: Gap) {
        let is_same =
            |other: &&mut Gap| other.what == gap.what && other.why == gap.why && other.todo == gap.todo;
        match self.gaps.iter_mut().find(is_same) {
            Some(same) => same.machines.extend(gap.machines),
            None => self.gaps.push(gap),
        }
    }
}

/// One look at the fleet.
pub(super) struct Facts<'a> {
    pub(super) scope: &'a Scope,
    pub(super) status: &'a Status,
    pub(super) fleet: &'a Fleet,
    pub(super) answers: &'a BTreeMap<NodeId, Answer>,
    /// Why a machine does not take a component, or `None` if it does. One that is not in here counts as taking it.
    pub(super) refusals: &'a BTreeMap<(NodeId, ComponentName), Option<String>>,
    /// The releases whose files some member has.
    pub(super) located: &'a BTreeSet<RolloutId>,
    pub(super) wording: &'a Wording,
}

/// Returns each completed release of an application with the machines for which it is the newest, which may be none.
/// Devices are left out, since they are expected to be off.
pub(super) fn releases_in_force(fleet: &Fleet) -> Vec<(&Release, Vec<&Enrolment>)> {
    let mut in_force = Vec::new();
    for component in fleet.components().filter(|name| name.as_str() != "swell" && !name.is_os()) {
        let mut later: Vec<&Select> = Vec::new();
        for release in fleet.releases(component).iter().filter(|release| release.stage == Stage::Done) {
            let audience = release.audience();
            let mut machines: Vec<&Enrolment> = fleet.machines(audience).collect();
            let is_orphan = machines.is_empty() && !audience.is_covered_by(later.iter().copied());
            machines
                .retain(|machine| !machine.is_device() && !later.iter().any(|other| other.selects(machine)));
            if !release.is_removal() && (is_orphan || !machines.is_empty()) {
                in_force.push((release, machines));
            }
            later.push(audience);
        }
    }
    in_force
}

fn title(release: &Release) -> String {
    format!("{} {}{}", release.component(), release.manifest.version, audiences::suffix(release.audience()))
}

fn see_status(component: &ComponentName) -> String {
    format!("see `swell status {component}`")
}

/// Says how to bring back a release that no machine may have the files of.
fn remedy_for_lost_files(release: &Release) -> String {
    let again = match release.role() {
        Role::VariablesOf(application) => {
            format!("set every variable again with `swell env set {application} {}`", Risk::LostSettings)
        }
        _ => "run `swell deploy --force`".to_owned(),
    };
    format!("name a backup that has them, or {again}")
}

impl Facts<'_> {
    pub(super) fn judge(&self) -> Verdict {
        let mut verdict = Verdict::default();
        self.check_answers(&mut verdict);
        self.check_known_releases(&mut verdict);
        for (release, machines) in releases_in_force(self.fleet) {
            if machines.is_empty() {
                self.check_orphan(release, &mut verdict);
            } else if !machines.iter().any(|machine| self.scope.concerns(&machine.node)) {
                // Other machines run it, as they did before.
            } else if release.manifest.placement.is_some() {
                self.check_replicas(release, &machines, &mut verdict);
            } else {
                self.check_machines(release, &machines, &mut verdict);
            }
        }
        for route in self.fleet.routes() {
            if route.standing == Standing::Holds && !route.is_arriving {
                self.check_host(&route, &mut verdict);
            }
        }
        verdict
    }

    fn check_answers(&self, verdict: &mut Verdict) {
        for machine in self.fleet.machines(&Select::default()).filter(|machine| !machine.is_device()) {
            let node = machine.node;
            if self.scope.concerns(&node)
                && !self.scope.lost.contains(&node)
                && !self.answers.contains_key(&node)
            {
                let todo = "start it, and see `swell status --links`";
                verdict.add(Gap::new("the agent", Outlook::Troubled, "it does not answer", todo).on(node));
            }
        }
    }

    /// Finds the releases that the other checks would pass over, since the fleet does not have them as completed.
    fn check_known_releases(&self, verdict: &mut Verdict) {
        let again = "run `swell deploy --force`";
        let done =
            |component| self.fleet.releases(component).iter().filter(|release| release.stage == Stage::Done);
        for saved in &self.scope.saved {
            let mut rollouts = self.status.rollouts.iter();
            let is_unfinished =
                rollouts.any(|rollout| rollout.rollout == saved.rollout && rollout.ending.is_none());
            if is_unfinished || done(&saved.component).all(|release| release.manifest.order < saved.order) {
                let why = "the backup has it as completed, and the fleet does not";
                verdict.add(Gap::new(&saved.name(), Outlook::Troubled, why, again));
            }
        }
        for rollout in self.status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done)) {
            let is_concerned =
                self.fleet.machines(&rollout.select).any(|machine| self.scope.concerns(&machine.node));
            if is_concerned && done(&rollout.component).all(|release| release.rollout != rollout.rollout) {
                let what = format!("{} {}", rollout.component, rollout.version);
                verdict.add(Gap::new(&what, Outlook::Troubled, "this program cannot verify it", again));
            }
        }
        for component in self.fleet.components() {
            let mut stopped =
                self.fleet.releases(component).iter().filter(|release| release.stage == Stage::Abandoned);
            let is_only_release = |release: &Release| {
                let mut machines = self.fleet.machines(release.audience());
                machines.any(|machine| self.scope.concerns(&machine.node))
                    && self.fleet.present(component, release.audience()).is_empty()
            };
            if !component.is_os() && stopped.any(is_only_release) {
                let note =
                    format!("{component} has only a stopped release, which new machines do not install");
                verdict.notes.insert(note);
            }
        }
    }

    fn check_orphan(&self, release: &Release, verdict: &mut Verdict) {
        if self.scope.left.contains(&release.rollout) {
            let todo = "give a member its labels with `swell fleet enrol MACHINE --labels KEY=VALUE`";
            verdict.add(Gap::new(&title(release), Outlook::NeedsOperator, "no machine is left for it", todo));
        } else if self.scope.heirs.is_none() {
            verdict.notes.insert(format!("{} has no machine", title(release)));
        }
    }

    /// Checks a release that runs on each of its machines.
    fn check_machines(&self, release: &Release, machines: &[&Enrolment], verdict: &mut Verdict) {
        let component = release.component();
        let (lost, present): (Vec<&Enrolment>, Vec<&Enrolment>) =
            machines.iter().partition(|machine| self.scope.lost.contains(&machine.node));
        let has_machine = present.iter().any(|machine| self.refusal(machine.node, component).is_none());
        if !has_machine || release.definition.state.is_some() {
            for machine in &lost {
                verdict.add(self.lost_machine(release, machine.node));
            }
        }

        for machine in present.into_iter().filter(|machine| self.scope.concerns(&machine.node)) {
            let node = machine.node;
            let Some(refusal) = self.refusal(node, component) else {
                self.check_machine(release, machine, verdict);
                continue;
            };
            let is_last_hope = !has_machine && lost.is_empty();
            if is_last_hope || self.scope.inherited.contains(&(node, component.clone())) {
                let why = "it does not take that component";
                verdict.add(Gap::new(&title(release), Outlook::NeedsOperator, why, refusal).on(node));
            }
        }
    }

    fn refusal(&self, node: NodeId, component: &ComponentName) -> Option<&str> {
        if self.report(&node, component).is_some() {
            return None;
        }
        self.refusals.get(&(node, component.clone()))?.as_deref()
    }

    fn report(&self, node: &NodeId, component: &ComponentName) -> Option<&ComponentReport> {
        self.answers.get(node)?.report.component(component)
    }

    fn lost_machine(&self, release: &Release, node: NodeId) -> Gap {
        let name = self.wording.names.argument(&node);
        let todo = format!(
            "start it, let a new machine join for `swell fleet replace {name}`, or give it up with `swell fleet retire {name}`"
        );
        Gap::new(&title(release), Outlook::NeedsOperator, "that machine is lost, and was not replaced", todo)
            .on(node)
    }

    fn check_replicas(&self, release: &Release, machines: &[&Enrolment], verdict: &mut Verdict) {
        let component = release.component();
        let id = GroupId::of(component, release.audience());
        let Some(group) = self.status.placement.groups.iter().find(|group| group.id == id) else {
            let why = "its replicas are not placed yet";
            verdict.add(Gap::new(&title(release), Outlook::UnderWay, why, see_status(component)));
            return;
        };
        let Some(homes) = &group.fixed else {
            self.count_replicas(release, group, machines, verdict);
            return;
        };
        if group.wanted == 0 {
            return;
        }

        for home in homes.iter().filter(|home| self.scope.concerns(home)) {
            if self.scope.lost.contains(home) {
                verdict.add(self.lost_machine(release, *home));
            } else if let Some(machine) = machines.iter().find(|machine| machine.node == *home) {
                self.check_machine(release, machine, verdict);
            } else if self.fleet.machines(release.audience()).all(|machine| machine.node != *home) {
                let why = "its state is bound to that machine, which it is no longer for";
                let todo = format!("run `swell component move {component} --to MACHINE`");
                verdict.add(Gap::new(&title(release), Outlook::Troubled, why, todo).on(*home));
            }
        }
    }

    /// Checks replicas that may be on any of the `machines`.
    fn count_replicas(
        &self,
        release: &Release,
        group: &GroupStatus,
        machines: &[&Enrolment],
        verdict: &mut Verdict,
    ) {
        let component = release.component();
        if machines.iter().all(|machine| self.scope.lost.contains(&machine.node)) {
            for machine in machines {
                verdict.add(self.lost_machine(release, machine.node));
            }
            return;
        }

        let mut seated = 0;
        for replica in group.replicas.iter().filter(|replica| !replica.is_leaving) {
            let machine = machines.iter().find(|machine| machine.node == replica.node);
            if let Some(machine) = machine.filter(|machine| self.answers.contains_key(&machine.node)) {
                seated += 1;
                self.check_machine(release, machine, verdict);
            }
        }
        if seated >= group.wanted {
            return;
        }
        let mut reasons = vec![format!("{seated} of its {} replicas have a machine", group.wanted)];
        reasons.extend(replicas::problems(&self.status.placement, [group], self.wording));
        let outlook = if group.obstacles.is_empty() { Outlook::UnderWay } else { Outlook::Troubled };
        verdict.add(Gap::new(&title(release), outlook, reasons.join("; "), see_status(component)));
    }

    /// Checks a machine that must run the release. One that does not answer is a gap already.
    fn check_machine(&self, release: &Release, machine: &Enrolment, verdict: &mut Verdict) {
        let component = release.component();
        let node = machine.node;
        let Some(answer) = self.answers.get(&node) else { return };
        let trouble = |kind| {
            let mut troubles = answer.troubles.iter();
            troubles.find(|trouble| trouble.kind == kind && trouble.component.as_ref() == Some(component))
        };
        let gap = |outlook, why: &str, todo: String| Gap::new(&title(release), outlook, why, todo).on(node);

        let report = answer.report.component(component);
        if report.is_some_and(|report| report.state == ComponentState::Stopped) {
            verdict.notes.insert(format!("{component} is stopped on {}", self.wording.machine(&node)));
            return;
        }
        if let Some(trouble) = trouble(TroubleKind::Unhealthy) {
            verdict.add(gap(Outlook::Troubled, &trouble.why, see_status(component)));
            return;
        }
        let Some(report) = report.filter(|report| self.may_run(report, release, machine)) else {
            verdict.add(self.explain_lack(release, machine, trouble(TroubleKind::Behind)).on(node));
            return;
        };

        if !report.is_ready() {
            // A first version that has failed stays in place until its next try.
            if let Some(trouble) = trouble(TroubleKind::Behind) {
                verdict.add(self.explain_lack(release, machine, Some(trouble)).on(node));
                return;
            }
            let mut why = "it is not ready".to_owned();
            if !report.note.is_empty() {
                why = format!("{why}: {}", report.note);
            }
            verdict.add(gap(Outlook::UnderWay, &why, see_status(component)));
            return;
        }
        verdict.ready.entry(component.clone()).or_default().insert(node);
        if report.is_on_trial {
            verdict.add(gap(Outlook::OnTrial, "it is on trial", see_status(component)));
        }
    }

    /// Whether the machine has the release, a later one, or an earlier one that a pin or a window keeps there.
    fn may_run(&self, report: &ComponentReport, release: &Release, machine: &Enrolment) -> bool {
        let releases = self.fleet.releases(release.component());
        let running = releases.iter().find(|other| other.rollout == report.rollout);
        if running.is_some_and(|running| running.manifest.order >= release.manifest.order) {
            return true;
        }
        let awaits_window = self.lag(release, machine).is_some_and(|lag| lag.reason == BehindReason::Window);
        awaits_window || self.pins_against(release, machine).next().is_some()
    }

    fn lag(&self, release: &Release, machine: &Enrolment) -> Option<&BehindStatus> {
        self.status.behind.iter().find(|lag| lag.node == machine.node && lag.rollout == release.rollout)
    }

    fn pins_against(&self, release: &Release, machine: &Enrolment) -> impl Iterator<Item = &Pin> {
        let pins = self.status.pins.iter().filter(|signed| signed.in_force).map(|signed| &signed.pin);
        pins.filter(move |pin| {
            pin.machines.include(&machine.node, &machine.ring)
                && pin.blocks(release.component(), release.manifest.order)
        })
    }

    /// Says why a machine lacks the release. `trouble` is its own word on that.
    fn explain_lack(&self, release: &Release, machine: &Enrolment, trouble: Option<&Trouble>) -> Gap {
        let what = title(release);
        // A pin of what runs lets a first version in.
        if let Some(pin) = self.pins_against(release, machine).find(|pin| pin.keeps != Keeps::Running) {
            let why = "a pin keeps it away, and the machine has no other version";
            let todo = format!("run {}", unpin_command(pin, self.wording));
            return Gap::new(&what, Outlook::NeedsOperator, why, todo);
        }
        if let Some(refusal) = self.refusal(machine.node, release.component()) {
            return Gap::new(&what, Outlook::NeedsOperator, "it does not take that component", refusal);
        }

        if !self.located.contains(&release.rollout) {
            let why = "no member that answers has its files";
            return Gap::new(&what, Outlook::Troubled, why, remedy_for_lost_files(release));
        }

        let component = release.component();
        if let Some(trouble) = trouble {
            // The machine pauses for longer after each try.
            let todo =
                format!("remove the cause, and run `swell component start {component}` for that machine");
            return Gap::new(&what, Outlook::Troubled, &trouble.why, todo);
        }
        let Some(lag) = self.lag(release, machine).filter(|lag| lag.reason != BehindReason::UnderWay) else {
            let todo = format!(
                "{}; if its files were lost, {}",
                see_status(component),
                remedy_for_lost_files(release)
            );
            return Gap::new(&what, Outlook::UnderWay, "it has not arrived", todo);
        };
        let outlook = if lag.reason == BehindReason::Window { Outlook::Troubled } else { Outlook::UnderWay };
        Gap::new(&what, outlook, format!("it {}", behind::cause(lag)), see_status(component))
    }

    fn check_host(&self, route: &Route, verdict: &mut Verdict) {
        let component = &route.component;
        let what = format!("the host {}", route.host);
        let ready = verdict.ready.get(component).cloned().unwrap_or_default();
        // Otherwise it is stopped, or a gap already, and no front can have an instance.
        let has_instance = route.backends.iter().any(|node| ready.contains(node));
        let mut has_front = false;

        for front in &route.fronts {
            let Some(answer) = self.answers.get(front) else { continue };
            let is_of_route = |host: &&HostReport| {
                host.component == *component && host.name == route.host.name && host.path == route.host.path
            };
            let host = answer.report.hosts.iter().find(is_of_route);
            // Without `fronts`, a machine that does not take the component is none.
            if host.is_none() && route.https.fronts.is_none() && !ready.contains(front) {
                continue;
            }
            has_front = true;
            if !has_instance && !self.scope.concerns(front) {
                continue;
            }
            match obstacle_of_host(host, has_instance) {
                None => verdict.fronted += 1,
                Some((outlook, why)) => {
                    verdict.add(Gap::new(&what, outlook, why, see_status(component)).on(*front));
                }
            }
        }
        if has_instance && !has_front {
            let todo = format!("start or replace its ingresses; {}", see_status(component));
            verdict.add(Gap::new(&what, Outlook::Troubled, "none of its ingresses answers", todo));
        }
    }
}

/// Returns why a front does not serve a host, if it does not.
fn obstacle_of_host(host: Option<&HostReport>, needs_instance: bool) -> Option<(Outlook, String)> {
    let Some(host) = host else { return Some((Outlook::UnderWay, "its ingress has not started".to_owned())) };
    let why = match host.state {
        HostState::Serving if needs_instance && host.instances == 0 => "its ingress reaches no instance",
        HostState::Serving | HostState::Backend => return None,
        HostState::Starting => "its ingress has not started",
        HostState::NoCertificate => "it has no valid certificate",
        _ => "it is not served",
    };
    match &host.last_error {
        Some(error) if needs_instance => Some((Outlook::Troubled, format!("{why}: {error}"))),
        Some(error) => Some((Outlook::UnderWay, format!("{why}: {error}"))),
        None => Some((Outlook::UnderWay, why.to_owned())),
    }
}

#[cfg(test)]
mod tests;
