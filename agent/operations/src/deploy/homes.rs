//! Answers the model's questions about a deployment's homes, and words its refusals.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use groundswell_application::Release;
use groundswell_application::homes::Home;
use groundswell_application::homes::choice::{Refusal, Resident, Survey, Wish, home_of_shared_state};
use groundswell_application::homes::project::{ProjectHomes, is_left_unbound};
use groundswell_application::plan::listed_processes;
use groundswell_project::compose::{Service, Translated};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::UNDEPLOYED;
use super::parts::Parts;
use super::session::Session;
use crate::catalog::definition_of;
use crate::catalog::predecessors::Predecessors;
use crate::datasets::{Datasets, Traces};
use crate::members::machines_to_ask;
use crate::replicas::homes::stranded_error;
use crate::replicas::location::Search;
use crate::risks::Risk;

/// Asks the fleet about one component.
pub(super) struct Inquiry<'a> {
    session: &'a Session,
    component: &'a ComponentName,
    audience: &'a Select,
    warnings: RefCell<Vec<String>>,
}

impl Survey for Inquiry<'_> {
    type Error = Problem;

    fn in_force(&self) -> Vec<Release> {
        self.session.in_force(self.component, self.audience)
    }

    fn is_heard(&self) -> bool {
        !machines_to_ask(&self.session.node, self.audience).is_empty()
    }

    fn locate(&self) -> Result<BTreeSet<NodeId>, Problem> {
        let Self { session, component, audience, .. } = *self;
        let search = Search { agent: session.agent(), component, audience, replicas: None };
        search.run(&mut self.warnings.borrow_mut())
    }

    fn has_owner(&self) -> Result<bool, Problem> {
        let datasets =
            Datasets::ask(self.session.agent(), self.component, &self.audience.rings, &BTreeSet::new())?;
        Ok(!datasets.owners(&self.session.node, self.audience).within.is_empty())
    }

    fn only_one_with_files(&self) -> Option<NodeId> {
        Traces::in_audience(self.session.agent(), self.component, self.audience).only_machine()
    }
}

impl Session {
    pub(super) fn resident<'a>(
        &'a self,
        component: &'a ComponentName,
        audience: &'a Select,
    ) -> Resident<'a, Inquiry<'a>> {
        let survey = Inquiry { session: self, component, audience, warnings: RefCell::default() };
        Resident { status: &self.node, component, audience, survey }
    }

    pub(super) fn project_homes(
        &self,
        services: &[Service],
        audiences: &BTreeMap<&str, Select>,
    ) -> ProjectHomes {
        let mut residents = Vec::new();
        for Service { name, component, .. } in
            services.iter().filter(|service| service.placement.may_have_home())
        {
            residents.push((
                self.resident(component, &audiences[name.as_str()]),
                was_bound_with_state(self, component),
            ));
        }
        let mut homes = ProjectHomes::find(&residents);
        for Service { name, component, placement, .. } in services {
            if placement.has_failover && placement.may_have_home() {
                homes.settle_around(&self.resident(component, &audiences[name.as_str()]), &residents);
            }
        }
        homes
    }
}

fn was_bound_with_state(session: &Session, component: &ComponentName) -> bool {
    Predecessors::all_known(session.agent(), component, &session.fleet).iter().any(|release| {
        let manifest = &release.manifest;
        manifest.placement.is_some() && definition_of(manifest).is_some_and(|before| before.state.is_some())
    })
}

impl Parts<'_> {
    pub(super) fn choose_home(
        &mut self,
        component: &ComponentName,
        definition: &Definition,
    ) -> Result<Home, Problem> {
        let built = self.contents.built.iter().map(|part| part.release.manifest.as_ref());
        let wish = Wish {
            definition,
            given: self.homes.get(component).copied(),
            of_shared_state: home_of_shared_state(built, self.session.fleet.census().map(AsRef::as_ref)),
            adopts_files: self.session.context.accepts(Risk::LostData),
        };
        let resident = self.session.resident(component, &self.audience);
        let choice = resident.choose(wish).map_err(|refusal| self.home_error(component, refusal))?;
        self.contents.warnings.extend(resident.survey.warnings.take());
        if choice.diverges {
            self.contents.warnings.push(self.describe_divergence(component));
        }
        Ok(choice.home)
    }

    fn describe_divergence(&self, component: &ComponentName) -> String {
        let machines = audiences::members(&self.session.node, &self.audience).count();
        format!("{component} has state, and each of {machines} machines would have different data")
    }

    fn home_error(&self, component: &ComponentName, refusal: Refusal<Problem>) -> Problem {
        let session = self.session;
        let wording = session.context.wording(&session.node);
        match refusal {
            Refusal::Survey(error) => error,
            Refusal::Stranded(node) => stranded_error(&session.node, component, &self.audience, node),
            Refusal::Drained(node) => {
                let machine = wording.machine(&node);
                let why = format!("{component} belongs with the data on {machine}, which is drained");
                let todo = format!("run `swell fleet drain {} --lift`, and deploy again", node.short());
                Problem::refused(UNDEPLOYED, why, todo)
            }
            Refusal::SecondHome(node) => {
                let why = format!(
                    "{component} has its state on {}, and would start a second time in {}, without it",
                    wording.machine(&node),
                    audiences::describe(&audiences::as_named(&session.node, &self.audience))
                );
                let todo = "to move it, deploy it to labels that both machines have, and use `swell component move`; \
                    if a second one is meant, give it `replicas`";
                Problem::refused(UNDEPLOYED, why, todo)
            }
            Refusal::Diverges => {
                let todo = "for one machine, write replicas = 1 or choose it with an option like --label; \
                    if each is to have its own, write replicas = \"all\"";
                Problem::refused(UNDEPLOYED, self.describe_divergence(component), todo).in_definition()
            }
        }
    }

    /// Keeps an application's further processes beside its main one. Returns whether one needs a release for that.
    pub(super) fn share_home(
        &mut self,
        main: &ComponentName,
        definition: &Definition,
        home: Home,
    ) -> Result<bool, Problem> {
        let session = self.session;
        let machine = session.resident(main, &self.audience).machine_for_processes(definition, home);
        let mut is_due = false;
        for (component, process) in listed_processes(main, definition)? {
            if let Some(node) = machine
                && session.resident(&component, &self.audience).follows_main(&process.definition)
            {
                self.homes.insert(component.clone(), Home::Machine(node));
                let own = self.choose_home(&component, &process.definition)?;
                is_due |= own.needs_release(&session.node, &component, &self.audience);
            }
        }
        Ok(is_due)
    }

    /// Takes each service of a Compose project with its audience, and with its translation if it is deployed now.
    pub(super) fn assign_homes(
        &mut self,
        homes: &ProjectHomes,
        services: &[(&Service, &Select, Option<&Translated>)],
    ) {
        let session = self.session;
        let mut with_data = Vec::new();
        for (service, audience, translated) in services {
            if translated.is_some_and(Translated::has_named_volume) && service.placement.may_have_home() {
                with_data.push(*audience);
            }
        }

        for (service, audience, _) in services.iter().filter(|(.., translated)| translated.is_none()) {
            let resident = session.resident(&service.component, audience);
            if service.placement.may_have_home() && is_left_unbound(&resident, &with_data) {
                self.contents.warnings.push(format!(
                    "{} would start without the project's data on a machine that joins: deploy it too before one does",
                    service.name
                ));
            }
        }

        for (service, audience, _) in services.iter().filter(|(.., translated)| translated.is_some()) {
            let resident = session.resident(&service.component, audience);
            let home = homes.home(&resident, service.placement.is_global, &with_data);
            self.homes.insert(service.component.clone(), home);

            if let Some(replicas) = service.placement.swarm_replicas
                && home == Home::AsBefore
                && service.placement.may_have_home()
            {
                self.contents.warnings.push(format!(
                    "{}: unlike in Swarm, `deploy.replicas: {replicas}` counts on each machine, which is {} now; \
                     for {replicas} in the whole fleet, write `x-swell: {{ replicas: {replicas} }}` instead",
                    service.name,
                    count(homes.machines(&resident).len() as u64, "machine")
                ));
            }
        }
    }
}
