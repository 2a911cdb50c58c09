//! Plans the way back to an earlier version, with the processes and certificates that it had.
//!
//! Variables stay as they are, since an older password may have been revoked.

mod bundled;
mod history;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::bounds::MANIFEST_LIST_MAX;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Authority, Installs, Removed, Site};
use groundswell_release::problem::Problem;
use groundswell_release::rollback::{Past, PastRelease};
use groundswell_settings::certificates;

use self::bundled::LeftBundle;
use self::history::definition_of;
pub use self::history::{Archive, History, Step};
use super::processes::{ProcessChanges, is_taken, listed_processes};
use crate::fleet::Fleet;

pub const UNSIGNED: &str = "nothing was signed";

pub struct Request<'a> {
    pub name: &'a ComponentName,
    /// A version or a rollout's id. `None` means the one before the present.
    pub version: Option<&'a str>,
    /// At most these machines go back.
    pub scope: &'a Select,
    /// Other applications in its bundle go back too.
    pub whole: bool,
    /// A process comes back even if its name is another component's by now.
    pub takes_names: bool,
}

#[derive(Debug)]
pub struct Plan {
    /// This is the step of the component that was named. It is among `steps` too.
    pub named: Step,
    /// They are in their order, and include those of the wanted processes.
    pub steps: Vec<Step>,
    pub processes: ProcessChanges,
    /// The version cannot serve these host names without a certificate that was removed since. Each has the step that brings
    /// it back before all others, if there is one.
    pub certificates: BTreeMap<String, Option<Step>>,
    /// The other parts of its bundle would go here with [`Request::whole`].
    pub rest: Vec<Step>,
    pub warnings: Vec<String>,
}

/// Returns the components whose past [`plan`] may need, given that of the named one.
pub fn related(past: &Past) -> BTreeSet<ComponentName> {
    let mut components = BTreeSet::new();
    for release in &past.releases {
        let parts = release.manifest.bundle.iter().flat_map(|bundle| &bundle.parts);
        components.extend(parts.map(|part| part.component.clone()));
        let sites = with_supplied_certificate(release, &Select::default());
        components.extend(sites.iter().map(|site| certificates::component_of(&site.host.name)));
    }
    components
}

pub fn plan(fleet: &Fleet, archive: &Archive, request: &Request<'_>) -> Result<Plan, Problem> {
    let history = History::of(request.name, fleet, archive)?;
    let named = history.step(request.version, request.scope)?;
    let current = fleet.application(request.name, &named.audience);
    let listed = listed_processes(request.name, &definition_of(&named.target))?;
    let mut plan = Plan {
        steps: vec![named.clone()],
        named,
        processes: ProcessChanges::between(&current, &listed),
        certificates: BTreeMap::new(),
        rest: Vec::new(),
        warnings: Vec::new(),
    };

    let mut own_parts: BTreeSet<_> = listed.keys().chain(current.processes.keys().copied()).collect();
    let has_processes = !own_parts.is_empty();
    own_parts.extend(current.variables.iter().map(|release| release.component()));
    let written_values = values::written_values_of(&plan.named.target);
    own_parts.extend(&written_values);
    match LeftBundle::of(history, &plan.named, &own_parts, archive, request.scope) {
        Some(bundle) if request.whole => {
            plan.steps = bundle.steps;
            plan.warnings = bundle.staying;
        }
        Some(bundle) => {
            plan.warnings.push(bundle.describe());
            plan.rest = bundle.steps;
            plan.rest.retain(|step| step.component() != request.name);
        }
        None if request.whole && !has_processes && history.is_alone(&plan.named) => {
            let why = format!(
                "the current release of {} did not come with a bundle, or is a rollback",
                request.name
            );
            return Err(Problem::usage(
                UNSIGNED,
                why,
                "omit --whole, or name a component that still runs its part",
            ));
        }
        None => {}
    }
    plan.add_written_values(fleet, archive);
    plan.add_processes(fleet, archive, request)?;
    plan.add_certificates(fleet, archive);
    plan.warnings.extend(plan.steps.iter().filter_map(|step| describe_purged_state(step, fleet)));

    if current.running().next().is_none() && current.variables.iter().any(|release| release.is_removal()) {
        let name = request.name;
        plan.warnings.push(format!(
            "its variables were removed, and do not return: set them with `swell env set {name}`"
        ));
    }
    Ok(plan)
}

impl Plan {
    fn add_processes(
        &mut self,
        fleet: &Fleet,
        archive: &Archive,
        request: &Request<'_>,
    ) -> Result<(), Problem> {
        let main = &self.named;
        let mut steps = Vec::new();
        for name in self.processes.wanted() {
            if !request.takes_names && is_taken(fleet, name, request.name, &main.audience) {
                let why =
                    format!("{main} has the process {name}, and that is now the name of another component");
                return Err(Problem::refused(
                    UNSIGNED,
                    why,
                    "remove that one, or replace it with --accept taken-name",
                ));
            }
            steps.push(History::of(name, fleet, archive)?.step_with(main)?);
        }
        // The main process has the clients, so it does not wait for workers to finish their jobs.
        let after_main = self.steps.iter().position(|step| step.component() == request.name).unwrap_or(0) + 1;
        self.steps.splice(after_main..after_main, steps);
        Ok(())
    }

    /// Puts the values of each Compose service before it, as in a deployment.
    fn add_written_values(&mut self, fleet: &Fleet, archive: &Archive) {
        for service in self.steps.clone() {
            let Some(values) = values::step_for(&service, fleet, archive) else { continue };
            self.steps.retain(|step| step.component() != values.component());
            let position = self.steps.iter().position(|step| step.component() == service.component());
            self.steps.insert(position.unwrap_or(0), values);
        }
    }

    fn add_certificates(&mut self, fleet: &Fleet, archive: &Archive) {
        let room = MANIFEST_LIST_MAX.saturating_sub(self.steps.len() + self.processes.ending.len());
        for site in self.steps.iter().flat_map(|step| with_supplied_certificate(&step.target, &step.audience))
        {
            let component = certificates::component_of(&site.host.name);
            let is_there =
                fleet.present(&component, &site.fronts).iter().any(|release| !release.is_removal());
            if is_there || fleet.machines(&site.audience).next().is_none() {
                continue;
            }
            let mut step = None;
            if self.certificates.len() < room
                && let Ok(history) = History::of(&component, fleet, archive)
            {
                step = history.step_before_removal(&site.fronts);
            }
            self.certificates.entry(site.host.name).or_insert(step);
        }
    }
}

/// Warns of a step that brings back a component whose data was purged.
fn describe_purged_state(step: &Step, fleet: &Fleet) -> Option<String> {
    let name = step.component();
    // Machines delete the data only once the purge is done.
    let done = fleet.done(name, &step.audience);
    let is_purged =
        done.iter().any(|release| release.definition.installs == Installs::Removal(Removed::Purge));
    if !is_purged || definition_of(&step.target).state.is_none() {
        return None;
    }
    Some(format!(
        "{name} was purged, so it starts with an empty $STATE_DIRECTORY; if other members have copies, run \
         `swell snapshot restore {name} --at TIME` afterwards, with a time before the purge"
    ))
}

/// Returns the hosts of a release and its processes for which the fronts do not get a certificate by themselves.
fn with_supplied_certificate(release: &PastRelease, audience: &Select) -> Vec<Site> {
    let definition = definition_of(release);
    let mut sites = definition.sites(audience);
    sites.extend(definition.processes.values().flat_map(|process| process.definition.sites(audience)));
    sites.retain(|site| site.https.certificate.is_some() || site.https.authority == Authority::Own);
    sites
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment;
    use crate::testing::{SAMPLE, fleet, release};

    fn warns(definition: &str, removal: &str, removed_in: &str) -> bool {
        let audience = environment("production");
        let first = release("db", 1, &audience, definition);
        let target = PastRelease { manifest: first.manifest.clone(), ..SAMPLE.clone() };
        let mut fleet = fleet(&["production", "staging"]);
        fleet.insert(first);
        fleet.insert(release("db", 2, &environment(removed_in), &format!("removed = '{removal}'")));
        describe_purged_state(&Step { target, audience }, &fleet).is_some()
    }

    #[test]
    fn a_rollback_says_that_purged_state_does_not_return() {
        let with_state = "run = ['a']\n[state]";
        assert!(warns(with_state, "purge", "production"));
        assert!(!warns(with_state, "keep_state", "production"));
        assert!(!warns(with_state, "purge", "staging"));
        assert!(!warns("run = ['a']", "purge", "production"));
    }
}
