//! Ends a restore or a replacement: watches the machines until every application serves, and reports what does not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use groundswell_api::calls::message::{PART_MAX, batch_items};
use groundswell_api::calls::request;
use groundswell_application::{Fleet, Stage};
use groundswell_explain::model::releases::stage_of;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::serving::{Answer, Facts, Gap, Outlook, Scope, Verdict, releases_in_force};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::fleet::editor::Editor;
use crate::members::{Machine, may_answer};
use crate::risks::Risk;
use crate::saving::{Saved, Start};

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A program without a probe is ready as soon as it has started, so it must also last.
const STEADY_FOR: Duration = Duration::from_secs(3);
/// A trial may take hours, and the application serves meanwhile.
const TRIAL_PATIENCE: Duration = Duration::from_secs(30);
/// It covers the first few tries of a fetch, a start or a certificate's order.
const TROUBLE_PATIENCE: Duration = Duration::from_secs(60);
const PATIENCE: Duration = Duration::from_secs(300);

/// What a command has done, before anything is known of its effect.
pub(super) struct Aftermath {
    pub(super) notes: Vec<String>,
    /// What could not be handed to the fleet.
    pub(super) losses: Vec<String>,
    pub(super) scope: Scope,
    /// How to continue, as in "run this command again".
    pub(super) again: &'static str,
}

/// What has come of a replacement or a restore.
pub struct Recovered {
    pub notes: Vec<String>,
    /// What could not be handed to the fleet, and what does not serve.
    pub gaps: Vec<String>,
    pub unserved: Vec<Gap>,
    pub saved: Saved,
    /// Such as "3 components ready on 2 machines".
    pub ready: String,
    /// How to continue, as in "run this command again".
    pub again: &'static str,
    /// All serves and is saved, and the operator has accepted any losses.
    pub is_success: bool,
}

impl Aftermath {
    /// Waits for the applications. It is a failure if one does not serve, or if there are losses that the operator has not
    /// accepted.
    pub(super) fn observe(mut self, editor: Editor, context: &Context) -> Result<Recovered, Problem> {
        let names = editor.admitted.clone();
        // A remedy may need the fleet directory's lock meanwhile.
        let daemon = editor.into_daemon();
        let mut watch = Watch::new(&daemon, &self.scope, context);
        let verdict = watch.until_settled().map_err(|error| Problem {
            todo: format!("{}; then {}, which continues", error.todo, self.again),
            ..error
        })?;
        let status = daemon.status()?.node;
        let wording = context.wording(&status);
        let mut saved = Saved::default();
        let too_old = status.too_old_for(AgentVersion::UNRELEASED);
        for (component, machine) in watch.restored_state(&verdict, &names) {
            if too_old.contains(&machine.node) {
                self.notes
                    .push(format!("the agent on {machine} is too old to say whether {component} has copies"));
                continue;
            }
            saved.wait_for(component, &machine, Start::Ordered, &daemon, &*context.observer);
        }

        let is_safe = verdict.gaps.is_empty() && saved.is_complete();
        let is_success = is_safe && (self.losses.is_empty() || context.accepts(Risk::LostData));
        let mut gaps = self.losses;
        gaps.extend(verdict.gaps.iter().map(|gap| gap.describe(&wording)));
        let mut notes = self.notes;
        notes.extend(verdict.notes.iter().cloned());
        let ready = describe_ready(&verdict);
        Ok(Recovered { notes, gaps, unserved: verdict.gaps, saved, ready, again: self.again, is_success })
    }
}

fn describe_ready(verdict: &Verdict) -> String {
    if verdict.ready.is_empty() {
        return "no component runs there".to_owned();
    }
    let machines: BTreeSet<&NodeId> = verdict.ready.values().flatten().collect();
    let components = count(verdict.ready.len() as u64, "component");
    format!("{components} ready on {}", count(machines.len() as u64, "machine"))
}

/// Returns the releases that a machine is known to have run, from its beacons and its votes.
pub(super) fn releases_run_by(node: NodeId, status: &Status) -> BTreeMap<RolloutId, ComponentName> {
    let member = status.members.iter().find(|member| member.enrolment.node == node);
    let installed: Vec<RolloutId> =
        member.iter().flat_map(|member| &member.installed).map(|slot| slot.rollout).collect();
    let mut releases = BTreeMap::new();
    for rollout in &status.rollouts {
        let mut votes = rollout.votes.iter();
        let has_passed = votes.any(|vote| vote.node == node && vote.state == Some(VoteState::Healthy));
        if has_passed || installed.contains(&rollout.rollout) {
            releases.insert(rollout.rollout, rollout.component.clone());
        }
    }
    releases
}

/// Returns how long to wait for these gaps since the fleet has last made progress.
fn patience_for(gaps: &[Gap]) -> Duration {
    let has = |outlook| gaps.iter().any(|gap| gap.outlook == outlook);
    // What is under way may only wait for what has a trouble.
    if has(Outlook::Troubled) || (has(Outlook::UnderWay) && has(Outlook::NeedsOperator)) {
        TROUBLE_PATIENCE
    } else if has(Outlook::UnderWay) {
        PATIENCE
    } else if has(Outlook::OnTrial) {
        TRIAL_PATIENCE
    } else {
        STEADY_FOR
    }
}

struct Watch<'a> {
    daemon: &'a Daemon,
    scope: &'a Scope,
    context: &'a Context,
    fleet: Fleet,
    /// The census and the rollouts that `fleet` was read for.
    read_for: Option<(u32, Vec<(RolloutId, Stage)>)>,
    refusals: BTreeMap<(NodeId, ComponentName), Option<String>>,
    /// The releases whose files some member was seen to have.
    located: BTreeSet<RolloutId>,
}

impl<'a> Watch<'a> {
    fn new(daemon: &'a Daemon, scope: &'a Scope, context: &'a Context) -> Self {
        Self {
            daemon,
            scope,
            context,
            fleet: Fleet::default(),
            read_for: None,
            refusals: BTreeMap::new(),
            located: BTreeSet::new(),
        }
    }

    /// Looks until all has served for a moment, or nothing has got better for too long.
    fn until_settled(&mut self) -> Result<Verdict, Problem> {
        let observer = &self.context.observer;
        let label = "waiting until the applications serve";
        let shown = observer.spinner(label);
        if shown.is_none() {
            observer.say(label);
        }

        let mut most_progress = 0;
        let mut advanced_at = Instant::now();
        let mut answered_at = Instant::now();
        // The gaps have been of the kind that gets this patience since then.
        let mut patience = (PATIENCE, Instant::now());
        loop {
            let mut verdict = match self.look() {
                Ok(verdict) => verdict,
                // The agent restarts if it is itself among the releases.
                Err(_) if answered_at.elapsed() < TROUBLE_PATIENCE => {
                    std::thread::sleep(LOOK_EVERY);
                    continue;
                }
                Err(error) => return Err(error),
            };
            let now = Instant::now();
            answered_at = now;
            if verdict.progress() > most_progress {
                most_progress = verdict.progress();
                advanced_at = now;
            }
            if patience_for(&verdict.gaps) != patience.0 {
                patience = (patience_for(&verdict.gaps), now);
            }
            let serves = verdict.gaps.iter().all(|gap| gap.outlook == Outlook::OnTrial);

            let has_settled = now - advanced_at.max(patience.1) >= patience.0;
            // A program that keeps crashing changes between kinds of gaps for ever.
            let is_hopeless = !serves && now - advanced_at >= PATIENCE;
            if has_settled || is_hopeless {
                verdict.gaps.retain(|gap| gap.outlook != Outlook::OnTrial);
                return Ok(verdict);
            }
            if let Some((shown, gap)) = shown.as_ref().zip(verdict.gaps.first()) {
                let waiting = format!("{}; waiting for {}: {}", describe_ready(&verdict), gap.what, gap.why);
                shown.set_label(&waiting);
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Returns the services with state that serve on machines which have taken over from others.
    fn restored_state(&self, verdict: &Verdict, names: &Admitted) -> Vec<(&ComponentName, Machine)> {
        let mut restored = Vec::new();
        for (release, machines) in releases_in_force(&self.fleet) {
            let component = release.component();
            let Some(ready) = verdict.ready.get(component) else { continue };
            for node in machines.iter().map(|machine| machine.node).filter(|node| ready.contains(node)) {
                let is_heir = match &self.scope.heirs {
                    Some(heirs) => heirs.contains(&node),
                    None => names.with_predecessors(node).count() > 1,
                };
                if is_heir && release.definition.state.is_some() {
                    restored.push((component, Machine::of(node, names)));
                }
            }
        }
        restored
    }

    fn look(&mut self) -> Result<Verdict, Problem> {
        let status = self.daemon.status()?.node;
        let stages = status.rollouts.iter().map(|rollout| (rollout.rollout, stage_of(rollout))).collect();
        let documents = Some((status.census, stages));
        if self.read_for != documents {
            self.fleet = model::read(Agent { daemon: self.daemon, node: &status })?;
            self.read_for = documents;
        }

        let answers = self.ask_for_reports(&status);
        self.ask_who_takes_what(&answers);
        self.locate_files(&answers);
        let facts = Facts {
            scope: self.scope,
            status: &status,
            fleet: &self.fleet,
            answers: &answers,
            refusals: &self.refusals,
            located: &self.located,
            wording: &self.context.wording(&status),
        };
        Ok(facts.judge())
    }

    /// Asks the machines themselves, since the reports that the agent keeps may be from before the command.
    fn ask_for_reports(&self, status: &Status) -> BTreeMap<NodeId, Answer> {
        let mut nodes = Vec::new();
        for member in status.members.iter().filter(|member| !member.enrolment.is_device()) {
            let node = member.enrolment.node;
            // Others may have a replica, or be a front.
            let is_of_interest = self.scope.concerns(&node) || may_answer(member, status);
            if is_of_interest && !self.scope.lost.contains(&node) {
                nodes.push(node);
            }
        }

        let reports = self.daemon.answers(&nodes, &request::Report).into_iter();
        reports.map(|(node, (report, troubles))| (node, Answer { report, troubles: troubles.all })).collect()
    }

    /// Looks for the index of each release that no machine runs. That tells a lost release from a slow download.
    fn locate_files(&mut self, answers: &BTreeMap<NodeId, Answer>) {
        for answer in answers.values() {
            self.located.extend(answer.report.components.iter().map(|component| component.rollout));
        }
        for (release, machines) in releases_in_force(&self.fleet) {
            let is_wanted = machines.iter().any(|machine| self.scope.concerns(&machine.node));
            if !is_wanted || self.located.contains(&release.rollout) {
                continue;
            }
            let has_index = |node: &NodeId| {
                release.manifest.trees().any(|tree| {
                    let batch = self.daemon.ask_for_bytes(*node, &request::Blobs { digests: vec![tree] });
                    batch.is_ok_and(|batch| batch_items(&batch).next().is_some())
                })
            };
            let is_too_large_to_ask = release.manifest.index_bytes >= PART_MAX as u64;
            if is_too_large_to_ask || answers.keys().any(has_index) {
                self.located.insert(release.rollout);
            }
        }
    }

    /// Asks each machine that lacks a component, once, whether its `agent.toml` takes that.
    fn ask_who_takes_what(&mut self, answers: &BTreeMap<NodeId, Answer>) {
        for (release, machines) in releases_in_force(&self.fleet) {
            let component = release.component();
            let mut nodes: Vec<NodeId> = machines.iter().map(|machine| machine.node).collect();
            nodes.retain(|node| {
                let lacks_it =
                    answers.get(node).is_some_and(|answer| answer.report.component(component).is_none());
                lacks_it && !self.refusals.contains_key(&(*node, component.clone()))
            });
            let question =
                request::Accepts { component: component.clone(), definition: None, platforms: Vec::new() };
            for (node, refusal) in self.daemon.answers(&nodes, &question) {
                self.refusals.insert((node, component.clone()), refusal);
            }
        }
    }
}
