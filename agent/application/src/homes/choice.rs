//! Chooses the home of one component. It refuses to begin several sets of state that nobody has asked for.

use std::collections::BTreeSet;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::RESERVED_LABEL;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::definition::Definition;

use super::{Home, all_holders, holders, is_drained, is_in, only, stranded};
use crate::release::Release;

/// What is known of one component on the machines of one audience. An answer may be costly or fail, so a choice asks only
/// for those that it needs.
pub trait Survey {
    type Error;

    /// Returns the releases that the new one replaces.
    fn in_force(&self) -> Vec<Release>;
    /// Whether any machine of the audience is heard.
    fn is_heard(&self) -> bool;
    /// Returns the machines that have the data, or are bound to get it.
    fn locate(&self) -> Result<BTreeSet<NodeId>, Self::Error>;
    /// Whether a machine of the audience claims the data.
    fn has_owner(&self) -> Result<bool, Self::Error>;
    /// Returns the machine that has files of its state, if all others have said that they have none.
    fn only_one_with_files(&self) -> Option<NodeId>;
}

/// A component that is to be released to an audience.
pub struct Resident<'a, S> {
    pub status: &'a Status,
    pub component: &'a ComponentName,
    pub audience: &'a Select,
    pub survey: S,
}

#[derive(Clone, Copy)]
pub struct Wish<'a> {
    pub definition: &'a Definition,
    /// Its Compose project or its main process has given it this home.
    pub given: Option<Home>,
    /// This is the result of [`home_of_shared_state`].
    pub of_shared_state: Home,
    /// A machine with old files of the component may become its home, although they may be outdated.
    pub adopts_files: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Choice {
    pub home: Home,
    /// Each machine begins data of its own, although the definition does not ask for that.
    pub diverges: bool,
}

impl From<Home> for Choice {
    fn from(home: Home) -> Self {
        Self { home, diverges: false }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum Refusal<E> {
    /// It belongs on this machine, which starts no replica.
    Drained(NodeId),
    /// Its state is on this machine, which has left the audience.
    Stranded(NodeId),
    /// It has this home in the same environment, outside the audience.
    SecondHome(NodeId),
    /// Each machine would begin data of its own.
    Diverges,
    Survey(E),
}

impl<S: Survey> Resident<'_, S> {
    pub fn choose(&self, wish: Wish<'_>) -> Result<Choice, Refusal<S::Error>> {
        let choice = match self.settled_home(wish)? {
            Some(home) => home.into(),
            None => self.first_home(wish)?,
        };
        if let Home::Machine(node) = choice.home
            && is_drained(self.status, node)
        {
            return Err(Refusal::Drained(node));
        }
        Ok(choice)
    }

    /// Returns the home that follows from the definition, or from where the component is.
    fn settled_home(&self, wish: Wish<'_>) -> Result<Option<Home>, Refusal<S::Error>> {
        let Wish { definition, given, .. } = wish;
        if definition.has_replicas() {
            return Ok(Some(if definition.shares_state { wish.of_shared_state } else { Home::AsBefore }));
        }
        if definition.is_on_each_machine || given == Some(Home::EachMachine) {
            return Ok(Some(Home::EachMachine));
        }
        // A machine that had the component long ago looks like one that has joined again, so that takes consent.
        if wish.adopts_files
            && let Some(node) = self.rejoined().map_err(Refusal::Survey)?
        {
            return Ok(Some(Home::Machine(node)));
        }

        let placed = self.placed();
        let machines = match given {
            _ if has_state(definition) => self.survey.locate().map_err(Refusal::Survey)?,
            Some(Home::Machine(node)) if !placed.is_empty() => BTreeSet::from([node]),
            _ => match stranded(self.status, self.component, self.audience) {
                Some(node) => return Err(Refusal::Stranded(node)),
                None => placed.clone(),
            },
        };
        if machines.is_empty() {
            return Ok(None);
        }
        if machines == placed {
            return Ok(Some(Home::AsBefore));
        }
        Ok(Some(only(machines).map_or(Home::AsBefore, Home::Machine)))
    }

    /// Chooses for a component that is bound to no machine of the audience yet.
    fn first_home(&self, wish: Wish<'_>) -> Result<Choice, Refusal<S::Error>> {
        let definition = wish.definition;
        if has_state(definition)
            && let Some(node) = self.home_in_environment()
        {
            return Err(Refusal::SecondHome(node));
        }
        if let Some(home) = wish.given {
            return Ok(home.into());
        }
        if !has_state(definition) || definition.installs.is_machine_wide() {
            return Ok(Home::AsBefore.into());
        }

        let machines = self.members();
        if !self.may_bind() {
            let had_state = self.survey.in_force().iter().any(|before| before.definition.state.is_some());
            return Ok(Choice { home: Home::AsBefore, diverges: machines.len() > 1 && !had_state });
        }
        if let Some(node) = only(machines).or_else(|| self.survey.only_one_with_files()) {
            return Ok(Home::Machine(node).into());
        }
        if definition.failover().is_some()
            && let Some(node) = self.first_owner()
        {
            return Ok(Home::Machine(node).into());
        }
        Err(Refusal::Diverges)
    }

    /// Chooses where a service with failover begins. It is meant for one of several machines, so any that is up will do.
    pub(super) fn first_owner(&self) -> Option<NodeId> {
        let status = self.status;
        let mut machines = self.members();
        machines.retain(|node| !is_drained(status, *node));
        let group = GroupId::of(self.component, self.audience);
        let members = status.members.iter().filter(|member| machines.contains(&member.enrolment.node));
        let open = members.filter(|member| !member.enrolment.description.labels.contains_key(RESERVED_LABEL));
        let best = open.max_by_key(|member| {
            let node = member.enrolment.node;
            (member.linked || node == status.node, group.draw(&node))
        });
        best.map(|member| member.enrolment.node)
    }

    /// Finds a home that has left the fleet, and has joined again with a new key and its old data.
    fn rejoined(&self) -> Result<Option<NodeId>, S::Error> {
        let bound = all_holders(self.status, self.component);
        let has_left = bound.iter().any(|(node, _)| !is_in(&Select::default(), node, self.status));
        if !has_left || !self.placed().is_empty() || self.survey.has_owner()? {
            return Ok(None);
        }
        Ok(self.survey.only_one_with_files())
    }

    fn home_in_environment(&self) -> Option<NodeId> {
        if self.runs_unbound() {
            return None;
        }
        let rings: BTreeSet<String> =
            audiences::members(self.status, self.audience).map(|member| member.ring.clone()).collect();
        let environment = Select { rings: Vec::from_iter(rings), ..Select::default() };
        holders(self.status, self.component, &environment).pop_first()
    }

    /// Returns the machine on which the further processes of this main one stay, since they may use its files.
    pub fn machine_for_processes(&self, definition: &Definition, home: Home) -> Option<NodeId> {
        match home {
            Home::Machine(node) => Some(node),
            Home::AsBefore if !definition.has_replicas() => only(self.placed()),
            Home::AsBefore | Home::EachMachine => None,
        }
    }

    /// Whether this further process is free to go to its main one.
    pub fn follows_main(&self, definition: &Definition) -> bool {
        definition.state.is_none() && self.placed().is_empty() && self.may_bind()
    }

    /// What runs on several machines goes on doing so. Devices have data of their own by nature, and take no replicas.
    pub(super) fn may_bind(&self) -> bool {
        let status = self.status;
        if audiences::members(status, self.audience).any(Enrolment::is_device) {
            return false;
        }
        // A machine that is cut off may get its first release from a file, and could start no replica then.
        if let Some(node) = only(self.members())
            && (is_drained(status, node) || !self.survey.is_heard())
        {
            return false;
        }
        let is_for_several = |release: &Release| audiences::members(status, release.audience()).count() > 1;
        !self.survey.in_force().iter().any(|release| is_unbound(release) && is_for_several(release))
    }

    pub(super) fn runs_unbound(&self) -> bool {
        self.survey.in_force().iter().any(is_unbound)
    }

    pub(super) fn placed(&self) -> BTreeSet<NodeId> {
        holders(self.status, self.component, self.audience)
    }

    pub fn members(&self) -> BTreeSet<NodeId> {
        audiences::members(self.status, self.audience).map(|member| member.node).collect()
    }
}

fn has_state(definition: &Definition) -> bool {
    definition.state.is_some() && definition.has_process()
}

fn is_unbound(release: &Release) -> bool {
    release.manifest.placement.is_none() && !release.is_removal()
}

/// Returns where a deployment's releases so far put the main process, whose state the others share.
pub fn home_of_shared_state<'a>(
    mut built: impl DoubleEndedIterator<Item = &'a Manifest>,
    census: Option<&Census>,
) -> Home {
    let main = built.rfind(|manifest| Definition::of(manifest).is_some_and(|main| main.has_project_state()));
    let Some(main) = main else { return Home::AsBefore };
    let Some(placement) = &main.placement else { return Home::EachMachine };
    let Some(census) = census else { return Home::AsBefore };
    let mut nodes = census.members.iter().map(|member| member.node);
    let first =
        nodes.find(|node| census.index_of(node).is_some_and(|index| placement.members.contains(index)));
    first.map_or(Home::AsBefore, Home::Machine)
}
