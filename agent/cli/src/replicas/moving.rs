//! `swell component move`: takes a replica and its state to another machine.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::calls::permit::Order;
use groundswell_api::calls::{Call, CopyView};
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_explain::replicas::{describe_obstacles, name};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::{Choice, Obstacle};
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_storage::copies::holders_for;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;

use super::{GroupArgs, direct, informed_status, offers_of, wait_for};
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryArgs, Survey, newest};
use crate::daemon::Daemon;
use crate::members::Named;
use crate::orders;
use crate::own_bundle::LocalBundleArgs;

const HOLDERS_ASKED: usize = 16;
const LOOK_EVERY: Duration = Duration::from_millis(300);
/// A problem that its machine shows for so long is not that of an earlier copy.
const PROBLEM_PATIENCE: Duration = Duration::from_secs(30);

/// Moves a replica that has state to another machine, with that state
#[derive(Args, Debug)]
#[command(after_help = "It is down while its state travels. Needs the operator's key and the recovery key.
If its machine is lost, the newest copy that others keep is used.

EXAMPLES:
  swell component move db --to db-2
  swell component move db --from db-1 --to db-4 --yes")]
pub struct MoveArgs {
    #[command(flatten)]
    group: GroupArgs,
    /// The machine that has it [default: the only one]
    #[arg(long, value_name = "MACHINE")]
    from: Option<String>,
    /// The machine that is to have it
    #[arg(long, value_name = "MACHINE")]
    to: String,
    /// Do not ask
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
    #[command(flatten)]
    own: LocalBundleArgs,
}

struct Moving<'a> {
    daemon: &'a Daemon,
    context: &'a Context,
    group: &'a GroupStatus,
    from: Named,
    to: Named,
    what: String,
}

pub(crate) fn run(args: &MoveArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = &context.daemon()?;
    let what = format!("{} was not moved", args.group.component);
    let status = informed_status(daemon, &what, context)?;
    let group = args.group.find(&status, &what)?;
    let (from, mut machines) = source(args, group, &status, &what, context)?;
    let moving =
        Moving { daemon, context, group, from, to: orders::find_member(&args.to, &status, context)?, what };
    moving.check_target(&status)?;
    let Moving { from, to, what, .. } = &moving;
    let recovery = args.recovery.key(context);
    let known = moving.newest_copy()?;
    known.iter().try_for_each(|found| recovery.secret(&found.copy.head).map(drop))?;
    let is_up = daemon.call::<Vec<CopyView>>(from.node, Call::State).is_ok();
    let question = match &known {
        _ if is_up => format!("Stop {} on {from}, and start it with its state on {to}?", name(group)),
        Some(found) => format!(
            "{from} does not answer. Start {} on {to} with the state of {}, and lose what came later?",
            name(group),
            context.wording(&status).time(found.copy.head.unix_ms / 1000)
        ),
        None => {
            let why = format!("{from} does not answer, and no member that does has a copy of its state");
            return Err(CliError::new(
                Code::NotFound,
                what,
                why,
                "bring it back, or see `swell fleet replace --backup`",
            ));
        }
    };
    if !args.yes {
        prompt::confirm(&question, what)?;
    }
    machines.iter_mut().filter(|node| **node == from.node).for_each(|node| *node = to.node);
    let demand =
        Demand::Move { group: group.id, component: group.component.clone(), order: group.order, machines };
    let carried = || {
        let found = match known.filter(|_| !is_up) {
            Some(found) => found,
            None => moving.save()?,
        };
        let _spinner = spinner("carrying its state", context.screen);
        moving.order::<u64>(to, recovery.order(&found, &to.node)?)?;
        direct(daemon, (demand, false, ""), &args.own, what, context).map(|directive| (directive, found))
    };
    let (directive, found) = carried().map_err(|error| match is_up && moving.act(Action::Start).is_ok() {
        true => CliError { todo: format!("{}; it runs on {from} again", error.todo), ..error },
        false => error,
    })?;
    let awaited = |one: &GroupStatus| {
        one.id == group.id && !one.replicas.iter().any(|own| own.node == to.node && own.is_ready())
    };
    wait_for(
        daemon,
        ("starting it", &format!("{} is not ready on {to}", group.component)),
        context,
        awaited,
    )?;
    let state = context.wording(&status).date(found.copy.head.unix_ms / 1000);
    let text =
        format!("{} runs on {to}, with its state of {state}; the old state stays on {from}\n", name(group));
    Ok(CommandOutput::new(text, &directive))
}

/// Also returns all machines that have one.
fn source(
    args: &MoveArgs,
    group: &GroupStatus,
    status: &Status,
    what: &str,
    context: &Context,
) -> Result<(Named, Vec<NodeId>), CliError> {
    let refused = |why: String, todo: &str| Err(CliError::new(Code::Refused, what, why, todo));
    let Some(machines) = group.fixed.clone() else {
        return refused(
            "it has no state, and the fleet chooses its machines".to_owned(),
            "use `swell fleet drain` or `swell fleet rebalance`",
        );
    };
    if let Some(rollout) =
        status.rollouts.iter().find(|one| one.component == group.component && one.ending.is_none())
    {
        let todo =
            format!("wait for that, or end it with `swell rollout abort {}`", rollout.rollout.0.short());
        return refused(format!("version {} is being rolled out", rollout.version), &todo);
    }
    // A machine that was retired has no name any more.
    let is_gone = |node: &&NodeId| status.members.iter().all(|member| member.enrolment.node != **node);
    let from = match (&args.from, &machines[..], machines.iter().find(is_gone)) {
        (Some(text), ..) => orders::find_member(text, status, context)?,
        (None, [only], _) => Named::of(*only, &context.names().with_names_in(status)),
        (None, _, Some(gone)) => Named::of(*gone, &context.names()),
        (None, _, None) => {
            return refused(
                format!("it is on {}", context.wording(status).machines(&machines)),
                "name one with --from",
            );
        }
    };
    if !machines.contains(&from.node) {
        return refused(
            format!("it is on {}", context.wording(status).machines(&machines)),
            "name one of them with --from",
        );
    }
    Ok((from, machines))
}

impl Moving<'_> {
    fn check_target(&self, status: &Status) -> Result<(), CliError> {
        let bundle = self.daemon.bundle()?;
        let group = self.group;
        let doubted = BTreeSet::new();
        let Some(census) = bundle.census() else { return Ok(()) };
        let choice = Choice {
            group: group.id,
            component: &group.component,
            replicas: &group.rules,
            census,
            doubted: &doubted,
        };
        let mut own =
            status.members.iter().map(|member| &member.enrolment).filter(|one| one.node == self.to.node);
        let is_for =
            own.any(|one| group.audience.selects(one) && !group.yields_to.iter().any(|all| all.selects(one)));
        let (chosen, obstacles) = match is_for {
            true => choice.choose(1, &[], &[self.to.node], &mut offers_of(self.daemon, &[self.to.node])),
            false => (Vec::new(), vec![(Obstacle::Label, 1)]),
        };
        if !chosen.is_empty() {
            return Ok(());
        }
        let why = match is_for {
            true => {
                describe_obstacles(&obstacles, &group.rules).replacen("1 machine", &self.to.to_string(), 1)
            }
            false => format!("its release is not for {}", self.to),
        };
        Err(CliError::new(Code::Refused, &self.what, why, "name another machine"))
    }

    fn order<T: serde::de::DeserializeOwned>(&self, machine: &Named, order: Order) -> Result<T, CliError> {
        let call = orders::command(self.daemon, machine, order, &self.what, self.context)?;
        self.daemon.call(machine.node, call).map_err(|error| CliError::of_call(&self.what, &error))
    }

    fn act(&self, action: Action) -> Result<ActionOutcome, CliError> {
        self.order(&self.from, Order::Act { component: self.group.component.clone(), action })
    }

    fn newest_copy(&self) -> Result<Option<FoundCopy>, CliError> {
        let bundle = self.daemon.bundle()?;
        let holders = bundle.census().into_iter().flat_map(|census| holders_for(self.from.node, census));
        let copies = Survey::of(self.daemon, &holders.take(HOLDERS_ASKED).collect::<Vec<_>>()).copies;
        let is_its = |found: &FoundCopy| {
            found.copy.head.owner == self.from.node && found.copy.head.component == self.group.component
        };
        Ok(newest(copies).into_iter().find(is_its))
    }

    /// Stops it, and returns the copy of a snapshot from after that.
    fn save(&self) -> Result<FoundCopy, CliError> {
        let _spinner = spinner("stopping it and saving its state", self.context.screen);
        let views = || self.daemon.call::<Vec<CopyView>>(self.from.node, Call::State).unwrap_or_default();
        let view = || views().into_iter().find(|view| view.component == self.group.component);
        if view().is_none() {
            let todo = "remove copies = 0 from [state], and deploy that";
            return Err(CliError::new(
                Code::Refused,
                &self.what,
                "its state is not copied to other machines",
                todo,
            ));
        }
        self.act(Action::Stop)?;
        let made_ms = self.act(Action::Snapshot)?.snapshot_unix_ms;
        let mut well_at = Instant::now();
        loop {
            let view = view();
            let is_sent =
                view.as_ref().is_some_and(|view| view.unix_ms >= made_ms && !view.holders.is_empty());
            if is_sent
                && let Some(found) =
                    self.newest_copy()?.filter(|found| Some(found.copy.head.unix_ms) >= made_ms)
            {
                return Ok(found);
            }
            match view.map_or(Some("its machine does not answer".to_owned()), |view| {
                view.problem.filter(|_| view.is_failing)
            }) {
                Some(why) if well_at.elapsed() >= PROBLEM_PATIENCE => {
                    return Err(CliError::new(
                        Code::Refused,
                        &self.what,
                        format!("its state was not copied: {why}"),
                        "mend that",
                    ));
                }
                Some(_) => {}
                None => well_at = Instant::now(),
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }
}
