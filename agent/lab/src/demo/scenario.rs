//! The demo scenario: a first installation, a good release, a bad release, and a release whose leader is killed.
//!
//! Each step publishes a release, follows the agents' events until it has ended, and adds it to the report. In a
//! rollout, every node has a rank. A leader proposes to open further ranks, and a jury of nodes agrees or votes to
//! stop.

use std::time::Duration;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::rollout::quorum::Quorum;
use groundswell_protocol::rollout::roster::Roster;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::bytes;
use tokio::time::Instant;

use super::json::{DemoReport, ReleaseOutcome, ReleaseReport};
use super::narrator::Narrator;
use super::publisher::publish_to_agent;
use super::testbed::{CounterSnapshot, Testbed};
use super::timeline::{Milestone, Timeline, seconds};

const RELEASE_TIMEOUT: Duration = Duration::from_secs(120);
/// Added to the timeout for each megabyte of the release.
const TIMEOUT_PER_MEGABYTE: Duration = Duration::from_millis(1_500);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct DemoScenario<'a> {
    pub(super) testbed: &'a mut Testbed,
    pub(super) narrator: &'a mut Narrator,
    pub(super) report: &'a mut DemoReport,
}

/// A release that has been published, and is being followed.
struct ActiveRelease<'a> {
    release: &'a ReleaseDirectory,
    timeline: Timeline,
    /// The index of the machine that it was published to.
    publisher: usize,
    before: CounterSnapshot,
    deadline: Instant,
}

/// The leader of a rollout in one term.
struct Leader {
    term: u32,
    node: NodeId,
    /// Its machine's index in the fleet.
    index: usize,
}

impl DemoScenario<'_> {
    /// Installs the first version on all nodes.
    pub(super) async fn install(&mut self, release: &ReleaseDirectory) -> Result<(), Problem> {
        self.narrator.heading("Version 1.0 for everybody");
        let active = self.roll_out(release).await?;
        self.report.installed = Some(self.release_report(active).await);
        Ok(())
    }

    /// Publishes a release and waits until all nodes confirm it.
    pub(super) async fn run_good_release(&mut self, release: &ReleaseDirectory) -> Result<(), Problem> {
        self.narrator.heading("A good release: 2.0");
        let active = self.roll_out(release).await?;
        let report = self.release_report(active).await;
        self.report.releases.push(report);
        Ok(())
    }

    /// Publishes a release and waits until it is rolled back.
    pub(super) async fn run_bad_release(&mut self, release: &ReleaseDirectory) -> Result<(), Problem> {
        self.narrator.heading("A bad release: 3.0");
        let machines = self.testbed.fleet.machines().len();
        let mut active = self.publish(release).await?;
        let undone =
            |timeline: &Timeline| timeline.is_rolled_back(machines) || timeline.confirmed() == machines;
        let outcome = self.watch_until(&mut active, undone).await;
        self.add_to_report(active, outcome).await
    }

    /// Publishes a good release and kills its leader mid-rollout, if the remaining jurors form a quorum.
    pub(super) async fn run_leader_failover(&mut self, release: &ReleaseDirectory) -> Result<(), Problem> {
        self.narrator.heading("A good release whose leader dies: 4.0");
        let mut active = self.publish(release).await?;
        let outcome = self.kill_leader_and_finish(&mut active).await;
        self.add_to_report(active, outcome).await
    }

    /// Whether a quorum remains if one node dies.
    pub(super) fn can_lose_one(&self) -> bool {
        let quorum = self.quorum();
        quorum.quorum < quorum.jurors
    }

    pub(super) fn quorum(&self) -> Quorum {
        Quorum::of(u32::try_from(self.testbed.fleet.machines().len()).unwrap_or(u32::MAX))
    }

    async fn roll_out<'a>(&mut self, release: &'a ReleaseDirectory) -> Result<ActiveRelease<'a>, Problem> {
        let machines = self.testbed.fleet.machines().len();
        let mut active = self.publish(release).await?;
        self.watch_until(&mut active, |timeline| timeline.confirmed() == machines).await?;
        Ok(active)
    }

    /// Adds the release to the report even if `outcome` is an error.
    async fn add_to_report(
        &mut self,
        active: ActiveRelease<'_>,
        outcome: Result<(), Problem>,
    ) -> Result<(), Problem> {
        let report = self.release_report(active).await;
        self.report.releases.push(report);
        outcome
    }

    async fn kill_leader_and_finish(&mut self, active: &mut ActiveRelease<'_>) -> Result<(), Problem> {
        let machines = self.testbed.fleet.machines().len();
        if self.can_lose_one() {
            let Leader { term, node: leader, index } = self.find_leader_to_kill(active).await?;
            // Read the leader's counters before they are lost.
            self.testbed.snapshot().await;
            let killed_at = unix_ms();
            self.testbed.fleet.machine(index).kill();
            self.narrator.line(&format!("the leader, {}, is killed (SIGKILL)", self.name(&leader)));
            self.watch_until(active, |timeline| timeline.next_leader(term).is_some()).await?;
            if let Some((at, next)) = active.timeline.next_leader(term) {
                self.report.leader_failover_seconds = Some(seconds(killed_at, at));
                let took = seconds(killed_at, at);
                self.narrator.line(&format!("{} has taken over, {took:.1} s after", self.name(&next)));
            }
            self.testbed.fleet.start(index)?;
            self.narrator.line(&format!("{} is started again", self.name(&leader)));
        } else {
            self.narrator
                .line("with so few nodes all must agree: nobody could take over, so no leader is killed");
        }
        self.watch_until(active, |timeline| timeline.confirmed() == machines).await
    }

    /// Waits until the rollout is in progress and its leader is not in a trial.
    async fn find_leader_to_kill(&mut self, active: &mut ActiveRelease<'_>) -> Result<Leader, Problem> {
        let members = u32::try_from(self.testbed.fleet.machines().len()).unwrap_or(u32::MAX);
        let mut seen = 0;
        loop {
            self.watch_until(active, |timeline| timeline.open() > 0 && timeline.progress() > seen).await?;
            seen = active.timeline.progress();
            let status = self.testbed.fleet.client(active.publisher).status().await?;
            let rollout =
                status.node.rollouts.into_iter().find(|view| view.rollout == active.timeline.rollout());
            let Some(rollout) = rollout else { continue };

            let rank = rollout.votes.iter().find(|vote| vote.node == rollout.leader).map(|vote| vote.rank);
            let is_before_trial = rank.is_none_or(|rank| rank >= active.timeline.open());
            let is_past_trial =
                active.timeline.is_healthy(&rollout.leader) && active.timeline.open() < members;
            let Some(index) = self.testbed.fleet.index_of(&rollout.leader) else { continue };
            if is_before_trial || is_past_trial || active.timeline.has_ended() {
                return Ok(Leader { term: rollout.term, node: rollout.leader, index });
            }
        }
    }

    async fn publish<'a>(&mut self, release: &'a ReleaseDirectory) -> Result<ActiveRelease<'a>, Problem> {
        let manifest = release.manifest();
        let publisher = self.publisher_for(release)?;
        let before = self.testbed.snapshot().await;
        let members = u32::try_from(self.testbed.fleet.machines().len()).unwrap_or(u32::MAX);
        let published_at = unix_ms();
        let published = publish_to_agent(release, &self.testbed.fleet.client(publisher)).await?;

        let delta = manifest.deltas.first().map(|delta| bytes(delta.bytes));
        let delta = delta.map_or(String::new(), |delta| format!(", {delta} as a delta from what runs"));
        self.narrator.line(&format!(
            "handed to {}: {} of files{delta}, {} blobs",
            self.testbed.fleet.machines()[publisher].name(),
            bytes(manifest.bytes),
            published.blobs
        ));

        let megabytes = u32::try_from(manifest.bytes / 1_000_000).unwrap_or(u32::MAX);
        let timeout = RELEASE_TIMEOUT + TIMEOUT_PER_MEGABYTE * megabytes;
        Ok(ActiveRelease {
            release,
            timeline: Timeline::new(release.rollout(), manifest, members, published_at),
            publisher,
            before,
            deadline: Instant::now() + timeout,
        })
    }

    /// Picks an agent other than the first leader, which may get killed.
    fn publisher_for(&self, release: &ReleaseDirectory) -> Result<usize, Problem> {
        let bundle = self.testbed.fleet.directory().read_bundle()?;
        let leader = bundle
            .census()
            .and_then(|census| Roster::draw(release.rollout(), release.manifest(), census).leader(0));
        let machines = self.testbed.fleet.machines();
        Ok(machines.iter().position(|machine| Some(machine.node()) != leader).unwrap_or(0))
    }

    /// Processes and prints events until `reached` holds or the release times out.
    async fn watch_until(
        &mut self,
        active: &mut ActiveRelease<'_>,
        reached: impl Fn(&Timeline) -> bool,
    ) -> Result<(), Problem> {
        while !reached(&active.timeline) {
            let now = Instant::now();
            if now >= active.deadline {
                return Err(self.timeout_problem(active).await);
            }
            match self.testbed.events.next(now + REDRAW_INTERVAL).await {
                Some(observed) => {
                    if let Some(milestone) = active.timeline.record(&observed) {
                        self.print_milestone(active, &milestone);
                    }
                }
                None => {
                    self.draw_live_line(active);
                    self.testbed.fleet.check_running()?;
                }
            }
        }
        Ok(())
    }

    fn print_milestone(&mut self, active: &ActiveRelease<'_>, milestone: &Milestone) {
        let members = self.testbed.fleet.machines().len();
        let line = match milestone {
            Milestone::Opened(open) if *open as usize > members => return,
            Milestone::Opened(open) => format!("open for {open} of {members}"),
            Milestone::Healthy(node) => {
                format!("{} is healthy, {} of {members}", self.name(node), active.timeline.healthy())
            }
            Milestone::Failed(node, why) => format!("{} has failed and rolls back: {why}", self.name(node)),
            Milestone::Leader(node) => format!("{} is elected leader", self.name(node)),
            // Votes beyond the threshold add nothing.
            Milestone::StopVote(_, votes) if *votes > self.quorum().stoppers() as usize => return,
            Milestone::StopVote(index, votes) => {
                let name = self.testbed.fleet.machines()[*index].name();
                let needed = self.quorum().stoppers();
                format!("{name} votes to stop, {votes} of {needed}")
            }
            Milestone::Stopped(why) => format!("stopped: {why}"),
            Milestone::Reverted(index) => {
                format!(
                    "{} has rolled back to the previous version",
                    self.testbed.fleet.machines()[*index].name()
                )
            }
            Milestone::Done => "done: it is the version to roll back to from now on".to_owned(),
        };
        self.narrator.line(&line);
    }

    fn draw_live_line(&mut self, active: &ActiveRelease<'_>) {
        let members = self.testbed.fleet.machines().len();
        let requests = self.testbed.load.requests();
        let served: u64 = requests.iter().map(|requests| requests.served).sum();
        let failed: u64 = requests.iter().map(|requests| requests.failed).sum();
        let timeline = &active.timeline;
        self.narrator.live(&format!(
            "open {} of {members} · healthy {} · confirmed {} · requests {served}, failed {failed}",
            timeline.open().min(u32::try_from(members).unwrap_or(u32::MAX)),
            timeline.healthy(),
            timeline.confirmed()
        ));
    }

    async fn timeout_problem(&mut self, active: &ActiveRelease<'_>) -> Problem {
        let timeline = &active.timeline;
        let status = self.testbed.fleet.client(active.publisher).status().await.ok();
        let hold = status.and_then(|status| {
            let rollout = status.node.rollouts.into_iter().find(|view| view.rollout == timeline.rollout())?;
            Some(format!("; {} waits because of {:?}", active.release.manifest().version, rollout.hold))
        });
        Problem::local(
            format!("release {} did not end in time", active.release.manifest().version),
            format!(
                "{} ranks are open, {} nodes healthy, {} confirmed{}",
                timeline.open(),
                timeline.healthy(),
                timeline.confirmed(),
                hold.unwrap_or_default()
            ),
            "run it again with --out DIR and read the agents' logs there",
        )
    }

    async fn release_report(&mut self, active: ActiveRelease<'_>) -> ReleaseReport {
        let ActiveRelease { release, timeline, publisher, before, .. } = active;
        let after = self.testbed.snapshot().await;
        let manifest = release.manifest();
        let exposed = timeline.exposed();
        let sent = |index: usize| after.sent[index].saturating_sub(before.sent[index]);
        let nodes = 0..after.sent.len();
        let failed = |index: usize| after.requests[index].failed - before.requests[index].failed;

        let outcome = if timeline.is_rolled_back(nodes.len()) {
            ReleaseOutcome::RolledBack
        } else if timeline.confirmed() == nodes.len() {
            ReleaseOutcome::Completed
        } else {
            ReleaseOutcome::Unfinished
        };
        let seconds =
            if outcome == ReleaseOutcome::Completed { timeline.seconds_to_last_confirmed() } else { None };

        // Failures are expected where a stopped release ran, so one from elsewhere is quoted first.
        let with_failures = nodes.clone().filter(|index| failed(*index) > 0);
        let worst = with_failures.min_by_key(|index| exposed.contains(index) && timeline.was_stopped());
        ReleaseReport {
            version: manifest.version.clone(),
            outcome,
            waves: timeline.waves(),
            seconds,
            full_bytes: manifest.bytes,
            delta_bytes: manifest.deltas.first().map(|delta| delta.bytes),
            publisher_bytes: sent(publisher),
            peer_bytes: nodes.clone().filter(|index| *index != publisher).map(sent).sum(),
            nodes_exposed: exposed.len(),
            revert_seconds: timeline.revert_seconds(),
            rollback_seconds: timeline.rollback_seconds(),
            requests_served: nodes
                .clone()
                .map(|index| after.requests[index].served - before.requests[index].served)
                .sum(),
            requests_failed: nodes.clone().map(failed).sum(),
            requests_failed_elsewhere: nodes.filter(|index| !exposed.contains(index)).map(failed).sum(),
            request_failure: worst.and_then(|index| self.testbed.load.failure(index)),
        }
    }

    fn name(&self, node: &NodeId) -> String {
        match self.testbed.fleet.index_of(node) {
            Some(index) => self.testbed.fleet.machines()[index].name().to_owned(),
            None => node.short(),
        }
    }
}
