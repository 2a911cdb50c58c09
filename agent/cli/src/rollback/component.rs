//! What the fleet runs of one component, and which earlier release a rollback takes it to.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_terminal::failure::{CliError, Code};

use super::step::Step;
use super::{Fleet, RollbackArgs, UNSIGNED};
use crate::catalog::released_files::Holders;
use crate::catalog::{Agent, definition_of, is_removal, is_under_way_or_done, rollouts_of};
use crate::daemon::Daemon;

const NAME_VERSION: &str = "name the version; `swell rollout list --all` shows them";
const NAME_MACHINES: &str = "name the machines with --ring, --class, --zone or --label, or name the version";

/// A component, with the releases of it that the agent has archived.
#[derive(Clone)]
pub(super) struct Component<'a> {
    pub(super) name: ComponentName,
    pub(super) args: &'a RollbackArgs,
    pub(super) fleet: &'a Fleet,
    pub(super) node: &'a Status,
    pub(super) past: Past,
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

    /// Returns the unfinished rollouts for some of these machines, the newest first.
    pub(super) fn under_way(&self, audience: &Select) -> impl Iterator<Item = &RolloutStatus> {
        rollouts_of(self.node, &self.name)
            .rev()
            .filter(|rollout| rollout.ending.is_none() && rollout.select.overlaps(audience))
    }

    fn archived(&self, rollout: &RolloutStatus) -> Option<&PastRelease> {
        self.past.releases.iter().find(|release| release.rollout == rollout.rollout)
    }

    /// Returns the releases that these machines run, or are on their way to. It is empty if the agent has not archived
    /// them all.
    pub(super) fn present(&self, audience: &Select) -> Vec<&PastRelease> {
        let rollouts = audiences::present(self.node, &self.name, audience);
        rollouts.into_iter().map(|rollout| self.archived(rollout)).collect::<Option<_>>().unwrap_or_default()
    }

    /// Returns the same as [`Self::present`], but a rollback counts only once it has completed.
    pub(super) fn leaving(&self, audience: &Select) -> Vec<&PastRelease> {
        let counts = |rollout: &RolloutStatus| {
            is_under_way_or_done(rollout)
                && self.archived(rollout).is_some_and(|release| !is_unfinished_rollback(release))
        };
        let rollouts = audiences::newest_for_members(self.node, &self.name, audience, counts);
        rollouts.into_iter().filter_map(|rollout| self.archived(rollout)).collect()
    }

    /// Takes the release's machines, as far as the options name them, to what they had before it.
    pub(super) fn step_before(&self, release: &PastRelease) -> Result<Step<'a>, Problem> {
        let audience = self.args.audience.select().intersection(&release.manifest.select).unwrap_or_default();
        let target = self.past.before(release, &audience)?;
        let earlier = &target.manifest;
        if is_removal(earlier) {
            let why = format!("before {}, {} was removed", release.manifest.version, self.name);
            return Err(unclear(why, "name a version, or use `swell component remove`"));
        }
        if !audiences::members(self.node, &audience).all(|member| earlier.select.selects(member)) {
            return Err(unclear(
                format!(
                    "{} came before {}, but only for {}",
                    earlier.version,
                    release.manifest.version,
                    describe(&earlier.select)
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

    /// Returns what the members of the audience may be running.
    pub(super) fn running(&self, audience: &Select) -> Vec<&PastRelease> {
        let mut ids = BTreeSet::new();
        for member in self.node.members.iter().filter(|member| audience.selects(&member.enrolment)) {
            ids.extend(member.installed.iter().map(|slot| slot.rollout));
        }
        ids.extend(self.under_way(audience).map(|rollout| rollout.rollout));
        ids.extend(audiences::done(self.node, &self.name, audience).iter().map(|rollout| rollout.rollout));
        self.past.releases.iter().filter(|release| ids.contains(&release.rollout)).collect()
    }

    /// Returns the step that the command line asks for.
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

    /// Goes to a named version. If a single release has replaced it, the machines that this is not for are left alone.
    fn step_to(&self, target: PastRelease, scope: &Select) -> Step<'a> {
        let step = self.step(target, scope);
        let mut others = self.present(&step.audience);
        others.retain(|release| !release.stands_for(&step.target.manifest));
        let narrowed = match others[..] {
            [only] => step.audience.intersection(&only.manifest.select),
            _ => None,
        };
        Step { audience: narrowed.unwrap_or(step.audience), ..step }
    }

    /// Goes to the version before the present one, if it is clear which that is.
    fn step_back(&self, scope: &Select) -> Result<Step<'a>, Problem> {
        refuse_after_stop(self.node, &self.name, scope)?;

        let mut present = self.present(scope);
        // The oldest has nowhere to go if it is the component's first release, and is where the others may go.
        if let [newest, .., oldest] = present[..]
            && oldest.manifest.select.covers(&newest.manifest.select)
            && self.past.before(oldest, &oldest.manifest.select).is_err()
        {
            present.pop();
        }
        match present[..] {
            [] => Err(unclear("the agent has not archived the current release".to_owned(), NAME_VERSION)),
            // The command was repeated.
            [only] if is_unfinished_rollback(only) => Ok(self.step(only.clone(), scope)),
            [only] => self.step_before(only),
            _ => {
                let mut releases = Vec::new();
                for PastRelease { manifest, .. } in present {
                    releases.push(format!("{} for {}", manifest.version, describe(&manifest.select)));
                }
                let why = format!("{} has several releases: {}", self.name, releases.join("; "));
                Err(unclear(why, NAME_MACHINES))
            }
        }
    }

    /// Whether some machine is likely to have the target's files.
    pub(super) fn seems_available(&self, target: &PastRelease) -> bool {
        if target.has_files {
            return true;
        }
        // Machines report only what they run, but each also keeps the version before.
        let audience = &target.manifest.select;
        let completed = self
            .past
            .releases
            .iter()
            .filter(|release| release.completed && release.manifest.select.covers(audience));
        let mut kept = self.running(&Select::default());
        kept.extend(completed.take(2));
        kept.iter().any(|release| release.manifest.tree == target.manifest.tree)
            || self.can_fetch_settings(target)
    }

    /// Settings that went back with newer secrets have files of their own, so the history does not tell whether the
    /// original is still kept. They are small enough to ask for.
    fn can_fetch_settings(&self, target: &PastRelease) -> bool {
        if !definition_of(&target.manifest).unwrap_or_default().is_settings() {
            return false;
        }
        let Ok(daemon) = self.fleet.context.daemon() else { return false };
        let holders = Holders { local: &[], agent: Some(Agent { daemon: &daemon, node: self.node }) };
        let Some(files) = holders.open(target) else { return false };
        let digests: Vec<_> = files.chunk_digests().collect();
        holders.blobs(target, target.manifest.tree).join(&digests).is_some()
    }
}

fn unclear(why: String, todo: &str) -> Problem {
    Problem::usage("cannot tell which version to roll back to", why, todo)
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

fn is_unfinished_rollback(release: &PastRelease) -> bool {
    release.is_rollback() && !release.completed
}

/// Fails if the newest release for these machines was stopped, since "the version before" then has two meanings.
fn refuse_after_stop(node: &Status, component: &ComponentName, scope: &Select) -> Result<(), Problem> {
    let newest = rollouts_of(node, component).rfind(|rollout| rollout.select.overlaps(scope));
    let Some(stopped) = newest.filter(|rollout| rollout.ending == Some(Ending::Stopped)) else {
        return Ok(());
    };
    let why = format!("version {} was stopped, so machines roll back from it automatically", stopped.version);
    if stopped.select.covers(scope) {
        return Err(unclear(why, NAME_VERSION));
    }
    Err(unclear(format!("{why}; it was only for {}", describe(&stopped.select)), NAME_MACHINES))
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;

    use super::*;

    fn ring(name: &str) -> Select {
        Select { rings: vec![name.to_owned()], ..Select::default() }
    }

    fn ended(sequence: u64, select: Select, ending: Ending) -> RolloutStatus {
        RolloutStatus { select, ending: Some(ending), ..sample::rollout("web", sequence) }
    }

    fn refusal(rollouts: Vec<RolloutStatus>, scope: &Select) -> Option<Problem> {
        refuse_after_stop(&sample::status(rollouts), &ComponentName::new("web").unwrap(), scope).err()
    }

    #[test]
    fn the_audience_of_a_stopped_release_is_named_only_if_more_machines_are_to_go_back() {
        let stopped = "version 1.1.0 was stopped, so machines roll back from it automatically";
        let problem = refusal(vec![ended(1, ring("staging"), Ending::Stopped)], &Select::default()).unwrap();
        assert_eq!(problem.why, format!("{stopped}; it was only for environment staging"));
        assert_eq!(problem.todo, NAME_MACHINES);

        for (audience, scope) in [
            (ring("staging"), ring("staging")),
            (Select::default(), ring("staging")),
            (Select::default(), Select::default()),
        ] {
            let problem = refusal(vec![ended(1, audience, Ending::Stopped)], &scope).unwrap();
            assert_eq!(problem.why, stopped);
            assert_eq!(problem.todo, NAME_VERSION);
        }
    }

    #[test]
    fn a_stop_on_other_machines_or_before_a_later_release_is_no_obstacle() {
        let stopped = ended(1, ring("staging"), Ending::Stopped);
        assert!(refusal(vec![stopped.clone()], &ring("production")).is_none());
        let later = ended(2, Select::default(), Ending::Done);
        assert!(refusal(vec![stopped, later], &Select::default()).is_none());
    }
}
