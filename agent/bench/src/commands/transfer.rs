//! `swell-bench transfer`: compares swell with other clients, from one publisher to many receivers on capped links.

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::bytes;
use serde::Serialize;

use super::setup::{blob_directory, require_root, stop_on_signal, this_program, unless_interrupted};
use crate::transfers::{CAP, Case, Contender, ContenderResult, Options, Spread, draw, run as measure};

/// Default cases; the performance goals refer to these.
const CASES: [&str; 4] = ["8x64MiB", "16x32MiB", "8x16MiB", "8x64MiB:publisher=1MiB"];
/// Measures the swarm against aria2 and libtorrent, each node in a network namespace of its own
#[derive(Args, Debug)]
#[command(
    after_help = "A case is RECEIVERSxSIZE, and after colons: cap=RATE and publisher=RATE (bytes a second that the kernel lets a \
receiver or the publisher send, 4MiB by default, or none), kill=COUNT (receivers that are killed half-way), \
slow=COUNT (receivers that send at a hundredth of the cap and are not waited for).
The bound is the time that no swarm can beat: size ÷ the publisher's rate, or receivers × size ÷ the total rate if that is longer.
swell can also be compared with `stream`, one stream of our link to each receiver, and `star`, \
plain TCP to each receiver: neither is a swarm, verifies or keeps anything.
Needs root, Linux, iproute2 and util-linux. Cleans up afterwards, even when interrupted.

EXAMPLES:
  swell-bench transfer --against aria2,libtorrent
  swell-bench transfer --case 8x16MiB --runs 3 --svg swarm.svg
  swell-bench transfer --case 1x1GiB:cap=none --against stream,libtorrent --json"
)]
pub(crate) struct TransferArgs {
    /// Compare with these: aria2, libtorrent, libtorrent-super, stream, star
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', value_parser = parse_contender)]
    against: Vec<Contender>,
    /// What to measure; may be repeated [default: 8x64MiB, 16x32MiB, 8x16MiB and 8x64MiB:publisher=1MiB]
    #[arg(long, value_name = "CASE")]
    case: Vec<Case>,
    /// Runs per case and client
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
    /// Draw how the blob fills each node over time
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Directory for temporary blobs [default: memory]
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Run swell over TCP instead of QUIC
    #[arg(long)]
    tcp: bool,
    /// Connect swell's nodes before timing starts, as in a running fleet
    #[arg(long)]
    warm: bool,
}

#[derive(Serialize)]
struct TransferReport {
    measured: Vec<ContenderResult>,
    skipped: Vec<Skipped>,
}

#[derive(Serialize)]
struct Skipped {
    contender: Contender,
    why: String,
}

fn parse_contender(text: &str) -> anyhow::Result<Contender> {
    let names = Contender::OTHERS.map(Contender::name);
    Contender::OTHERS.into_iter().find(|other| other.name() == text).ok_or_else(|| {
        let hint = nearest(text, &names).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        anyhow!("the choices are {}{hint}", names.join(", "))
    })
}

pub(super) fn run(args: &TransferArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    require_root()?;
    let (skipped, options) = args.options()?;

    let progress = ProgressDisplay::new(screen);
    let stop = stop_on_signal()?;
    let total = options.cases.len() * (options.against.len() + 1) * options.runs as usize;
    let done = std::cell::Cell::new(0);
    let on_step = |what: &str| {
        progress.step(what, done.get(), total as u64);
        done.set(done.get() + 1);
    };
    let measured = measure(&options, &stop, &on_step).map_err(|why| {
        let todo = "see `swell-bench transfer --help` for what it needs";
        unless_interrupted(&stop, Problem::local("cannot measure", format!("{why:#}"), todo))
    })?;
    drop(progress);

    if let Some(path) = &args.svg {
        std::fs::write(path, draw(&measured)).map_err(|error| {
            Problem::local(
                format!("cannot write {}", path.display()),
                error.to_string(),
                "choose another path with --svg",
            )
        })?;
    }

    let failed = measured
        .iter()
        .any(|measured| measured.contender == Contender::Swell && !measured.failures.is_empty());
    let report = TransferReport { measured, skipped };
    Ok(CommandOutput::new(render(&report, screen), &report).with_success(!failed))
}

impl TransferArgs {
    /// Returns the clients that cannot run on this machine, and the options for measuring the others.
    fn options(&self) -> Result<(Vec<Skipped>, Options), Problem> {
        let program = this_program()?;
        let mut skipped = Vec::new();
        let mut against = Vec::new();
        for contender in &self.against {
            match contender.unavailable_reason() {
                Some(why) => skipped.push(Skipped { contender: *contender, why }),
                None => against.push(*contender),
            }
        }
        let default =
            || CASES.iter().map(|case| case.parse().expect("BUG: the default cases parse")).collect();
        let cases = if self.case.is_empty() { default() } else { self.case.clone() };
        let directory = blob_directory(self.scratch.as_ref());
        let options =
            Options { cases, against, runs: self.runs, directory, program, tcp: self.tcp, warm: self.warm };
        Ok((skipped, options))
    }
}

fn render(report: &TransferReport, screen: Screen) -> String {
    let mut text = String::new();
    let rows: Vec<[String; 10]> = report.measured.iter().map(row).collect();
    let heading = [
        "CASE",
        "WHO",
        "LAST NODE",
        "OF THE BOUND",
        "SPREAD",
        "PUBLISHER SENT",
        "ON THE WIRE",
        "DUPLICATES",
        "UPLINKS USED",
        "CPU PER GiB",
    ];
    text.push_str(&table(screen, heading, &rows));
    let _ = writeln!(
        text,
        "{}",
        screen.faint(&format!(
            "Medians; caps of {} a second unless the case says otherwise. What the publisher sent is in blobs: payload as it reports it, \
             and all bytes as the kernel counts them. Uplinks used: of what all nodes could have sent until the end, with headers.",
            bytes(CAP)
        ))
    );
    for skipped in &report.skipped {
        let _ = writeln!(
            text,
            "{}",
            screen.warn(&format!("skipped {}: {}", skipped.contender.name(), skipped.why))
        );
    }
    for measured in &report.measured {
        for why in &measured.failures {
            let line = format!("{}, {}: {why}", measured.case, measured.contender.name());
            let _ = writeln!(
                text,
                "{}",
                if measured.contender == Contender::Swell { screen.bad(&line) } else { screen.warn(&line) }
            );
        }
    }
    text
}

fn row(measured: &ContenderResult) -> [String; 10] {
    let median = |figure: Option<Spread>, unit: &str| {
        figure.map_or("-".to_owned(), |spread| format!("{:.2}{unit}", spread.median))
    };
    let ratio = measured.ratio().or(measured.seconds());
    [
        measured.case.to_string(),
        measured.contender.name().to_owned(),
        median(measured.seconds(), " s"),
        median(measured.ratio(), ""),
        ratio.map_or("-".to_owned(), |spread| format!("{:.2}–{:.2}", spread.min, spread.max)),
        median(measured.publisher_payload(), " F"),
        median(measured.publisher_wire(), " F"),
        measured.duplicates().map_or("-".to_owned(), |spread| format!("{:.2} %", spread.median * 100.0)),
        measured.uplinks_used().map_or("-".to_owned(), |used| format!("{:.0} %", used * 100.0)),
        median(measured.cpu_per_gib(), " s"),
    ]
}
