//! Decides whether a service may start on the data that its machine has (S21, S22).
//!
//! It never starts on empty, foreign or outdated data, unless an operator has given [`Consent`].

use serde::{Deserialize, Serialize};

use super::claim::{Claim, DatasetId, Position};
use super::hearing::Answers;
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::trust::names::ComponentName;

/// What a machine has recorded of one component's data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Holding {
    /// The claim under which the data was last written.
    pub claim: Option<Claim>,
    pub consent: Option<Consent>,
}

/// An operator's word that the data on this machine is to be the dataset's next generation. It has no effect until the
/// service starts, so that a move which fails leaves the former owner as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Consent {
    pub dataset: DatasetId,
    /// These two are as in [`Claim`].
    pub began_from: Option<Position>,
    pub restored_from: Option<Position>,
    /// The newest position that was known then. The operator has not agreed to lose what came later.
    pub replaces: Position,
}

/// Where the data is from that an operator has put on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// An import, a snapshot without a position, or whatever is in the directories.
    Here,
    /// A snapshot of this machine.
    Snapshot { stamp: (DatasetId, Position) },
    /// A copy of that machine's data. One that an agent before 0.5.0 has made has no `stamp`.
    Copy { owner: NodeId, stamp: Option<(DatasetId, Position)> },
}

/// What is in the state directories, compared with the [`Holding`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    /// They are the directories that were recorded, even if the service has emptied them.
    Recorded,
    /// They are missing or empty, and not the recorded ones.
    Empty,
    /// They have files, and are not the recorded ones.
    Unknown,
    /// They are an earlier copy of the recorded ones.
    Older,
}

/// Why a service stays down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This machine had the data, and has it no more.
    Missing,
    /// Its directories hold something that is not known to be the data.
    Unknown,
    /// It has an earlier state of its own data.
    Outdated,
    /// It was written while this machine was in another environment.
    OtherEnvironment,
    /// Another machine has later data.
    Superseded {
        by: NodeId,
    },
    /// It never had the data, which is on another machine.
    Elsewhere {
        on: NodeId,
    },
    Retired,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The claim must be on the machine's disk before the service starts.
    Start(Claim),
    /// More witnesses must answer.
    Wait,
    Hold(Obstacle),
}

/// All that a machine knows of one component's data.
pub struct Situation<'a> {
    pub component: &'a ComponentName,
    /// This machine's ring.
    pub environment: &'a str,
    /// The data has come along from the environment in which it was written, as when that has got a new name.
    pub is_carried_over: bool,
    /// The machines that placement binds the component to, in all audiences. `None` if each has data of its own.
    /// It is empty on a machine that knows only from claims that the component is bound.
    pub placed: Option<&'a [NodeId]>,
    /// Placement binds it to no more than one machine of this environment, which need not be this one.
    pub is_single: bool,
    pub is_member: &'a dyn Fn(&NodeId) -> bool,
    pub is_retired: bool,
    /// The newest claims of the component's datasets.
    pub known: &'a [Claim],
    pub answers: Answers<'a>,
    pub holding: &'a Holding,
    pub files: Files,
    /// Snapshots or copies show that this machine has had data, although no claim may say so.
    pub had_data: bool,
    /// The service runs already. If there is no record yet, it was started by an agent that kept none.
    pub is_running: bool,
    /// The id for a new dataset, if one is needed.
    pub unused_id: DatasetId,
}

impl Situation<'_> {
    pub fn decide(&self) -> Verdict {
        if self.is_retired && stops_when_retired() {
            return Verdict::Hold(Obstacle::Retired);
        }
        if let Some(consent) = self.holding.consent {
            return self.decide_with_consent(consent);
        }
        match self.own_claim() {
            Some(own) if own.owner == self.me() => self.decide_as_owner(own),
            Some(cloned) => self.decide_as_clone(cloned),
            None if self.is_running => self.decide_after_upgrade(),
            None => self.decide_without_record(),
        }
    }

    /// Returns what to record when an operator puts data on this machine, or accepts what is there.
    pub fn consent_to(&self, origin: Origin) -> Consent {
        let (copied, stamp) = match origin {
            Origin::Copy { stamp: Some(stamp), .. } => (Some(stamp.0), Some(stamp)),
            Origin::Copy { owner, stamp: None } => (self.owned_by(owner).map(|claim| claim.dataset), None),
            Origin::Snapshot { stamp } => (None, Some(stamp)),
            Origin::Here => (None, None),
        };
        let dataset = self.dataset_to_continue(copied).unwrap_or(self.unused_id);
        let restored_from = stamp.filter(|(stamped, _)| *stamped == dataset).map(|(_, position)| position);
        let began_from = if matches!(origin, Origin::Copy { .. }) { restored_from } else { None };
        let replaces = self.positions_in(dataset).chain(began_from).max().unwrap_or_default();
        Consent { dataset, began_from, restored_from, replaces }
    }

    /// Returns the machine on which the component runs instead, if it is bound to others only.
    pub fn placed_elsewhere(&self) -> Option<NodeId> {
        if self.is_placed_here() {
            return None;
        }
        self.claims_in_environment().find(|claim| self.is_in_use_elsewhere(claim)).map(|claim| claim.owner)
    }

    /// Returns the claim that turns a consent into the dataset's next generation.
    pub fn claim_under(&self, consent: Consent) -> Claim {
        // A copy can show that there is a successor before any claim does.
        if let Some(own) = self.current_claim()
            && own.dataset == consent.dataset
            && own.position >= consent.replaces
        {
            return self.as_of_now(own.restored(consent.restored_from));
        }
        let newest = self.newest_of(consent.dataset);
        if newest.is_some_and(|newest| self.runs_beside(newest)) {
            return self.first_claim();
        }

        let positions = || self.positions_in(consent.dataset).chain([consent.replaces]);
        let generation = next_generation(positions().map(|position| position.generation).max().unwrap_or(0));
        let counter = positions().map(|position| position.counter).max().unwrap_or(0).saturating_add(1);
        Claim {
            dataset: consent.dataset,
            position: Position { tenure: generation, generation, counter },
            began_from: consent.began_from,
            restored_from: consent.restored_from,
            ..self.first_claim()
        }
    }

    /// Returns the machine whose witnesses count: the dataset's last known owner, or else this one.
    pub fn last_owner(&self) -> NodeId {
        let Some(consent) = self.holding.consent else { return self.me() };
        self.newest_of(consent.dataset).map_or(self.me(), |newest| newest.owner)
    }

    fn decide_with_consent(&self, consent: Consent) -> Verdict {
        if let Some(obstacle) = obstacle_in(self.files).or_else(|| self.news_since(consent)) {
            return Verdict::Hold(obstacle);
        }
        if self.must_wait(self.last_owner()) {
            return Verdict::Wait;
        }
        Verdict::Start(self.claim_under(consent))
    }

    /// Finds data that the operator did not know of, and so has not agreed to lose.
    fn news_since(&self, consent: Consent) -> Option<Obstacle> {
        if consent.replaces == Position::default() {
            // No dataset was known then.
            if self.owned_by(self.me()).is_some() {
                return Some(Obstacle::Outdated);
            }
            if let Some(predecessor) = self.predecessor() {
                return Some(Obstacle::Elsewhere { on: predecessor.owner });
            }
        }
        let newest = self.newest_of(consent.dataset)?;
        let is_recorded_here = self.holding.claim.as_ref() == Some(newest);
        if is_recorded_here || self.runs_beside(newest) || !has_moved_on(newest.position, consent.replaces) {
            return None;
        }
        Some(self.obstacle_from(newest))
    }

    fn decide_as_owner(&self, own: &Claim) -> Verdict {
        if let Some(successor) = self.successor_of(own) {
            return Verdict::Hold(self.obstacle_from(successor));
        }
        if let Some(obstacle) = obstacle_in(self.files) {
            return Verdict::Hold(obstacle);
        }
        if self.is_from_other_environment(own) {
            return Verdict::Hold(Obstacle::OtherEnvironment);
        }
        if self.must_wait(self.me()) {
            return Verdict::Wait;
        }
        Verdict::Start(self.as_of_now(own.advanced()))
    }

    /// The disk was written under another key. Nothing shows how much that machine has written since, so its dataset is
    /// never taken over without consent.
    fn decide_as_clone(&self, cloned: &Claim) -> Verdict {
        if let Some(obstacle) = obstacle_in(self.files) {
            return Verdict::Hold(obstacle);
        }
        let is_separate = self.placed.is_none() || self.runs_beside(cloned);
        if !is_separate || self.owned_by(self.me()).is_some() {
            return Verdict::Hold(Obstacle::Unknown);
        }
        if self.is_from_other_environment(cloned) {
            return Verdict::Hold(Obstacle::OtherEnvironment);
        }
        Verdict::Start(self.first_claim())
    }

    /// Data stays with its environment, even while it is in use. A machine outside the member list has none to compare.
    fn is_from_other_environment(&self, claim: &Claim) -> bool {
        if self.is_carried_over || self.environment.is_empty() || claim.environment.is_empty() {
            return false;
        }
        claim.environment != self.environment
    }

    /// The data is in use, so it counts as accepted. It must not displace a machine that is to run instead.
    fn decide_after_upgrade(&self) -> Verdict {
        match self.placed_elsewhere() {
            Some(owner) => Verdict::Hold(Obstacle::Elsewhere { on: owner }),
            None => Verdict::Start(self.claim_under(self.consent_to(Origin::Here))),
        }
    }

    fn decide_without_record(&self) -> Verdict {
        let has_files = self.files != Files::Empty;
        if is_remembered(self.owned_by(self.me()).is_some()) {
            return Verdict::Hold(if has_files { Obstacle::Unknown } else { Obstacle::Missing });
        }
        let mut claims = self.known.iter().chain(&self.holding.claim);
        let was_purged = claims.any(|claim| claim.owner == self.me() && claim.is_purged);
        if self.had_data && !has_files && !was_purged {
            return Verdict::Hold(Obstacle::Missing);
        }
        if let Some(predecessor) = self.predecessor() {
            return Verdict::Hold(Obstacle::Elsewhere { on: predecessor.owner });
        }

        if self.must_wait(self.me()) {
            return Verdict::Wait;
        }
        Verdict::Start(self.first_claim())
    }

    /// Data that each machine has for itself has no successor to fear.
    fn must_wait(&self, owner: NodeId) -> bool {
        self.placed.is_some() && !self.is_running && !self.answers.are_enough(owner)
    }

    fn obstacle_from(&self, later: &Claim) -> Obstacle {
        if later.owner == self.me() { Obstacle::Outdated } else { Obstacle::Superseded { by: later.owner } }
    }

    /// Chooses the dataset that an operator's data becomes part of. `copied` is the one that it is from.
    fn dataset_to_continue(&self, copied: Option<DatasetId>) -> Option<DatasetId> {
        // A machine that goes on with its own dataset must not take another's for having read a copy of that.
        if let Some(own) = self.current_claim()
            && self.is_placed_here()
        {
            return Some(own.dataset);
        }
        let earlier = [self.own_claim(), self.owned_by(self.me()), self.predecessor()];
        let mut candidates =
            copied.into_iter().chain(earlier.into_iter().flatten().map(|claim| claim.dataset));
        candidates.find(|dataset| self.newest_of(*dataset).is_none_or(|newest| !newest.is_purged))
    }

    /// Returns another machine's dataset whose place this machine takes, or is about to take.
    fn predecessor(&self) -> Option<&Claim> {
        // Among several machines, a further one has a place of its own.
        if self.is_placed_here() && !self.is_single {
            return None;
        }
        let is_candidate =
            |claim: &&Claim| claim.is_bound && claim.owner != self.me() && !self.runs_beside(claim);
        let mut candidates = Vec::from_iter(self.claims_in_environment().filter(is_candidate));
        // Without a placement, any member among several may be a healthy replica.
        if candidates.len() > 1 && !self.is_single && self.placed.is_some_and(<[NodeId]>::is_empty) {
            candidates.retain(|claim| !(self.is_member)(&claim.owner));
        }
        let likelihood = |claim: &&Claim| {
            (self.is_in_use_elsewhere(claim), (self.is_member)(&claim.owner), claim.position)
        };
        candidates.into_iter().max_by_key(likelihood)
    }

    /// Whether its owner is to go on while this machine runs too, so that each needs a dataset of its own.
    fn runs_beside(&self, claim: &Claim) -> bool {
        let is_to_give_way =
            self.is_single && !self.is_placed_here() && claim.environment == self.environment;
        self.is_in_use_elsewhere(claim) && !is_to_give_way
    }

    /// Whether its owner is another member, on which the component is to run.
    fn is_in_use_elsewhere(&self, claim: &Claim) -> bool {
        let is_placed = self.placed.map_or(!claim.is_bound, |placed| placed.contains(&claim.owner));
        claim.owner != self.me() && (self.is_member)(&claim.owner) && is_placed
    }

    fn me(&self) -> NodeId {
        self.answers.me
    }

    fn is_placed_here(&self) -> bool {
        self.placed.is_none_or(|placed| placed.contains(&self.me()))
    }

    fn own_claim(&self) -> Option<&Claim> {
        self.holding.claim.as_ref().filter(|claim| !claim.is_purged)
    }

    /// Returns the recorded claim, if this machine has made it and knows no later one.
    fn current_claim(&self) -> Option<&Claim> {
        self.own_claim().filter(|own| own.owner == self.me() && self.successor_of(own).is_none())
    }

    fn successor_of(&self, own: &Claim) -> Option<&Claim> {
        swappable!(successor_of());
        self.known.iter().find(|claim| claim.supersedes(own))
    }

    fn newest_of(&self, dataset: DatasetId) -> Option<&Claim> {
        self.known.iter().find(|claim| claim.dataset == dataset)
    }

    fn positions_in(&self, dataset: DatasetId) -> impl Iterator<Item = Position> {
        let claims = self.holding.claim.iter().chain(self.known);
        claims.filter(move |claim| claim.dataset == dataset).map(|claim| claim.position)
    }

    fn owned_by(&self, owner: NodeId) -> Option<&Claim> {
        self.live_claims().find(|claim| claim.owner == owner)
    }

    fn claims_in_environment(&self) -> impl Iterator<Item = &Claim> {
        self.live_claims().filter(|claim| claim.environment == self.environment)
    }

    /// Leaves out what is purged, even if only this machine knows that yet.
    fn live_claims(&self) -> impl Iterator<Item = &Claim> {
        let purge = self.holding.claim.as_ref().filter(|own| own.is_purged);
        let is_purged =
            move |claim: &Claim| claim.is_purged || purge.is_some_and(|purge| purge.supersedes(claim));
        self.known.iter().filter(move |claim| !is_purged(claim))
    }

    fn first_claim(&self) -> Claim {
        Claim {
            dataset: self.unused_id,
            component: self.component.clone(),
            environment: self.environment.to_owned(),
            owner: self.me(),
            position: Position { tenure: 1, generation: 1, counter: 1 },
            began_from: None,
            restored_from: None,
            is_bound: self.placed.is_some(),
            is_purged: false,
        }
    }

    fn as_of_now(&self, claim: Claim) -> Claim {
        Claim { environment: self.environment.to_owned(), is_bound: self.placed.is_some(), ..claim }
    }
}

fn obstacle_in(files: Files) -> Option<Obstacle> {
    swappable!(obstacle_in());
    match files {
        Files::Recorded => None,
        Files::Empty => Some(Obstacle::Missing),
        Files::Unknown => Some(Obstacle::Unknown),
        Files::Older => Some(Obstacle::Outdated),
    }
}

fn stops_when_retired() -> bool {
    swappable!(stops_when_retired());
    true
}

fn is_remembered(has_claim: bool) -> bool {
    swappable!(is_remembered());
    has_claim
}

fn has_moved_on(newest: Position, replaced: Position) -> bool {
    swappable!(has_moved_on());
    newest > replaced
}

fn next_generation(newest: u32) -> u32 {
    swappable!(next_generation(newest));
    newest.saturating_add(1)
}

#[cfg(test)]
mod tests;
