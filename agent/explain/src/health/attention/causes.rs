//! Finds the troubles that follow from another component's, and puts that one first.

use groundswell_api::reports::TroubleKind;
use groundswell_protocol::trust::names::ComponentName;

use super::Item;
use super::survey::Survey;
use crate::health::components::{Installation, Standing};
use crate::health::operation::Verb;

impl Survey<'_> {
    /// Moves each cause before the first of its effects, and keeps the order otherwise.
    pub(super) fn causes_first(&self, mut waiting: Vec<Item>) -> Vec<Item> {
        let mut placed = Vec::new();
        // Each item in it is a cause of the one before. They no longer wait, so components that use each other end it.
        let mut chain: Vec<Item> = Vec::new();
        while !waiting.is_empty() {
            chain.push(waiting.remove(0));
            while let Some(mut item) = chain.pop() {
                // What is silenced stays last, which notifications rely on.
                let goes_before = |other: &Item| {
                    other.silenced_until.is_none() && self.missed_component(&item, other).is_some()
                };
                if let Some(index) = waiting.iter().position(goes_before) {
                    chain.extend([item, waiting.remove(index)]);
                    continue;
                }

                let missed =
                    placed.iter().chain(&waiting).find_map(|other| self.missed_component(&item, other));
                if let Some(missed) = missed {
                    point_to_cause(&mut item, missed);
                }
                placed.push(item);
            }
        }
        placed
    }

    /// Returns the component that `effect` uses and that `cause` takes from it, if there is one.
    fn missed_component(&self, effect: &Item, cause: &Item) -> Option<ComponentName> {
        use TroubleKind::{ReplicaMissing, Stopped, Unanswered, Unhealthy};
        if !matches!(cause.kind, Unhealthy | Unanswered | ReplicaMissing | Stopped) {
            return None;
        }
        let mut others = effect.uses.iter().filter(|used| effect.component.as_ref() != Some(*used));
        others.find(|used| self.takes_away(cause, used, effect)).cloned()
    }

    fn takes_away(&self, cause: &Item, used: &ComponentName, effect: &Item) -> bool {
        if !cause.concerns(used.as_str(), self.installations) {
            return false;
        }
        if effect.machines.iter().all(|node| cause.machines.contains(node)) {
            return true;
        }

        // Other machines miss it only if it is ready nowhere. An environment that has its own uses no other's.
        let (near, far): (Vec<&Installation>, Vec<&Installation>) = self
            .installations
            .iter()
            .filter(|installation| installation.component == used)
            .partition(|installation| self.environment(&installation.node()) == effect.environment);
        let is_elsewhere = !cause.environment.is_empty() && cause.environment != effect.environment;
        if is_elsewhere && !near.is_empty() {
            return false;
        }
        let providers = if near.is_empty() { far } else { near };
        providers.iter().all(|provider| provider.standing != Standing::Ready)
    }
}

fn point_to_cause(item: &mut Item, cause: ComponentName) {
    let useless = item.remedies.extract_if(.., |remedy| remedy.verb != Verb::Logs);
    item.offers.extend(useless);
    item.advice = Some(format!("first fix {cause}, which it depends on"));
    item.cause = Some(cause);
}
