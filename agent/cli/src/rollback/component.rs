//! What the fleet runs of one component, and the rollback that would take it back.

use std::path::Path;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::Definition;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::review::{Review, review};
use groundswell_release::rollback::{Past, PastRelease, Rollback};
use groundswell_terminal::clock;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_seconds;

use super::{Fleet, RollbackArgs, Step, UNSIGNED};
use crate::agents::OutdatedAgents;
use crate::daemon::Daemon;
use crate::release::build::check_jury;
use crate::release::{known_releases, obstacles};
use crate::replicas::{self, members::Wanted};

const EXPIRES_DAYS: u32 = 30;

#[derive(Clone)]
pub(super) struct Component<'a> {
    pub(super) name: ComponentName,
    args: &'a RollbackArgs,
    fleet: &'a Fleet,
    node: &'a Status,
    past: Past,
}

impl<'a> Component<'a> {
    pub(super) fn read(
        name: &ComponentName,
        args: &'a RollbackArgs,
        fleet: &'a Fleet,
        daemon: &Daemon,
    ) -> Result<Self, CliError> {
        let archived = match daemon.request(async |client| client.releases(name).await) {
            Err(error) if error.code == Code::NotFound => Vec::new(),
            archived => archived?,
        };
        let past = Past::verify(name, &archived, &fleet.bundle);
        if past.releases.is_empty() {
            return Err(no_releases(name, &fleet.status).into());
        }
        Ok(Self { name: name.clone(), args, fleet, node: &fleet.status.node, past })
    }

    /// The newest first.
    fn rollouts(&self) -> impl Iterator<Item = &RolloutStatus> {
        self.node.rollouts.iter().rev().filter(|rollout| rollout.component == self.name)
    }

    fn archived(&self, rollout: &RolloutStatus) -> Option<&PastRelease> {
        self.past.releases.iter().find(|one| one.rollout == rollout.rollout)
    }

    /// The releases that these machines run, or are on their way to. Empty if the agent has not archived them all.
    pub(super) fn present(&self, audience: &Select) -> Vec<&PastRelease> {
        let all = audiences::present(self.node, &self.name, audience);
        all.into_iter().map(|one| self.archived(one)).collect::<Option<_>>().unwrap_or_default()
    }

    /// Like [`Self::present`], but a rollback counts only once it has completed.
    pub(super) fn leaving(&self, audience: &Select) -> Vec<&PastRelease> {
        let counts = |rollout: &RolloutStatus| {
            matches!(rollout.ending, None | Some(Ending::Done))
                && self.archived(rollout).is_some_and(|one| one.completed || !one.is_rollback())
        };
        let all = audiences::newest_for_members(self.node, &self.name, audience, counts);
        all.into_iter().filter_map(|one| self.archived(one)).collect()
    }

    /// Takes the release's machines, as far as the options name them, to what they had before it.
    pub(super) fn step_before(&self, release: &PastRelease) -> Result<Step<'a>, Problem> {
        let audience = self.args.audience.select().intersection(&release.manifest.select).unwrap_or_default();
        let target = self.past.before(release, &audience)?;
        let own = &target.manifest;
        if own
            .definition
            .as_deref()
            .and_then(|text| Definition::parse(text).ok())
            .is_some_and(|one| one.is_removal())
        {
            let why = format!("before {}, {} was removed", release.manifest.version, self.name);
            return Err(unclear(why, "name a version, or use `swell component remove`"));
        }
        if !audiences::members(self.node, &audience).all(|member| own.select.selects(member)) {
            return Err(unclear(
                format!(
                    "{} came before {}, but only for {}",
                    own.version,
                    release.manifest.version,
                    describe(&own.select)
                ),
                "name the version, or the machines with --ring, --class, --zone or --label",
            ));
        }
        Ok(self.step(target, &audience))
    }

    fn step(&self, target: PastRelease, scope: &Select) -> Step<'a> {
        let audience =
            target.manifest.select.intersection(scope).unwrap_or_else(|| target.manifest.select.clone());
        Step { component: self.clone(), target, audience }
    }

    /// What the members of the audience may be running.
    fn running(&self, audience: &Select) -> impl Iterator<Item = &PastRelease> {
        let members = self.node.members.iter().filter(|member| audience.selects(&member.enrolment));
        let reported = members.flat_map(|member| &member.installed).map(|one| one.rollout);
        let live = self.rollouts().filter(|one| one.ending.is_none() && one.select.overlaps(audience));
        let kept = live.chain(audiences::done(self.node, &self.name, audience)).map(|one| one.rollout);
        let ids: std::collections::BTreeSet<RolloutId> = reported.chain(kept).collect();
        self.past.releases.iter().filter(move |one| ids.contains(&one.rollout))
    }

    /// A running release that brings back earlier state when it is left in this step.
    pub(super) fn restoring(&self, Step { target, audience, .. }: &Step<'_>) -> Option<&PastRelease> {
        self.running(audience).find(|one| one.restores_state() && !one.is_same_as(&target.manifest))
    }

    /// What the command line asks for.
    pub(super) fn named_step(&self) -> Result<Step<'a>, Problem> {
        let scope = self.args.audience.select();
        if !scope.is_everybody() && audiences::members(self.node, &scope).next().is_none() {
            let why = format!("no member is in {}", describe(&scope));
            return Err(Problem::not_found(UNSIGNED, why, "see the members' labels with `swell fleet show`"));
        }
        match &self.args.target {
            Some(name) => Ok(self.step_to(self.past.named(name, &scope)?, &scope)),
            None => self.step_back(&scope),
        }
    }

    /// If a single release has replaced the target, the machines that it is not for are left alone.
    fn step_to(&self, target: PastRelease, scope: &Select) -> Step<'a> {
        let step = self.step(target, scope);
        let mut others = self.present(&step.audience);
        others.retain(|one| !one.stands_for(&step.target.manifest));
        let narrowed = match others[..] {
            [only] => step.audience.intersection(&only.manifest.select),
            _ => None,
        };
        Step { audience: narrowed.unwrap_or(step.audience), ..step }
    }

    fn step_back(&self, scope: &Select) -> Result<Step<'a>, Problem> {
        const NAME_IT: &str = "name the version; `swell rollout list --all` shows them";
        const NAME_MACHINES: &str =
            "name the machines with --ring, --class, --zone or --label, or name the version";
        let newest = self.rollouts().find(|one| one.select.overlaps(scope));
        if let Some(stopped) = newest.filter(|newest| newest.ending == Some(Ending::Stopped)) {
            let why = format!("version {} was stopped, so machines leave it by themselves", stopped.version);
            if stopped.select.covers(scope) {
                return Err(unclear(why, NAME_IT));
            }
            return Err(unclear(
                format!("{why}; it was only for {}", describe(&stopped.select)),
                NAME_MACHINES,
            ));
        }
        let is_under_way = |one: &PastRelease| one.is_rollback() && !one.completed;
        let mut present = self.present(scope);
        // The oldest has nowhere to go if it is the component's first release, and is where the others may go.
        if let [newest, .., oldest] = present[..]
            && oldest.manifest.select.covers(&newest.manifest.select)
            && self.past.before(oldest, &oldest.manifest.select).is_err()
        {
            present.pop();
        }
        match present[..] {
            [] => Err(unclear("the agent has not archived the present release".to_owned(), NAME_IT)),
            // The command was repeated.
            [only] if is_under_way(only) => Ok(self.step(only.clone(), scope)),
            [only] => self.step_before(only),
            _ => {
                let name = |one: &&PastRelease| {
                    format!("{} for {}", one.manifest.version, describe(&one.manifest.select))
                };
                let all: Vec<String> = present.iter().map(name).collect();
                Err(unclear(format!("{} has several releases: {}", self.name, all.join("; ")), NAME_MACHINES))
            }
        }
    }

    /// Machines report only what they run, but each also keeps the version before.
    fn seems_available(&self, target: &PastRelease) -> bool {
        let audience = &target.manifest.select;
        let completed =
            self.past.releases.iter().filter(|one| one.completed && one.manifest.select.covers(audience));
        let everybody = Select::default();
        target.has_files
            || self
                .running(&everybody)
                .chain(completed.take(2))
                .any(|one| one.manifest.tree == target.manifest.tree)
    }

    pub(super) fn check_target(&self, target: &PastRelease) -> Result<(), Problem> {
        let what = format!("cannot go back to {} {}", self.name, target.manifest.version);
        if target.withdrawn && !self.args.trust_removed_keys {
            let why = "keys that signed it were removed since, and no policy lists it as completed";
            let todo =
                format!("if you know that rollout {} is genuine, use --trust-removed-keys", target.rollout);
            return Err(Problem::refused(what, why, todo));
        }
        if !self.seems_available(target) && !self.args.force {
            let why =
                "no machine seems to have its files: this one does not, and no other reports running it";
            let todo =
                "use --force if another machine keeps more versions; otherwise build and publish it again";
            return Err(Problem::not_found(what, why, todo));
        }
        Ok(())
    }

    pub(super) fn draft(
        &self,
        Step { target, audience, .. }: &Step<'_>,
        for_bundle: bool,
        out: &Path,
    ) -> Result<ReleaseDirectory, CliError> {
        let known = known_releases(self.node, &self.name).map(|(order, _)| order);
        let known = known.chain(self.fleet.context.directory.exported(&self.name)?);
        let old = OutdatedAgents::of(self.node, AgentVersion::EXTENSIBLE);
        let mut rollback = Rollback {
            placement: None,
            reason: &self.args.reason,
            has_old_agents: !old.older.is_empty() || !old.unknown.is_empty(),
            bundle: &self.fleet.bundle,
            past: &self.past,
            target,
            audience,
            leaving: &self.running(audience).collect::<Vec<_>>(),
            known_orders: &known.collect::<Vec<_>>(),
            for_bundle,
            waves: self.args.waves,
            expires: clock::in_days(EXPIRES_DAYS),
        };
        let needs = rollback.needs_agent();
        let agents = OutdatedAgents::of(self.node, needs);
        if !needs.is_first() {
            let todo = "wait until `swell status` shows the members' agents, or ask another agent";
            check_jury(&self.fleet.bundle, &agents, &[], needs, &self.fleet.context.names())
                .map_err(|error| Problem::refused(UNSIGNED, error.why, todo))?;
        }
        let definition = target.manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok());
        let wanted = Wanted {
            component: &self.name,
            audience,
            definition: definition.as_ref(),
            census: self.fleet.bundle.census().map(|census| &**census),
            left_out: &agents.older,
        };
        let context = &self.fleet.context;
        rollback.placement =
            replicas::members::choose(&wanted, (Some(&context.daemon()?), None), &mut Vec::new(), context)?;
        Ok(rollback.write(&agents.older, out)?)
    }

    pub(super) fn review(&self, release: &ReleaseDirectory, step: &Step<'_>) -> Result<Review, Problem> {
        let Step { target, audience, .. } = step;
        let mut review = review(release, &self.fleet.bundle, unix_seconds())?;
        let is_slowed =
            target.completed && !self.args.waves && !target.manifest.reboots() && review.targets.len() > 1;
        review.warnings.extend(obstacles::warnings(
            self.node,
            release.manifest(),
            &self.fleet.context.names(),
        ));
        let present = self.present(audience);
        let selects_others = self.args.audience.select().is_everybody()
            && present.iter().any(|one| !one.manifest.select.is_same_as(audience));
        let cautions = [
            (
                !self.fleet.has_own_bundle,
                "the agent's policy was taken as the newest: name your fleet directory with --dir",
            ),
            (
                self.past.rejected > 0,
                "the agent also offered releases that are not validly signed: check its machine",
            ),
            (!target.completed, "it is not known to have completed, so it goes by its own plan"),
            (is_slowed, "the policy's limits do not allow a single wave"),
            (selects_others, "it selects other machines than the present release does"),
            (
                !self.seems_available(target),
                "no machine seems to have its files: if none does, nothing switches",
            ),
        ];
        review
            .warnings
            .extend(cautions.iter().filter(|(applies, _)| *applies).map(|(_, text)| (*text).to_owned()));
        let live =
            self.rollouts().filter(|rollout| rollout.ending.is_none() && rollout.select.overlaps(audience));
        review.warnings.extend(live.map(|one| {
            format!(
                "it supersedes {}, whose rollout is under way; trials that have begun run to their end, \
                 unless you run `swell rollout abort {}`",
                one.version,
                one.rollout.0.short()
            )
        }));
        review.warnings.extend(self.restoring(step).map(|leaving| {
            format!(
                "{} restores state: each machine snapshots its present data and replaces it with what {} left; \
                 where that snapshot is gone, the rollback fails",
                leaving.manifest.version, target.manifest.version
            )
        }));
        Ok(review)
    }
}

fn unclear(why: String, todo: &str) -> Problem {
    Problem::usage("cannot tell which version to go back to", why, todo)
}

fn no_releases(component: &ComponentName, agent: &AgentStatus) -> Problem {
    let names: Vec<&str> = agent.node.rollouts.iter().map(|rollout| rollout.component.as_str()).collect();
    let todo = match nearest(component.as_str(), &names) {
        Some(near) if near != component.as_str() => format!("did you mean `{near}`?"),
        Some(_) => "ask an agent that has been in the fleet longer, with --agent".to_owned(),
        None => "see the components with `swell rollout list`".to_owned(),
    };
    Problem::not_found(
        format!("cannot roll back {component}"),
        "the agent offers no signed release of it",
        todo,
    )
}
