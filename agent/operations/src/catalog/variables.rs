//! Looks up an application's variables in the fleet, which is their only record.

use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::{Manifest, Requirement, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_settings::folder::Folder;
use groundswell_settings::variables::{Variables, from_released, read_by};

use super::archive::{archived, signed_release};
use super::plain_values::Opener;
use super::{Agent, is_removal, rollouts_of, title_of};
use crate::risks::Risk;

/// The releases of an application's variables that have completed.
pub struct Record<'a> {
    agent: Agent<'a>,
    releases: Vec<PastRelease>,
}

impl<'a> Record<'a> {
    /// Fails if the agent does not answer: whoever took that for "none" would remove them all.
    pub fn read(component: &ComponentName, agent: Agent<'a>, fleet: &FleetBundle) -> Result<Self, Problem> {
        let mut releases = archived(component, agent.daemon, fleet)?.releases;
        releases.retain(|release| release.completed);

        for rollout in rollouts_of(agent.node, component) {
            let is_archived = releases.iter().any(|release| release.rollout == rollout.rollout);
            if is_archived || rollout.ending != Some(Ending::Done) {
                continue;
            }
            let release = signed_release(rollout.rollout, agent.daemon, fleet)?;
            releases.push(release.ok_or_else(|| unavailable(component.as_str()))?);
        }
        Ok(Self { agent, releases })
    }

    /// Returns the release that has the variables of this environment. It may be for only some of its machines.
    pub fn current(&self, environment: &Select) -> Option<&PastRelease> {
        let there = self.releases.iter().filter(|release| release.manifest.select.overlaps(environment));
        there.max_by_key(|release| release.manifest.order)
    }

    /// Returns the release that was current in this environment when `application` was built there.
    pub(crate) fn required_by(&self, application: &Manifest, environment: &Select) -> Option<&PastRelease> {
        let is_required = |release: &&PastRelease| {
            let Manifest { component, order, select, .. } = &*release.manifest;
            let mut requirements = application.requires.iter();
            select.overlaps(environment)
                && requirements.any(|one| one.component == *component && one.min_sequence == order.sequence)
        };
        self.releases.iter().find(is_required).or_else(|| self.current(environment))
    }

    /// Fetches the variables of this environment from its machines. What is sealed stays so.
    pub fn variables(&self, environment: &Select) -> Result<Variables, Problem> {
        Ok(self.contents(self.current(environment))?.0)
    }

    /// Fetches the variables of a release and the files that hold them, and opens as many plain values as it can.
    pub fn open(
        &self,
        release: Option<&PastRelease>,
        opener: &Opener<'_>,
    ) -> Result<(Variables, Folder), Problem> {
        let (mut variables, folder) = self.contents(release)?;
        if let Some(release) = release {
            opener.open(&mut variables, &folder, release);
        }
        Ok((variables, folder))
    }

    fn contents(&self, release: Option<&PastRelease>) -> Result<(Variables, Folder), Problem> {
        let Some(release) = release.filter(|release| !is_removal(&release.manifest)) else {
            return Ok((Variables::new(), Folder::default()));
        };
        let title = title_of(&release.manifest);
        let folder = fetch_folder(release, self.agent).ok_or_else(|| unavailable(&title))?;
        let variables = from_released(&folder).map_err(|why| {
            let todo = "remove that component with `swell component remove`";
            Problem::refused(format!("cannot read {title}"), why, todo)
        })?;
        Ok((variables, folder))
    }
}

/// Fetches all files of a release of settings from its machines.
pub(crate) fn fetch_folder(release: &PastRelease, agent: Agent<'_>) -> Option<Folder> {
    agent.holders().open(release)?.folder()
}

fn unavailable(title: &str) -> Problem {
    let todo = format!(
        "start one that runs the application, or ask another agent with --agent; if all are lost, run \
         `swell fleet restore`, or set every variable again with `swell env set {}`",
        Risk::LostSettings
    );
    Problem::unreachable(format!("cannot read {title}"), "no machine that answers has it", todo)
}

/// Returns what a new release must wait for, so that no machine migrates or starts it before it has the variables.
pub(crate) fn requirement(
    component: &ComponentName,
    definition: &Definition,
    audience: &Select,
    node: &Status,
) -> Option<Requirement> {
    let component = read_by(component, definition)?;
    let done = audiences::done(node, &component, audience);
    // A machine that no variables are for would wait for ever.
    if !audience.is_covered_by(done.iter().map(|rollout| &rollout.select)) {
        return None;
    }
    let min_sequence = done.iter().map(|rollout| rollout.order.sequence).min()?;
    Some(Requirement { component, min_sequence })
}
