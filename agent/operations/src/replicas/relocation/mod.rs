//! `swell component move`: takes a replica and its state to another machine, with all that shares its files.
//!
//! The state travels as an encrypted copy on other members. The old machine stops the components and makes snapshots,
//! the new one fetches their copies, and a directive for each then gives it to the new machine.
//!
//! | module | job |
//! |---|---|
//! | `party` | which components move, and which machine owns their data |
//! | `checks` | all that is found out before anything is stopped |
//! | `steps` | stops, transfers and hands over, and goes back after a failure |

mod checks;
mod party;
mod steps;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_explain::health::member;
use groundswell_explain::replicas::{name, yields};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::span;
use serde::Serialize;

use self::party::{Bound, gather};
use super::homes::all_holders;
use super::{GroupArgs, find_held, informed_status, wait_while};
use crate::agent_trust::AgentTrust;
use crate::catalog::Agent;
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryArgs, RecoveryKey};
use crate::members::{Machine, may_answer};
use crate::saving::{Saved, Start};
use crate::{moves, orders};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For so long a call is repeated, before its machine counts as silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Moves a replica that has state to another machine, with that state
#[derive(Args, Debug)]
#[command(
    after_help = "The component is down while its state is transferred. Needs the operator's key and the recovery key.
Components that share a volume with it move too, and so do an application's processes outside containers.
If its machine is lost, the newest copy that others keep is used. If the new machine owns the data already, none is \
transferred. An interrupted move can be repeated.
With `failover`, a move to a ready standby rehearses a takeover. It loses nothing, and needs no recovery key.

EXAMPLES:
  swell component move db
  swell component move db --to db-2
  swell component move db --from db-1 --to db-4 --yes"
)]
pub struct MoveArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// The machine to move it from [default: the only one]
    #[arg(long, value_name = "MACHINE")]
    from: Option<String>,
    /// The machine to move it to [default: a standby that is ready]
    #[arg(long, value_name = "MACHINE")]
    to: Option<String>,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    own: AgentTrust,
}

/// What the operator has asked for.
struct Request<'a> {
    args: &'a MoveArgs,
    context: &'a Context,
    agent: Agent<'a>,
    fleet: FleetBundle,
    /// The component that was named.
    group: &'a GroupStatus,
    to: Machine,
    recovery: RecoveryKey<'a>,
    /// When the service was told to stop.
    stopped_at: Cell<Option<Instant>>,
    /// The headline of any error.
    what: String,
}

/// The move of some components from one machine.
struct Relocation<'a> {
    request: &'a Request<'a>,
    from: Machine,
    /// Owners come before those that use their files.
    party: Vec<Bound<'a>>,
    /// Others that share their files are on the new machine already, as after a move that was interrupted.
    is_partly_done: bool,
}

/// Where a component's state comes from.
enum Cargo {
    Stateless,
    /// The old machine answers, and will make a new copy.
    Live,
    /// The old machine does not answer or could not take over, and this is the best copy that others keep.
    Copy(Box<FoundCopy>),
    /// The new machine owns it.
    AtTarget,
}

impl Cargo {
    /// Returns its component if the data goes back in time. Otherwise it is as safe after the move as before.
    fn restored_component(&self) -> Option<&ComponentName> {
        match self {
            Self::Copy(found) => Some(&found.copy.head.component),
            Self::Stateless | Self::Live | Self::AtTarget => None,
        }
    }
}

pub fn run(args: &MoveArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = &context.daemon()?;
    let what = format!("{} was not moved", args.group.component);
    let audience = args.group.find(&daemon.status()?.node, &what)?.audience.clone();
    let status = &informed_status(daemon, &audience, &what, context)?;
    let group = args.group.find(status, &what)?;
    let to = match &args.to {
        Some(text) => orders::find_member(text, status, context)?,
        None => Machine::of(ready_standby(group, status, &what)?, &context.wording(status).names),
    };
    let request = Request {
        args,
        context,
        agent: Agent { daemon, node: status },
        fleet: daemon.bundle()?,
        group,
        to,
        stopped_at: Cell::default(),
        recovery: args.recovery.key(context),
        what,
    };

    let source = request.find_source()?;
    let mut text = String::new();
    let mut awaited = Vec::new();
    let relocation = match source {
        Some(from) => Some(request.relocation_from(from)),
        None => {
            request.check_data_has_arrived()?;
            text += &format!("{} is on {} already\n", name(request.group), request.to);
            request.find_rest()
        }
    };
    let mut restored = Vec::new();
    if let Some(relocation) = &relocation {
        let cargos = relocation.check()?;
        text += &relocation.perform(&cargos)?;
        restored.extend(cargos.iter().filter_map(Cargo::restored_component).cloned());
        awaited.extend(relocation.party.iter().map(|one| one.group));
    }
    // An operator may have stopped what was there already, so only a replica that has yet to start is waited for.
    let is_held = || find_held(daemon, group).is_some_and(|held| held.node == request.to.node);
    if !has_started_on(group, request.to.node) || is_held() {
        awaited.push(request.group);
    }

    let status = request.wait_until_ready(&awaited)?;
    let down_ms =
        request.stopped_at.get().map(|at| u64::try_from(at.elapsed().as_millis()).unwrap_or(u64::MAX));
    if let Some(down_ms) = down_ms
        && group.failover.is_some()
    {
        text += &format!("it was ready there {} after its stop, and has lost no write\n", span(down_ms));
    }
    let report = directive_for(group, &status).map(|directive| Report { directive, down_ms });
    let mut saved = Saved::default();
    for component in &restored {
        saved.wait_for(component, &request.to, Start::Ordered, daemon, context.screen);
    }
    Ok(saved.output(&text, serde_json::json!(report), context.screen))
}

#[derive(Serialize)]
struct Report<'a> {
    #[serde(flatten)]
    directive: &'a Directive,
    /// The time from the order to stop until the new machine was seen to be ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    down_ms: Option<u64>,
}

fn ready_standby(group: &GroupStatus, status: &Status, what: &str) -> Result<NodeId, Problem> {
    let Some(record) = &group.failover else {
        return Err(Problem::usage(
            what,
            "it has no `failover`, and so no standby",
            "name a machine with --to",
        ));
    };
    let answers = |node: &NodeId| member(status, node).is_some_and(|member| may_answer(member, status));
    record.ready.iter().copied().find(answers).ok_or_else(|| {
        Problem::refused(
            what,
            "no standby is ready",
            "see why in `swell status`, or name a machine with --to",
        )
    })
}

fn has_started_on(group: &GroupStatus, node: NodeId) -> bool {
    group.replicas.iter().any(|replica| replica.node == node && replica.state != ReplicaState::Waiting)
}

/// Returns the move that says where the group's replicas are, unless its release does.
fn directive_for<'a>(group: &GroupStatus, status: &'a Status) -> Option<&'a Directive> {
    let mut directives = moves::in_force(&status.placement).map(|(_, directive)| directive);
    directives.find(|directive| matches!(directive.demand, Demand::Move { group: id, .. } if id == group.id))
}

/// Repeats `attempt` until it yields something, for at most `limit`.
fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.is_some() || began.elapsed() >= limit {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn names<'a>(groups: impl IntoIterator<Item = &'a GroupStatus>) -> String {
    groups.into_iter().map(name).collect::<Vec<_>>().join(", ")
}

impl<'a> Request<'a> {
    /// Finds the machine to move from: that of `--from`, else the only holder, else one that was retired. Returns `None`
    /// if the replica is on the new machine already.
    fn find_source(&self) -> Result<Option<Machine>, Problem> {
        let status = self.agent.node;
        let Some(holders) = &self.group.fixed else {
            let why = "it has no state, and the fleet chooses its machines";
            return Err(self.refusal(why, "use `swell fleet drain` or `swell fleet rebalance`"));
        };
        let machines = self.context.wording(status).machines(holders);
        let refusal = |todo| self.refusal(&format!("it is on {machines}"), todo);

        let from = match (&self.args.from, holders.as_slice()) {
            (Some(text), _) => orders::find_member(text, status, self.context)?,
            (None, [only]) => self.machine(*only),
            // A machine that was retired has no name any more.
            (None, _) => match holders.iter().find(|node| member(status, node).is_none()) {
                Some(retired) => self.machine(*retired),
                None => return Err(refusal("name one with --from")),
            },
        };
        let has_left = !holders.contains(&from.node);
        if holders.contains(&self.to.node) && (has_left || from.node == self.to.node) {
            return Ok(None);
        }
        if has_left {
            return Err(refusal("name one of them with --from"));
        }
        if yields(self.group, &from.node, status) {
            let why = format!("{from} runs a later release of it, for other labels");
            return Err(self.refusal(&why, "choose that with --ring, --zone, --class or --label"));
        }
        Ok(Some(from))
    }

    fn relocation_from(&'a self, from: Machine) -> Relocation<'a> {
        let mut on_source = Bound::all_on(from.node, self.agent, &self.fleet);
        on_source.retain(|one| *one.name() != self.group.component || one.group.id == self.group.id);
        let mut candidates = Bound::all_on(self.to.node, self.agent, &self.fleet);
        candidates.retain(|arrived| on_source.iter().all(|one| one.name() != arrived.name()));
        candidates.extend(on_source);

        let (party, arrived): (Vec<_>, Vec<_>) = gather(&self.group.component, candidates)
            .into_iter()
            .partition(|one| one.holders().contains(&from.node));
        Relocation { request: self, from, party, is_partly_done: !arrived.is_empty() }
    }

    /// Finds what shares the component's files, and has stayed behind when a move was interrupted.
    fn find_rest(&'a self) -> Option<Relocation<'a>> {
        let own_holders = all_holders(self.agent.node, &self.group.component);
        let mut machines = BTreeSet::new();
        for group in &self.agent.node.placement.groups {
            let holders = group.fixed.as_deref().unwrap_or_default();
            if self.is_for_target(group) && !holders.contains(&self.to.node) {
                machines.extend(holders.iter().copied());
            }
        }
        // What is beside another replica of the component belongs to that one.
        machines.retain(|node| own_holders.iter().all(|(holder, _)| holder != node));
        let mut relocations = machines.into_iter().map(|node| self.relocation_from(self.machine(node)));
        relocations.find(|relocation| relocation.is_partly_done && !relocation.party.is_empty())
    }

    /// Whether the group's release is for the new machine.
    fn is_for_target(&self, group: &GroupStatus) -> bool {
        let status = self.agent.node;
        let is_selected =
            member(status, &self.to.node).is_some_and(|member| group.audience.selects(&member.enrolment));
        is_selected && !yields(group, &self.to.node, status)
    }

    fn wait_until_ready(&self, groups: &[&GroupStatus]) -> Result<Status, Problem> {
        let to = &self.to;
        let is_pending = |group: &GroupStatus| {
            let mut replicas = group.replicas.iter().filter(|replica| replica.node == to.node);
            let is_ready = replicas.any(|replica| replica.is_ready() && !replica.is_leaving);
            !is_ready && groups.iter().any(|awaited| awaited.id == group.id)
        };
        let what = format!("{} is not ready on {to}", self.group.component);
        wait_while(self.agent.daemon, &self.group.audience, "starting it", &what, self.context, is_pending)
    }

    fn machine(&self, node: NodeId) -> Machine {
        Machine::of(node, &self.context.wording(self.agent.node).names)
    }

    fn refusal(&self, why: &str, todo: &str) -> Problem {
        Problem::refused(&self.what, why, todo)
    }
}

impl Relocation<'_> {
    /// Asks and moves. Returns the lines that tell the result.
    fn perform(&self, cargos: &[Cargo]) -> Result<String, Problem> {
        let Request { args, what, to, .. } = self.request;
        if !args.yes {
            prompt::confirm(&self.question(cargos), what)?;
        }
        let times = self.carry_out(cargos)?;

        let mut text = String::new();
        for ((one, cargo), unix_ms) in self.party.iter().zip(cargos).zip(times) {
            text += &format!("{} runs on {to}", name(one.group));
            if let Some(unix_ms) = unix_ms {
                let date = self.request.context.wording(self.request.agent.node).date(unix_ms / 1000);
                text += &format!(", with its state of {date}; the old state stays on {}", self.from);
            } else if matches!(cargo, Cargo::AtTarget) {
                text += ", where its data was already";
            }
            text.push('\n');
        }
        Ok(text + &self.describe_staying())
    }

    fn question(&self, cargos: &[Cargo]) -> String {
        let Request { context, agent, to, .. } = self.request;
        let from = &self.from;
        let mut text = String::new();
        for (one, cargo) in self.party.iter().zip(cargos) {
            match cargo {
                Cargo::Stateless => {}
                Cargo::Live => text += &format!("The state of {} moves to {to}. ", one.name()),
                Cargo::AtTarget => {
                    text += &format!("The data of {} is on {to}, and stays as it is. ", one.name());
                }
                Cargo::Copy(found) => {
                    text += &format!(
                        "{from} cannot send its state, so {} gets its state of {}, and loses what came later. ",
                        one.name(),
                        context.wording(agent.node).time(found.copy.head.unix_ms / 1000)
                    );
                }
            }
        }
        let all = names(self.party.iter().map(|one| one.group));
        if self.party.len() > 1 {
            return format!("{text}{all} share files. Stop them on {from}, and start them on {to}?");
        }
        format!("{text}Stop {all} on {from}, and start it on {to}?")
    }

    /// Names what else is bound to the old machine, since it may reach the component only there.
    fn describe_staying(&self) -> String {
        let is_staying = |group: &&GroupStatus| {
            let is_there = group.fixed.iter().flatten().any(|node| *node == self.from.node);
            is_there && self.party.iter().all(|one| *one.name() != group.component)
        };
        let staying = names(self.request.agent.node.placement.groups.iter().filter(is_staying));
        if staying.is_empty() {
            return String::new();
        }
        format!("note: {} keeps {staying}; move what must be on the same machine too\n", self.from)
    }
}
