//! Writes one archive with all that somebody else needs to understand a rollout.

mod archive;
mod logs;
mod versions;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use groundswell_api::calls::permit::Order;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::timeline::{Change, Step};
use groundswell_explain::describe::gates::utc;
use groundswell_explain::describe::{describe_signers, describe_vote};
use groundswell_explain::{Wording, explain_with, past};
use groundswell_history::audit::Entry;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::VoteStatus;
use groundswell_release::problem::Problem;
use groundswell_web::feed::Snapshot;
use groundswell_web::page::rollout_file;
use serde_json::json;

use self::archive::Archive;
pub use self::archive::Contents;
use crate::context::Context;
use crate::daemon::Daemon;
use crate::history::csv::{Sheet, write_entries};
use crate::history::log::Log;
use crate::members::Machine;
use crate::new_file::NewFile;
use crate::rollout::find::{RolloutMatch, RolloutSelector};

pub struct IncidentRequest {
    pub which: RolloutSelector,
    /// Without it, the archive is named after the rollout.
    pub out: Option<PathBuf>,
    /// An archive that exists is replaced.
    pub replaces: bool,
    /// The logs of these machines are included in any case.
    pub named_machines: Vec<String>,
    /// So are those of this many machines that tried the release, the failed ones first.
    pub tried_machines: usize,
    /// How many lines are taken from the end of each log.
    pub lines: u32,
}

pub struct Written {
    pub path: PathBuf,
    pub record: RolloutRecord,
    pub contents: Contents,
    /// If the rollout is done, the operator may have meant this stopped one of the same component.
    pub stopped: Option<RolloutRecord>,
}

impl IncidentRequest {
    pub fn write(&self, context: &Context) -> Result<Written, Problem> {
        let daemon = context.daemon()?;
        let snapshot = daemon.request(async |client| Snapshot::take(client).await)?;
        let wording = context.wording(&snapshot.agent.node);
        let incident = Incident::find(&self.which, &snapshot, &wording)?;
        let machines = logs::concerned(self, &incident.votes, &snapshot.agent.node, &wording)?;

        let record = incident.record.clone();
        let folder = format!("incident-{}-{}", record.component, record.rollout.0.short());
        let path = self.out.clone().unwrap_or_else(|| format!("{folder}.tar.gz").into());
        let mut archive = Archive::new(NewFile::begin(&path, self.replaces, 0o600)?, folder);
        incident
            .write(&mut archive, &machines, self.lines, &daemon, context)
            .map_err(|error| Problem::writing(&path, &error))?;
        let contents = archive.finish(&path)?;

        let mut stopped = None;
        if record.ending == Some(Ending::Done) {
            let mut others = snapshot.records.iter().filter(|other| other.component == record.component);
            stopped = others.find(|other| other.ending == Some(Ending::Stopped)).cloned();
        }
        Ok(Written { path, record, contents, stopped })
    }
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
        match Log::fetch(daemon, context) {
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
