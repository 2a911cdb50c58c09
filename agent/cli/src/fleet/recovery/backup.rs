//! `swell fleet backup`: collects documents, releases, history and state from the members.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_api::calls::message::batch_items;
use groundswell_api::calls::{BATCH_ITEMS, request};
use groundswell_history::rollouts::file::ROLLOUTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_storage::copies::Head;
use groundswell_storage::copies::transfer::pull;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::{ProgressDisplay, spinner};
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;

use super::folder::{BackupFolder, Contents, SavedRelease};
use crate::agents::describe_members;
use crate::context::Context;
use crate::copies::{FoundCopy, Survey, newest, owner_of};
use crate::daemon::Daemon;
use crate::members::{Machine, members_of};

/// Saves all that the fleet needs to come back, except keys
#[derive(Args, Debug)]
#[command(
    after_help = "Needs no key. A later run into the same folder fetches only what is new. Exits with 1 if something \
could not be saved.

EXAMPLES:
  swell fleet backup /backup/shop --agent ssh://web-1"
)]
pub struct BackupArgs {
    /// A new folder, or an earlier backup
    folder: PathBuf,
}

#[derive(Default, Serialize)]
pub(super) struct BackupReport {
    releases: Vec<String>,
    release_bytes: u64,
    copies: u64,
    state_bytes: u64,
    fetched_bytes: u64,
    rollouts: u64,
    gaps: Vec<String>,
    notes: Vec<String>,
}

/// A backup that is being made.
struct Backup<'a> {
    daemon: &'a Daemon,
    status: Status,
    folder: BackupFolder,
    progress: ProgressDisplay,
    /// How many bytes have been fetched so far.
    fetched: Cell<u64>,
}

pub(crate) fn run(args: &BackupArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let report = make(&context.daemon()?, &context.directory, &args.folder, context.screen)?;
    let releases = if report.releases.is_empty() { "none".to_owned() } else { report.releases.join(", ") };
    let mut text = format!(
        "releases {releases} ({})\nstate    {} ({}, encrypted)\nhistory  {}\nsaved in {}, with {} fetched; it holds no keys\n",
        bytes(report.release_bytes),
        count(report.copies, "snapshot"),
        bytes(report.state_bytes),
        count(report.rollouts, "rollout"),
        args.folder.display(),
        bytes(report.fetched_bytes)
    );
    for note in &report.notes {
        text += &format!("note: {note}\n");
    }
    for gap in &report.gaps {
        text += &context.screen.bad(&format!("missing: {gap}\n"));
    }
    Ok(CommandOutput::new(text, &report).with_success(report.gaps.is_empty()))
}

/// Backs the fleet up into the folder `path`.
pub(super) fn make(
    daemon: &Daemon,
    directory: &FleetDirectory,
    path: &Path,
    screen: Screen,
) -> Result<BackupReport, CliError> {
    let bundle = daemon.bundle()?;
    let status = daemon.member_status(screen)?.node;
    let mut report = BackupReport::default();
    let backup = Backup {
        daemon,
        status,
        folder: BackupFolder::for_writing(path)?,
        progress: ProgressDisplay::new(screen),
        fetched: Cell::new(0),
    };

    let mut contents = backup.begin(bundle, directory)?;
    let survey = {
        let _spinner = spinner("asking the members", screen);
        Survey::of(daemon, &members_of(&backup.status))
    };
    backup.save_releases(&mut contents, &survey.silent, &mut report)?;
    backup.save_state(survey, &mut contents, &mut report);
    report.release_bytes = backup.folder.finish(&contents)?;

    let completed = contents.releases.iter().filter(|release| release.is_completed());
    report.releases = completed.map(SavedRelease::name).collect();
    Ok(BackupReport {
        fetched_bytes: backup.fetched.get(),
        rollouts: contents.history.len() as u64,
        gaps: contents.gaps,
        ..report
    })
}

impl Backup<'_> {
    /// Saves the fleet's documents and history. It builds on the backup of before, so that an agent that has lost its data
    /// cannot empty it.
    fn begin(&self, mut bundle: FleetBundle, directory: &FleetDirectory) -> Result<Contents, CliError> {
        let mut machines = Admitted::read(directory)?;
        let mut releases = Vec::new();
        let mut exported = directory.all_exported()?;
        let mut history = self.daemon.request(async |client| client.rollouts().await)?;

        if let Some(before) = self.folder.contents()? {
            if let Ok(saved) = self.folder.bundle(&before) {
                bundle = bundle.newer_of(&saved).map_err(|why| {
                    Problem::refused("the agent and the backup disagree", why, "name a new folder")
                })?;
            }
            machines.merge(&before.machines);
            for (component, order) in before.exported {
                exported.entry(component).and_modify(|known| *known = order.max(*known)).or_insert(order);
            }
            let known: BTreeSet<_> = history.iter().map(|record| record.rollout).collect();
            history.extend(before.history.into_iter().filter(|record| !known.contains(&record.rollout)));
            history.truncate(ROLLOUTS_MAX);
            releases = before.releases;
        }

        Ok(Contents {
            unix_ms: unix_seconds() * 1_000,
            bundle: self.folder.add_blob(&bundle.encode())?,
            inventory: bundle.encode_inventory().map(|bytes| self.folder.add_blob(&bytes)).transpose()?,
            releases,
            history,
            machines,
            exported,
            gaps: Vec::new(),
            uncopied: Vec::new(),
        })
    }

    /// Saves each release whose rollout has ended. The `silent` members are not asked for files.
    fn save_releases(
        &self,
        contents: &mut Contents,
        silent: &[NodeId],
        report: &mut BackupReport,
    ) -> Result<(), CliError> {
        for rollout in &self.status.rollouts {
            let name = format!("{} {}", rollout.component, rollout.version);
            match rollout.ending {
                Some(Ending::Done | Ending::Stopped) => {
                    let Some(saved) = self.save_release(rollout, silent)? else {
                        contents.gaps.push(format!("the files of {name}: no member that answers has them"));
                        continue;
                    };
                    contents.releases.retain(|old| !self.replaces(rollout, old));
                    contents.releases.push(saved);
                }
                Some(_) => {}
                None => report.notes.push(format!("{name} is saved once its rollout has ended")),
            }
        }

        for status in &self.status.components {
            let component = &status.component;
            let is_saved =
                contents.releases.iter().any(|saved| saved.component == *component && saved.is_completed());
            if status.installed.anchor.is_some() && !is_saved {
                contents.gaps.push(format!("a completed release of {component}: release it again"));
            }
        }
        Ok(())
    }

    /// Returns whether the backup can do without `old` once it has `new`.
    fn replaces(&self, new: &RolloutStatus, old: &SavedRelease) -> bool {
        if old.rollout == new.rollout {
            return true;
        }
        let is_successor =
            new.ending == Some(Ending::Done) && old.component == new.component && old.order < new.order;
        // The fleet keeps an earlier release while it is the newest for some audience.
        let is_kept = self
            .status
            .rollouts
            .iter()
            .any(|kept| kept.rollout == old.rollout && !new.select.covers(&kept.select));
        is_successor && !is_kept
    }

    /// Saves a rollout's facts, and its files if it has completed. Returns `None` if those cannot be had.
    fn save_release(
        &self,
        rollout: &RolloutStatus,
        silent: &[NodeId],
    ) -> Result<Option<SavedRelease>, CliError> {
        let what = format!("cannot back up {} {}", rollout.component, rollout.version);
        let asked =
            self.daemon.ask_for_bytes(self.status.node, &request::Outcome { rollout: rollout.rollout });
        let encoded = asked.map_err(|error| CliError::from_call(&what, &error))?;
        let facts: Vec<SignedFact> = codec::decode(&encoded).unwrap_or_default();

        // The first two facts are the census and the manifest.
        let mut statements = facts.iter().filter_map(|fact| Fact::read_body(&fact.body, None).ok());
        let (Some((_, Statement::Census(census))), Some((_, Statement::Manifest(manifest)))) =
            (statements.next(), statements.next())
        else {
            return Err(CliError::new(
                Code::Unreachable,
                what,
                "a newer release replaced it meanwhile, or it needs a newer swell",
                "run the command again",
            ));
        };

        let mut tree = None;
        let mut other_trees = Vec::new();
        if rollout.ending == Some(Ending::Done) {
            tree = Some(manifest.tree);
            other_trees.extend(manifest.trees().skip(1));
        }
        for tree in tree.iter().chain(&other_trees) {
            if !self.save_files(*tree, &self.sources(rollout, silent))? {
                return Ok(None);
            }
        }

        let RolloutStatus { rollout, component, version, order, .. } = rollout.clone();
        Ok(Some(SavedRelease {
            rollout,
            component,
            version,
            order,
            census: census.version,
            facts: self.folder.add_blob(&encoded)?,
            tree,
            other_trees,
        }))
    }

    /// Returns the members to ask for a release's files, the likeliest first.
    fn sources(&self, rollout: &RolloutStatus, silent: &[NodeId]) -> Vec<NodeId> {
        let mut members: Vec<_> = self
            .status
            .members
            .iter()
            .filter(|member| silent.binary_search(&member.enrolment.node).is_err())
            .collect();
        members.sort_by_key(|member| {
            let is_own_agent = member.enrolment.node == self.status.node;
            let has_release = member.installed.iter().any(|installed| installed.rollout == rollout.rollout);
            Reverse((is_own_agent, has_release, member.linked))
        });
        members.iter().map(|member| member.enrolment.node).collect()
    }

    /// Saves a tree's index and the chunks that the backup lacks. Returns whether it has them all now.
    fn save_files(&self, tree: Digest, sources: &[NodeId]) -> Result<bool, Problem> {
        if self.folder.read(&tree).is_err() && !self.fetch(&[tree], sources)? {
            return Ok(false);
        }
        let mut missing = self.folder.chunks(&tree)?;
        missing.retain(|digest, bytes| self.folder.size(digest) != Some(*bytes));
        self.fetch(&Vec::from_iter(missing.into_keys()), sources)
    }

    /// Fetches blobs from each source for as long as it has them. Returns whether all have arrived.
    fn fetch(&self, mut rest: &[Digest], sources: &[NodeId]) -> Result<bool, Problem> {
        for source in sources {
            while !rest.is_empty() {
                let request = request::Blobs { digests: rest[..rest.len().min(BATCH_ITEMS)].to_vec() };
                let Ok(batch) = self.daemon.ask_for_bytes(*source, &request) else {
                    break;
                };
                let saved = self.folder.add_blobs(batch_items(&batch).map(|(_, bytes)| bytes))?;
                if saved.is_empty() || !rest.starts_with(&saved) {
                    break;
                }
                rest = &rest[saved.len()..];
                self.count_fetched(batch.len());
            }
        }
        Ok(rest.is_empty())
    }

    /// Saves the newest copy of each member's state, and reports what has none.
    fn save_state(
        &self,
        Survey { copies, silent }: Survey,
        contents: &mut Contents,
        report: &mut BackupReport,
    ) {
        let members = members_of(&self.status);
        let is_member = |node: &NodeId| members.binary_search(node).is_ok();
        for found in newest(copies).iter().filter(|found| is_member(&found.copy.head.owner)) {
            if let Err(error) = self.pull_copy(found) {
                let head = &found.copy.head;
                contents.gaps.push(format!(
                    "the newest state of {} on {}: {error}",
                    head.component,
                    owner_of(head)
                ));
            }
        }
        if let Err(error) = self.folder.copies.remove_retired(is_member) {
            report.notes.push(format!("old state was not removed: {error}"));
        }

        let heads = self.folder.newest_state_of(&members);
        report.copies = heads.len() as u64;
        report.state_bytes = heads.iter().map(|head| head.bytes).sum();

        let answering: Vec<NodeId> =
            members.iter().copied().filter(|node| silent.binary_search(node).is_err()).collect();
        self.report_uncopied(&answering, &heads, contents, report);
        if !silent.is_empty() {
            report.notes.push(format!("{} did not answer", describe_members(&silent, &contents.machines)));
        }
    }

    /// Fetches a copy from the first holder that delivers it. Fails with the error of the last.
    fn pull_copy(&self, found: &FoundCopy) -> std::io::Result<()> {
        let mut outcome = Ok(());
        for holder in &found.holders {
            let pulled = self.daemon.run(async |client| {
                pull(client, *holder, &found.copy, &self.folder.copies, |bytes| self.count_fetched(bytes))
                    .await
            });
            match pulled {
                Ok(()) => return Ok(()),
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Asks `members` what state they have. What is not among the saved `heads` is a gap.
    fn report_uncopied(
        &self,
        members: &[NodeId],
        heads: &[Head],
        contents: &mut Contents,
        report: &mut BackupReport,
    ) {
        let saved: BTreeSet<_> = heads.iter().map(|head| (head.owner, &head.component)).collect();
        for (node, views) in self.daemon.ask_each(members, &request::State) {
            for view in views.unwrap_or_default() {
                let line = |why: &str| {
                    format!(
                        "copies of {} on {}: {why}",
                        view.component,
                        Machine::of(node, &contents.machines)
                    )
                };
                if saved.contains(&(node, &view.component)) {
                    report.notes.extend(view.problem.as_deref().map(line));
                } else {
                    contents.gaps.push(line(view.problem.as_deref().unwrap_or("none is made yet")));
                    contents.uncopied.push((node, view.component));
                }
            }
        }
    }

    fn count_fetched(&self, bytes: usize) {
        self.fetched.update(|fetched| fetched + bytes as u64);
        self.progress.set_bytes("fetching", self.fetched.get(), None);
    }
}
