//! What the deployed services of a Compose project mean for its next deployment.

use std::collections::BTreeMap;

use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::{Completes, Definition, Source, SwitchMode, Volume};

use crate::audience::UnclearAudience;
use crate::homes::holders;
use crate::release::Release;
use crate::volumes::mounted;

/// A release of one of the project's services that is in force.
pub struct Deployed {
    pub release: Release,
    pub service: String,
    /// This is its audience without what the service's own constraints have added.
    pub project_audience: Select,
    /// Its own constraints name an environment, so it does not show which ones the project has.
    pub names_environment: bool,
}

/// What keeps running, although the project no longer wants it.
#[derive(Debug, PartialEq, Eq)]
pub enum Leftover {
    Service,
    /// The service has a narrower audience now.
    Machines,
}

impl Deployed {
    /// `project` is the deployment's audience. `wanted` is the service's, if the project still has that.
    pub fn leftover(&self, project: &Select, wanted: Option<&Select>, status: &Status) -> Option<Leftover> {
        if self.project_audience != *project {
            return None;
        }
        let Some(wanted) = wanted else { return Some(Leftover::Service) };
        let is_bound_within = !holders(status, self.release.component(), wanted).is_empty();
        let keeps_all =
            audiences::members(status, self.release.audience()).all(|member| wanted.selects(member));
        if is_bound_within || keeps_all {
            return None;
        }
        Some(Leftover::Machines)
    }
}

/// Returns the one audience that a project has.
pub fn audience_of_project(name: &str, deployed: &[Deployed]) -> Result<Select, UnclearAudience> {
    let all_name_one = deployed.iter().all(|service| service.names_environment);
    let mut audiences = Vec::new();
    for service in deployed.iter().filter(|service| all_name_one || !service.names_environment) {
        if !audiences.contains(&service.project_audience) {
            audiences.push(service.project_audience.clone());
        }
    }
    if audiences.len() != 1 {
        return Err(UnclearAudience::Several { name: name.to_owned(), audiences });
    }
    Ok(audiences.remove(0))
}

/// Returns the component that holds each named volume. Data stays where it is, whoever mounts it later.
pub fn volume_owners(deployed: &[Deployed]) -> BTreeMap<String, ComponentName> {
    let mut owners = BTreeMap::new();
    for Deployed { release, .. } in deployed {
        for volume in mounted(&release.definition) {
            if volume.source == Volume::unnamed(&volume.target).source {
                continue;
            }
            match &volume.source {
                Source::Own(name) => owners.insert(name.clone(), release.component().clone()),
                Source::Shared(owner, name) => owners.insert(name.clone(), owner.clone()),
                _ => continue,
            };
        }
    }
    owners
}

/// Whether `other` outlasts the owner of a new volume, and can hold it instead.
pub fn is_better_owner(other: &Definition, owner: &Definition, shared: &Source) -> bool {
    // State would cost the others their updates without downtime.
    let writes = mounted(other).any(|volume| volume.source == *shared && !volume.is_read_only);
    writes && other.switch_mode() == SwitchMode::InTurn && lifetime_rank(other) > lifetime_rank(owner)
}

fn lifetime_rank(definition: &Definition) -> u8 {
    match definition.container().map(|container| container.completes) {
        Some(Completes::Must) => 0,
        Some(Completes::May) => 1,
        _ => 2,
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::status;

    use super::*;
    use crate::environment;
    use crate::testing::release;

    fn deployed(ring: &str) -> Deployed {
        let project_audience = environment(ring);
        let release = release("shop-web", 1, &project_audience, "run = ['web']");
        Deployed { release, service: "web".to_owned(), project_audience, names_environment: false }
    }

    #[test]
    fn a_service_that_names_its_environment_does_not_decide_the_projects() {
        let apart = Deployed { names_environment: true, ..deployed("tools") };
        assert_eq!(
            audience_of_project("shop", &[apart, deployed("staging")]).ok(),
            Some(environment("staging"))
        );
        assert!(audience_of_project("shop", &[deployed("tools"), deployed("staging")]).is_err());
    }

    #[test]
    fn only_the_deployed_environment_has_leftovers() {
        let (web, status) = (deployed("production"), status(Vec::new()));
        let production = environment("production");
        let edge = Select { classes: vec!["edge".to_owned()], ..production.clone() };
        assert_eq!(web.leftover(&environment("staging"), None, &status), None);
        assert_eq!(web.leftover(&production, None, &status), Some(Leftover::Service));
        assert_eq!(web.leftover(&production, Some(&production), &status), None);
        assert_eq!(web.leftover(&production, Some(&edge), &status), Some(Leftover::Machines));
    }
}
