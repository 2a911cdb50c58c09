//! `swell snapshot import` and `export`: moves state between this computer and any machine, through any agent.

use std::io;
use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::request::{Challenge, Obey};
use groundswell_api::calls::tar::{
    Contents, ImportRules, Imported, Owners, Scope, TarFrame, TarOrder, TarStep,
};
use groundswell_api::calls::{CallError, Request};
use groundswell_api::messages::AgentStatus;
use groundswell_explain::health::components::installations;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::encryption::sealing::seal;
use groundswell_release::keys::{self, Signer};
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers;
use groundswell_state::copies::Cipher;
use groundswell_state::copies::frames::{FRAME_BYTES, FrameReader, FrameWriter, transfer_id};
use groundswell_terminal::progress::{ProgressDisplay, spinner};
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::formatting::{bytes, literal};

use super::destination::Destination;
use super::source::Source;
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::copies::RecoveryArgs;
use crate::daemon::Daemon;
use crate::incomplete;
use crate::members::{Machine, find, list};
use crate::orders::call_error_with_name;
use crate::replicas::homes::is_bound_elsewhere;
use crate::saving::wait_for_one;

/// Replaces a component's state with a directory or tar file from this computer
#[derive(Args, Debug)]
#[command(after_help = "Needs the enrol key. The service is stopped after the upload, and its
current state is snapshotted first.

EXAMPLES:
  swell snapshot import web ./data
  swell snapshot import shop-db pgdata.tar.gz --volume pgdata
  swell snapshot import web ./uploads --folder uploads --machine web-1")]
pub struct ImportArgs {
    #[command(flatten)]
    state: StateArgs,
    /// A directory, a tar file (also with gzip, zstd, xz or bzip2), or - for standard input
    source: PathBuf,
    /// The owner of the files: UID:GID, or "keep" for the ids in the source [default: chosen to suit the service]
    #[arg(long, value_parser = parse_owners)]
    owner: Option<Owners>,
    /// Keep symbolic links that point outside the imported files; the agent does not follow them
    #[arg(long)]
    outside_links: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Writes a component's state to a directory or tar file on this computer
#[derive(Args, Debug)]
#[command(after_help = "Needs the recovery key. It makes a snapshot as `swell snapshot create` does.
The output is not encrypted.

EXAMPLES:
  swell snapshot export web web.tar.zst
  swell snapshot export shop-web ./uploads --volume uploads
  swell snapshot export db db.tar --machine db-1 --snapshot 7")]
pub struct ExportArgs {
    #[command(flatten)]
    state: StateArgs,
    /// A new directory, a new file that ends in .tar, .tar.gz or .tar.zst, or - for standard output
    destination: PathBuf,
    /// Write this snapshot instead of the current state
    #[arg(long, value_name = "ID")]
    snapshot: Option<u64>,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

#[derive(Args, Debug)]
pub(super) struct StateArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    pub(super) component: ComponentName,
    /// Which machine, by name or id [default: the only one that has the component]
    #[arg(long, value_name = "MACHINE")]
    pub(super) machine: Option<String>,
    /// Only this volume of a container
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    volume: Option<String>,
    /// Only this directory of the state: below its state directory, or absolute
    #[arg(long, value_name = "PATH", conflicts_with = "volume")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    folder: Option<String>,
    #[command(flatten)]
    own: AgentTrust,
}

fn parse_owners(text: &str) -> Result<Owners, String> {
    if text == "keep" {
        return Ok(Owners::Kept);
    }
    let number =
        |text: &str| text.parse::<u32>().map_err(|_| "write numbers, as in 999:999, or keep".to_owned());
    let (user, group) = text.split_once(':').unwrap_or((text, text));
    Ok(Owners::Given { user: number(user)?, group: number(group)? })
}

pub(super) fn import(args: &ImportArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let source = Source::open(&args.source)?;
    let daemon = context.daemon()?;
    let transfer = Transfer::new(&args.state, "import", &daemon, context)?;
    let keys = context.keys(RoleName::Enrol)?;
    let signers = choose_signers(transfer.bundle.newest_policy(), RoleName::Enrol, &keys, &transfer.what)?;
    let subject = &transfer.subject;
    if !args.yes {
        let question =
            format!("Stop the service, snapshot {subject}, and replace it with {}?", args.source.display());
        prompt::confirm(&question, "nothing was imported")?;
    }

    transfer.order::<()>(TarStep::Upload, &signers)?;
    transfer.upload(source, context)?;

    let rules = ImportRules {
        owners: args.owner.unwrap_or(Owners::Fitting),
        allows_outside_links: args.outside_links,
    };
    let shown = spinner("putting it in place", context.screen);
    let imported = transfer.order::<Imported>(TarStep::Import { rules }, &signers).map_err(|mut error| {
        if error.kind == ProblemKind::Unreachable {
            error.todo =
                "the machine may still complete it: look at the service before you repeat this".to_owned();
        }
        error
    })?;
    let before = imported
        .replaced
        .map(|id| format!("; what it replaced is snapshot {id}, kept until `swell snapshot remove`"))
        .unwrap_or_default();
    drop(shown);
    let text = format!("filled {subject} with {}{before}\n", bytes(imported.bytes));
    let saved = wait_for_one(&args.state.component, &transfer.machine, &daemon, context.screen);
    Ok(saved.output(&text, serde_json::json!(imported), context.screen))
}

pub(super) fn export(args: &ExportArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let destination = Destination::prepare(&args.destination, context.screen)?;
    let is_pipe = matches!(destination, Destination::Pipe);
    let daemon = context.daemon()?;
    let transfer = Transfer::new(&args.state, "export", &daemon, context)?;
    let key = args.recovery.key(context).unlock(&transfer.what, "name it with --recovery-key")?;
    let contents = transfer.export(args.snapshot, &key, destination, context)?;
    if is_pipe {
        return Ok(CommandOutput::new(String::new(), &contents));
    }
    let text =
        format!("wrote {} to {} ({})\n", transfer.subject, args.destination.display(), bytes(contents.bytes));
    Ok(CommandOutput::new(text, &contents))
}

/// Returns what the snapshot itself lacks. All else that an export lacks is a directory, named by its absolute path.
fn gap_in(contents: &Contents) -> Option<&String> {
    contents.lacks.iter().find(|lack| !lack.starts_with('/'))
}

pub(super) fn note_lacks(contents: &Contents) {
    for lack in &contents.lacks {
        let remedy = if gap_in(contents) == Some(lack) { "" } else { "; export that with --folder" };
        prompt::print_note(&format!("this lacks {}{remedy}", literal(lack)));
    }
}

/// Returns the members of `bundle`, with their names.
pub(super) fn machines_in(bundle: &FleetBundle, context: &Context) -> Vec<Machine> {
    let inventory = bundle.inventory().map(|(inventory, _)| inventory);
    let members = bundle.census().map(|census| census.joined(inventory).enrolments()).unwrap_or_default();
    let names = context.names().with_names_of(&members);
    members.iter().map(|member| Machine::of(member.node, &names)).collect()
}

/// Returns the machines on which a component's state is in use.
pub fn machines_using(status: &AgentStatus, component: &ComponentName) -> Vec<NodeId> {
    let mut machines = Vec::new();
    for group in &status.node.placement.groups {
        if group.component == *component {
            machines.extend(group.fixed.iter().flatten().copied());
        }
    }
    // Another environment may run it without a placement.
    for installation in installations(status, &[]) {
        let has_it = installation.component == component && installation.version.is_some();
        if has_it && !is_bound_elsewhere(&status.node, component, &installation.node()) {
            machines.push(installation.node());
        }
    }
    machines
}

/// One stream to or from a machine.
pub(super) struct Transfer<'a> {
    daemon: &'a Daemon,
    state: &'a StateArgs,
    bundle: FleetBundle,
    machine: Machine,
    secret: [u8; 32],
    /// Such as "the state of web on web-1".
    subject: String,
    /// The headline of any error.
    what: String,
}

impl<'a> Transfer<'a> {
    fn new(state: &'a StateArgs, verb: &str, daemon: &'a Daemon, context: &Context) -> Result<Self, Problem> {
        let bundle = state.verified_bundle(daemon, context)?;
        let in_use = || Ok(machines_using(&daemon.fleet_status(&*context.observer)?, &state.component));
        let machine = state.find_machine(&bundle, in_use, context)?;
        Self::on(machine, bundle, state, verb, daemon)
    }

    /// `machine` must be a member of the verified `bundle`.
    pub(super) fn on(
        machine: Machine,
        bundle: FleetBundle,
        state: &'a StateArgs,
        verb: &str,
        daemon: &'a Daemon,
    ) -> Result<Self, Problem> {
        let part = match state.scope() {
            Scope::Whole => "state".to_owned(),
            Scope::Volume(name) => format!("volume {name}"),
            Scope::Folder(path) => format!("directory {path}"),
        };
        let subject = format!("the {part} of {} on {machine}", state.component);
        let what = format!("cannot {verb} {subject}");
        Ok(Self { daemon, state, bundle, machine, secret: keys::generate()?.seed(), subject, what })
    }

    /// Writes a snapshot to `destination`, by default a new one.
    pub(super) fn export(
        &self,
        snapshot: Option<u64>,
        recovery_key: &KeyPair,
        destination: Destination,
        context: &Context,
    ) -> Result<Contents, Problem> {
        let contents = {
            let _spinner = spinner("preparing the snapshot", context.screen);
            self.order::<Contents>(TarStep::Export { snapshot }, &[recovery_key])?
        };
        if let Some(lacks) = gap_in(&contents) {
            incomplete::refuse(&self.what, "its snapshot", lacks, context)?;
        }
        note_lacks(&contents);
        self.download(destination, contents.bytes, context)?;
        Ok(contents)
    }

    fn order<A>(&self, step: TarStep, signers: &[&impl Signer]) -> Result<A, Problem>
    where
        Obey<A>: Request<Answer = A>,
    {
        let node = self.machine.node;
        let Some(sealed_secret) = seal(&self.secret, &node) else {
            return Err(Problem::bad_input(&self.what, "its id is not a valid key", "name another machine"));
        };
        let order = TarOrder {
            component: self.state.component.clone(),
            scope: self.state.scope(),
            sealed_secret,
            step,
        };
        let challenge = self.daemon.ask(node, &Challenge).map_err(|error| self.call_error(&error))?;
        let permit = Signed::new(&Permit { node, challenge, order: Order::Tar { order } }, signers)?;
        self.daemon.ask(node, &Obey::<A>::permitted(permit)).map_err(|error| self.call_error(&error))
    }

    fn upload(&self, source: Source, context: &Context) -> Result<(), Problem> {
        let progress = ProgressDisplay::new(context.screen);
        let mut failure = None;
        let mut stream = FrameWriter::new(Cipher::new(&self.secret), |number, frame| {
            progress.set_bytes("sending", number * FRAME_BYTES as u64, None);
            self.exchange(number, frame, &mut failure).map(drop)
        });
        let sent = source.write_to(&mut stream).and_then(|()| stream.finish());
        let Err(error) = sent else { return Ok(()) };
        let todo = "check the source; the state is as it was";
        Err(failure.unwrap_or_else(|| Problem::bad_input(&self.what, error.to_string(), todo)))
    }

    fn download(&self, destination: Destination, total: u64, context: &Context) -> Result<(), Problem> {
        let progress = ProgressDisplay::new(context.screen);
        let mut failure = None;
        let mut stream = FrameReader::new(Cipher::new(&self.secret), |number| {
            progress.set_bytes("fetching", total.min(number * FRAME_BYTES as u64), Some(total));
            self.exchange(number, Vec::new(), &mut failure)
        });
        let written = destination.fill(&mut stream);
        drop(stream);
        written.map_err(|problem| failure.unwrap_or_else(|| problem.into()))
    }

    /// Makes the call for one frame. It notes a `failure`, since the libraries above it would blame the local file.
    fn exchange(&self, number: u64, frame: Vec<u8>, failure: &mut Option<Problem>) -> io::Result<Vec<u8>> {
        let request = TarFrame { transfer: transfer_id(&Cipher::new(&self.secret)), number, bytes: frame };
        self.daemon.ask_for_bytes(self.machine.node, &request).map_err(|error| {
            *failure = Some(self.call_error(&error));
            io::Error::other(error)
        })
    }

    fn call_error(&self, error: &CallError) -> Problem {
        call_error_with_name(&self.what, error, &self.machine.to_string())
    }
}

impl StateArgs {
    pub(super) fn scope(&self) -> Scope {
        if let Some(name) = &self.volume {
            return Scope::Volume(name.clone());
        }
        self.folder.clone().map_or(Scope::Whole, Scope::Folder)
    }

    /// Secrets are sealed for a machine's key, so an agent that could make one up could read the data.
    pub(super) fn verified_bundle(&self, daemon: &Daemon, context: &Context) -> Result<FleetBundle, Problem> {
        self.own.verify(daemon.bundle()?, &[], context)
    }

    /// Finds the machine among the members of `bundle`. It never chooses among several that have the state `in_use`,
    /// since each has its own.
    pub(super) fn find_machine(
        &self,
        bundle: &FleetBundle,
        in_use: impl FnOnce() -> Result<Vec<NodeId>, Problem>,
        context: &Context,
    ) -> Result<Machine, Problem> {
        let mut machines = machines_in(bundle, context);
        if let Some(text) = &self.machine {
            return Ok(find(text, machines, "member")?);
        }

        let in_use = in_use()?;
        machines.retain(|machine| in_use.contains(&machine.node));
        let why = match &machines[..] {
            [only] => return Ok(only.clone()),
            [] => format!("none is known to have {}", self.component),
            several => format!("{} is on {}", self.component, list(several)),
        };
        Err(Problem::usage("cannot choose a machine", why, "name one with --machine"))
    }
}
