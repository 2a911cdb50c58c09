//! Decides which parts of a deployment stay on one machine. [`crate::replicas::homes`] says how they are kept there.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_application::plan::listed_processes;
use groundswell_explain::health::member;
use groundswell_project::compose::{Service, Translated};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::definition::Definition;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::count;

use super::UNDEPLOYED;
use super::parts::Parts;
use super::session::Session;
use crate::agents::OutdatedAgents;
use crate::catalog::predecessors::Predecessors;
use crate::catalog::{definition_of, is_removal};
use crate::datasets::{Datasets, Traces};
use crate::publishing::acceptance::machines_to_ask;
use crate::replicas::homes::{Home, all_holders, check_state_is_within, holders, is_drained, only};
use crate::replicas::location::Search;

impl Parts<'_> {
    /// Chooses where a component runs. Refuses to begin several sets of state that nobody has asked for.
    pub(super) fn choose_home(
        &mut self,
        component: &ComponentName,
        definition: &Definition,
    ) -> Result<Home, CliError> {
        let home = self.find_home(component, definition)?;
        let session = self.session;
        if let Home::Machine(node) = home
            && is_drained(&session.node, node)
        {
            let machine = session.context.wording(&session.node).machine(&node);
            let why = format!("{component} belongs with the data on {machine}, which is drained");
            let todo = format!("run `swell fleet drain {} --lift`, and deploy again", node.short());
            return Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo));
        }
        Ok(home)
    }

    fn find_home(&mut self, component: &ComponentName, definition: &Definition) -> Result<Home, CliError> {
        let session = self.session;
        if definition.has_replicas() {
            return Ok(if definition.shares_state { self.home_of_shared_state() } else { Home::AsBefore });
        }
        let of_project = self.homes.get(component).copied();
        if definition.is_on_each_machine || of_project == Some(Home::EachMachine) {
            return Ok(Home::EachMachine);
        }
        if let Some(node) = self.find_rejoined(component)? {
            return Ok(Home::Machine(node));
        }

        let has_state = definition.state.is_some() && definition.has_process();
        let placed = holders(&session.node, component, &self.audience);
        let search = Search { agent: session.agent(), component, audience: &self.audience, replicas: None };
        let machines = match of_project {
            _ if has_state => search.run(&mut self.warnings)?,
            Some(Home::Machine(node)) if !placed.is_empty() => BTreeSet::from([node]),
            _ => {
                check_state_is_within(&session.node, component, &self.audience)?;
                placed.clone()
            }
        };
        if !machines.is_empty() {
            if machines == placed {
                return Ok(Home::AsBefore);
            }
            return Ok(only(machines).map_or(Home::AsBefore, Home::Machine));
        }

        if has_state {
            self.refuse_second_home(component)?;
        }
        if let Some(home) = of_project {
            return Ok(home);
        }
        if !has_state || definition.installs.is_machine_wide() {
            return Ok(Home::AsBefore);
        }
        self.choose_first_home(component)
    }

    /// Returns where this deployment puts the main process, whose state the others share.
    fn home_of_shared_state(&self) -> Home {
        let mut manifests = self.built.iter().map(|part| part.release.manifest());
        let main =
            manifests.rfind(|manifest| definition_of(manifest).is_some_and(|main| main.has_project_state()));
        let Some(main) = main else { return Home::AsBefore };
        let Some(placement) = &main.placement else { return Home::EachMachine };
        let Some(census) = self.session.fleet.census() else { return Home::AsBefore };
        let mut nodes = census.members.iter().map(|member| member.node);
        let first =
            nodes.find(|node| census.index_of(node).is_some_and(|index| placement.members.contains(index)));
        first.map_or(Home::AsBefore, Home::Machine)
    }

    /// Chooses for a component that has state, and is bound to no machine yet.
    fn choose_first_home(&mut self, component: &ComponentName) -> Result<Home, CliError> {
        let session = self.session;
        let machines = audiences::members(&session.node, &self.audience).count();
        let why = format!("{component} has state, and each of {machines} machines would have different data");
        if !may_bind(session, component, &self.audience) {
            let had_state = self.definitions_in_force(component).iter().any(|before| before.state.is_some());
            if machines > 1 && !had_state {
                self.warnings.push(why);
            }
            return Ok(Home::AsBefore);
        }
        if let Some(node) =
            only_member(session, &self.audience).or_else(|| self.only_one_with_state(component))
        {
            return Ok(Home::Machine(node));
        }

        if self.args.force {
            self.warnings.push(why);
            return Ok(Home::EachMachine);
        }
        let todo = "for one machine, write replicas = 1 or choose it with an option like --label; \
                    if each is to have its own, write replicas = \"all\"";
        Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo))
    }

    /// Whether the component needs a release for its home, even if its files are the same.
    pub(super) fn changes_home(&self, component: &ComponentName, home: Home) -> bool {
        match home {
            Home::AsBefore => false,
            Home::Machine(_) => true,
            Home::EachMachine => !holders(&self.session.node, component, &self.audience).is_empty(),
        }
    }

    /// Finds a home that has left the fleet, and has joined again with a new key and its old data. That takes
    /// `--force`, since a machine that had the component long ago looks the same.
    fn find_rejoined(&self, component: &ComponentName) -> Result<Option<NodeId>, CliError> {
        let status = &self.session.node;
        let has_left = all_holders(status, component).iter().any(|(node, _)| member(status, node).is_none());
        if !self.args.force || !has_left || !holders(status, component, &self.audience).is_empty() {
            return Ok(None);
        }
        let datasets = Datasets::ask(self.session.agent(), component, &BTreeSet::new())?;
        if !datasets.owners(status, &self.audience).within.is_empty() {
            return Ok(None);
        }
        Ok(self.only_one_with_state(component))
    }

    /// Refuses other machines of the environment in which the component has a home.
    fn refuse_second_home(&self, component: &ComponentName) -> Result<(), CliError> {
        let session = self.session;
        let in_force = session.predecessors(component, &self.audience).in_force;
        if in_force
            .iter()
            .any(|release| release.manifest.placement.is_none() && !is_removal(&release.manifest))
        {
            return Ok(());
        }
        let rings = audiences::members(&session.node, &self.audience).map(|member| member.ring.clone());
        let environment =
            Select { rings: Vec::from_iter(rings.collect::<BTreeSet<_>>()), ..Select::default() };
        let Some(node) = holders(&session.node, component, &environment).pop_first() else { return Ok(()) };

        let why = format!(
            "{component} has its state on {}, and would start a second time in {}, without it",
            session.context.wording(&session.node).machine(&node),
            audiences::describe(&audiences::as_named(&session.node, &self.audience))
        );
        let todo = "to move it, deploy it to labels that both machines have, and use `swell component move`; \
                    if a second one is meant, give it `replicas`";
        Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo))
    }

    fn only_one_with_state(&self, component: &ComponentName) -> Option<NodeId> {
        Traces::in_audience(self.session.agent(), component, &self.audience).only_machine()
    }

    /// Keeps an application's further processes beside its main one, whose files they may use. Returns whether one
    /// needs a release for that.
    pub(super) fn share_home(
        &mut self,
        main: &ComponentName,
        definition: &Definition,
        home: Home,
    ) -> Result<bool, CliError> {
        let session = self.session;
        let machine = match home {
            Home::Machine(node) => Some(node),
            Home::AsBefore if !definition.has_replicas() => {
                only(holders(&session.node, main, &self.audience))
            }
            Home::AsBefore | Home::EachMachine => None,
        };

        let mut is_due = false;
        for (component, process) in listed_processes(main, definition)? {
            if let Some(node) = machine
                && process.definition.state.is_none()
                && holders(&session.node, &component, &self.audience).is_empty()
                && may_bind(session, &component, &self.audience)
            {
                self.homes.insert(component.clone(), Home::Machine(node));
                let own = self.choose_home(&component, &process.definition)?;
                is_due |= self.changes_home(&component, own);
            }
        }
        Ok(is_due)
    }
}

fn only_member(session: &Session, audience: &Select) -> Option<NodeId> {
    only(audiences::members(&session.node, audience).map(|member| member.node))
}

/// What runs on several machines goes on doing so. Devices have data of their own by nature, and take no replicas.
fn may_bind(session: &Session, component: &ComponentName, audience: &Select) -> bool {
    let status = &session.node;
    let has_old_agents = !OutdatedAgents::of(status, AgentVersion::DEPLOY).older.is_empty();
    if has_old_agents || audiences::members(status, audience).any(Enrolment::is_device) {
        return false;
    }
    if only_member(session, audience).is_some_and(|node| is_drained(status, node)) {
        return false;
    }
    // A machine that is cut off may get its first release from a file, and could start no replica then.
    let is_cut_off = only_member(session, audience).is_some() && machines_to_ask(status, audience).is_empty();
    if is_cut_off {
        return false;
    }
    !session.predecessors(component, audience).in_force.iter().any(|release| {
        let manifest = &release.manifest;
        let is_for_several = audiences::members(status, &manifest.select).count() > 1;
        is_for_several && manifest.placement.is_none() && !is_removal(manifest)
    })
}

fn was_bound_with_state(session: &Session, component: &ComponentName) -> bool {
    Predecessors::all_known(session.agent(), component, &session.fleet).iter().any(|release| {
        let manifest = &release.manifest;
        manifest.placement.is_some() && definition_of(manifest).is_some_and(|before| before.state.is_some())
    })
}

/// Where one service of a Compose project is.
struct Whereabouts<'a, 'b> {
    service: &'a Service,
    audience: &'b Select,
    placed: BTreeSet<NodeId>,
    /// The machines that have its data, if it has state.
    data: Option<BTreeSet<NodeId>>,
}

impl Whereabouts<'_, '_> {
    /// Returns its machines. Without state, it follows the data of the services beside it, if all of that has left.
    fn machines_among(&self, neighbours: &[&Self]) -> BTreeSet<NodeId> {
        if let Some(data) = &self.data {
            return data.clone();
        }
        let beside =
            neighbours.iter().filter(|other| !other.placed.is_empty() && other.placed == self.placed);
        let data: BTreeSet<NodeId> =
            beside.filter_map(|other| other.data.as_ref()).flatten().copied().collect();
        if data.len() == 1 { data } else { self.placed.clone() }
    }
}

/// The machines of a Compose project. Its services reach each other only on one machine, so those that have the audience
/// of a service with data stay with that.
pub(super) struct ProjectHomes<'a> {
    session: &'a Session,
    services: Vec<(&'a Service, Select)>,
    /// The services that are bound, or are new beside one that is.
    bound: BTreeMap<&'a str, BTreeSet<NodeId>>,
}

impl<'a> ProjectHomes<'a> {
    /// Takes each service of the project with its audience.
    pub(super) fn find(session: &'a Session, services: Vec<(&'a Service, Select)>) -> Self {
        let mut present = Vec::new();
        for (service, audience) in services.iter().filter(|(service, _)| service.placement.may_have_home()) {
            let component = &service.component;
            let placed = holders(&session.node, component, audience);
            let mut data = None;
            if was_bound_with_state(session, component) {
                // The service's own release has the warnings, and the refusal.
                let search = Search { agent: session.agent(), component, audience, replicas: None };
                data = search.run(&mut Vec::new()).ok();
            }
            present.push(Whereabouts { service, audience, placed, data });
        }

        let mut bound = BTreeMap::new();
        for own in &present {
            let neighbours: Vec<_> = present.iter().filter(|other| other.audience == own.audience).collect();
            let mut machines = own.machines_among(&neighbours);
            if machines.is_empty() && may_bind(session, &own.service.component, own.audience) {
                let homes: BTreeSet<NodeId> =
                    neighbours.iter().flat_map(|other| other.machines_among(&neighbours)).collect();
                machines.extend(only(homes));
            }
            if !machines.is_empty() {
                bound.insert(own.service.name.as_str(), machines);
            }
        }
        Self { session, services, bound }
    }

    /// Returns the machines that a service with this audience will run on.
    pub(super) fn machines(&self, service: &str, audience: &Select) -> BTreeSet<NodeId> {
        match self.bound.get(service) {
            Some(machines) => machines.clone(),
            None => audiences::members(&self.session.node, audience).map(|member| member.node).collect(),
        }
    }

    /// Tells `parts` the home of each `chosen` service. `translations` has one for each, in their order.
    pub(super) fn assign(&self, parts: &mut Parts<'_>, chosen: &[&Service], translations: &[Translated]) {
        let is_chosen = |service: &Service| chosen.iter().any(|other| other.name == service.name);
        let mut with_data: Vec<&Select> = Vec::new();
        for (service, translated) in chosen.iter().zip(translations) {
            if translated.has_named_volume() && service.placement.may_have_home() {
                let own = self.services.iter().find(|(other, _)| other.name == service.name);
                with_data.extend(own.map(|(_, audience)| audience));
            }
        }

        for (service, audience) in self.services.iter().filter(|(service, _)| !is_chosen(service)) {
            let component = &service.component;
            let in_force = self.session.predecessors(component, audience).in_force;
            let is_unbound = in_force
                .iter()
                .any(|release| release.manifest.placement.is_none() && !is_removal(&release.manifest));
            let belongs_with_data = with_data.contains(&audience) && service.placement.may_have_home();
            if is_unbound && belongs_with_data && may_bind(self.session, component, audience) {
                parts.warnings.push(format!(
                    "{} would start without the project's data on a machine that joins: deploy it too before one does",
                    service.name
                ));
            }
        }

        for (service, audience) in self.services.iter().filter(|(service, _)| is_chosen(service)) {
            let machines = self.machines(&service.name, audience);
            let stays = self.bound.contains_key(service.name.as_str())
                || (with_data.contains(&audience) && may_bind(self.session, &service.component, audience));
            let home = match only(machines.iter().copied()) {
                _ if service.placement.is_global => Home::EachMachine,
                Some(node) if stays => Home::Machine(node),
                _ => Home::AsBefore,
            };
            parts.homes.insert(service.component.clone(), home);

            if let Some(replicas) = service.placement.swarm_replicas
                && home == Home::AsBefore
                && service.placement.may_have_home()
            {
                parts.warnings.push(format!(
                    "{}: unlike in Swarm, `deploy.replicas: {replicas}` counts on each machine, which is {} now; \
                     for {replicas} in the whole fleet, write `x-swell: {{ replicas: {replicas} }}` instead",
                    service.name,
                    count(machines.len() as u64, "machine")
                ));
            }
        }
    }
}
