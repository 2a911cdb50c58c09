//! `swell fleet backup`: collects documents, releases, history and state from the members.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;
use std::path::{Path, PathBuf};

use groundswell_api::calls::message::batch_items;
use groundswell_api::calls::{BATCH_ITEMS, CopyView, request};
use groundswell_config::backup::DEFAULT_KEEP_DAYS;
use groundswell_explain::health::member;
use groundswell_history::rollouts::file::ROLLOUTS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{Fact, SignedFact, Statement};
use groundswell_protocol::identity::{KeyPair, NodeId, PublicKey};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::observer::{Meter, Observer};
use groundswell_release::problem::Problem;
use groundswell_state::backup::freshness::{Owner, Shortfall, shortfall};
use groundswell_state::backup::s3::{Bucket, Series, Writer, prune_all};
use groundswell_state::backup::{BackupError, BackupFolder, Contents, SavedOrders, SavedRelease};
use groundswell_state::copies::Head;
use groundswell_state::copies::member::Member;
use groundswell_state::copies::store::{Store, TransferError, transfer};
use groundswell_state::order::Made;
use groundswell_state::restore_points::{is_newer, is_undone};
use groundswell_units::clock::{unix_ms, unix_seconds};
use groundswell_units::formatting::when;
use serde::Serialize;

use super::orders;
use super::under_way::{Uncopied, wait_for_copies};
use crate::backups::{Place, backup_error, copy_error, temporary_folder, unlock};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::copies::{FoundCopy, RecoveryKey, Survey, current_copies, named_owner};
use crate::daemon::Daemon;
use crate::datasets::claims_for;
use crate::fleet::departures::expected_state;
use crate::members::{Machine, describe_members, members_of};

pub struct BackupRequest {
    pub place: Place,
    /// In a bucket, one backup a day is kept for so long.
    pub keep_days: Option<NonZeroU16>,
    pub recovery: RecoveryKey,
    /// The data directory and the public recovery key of the agent that sends this backup, if no operator does.
    pub sender: Option<(PathBuf, PublicKey)>,
}

#[derive(Default, Serialize)]
pub struct BackupReport {
    pub releases: Vec<String>,
    pub release_bytes: u64,
    pub copies: u64,
    pub state_bytes: u64,
    /// When the oldest snapshot of state that is in use was taken. Later writes are not in the backup.
    pub state_unix_ms: Option<u64>,
    pub fetched_bytes: u64,
    pub rollouts: u64,
    pub gaps: Vec<String>,
    pub notes: Vec<String>,
    #[serde(skip)]
    pub is_unsent: bool,
    /// The saved copies of state that is in use, and their owners.
    #[serde(skip)]
    current: Vec<(Head, Machine)>,
}

impl BackupReport {
    /// Reports the copies that no key at hand decrypts. The backup does not record these gaps, since it is
    /// complete for whoever has the keys.
    fn check_keys(&mut self, recovery: &RecoveryKey, context: &Context) {
        for (head, owner) in &self.current {
            let Some(missing) = recovery.missing_for(head, &owner.to_string(), context) else { continue };
            self.gaps.push(format!("{}: {}", missing.what, missing.remedy));
        }
    }
}

/// How the copies fare on each member that has answered.
type Views = BTreeMap<NodeId, Vec<CopyView>>;

/// A backup that is being made.
struct Backup<'a> {
    daemon: &'a Daemon,
    status: Status,
    folder: BackupFolder,
    /// With this, files and state go to a bucket, and the folder holds only documents.
    writer: Option<Writer<'a>>,
    progress: Box<dyn Meter>,
    /// How many bytes have been fetched so far.
    fetched: Cell<u64>,
}

impl BackupRequest {
    pub fn run(&self, context: &Context) -> Result<BackupReport, Problem> {
        match &self.place {
            Place::Folder(_) if self.keep_days.is_some() => Err(only_for_buckets()),
            Place::Folder(path) => {
                let mut report =
                    make(&context.daemon()?, &context.directory, path, None, &*context.observer)?;
                report.check_keys(&self.recovery, context);
                Ok(report)
            }
            Place::Bucket(address) => send(&Bucket::open(address).map_err(backup_error)?, self, context),
        }
    }

    /// Only removes old backups from a bucket. Returns how many.
    pub fn prune(&self, context: &Context) -> Result<u64, Problem> {
        let Place::Bucket(address) = &self.place else { return Err(only_for_buckets()) };
        let bucket = Bucket::open(address).map_err(backup_error)?;
        let key = unlock(&self.recovery, context)?;
        prune_all(&bucket, &key, self.keep_days.unwrap_or(DEFAULT_KEEP_DAYS)).map_err(backup_error)
    }
}

fn only_for_buckets() -> Problem {
    Problem::usage("cannot use --prune or --keep-days", "a directory holds only one backup", "leave it out")
}

/// Backs the fleet up into a bucket, for an agent or for an operator.
fn send(bucket: &Bucket, request: &BackupRequest, context: &Context) -> Result<BackupReport, Problem> {
    let keep_days = request.keep_days.unwrap_or(DEFAULT_KEEP_DAYS);
    let daemon = context.daemon()?;
    let agent = daemon.status()?.node.node;
    let open_writer = |sender: &KeyPair, recovery_key: PublicKey, work: &Path| {
        let series = Series::for_writing(bucket, sender, agent, recovery_key, work.join("cache"));
        series.and_then(|series| Writer::open(series, keep_days)).map_err(backup_error)
    };
    if let Some((data, recovery_key)) = &request.sender {
        let work = data.join("backup");
        let identity = keys::read(&data.join("identity.key"))?;
        let writer = open_writer(&identity, *recovery_key, &work)?;
        // An agent has no fleet directory, and this one reads as empty.
        let directory = FleetDirectory::at(&work);
        return make(&daemon, &directory, &work.join("documents"), Some(writer), &*context.observer);
    }

    let work = temporary_folder(&std::env::temp_dir())?;
    let key = unlock(&request.recovery, context)?;
    let writer = open_writer(&key, key.public(), work.path())?;
    let documents = work.path().join("documents");
    let mut report = make(&daemon, &context.directory, &documents, Some(writer), &*context.observer)?;
    report.check_keys(&request.recovery, context);
    Ok(report)
}

/// Returns the gap that a saved copy leaves, if a restore has undone it.
fn describe_undone(head: &Head, contents: &Contents) -> Option<String> {
    if !is_undone(Made::from(head), &contents.claims) {
        return None;
    }
    let owner = named_owner(head, &contents.machines);
    Some(format!(
        "the current state of {} on {owner}: it was restored or taken over, and has had no copy since",
        head.component
    ))
}

/// Backs the fleet up into the folder `path`, or through it into a bucket.
pub(super) fn make<'a>(
    daemon: &'a Daemon,
    directory: &FleetDirectory,
    path: &Path,
    writer: Option<Writer<'a>>,
    observer: &dyn Observer,
) -> Result<BackupReport, Problem> {
    let bundle = daemon.bundle()?;
    let agent = daemon.member_status(observer)?;
    let mut report = BackupReport::default();
    let backup = Backup {
        daemon,
        status: agent.node,
        folder: BackupFolder::for_writing(path).map_err(backup_error)?,
        writer,
        progress: observer.meter(),
        fetched: Cell::new(0),
    };

    let mut contents = backup.begin(bundle, directory)?;
    for Uncopied { owner, component, snapshot } in
        wait_for_copies(daemon, &members_of(&backup.status), observer)
    {
        let owner = Machine::of(owner, &contents.machines);
        contents
            .gaps
            .push(format!("snapshot {} of {component} on {owner}: its copy is still under way", snapshot.id));
    }
    let survey = {
        let _spinner = observer.spinner("asking the members");
        Survey::of(daemon, &members_of(&backup.status))
    };
    backup.save_releases(&mut contents, &survey.silent, &mut report)?;
    backup.save_state(survey, &mut contents, &mut report)?;
    report.release_bytes = backup.folder.finish(&contents).map_err(backup_error)?;
    if let Some(writer) = &backup.writer {
        backup.finish_in_bucket(writer, &mut contents, &mut report).map_err(backup_error)?;
    }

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
    fn begin(&self, mut bundle: FleetBundle, directory: &FleetDirectory) -> Result<Contents, Problem> {
        let mut machines = Admitted::read(directory)?.with_names_in(&self.status);
        let mut releases = Vec::new();
        let mut earlier_orders = SavedOrders::default();
        let mut exported = directory.all_exported()?;
        let mut history = self.daemon.request(async |client| client.rollouts().await)?;

        if let Some(before) = self.folder.contents().map_err(backup_error)? {
            if let Ok(saved) = self.folder.bundle(&before) {
                bundle = bundle.newer_of(&saved).map_err(|why| {
                    Problem::refused("the agent and the backup disagree", why, "name a new directory")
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
            earlier_orders = before.orders;
        }

        let inventory = bundle.encode_inventory().map(|bytes| self.folder.add_blob(&bytes)).transpose();
        Ok(Contents {
            unix_ms: unix_seconds() * 1_000,
            bundle: self.folder.add_blob(&bundle.encode()).map_err(backup_error)?,
            inventory: inventory.map_err(backup_error)?,
            releases,
            history,
            machines,
            exported,
            orders: orders::save(&self.status, earlier_orders),
            gaps: Vec::new(),
            uncopied: Vec::new(),
            unused: Vec::new(),
            claims: self.folder.claims(),
        })
    }

    fn finish_in_bucket(
        &self,
        writer: &Writer<'_>,
        contents: &mut Contents,
        report: &mut BackupReport,
    ) -> Result<(), BackupError> {
        // The folder remembers releases of earlier runs, whose files this bucket may not have.
        for release in std::mem::take(&mut contents.releases) {
            let chunks = self.folder.all_chunks(std::slice::from_ref(&release))?;
            if chunks.keys().all(|chunk| writer.has(chunk)) {
                contents.releases.push(release);
            } else {
                contents.gaps.push(format!("the files of {}: release it again", release.name()));
            }
        }
        // It would be the newest backup, and a fleet that is being restored looks like this.
        if !contents.releases.iter().any(SavedRelease::is_completed) {
            report.is_unsent = true;
            report.notes.push("no backup was made, since the fleet has no completed release".to_owned());
            if !writer.is_first {
                contents.gaps.push("all releases that earlier backups have".to_owned());
            }
            return Ok(());
        }

        writer.finish(&self.folder, contents)?;
        report.release_bytes += self.folder.all_chunks(&contents.releases)?.values().sum::<u64>();
        if let Err(error) = writer.prune() {
            report.notes.push(format!("old backups were not removed: {error}"));
        }
        Ok(())
    }

    /// Saves each release whose rollout has ended. The `silent` members are not asked for files.
    fn save_releases(
        &self,
        contents: &mut Contents,
        silent: &[NodeId],
        report: &mut BackupReport,
    ) -> Result<(), Problem> {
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
                None => report.notes.push(format!("{name} is saved once its rollout has finished")),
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
    ) -> Result<Option<SavedRelease>, Problem> {
        let what = format!("cannot back up {} {}", rollout.component, rollout.version);
        let asked =
            self.daemon.ask_for_bytes(self.status.node, &request::Outcome { rollout: rollout.rollout });
        let encoded = asked.map_err(|error| error.to_problem(&what))?;
        let facts: Vec<SignedFact> = codec::decode(&encoded).unwrap_or_default();

        // The first two facts are the census and the manifest.
        let mut statements = facts.iter().filter_map(|fact| Fact::read_body(&fact.body, None).ok());
        let (Some((_, Statement::Census(census))), Some((_, Statement::Manifest(manifest)))) =
            (statements.next(), statements.next())
        else {
            return Err(Problem::unreachable(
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
            facts: self.folder.add_blob(&encoded).map_err(backup_error)?,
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
        let into_folder = |batch: &[u8]| self.folder.add_blobs(batch_items(batch).map(|(_, bytes)| bytes));
        if self.folder.read(&tree).is_err() && !self.fetch(&[tree], sources, into_folder)? {
            return Ok(false);
        }
        let mut missing = self.folder.chunks(&tree).map_err(backup_error)?;
        let Some(writer) = &self.writer else {
            missing.retain(|digest, bytes| self.folder.size(digest) != Some(*bytes));
            return self.fetch(&Vec::from_iter(missing.into_keys()), sources, into_folder);
        };

        let wanted: Vec<Digest> = missing.into_keys().filter(|digest| writer.wants(digest)).collect();
        self.fetch(&wanted, sources, |batch| {
            batch_items(batch).map(|(_, bytes)| writer.add_blob(bytes)).collect()
        })?;
        Ok(wanted.iter().all(|digest| writer.has(digest)))
    }

    /// Fetches blobs from each source for as long as it has them. `save` takes a batch, and returns the digests of what is
    /// in it. Returns whether all have arrived.
    fn fetch(
        &self,
        mut rest: &[Digest],
        sources: &[NodeId],
        mut save: impl FnMut(&[u8]) -> Result<Vec<Digest>, BackupError>,
    ) -> Result<bool, Problem> {
        for source in sources {
            while !rest.is_empty() {
                let request = request::Blobs { digests: rest[..rest.len().min(BATCH_ITEMS)].to_vec() };
                let Ok(batch) = self.daemon.ask_for_bytes(*source, &request) else {
                    break;
                };
                let saved = save(&batch).map_err(backup_error)?;
                if saved.is_empty() || !rest.starts_with(&saved) {
                    break;
                }
                rest = &rest[saved.len()..];
                self.count_fetched(batch.len());
            }
        }
        Ok(rest.is_empty())
    }

    /// Saves the current copy of each member's state, and reports what has none.
    fn save_state(
        &self,
        Survey { copies, silent }: Survey,
        contents: &mut Contents,
        report: &mut BackupReport,
    ) -> Result<(), Problem> {
        let members = members_of(&self.status);
        let is_member = |node: &NodeId| members.binary_search(node).is_ok();
        // A fleet that was restored from another backup knows nothing of its former machines' claims.
        contents.claims.retain(|claim| is_member(&claim.owner));
        contents.claims = claims_for(&copies, std::mem::take(&mut contents.claims), &silent, self.daemon);
        for found in
            current_copies(copies, &contents.claims).iter().filter(|found| is_member(&found.copy.head.owner))
        {
            if let Err(error) = self.pull_copy_or_newer(found)? {
                let head = &found.copy.head;
                contents.gaps.push(format!(
                    "the newest state of {} on {}: {error}",
                    head.component,
                    named_owner(head, &contents.machines)
                ));
            }
        }
        if let Err(error) = self.folder.copies.remove_retired(is_member) {
            report.notes.push(format!("old state was not removed: {error}"));
        }

        let heads = match &self.writer {
            Some(writer) => writer.complete_state(&members, &contents.claims).map_err(backup_error)?,
            None => self.folder.current_state_of(&members, &contents.claims),
        };
        report.copies = heads.len() as u64;
        report.state_bytes = heads.iter().map(|head| head.bytes).sum();

        let answering: Vec<NodeId> =
            members.iter().copied().filter(|node| silent.binary_search(node).is_err()).collect();
        let views: Views = self.daemon.answers(&answering, &request::State);
        for head in &heads {
            if self.is_left_behind(head, &heads, &views) {
                contents.unused.push((head.owner, head.component.clone()));
            }
        }
        for head in heads.iter().filter(|head| !contents.is_in_use(head)) {
            let owner = named_owner(head, &contents.machines);
            report.notes.push(format!("{owner} no longer copies {}; its last copy is kept", head.component));
        }
        for head in &heads {
            if contents.is_in_use(head) {
                let gap = describe_undone(head, contents)
                    .or_else(|| self.describe_shortfall(head, &views, &contents.machines));
                contents.gaps.extend(gap);
                report.current.push((head.clone(), named_owner(head, &contents.machines)));
            }
        }
        report.state_unix_ms = report.current.iter().map(|(head, _)| head.unix_ms).min();
        self.report_unseen(&views, &heads, contents)?;
        Self::report_uncopied(views, &heads, contents, report);
        if !silent.is_empty() {
            report.notes.push(format!("{} did not answer", describe_members(&silent, &contents.machines)));
        }
        Ok(())
    }

    /// On a slow line, newer copies may have pushed this one out before its turn has come.
    fn pull_copy_or_newer(&self, found: &FoundCopy) -> Result<Result<(), TransferError>, Problem> {
        let Err(error) = self.pull_copy(found)? else { return Ok(Ok(())) };
        let head = &found.copy.head;
        let mut copies = Survey::of(self.daemon, &found.holders).copies;
        copies.retain(|other| {
            other.copy.head.owner == head.owner && other.copy.head.component == head.component
        });
        match copies.last() {
            Some(latest) if is_newer(&latest.copy.head, head) => self.pull_copy(latest),
            _ => Ok(Err(error)),
        }
    }

    /// Fetches a copy from the first holder that delivers it. The inner error is that of the last holder.
    fn pull_copy(&self, found: &FoundCopy) -> Result<Result<(), TransferError>, Problem> {
        let store: &dyn Store = match &self.writer {
            Some(writer) => writer,
            None => &self.folder.copies,
        };
        let mut outcome = Ok(());
        for holder in &found.holders {
            let holder = Member { line: self.daemon, node: *holder };
            outcome = match transfer(&found.copy, &holder, store, &mut |bytes| self.count_fetched(bytes)) {
                Ok(()) => return Ok(Ok(())),
                // Without the bucket, not even the gap can be recorded.
                Err(TransferError::Target(error)) if self.writer.is_some() => {
                    return Err(copy_error("cannot send the backup", error));
                }
                Err(error) => Err(error),
            };
        }
        Ok(outcome)
    }

    /// Returns the gap that a saved copy leaves, if it is stale or incomplete.
    fn describe_shortfall(&self, head: &Head, views: &Views, names: &Admitted) -> Option<String> {
        let member = member(&self.status, &head.owner)?;
        let owner = match views.get(&head.owner) {
            Some(own) => {
                let view = own.iter().find(|view| view.component == head.component);
                Owner::Answers { view }
            }
            None => Owner::Silent { is_device: member.enrolment.is_device() },
        };

        let state = format!("state of {} on {}", head.component, named_owner(head, names));
        let why = match shortfall(head, owner, unix_ms())? {
            Shortfall::Incomplete(lacks) => {
                let lacks = lacks.as_deref().unwrap_or("its snapshot has left something out");
                return Some(format!("a part of the {state}: {lacks}"));
            }
            Shortfall::Stale(problem) => problem.unwrap_or_else(|| "no newer copy was made".to_owned()),
            Shortfall::Behind => "no member that answers has its newer copies".to_owned(),
            Shortfall::Unconfirmed => "that machine does not answer".to_owned(),
        };
        let made = when(head.unix_ms / 1_000, unix_seconds());
        Some(format!("the current {state}, whose saved copy is from {made}: {why}"))
    }

    /// Whether the fleet or the owner says that this state gets no more copies. Silence alone does not show that.
    fn is_left_behind(&self, head: &Head, heads: &[Head], views: &Views) -> bool {
        let has_ended =
            views.get(&head.owner).map(|own| own.iter().all(|view| view.component != head.component));
        let Some(owner) = member(&self.status, &head.owner) else {
            return false;
        };
        let has_copy = |node: &NodeId| {
            heads.iter().any(|other| other.owner == *node && other.component == head.component)
        };

        let mut has_moved = false;
        for group in self.status.placement.groups.iter().filter(|group| group.component == head.component) {
            let Some(homes) = &group.fixed else { continue };
            if homes.contains(&head.owner) {
                // An agent that is starting lists nothing yet, and only another release can turn copies off.
                return has_ended == Some(true) && group.version != head.version;
            }
            let has_yielded = group.yields_to.iter().any(|later| later.selects(&owner.enrolment));
            if group.audience.selects(&owner.enrolment) && !has_yielded {
                // Until the new machine has a copy, this one is the newest.
                if !homes.iter().all(has_copy) {
                    return false;
                }
                has_moved = true;
            }
        }
        has_ended.unwrap_or(has_moved)
    }

    /// Reports as a gap the state that members without a view should have, and that is not among the saved `heads`.
    fn report_unseen(&self, views: &Views, heads: &[Head], contents: &mut Contents) -> Result<(), Problem> {
        let mut unseen: Vec<_> = self.status.members.iter().map(|member| &member.enrolment).collect();
        // A device is expected to be off.
        unseen.retain(|machine| !views.contains_key(&machine.node) && !machine.is_device());
        if unseen.is_empty() {
            return Ok(());
        }
        let fleet = model::read(Agent { daemon: self.daemon, node: &self.status })?;
        for machine in unseen {
            for component in expected_state(machine, &fleet, &self.status) {
                if heads.iter().all(|head| head.owner != machine.node || head.component != component) {
                    let name = Machine::of(machine.node, &contents.machines);
                    contents.gaps.push(format!(
                        "the state of {component} on {name}: it does not answer, and has no copy"
                    ));
                    contents.uncopied.push((machine.node, component));
                }
            }
        }
        Ok(())
    }

    /// Reports as a gap the state in `views` that is not among the saved `heads`.
    fn report_uncopied(views: Views, heads: &[Head], contents: &mut Contents, report: &mut BackupReport) {
        let saved: BTreeSet<_> = heads.iter().map(|head| (head.owner, &head.component)).collect();
        for (node, own) in views {
            for view in own {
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
