//! Refuses a move that would fail or lose data, and otherwise yields its steps. Nothing here does IO.

use std::collections::BTreeSet;

use groundswell_explain::outline::Outline;
use groundswell_explain::replicas::describe_obstacle_on;
use groundswell_protocol::placement::fit::Choice;
use groundswell_protocol::placement::message::ReplicaState;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_release::problem::Problem;
use groundswell_state::restore_points::Current;

use super::Move;
use super::facts::{Departure, Facts, is_ready_standby, not_the_owner};
use super::party::{Bound, Whereabouts};
use crate::backups::timestamp;
use crate::copies::{FoundCopy, likely_holders, undone};
use crate::incomplete;
use crate::members::Machine;
use crate::operation::Plan;
use crate::replicas::homes::volume_owners;
use crate::risks::Risk;
use crate::saving::Start;
use crate::transit::{self, Cargo, HandOver, Site, Step};

#[derive(Default)]
pub struct MovePlan {
    /// The old machine, if anything moves.
    pub from: Option<Machine>,
    /// Owners come before those that use their files.
    pub moving: Vec<Moving>,
    /// What else is bound to the old machine. It may reach the component only there.
    pub staying: Vec<GroupStatus>,
    pub(super) steps: Vec<Step>,
}

pub struct Moving {
    pub group: GroupStatus,
    pub origin: Origin,
}

/// Where a component's state comes from.
#[derive(PartialEq, Eq)]
pub enum Origin {
    Stateless,
    /// The old machine answers, and will make a new copy.
    Live,
    /// The old machine does not answer or could not take over, and this is the best copy that others keep.
    Copy(Box<FoundCopy>),
    /// The new machine owns it.
    AtTarget,
}

impl Plan for MovePlan {
    fn outline(&self) -> Outline {
        let mut outline = transit::outline(&self.steps);
        for Moving { group, origin } in &self.moving {
            if let Origin::Copy(found) = origin {
                let time = timestamp(found.copy.head.unix_ms);
                outline.warnings.push(format!("{} loses what was written after {time}", group.component));
            }
        }
        outline
    }
}

pub(super) fn make(request: &Move, facts: &Facts) -> Result<MovePlan, Problem> {
    let Facts { group, to, .. } = facts;
    let mut plan = match &facts.departure {
        Some(departure) => Planner { request, facts, departure, what: request.what() }.plan()?,
        None => MovePlan::default(),
    };

    let mut awaited = Vec::from_iter(plan.moving.iter().map(|moving| moving.group.clone()));
    // An operator may have stopped what was there already, so only a replica that has yet to start is waited for.
    let has_started = group
        .replicas
        .iter()
        .any(|replica| replica.node == to.node && replica.state != ReplicaState::Waiting);
    if facts.has_arrived && (!has_started || facts.is_held) {
        awaited.push(group.clone());
    }
    plan.steps.push(Step::AwaitStart {
        machine: to.clone(),
        named: Box::new(group.clone()),
        groups: awaited,
    });

    // Data that does not go back in time is as safe after the move as before.
    for moving in plan.moving.iter().filter(|moving| matches!(moving.origin, Origin::Copy(_))) {
        plan.steps
            .push(Step::AwaitSaved { site: Site::new(&moving.group.component, to), start: Start::Ordered });
    }
    Ok(plan)
}

struct Planner<'a> {
    request: &'a Move,
    facts: &'a Facts,
    departure: &'a Departure,
    /// The headline of any error.
    what: String,
}

impl Planner<'_> {
    fn plan(&self) -> Result<MovePlan, Problem> {
        let party = &self.departure.party;
        self.check_room()?;
        let mut moving = Vec::new();
        for bound in &party.members {
            moving.push(Moving { group: bound.group.clone(), origin: self.origin_of(bound)? });
        }

        let mut steps = Vec::new();
        if moving.iter().any(|moving| moving.origin == Origin::Live) {
            self.refuse_unbound_sharers()?;
            steps.extend(self.steps_to_save(&moving));
        }
        steps.extend(moving.iter().filter_map(|moving| self.transfer(moving)));
        let has_data_left =
            party.is_partly_done || moving.iter().any(|moving| moving.origin == Origin::AtTarget);
        steps.extend(party.members.iter().map(|bound| self.hand_over(bound, has_data_left)));

        let mut staying = self.facts.status.placement.groups.clone();
        staying.retain(|group| {
            let is_there = group.fixed.iter().flatten().any(|node| *node == party.from.node);
            is_there && party.members.iter().all(|bound| *bound.name() != group.component)
        });
        Ok(MovePlan { from: Some(party.from.clone()), moving, staying, steps })
    }

    /// Fails unless all of the party fit on the new machine together.
    fn check_room(&self) -> Result<(), Problem> {
        let Facts { fleet, to, .. } = self.facts;
        let Some(census) = fleet.census() else { return Ok(()) };
        let members = &self.departure.party.members;
        let mut offers = self.departure.offers.clone();
        for bound in members {
            let mut rules = bound.group.rules.clone();
            rules.beside.retain(|needed| members.iter().all(|other| other.name() != needed));
            let choice = Choice {
                group: bound.group.id,
                component: bound.name(),
                replicas: &rules,
                census,
                doubted: &BTreeSet::new(),
            };
            // A single candidate has at most one obstacle.
            let (_, obstacles) = choice.choose(1, &[], &[to.node], &mut offers);
            if let Some((obstacle, _)) = obstacles.first() {
                let why = describe_obstacle_on(&to.to_string(), *obstacle, &rules);
                return Err(self.refusal(&format!("for {}, {why}", bound.name()), "name another machine"));
            }
        }
        Ok(())
    }

    fn origin_of(&self, bound: &Bound) -> Result<Origin, Problem> {
        let Facts { status, wording, accepts_loss, .. } = self.facts;
        let from = &self.departure.party.from;
        let component = bound.name();
        if !bound.has_state() {
            return Ok(Origin::Stateless);
        }
        let evidence = self.departure.data[component].as_ref().map_err(Problem::clone)?;
        match evidence.whereabouts {
            Whereabouts::Source => {}
            Whereabouts::Target => return Ok(Origin::AtTarget),
            Whereabouts::Elsewhere(owner) => {
                return Err(not_the_owner(&self.what, component, from.node, owner, status, wording));
            }
        }

        if evidence.is_live && self.is_to_standby() {
            return Ok(Origin::Live);
        }
        // A rehearsal must never lose writes, even with --yes.
        if self.request.to.is_none() {
            return Err(self.refusal(&format!("{from} does not run it"), "wait for its standby to take over"));
        }
        // This finds a missing or wrong recovery key before anything is stopped.
        evidence.key.clone()?;
        if evidence.is_live && !bound.is_copied() {
            let why = format!("the state of {component} is not copied to other machines");
            return Err(self.refusal(&why, "remove copies = 0 from [state], and deploy that"));
        }
        if evidence.is_live {
            return Ok(Origin::Live);
        }

        let Some(Current { point: found, is_undone }) = &evidence.current else {
            let why =
                format!("{from} cannot send its state, and no member that answers has a copy of {component}");
            return Err(Problem::not_found(
                &self.what,
                why,
                "bring it back, or see `swell fleet replace --backup`",
            ));
        };
        if *is_undone && !accepts_loss {
            let time = wording.time(found.copy.head.unix_ms / 1000);
            let todo = format!("bring {from} back, or take that copy anyway with {}", Risk::LostData);
            return Err(self.refusal(&undone(component, &time), &todo));
        }
        incomplete::check_copy(&self.what, &found.copy.head, *accepts_loss)?;
        Ok(Origin::Copy(Box::new(found.clone())))
    }

    /// Fails if a container that cannot move would go on writing to a volume that has.
    fn refuse_unbound_sharers(&self) -> Result<(), Problem> {
        let Departure { party, neighbours, .. } = self.departure;
        for (name, definition) in neighbours.as_ref().map_err(Problem::clone)? {
            let owners = volume_owners(definition);
            if let Some(owner) = party.members.iter().find(|bound| owners.contains(&bound.name())) {
                let why =
                    format!("{name} mounts a volume of {}, and is not bound to {}", owner.name(), party.from);
                let machine = self.facts.wording.names.argument(&party.from.node);
                let todo = format!("run `swell component stop {name} --machine {machine}` first");
                return Err(self.refusal(&why, &todo));
            }
        }
        Ok(())
    }

    /// All that can be done while the service runs comes before its stop.
    fn steps_to_save(&self, moving: &[Moving]) -> Vec<Step> {
        let Departure { party, followers, .. } = self.departure;
        let from = &party.from;
        let live = moving.iter().filter(|moving| moving.origin == Origin::Live);
        let live = Vec::from_iter(live.map(|moving| &moving.group.component));

        let components = party.members.iter().map(|bound| bound.name().clone()).collect();
        let mut steps = vec![Step::AwaitTrials { machine: from.clone(), components }];
        if !self.facts.accepts_loss {
            steps.extend(live.iter().map(|component| Step::CheckLastGap(Site::new(component, from))));
        }
        if self.is_to_standby() {
            steps
                .extend(live.iter().map(|component| Step::UnpackAhead(Site::new(component, &self.facts.to))));
        }
        let writers = party.members.iter().chain(followers).filter(|bound| bound.has_process());
        steps.push(Step::Stop {
            machine: from.clone(),
            groups: writers.map(|bound| bound.group.clone()).collect(),
        });
        steps.extend(live.iter().map(|component| Step::Save(Site::new(component, from))));
        steps
    }

    fn transfer(&self, moving: &Moving) -> Option<Step> {
        let from = &self.departure.party.from;
        let cargo = match &moving.origin {
            Origin::Stateless | Origin::AtTarget => return None,
            Origin::Live if self.is_to_standby() => Cargo::Standby,
            Origin::Live => {
                Cargo::Saved { from: from.clone(), holders: likely_holders(from.node, &self.facts.fleet) }
            }
            Origin::Copy(found) => Cargo::Copy(found.clone()),
        };
        Some(Step::Transfer { to: Site::new(&moving.group.component, &self.facts.to), cargo })
    }

    fn hand_over(&self, bound: &Bound, has_data_left: bool) -> Step {
        let from = self.departure.party.from.node;
        let to = self.facts.to.node;
        let machines = bound.holders().iter().map(|&node| if node == from { to } else { node }).collect();
        Step::HandOver(Box::new(HandOver { group: bound.group.clone(), machines, reason: "", has_data_left }))
    }

    fn is_to_standby(&self) -> bool {
        is_ready_standby(&self.facts.group, &self.facts.to)
    }

    fn refusal(&self, why: &str, todo: &str) -> Problem {
        Problem::refused(&self.what, why, todo)
    }
}
