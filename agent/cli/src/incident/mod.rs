//! `swell incident`: one archive with all that somebody else needs to understand a rollout.

mod logs;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

use crate::context::Context;
use crate::new_file::NewFile;
use clap::{Args, value_parser};
use flate2::Compression;
use flate2::write::GzEncoder;
use groundswell_api::diff::DiffRequest;
use groundswell_api::logs::LINES_MAX;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::{Change, Step};
use groundswell_explain::describe::gates::utc;
use groundswell_explain::describe::{describe_signers, describe_vote};
use groundswell_explain::past::{self, release_names};
use groundswell_explain::{Wording, explain_with};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::VoteStatus;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen, literal};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;
use groundswell_web::feed::Snapshot;
use groundswell_web::page::rollout_file;
use serde_json::json;

use crate::daemon::Daemon;
use crate::history::csv::{Sheet, write_entries};
use crate::history::log::Log;
use crate::rollout::find::{RolloutMatch, RolloutSelector};

/// Writes one archive about a rollout: timeline, votes, numbers, logs and versions
#[derive(Args, Debug)]
#[command(after_help = "Each machine removes secrets from its logs. Read them before you pass them on.

EXAMPLES:
  swell incident web                               # its newest rollout
  swell incident 1.2.0 --machine web-7 --out web.tar.gz
  swell incident web --agent ssh://web-1")]
pub struct IncidentArgs {
    #[command(flatten)]
    which: RolloutSelector,
    /// The archive [default: incident-COMPONENT-ID.tar.gz]
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Replace an existing archive
    #[arg(long)]
    force: bool,
    /// Also take this machine's logs, by name or id
    #[arg(long, alias = "on", value_name = "MACHINE")]
    machine: Vec<String>,
    /// Take the logs of so many machines that tried the release, the failed ones first
    #[arg(long, value_name = "N", default_value_t = 20)]
    machines: usize,
    /// The last lines of each log
    #[arg(short = 'n', long, value_name = "N", default_value_t = 2_000)]
    #[arg(value_parser = value_parser!(u32).range(..=i64::from(LINES_MAX)))]
    lines: u32,
}

/// A part that cannot be had is named, and keeps no other out.
struct Archive {
    tar: tar::Builder<GzEncoder<NewFile>>,
    folder: String,
    files: Vec<String>,
    missing: Vec<String>,
}

impl Archive {
    fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(unix_seconds());
        self.files.push(name.to_owned());
        self.tar.append_data(&mut header, format!("{}/{name}", self.folder), content)
    }

    fn add_json(&mut self, name: &str, value: &impl serde::Serialize) -> io::Result<()> {
        self.add(name, &serde_json::to_vec_pretty(value)?)
    }
}

pub(crate) fn run(args: &IncidentArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let snapshot = daemon.request(async |client| Snapshot::take(client).await)?;
    let status = &snapshot.agent.node;
    let wording = context.wording(&snapshot.agent.node);
    args.which.check_unique(&snapshot.records)?;
    let (record, votes, explanation, numbers) =
        match args.which.find(status, || Ok(snapshot.records.to_vec()))? {
            RolloutMatch::Tracked(one) => {
                (RolloutRecord::of(one), one.votes.clone(), explain_with(status, one, &wording), json!(one))
            }
            RolloutMatch::Past(one) => {
                ((*one).clone(), one.votes.clone(), past::explain(&one, &wording.names), json!(one))
            }
        };
    let machines = logs::concerned(args, &votes, status, &wording)?;
    let folder = format!("incident-{}-{}", record.component, record.rollout.0.short());
    let path = args.out.clone().unwrap_or_else(|| format!("{folder}.tar.gz").into());
    let tar =
        tar::Builder::new(GzEncoder::new(NewFile::begin(&path, args.force, 0o600)?, Compression::default()));
    let mut archive = Archive { tar, folder, files: Vec::new(), missing: Vec::new() };
    archive
        .missing
        .extend(snapshot.agent.history.warning().map(|why| format!("the end of the timeline: {why}")));
    let steps = daemon.run(async |client| client.timeline(record.rollout, 0).await).unwrap_or_default();

    let mut fill = || {
        archive.add("rollout.html", rollout_file(&snapshot, &wording, record.rollout, &steps).as_bytes())?;
        archive.add_json("rollout.json", &numbers)?;
        archive.add("votes.csv", &vote_sheet(&votes, &steps, &wording)?)?;
        match Log::fetch(&daemon, context.screen) {
            Ok(mut log) => archive.add("timeline.csv", &timeline(&mut log, &record, &snapshot)?)?,
            Err(error) => archive.missing.push(format!("timeline: {}: {}", error.what, error.why)),
        }
        let versions = versions(&daemon, &snapshot, &record);
        if versions["changes"]["not_known"].is_string() {
            let todo = "compare the two build folders, or ask an agent that has both";
            archive
                .missing
                .push(format!("the files that differ: this agent no longer has both versions; {todo}"));
        }
        archive.add_json("versions.json", &versions)?;
        logs::add(&mut archive, args, &daemon, &machines, (status.node, &record.component), context)?;
        let summary = summary(&archive, &record, &snapshot, &explanation, &wording);
        archive.add("README.txt", summary.as_bytes())
    };
    let failed = |error| Problem::writing(&path, &error);
    fill().map_err(failed)?;
    let Archive { tar, files, missing, .. } = archive;
    tar.into_inner().and_then(GzEncoder::finish).map_err(failed)?.finish()?;
    let text = outcome(&path, &record, &snapshot, (&files, &missing), context.screen);
    Ok(CommandOutput::new(
        text,
        &json!({ "path": path.display().to_string(), "rollout": record.rollout, "files": files, "missing": missing }),
    ))
}

fn outcome(
    path: &Path,
    record: &RolloutRecord,
    snapshot: &Snapshot,
    (files, missing): (&[String], &[String]),
    screen: Screen,
) -> String {
    let logs = count(files.iter().filter(|name| name.starts_with("logs/")).count() as u64, "machine");
    let mut text = format!(
        "{} {} is in {}, with the logs of {logs}\n",
        record.component,
        record.version,
        screen.strong(&path.display().to_string())
    );
    text.extend(missing.iter().map(|what| format!("missing  {}\n", screen.warn(&literal(what)))));
    let stopped = snapshot
        .records
        .iter()
        .find(|one| one.component == record.component && one.ending == Some(Ending::Stopped));
    if let Some(stopped) = stopped.filter(|_| record.ending == Some(Ending::Done)) {
        let _ = writeln!(
            text,
            "It is done. For {}, which was stopped: swell incident {}",
            stopped.version,
            stopped.rollout.0.short()
        );
    }
    text
}

/// The release that machines ran before this one.
fn before<'a>(snapshot: &'a Snapshot, record: &RolloutRecord) -> Option<&'a RolloutRecord> {
    let is_earlier = |one: &&RolloutRecord| {
        one.component == record.component && one.order < record.order && one.ending == Some(Ending::Done)
    };
    snapshot.records.iter().filter(is_earlier).max_by_key(|one| one.order)
}

fn summary(
    archive: &Archive,
    record: &RolloutRecord,
    snapshot: &Snapshot,
    explanation: &str,
    wording: &Wording,
) -> String {
    let agent = &snapshot.agent;
    let before = before(snapshot, record).map_or("not known", |one| &one.version);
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
    text.extend(archive.missing.iter().map(|what| format!("\nmissing: {what}")));
    text + "\n"
}

fn timeline(log: &mut Log, record: &RolloutRecord, snapshot: &Snapshot) -> io::Result<Vec<u8>> {
    let began =
        snapshot.records.iter().find(|one| one.rollout == record.rollout).and_then(|one| one.began_unix_ms);
    let mut sheet = Vec::new();
    write_entries(
        log,
        |entry| {
            let is_near = entry.component.as_ref().is_none_or(|name| *name == record.component);
            entry.rollout == Some(record.rollout)
                || is_near && began.is_some_and(|began| entry.unix_ms >= began)
        },
        &mut sheet,
    )?;
    Ok(sheet)
}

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

/// Names the files that differ, and not their content, which may hold secrets.
fn versions(daemon: &Daemon, snapshot: &Snapshot, record: &RolloutRecord) -> serde_json::Value {
    let status = &snapshot.agent.node;
    let before = before(snapshot, record);
    let describe = |one: &RolloutRecord| json!({ "version": one.version, "rollout": one.rollout, "order": one.order, "signed_by": one.signed_by, "note": one.note });
    let changes = before.map(|before| {
        let request = DiffRequest {
            from: before.version.clone(),
            to: record.version.clone(),
            path: String::new(),
            stat: true,
        };
        let compared = daemon.run(async |client| client.diff(&record.component, &request).await);
        compared.map_or_else(|error| json!({ "not_known": error.why }), |compared| json!(compared.diff))
    });
    let names = release_names(status, &snapshot.records);
    let prefix = format!("{} ", record.component);
    let mut running: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in &status.members {
        let versions =
            member.installed.iter().filter_map(|one| names.get(&one.rollout)?.strip_prefix(&prefix));
        versions.for_each(|version| running.entry(version).or_default().push(member.enrolment.node.short()));
    }
    json!({ "before": before.map(describe), "after": describe(record), "changes": changes, "running_now": running })
}
