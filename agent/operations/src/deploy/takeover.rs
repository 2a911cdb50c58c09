//! Asks the machines what `docker compose` has of a project, offers to take it over, and gives them the orders.
//!
//! A machine without an order checks for itself before a service first starts, and waits if it finds anything.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::calls::permit::Order;
use groundswell_api::calls::{CallErrorKind, Reply};
use groundswell_api::takeover::{Decision, Project, Service, Survey};
use groundswell_project::image::{CachedImage, PullPolicy, without_digest};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_units::formatting::literal;

use super::UNDEPLOYED;
use super::parts::Parts;
use super::session::Session;
use crate::courier::{Authority, Courier};
use crate::members::{Machine, describe_members, may_answer};

const CHOICES: &str = "add --take-over to move in with that data, or --no-take-over to start without it; both need the enrol key";
const TERMS: &str = "a takeover stops the project until its new services run, and starts the old containers again if it fails; they and their volumes stay until you remove them";

/// What becomes of the containers and the data that Docker Compose has of the project.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TakeoverChoice {
    Take,
    Leave,
    /// The plan proposes a takeover, and a person will see that before agreeing.
    Propose,
    /// Nobody will see the plan, so the deployment is refused if there is anything to decide.
    #[default]
    Refuse,
}

impl TakeoverChoice {
    fn is_decided(self) -> bool {
        matches!(self, Self::Take | Self::Leave)
    }
}

/// A service as it is about to be released.
pub(super) struct Candidate<'a> {
    pub(super) component: &'a ComponentName,
    pub(super) definition: String,
    pub(super) audience: &'a Select,
    pub(super) machines: BTreeSet<NodeId>,
    /// Its image and how that was chosen, unless it is built or comes from another environment.
    pub(super) pulled: Option<(&'a CachedImage, PullPolicy)>,
}

/// The orders that the machines get before the releases are published.
#[derive(Default)]
pub(super) struct Takeover {
    choice: TakeoverChoice,
    orders: Vec<MachineOrder>,
    /// The machines that each sentence is about.
    remarks: BTreeMap<String, Vec<NodeId>>,
    obstacles: BTreeMap<String, Vec<NodeId>>,
}

struct MachineOrder {
    node: NodeId,
    project: Project,
    decision: Decision,
}

impl Parts<'_> {
    /// Finds what Compose has of the services. It must be called before they are added.
    pub(super) fn look_for_compose(
        &mut self,
        choice: TakeoverChoice,
        candidates: &[Candidate<'_>],
    ) -> Result<(), Problem> {
        let session = self.session;
        let mut projects: BTreeMap<NodeId, Project> = BTreeMap::new();
        let mut with_news = BTreeSet::new();
        for candidate in candidates {
            let Some(Project { name, services }) = Project::of(candidate.component, &candidate.definition)
            else {
                continue;
            };
            if !is_deployed(&services, candidate, session) {
                with_news.extend(candidate.machines.iter().copied());
            }
            for node in &candidate.machines {
                let project = projects
                    .entry(*node)
                    .or_insert_with(|| Project { name: name.clone(), services: Vec::new() });
                project.services.extend(services.iter().cloned());
            }
        }

        let mut takeover = Takeover { choice, ..Takeover::default() };
        let mut replies = ask(&projects, session);
        for (node, project) in projects {
            let is_new = with_news.contains(&node) || choice.is_decided();
            match replies.remove(&node) {
                Some(Ok(survey)) if is_new || survey.needs_decision() => {
                    takeover.check_images(node, &survey, candidates);
                    takeover.add_survey(node, project, survey);
                }
                Some(Err(error)) if is_new => {
                    takeover.add_unknown(node, project, error.kind(), &error.text_with_name("it"));
                }
                None if is_new => {
                    takeover.add_unknown(node, project, CallErrorKind::Unreachable, "it does not answer");
                }
                _ => {}
            }
        }
        takeover.check_replicas(candidates);

        let remarks = sentences(&takeover.remarks, session);
        if !takeover.obstacles.is_empty() {
            let why = [remarks, sentences(&takeover.obstacles, session)].concat().join("\n  ");
            let todo = "change that and add --take-over, or start without that data by --no-take-over";
            return Err(Problem::refused(UNDEPLOYED, why, todo));
        }
        // `--yes` in a pipeline was written without knowing of this.
        if takeover.is_undecided() && choice == TakeoverChoice::Refuse {
            return Err(Problem::refused(UNDEPLOYED, remarks.join("\n  "), CHOICES));
        }
        self.contents.warnings.extend(remarks);
        if takeover.takes_any() {
            self.contents.warnings.push(TERMS.to_owned());
        }
        self.contents.takeover = takeover;
        Ok(())
    }
}

/// Whether the audience has the service already, with the same volumes.
fn is_deployed(services: &[Service], candidate: &Candidate<'_>, session: &Session) -> bool {
    let in_force = session.predecessors(candidate.component, candidate.audience).in_force;
    in_force.iter().any(|release| {
        let before =
            Project::of(candidate.component, release.manifest.definition.as_deref().unwrap_or_default());
        release.manifest.select == *candidate.audience
            && before.is_some_and(|before| before.services == services)
    })
}

/// Asks every machine that may be on, since a sample says nothing of the others.
fn ask(projects: &BTreeMap<NodeId, Project>, session: &Session) -> BTreeMap<NodeId, Reply<Project>> {
    let mut replies = BTreeMap::new();
    let mut asked = Vec::new();
    for project in projects.values() {
        if asked.contains(&project) {
            continue;
        }
        asked.push(project);
        let members = session.node.members.iter().filter(|member| may_answer(member, &session.node));
        let nodes: Vec<NodeId> = members
            .map(|member| member.enrolment.node)
            .filter(|node| projects.get(node) == Some(project))
            .collect();
        replies.extend(session.daemon.ask_each(&nodes, project));
    }
    replies
}

fn sentences(by_text: &BTreeMap<String, Vec<NodeId>>, session: &Session) -> Vec<String> {
    let names = session.context.wording(&session.node).names;
    by_text
        .iter()
        .map(|(text, nodes)| format!("on {}: {}", describe_members(nodes, &names), literal(text)))
        .collect()
}

fn add(by_text: &mut BTreeMap<String, Vec<NodeId>>, node: NodeId, text: String) {
    let nodes = by_text.entry(text).or_default();
    if !nodes.contains(&node) {
        nodes.push(node);
    }
}

impl Takeover {
    /// Whether the component must be released even if it has not changed, since only a trial acts on an order.
    pub(super) fn involves(&self, component: &ComponentName) -> bool {
        self.orders
            .iter()
            .flat_map(|order| &order.project.services)
            .any(|service| service.component == *component)
    }

    pub(super) fn is_undecided(&self) -> bool {
        !self.orders.is_empty() && !self.choice.is_decided()
    }

    pub(super) fn takes_any(&self) -> bool {
        !self.orders.is_empty() && self.choice != TakeoverChoice::Leave
    }

    fn add_survey(&mut self, node: NodeId, project: Project, survey: Survey) {
        let needs_order = survey.needs_decision() || !survey.missing.is_empty();
        if self.choice == TakeoverChoice::Leave {
            for name in survey.names() {
                add(&mut self.remarks, node, format!("{name} of Compose is left alone, and not used"));
            }
            if needs_order {
                self.orders.push(MachineOrder { node, project, decision: Decision::Leave });
            }
            return;
        }

        let mut remarks = survey.notes;
        for original in &survey.originals {
            remarks.push(format!(
                "Compose has data in {}, which a takeover copies for {}",
                original.name, original.owner
            ));
        }
        if !survey.containers.is_empty() {
            remarks.push(format!("Compose runs {}, which a takeover stops", survey.containers.join(", ")));
        }
        remarks.extend(survey.failure.map(|why| format!("the last takeover was rolled back, since {why}")));
        if self.choice == TakeoverChoice::Take && !needs_order {
            remarks.push(format!("there is nothing of a Compose project {} to take over", project.name));
        }
        for text in remarks {
            add(&mut self.remarks, node, text);
        }
        let missing = survey.missing.iter().map(|name| format!("the external volume {name} is not there"));
        for text in missing.chain(survey.obstacles) {
            add(&mut self.obstacles, node, text);
        }
        if needs_order {
            self.orders.push(MachineOrder { node, project, decision: Decision::Take(survey.originals) });
        }
    }

    fn add_unknown(&mut self, node: NodeId, project: Project, kind: CallErrorKind, why: &str) {
        if kind == CallErrorKind::Failed && self.choice == TakeoverChoice::Leave {
            // Its agent answers, and an engine does not.
            self.orders.push(MachineOrder { node, project, decision: Decision::Leave });
        } else {
            let text = format!(
                "Compose may have data there ({why}); if so, the services wait until you deploy again"
            );
            add(&mut self.remarks, node, text);
        }
    }

    /// Warns if a service's data would meet another image than under Compose, and refuses that against its `pull_policy`.
    fn check_images(&mut self, node: NodeId, survey: &Survey, candidates: &[Candidate<'_>]) {
        if self.choice == TakeoverChoice::Leave || !survey.needs_decision() {
            return;
        }
        for old in &survey.images {
            let candidate = candidates.iter().find(|candidate| *candidate.component == old.component);
            let Some((image, policy)) = candidate.and_then(|candidate| candidate.pulled) else { continue };
            if image.has_layers(&old.layers) {
                continue;
            }
            let mut text = format!(
                "{} would get another image than Compose runs, which may convert or refuse its data: update it under Compose first",
                old.component
            );
            if let Some(pinned) = &old.pinned {
                text += &format!(", or write `image: {pinned}`");
            }
            let keeps_image = matches!(policy, PullPolicy::Missing | PullPolicy::Newest);
            let is_to_stay = keeps_image && without_digest(&image.name) == old.name;
            add(if is_to_stay { &mut self.obstacles } else { &mut self.remarks }, node, text);
        }
    }

    /// A replica may go to another machine than the one whose container is stopped for it.
    fn check_replicas(&mut self, candidates: &[Candidate<'_>]) {
        for candidate in candidates {
            let has_replicas =
                Definition::parse(&candidate.definition).is_ok_and(|parsed| parsed.replicas.is_some());
            if self.choice == TakeoverChoice::Leave || !has_replicas || candidate.machines.len() < 2 {
                continue;
            }
            for order in self.orders.iter().filter(|order| candidate.machines.contains(&order.node)) {
                let text = format!(
                    "{} may be placed elsewhere: give it `replicas` after the takeover",
                    candidate.component
                );
                add(&mut self.obstacles, order.node, text);
            }
        }
    }

    /// Gives the orders. The old containers serve on until the releases come.
    pub(super) fn give_orders(&self, session: &Session) -> Result<(), Problem> {
        if self.orders.is_empty() {
            return Ok(());
        }

        let Session { context, daemon, .. } = session;
        // The keys that `--key` names are those of the release.
        let keys =
            if context.has_named_keys() { context.all_keys(None)? } else { context.keys(RoleName::Enrol)? };
        let policy = session.fleet.newest_policy();
        // A missing key is reported before any copying is announced.
        choose_signers(policy, RoleName::Enrol, &keys, UNDEPLOYED)?;
        let courier =
            Courier { context, daemon, authority: Authority::Enrol(policy, &keys), what: UNDEPLOYED };
        let names = context.wording(&session.node).names;
        for MachineOrder { node, project, decision } in &self.orders {
            let machine = Machine::of(*node, &names);
            if *decision != Decision::Leave {
                context.observer.say(&format!("copying ahead on {machine}; nothing is stopped yet"));
            }
            let order = Order::TakeOver { project: project.clone(), decision: decision.clone() };
            let request = courier.sign::<()>(&machine, &order)?;
            daemon.ask(*node, &request).map_err(|error| Problem {
                todo: format!("fix that on {machine}, and deploy again; the Compose project is unchanged"),
                ..courier.call_error(&machine, &error)
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::KeyPair;

    use super::*;

    #[test]
    fn a_machine_that_cannot_say_is_named() {
        let node = KeyPair::from_seed(&[1; 32]).public();
        let count = |choice, kind| {
            let mut takeover = Takeover { choice, ..Takeover::default() };
            takeover.add_unknown(node, Project { name: "shop".into(), services: Vec::new() }, kind, "");
            [takeover.remarks.len(), takeover.obstacles.len(), takeover.orders.len()]
        };
        assert_eq!(count(TakeoverChoice::Take, CallErrorKind::TimedOut), [1, 0, 0]);
        assert_eq!(count(TakeoverChoice::Propose, CallErrorKind::Failed), [1, 0, 0]);
    }
}
