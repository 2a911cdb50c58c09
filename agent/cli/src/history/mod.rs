//! `swell history`: shows, verifies and exports an agent's audit log.

mod filter;

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use groundswell_explain::describe::describe_signers;
use groundswell_history::audit::dora::Figures;
use groundswell_history::audit::verify::Verification;
use groundswell_history::audit::{Entry, Kind};
use groundswell_operations::context::Context;
use groundswell_operations::history::log::Log;
use groundswell_operations::history::{TrustedBundle, csv, entry_time};
use groundswell_operations::new_file::NewFile;
use groundswell_protocol::digest::Digest;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, literal};
use groundswell_web::page::report::Report;

use self::filter::Filter;

const SHOWN: usize = 50;

/// Shows an agent's audit log: releases, signers, commands, verdicts and switches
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
    #[arg(short = 'n', long = "lines", value_name = "N", default_value_t = SHOWN)]
    entries: usize,
    /// Read this instead of asking an agent: an export, an agent's audit.jsonl, or its data directory
    #[arg(long, value_name = "FILE", global = true, conflicts_with = "socket")]
    file: Option<PathBuf>,
    #[command(flatten)]
    filter: Filter,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Verifies the hash chain and all signatures. It needs only the fleet bundle
    #[command(
        after_help = "Exits with 1 if anything was changed. To also detect truncation, note the head hash and pass \
            it to --head next time.

EXAMPLES:
  swell history verify --agent ssh://web-1
  swell history verify web-1.jsonl --dir /etc/groundswell
  swell history verify web-1.jsonl --head 3b1f..."
    )]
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
        /// Write CSV, for spreadsheets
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
    #[command(
        after_help = "Lead time is measured from publishing to completion, since the fleet does not know about commits.

EXAMPLES:
  swell history dora
  swell history dora --component web --since 2027-01 --json"
    )]
    Dora,
}

#[derive(Args, Debug)]
struct TrustArgs {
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
    /// Returns the file to write, or `None` for standard output.
    fn path(&self) -> Option<&Path> {
        self.out.as_deref().filter(|path| *path != Path::new("-"))
    }

    /// Lets `fill` write the output. A file appears whole or not at all.
    fn write(&self, fill: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Problem> {
        let Some(path) = self.path() else { return write_to_stdout(fill) };
        let mut file = NewFile::begin(path, self.force, 0o644)?;
        fill(&mut file).map_err(|error| Problem::writing(path, &error))?;
        file.finish()
    }
}

/// Lets `fill` write to standard output. A closed pipe is no error.
fn write_to_stdout(fill: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Problem> {
    let mut out = BufWriter::new(io::stdout().lock());
    match fill(&mut out).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Err(error) => Err(Problem::writing(Path::new("standard output"), &error)),
    }
}

impl HistoryArgs {
    /// Returns the file to read, or `None` if an agent is to be asked.
    fn path(&self) -> Option<&Path> {
        match &self.verb {
            Some(Verb::Verify { path: Some(path), .. }) => Some(path),
            _ => self.file.as_deref(),
        }
    }

    fn log(&self, context: &Context) -> Result<Log, Problem> {
        match self.path() {
            Some(path) => Log::open(path, context),
            None => Log::fetch(&context.daemon()?, context),
        }
    }

    /// Returns the figures of the chosen months.
    fn dora_figures(&self, log: &mut Log) -> Result<Vec<Figures>, Problem> {
        Ok(log.dora()?.into_iter().filter(|figures| self.filter.matches_month(figures)).collect())
    }
}

pub(crate) fn run(args: &HistoryArgs, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    args.filter.check()?;
    match &args.verb {
        None => screen.print(&list(args, context, screen)?),
        Some(Verb::Verify { trust, .. }) => screen.print(&verify(args, trust, context, screen)?),
        Some(Verb::Export { csv, .. }) if *csv == screen.json => {
            let todo = "--csv is for spreadsheets, --json for programs and for `swell history verify`";
            Err(Problem::usage("cannot export the history", "it needs either --csv or --json", todo))
        }
        Some(Verb::Export { csv: true, out }) => export_csv(args, out, context),
        Some(Verb::Export { csv: false, out }) => export_json(args, out, context),
        Some(Verb::Report { trust, out }) => report(args, trust, out, context, screen),
        Some(Verb::Dora) => screen.print(&dora(args, context, screen)?),
    }
}

fn list(args: &HistoryArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let mut latest = VecDeque::new();
    let mut total = 0;
    args.log(context)?.for_each_entry(|entry| {
        if args.filter.matches(&entry) {
            total += 1;
            latest.push_back(entry);
            if latest.len() > args.entries {
                latest.pop_front();
            }
        }
    })?;

    let names = context.names();
    let rows: Vec<_> = latest.iter().map(|entry| entry_row(entry, &names)).collect();
    let mut text = if total == 0 {
        "there is no such entry; `swell history` without filters shows what there is\n".to_owned()
    } else {
        table(screen, ["ENTRY", "TIME (UTC)", "KIND", "RELEASE", "WHAT"], &rows)
    };
    if total > latest.len() {
        let hint = format!("and {} earlier: -n {total} shows them", total - latest.len());
        let _ = writeln!(text, "{}", screen.faint(&hint));
    }
    Ok(CommandOutput::new(text, &serde_json::json!({ "entries": latest })))
}

fn entry_row(entry: &Entry, names: &Admitted) -> [String; 5] {
    let time = entry_time(entry, if entry.late { " or earlier" } else { "" });
    let mut what = literal(&names.add_names(&entry.what));
    if !entry.signed_by.is_empty() {
        let _ = write!(what, " Signed by {}.", describe_signers(&entry.signed_by));
    }
    [entry.number.to_string(), time, entry.kind.as_str().to_owned(), literal(&entry.subject()), what]
}

fn export_csv(args: &HistoryArgs, out: &OutArgs, context: &Context) -> Result<ExitCode, Problem> {
    let mut log = args.log(context)?;
    out.write(|writer| csv::write_entries(&mut log, |entry| args.filter.matches(entry), writer))?;
    Ok(ExitCode::SUCCESS)
}

fn export_json(args: &HistoryArgs, out: &OutArgs, context: &Context) -> Result<ExitCode, Problem> {
    let mut log = args.log(context)?;
    if args.filter.is_empty() {
        out.write(|writer| log.try_for_each_line("exporting", |line| writer.write_all(line)))?;
        return Ok(ExitCode::SUCCESS);
    }

    out.write(|writer| {
        log.try_for_each_entry(|entry, line| {
            if args.filter.matches(&entry) {
                writer.write_all(line)?;
            }
            Ok(())
        })
    })?;
    let _ = writeln!(io::stderr(), "note: only an export without filters can be verified");
    Ok(ExitCode::SUCCESS)
}

fn dora(args: &HistoryArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let figures = args.dora_figures(&mut args.log(context)?)?;
    let text = if figures.is_empty() {
        "no rollout has finished in this part of the history\n".to_owned()
    } else {
        let headings = Figures::HEADINGS.map(str::to_uppercase);
        let rows: Vec<_> = figures.iter().map(Figures::cells).collect();
        table(screen, headings.each_ref().map(String::as_str), &rows)
    };
    Ok(CommandOutput::new(text, &serde_json::json!({ "figures": figures })))
}

fn verify(
    args: &HistoryArgs,
    trust: &TrustArgs,
    context: &Context,
    screen: Screen,
) -> Result<CommandOutput, Problem> {
    if !args.filter.is_empty() {
        let todo = "leave out --component, --since and --until";
        return Err(Problem::usage(
            "cannot verify a part",
            "only a complete hash chain can be verified",
            todo,
        ));
    }

    let mut log = args.log(context)?;
    let TrustedBundle { bundle, source } = TrustedBundle::for_log(&log, context)?;
    let verification = log.verify(&bundle, trust.head)?;
    let text = verdict(&verification, &source, context, screen);
    Ok(CommandOutput::new(text, &verification).with_success(verification.ok))
}

fn verdict(verification: &Verification, source: &str, context: &Context, screen: Screen) -> String {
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
    screen: Screen,
) -> Result<ExitCode, Problem> {
    if screen.json && out.out.is_none() {
        let why = "it is HTML, and --json needs standard output";
        return Err(Problem::usage("cannot write the report", why, "add --out FILE"));
    }

    let mut log = args.log(context)?;
    let TrustedBundle { bundle, source } = TrustedBundle::for_log(&log, context)?;
    let verification = log.verify(&bundle, trust.head)?;
    let mut entries = Vec::new();
    log.for_each_entry(|entry| {
        let is_routine = matches!(entry.kind, Kind::Wave | Kind::Vote | Kind::Service | Kind::Start);
        if args.filter.matches(&entry) && !is_routine {
            entries.push(entry);
        }
    })?;

    let report = Report {
        bundle: &bundle,
        bundle_source: &source,
        verification: &verification,
        names: &context.names(),
        scope: &args.filter.describe(),
        entries: &entries,
        dora: &args.dora_figures(&mut log)?,
        made_unix_s: unix_seconds(),
    };
    out.write(|out| out.write_all(report.html().as_bytes()))?;
    if out.path().is_some() {
        screen.show(&CommandOutput::new(verdict(&verification, &source, context, screen), &verification))?;
    }
    Ok(if verification.ok { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
