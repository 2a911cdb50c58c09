//! `swell history`: shows, verifies and exports an agent's audit log.

pub(crate) mod csv;
mod filter;
pub(crate) mod log;

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use crate::context::Context;
use crate::new_file::NewFile;
use clap::{Args, Subcommand};
use groundswell_explain::describe::describe_signers;
use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::dora::{Dora, Figures};
use groundswell_history::audit::verify::{Verification, Verifier};
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::digest::Digest;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, literal, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;
use groundswell_web::page::report::Report;

use self::filter::Filter;
use self::log::Log;

const SHOWN: usize = 50;

/// Shows what an agent saw happen: releases, signers, commands, verdicts and switches
#[derive(Args, Debug)]
#[command(after_help = "Times are UTC.

EXAMPLES:
  swell history
  swell history --component web --since 2027-01 -n 1000
  swell history verify")]
pub struct HistoryArgs {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// How many of the latest entries to show
    #[arg(short = 'n', long = "lines", alias = "entries", value_name = "N", default_value_t = SHOWN)]
    entries: usize,
    /// Ask no agent, and read this: an export, an agent's audit.jsonl, or its data folder
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "socket")]
    file: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Checks the chain of hashes and all signatures; needs only the fleet's bundle
    #[command(after_help = "Exits with 1 if anything was changed. To find a lost end too, note the head.

EXAMPLES:
  swell history verify --agent ssh://web-1
  swell history verify web-1.jsonl --dir /etc/groundswell
  swell history verify web-1.jsonl --head 3b1f...")]
    Verify {
        /// The same as --file
        #[arg(value_name = "FILE")]
        path: Option<PathBuf>,
        #[command(flatten)]
        trust: TrustArgs,
    },
    /// Writes the entries as CSV, or with --json as the signed lines that `verify` takes
    #[command(after_help = "EXAMPLES:
  swell history export --json --out web-1.jsonl
  swell history export --csv --since 2027-01 --until 2027-03 > q1.csv")]
    Export {
        /// For spreadsheets
        #[arg(long)]
        csv: bool,
        #[command(flatten)]
        out: OutArgs,
    },
    /// Writes a compliance report as one HTML page
    #[command(after_help = "Exits with 1 if the history does not verify; the page says so too.

EXAMPLES:
  swell history report --out report.html
  swell history report --file web-1.jsonl --since 2027 --until 2027 > 2027.html")]
    Report {
        #[command(flatten)]
        trust: TrustArgs,
        #[command(flatten)]
        out: OutArgs,
    },
    /// Shows the four DORA figures by component and month
    #[command(after_help = "Lead time runs from publishing to done: the fleet knows of no commits.

EXAMPLES:
  swell history dora
  swell history dora --component web --since 2027-01 --json")]
    Dora,
}

#[derive(Args, Debug)]
struct TrustArgs {
    /// An older way to say what --dir does.
    #[arg(long, value_name = "FILE", hide = true)]
    bundle: Option<PathBuf>,
    /// A hash from an earlier verification, which must still be in the chain
    #[arg(long, value_name = "HASH", value_parser = |text: &str| text.trim().to_lowercase().parse::<Digest>())]
    head: Option<Digest>,
}

#[derive(Args, Debug)]
struct OutArgs {
    /// Write to this file instead of standard output
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace an existing file
    #[arg(long, requires = "out")]
    force: bool,
}

impl OutArgs {
    /// A file appears whole or not at all. A closed pipe is no error.
    fn write(&self, fill: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Problem> {
        let Some(path) = self.out.as_deref().filter(|path| *path != Path::new("-")) else {
            let mut out = BufWriter::new(io::stdout().lock());
            let failure = fill(&mut out)
                .and_then(|()| out.flush())
                .err()
                .filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
            return failure
                .map_or(Ok(()), |error| Err(Problem::writing(Path::new("standard output"), &error)));
        };
        let mut file = NewFile::begin(path, self.force, 0o644)?;
        fill(&mut file).map_err(|error| Problem::writing(path, &error))?;
        file.finish()
    }
}

impl HistoryArgs {
    fn path(&self) -> Option<&Path> {
        match &self.verb {
            Some(Verb::Verify { path: Some(path), .. }) => Some(path),
            _ => self.file.as_deref(),
        }
    }

    fn log(&self, context: &Context) -> Result<Log, CliError> {
        match self.path() {
            Some(path) => Ok(Log::open(path, context.screen)?),
            None => Log::fetch(&context.daemon()?, context.screen),
        }
    }

    /// Also says where the bundle is from.
    fn verify(
        &self,
        trust: &TrustArgs,
        log: &mut Log,
        context: &Context,
    ) -> Result<(Verification, FleetBundle, String), CliError> {
        let path = trust.bundle.clone().unwrap_or_else(|| context.directory.bundle_path());
        let path = if path.is_dir() { FleetDirectory::at(&path).bundle_path() } else { path };
        let (bundle, source) = match (trust.bundle.is_some() || context.has_directory(), self.path()) {
            (true, _) => (FleetBundle::read(&path)?, path.display().to_string()),
            (false, None) => (context.daemon()?.bundle()?, "the agent's own bundle".to_owned()),
            (false, Some(_)) => {
                let why = "there is no fleet/fleet.bundle here";
                return Err(Problem::not_found(
                    "cannot verify the history",
                    why,
                    "name the folder with the fleet's bundle with --dir",
                )
                .into());
            }
        };
        let mut verifier = Verifier::new(bundle.clone(), trust.head);
        let read = log.lines("verifying", |line| {
            verifier.add(line);
            Ok(())
        });
        read.map_err(|error| log.unreadable(&error))?;
        Ok((verifier.finish(), bundle, source))
    }

    /// A rollback can come months after its release, so all entries count.
    fn dora(&self, log: &mut Log) -> Result<Vec<Figures>, Problem> {
        let mut dora = Dora::default();
        log.entries(|entry| dora.add(&entry))?;
        Ok(dora.finish().into_iter().filter(|figures| self.filter.takes_month(figures)).collect())
    }
}

pub(crate) fn run(args: &HistoryArgs, context: &Context) -> Result<ExitCode, CliError> {
    let screen = context.screen;
    args.filter.check()?;
    match &args.verb {
        None => screen.print(&list(args, context)?),
        Some(Verb::Verify { trust, .. }) => {
            if !args.filter.is_empty() {
                return Err(Problem::usage(
                    "cannot verify a part",
                    "a chain holds only whole",
                    "leave out --component, --since and --until",
                )
                .into());
            }
            let (verification, _, source) = args.verify(trust, &mut args.log(context)?, context)?;
            screen.print(
                &CommandOutput::new(verdict(&verification, &source, context), &verification)
                    .with_success(verification.ok),
            )
        }
        Some(Verb::Export { csv, .. }) if *csv == screen.json => {
            let todo = "--csv is for spreadsheets, --json for programs and for `swell history verify`";
            Err(Problem::usage("cannot export the history", "it needs either --csv or --json", todo).into())
        }
        Some(Verb::Export { csv: true, out }) => {
            let mut log = args.log(context)?;
            out.write(|out| csv::write_entries(&mut log, |entry| args.filter.takes(entry), out))?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Verb::Export { csv: false, out }) => {
            let mut log = args.log(context)?;
            out.write(|out| match args.filter.is_empty() {
                true => log.lines("exporting", |line| out.write_all(line)),
                false => log
                    .each(|entry, line| if args.filter.takes(&entry) { out.write_all(line) } else { Ok(()) }),
            })?;
            if !args.filter.is_empty() {
                let _ = writeln!(io::stderr(), "note: only an export without filters can be verified");
            }
            Ok(ExitCode::SUCCESS)
        }
        Some(Verb::Report { trust, out }) => report(args, trust, out, context),
        Some(Verb::Dora) => {
            let figures = args.dora(&mut args.log(context)?)?;
            let heading = Figures::HEADINGS.map(str::to_uppercase);
            let text = match figures.is_empty() {
                true => "no rollout has ended in this part of the history\n".to_owned(),
                false => table(
                    screen,
                    heading.each_ref().map(String::as_str),
                    &figures.iter().map(Figures::cells).collect::<Vec<_>>(),
                ),
            };
            screen.print(&CommandOutput::new(text, &serde_json::json!({ "figures": figures })))
        }
    }
}

fn list(args: &HistoryArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let mut latest = VecDeque::new();
    let mut all = 0;
    args.log(context)?.entries(|entry| {
        if args.filter.takes(&entry) {
            all += 1;
            latest.push_back(entry);
            latest.drain(..latest.len().saturating_sub(args.entries));
        }
    })?;
    let names = context.names();
    let row = |one: &Entry| {
        let signers = if one.signed_by.is_empty() {
            String::new()
        } else {
            format!(" Signed by {}.", describe_signers(&one.signed_by))
        };
        let time = utc(one.unix_ms / 1000).replace(" UTC", if one.late { " or earlier" } else { "" });
        [
            one.number.to_string(),
            time,
            one.kind.as_str().to_owned(),
            literal(&one.subject()),
            literal(&names.add_names(&one.what)) + &signers,
        ]
    };
    let mut text = table(
        context.screen,
        ["ENTRY", "TIME (UTC)", "KIND", "RELEASE", "WHAT"],
        &latest.iter().map(row).collect::<Vec<_>>(),
    );
    if all == 0 {
        text = "there is no such entry; `swell history` without filters shows what there is\n".to_owned();
    } else if all > latest.len() {
        let _ = writeln!(
            text,
            "{}",
            context.screen.faint(&format!("and {} earlier: -n {all} shows them", all - latest.len()))
        );
    }
    Ok(CommandOutput::new(text, &serde_json::json!({ "entries": latest })))
}

fn verdict(verification: &Verification, source: &str, context: &Context) -> String {
    let screen = context.screen;
    let names = context.names();
    let Verification { entries, documents, head, machines, fault, notes, .. } = verification;
    let mut text = match fault {
        Some(fault) => format!("{} line {}: {}\n", screen.bad("NOT INTACT"), fault.line, fault.why),
        None => format!(
            "{} {entries} {} by {}, with {} verified against {source}\nhead   {}\n",
            screen.good("intact"),
            if *entries == 1 { "entry" } else { "entries" },
            machines.iter().map(|node| names.describe(node)).collect::<Vec<_>>().join(", "),
            count(*documents, "signed document"),
            head.map(|head| head.to_string()).unwrap_or_default()
        ),
    };
    text.extend(notes.iter().map(|note| format!("note   {}\n", screen.warn(&literal(note)))));
    text
}

fn report(
    args: &HistoryArgs,
    trust: &TrustArgs,
    out: &OutArgs,
    context: &Context,
) -> Result<ExitCode, CliError> {
    let screen = context.screen;
    if screen.json && out.out.is_none() {
        return Err(Problem::usage(
            "cannot write the report",
            "it is HTML, and --json needs standard output",
            "add --out FILE",
        )
        .into());
    }
    let mut log = args.log(context)?;
    let mut entries = Vec::new();
    let (verification, bundle, source) = args.verify(trust, &mut log, context)?;
    let is_wanted = |entry: &Entry| {
        args.filter.takes(entry)
            && !matches!(entry.kind, Kind::Wave | Kind::Vote | Kind::Service | Kind::Start)
    };
    log.entries(|entry| entries.extend(Some(entry).filter(is_wanted)))?;
    let report = Report {
        bundle: &bundle,
        bundle_source: &source,
        verification: &verification,
        names: &context.names(),
        scope: &args.filter.describe(),
        entries: &entries,
        dora: &args.dora(&mut log)?,
        made_unix_s: unix_seconds(),
    };
    out.write(|out| out.write_all(report.html().as_bytes()))?;
    if out.out.as_deref().is_some_and(|path| path != Path::new("-")) {
        screen.print(&CommandOutput::new(verdict(&verification, &source, context), &verification))?;
    }
    Ok(if verification.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
