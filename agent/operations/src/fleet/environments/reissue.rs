//! Signs present releases again for other audiences, and waits until they are done.
//!
//! Nothing is kept between runs: a command that was cut off plans what is left from the fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use groundswell_api::causes::Obstacle;
use groundswell_api::reports::TroubleKind;
use groundswell_application::ReissueStep;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::fit::check_labels;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, GroupId};
use groundswell_protocol::trust::left_out::MemberSet;
use groundswell_protocol::trust::manifest::ReleaseOrder;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences::describe;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::rollback::{PastRelease, Reissue, Renaming};
use groundswell_units::clock;

use super::Survey;
use crate::agent_trust::AgentTrust;
use crate::catalog::archive::{archived, signed_release};
use crate::catalog::{orders_to_exceed, title_of, tracked_rollout};
use crate::context::{Context, other_fleet, path_word};
use crate::daemon::Daemon;
use crate::following::{Naming, Outcome, Until};
use crate::publishing::{self, Origin, Publication, Terms, follow};
use crate::release::scratch::Scratch;
use crate::replicas::directive::DirectiveRequest;
use crate::replicas::informed_status;
use crate::replicas::members::holders_of;
use crate::secrets_key::SecretsKey;

const EXPIRES_DAYS: u32 = 30;

pub(super) struct Reissuer<'a> {
    pub(super) daemon: &'a Daemon,
    pub(super) survey: &'a Survey,
    pub(super) renaming: Option<&'a Renaming>,
    pub(super) secrets_key: &'a SecretsKey,
    pub(super) context: &'a Context,
    /// An error begins with these words.
    pub(super) what: &'a str,
}

/// Names the releases that these steps sign.
pub(super) fn describe_signed(steps: &[ReissueStep<'_>]) -> Vec<String> {
    let title = |step: &ReissueStep<'_>| {
        format!("{} for {}", title_of(&step.release.manifest), describe(&step.audience))
    };
    steps.iter().map(title).collect()
}

impl Reissuer<'_> {
    /// Drafts all steps before it publishes the first. Returns notes.
    pub(super) fn run(&self, steps: &[ReissueStep<'_>]) -> Result<Vec<String>, Problem> {
        if steps.is_empty() {
            return Ok(Vec::new());
        }
        let Self { daemon, context, what, .. } = *self;
        // The directory may have the new labels already, which must not arrive before these releases.
        let fleet = daemon.bundle()?;
        if fleet.fleet() != context.directory.read_bundle()?.fleet() {
            return Err(other_fleet());
        }
        let keys = self.keys(&fleet)?;
        let groups = informed_status(daemon, &Select::default(), what, context)?.placement.groups;
        self.refuse_held_data(steps, &groups)?;

        let scratch = Scratch::temporary()?;
        let mut notes = Vec::new();
        let mut rounds = BTreeMap::<usize, Vec<ReleaseDirectory>>::new();
        for (index, step) in steps.iter().enumerate() {
            let folder = scratch.path().join(index.to_string());
            std::fs::create_dir(&folder).map_err(|error| Problem::writing(&folder, &error))?;
            let drafted = rounds.values().flatten().map(ReleaseDirectory::manifest);
            let taken =
                drafted.filter(|other| other.component == *step.release.component()).map(|other| other.order);
            let release = self.signed_release(step, &fleet)?;
            let draft = Draft { step, release: &release, fleet: &fleet, group: group_of(step, &groups) };
            let plain = self.write(&draft, taken.collect(), &folder)?;
            let sealed = self.reseal(plain, &release, &fleet, &folder, &mut notes)?;
            rounds.entry(step.round).or_default().push(sealed);
        }

        for step in steps {
            self.carry_over_scale(step, &groups)?;
        }
        let own: Vec<_> = rounds.values().flatten().map(ReleaseDirectory::rollout).collect();
        for releases in rounds.into_values() {
            self.refuse_overtaken(&releases, &own)?;
            self.roll_out(releases, &fleet, &keys)?;
        }
        Ok(notes)
    }

    /// A service that may not start on its data would hold its rollout, with other components signed already.
    fn refuse_held_data(&self, steps: &[ReissueStep<'_>], groups: &[GroupStatus]) -> Result<(), Problem> {
        let health = self.daemon.fleet_status(&*self.context.observer)?.health;
        for trouble in &health.troubles {
            let is_held =
                trouble.kind == TroubleKind::Unhealthy && trouble.obstacle == Some(Obstacle::DataHeld);
            if !is_held || health.is_unanswered(&trouble.node) {
                continue;
            }
            let mut own =
                steps.iter().filter(|step| trouble.component.as_ref() == Some(step.release.component()));
            if let Some(step) = own.find(|step| self.runs_on(step, trouble.node, groups)) {
                let machine = self.survey.wording.machine(&trouble.node);
                let why = format!("{} is down on {machine}: {}", step.release.component(), trouble.why);
                let todo = "do that first, and repeat this command once it runs";
                return Err(Problem::refused(self.what, why, todo));
            }
        }
        Ok(())
    }

    fn runs_on(&self, step: &ReissueStep<'_>, node: NodeId, groups: &[GroupStatus]) -> bool {
        if step.release.is_removal() {
            return false;
        }
        match group_of(step, groups) {
            Some(group) => holders_of(group).contains(&node),
            None => self.survey.model.machines(&step.audience).any(|machine| machine.node == node),
        }
    }

    /// The command line may name the keys of other roles too, which a release would refuse.
    fn keys(&self, fleet: &FleetBundle) -> Result<Vec<AnySigner>, Problem> {
        let policy = fleet.newest_policy();
        let mut keys = publishing::keys(fleet, self.context)?;
        keys.retain(|key| {
            let is_approver = policy.approvals().iter().any(|approval| approval.keys.contains(&key.public()));
            is_approver || policy.lists(RoleName::Release, &key.public())
        });
        if keys.is_empty() {
            let why = "the applications must be signed again, and no release key was named";
            return Err(Problem::usage(self.what, why, "add one with --key"));
        }
        Ok(keys)
    }

    fn signed_release(&self, step: &ReissueStep<'_>, fleet: &FleetBundle) -> Result<PastRelease, Problem> {
        let release = signed_release(step.release.rollout, self.daemon, fleet)?;
        release.filter(|release| release.rollout == step.release.rollout && !release.withdrawn).ok_or_else(
            || {
                let why = format!("the keys that signed {} no longer count", step.release.component());
                Problem::refused(self.what, why, "deploy it again with --force first")
            },
        )
    }

    /// `orders` are those that earlier steps of the component have taken.
    fn write(
        &self,
        draft: &Draft<'_>,
        mut orders: Vec<ReleaseOrder>,
        out: &Path,
    ) -> Result<ReleaseDirectory, Problem> {
        let component = draft.step.release.component();
        orders.extend(orders_to_exceed(&self.survey.node, component, &draft.step.audience));
        orders.extend(self.context.directory.exported(component)?);

        let reissue = Reissue {
            bundle: draft.fleet,
            past: &archived(component, self.daemon, draft.fleet)?,
            release: draft.release,
            audience: &draft.step.audience,
            renaming: self.renaming,
            confines_to: &draft.step.confines_to,
            known_orders: &orders,
            expires: clock::in_days(EXPIRES_DAYS),
            placement: self.placement(draft)?,
        };
        let what = format!("{}: cannot sign {component} again", self.what);
        let left_out = self.survey.node.too_old_for(reissue.needs_agent());
        reissue.write(&left_out, out).map_err(|problem| Problem { what, ..problem })
    }

    /// Keeps each replica where it is.
    fn placement(&self, draft: &Draft<'_>) -> Result<Option<Placement>, Problem> {
        let (Some(before), Some(census)) = (&draft.release.manifest.placement, draft.fleet.census()) else {
            return Ok(None);
        };
        let mut holders = BTreeSet::from_iter(draft.group.map(holders_of).unwrap_or_default());
        if draft.group.is_some_and(|group| group.scaled_to == Some(0)) {
            // A rollout needs a member, which then passes it without starting anything.
            let mut candidates =
                census.always_on().filter(|member| draft.step.audience.includes(census, member));
            let fitting = candidates.find(|member| check_labels(&before.replicas, census, member).is_ok());
            holders.extend(fitting.map(|member| member.node));
        }
        let machines = self
            .survey
            .model
            .machines(&draft.step.audience)
            .filter(|machine| holders.contains(&machine.node));
        let members: MemberSet = machines.filter_map(|machine| census.index_of(&machine.node)).collect();
        if members.is_empty() {
            let why = format!("{} has no replica on its machines", draft.step.release.component());
            return Err(Problem::refused(self.what, why, "give it one, or remove it; see `swell status`"));
        }
        Ok(Some(Placement { members, added: MemberSet::default(), ..Placement::clone(before) }))
    }

    /// An operator's number of replicas holds for one audience, so the new one needs it too.
    fn carry_over_scale(&self, step: &ReissueStep<'_>, groups: &[GroupStatus]) -> Result<(), Problem> {
        let Some(old) = group_of(step, groups) else { return Ok(()) };
        let group = GroupId::of(&old.component, &step.audience);
        if group == old.id {
            return Ok(());
        }
        let Some(replicas) = old.scaled_to else { return Ok(()) };
        let demand = Demand::Scale { group, component: old.component.clone(), replicas };
        let request = DirectiveRequest { demand, is_lifted: false, reason: "as before" };
        request.submit(self.daemon, &AgentTrust::default(), self.what, self.context)?;
        Ok(())
    }

    /// A release that has come since the survey would be undone, or stopped as a twin.
    fn refuse_overtaken(&self, releases: &[ReleaseDirectory], own: &[RolloutId]) -> Result<(), Problem> {
        for rollout in self.daemon.status()?.node.rollouts {
            let is_known = own.contains(&rollout.rollout)
                || tracked_rollout(&self.survey.node, rollout.rollout).is_some();
            if !is_known && releases.iter().any(|release| release.manifest().component == rollout.component) {
                let why = format!("another release of {} arrived meanwhile", rollout.component);
                return Err(Problem::refused(self.what, why, "repeat this command once that is done"));
            }
        }
        Ok(())
    }

    fn roll_out(
        &self,
        releases: Vec<ReleaseDirectory>,
        fleet: &FleetBundle,
        keys: &[AnySigner],
    ) -> Result<(), Problem> {
        let status = self.daemon.status()?;
        let mut published = Vec::new();
        let mut saved = Vec::new();
        for release in releases {
            let (rollout, component) = (release.rollout(), release.manifest().component.clone());
            let terms = Terms { origin: Origin::Repeated, force: false, what: self.what.to_owned() };
            let mut publication = Publication::check(release.into(), terms, fleet, &status, self.context)?;
            publication.sign(keys)?;
            match publication.ship(self.context)?.directory() {
                Some(directory) => saved.push(path_word(directory)),
                None => published.push((rollout, component)),
            }
        }
        if !saved.is_empty() {
            let why = format!("more people must sign {}", saved.join(" "));
            let todo =
                "run `swell release sign` and `swell release publish` for each, and then this command again";
            return Err(Problem::waiting(self.what, why, todo));
        }

        for (rollout, component) in published {
            let followed = follow(&[rollout], Until::Wait, Naming::Always, self.context)?;
            if followed.outcome != Outcome::Done {
                let kind = if matches!(followed.outcome, Outcome::Waiting | Outcome::Held) {
                    ProblemKind::Waiting
                } else {
                    ProblemKind::Refused
                };
                let why = format!("the rollout of {component} is not done: {}", followed.cause());
                let todo = format!(
                    "see `swell rollout explain {}`, and then repeat this command",
                    rollout.0.short()
                );
                return Err(Problem::new(kind, self.what, why, todo));
            }
        }
        Ok(())
    }
}

/// A step, with what the fleet has of it.
struct Draft<'a> {
    step: &'a ReissueStep<'a>,
    release: &'a PastRelease,
    fleet: &'a FleetBundle,
    group: Option<&'a GroupStatus>,
}

fn group_of<'a>(step: &ReissueStep<'_>, groups: &'a [GroupStatus]) -> Option<&'a GroupStatus> {
    let id = GroupId::of(step.release.component(), step.release.audience());
    groups.iter().find(|group| group.id == id)
}
