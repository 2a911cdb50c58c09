//! Sets and lifts pins, which keep releases from machines until a date.
//!
//! A pin is a signed fact in one of the fleet's numbered registers. It is changed or lifted by signing another for the
//! same register with a higher counter. `scope.rs` and `until.rs` read the request, and `submit.rs` signs and sends.

mod scope;
mod submit;
#[cfg(test)]
mod tests;
mod until;
mod warnings;

use groundswell_explain::describe::gates::{describe_machines, describe_pin, pins_in_force};
use groundswell_explain::outline::Outline;
use groundswell_explain::{Wording, unpin_command};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::pin::{Keeps, Pin};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

pub use self::scope::Scope;
use self::submit::{PinSigner, of_same_scope};
use crate::agent_trust::AgentTrust;
use crate::catalog::archive::{archived, signed_release};
use crate::catalog::rollouts_of;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::operation::{Operation, Plan};

pub const PINS_SHOWN: usize = 4;

#[derive(Clone, Debug)]
pub struct SetPin {
    pub scope: Scope,
    pub blocked: Blocked,
    /// A duration, a day, or a day and a time.
    pub until: String,
    pub reason: String,
    /// It takes the place of a different pin with the same scope.
    pub replace: bool,
    pub trust: AgentTrust,
}

/// Which releases a pin keeps back. A version may also be named by its rollout's id.
#[derive(Clone, Debug)]
pub enum Blocked {
    All,
    After(String),
    Only(String),
}

/// Lifts the pins that have exactly this scope.
#[derive(Clone, Debug)]
pub struct LiftPins {
    pub scope: Scope,
    pub trust: AgentTrust,
}

pub struct Facts {
    status: Status,
    pub wording: Wording,
    signer: PinSigner,
    /// A pin with only its scope and its policy filled in.
    scoped: Pin,
    /// The component's releases, if the pin names a version.
    releases: Vec<PastRelease>,
}

impl Facts {
    fn gather(scope: &Scope, trust: &AgentTrust, context: &Context) -> Result<Self, Problem> {
        let daemon = context.daemon()?;
        let status = daemon.live_status()?.node;
        let wording = context.wording(&status);
        let (machines, component) = scope.find(&status, &wording)?;
        let signer = PinSigner::new(trust, &daemon, &status, context)?;
        let scoped = Pin {
            register: 0,
            policy: signer.bundle.newest_policy().version,
            counter: 0,
            machines,
            component,
            keeps: Keeps::Running,
            reason: String::new(),
            until: 0,
        };
        Ok(Self { status, wording, signer, scoped, releases: Vec::new() })
    }
}

pub struct PinPlan {
    /// Its register is chosen when it is submitted.
    wanted: Pin,
    /// The pins in force with the same scope.
    seen: Vec<Pin>,
    outline: Outline,
}

impl Plan for PinPlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

#[derive(Serialize)]
pub struct Pinned {
    pub pin: Pin,
    pub replaced: Option<Pin>,
    pub warnings: Vec<String>,
}

impl SetPin {
    fn keeps(&self, facts: &Facts) -> Result<Keeps, Problem> {
        let (Blocked::After(version) | Blocked::Only(version)) = &self.blocked else {
            return Ok(Keeps::Running);
        };
        let Some(component) = &facts.scoped.component else {
            return Err(Problem::usage("cannot pin a version", "no component is named", "name one"));
        };
        let manifest = &scope::find_release(version, component, &facts.releases)?.manifest;
        let order = manifest.order;
        let version = manifest.version.clone();
        Ok(match self.blocked {
            Blocked::Only(_) => Keeps::Skip { order, version },
            _ => Keeps::AtMost { order, version },
        })
    }
}

impl Operation for SetPin {
    type Facts = Facts;
    type Plan = PinPlan;
    type Outcome = Pinned;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let mut facts = Facts::gather(&self.scope, &self.trust, context)?;
        if let Some(component) = &facts.scoped.component
            && !matches!(self.blocked, Blocked::All)
        {
            facts.releases = releases_of(component, &context.daemon()?, &facts.status, &facts.signer.bundle)?;
        }
        Ok(facts)
    }

    fn plan(&self, facts: &Facts) -> Result<PinPlan, Problem> {
        let Facts { status, wording, signer, scoped, releases } = facts;
        let until = until::read(&self.until, wording)?;
        let wanted = Pin { keeps: self.keeps(facts)?, reason: self.reason.clone(), until, ..scoped.clone() };
        submit::place(&wanted, signer.registers_for(&wanted), self.replace, status, wording)?;

        let seen: Vec<Pin> = of_same_scope(status, &wanted).cloned().collect();
        let mut steps = vec![describe_pin(&wanted, |node| wording.machine(node))];
        steps.extend(
            seen.iter().map(|old| format!("it replaces this pin: {}", describe_with_end(old, wording))),
        );
        let outline = Outline {
            steps,
            signs: vec![format!("a pin until {}", self.until.trim())],
            warnings: warnings::of(&wanted, status, releases, wording),
            ..Outline::default()
        };
        Ok(PinPlan { wanted, seen, outline })
    }

    fn apply(&self, plan: &PinPlan, facts: &mut Facts, context: &Context) -> Result<Pinned, Problem> {
        let Facts { wording, signer, releases, .. } = &*facts;
        let PinPlan { wanted, seen, .. } = plan;
        let daemon = context.daemon()?;
        let pin = signer.submit(&daemon, |status| {
            // Only the pin that the operator could see is replaced, not one that arrives meanwhile.
            let replaces = self.replace && of_same_scope(status, wanted).all(|pin| seen.contains(pin));
            submit::place(wanted, signer.registers_for(wanted), replaces, status, wording).map(Some)
        })?;
        let pin = pin.expect("BUG: a pin was placed");

        // Trials may have begun while it was on its way.
        let agent = daemon.live_status()?;
        let mut warnings = warnings::of(&pin, &agent.node, releases, wording);
        if agent.node.pins.iter().any(|entry| entry.pin == pin && !entry.in_force) {
            let agent_time = wording.date(agent.now_unix_ms / 1000);
            warnings.push(format!("it has expired already: the agent's clock says {agent_time}"));
        }
        let replaced = seen.iter().find(|old| old.register == pin.register).cloned();
        Ok(Pinned { pin, replaced, warnings })
    }
}

/// Unlike [`Wording::pin`], it does not say how long is left, which would change an outline by itself.
fn describe_with_end(pin: &Pin, wording: &Wording) -> String {
    let what = describe_pin(pin, |node| wording.machine(node));
    format!("{what} until {}: {:?}", wording.date(pin.until), pin.reason)
}

/// Returns the component's releases whose signatures hold, the newest first.
fn releases_of(
    component: &ComponentName,
    daemon: &Daemon,
    status: &Status,
    bundle: &FleetBundle,
) -> Result<Vec<PastRelease>, Problem> {
    let mut releases = archived(component, daemon, bundle)?.releases;
    for rollout in rollouts_of(status, component).filter(|rollout| rollout.ending.is_none()) {
        releases.extend(signed_release(rollout.rollout, daemon, bundle)?);
    }
    releases.sort_by_key(|release| std::cmp::Reverse(release.manifest.order));
    Ok(releases)
}

pub struct LiftPlan {
    pins: Vec<Pin>,
    signs: Vec<String>,
}

impl Plan for LiftPlan {
    fn outline(&self) -> Outline {
        let steps = vec!["machines take the releases that no other pin keeps from them".to_owned()];
        Outline { steps, signs: self.signs.clone(), ..Outline::default() }
    }
}

#[derive(Serialize)]
pub struct Lifted {
    pub lifted: Vec<Pin>,
    /// Other pins for some of the same machines and components.
    pub remaining: Vec<Pin>,
}

impl Operation for LiftPins {
    type Facts = Facts;
    type Plan = LiftPlan;
    type Outcome = Lifted;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        Facts::gather(&self.scope, &self.trust, context)
    }

    fn plan(&self, facts: &Facts) -> Result<LiftPlan, Problem> {
        let Facts { status, wording, scoped, .. } = facts;
        let pins: Vec<Pin> = of_same_scope(status, scoped).cloned().collect();
        if pins.is_empty() {
            return Err(no_such_pin(scoped, status, wording));
        }
        let signs =
            pins.iter().map(|pin| format!("the end of this pin: {}", describe_with_end(pin, wording)));
        Ok(LiftPlan { signs: signs.collect(), pins })
    }

    fn apply(&self, plan: &LiftPlan, facts: &mut Facts, context: &Context) -> Result<Lifted, Problem> {
        let Facts { wording, signer, scoped, .. } = &*facts;
        let daemon = context.daemon()?;
        for old in &plan.pins {
            signer.submit(&daemon, |status| lift(old, scoped.policy, status, wording))?;
        }
        let remaining = overlapping(scoped, &daemon.status()?.node).cloned().collect();
        Ok(Lifted { lifted: plan.pins.clone(), remaining })
    }
}

/// Returns the pin that lifts `old`, or `None` if that has ended meanwhile.
fn lift(old: &Pin, policy: u32, status: &Status, wording: &Wording) -> Result<Option<Pin>, Problem> {
    match of_same_scope(status, old).find(|pin| pin.register == old.register) {
        None => Ok(None),
        Some(pin) if pin == old => {
            let counter = if old.policy < policy { 1 } else { old.counter.saturating_add(1) };
            Ok(Some(Pin { policy, counter, until: 0, ..old.clone() }))
        }
        Some(new) => Err(Problem::refused(
            "the pin was not lifted",
            format!("another operator has just changed it: {}", wording.pin(new)),
            "run the command again to lift that one",
        )),
    }
}

/// Returns the pins in force that share a machine and a component with `scope`.
fn overlapping<'a>(scope: &Pin, status: &'a Status) -> impl Iterator<Item = &'a Pin> {
    let pins = pins_in_force(status).into_iter().map(|entry| &entry.pin);
    pins.filter(move |pin| share_component(pin, scope) && share_machine(pin, scope, status))
}

fn share_component(left: &Pin, right: &Pin) -> bool {
    left.component.is_none() || right.component.is_none() || left.component == right.component
}

fn share_machine(left: &Pin, right: &Pin, status: &Status) -> bool {
    status.members.iter().any(|member| {
        let node = &member.enrolment.node;
        let ring = &member.enrolment.ring;
        left.machines.include(node, ring) && right.machines.include(node, ring)
    })
}

fn no_such_pin(scope: &Pin, status: &Status, wording: &Wording) -> Problem {
    let component = scope.component.as_ref().map_or("all components", ComponentName::as_str);
    let why = format!(
        "no pin is for {component} {}",
        describe_machines(&scope.machines, |node| wording.machine(node))
    );
    let near: Vec<String> = overlapping(scope, status).map(|pin| unpin_command(pin, wording)).collect();
    let todo = if near.is_empty() {
        "see the pins with `swell pins`".to_owned()
    } else {
        format!("other pins apply there, which these lift: {}", truncated_list(&near, PINS_SHOWN))
    };
    Problem::not_found("cannot lift the pin", why, todo)
}
