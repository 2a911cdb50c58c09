//! Plans the releases that lead from an application's current variables to the wanted ones, in one environment.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_settings::variables::plain::Storage;
use groundswell_settings::variables::{Readers, read_by};

use super::change::{Change, Value, Values};
use super::reach::{enclosing, first_readers, processes, readers_of};
use crate::fleet::Fleet;
use crate::release::{Release, Stage};

pub struct Request<'a> {
    pub application: &'a ComponentName,
    pub environment: &'a Select,
    pub current: Option<Current<'a>>,
    pub goal: Goal<'a>,
    /// How the plain values are to be stored.
    pub storage: Storage,
}

/// The environment's newest completed release of the variables.
pub struct Current<'a> {
    pub manifest: &'a Manifest,
    pub values: Values,
}

#[derive(Clone, Copy)]
pub enum Goal<'a> {
    /// With `repeats`, they are released even if nothing differs.
    Change { change: &'a Change, repeats: bool },
    /// The machines of these releases, which are about to be published, have the variables.
    SendAhead(&'a [Release]),
    /// Machines that may no longer run the application give up its values, and those in clear are sealed.
    Withdraw,
}

pub struct Plan {
    /// Each begins once the one before is done.
    pub steps: Vec<Step>,
    /// The differences, without their values.
    pub changes: Vec<String>,
    /// Only these machines can read the sealed values afterwards.
    pub readers: Readers,
    /// No machine outside it can ever be given the key of a value that is sealed now.
    pub boundary: Select,
    /// These releases of the application restart with the variables.
    pub restarts: Vec<RolloutId>,
    /// It is not known yet where the application will run.
    pub awaits_deployment: bool,
}

/// One release.
pub struct Step {
    pub kind: StepKind,
    pub audience: Select,
    pub values: Values,
}

impl Step {
    /// Whether the values `before` must not come back by themselves. A secret that was replaced may have been revoked, and
    /// a move takes values from machines that may no longer have them.
    pub fn is_final(&self, before: &Values) -> bool {
        let is_replaced = |(name, value): (&String, &Value)| {
            *value == Value::Sealed && self.values.get(name) != Some(&Value::Sealed)
        };
        self.kind == StepKind::Move || before.iter().any(is_replaced)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepKind {
    /// An empty set goes first, since the fleet neither stops nor takes back a component's first release.
    Begin,
    Change,
    /// The same values reach other machines, or leave some.
    Move,
}

pub fn plan(fleet: &Fleet, request: &Request<'_>) -> Plan {
    let mut releases = processes(fleet, request.application, request.environment);
    let live = releases.iter().filter(|release| release.stage != Stage::Abandoned);
    let restarts: Vec<_> = live.map(|release| release.rollout).collect();
    releases.extend(request.coming());
    let awaits_deployment = releases.is_empty();
    let (audience, readers) = request.reach(fleet, &releases);

    let mut values = request.current.as_ref().map(|current| current.values.clone()).unwrap_or_default();
    let mut changes = Vec::new();
    let mut steps = Vec::new();
    if let Goal::Change { change, repeats } = request.goal {
        changes = change.apply(&mut values);
        if repeats || !changes.is_empty() || request.changes_storage() {
            if request.current.is_none() && !restarts.is_empty() {
                steps.push(Step { kind: StepKind::Begin, audience: audience.clone(), values: Values::new() });
            }
            steps.push(Step { kind: StepKind::Change, audience: audience.clone(), values: values.clone() });
        }
    }

    let will_be_sealed = values.values().any(|value| is_sealed(value, request.storage));
    let can_withdraw = will_be_sealed || request.with_sealed().is_some();
    let former = if can_withdraw { request.former_readers(fleet, &readers) } else { Vec::new() };
    let wide = enclosing(request.environment, &Vec::from_iter(former.iter().chain([&audience])));
    let falls_short = request.falls_short(&audience, &readers);
    let must_move = match request.goal {
        // Machines that run nothing would pass a change's waves for it, so they get a release of their own.
        Goal::Change { .. } if !steps.is_empty() => !audience.covers(&wide),
        Goal::Change { .. } => falls_short || !former.is_empty(),
        Goal::SendAhead(_) if request.coming().is_empty() => false,
        // An application that is down would fail the move, and the deployment may be its fix.
        Goal::SendAhead(_) => falls_short || (restarts.is_empty() && !former.is_empty()),
        Goal::Withdraw => !former.is_empty() || request.changes_storage(),
    };
    if must_move && !awaits_deployment {
        steps.push(Step { kind: StepKind::Move, audience: wide, values: once_sealed(values) });
    }

    let boundary = request.environment.clone();
    Plan { steps, changes, readers, boundary, restarts, awaits_deployment }
}

/// Returns the machines that may run the application now, unless it is not deployed in the environment.
pub fn present_readers(fleet: &Fleet, application: &ComponentName, environment: &Select) -> Option<Readers> {
    let releases = processes(fleet, application, environment);
    if releases.is_empty() {
        return None;
    }
    Some(readers_of(&releases, environment))
}

fn is_sealed(value: &Value, storage: Storage) -> bool {
    storage == Storage::Sealed || !matches!(value, Value::Plain(_))
}

fn once_sealed(mut values: Values) -> Values {
    for value in values.values_mut().filter(|value| matches!(value, Value::NewSecret(_))) {
        *value = Value::Sealed;
    }
    values
}

impl<'a> Request<'a> {
    /// Returns the application's releases that are about to be published here.
    fn coming(&self) -> Vec<&'a Release> {
        let Goal::SendAhead(releases) = self.goal else { return Vec::new() };
        let is_own = |release: &&Release| {
            release.application().as_ref() == Some(self.application)
                && release.audience().overlaps(self.environment)
                && read_by(release.component(), &release.definition).is_some()
        };
        releases.iter().filter(is_own).collect()
    }

    /// Returns the current release, if it has sealed values.
    fn with_sealed(&self) -> Option<&Manifest> {
        let current = self.current.as_ref()?;
        let storage = Storage::of(current.manifest);
        current.values.values().any(|value| is_sealed(value, storage)).then_some(current.manifest)
    }

    /// Whether the current release has plain values, and stores them in another way than is wanted.
    fn changes_storage(&self) -> bool {
        let Some(current) = &self.current else { return false };
        let has_plain = current.values.values().any(|value| matches!(value, Value::Plain(_) | Value::Closed));
        has_plain && Storage::of(current.manifest) != self.storage
    }

    /// Returns who is to get the variables, and who may read those that are sealed.
    fn reach(&self, fleet: &Fleet, releases: &[&Release]) -> (Select, Readers) {
        let (audiences, readers) = if !releases.is_empty() {
            let audiences = releases.iter().map(|release| release.audience()).collect();
            (audiences, readers_of(releases, self.environment))
        } else if let Some(current) = self.with_sealed() {
            (vec![&current.select], Readers::of_release(current))
        } else {
            (Vec::new(), first_readers(fleet, self.environment))
        };
        (enclosing(self.environment, &audiences), readers)
    }

    /// Whether a machine that may run the application lacks the current variables, or cannot open them.
    fn falls_short(&self, audience: &Select, readers: &Readers) -> bool {
        let Some(current) = self.current.as_ref().filter(|current| !current.manifest.removes) else {
            return false;
        };
        let lacks_keys =
            self.with_sealed().is_some() && !Readers::of_release(current.manifest).cover(readers);
        lacks_keys || !current.manifest.select.covers(audience)
    }

    /// Returns audiences with all machines that may have values open and are not among `readers`.
    fn former_readers(&self, fleet: &Fleet, readers: &Readers) -> Vec<Select> {
        let Some(current) = self.current.as_ref().map(|current| current.manifest) else { return Vec::new() };
        let mut former = Vec::new();
        let present = Readers::of_release(current);
        if !current.removes && !readers.cover(&present) {
            former.extend(present.audiences().cloned());
        }

        // A machine that the current release is not for keeps an earlier one.
        let done = fleet.done(&current.component, self.environment);
        for machine in fleet.machines(self.environment).filter(|machine| !current.select.selects(machine)) {
            if let Some(kept) = done.iter().find(|release| release.audience().selects(machine))
                && !kept.is_removal()
                && Readers::of_release(&kept.manifest).include(machine)
                && !readers.include(machine)
            {
                former.push(kept.audience().clone());
            }
        }
        former
    }
}
