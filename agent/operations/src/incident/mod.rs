//! `swell incident`: one archive with all that somebody else needs to understand a rollout.

mod archive;
mod logs;
mod versions;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use groundswell_api::calls::permit::Order;
use groundswell_api::logs::LINES_MAX;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::{Change, Step};
use groundswell_explain::describe::gates::utc;
use groundswell_explain::describe::{describe_signers, describe_vote};
use groundswell_explain::{Wording, explain_with, past};
use groundswell_history::audit::Entry;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::VoteStatus;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal};
use groundswell_web::feed::Snapshot;
use groundswell_web::page::rollout_file;
use serde_json::json;

use self::archive::{Archive, Contents};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::history::csv::{Sheet, write_entries};
use crate::history::log::Log;
use crate::members::Machine;
use crate::new_file::NewFile;
use crate::rollout::find::{RolloutMatch, RolloutSelector};

/// Writes an archive for investigating a rollout: timeline, votes, measurements, logs and versions
#[derive(Args, Debug)]
#[command(
    after_help = "Each machine removes secrets from its logs. Review them before you share the archive.

EXAMPLES:
  swell incident web                               # its newest rollout
  swell incident 1.2.0 --machine web-7 --out web.tar.gz
  swell incident web --agent ssh://web-1"
)]
pub struct IncidentArgs {
    #[command(flatten)]
    which: RolloutSelector,
    /// The archive [default: incident-COMPONENT-ID.tar.gz]
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace an existing archive
    #[arg(long)]
    force: bool,
    /// Also include this machine's logs, by name or id
    #[arg(long, value_name = "MACHINE")]
    machine: Vec<String>,
    /// Include the logs of this many machines that tried the release, the failed ones first
    #[arg(long, value_name = "N", default_value_t = 20)]
    machines: usize,
    /// How many lines to include from the end of each log
    #[arg(short = 'n', long, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: u32,
}

pub fn run(args: &IncidentArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let snapshot = daemon.request(async |client| Snapshot::take(client).await)?;
    let wording = context.wording(&snapshot.agent.node);
    let incident = Incident::find(&args.which, &snapshot, &wording)?;
    let machines = logs::concerned(args, &incident.votes, &snapshot.agent.node, &wording)?;

    let record = &incident.record;
    let folder = format!("incident-{}-{}", record.component, record.rollout.0.short());
    let path = args.out.clone().unwrap_or_else(|| format!("{folder}.tar.gz").into());
    let mut archive = Archive::new(NewFile::begin(&path, args.force, 0o600)?, folder);
    incident
        .write(&mut archive, &machines, args.lines, &daemon, context)
        .map_err(|error| Problem::writing(&path, &error))?;
    let contents = archive.finish(&path)?;

    let text = render(&path, record, &snapshot, &contents, context.screen);
    let report = json!({
        "path": path.display().to_string(),
        "rollout": record.rollout,
        "files": contents.files,
        "missing": contents.missing,
    });
    Ok(CommandOutput::new(text, &report))
}

/// What the agent knows of the rollout, whether it still tracks it or only has a record.
struct Incident<'a> {
    snapshot: &'a Snapshot,
    wording: &'a Wording,
    record: RolloutRecord,
    votes: Vec<VoteStatus>,
    explanation: String,
    /// The content of `rollout.json`.
    numbers: serde_json::Value,
}

impl<'a> Incident<'a> {
    fn find(which: &RolloutSelector, snapshot: &'a Snapshot, wording: &'a Wording) -> Result<Self, Problem> {
        let status = &snapshot.agent.node;
        which.check_unique(&snapshot.records)?;
        Ok(match which.find(status, || Ok(snapshot.records.to_vec()))? {
            RolloutMatch::Tracked(rollout) => Self {
                snapshot,
                wording,
                votes: rollout.votes.clone(),
                explanation: explain_with(status, rollout, wording),
                numbers: json!(rollout),
                record: RolloutRecord::of(rollout),
            },
            RolloutMatch::Past(record) => Self {
                snapshot,
                wording,
                votes: record.votes.clone(),
                explanation: past::explain(&record, &wording.names),
                numbers: json!(record),
                record: *record,
            },
        })
    }

    /// Adds all files to the archive, with the last `log_lines` of each of `machines`.
    fn write(
        &self,
        archive: &mut Archive,
        machines: &[Machine],
        log_lines: u32,
        daemon: &Daemon,
        context: &Context,
    ) -> io::Result<()> {
        let Self { snapshot, wording, record, .. } = self;
        let steps = daemon.run(async |client| client.timeline(record.rollout, 0).await).unwrap_or_default();
        archive.add("rollout.html", rollout_file(snapshot, wording, record.rollout, &steps).as_bytes())?;
        archive.add_json("rollout.json", &self.numbers)?;
        archive.add("votes.csv", &vote_sheet(&self.votes, &steps, wording)?)?;

        if let Some(why) = snapshot.agent.history.warning() {
            archive.note_missing(format!("the end of the timeline: {why}"));
        }
        match Log::fetch(daemon, context.screen) {
            Ok(mut log) => archive.add("timeline.csv", &timeline(&mut log, record, snapshot)?)?,
            Err(error) => archive.note_missing(format!("timeline: {}: {}", error.what, error.why)),
        }

        versions::add(archive, record, snapshot, daemon)?;
        let order = Order::RedactedLogs { component: record.component.clone(), lines: log_lines };
        logs::add(archive, &order, machines, daemon, snapshot.agent.node.node, context)?;

        // It comes last, since it lists what is missing.
        let readme = readme(self, archive.missing());
        archive.add("README.txt", readme.as_bytes())
    }
}

fn render(
    path: &Path,
    record: &RolloutRecord,
    snapshot: &Snapshot,
    contents: &Contents,
    screen: Screen,
) -> String {
    let logs = count(contents.logs, "machine");
    let mut text = format!(
        "{} {} is in {}, with the logs of {logs}\n",
        record.component,
        record.version,
        screen.strong(&path.display().to_string())
    );
    text.extend(contents.missing.iter().map(|what| format!("missing  {}\n", screen.warn(&literal(what)))));

    let stopped = snapshot
        .records
        .iter()
        .find(|other| other.component == record.component && other.ending == Some(Ending::Stopped));
    if record.ending == Some(Ending::Done)
        && let Some(stopped) = stopped
    {
        let _ = writeln!(
            text,
            "It is done. For {}, which was stopped: swell incident {}",
            stopped.version,
            stopped.rollout.0.short()
        );
    }
    text
}

fn readme(incident: &Incident<'_>, missing: &[String]) -> String {
    let Incident { snapshot, wording, record, explanation, .. } = incident;
    let agent = &snapshot.agent;
    let before =
        versions::previous_release(snapshot, record).map_or("not known", |previous| &previous.version);
    let mut text = format!(
        "{} {} in the fleet {}\n\nrollout  {}\nsigned   {}\nnote     {}\nbefore   {before}\nmade     {} from the view of {}\n\n{explanation}\n\n\
         rollout.html   the rollout's page, with charts\n\
         rollout.json   all its numbers\n\
         timeline.csv   what that agent's history has of it, and of its component since\n\
         votes.csv      each machine's vote, with its numbers and times\n\
         versions.json  the versions before and after, the files that differ, and who runs what now\n\
         logs/          the component's last output on each machine, with known secrets removed\n",
        record.component,
        record.version,
        agent.node.fleet_name,
        record.rollout,
        describe_signers(&record.signed_by),
        record.note,
        utc(agent.now_unix_ms / 1000),
        wording.machine(&agent.node.node),
    );
    text.extend(missing.iter().map(|what| format!("\nmissing: {what}")));
    text + "\n"
}

/// Returns a CSV sheet of the rollout's entries, and of those about its component or about none since it began.
fn timeline(log: &mut Log, record: &RolloutRecord, snapshot: &Snapshot) -> io::Result<Vec<u8>> {
    let stored = snapshot.records.iter().find(|stored| stored.rollout == record.rollout);
    let began = stored.and_then(|stored| stored.began_unix_ms);
    let is_wanted = |entry: &Entry| {
        let is_related = entry.component.as_ref().is_none_or(|name| *name == record.component);
        let is_later = began.is_some_and(|began| entry.unix_ms >= began);
        entry.rollout == Some(record.rollout) || (is_related && is_later)
    };

    let mut sheet = Vec::new();
    write_entries(log, is_wanted, &mut sheet)?;
    Ok(sheet)
}

/// Returns a CSV sheet of each machine's vote, with the times at which the agent heard it change.
fn vote_sheet(votes: &[VoteStatus], steps: &[Step], wording: &Wording) -> io::Result<Vec<u8>> {
    let mut heard: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (at, change) in steps {
        if let Change::Voted(node, state) = change {
            heard.entry(node).or_default().push(format!("{} {}", utc(at / 1000), describe_vote(*state)));
        }
    }

    let mut bytes = Vec::new();
    let headings = [
        "rank",
        "machine",
        "vote",
        "attempt",
        "probes_passed",
        "probes_failed",
        "restarts",
        "slowest_micros",
        "note",
        "heard",
    ];
    let mut sheet = Sheet::new(&mut bytes, &headings)?;

    for VoteStatus { rank, node, state, attempt, numbers, note, .. } in votes {
        sheet.row(&[
            rank.to_string(),
            wording.machine(node),
            state.map_or("none", describe_vote).to_owned(),
            attempt.to_string(),
            numbers.passed.to_string(),
            numbers.failed.to_string(),
            numbers.restarts.to_string(),
            numbers.slowest_micros.to_string(),
            note.clone(),
            heard.remove(node).unwrap_or_default().join(" | "),
        ])?;
    }
    sheet.finish()?;
    Ok(bytes)
}
