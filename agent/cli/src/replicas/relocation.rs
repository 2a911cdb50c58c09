//! `swell component move`: takes a replica and its state to another machine.
//!
//! The state travels as an encrypted copy on other members. The old machine stops the replica and makes a snapshot,
//! the new one fetches its copy, and a directive then gives the replica to the new machine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request::Obey;
use groundswell_api::calls::{CopyView, Request, request};
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_explain::health::member;
use groundswell_explain::replicas::{describe_obstacle_on, name};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::Choice;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_state::copies::holders_for;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;

use super::directive::DirectiveRequest;
use super::homes::definition_of_group;
use super::{GroupArgs, informed_status, offers_of, wait_while};
use crate::catalog::Agent;
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryArgs, RecoveryKey, Survey, newest};
use crate::daemon::Daemon;
use crate::local_bundle::LocalBundleArgs;
use crate::members::Machine;
use crate::orders;

const HOLDERS_ASKED: usize = 16;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// A problem that its machine shows for so long is not that of an earlier copy.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(30);

/// Moves a replica that has state to another machine, with that state
#[derive(Args, Debug)]
#[command(
    after_help = "The component is down while its state is transferred. Needs the operator's key and the recovery key.
If its machine is lost, the newest copy that others keep is used.

EXAMPLES:
  swell component move db --to db-2
  swell component move db --from db-1 --to db-4 --yes"
)]
pub struct MoveArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// The machine to move it from [default: the only one]
    #[arg(long, value_name = "MACHINE")]
    from: Option<String>,
    /// The machine to move it to
    #[arg(long, value_name = "MACHINE")]
    to: String,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    own: LocalBundleArgs,
}

pub(crate) fn run(args: &MoveArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = &context.daemon()?;
    let what = format!("{} was not moved", args.group.component);
    let status = &informed_status(daemon, &what, context)?;
    let group = args.group.find(status, &what)?;
    let holders = movable_replicas(group, status, &what)?;
    let from = find_source(args, holders, status, &what, context)?;
    let to = orders::find_member(&args.to, status, context)?;
    let recovery = args.recovery.key(context);
    let relocation = Relocation { daemon, context, status, group, holders, from, to, recovery, what };

    relocation.check_target()?;
    let definition = definition_of_group(group, Agent { daemon, node: status }, &daemon.bundle()?);
    if definition.is_some_and(|definition| definition.state.is_none()) {
        return relocation.move_without_state(args);
    }
    let state = relocation.find_state()?;
    if !args.yes {
        prompt::confirm(&relocation.question(&state), &relocation.what)?;
    }

    let moved = match state {
        StateSource::Live => {
            relocation.move_live(&args.own).map_err(|error| relocation.restart_after(error))?
        }
        StateSource::Copy(found) => relocation.move_copy(&found, &args.own)?,
    };
    relocation.wait_until_ready()?;

    let Relocation { from, to, .. } = &relocation;
    let state = context.wording(status).date(moved.state_unix_ms / 1000);
    let text =
        format!("{} runs on {to}, with its state of {state}; the old state stays on {from}\n", name(group));
    Ok(CommandOutput::new(text + &relocation.describe_staying(), &moved.directive))
}

/// Returns the machines that have the group's replicas. Fails if these have no state, or during a rollout.
fn movable_replicas<'a>(
    group: &'a GroupStatus,
    status: &Status,
    what: &str,
) -> Result<&'a [NodeId], CliError> {
    let Some(holders) = &group.fixed else {
        let why = "it has no state, and the fleet chooses its machines";
        let todo = "use `swell fleet drain` or `swell fleet rebalance`";
        return Err(CliError::new(Code::Refused, what, why, todo));
    };

    let mut live = status.rollouts.iter().filter(|rollout| rollout.ending.is_none());
    if let Some(rollout) = live.find(|rollout| rollout.component == group.component) {
        let why = format!("version {} is being rolled out", rollout.version);
        let todo =
            format!("wait for that, or stop it with `swell rollout abort {}`", rollout.rollout.0.short());
        return Err(CliError::new(Code::Refused, what, why, todo));
    }
    Ok(holders)
}

/// Finds the machine to move from: that of `--from`, else the only holder, else one that was retired.
fn find_source(
    args: &MoveArgs,
    holders: &[NodeId],
    status: &Status,
    what: &str,
    context: &Context,
) -> Result<Machine, CliError> {
    let refusal = |todo| {
        let why = format!("it is on {}", context.wording(status).machines(holders));
        CliError::new(Code::Refused, what, why, todo)
    };

    if let Some(text) = &args.from {
        let from = orders::find_member(text, status, context)?;
        if !holders.contains(&from.node) {
            return Err(refusal("name one of them with --from"));
        }
        return Ok(from);
    }
    if let [only] = holders {
        return Ok(Machine::of(*only, &context.names().with_names_in(status)));
    }

    // A machine that was retired has no name any more.
    match holders.iter().find(|node| member(status, node).is_none()) {
        Some(retired) => Ok(Machine::of(*retired, &context.names())),
        None => Err(refusal("name one with --from")),
    }
}

/// Where the replica's state comes from.
enum StateSource {
    /// The old machine answers, and will make a new copy.
    Live,
    /// The old machine does not answer, and this is the newest copy that others keep.
    Copy(Box<FoundCopy>),
}

struct Moved {
    directive: Directive,
    /// When the state that has moved was saved.
    state_unix_ms: u64,
}

/// The move of one replica.
struct Relocation<'a> {
    daemon: &'a Daemon,
    context: &'a Context,
    status: &'a Status,
    group: &'a GroupStatus,
    /// The machines that have the group's replicas before the move.
    holders: &'a [NodeId],
    from: Machine,
    to: Machine,
    recovery: RecoveryKey<'a>,
    /// The headline of any error.
    what: String,
}

impl Relocation<'_> {
    /// Fails unless the release is for the new machine, and the replica fits there.
    fn check_target(&self) -> Result<(), CliError> {
        let Self { group, to, .. } = self;
        let bundle = self.daemon.bundle()?;
        let Some(census) = bundle.census() else { return Ok(()) };

        let is_in_audience = member(self.status, &to.node).is_some_and(|member| {
            let has_later_release = group.yields_to.iter().any(|later| later.selects(&member.enrolment));
            group.audience.selects(&member.enrolment) && !has_later_release
        });
        if !is_in_audience {
            return Err(self.refusal(&format!("its release is not for {to}"), "name another machine"));
        }

        let choice = Choice {
            group: group.id,
            component: &group.component,
            replicas: &group.rules,
            census,
            doubted: &BTreeSet::new(),
        };
        let mut offers = offers_of(self.daemon, &[to.node]);
        let (chosen, obstacles) = choice.choose(1, &[], &[to.node], &mut offers);
        if chosen.is_empty() {
            // A single candidate has at most one obstacle.
            let why = match obstacles.first() {
                Some((obstacle, _)) => describe_obstacle_on(&to.to_string(), *obstacle, &group.rules),
                None => String::new(),
            };
            return Err(self.refusal(&why, "name another machine"));
        }
        Ok(())
    }

    fn find_state(&self) -> Result<StateSource, CliError> {
        let from = &self.from;
        let newest = self.newest_copy()?;
        if let Some(found) = &newest {
            // This finds a missing or wrong recovery key before anything is stopped.
            self.recovery.secret(&found.copy.head)?;
        }

        if self.daemon.ask(from.node, &request::State).is_ok() {
            return Ok(StateSource::Live);
        }
        let Some(found) = newest else {
            let why = format!("{from} does not answer, and no member that does has a copy of its state");
            let todo = "bring it back, or see `swell fleet replace --backup`";
            return Err(CliError::new(Code::NotFound, &self.what, why, todo));
        };
        Ok(StateSource::Copy(Box::new(found)))
    }

    fn question(&self, state: &StateSource) -> String {
        let Self { group, from, to, .. } = self;
        match state {
            StateSource::Live => {
                format!("Stop {} on {from}, and start it with its state on {to}?", name(group))
            }
            StateSource::Copy(found) => format!(
                "{from} does not answer. Start {} on {to} with the state of {}, and lose what came later?",
                name(group),
                self.context.wording(self.status).time(found.copy.head.unix_ms / 1000)
            ),
        }
    }

    fn move_live(&self, trust: &LocalBundleArgs) -> Result<Moved, CliError> {
        let found = self.stop_and_save()?;
        self.move_copy(&found, trust)
    }

    /// Has the new machine fetch the copy, and then gives it the replica.
    fn move_copy(&self, found: &FoundCopy, trust: &LocalBundleArgs) -> Result<Moved, CliError> {
        let to = &self.to;
        let _spinner = spinner("transferring its state", self.context.screen);
        let fetch = self.recovery.order(found, &to.node)?;
        self.order::<u64>(to, fetch)?;
        Ok(Moved { directive: self.hand_over(trust)?, state_unix_ms: found.copy.head.unix_ms })
    }

    /// Moves a service that is bound to its machine only because the data of its project is there.
    fn move_without_state(&self, args: &MoveArgs) -> Result<CommandOutput, CliError> {
        let Self { group, from, to, .. } = self;
        if !args.yes {
            prompt::confirm(&format!("Stop {} on {from}, and start it on {to}?", name(group)), &self.what)?;
        }
        let directive = self.hand_over(&args.own)?;
        self.wait_until_ready()?;
        Ok(CommandOutput::new(
            format!("{} runs on {to}\n{}", name(group), self.describe_staying()),
            &directive,
        ))
    }

    /// Names what else is bound to the old machine, since it may reach the component only there.
    fn describe_staying(&self) -> String {
        let others =
            self.status.placement.groups.iter().filter(|group| group.component != self.group.component);
        let staying = others.filter(|group| group.fixed.iter().flatten().any(|node| *node == self.from.node));
        let names: Vec<String> = staying.map(name).collect();
        if names.is_empty() {
            return String::new();
        }
        format!("note: {} keeps {}; move what must be on the same machine too\n", self.from, names.join(", "))
    }

    /// Gives the replica to the new machine.
    fn hand_over(&self, trust: &LocalBundleArgs) -> Result<Directive, CliError> {
        let Self { group, from, to, .. } = self;
        let machines =
            self.holders.iter().map(|&node| if node == from.node { to.node } else { node }).collect();
        let demand = Demand::Move {
            group: group.id,
            component: group.component.clone(),
            order: group.order,
            machines,
        };
        let request = DirectiveRequest { demand, is_lifted: false, reason: "" };
        request.submit(self.daemon, trust, &self.what, self.context)
    }

    /// Tries to start the replica on the old machine again after a failed move, and says so in the error.
    fn restart_after(&self, mut error: CliError) -> CliError {
        if self.act_on_source(Action::Start).is_ok() {
            error.todo += &format!("; it runs on {} again", self.from);
        }
        error
    }

    fn wait_until_ready(&self) -> Result<(), CliError> {
        let to = &self.to;
        let is_pending = |group: &GroupStatus| {
            let is_ready = group.replicas.iter().any(|replica| replica.node == to.node && replica.is_ready());
            group.id == self.group.id && !is_ready
        };
        let what = format!("{} is not ready on {to}", self.group.component);
        wait_while(self.daemon, "starting it", &what, self.context, is_pending)?;
        Ok(())
    }

    /// Signs an order for the machine, and waits for its answer.
    fn order<A>(&self, machine: &Machine, order: Order) -> Result<A, CliError>
    where
        Obey<A>: Request<Answer = A>,
    {
        let request = orders::command::<A>(self.daemon, machine, order, &self.what, self.context)?;
        self.daemon.ask(machine.node, &request).map_err(|error| CliError::from_call(&self.what, &error))
    }

    fn act_on_source(&self, action: Action) -> Result<ActionOutcome, CliError> {
        self.order(&self.from, Order::Act { component: self.group.component.clone(), action })
    }

    /// Asks the members that keep the old machine's copies for the newest one of the component.
    fn newest_copy(&self) -> Result<Option<FoundCopy>, CliError> {
        let bundle = self.daemon.bundle()?;
        let holders = bundle.census().into_iter().flat_map(|census| holders_for(self.from.node, census));
        let copies = Survey::of(self.daemon, &holders.take(HOLDERS_ASKED).collect::<Vec<_>>()).copies;
        let is_wanted = |found: &FoundCopy| {
            found.copy.head.owner == self.from.node && found.copy.head.component == self.group.component
        };
        Ok(newest(copies).into_iter().find(is_wanted))
    }

    /// Stops the replica, and returns the copy of a snapshot from after that.
    fn stop_and_save(&self) -> Result<FoundCopy, CliError> {
        let _spinner = spinner("stopping it and saving its state", self.context.screen);
        if self.copy_progress().is_none() {
            let todo = "remove copies = 0 from [state], and deploy that";
            return Err(self.refusal("its state is not copied to other machines", todo));
        }
        self.act_on_source(Action::Stop)?;
        let snapshot = self.act_on_source(Action::Snapshot)?;
        self.wait_for_copy(snapshot.snapshot_unix_ms)
    }

    /// Waits until another member keeps a copy that is at least as new as the snapshot.
    fn wait_for_copy(&self, snapshot_ms: Option<u64>) -> Result<FoundCopy, CliError> {
        let mut last_without_problem = Instant::now();
        loop {
            let progress = self.copy_progress();
            let is_sent =
                progress.as_ref().is_some_and(|view| view.unix_ms >= snapshot_ms && !view.holders.is_empty());
            if is_sent
                && let Some(found) = self.newest_copy()?
                && Some(found.copy.head.unix_ms) >= snapshot_ms
            {
                return Ok(found);
            }

            let problem = match progress {
                None => Some("its machine does not answer".to_owned()),
                Some(view) if view.is_failing => view.problem,
                Some(_) => None,
            };
            match problem {
                None => last_without_problem = Instant::now(),
                Some(why) if last_without_problem.elapsed() >= PROBLEM_TIMEOUT => {
                    return Err(self.refusal(&format!("its state was not copied: {why}"), "fix that"));
                }
                Some(_) => {}
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asks the old machine how far the component's state has been copied.
    fn copy_progress(&self) -> Option<CopyView> {
        let views = self.daemon.ask(self.from.node, &request::State).ok()?;
        views.into_iter().find(|view| view.component == self.group.component)
    }

    fn refusal(&self, why: &str, todo: &str) -> CliError {
        CliError::new(Code::Refused, &self.what, why, todo)
    }
}
