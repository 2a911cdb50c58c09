//! `swell pin` and `swell unpin`: keep releases from machines until a date.
//!
//! A pin is a signed fact in one of the fleet's numbered registers. It is changed or lifted by signing another for the
//! same register with a higher counter. [`scope`] and [`until`] read the options, and [`submit`] signs and sends.

pub mod list;
mod scope;
mod submit;
#[cfg(test)]
mod tests;
mod until;
mod warnings;

use std::fmt::Write;

use clap::Args;
use groundswell_explain::describe::gates::{describe_machines, describe_pin, pins_in_force};
use groundswell_explain::{Wording, unpin_command};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::names::{ComponentName, is_note};
use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::rollback::{ArchivedRelease, Past, PastRelease};
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::truncated_list;
use serde::Serialize;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::daemon::Daemon;
use scope::ScopeArgs;
use submit::{PinSigner, of_same_scope};

const PINS_SHOWN: usize = 4;

/// Blocks releases on a machine, an environment or the whole fleet until a date
#[derive(Args, Debug)]
#[command(
    after_help = "Without --at or --skip, machines keep their current version. A pin never rolls a machine back, \
and it also blocks critical releases. When it expires, machines catch up automatically.

EXAMPLES:
  swell pin --machine db-1 --until 3d --reason 'the audit'
  swell pin web --ring production --at 1.2.0 --until 2w --reason 'the sale'
  swell pin web --machine web-3 --skip 1.3.0 --until 30d --reason 'old driver'
  swell pin --until '2027-01-04 09:00' --reason 'holidays'"
)]
pub struct PinArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Allow releases up to this version, and block later ones
    #[arg(long, value_name = "VERSION", requires = "component", conflicts_with = "skip")]
    at: Option<String>,
    /// Block only this version
    #[arg(long, value_name = "VERSION", requires = "component")]
    skip: Option<String>,
    /// A duration (12h, 2w), a day (2027-01-15, which is included), or a day and time, local unless a zone follows
    #[arg(long, value_name = "WHEN")]
    until: String,
    /// The reason, shown with the pin
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    reason: String,
    /// Replace a different pin for the same machines and component
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    own: AgentTrust,
}

/// Lifts a pin before it expires
#[derive(Args, Debug)]
#[command(after_help = "Give the same component and machines as in the pin. `swell pins` lists them.

EXAMPLES:
  swell unpin --machine db-1
  swell unpin web --ring production")]
pub struct UnpinArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    #[command(flatten)]
    own: AgentTrust,
}

fn parse_reason(text: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() || !is_note(text) {
        return Err("a reason is 1 to 256 bytes on one line".to_owned());
    }
    Ok(text.to_owned())
}

#[derive(Serialize)]
struct PinReport {
    pin: Pin,
    replaced: Option<Pin>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct UnpinReport {
    lifted: Vec<Pin>,
    /// Other pins for some of the same machines and components.
    remaining: Vec<Pin>,
}

/// Returns a pin that has only its scope and its policy filled in.
fn draft(machines: Machines, component: Option<ComponentName>, signer: &PinSigner) -> Pin {
    let policy = signer.bundle.newest_policy().version;
    Pin {
        register: 0,
        policy,
        counter: 0,
        machines,
        component,
        keeps: Keeps::Running,
        reason: String::new(),
        until: 0,
    }
}

pub fn pin(args: &PinArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.live_status()?.node;
    let wording = context.wording(&status);
    let until = until::read(&args.until, &wording)?;
    let (machines, component) = args.scope.find(&status, &wording)?;
    let signer = PinSigner::new(&args.own, &daemon, &status, context)?;

    let mut wanted = Pin { reason: args.reason.clone(), until, ..draft(machines, component, &signer) };
    let mut releases = Vec::new();
    if let Some(component) = &wanted.component
        && let Some(version) = args.at.as_ref().or(args.skip.as_ref())
    {
        releases = releases_of(component, &daemon, &status, &signer.bundle)?;
        let manifest = &scope::find_release(version, component, &releases)?.manifest;
        let order = manifest.order;
        let version = manifest.version.clone();
        wanted.keeps =
            if args.at.is_some() { Keeps::AtMost { order, version } } else { Keeps::Skip { order, version } };
    }

    // `--replace` is for the pin that the operator could see, not for one that arrives meanwhile.
    let seen: Vec<Pin> = of_same_scope(&status, &wanted).cloned().collect();
    let pin = signer.submit(&daemon, |status| {
        let replaces = args.replace && of_same_scope(status, &wanted).all(|pin| seen.contains(pin));
        submit::place(&wanted, signer.registers_for(&wanted), replaces, status, &wording).map(Some)
    })?;
    let pin = pin.expect("BUG: a pin was placed");

    let agent = daemon.live_status()?;
    let mut warnings = warnings::of(&pin, &agent.node, &releases, &wording);
    if agent.node.pins.iter().any(|entry| entry.pin == pin && !entry.in_force) {
        let agent_time = wording.date(agent.now_unix_ms / 1000);
        warnings.push(format!("it has expired already: the agent's clock says {agent_time}"));
    }

    let replaced = seen.into_iter().find(|old| old.register == pin.register);
    let report = PinReport { pin, replaced, warnings };
    Ok(CommandOutput::new(render_pinned(&report, &wording, context.screen), &report))
}

fn render_pinned(report: &PinReport, wording: &Wording, screen: Screen) -> String {
    let mut text = format!("pinned: {}\n", wording.pin(&report.pin));
    if let Some(old) = &report.replaced {
        let _ = writeln!(text, "before: {}", wording.pin(old));
    }
    for warning in &report.warnings {
        let _ = writeln!(text, "{}", screen.warn(&format!("warning: {warning}")));
    }
    text
}

/// Returns the component's releases whose signatures hold, the newest first.
fn releases_of(
    component: &ComponentName,
    daemon: &Daemon,
    status: &Status,
    bundle: &FleetBundle,
) -> Result<Vec<PastRelease>, Problem> {
    let mut archived = match daemon.request(async |client| client.releases(component).await) {
        Err(error) if error.kind == ProblemKind::NotFound => Vec::new(),
        archived => archived?,
    };

    // The archive is written in the background, and may lack what was just published.
    for rollout in &status.rollouts {
        if rollout.component != *component || rollout.ending.is_some() {
            continue;
        }
        let documents = daemon.request(async |client| client.release(rollout.rollout).await)?;
        if let Some(manifest) = documents.first() {
            let signed = codec::encode(manifest);
            archived.push(ArchivedRelease { signed, completed: false, has_files: false });
        }
    }
    Ok(Past::verify(component, &archived, bundle).releases)
}

pub fn unpin(args: &UnpinArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let status = daemon.live_status()?.node;
    let wording = context.wording(&status);
    let (machines, component) = args.scope.find(&status, &wording)?;
    let signer = PinSigner::new(&args.own, &daemon, &status, context)?;
    let scope = draft(machines, component, &signer);
    let lifted: Vec<Pin> = of_same_scope(&status, &scope).cloned().collect();
    if lifted.is_empty() {
        return Err(no_such_pin(&scope, &status, &wording).into());
    }
    for old in &lifted {
        signer.submit(&daemon, |status| lift(old, scope.policy, status, &wording))?;
    }
    let remaining: Vec<Pin> = overlapping(&scope, &daemon.status()?.node).cloned().collect();
    let report = UnpinReport { lifted, remaining };
    Ok(CommandOutput::new(render_lifted(&report, &wording, context.screen), &report))
}

fn render_lifted(report: &UnpinReport, wording: &Wording, screen: Screen) -> String {
    let mut text = String::new();
    for pin in &report.lifted {
        let _ = writeln!(text, "lifted: {}", describe_pin(pin, |node| wording.machine(node)));
    }
    for pin in report.remaining.iter().take(PINS_SHOWN) {
        let _ = writeln!(text, "{}", screen.warn(&format!("still pinned: {}", wording.pin(pin))));
    }
    if report.remaining.len() > PINS_SHOWN {
        let _ = writeln!(text, "and {} more: `swell pins` shows them", report.remaining.len() - PINS_SHOWN);
    }
    text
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
