//! `swell snapshot import` and `export`.

use std::cell::RefCell;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::calls::tar::{ImportRules, Owners, Scope};
use groundswell_operations::context::Context;
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::snapshot::Subject;
use groundswell_operations::snapshot::export::{self, Exported};
use groundswell_operations::snapshot::import::Import;
use groundswell_operations::transit::destination::Output;
use groundswell_operations::transit::source::Source;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::bytes;

use crate::operate::{self, Command, DryRunArgs, Question};
use crate::options::TrustArgs;
use crate::recovery_key::RecoveryArgs;
use crate::saving;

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
    #[command(flatten)]
    preview: DryRunArgs,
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
    machine: Option<String>,
    /// Only this volume of a container
    #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    volume: Option<String>,
    /// Only this directory of the state: below its state directory, or absolute
    #[arg(long, value_name = "PATH", conflicts_with = "volume")]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    folder: Option<String>,
    #[command(flatten)]
    own: TrustArgs,
}

impl StateArgs {
    pub(super) fn subject(&self) -> Subject {
        let scope = match (&self.volume, &self.folder) {
            (Some(name), _) => Scope::Volume(name.clone()),
            (None, Some(path)) => Scope::Folder(path.clone()),
            (None, None) => Scope::Whole,
        };
        Subject {
            component: self.component.clone(),
            machine: self.machine.clone(),
            scope,
            trust: self.own.trust(),
        }
    }
}

fn parse_owners(text: &str) -> Result<Owners, &'static str> {
    if text == "keep" {
        return Ok(Owners::Kept);
    }
    let number = |text: &str| text.parse::<u32>().map_err(|_| "write numbers, as in 999:999, or keep");
    let (user, group) = text.split_once(':').unwrap_or((text, text));
    Ok(Owners::Given { user: number(user)?, group: number(group)? })
}

pub(super) fn import(args: ImportArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let ImportArgs { state, source: path, owner, outside_links, yes, preview } = args;
    let source =
        if path == Path::new("-") { Source::Tar(Box::new(io::stdin())) } else { Source::open(&path)? };
    let request = Import {
        subject: state.subject(),
        source: RefCell::new(source),
        source_name: path.display().to_string(),
        rules: ImportRules { owners: owner.unwrap_or(Owners::Fitting), allows_outside_links: outside_links },
    };
    operate::run(request, preview.consent_with(yes), context, screen)
}

impl Command for Import {
    fn question(proposal: &Proposal<Self>) -> Option<Question> {
        let import = proposal.operation();
        let subject = import.describe(proposal.facts());
        let text =
            format!("Stop the service, snapshot {subject}, and replace it with {}?", import.source_name);
        Some(Question { text, otherwise: "nothing was imported".to_owned() })
    }

    fn report(finished: Finished<Self>, _: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let Finished { operation, facts, outcome, .. } = finished;
        let imported = outcome.imported.expect("BUG: an import puts its files in place");
        let mut text = format!("filled {} with {}", operation.describe(&facts), bytes(imported.bytes));
        if let Some(id) = imported.replaced {
            text += &format!("; what it replaced is snapshot {id}, kept until `swell snapshot remove`");
        }
        text.push('\n');
        Ok(saving::output(&outcome.saved, &text, serde_json::json!(imported), screen))
    }
}

pub(super) fn export(args: &ExportArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let output = output_to(&args.destination, screen)?;
    let Exported { subject, contents } =
        export::export(&args.state.subject(), args.snapshot, &output, &args.recovery.key(), context)?;
    let text = match &output {
        Output::Pipe(_) => String::new(),
        Output::Path(path) => format!("wrote {subject} to {} ({})\n", path.display(), bytes(contents.bytes)),
    };
    Ok(CommandOutput::new(text, &contents))
}

/// `-` stands for standard output.
pub(super) fn output_to(path: &Path, screen: Screen) -> Result<Output, Problem> {
    if path != Path::new("-") {
        return Ok(Output::Path(path.to_owned()));
    }
    if screen.json || io::stdout().is_terminal() {
        return Err(Problem::usage(
            "nothing was exported",
            "standard output is a terminal, or has JSON",
            "name a file",
        ));
    }
    Ok(Output::Pipe(|| Box::new(io::stdout().lock())))
}
