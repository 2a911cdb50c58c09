//! `swell snapshot restore`: brings back a snapshot by its id, or the state of some time from wherever that is kept.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::calls::permit::{Order, Permit, RestorePoint};
use groundswell_api::calls::request::{self, Challenge, Obey};
use groundswell_api::calls::tar::{Contents, Scope};
use groundswell_api::calls::{CallError, Request};
use groundswell_api::causes::Obstacle;
use groundswell_api::components::{ActionOutcome, Replay};
use groundswell_api::reports::Trouble;
use groundswell_application::{Release, environment};
use groundswell_explain::health::last_lines;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Hook;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;
use groundswell_state::copies::member::Member;
use groundswell_state::copies::store::{Source, TransferError, transfer};
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_state::restore_points::{At, Kept, LogSource, NoPoint, Point, Target};
use groundswell_terminal::progress::{ProgressDisplay, spinner};
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::{bytes, literal};
use serde_json::json;

use super::destination::Destination;
use super::points::{Points, describe_time};
use super::transfer::{StateArgs, Transfer, machines_in, machines_using};
use super::unpacking::Unpacking;
use crate::backups::{Place, SavedCopies, copy_error, parse_at, timestamp};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::copies::{RecoveryArgs, RecoveryKey, undone};
use crate::daemon::Daemon;
use crate::incomplete;
use crate::last_lines::{LineReader, ready_keys};
use crate::members::{Machine, describe_members};
use crate::orders::call_error_with_name;
use crate::risks::Risk;
use crate::saving::wait_for_one;

/// Replaces the component's state with a snapshot, or with its state at an earlier time
#[derive(Args, Debug)]
#[command(after_help = "The service is stopped meanwhile, and its current state is snapshotted first. \
The command ends once the restored data has a snapshot and copies, and has reached a standby if there is one. It exits \
with 1 if the data is in place but not yet safe in that way.

With --at it works through any agent, and takes the newest restore point up to that time: a snapshot, a copy on a \
member, or one in --backup. That needs the enrol key, and for a copy the recovery key. With --to it needs only the \
recovery key, and changes nothing on any machine.

In place, a component with a `replay` hook is then brought forward to exactly that time. `--at now` is for data \
that is missing or outdated, and is refused while a machine has the current data.

EXAMPLES:
  swell snapshot restore db --at '2 hours ago'
  swell snapshot restore db --at now --machine db-2
  swell snapshot restore db --at '2027-01-31 14:00' --to ./db-then
  swell snapshot restore db --at '9 days ago' --backup /backup/shop
  swell snapshot restore db 7 --yes")]
pub struct RestoreArgs {
    #[command(flatten)]
    pub(super) state: StateArgs,
    /// A snapshot on the agent's own machine
    #[arg(required_unless_present = "at")]
    #[arg(conflicts_with_all = ["at", "machine", "backup", "to", "volume", "folder"])]
    pub(super) id: Option<u64>,
    /// The time to go back to: now, "2 hours ago", a local time like "2027-01-31 14:00", or 2027-01-31T14:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_at)]
    at: Option<At>,
    /// Also look in this backup: a directory, or an s3:// address
    #[arg(long, value_name = "PLACE")]
    backup: Option<Place>,
    /// Write it to a new directory, or a new file that ends in .tar, .tar.gz or .tar.zst, on this computer
    #[arg(long, value_name = "PATH")]
    to: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

/// A restore to a time, once its machine is known.
struct Restore<'a> {
    args: &'a RestoreArgs,
    at: At,
    context: &'a Context,
    daemon: &'a Daemon,
    recovery: &'a RecoveryKey<'a>,
    backup: Option<SavedCopies>,
    bundle: FleetBundle,
    points: Points,
    machine: Machine,
    /// The headline of any error.
    what: String,
}

pub(super) fn to_time(args: &RestoreArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let at = args.at.expect("BUG: without an id, --at is required");
    let component = &args.state.component;
    let screen = context.screen;
    if args.to.is_none() && args.state.scope() != Scope::Whole {
        let todo = "write that part out with --to, and put it in place with `swell snapshot import`";
        return Err(
            Problem::usage("nothing was restored", "in place, all of the state is restored", todo).into()
        );
    }

    let daemon = context.daemon()?;
    let recovery = args.recovery.key(context);
    let bundle = args.state.verified_bundle(&daemon, context)?;
    let backup = args.backup.as_ref().map(|place| SavedCopies::open(place, &recovery, screen)).transpose()?;
    let points = Points::find(component, &daemon, backup.as_ref(), context.names(), screen)?;
    if !points.is_known() {
        return Err(super::unknown_component(component).into());
    }
    let machine =
        args.state.find_machine(&bundle, || Ok(machines_using(&points.status, component)), context)?;
    if !screen.json {
        for warning in points.warnings() {
            prompt::print_labelled_note(&warning);
        }
    }

    let what = format!("cannot restore {component} on {machine}");
    let restore = Restore {
        args,
        at,
        context,
        daemon: &daemon,
        recovery: &recovery,
        backup,
        bundle,
        points,
        machine,
        what,
    };
    let point = restore.choose()?;
    if at.includes(restore.points.status.now_unix_ms) && restore.points.history.is_undone(point) {
        restore.refuse_undone(point)?;
    }
    restore.refuse_ambiguous_time(point)?;
    restore.refuse_incomplete(point)?;
    if let Some(path) = &args.to {
        return restore.write_out(point, path);
    }
    if let At::UnixMs(unix_ms) = at
        && unix_ms > point.made.unix_ms
        && restore.can_replay()?
    {
        return restore.replay(point, unix_ms);
    }
    if at.includes(restore.points.status.now_unix_ms) {
        restore.refuse_to_undo_current_data(point)?;
    }
    restore.put_in_place(point)
}

/// After any other failure the machine may still be at work, or would refuse again.
fn may_be_damage(error: &Problem) -> bool {
    matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput | ProblemKind::NotFound)
}

impl Restore<'_> {
    fn choose(&self) -> Result<&Point, Problem> {
        let component = &self.args.state.component;
        let Points { status, names, history, .. } = &self.points;
        let node = self.machine.node;
        let members = status.node.members.iter().map(|member| &member.enrolment);
        let target = Target {
            node,
            predecessors: names.with_predecessors(node).skip(1).collect(),
            environments: members.map(|member| (member.node, member.ring.clone())).collect(),
            others: machines_using(status, component).into_iter().filter(|other| *other != node).collect(),
        };

        history.choose(&target, self.at).map_err(|error| {
            let (why, mut todo) = match error {
                NoPoint::AtAll if !target.others.is_empty() => (
                    format!(
                        "that machine has no data of it, which runs on {}",
                        describe_members(&Vec::from_iter(target.others.iter().copied()), names)
                    ),
                    "name its own machine with --machine".to_owned(),
                ),
                NoPoint::AtAll => (
                    "its data has no restore point".to_owned(),
                    format!("see what there is with `swell snapshot list {component} --all`"),
                ),
                NoPoint::ThatEarly { oldest_unix_ms } => (
                    format!("its oldest restore point is from {}", describe_time(oldest_unix_ms)),
                    "name that time or a later one".to_owned(),
                ),
            };
            if self.backup.is_none() {
                todo += ", or name a backup with --backup";
            }
            Problem::not_found(&self.what, why, todo)
        })
    }

    fn refuse_ambiguous_time(&self, point: &Point) -> Result<(), Problem> {
        let At::UnixMs(unix_ms) = self.at else { return Ok(()) };
        let Points { status, history, .. } = &self.points;
        let Some(rival) = history.find_rival(point, unix_ms, status.now_unix_ms) else { return Ok(()) };
        let chosen = format!("{:.3}", timestamp(point.made.unix_ms));
        let why = format!(
            "a clock was set back, and has shown that time twice: the point dated {:.3} was made before the one dated {chosen}",
            timestamp(rival.made.unix_ms)
        );
        let todo = format!(
            "name the exact time of a point, as in `--at {chosen}`; `swell snapshot list {} --all` has them in the order \
             in which they were made",
            self.args.state.component
        );
        Err(Problem::refused(&self.what, why, todo))
    }

    fn refuse_incomplete(&self, point: &Point) -> Result<(), Problem> {
        if !point.is_incomplete {
            return Ok(());
        }
        let subject = format!("the restore point from {}", describe_time(point.made.unix_ms));
        let lacks = self.find_gap(point);
        incomplete::refuse(
            &self.what,
            &subject,
            lacks.as_deref().unwrap_or(incomplete::UNNAMED),
            self.context,
        )
    }

    /// Returns what a point lacks, if it is a snapshot on the agent's own machine, or its owner's latest copy.
    fn find_gap(&self, point: &Point) -> Option<String> {
        let component = &self.args.state.component;
        let unix_ms = point.made.unix_ms;
        if point.owner != self.points.status.node.node {
            let (lacks, copied_ms) = incomplete::latest_gap(self.daemon, point.owner, component)?;
            return (copied_ms == unix_ms).then_some(lacks);
        }
        let views = self.daemon.request(async |client| client.snapshots(component).await).ok()?;
        views.into_iter().find(|view| view.snapshot.unix_ms == unix_ms)?.snapshot.left_out
    }

    /// Whoever asks for the present must not get a mistake back that a restore has undone.
    fn refuse_undone(&self, point: &Point) -> Result<(), Problem> {
        if self.context.accepts(Risk::LostData) {
            return Ok(());
        }
        let component = &self.args.state.component;
        let why = undone(component, &describe_time(point.made.unix_ms));
        let todo = format!(
            "bring back the machine with its data, or name a time from `swell snapshot list {component} --all`; to take \
             that point anyway, add {}",
            Risk::LostData
        );
        Err(Problem::refused(&self.what, why, todo))
    }

    /// `now` asks for the newest data, which is not the newest point while a machine still has what was written since.
    fn refuse_to_undo_current_data(&self, point: &Point) -> Result<(), Problem> {
        if self.context.accepts(Risk::LostData) {
            return Ok(());
        }
        let component = &self.args.state.component;
        let Points { status, names, history, .. } = &self.points;
        let mut machines = BTreeSet::from([history.present_owner(point)]);
        // A machine that has only installed the component's removal has no data of its own.
        if !self.present_releases()?.iter().all(Release::is_removal) {
            machines.insert(self.machine.node);
        }
        let in_use = machines_using(status, component);
        machines.retain(|node| in_use.contains(node));

        let is_held = |trouble: &Trouble| {
            trouble.obstacle == Some(Obstacle::DataHeld) && trouble.component.as_ref() == Some(component)
        };
        for (node, answer) in self.daemon.ask_each(&Vec::from_iter(machines), &request::Report) {
            match answer {
                Ok((_, troubles)) if troubles.all.iter().any(is_held) => continue,
                Ok(_) => {}
                Err(error) if node == self.machine.node => return Err(self.call_error(&self.machine, &error)),
                // The data of a lost owner is what this restore is for.
                Err(_) => continue,
            }
            let why = format!(
                "{} has its current data, and the newest restore point lacks what was written since {}",
                Machine::of(node, names),
                describe_time(point.made.unix_ms)
            );
            let todo = format!(
                "to go back to that point, name its time with `--at {}`, or add {}",
                timestamp(point.made.unix_ms),
                Risk::LostData
            );
            return Err(Problem::refused(&self.what, why, todo));
        }
        Ok(())
    }

    /// Returns words like `the state of db 1.4 on db-1 from TIME, 3 GB`.
    fn describe(&self, point: &Point) -> String {
        let mut parts = vec![format!(
            "the state of {} {} on {} from {}",
            self.args.state.component,
            literal(&point.version),
            self.points.owner(point),
            describe_time(point.made.unix_ms)
        )];
        parts.push(bytes(point.bytes));
        parts.extend(self.points.remarks(point).into_iter().map(str::to_owned));
        parts.join(", ")
    }

    /// Asks whether `state` is to replace the present one, and returns the keys that may order that.
    fn confirm(&self, state: &str) -> Result<Vec<AnySigner>, Problem> {
        let component = &self.args.state.component;
        let keys = self.context.keys(RoleName::Enrol)?;
        choose_signers(self.bundle.newest_policy(), RoleName::Enrol, &keys, &self.what)?;
        if !self.args.yes {
            let question = format!(
                "Stop {component} on {}, snapshot its state, and replace that with {state}?",
                self.machine
            );
            prompt::confirm(&question, "nothing was restored")?;
        }
        Ok(keys)
    }

    fn put_in_place(&self, point: &Point) -> Result<CommandOutput, Problem> {
        let state = self.describe(point);
        let keys = self.confirm(&state)?;
        let restore = |kept: &Kept| -> Result<ActionOutcome, Problem> {
            let point = self.make_available(kept, &keys)?;
            self.order_restore(Order::Restore { component: self.args.state.component.clone(), point }, &keys)
        };
        let (kept, outcome) = self.try_each(&point.places_for(self.machine.node), may_be_damage, restore)?;
        let from = self.points.describe_place(kept);
        let text = format!("took {state} ({from})\n{}\n", outcome.what);
        Ok(self.conclude(&text, self.report(&outcome, point, point.made.unix_ms)))
    }

    fn conclude(&self, text: &str, report: serde_json::Value) -> CommandOutput {
        let screen = self.context.screen;
        wait_for_one(&self.args.state.component, &self.machine, self.daemon, screen)
            .output(text, report, screen)
    }

    fn report(&self, outcome: &ActionOutcome, point: &Point, reached_unix_ms: u64) -> serde_json::Value {
        let mut report = json!(outcome);
        report["machine"] = json!(self.machine);
        report["point"] = json!(self.points.listed(point));
        report["reached_unix_ms"] = json!(reached_unix_ms);
        report
    }

    /// Returns the component's releases in the machine's environment.
    fn present_releases(&self) -> Result<Vec<Release>, Problem> {
        let node = &self.points.status.node;
        let mut members = node.members.iter().map(|member| &member.enrolment);
        let Some(machine) = members.find(|member| member.node == self.machine.node) else {
            return Ok(Vec::new());
        };
        let agent = Agent { daemon: self.daemon, node };
        model::present_releases(&self.args.state.component, &environment(&machine.ring), agent)
    }

    /// Whether the component has a `replay` hook in the machine's environment.
    fn can_replay(&self) -> Result<bool, Problem> {
        Ok(self.present_releases()?.iter().any(|release| release.definition.replayed_log().is_some()))
    }

    /// Returns the hint for a time that no log reaches.
    fn offer_without_replay(&self, base: &Point) -> String {
        let component = &self.args.state.component;
        if self.points.history.is_undone(base) {
            return format!(
                "the last point before that time may have writes that a restore has undone; choose one from \
                 `swell snapshot list {component} --all`"
            );
        }
        format!("`--at {}` restores the last point before that time", timestamp(base.made.unix_ms))
    }

    /// Restores `base`, and has the machine bring it forward to that time.
    fn replay(&self, base: &Point, unix_ms: u64) -> Result<CommandOutput, Problem> {
        let component = &self.args.state.component;
        if unix_ms > self.points.status.now_unix_ms {
            let why = format!("{} is in the future", timestamp(unix_ms));
            let todo = "check the time and its zone; `--at now` restores the newest point";
            return Err(Problem::usage(&self.what, why, todo));
        }
        let way_out = self.offer_without_replay(base);
        let Some(log) = self.points.history.find_log(base, self.machine.node, unix_ms) else {
            let why = "no log reaches that time, since the data was lost, moved or restored before its next restore point";
            return Err(Problem::not_found(&self.what, why, way_out));
        };
        if let LogSource::Point(later) = &log {
            self.refuse_incomplete(later)?;
        }
        let state = format!("{}, replayed up to {}", self.describe(base), timestamp(unix_ms));
        let keys = self.confirm(&state)?;

        let snapshot = self.fetch(base, &keys)?;
        let log_from = match log {
            LogSource::Point(later) => Some(self.fetch(later, &keys)?),
            LogSource::PresentState => None,
        };
        let order =
            Order::Replay { component: component.clone(), snapshot, replay: Replay { unix_ms, log_from } };
        let outcome = self.order_restore(order, &keys).map_err(|mut error| {
            if may_be_damage(&error) {
                error.todo = way_out;
                self.add_output_of_replay(&mut error);
            }
            error
        })?;
        let text = format!("took {state}\n{}\n", outcome.what);
        Ok(self.conclude(&text, self.report(&outcome, base, unix_ms)))
    }

    /// Only the `replay` hook knows why it has refused, and what would work.
    fn add_output_of_replay(&self, error: &mut Problem) {
        let hook = Hook::Replay.name();
        if !error.why.contains(&format!("`{hook}` of version")) {
            return;
        }
        let source = last_lines::Source {
            component: self.args.state.component.clone(),
            node: self.machine.node,
            writer: last_lines::Writer::FailedTask(hook.to_owned()),
        };
        let keys = ready_keys(self.context, self.context.given_passphrases().unwrap_or_default());
        let local = Some(self.points.status.node.node);
        let found = self
            .daemon
            .run(async |client| LineReader { client: client.clone(), keys, local }.read(vec![source]).await);
        let Some(lines) = found.into_values().next() else { return };
        let why = error.why.trim_end_matches("; see its logs.");
        error.why = format!("{why}:\n    {}", lines.join("\n    "));
    }

    /// Makes the point a snapshot on the machine, and returns its id.
    fn fetch(&self, point: &Point, keys: &[AnySigner]) -> Result<u64, Problem> {
        let fetch = |kept: &Kept| -> Result<u64, Problem> {
            let point = self.make_available(kept, keys)?;
            let order = Order::FetchPoint { component: self.args.state.component.clone(), point };
            let permit = self.permit(&self.machine, order, keys)?;
            let _spinner = spinner("reading a restore point", self.context.screen);
            self.obey(&self.machine, permit)
        };
        let (_, id) = self.try_each(&point.places_for(self.machine.node), may_be_damage, fetch)?;
        Ok(id)
    }

    /// Tries one place after another, for as long as `goes_on` allows. Returns the one that has worked.
    fn try_each<'k, T>(
        &self,
        places: &[&'k Kept],
        goes_on: impl Fn(&Problem) -> bool,
        attempt: impl Fn(&Kept) -> Result<T, Problem>,
    ) -> Result<(&'k Kept, T), Problem> {
        let mut reasons = Vec::new();
        for (index, kept) in places.iter().enumerate() {
            let error = match attempt(kept) {
                Ok(outcome) => return Ok((*kept, outcome)),
                Err(error) => error,
            };
            let reason = format!("{}: {}", self.points.describe_place(kept), error.why);
            if index + 1 == places.len() || !goes_on(&error) {
                reasons.push(reason);
                return Err(self.with_way_out(Problem { why: reasons.join("; "), ..error }));
            }
            if !self.context.screen.json {
                prompt::print_labelled_note(&format!("{reason}; trying the next place"));
            }
            reasons.push(reason);
        }
        unreachable!("BUG: a point is kept somewhere")
    }

    fn with_way_out(&self, error: Problem) -> Problem {
        if !matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput) {
            return error;
        }
        let component = &self.args.state.component;
        let todo = format!(
            "{}; if this point is damaged, name an earlier time from `swell snapshot list {component} --all`",
            error.todo
        );
        Problem { todo, ..error }
    }

    /// Puts what is kept in one place within the machine's reach.
    fn make_available(&self, kept: &Kept, keys: &[AnySigner]) -> Result<RestorePoint, Problem> {
        let point = match kept {
            Kept::Snapshot { machine, id } if *machine == self.machine.node => {
                RestorePoint::Snapshot { id: *id }
            }
            Kept::Snapshot { machine, id } => {
                self.copy_point(&self.offer(*machine, *id, keys)?, &[*machine])?
            }
            Kept::Members(found) => self.copy_point(&found.copy, &found.holders)?,
            Kept::Backup(copy) => {
                let point = self.copy_point(copy, &[])?;
                self.upload(copy, keys)?;
                point
            }
        };
        Ok(point)
    }

    fn order_restore(&self, order: Order, keys: &[AnySigner]) -> Result<ActionOutcome, Problem> {
        let permit = self.permit(&self.machine, order, keys)?;
        let _spinner = spinner("restoring", self.context.screen);
        self.obey(&self.machine, permit).map_err(|mut error| {
            if error.kind == ProblemKind::Unreachable {
                error.todo = "the machine may still complete it: look at the service before you repeat this"
                    .to_owned();
            }
            error
        })
    }

    fn copy_point(&self, copy: &StateCopy, holders: &[NodeId]) -> Result<RestorePoint, Problem> {
        let secret = self.recovery.secret_for(&copy.head, &self.machine.node)?;
        Ok(RestorePoint::Copy { head: copy.signed.clone(), holders: holders.to_vec(), secret })
    }

    /// Has another machine serve one of its snapshots as a copy.
    fn offer(&self, node: NodeId, snapshot: u64, keys: &[AnySigner]) -> Result<StateCopy, Problem> {
        let keeper = self.member(node)?;
        let order = Order::OfferCopy { component: self.args.state.component.clone(), snapshot };
        let permit = self.permit(&keeper, order, keys)?;
        let _spinner = spinner(&format!("reading the snapshot on {keeper}"), self.context.screen);
        let copy = StateCopy::open(self.obey(&keeper, permit)?);
        copy.filter(|copy| copy.head.owner == node).ok_or_else(|| {
            let why = format!("the copy is not signed by {keeper}");
            Problem::bad_input(&self.what, why, "repeat this through another agent")
        })
    }

    /// Sends the machine a copy from the backup.
    fn upload(&self, copy: &StateCopy, keys: &[AnySigner]) -> Result<(), Problem> {
        let source = self.source_in_backup(copy)?;
        let permit = self.permit(&self.machine, Order::ExpectCopy { head: copy.signed.clone() }, keys)?;
        self.obey::<()>(&self.machine, permit)?;
        let progress = ProgressDisplay::new(self.context.screen);
        let mut sent = 0;
        let target = Member { line: self.daemon, node: self.machine.node };
        let moved = transfer(copy, &*source, &target, &mut |bytes| {
            sent += bytes as u64;
            progress.set_bytes("sending", sent, None);
        });
        moved.map_err(|(TransferError::Source(error) | TransferError::Target(error))| {
            copy_error(&self.what, error)
        })
    }

    fn source_in_backup(&self, copy: &StateCopy) -> Result<Box<dyn Source + '_>, Problem> {
        self.backup.as_ref().expect("BUG: the copy was found in the backup").source(copy)
    }

    fn permit(&self, machine: &Machine, order: Order, keys: &[AnySigner]) -> Result<Signed, Problem> {
        let node = machine.node;
        let signers = choose_signers(self.bundle.newest_policy(), RoleName::Enrol, keys, &self.what)?;
        let challenge =
            self.daemon.ask(node, &Challenge).map_err(|error| self.call_error(machine, &error))?;
        Ok(Signed::new(&Permit { node, challenge, order }, &signers)?)
    }

    fn obey<A>(&self, machine: &Machine, permit: Signed) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        self.daemon
            .ask(machine.node, &Obey::<A>::permitted(permit))
            .map_err(|error| self.call_error(machine, &error))
    }

    fn call_error(&self, machine: &Machine, error: &CallError) -> Problem {
        call_error_with_name(&self.what, error, &machine.to_string())
    }

    fn write_out(&self, point: &Point, path: &Path) -> Result<CommandOutput, Problem> {
        // Neither of these would be better with another place.
        let is_pipe = matches!(Destination::prepare(path, self.context.screen)?, Destination::Pipe);
        let key = self.recovery.unlock(&self.what, "name it with --recovery-key")?;

        let write = |kept: &Kept| -> Result<Contents, Problem> {
            let destination = Destination::prepare(path, self.context.screen)?;
            match kept {
                Kept::Snapshot { machine, id } => {
                    self.transfer_from(*machine)?.export(Some(*id), &key, destination, self.context)
                }
                Kept::Members(found) => {
                    let holders = found.holders.iter().map(|node| Member { line: self.daemon, node: *node });
                    let holders: Vec<Member<'_>> = holders.collect();
                    let sources: Vec<&dyn Source> =
                        holders.iter().map(|holder| holder as &dyn Source).collect();
                    self.unpacking(&found.copy, path)?.write(&sources, destination)
                }
                Kept::Backup(copy) => {
                    self.unpacking(copy, path)?.write(&[&*self.source_in_backup(copy)?], destination)
                }
            }
        };
        // What has gone into a pipe cannot be taken back.
        let (kept, contents) = self.try_each(&point.places_for(self.machine.node), |_| !is_pipe, write)?;

        let from = self.points.describe_place(kept);
        let text = format!("wrote {} ({from}) to {}\n", self.describe(point), path.display());
        let mut report = json!(contents);
        report["point"] = json!(self.points.listed(point));
        Ok(CommandOutput::new(if is_pipe { String::new() } else { text }, &report))
    }

    fn member(&self, node: NodeId) -> Result<Machine, Problem> {
        let machines = machines_in(&self.bundle, self.context);
        let Some(machine) = machines.into_iter().find(|machine| machine.node == node) else {
            let why = "that machine is not in the member list";
            return Err(Problem::refused(&self.what, why, "run `swell fleet sync`"));
        };
        Ok(machine)
    }

    fn transfer_from(&self, node: NodeId) -> Result<Transfer<'_>, Problem> {
        Transfer::on(self.member(node)?, self.bundle.clone(), &self.args.state, "export", self.daemon)
    }

    fn unpacking<'u>(&'u self, copy: &'u StateCopy, path: &'u Path) -> Result<Unpacking<'u>, Problem> {
        Ok(Unpacking {
            copy,
            cipher: Cipher::new(&self.recovery.secret(&copy.head)?),
            scope: self.args.state.scope(),
            path,
            screen: self.context.screen,
        })
    }
}
