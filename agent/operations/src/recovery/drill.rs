//! `swell fleet drill`: restores a backup onto agents on this machine, and times it.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Signing, Status};
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_state::backup::Contents;
use groundswell_state::backup::freshness::LOSS_MAX;
use groundswell_state::backup::s3::Extent;
use groundswell_state::copies::{Cipher, Head};
use groundswell_state::restore_points::At;
use groundswell_storage::join_record::JoinRecord;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;
use serde::Serialize;

use super::backup;
use super::orders::MissingOrders;
use super::pairing::Losses;
use super::reseal;
use super::scratch::Scratch;
use super::succession::Resources;
use super::upload::upload_releases;
use crate::backups::{OpenBackup, Place, backup_error};
use crate::context::Context;
use crate::copies::{RecoveryKey, named_owner};
use crate::daemon::Daemon;
use crate::fleet::documents::Documents;
use crate::fleet::editor::Editor;
use crate::fleet::token::{Invitee, Terms};
use crate::secrets_key::SecretsKey;

const MACHINES: u32 = 3;
const RESTORE_MAX: Duration = Duration::from_secs(2 * 3_600);

pub struct DrillRequest {
    /// Without it, a new backup is made.
    pub backup: Option<Place>,
    pub at: Option<At>,
    /// The directory for temporary files.
    pub scratch: PathBuf,
    pub recovery: RecoveryKey,
    pub secrets_key: SecretsKey,
}

#[derive(Serialize)]
pub struct Step {
    pub what: String,
    pub ms: u64,
}

#[derive(Serialize)]
pub struct DrillReport {
    pub passed: bool,
    pub steps: Vec<Step>,
    pub restore_ms: u64,
    pub lost_ms: u64,
    pub oldest: String,
    pub gaps: Vec<String>,
}

/// A drill under way, with the steps that it has timed so far.
struct Drill<'a> {
    scratch: Scratch,
    backup: &'a OpenBackup,
    keys: &'a [AnySigner],
    recovery: &'a RecoveryKey,
    context: &'a Context,
    began: Instant,
    steps: Vec<Step>,
}

pub fn run(request: &DrillRequest, context: &Context) -> Result<DrillReport, Problem> {
    let real = &context.directory;
    let keys = context.keys(RoleName::Enrol)?;
    let scratch =
        Scratch::new(&request.scratch).map_err(|error| Problem::writing(&request.scratch, &error))?;
    let fresh = scratch.path.join("backup");
    if request.backup.is_none() {
        backup::make(&context.daemon()?, real, &fresh, None, &*context.observer)?;
    }
    let now_ms = unix_seconds() * 1_000;
    // Fetching the backup is a part of the way back.
    let began = Instant::now();
    let recovery = &request.recovery;
    let place = request.backup.clone().unwrap_or(Place::Folder(fresh));
    let opened = place.open(request.at, Extent::All, &scratch.path, recovery, context)?;
    let OpenBackup { folder, contents, .. } = &opened;

    let bundle = folder.bundle(contents).map_err(backup_error)?;
    let directory = scratch_directory(&scratch, &bundle, contents, real)?;
    let newest = directory.read_bundle()?;
    let mut members = newest.census().map(|census| census.member_ids().nodes).unwrap_or_default();
    let heads = folder.current_state_of(&members, &contents.claims);
    let in_use: Vec<Head> = heads.iter().filter(|head| contents.is_in_use(head)).cloned().collect();
    // Only the first few members are replaced, so those with state go first.
    members.sort_by_cached_key(|node| in_use.binary_search_by_key(node, |head| head.owner).is_err());

    let mut drill =
        Drill { scratch, backup: &opened, keys: &keys, recovery, context, began, steps: Vec::new() };
    drill.verify(&heads)?;
    let mut gaps = drill.restore(&directory, &members, &heads)?;
    // A backup from before 0.5.0 may hold an incomplete copy without noting a gap.
    if contents.gaps.is_empty() {
        for head in in_use.iter().filter(|head| head.is_incomplete) {
            let owner = named_owner(head, &contents.machines);
            gaps.push(format!("a part of the state of {} on {owner}", head.component));
        }
    }
    gaps.extend(reseal::check(folder, &bundle, &request.secrets_key, context).map_err(backup_error)?);
    // The drill's agents get no orders, since a pin or a drain would keep releases from them.
    if let Err(error) = MissingOrders::find(&contents.orders, None, &newest, context) {
        gaps.push(error.why);
    }

    Ok(DrillReport::new(drill.steps, gaps, contents, &in_use, now_ms))
}

/// Makes a fleet directory for the drill from the backup, so that the `real` one stays as it is.
fn scratch_directory(
    scratch: &Scratch,
    saved: &FleetBundle,
    contents: &Contents,
    real: &FleetDirectory,
) -> Result<FleetDirectory, Problem> {
    let directory = FleetDirectory::at(&scratch.path.join("fleet"));
    Documents { bundle: saved.clone(), names: contents.machines.clone() }.write(&directory)?;
    if real.bundle_path().exists() {
        // The keys may have been rotated since.
        let newest = real.read_bundle()?.newer_of(saved).map_err(|why| {
            Problem::refused("the fleet directory and the backup disagree", why, "name another --dir")
        })?;
        Documents { bundle: newest, names: Admitted::default() }.write(&directory)?;
    }
    Ok(directory)
}

impl DrillReport {
    /// Judges a drill. What would be lost is all since the oldest of the backup and its snapshots, `heads`.
    fn new(steps: Vec<Step>, gaps: Vec<String>, contents: &Contents, heads: &[Head], now_ms: u64) -> Self {
        let states = heads.iter().map(|head| {
            (
                head.unix_ms,
                format!("the state of {} on {}", head.component, named_owner(head, &contents.machines)),
            )
        });
        let (since, oldest) = states.fold((contents.unix_ms, "the backup".to_owned()), Ord::min);
        let restore_ms = steps.iter().map(|step| step.ms).sum();
        let lost_ms = now_ms.saturating_sub(since);
        let passed = gaps.is_empty()
            && Duration::from_millis(restore_ms) <= RESTORE_MAX
            && Duration::from_millis(lost_ms) <= LOSS_MAX;
        Self { passed, steps, restore_ms, lost_ms, oldest, gaps }
    }
}

impl Drill<'_> {
    /// Reads everything before it reports damage, so that one more backup repairs it all.
    fn verify(&mut self, heads: &[Head]) -> Result<(), Problem> {
        let secrets = heads
            .iter()
            .map(|head| self.recovery.secret(head, self.context))
            .collect::<Result<Vec<_>, _>>()?;
        let _spinner = self.context.observer.spinner("reading the backup");
        let folder = &self.backup.folder;
        let mut first_damage = None;
        for (head, secret) in heads.iter().zip(&secrets) {
            if let Err(error) = folder.copies.verify(head, &Cipher::new(secret)) {
                let why = format!(
                    "{} on {}: {error}",
                    head.component,
                    named_owner(head, &self.backup.contents.machines)
                );
                first_damage.get_or_insert(folder.damage(why));
            }
        }
        for release in &self.backup.contents.releases {
            for digest in folder.files_of(release).map_err(backup_error)? {
                if let Err(error) = folder.read(&digest) {
                    first_damage.get_or_insert(error);
                }
            }
        }
        self.finish_step(format!("read the backup, and decrypted {}", count(heads.len() as u64, "snapshot")));
        first_damage.map(backup_error).map_or(Ok(()), Err)
    }

    /// Starts the agents, and lets them replace the first of `members`. Returns what is missing afterwards.
    fn restore(
        &mut self,
        directory: &FleetDirectory,
        members: &[NodeId],
        heads: &[Head],
    ) -> Result<Vec<String>, Problem> {
        let sockets = self.start_agents(directory, heads)?;
        let agents = sockets.iter().map(|socket| Daemon::at(socket)).collect::<Result<Vec<_>, _>>()?;
        self.wait_until("joining", || {
            Ok(agents[0].status().is_ok_and(|status| status.membership.waiting + 1 == agents.len()))
        })?;
        self.finish_step(format!("{MACHINES} new machines asked to join"));

        let mut editor = Editor::open(directory, None, Daemon::at(&sockets[0])?)?;
        self.replace_members(&mut editor, &agents[0], members)?;

        let mut gaps =
            upload_releases(&editor, &self.backup.folder, &self.backup.contents, &*self.context.observer)?;
        gaps.extend(self.wait_for_releases(&agents)?);
        Ok(gaps)
    }

    fn replace_members(
        &mut self,
        editor: &mut Editor,
        daemon: &Daemon,
        members: &[NodeId],
    ) -> Result<(), Problem> {
        let pairs: Vec<_> = members
            .iter()
            .zip(0..MACHINES)
            .map(|(node, number)| (node.to_string(), machine_name(number)))
            .collect();
        let Self { backup, keys, recovery, context, .. } = *self;
        let mut plan = Losses::find(editor, Some(backup), None, recovery, context)?.pair(&pairs)?;
        // An error of a drill must not suggest a command that replaces a real machine.
        for (lost, _) in &mut plan.replaced {
            lost.earlier.clear();
        }
        plan.check()?;
        plan.begin(editor)?;
        let backup = Some(&backup.folder);
        Resources { context, daemon, enrol_keys: keys, operator_keys: None, recovery, backup }
            .run(&plan.steps(), editor)?;

        let snapshots = plan.replaced.iter().map(|(lost, _)| lost.state.len() as u64).sum::<u64>();
        self.finish_step(format!(
            "they replaced {}, and took {}",
            count(pairs.len() as u64, "member"),
            count(snapshots, "snapshot")
        ));
        Ok(())
    }

    /// Waits until every agent has built the completed releases. Returns a line for each that they did not take.
    fn wait_for_releases(&mut self, agents: &[Daemon]) -> Result<Vec<String>, Problem> {
        let taken = completed_rollouts(&agents[0].status()?.node);
        for agent in agents {
            self.wait_until("building the releases", || {
                let status = agent.status()?.node;
                Ok(is_ready(&status)? && completed_rollouts(&status) == taken)
            })?;
        }
        self.finish_step(format!(
            "they can vote, and are ready to start {}",
            count(taken.len() as u64, "release")
        ));

        let mut gaps = Vec::new();
        for release in &self.backup.contents.releases {
            if release.is_completed() && !taken.contains(&release.rollout) {
                gaps.push(format!("{} does not count as completed", release.name()));
            }
        }
        Ok(gaps)
    }

    /// Starts agents that ask to join with all components of the backup. Returns their sockets.
    fn start_agents(&mut self, directory: &FleetDirectory, heads: &[Head]) -> Result<Vec<PathBuf>, Problem> {
        let terms = Terms { machines: MACHINES, peer: vec![self.scratch.address.to_string()] };
        let token = terms.sign(
            directory,
            &directory.read_bundle()?,
            self.keys,
            unix_seconds() + RESTORE_MAX.as_secs(),
            Invitee::Member,
        )?;
        let mut components = BTreeSet::new();
        components.extend(self.backup.contents.releases.iter().map(|release| &release.component));
        components.extend(heads.iter().map(|head| &head.component));

        let mut sockets = Vec::new();
        for number in 0..MACHINES {
            let record = JoinRecord {
                device: false,
                proxy: None,
                token: token.clone(),
                name: Some(machine_name(number)),
                labels: Labels::default(),
                elector: true,
                peers: Vec::new(),
            };
            let started = self.scratch.start_agent(&record, &components);
            sockets.push(started.map_err(|error| Problem::writing(&self.scratch.path, &error))?);
        }
        Ok(sockets)
    }

    /// Polls a condition. Fails if an agent ends meanwhile, or the drill's time is up.
    fn wait_until(&mut self, what: &str, holds: impl Fn() -> Result<bool, Problem>) -> Result<(), Problem> {
        let _spinner = self.context.observer.spinner(what);
        while !holds()? {
            if let Some(why) = self.scratch.failure() {
                return Err(failure(why));
            }
            if self.began.elapsed() > RESTORE_MAX {
                return Err(failure(format!("it is still {what} after 2 hours")));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// Records a step, with the time since the one before.
    fn finish_step(&mut self, what: String) {
        let total = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.steps.push(Step { what, ms: total - self.steps.iter().map(|step| step.ms).sum::<u64>() });
    }
}

fn machine_name(number: u32) -> String {
    format!("drill-{number}")
}

fn failure(why: String) -> Problem {
    Problem::failed("the drill failed", why, "if the cause is this machine's disk, name another --scratch")
}

fn completed_rollouts(status: &Status) -> BTreeSet<RolloutId> {
    let completed = status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done));
    completed.map(|rollout| rollout.rollout).collect()
}

/// Whether the node can vote, and has done all for its releases that comes before starting a program.
fn is_ready(status: &Status) -> Result<bool, Problem> {
    let mut is_ready = status.signing == Signing::Yes;
    for rollout in status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done)) {
        if rollout.my_stage == Stage::Skipped
            && let Some(error) = &rollout.local_error
        {
            return Err(failure(format!("{} {}: {}", rollout.component, rollout.version, error.what)));
        }
        is_ready &= has_only_start_left(rollout, status);
    }
    Ok(is_ready)
}

fn has_only_start_left(rollout: &RolloutStatus, status: &Status) -> bool {
    match rollout.my_stage {
        Stage::Staged => {
            // It starts only on the machines that get a replica.
            let has_replicas =
                status.placement.groups.iter().any(|group| group.component == rollout.component);
            has_replicas
                || rollout.trial_wait.is_some()
                || rollout.gates.my_wait.is_some()
                || !rollout.requires.is_empty()
        }
        // A switch that never ends is reverted.
        Stage::NotMine | Stage::Activating | Stage::Reverting => true,
        _ => false,
    }
}
