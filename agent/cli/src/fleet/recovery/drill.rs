//! `swell fleet drill`: restores a backup onto agents on this machine, and times it.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{Signing, Status};
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_storage::copies::{Cipher, Head};
use groundswell_storage::join_record::JoinRecord;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, span};
use serde::Serialize;

use super::backup;
use super::folder::{BackupFolder, Contents};
use super::plan::Means;
use super::restore::{make_plan, restore_directory, upload_releases};
use super::scratch::Scratch;
use crate::context::Context;
use crate::copies::{RecoveryArgs, newest, owner_of};
use crate::daemon::Daemon;
use crate::fleet::editor::Editor;
use crate::fleet::token::Terms;

const MACHINES: u32 = 3;
const RESTORE_MAX: Duration = Duration::from_secs(2 * 3_600);
const LOSS_MAX: Duration = Duration::from_secs(30 * 60);

/// Rehearses the loss of every machine, and times the way back
#[derive(Args, Debug)]
#[command(
    after_help = "Three agents on this machine, which cannot reach the fleet, are restored with your keys. They build \
the releases and fetch state, but start no program. Exits with 1 if that takes over 2 hours, if over 30 minutes would be \
lost, or if the backup lacks something.

EXAMPLES:
  swell fleet drill /backup/shop                   # is this backup good?
  swell fleet drill --agent ssh://web-1            # with a fresh one"
)]
pub struct DrillArgs {
    /// A folder from `swell fleet backup` [default: a new one, from the agent]
    backup: Option<PathBuf>,
    /// Where its files go meanwhile: about seven times the backup's size
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    scratch: PathBuf,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

#[derive(Serialize)]
struct Step {
    what: String,
    ms: u64,
}

#[derive(Serialize)]
struct DrillReport {
    passed: bool,
    steps: Vec<Step>,
    restore_ms: u64,
    lost_ms: u64,
    oldest: String,
    gaps: Vec<String>,
}

struct Drill<'a> {
    scratch: Scratch,
    folder: &'a BackupFolder,
    contents: &'a Contents,
    means: Means<'a>,
    began: Instant,
    steps: Vec<Step>,
}

pub(crate) fn run(args: &DrillArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let real = &context.directory;
    let keys = context.keys(RoleName::Enrol)?;
    let scratch = Scratch::new(&args.scratch).map_err(|error| Problem::writing(&args.scratch, &error))?;
    let path = args.backup.clone().unwrap_or_else(|| scratch.path.join("backup"));
    if args.backup.is_none() {
        backup::make(&context.daemon()?, real, &path, screen)?;
    }
    let (folder, contents) = BackupFolder::for_reading(&path)?;
    let now_ms = unix_seconds() * 1_000;
    let bundle = folder.bundle(&contents)?;
    let directory = FleetDirectory::at(&scratch.path.join("fleet"));
    restore_directory(&directory, &bundle, &contents.machines)?;
    if real.bundle_path().exists() {
        // The keys may have been rotated since.
        let newest = real.read_bundle()?.newer_of(&bundle).map_err(|why| {
            Problem::refused("the fleet directory and the backup disagree", why, "name another --dir")
        })?;
        restore_directory(&directory, &newest, &Admitted::default())?;
    }
    let mut members =
        directory.read_bundle()?.census().map(|census| census.member_ids().nodes).unwrap_or_default();
    let heads: Vec<Head> = newest(folder.state())
        .into_iter()
        .map(|found| found.copy.head)
        .filter(|head| members.binary_search(&head.owner).is_ok())
        .collect();
    members.sort_by_cached_key(|node| heads.binary_search_by_key(node, |head| head.owner).is_err());

    let recovery = args.recovery.key(context);
    let means = Means { keys: &keys, recovery: &recovery, backup: Some(&folder.copies), screen };
    let mut drill = Drill {
        scratch,
        folder: &folder,
        contents: &contents,
        means,
        began: Instant::now(),
        steps: Vec::new(),
    };
    drill.verify(&heads)?;
    let gaps = drill.restore(directory, &members, &heads)?;

    let states = heads
        .iter()
        .map(|head| (head.unix_ms, format!("the state of {} on {}", head.component, owner_of(head))));
    let (since, oldest) = states.fold((contents.unix_ms, "the backup".to_owned()), Ord::min);
    let restore_ms = drill.steps.iter().map(|step| step.ms).sum();
    let lost_ms = now_ms.saturating_sub(since);
    let passed = gaps.is_empty()
        && Duration::from_millis(restore_ms) <= RESTORE_MAX
        && Duration::from_millis(lost_ms) <= LOSS_MAX;
    let report = DrillReport { passed, steps: drill.steps, restore_ms, lost_ms, oldest, gaps };
    Ok(CommandOutput::new(render(&report, screen), &report).with_success(passed))
}

impl Drill<'_> {
    /// Reads everything before it reports damage, so that one more backup repairs it all.
    fn verify(&mut self, heads: &[Head]) -> Result<(), Problem> {
        let secrets =
            heads.iter().map(|head| self.means.recovery.secret(head)).collect::<Result<Vec<_>, _>>()?;
        let _spinner = spinner("reading the backup", self.means.screen);
        let folder = self.folder;
        let mut outcome = Ok(());
        for (head, secret) in heads.iter().zip(&secrets) {
            let verified = folder.copies.verify(head, &Cipher::new(secret));
            outcome = outcome.and(verified.map_err(|error| {
                folder.damage(format!("{} on {}: {error}", head.component, owner_of(head)))
            }));
        }
        for release in &self.contents.releases {
            for digest in folder.files_of(release)? {
                outcome = outcome.and(folder.read(&digest).map(drop));
            }
        }
        self.done(format!("read the backup, and decrypted {}", count(heads.len() as u64, "snapshot")));
        outcome
    }

    /// The agents replace the first of `members`. Returns what is missing afterwards.
    fn restore(
        &mut self,
        directory: FleetDirectory,
        members: &[NodeId],
        heads: &[Head],
    ) -> Result<Vec<String>, CliError> {
        let screen = self.means.screen;
        let sockets = self.start_agents(&directory, heads)?;
        let agents = sockets.iter().map(|socket| Daemon::at(socket)).collect::<Result<Vec<_>, _>>()?;
        self.wait("joining", || {
            Ok(agents[0].status().is_ok_and(|status| status.membership.waiting + 1 == agents.len()))
        })?;
        self.done(format!("{MACHINES} new machines asked to join"));

        let mut editor = Editor::open(directory, Daemon::at(&sockets[0])?)?;
        let pairs: Vec<_> =
            members.iter().zip(0..MACHINES).map(|(node, number)| (node.to_string(), name(number))).collect();
        let plan = make_plan(&editor, Some(self.folder), &pairs, screen)?;
        plan.carry_out(&mut editor, &self.means)?;
        let snapshots = plan.replaced.iter().map(|(lost, _)| lost.state.len() as u64).sum::<u64>();
        self.done(format!(
            "they replaced {}, and took {}",
            count(pairs.len() as u64, "member"),
            count(snapshots, "snapshot")
        ));

        let mut gaps = upload_releases(&editor, self.folder, self.contents, screen)?;
        let done = |status: &Status| {
            status
                .rollouts
                .iter()
                .filter(|one| one.ending == Some(Ending::Done))
                .map(|one| one.rollout)
                .collect::<BTreeSet<_>>()
        };
        let taken = done(&agents[0].status()?.node);
        let left_out =
            self.contents.releases.iter().filter(|one| one.tree.is_some() && !taken.contains(&one.rollout));
        gaps.extend(
            left_out.map(|one| format!("{} {} does not count as completed", one.component, one.version)),
        );
        for agent in &agents {
            self.wait("building the releases", || {
                agent.status().and_then(|status| Ok(is_ready(&status.node)? && done(&status.node) == taken))
            })?;
        }
        self.done(format!("they can vote, and are ready to start {}", count(taken.len() as u64, "release")));
        Ok(gaps)
    }

    fn start_agents(&mut self, directory: &FleetDirectory, heads: &[Head]) -> Result<Vec<PathBuf>, Problem> {
        let terms = Terms { machines: MACHINES, peer: vec![self.scratch.address.to_string()] };
        let token = terms.sign(
            directory,
            &directory.read_bundle()?,
            self.means.keys,
            unix_seconds() + RESTORE_MAX.as_secs(),
            (false, false),
        )?;
        let components = self
            .contents
            .releases
            .iter()
            .map(|one| &one.component)
            .chain(heads.iter().map(|head| &head.component))
            .collect();
        let record = |number| JoinRecord {
            device: false,
            proxy: None,
            token: token.clone(),
            name: Some(name(number)),
            labels: Labels::default(),
            elector: true,
            peers: Vec::new(),
        };
        (0..MACHINES)
            .map(|number| {
                self.scratch
                    .start_agent(&record(number), &components)
                    .map_err(|error| Problem::writing(&self.scratch.path, &error))
            })
            .collect()
    }

    fn wait(&mut self, what: &str, holds: impl Fn() -> Result<bool, CliError>) -> Result<(), CliError> {
        let _spinner = spinner(what, self.means.screen);
        while !holds()? {
            if let Some(why) = self
                .scratch
                .failure()
                .or((self.began.elapsed() > RESTORE_MAX).then(|| format!("it is still {what} after 2 hours")))
            {
                return Err(failure(why));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    fn done(&mut self, what: String) {
        let total = u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.steps.push(Step { what, ms: total - self.steps.iter().map(|step| step.ms).sum::<u64>() });
    }
}

fn name(number: u32) -> String {
    format!("drill-{number}")
}

fn failure(why: String) -> CliError {
    CliError::new(
        Code::Bad,
        "the drill failed",
        why,
        "if the cause is this machine's disk, name another --scratch",
    )
}

/// Whether the node can vote, and has done all for its releases that comes before starting a program.
fn is_ready(status: &Status) -> Result<bool, CliError> {
    let mut is_ready = status.signing == Signing::Yes;
    for one in status.rollouts.iter().filter(|one| one.ending == Some(Ending::Done)) {
        is_ready &= match (one.my_stage, &one.local_error) {
            (Stage::Skipped, Some(error)) => {
                return Err(failure(format!("{} {}: {}", one.component, one.version, error.what)));
            }
            (Stage::Staged, _) => {
                // It starts only on the machines that get a replica.
                let has_replicas =
                    status.placement.groups.iter().any(|group| group.component == one.component);
                has_replicas
                    || one.trial_wait.is_some()
                    || one.gates.my_wait.is_some()
                    || !one.requires.is_empty()
            }
            // A switch that never ends is reverted.
            (stage, _) => matches!(stage, Stage::NotMine | Stage::Activating | Stage::Reverting),
        };
    }
    Ok(is_ready)
}

fn render(report: &DrillReport, screen: Screen) -> String {
    let mut text: String =
        report.steps.iter().map(|step| format!("{:>10}  {}\n", span(step.ms), step.what)).collect();
    text += &format!(
        "\nback in     {} (at most 2 h), besides setting machines up and starting programs\n",
        span(report.restore_ms)
    );
    text += &format!("would lose  {} (at most 30 min), the age of {}\n", span(report.lost_ms), report.oldest);
    if Duration::from_millis(report.lost_ms) > LOSS_MAX {
        text += "hint: back up every 15 minutes, and see `copies` in `swell status` on that machine\n";
    }
    text.extend(report.gaps.iter().map(|gap| screen.bad(&format!("also lost   {gap}\n"))));
    text + &if report.passed { screen.good("passed\n") } else { screen.bad("FAILED\n") }
}
