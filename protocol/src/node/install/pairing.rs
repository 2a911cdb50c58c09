//! A service and its settings change as one step (S14).
//!
//! New settings may not suit the old code, nor new code the old settings. So the settings go first, but a service whose
//! next version goes with them keeps what it has: the driver asks [`Node::keeps_settings`]. That version then starts
//! with the new settings, its trial judges both, and going back restores both. Jurors see two ordinary rollouts.

use super::{Installer, Node};
use crate::facts::RolloutId;
use crate::facts::health::Health;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::rollout::Rollout;
use crate::time::Time;
use crate::trust::manifest::ComponentKind;
use crate::trust::names::ComponentName;

impl Node {
    /// The components that, if they read these settings, get them only with their own next version.
    pub fn keeps_settings(&self, settings: RolloutId, now: Time) -> Vec<ComponentName> {
        let Some(settings) = self.rollouts.get(settings) else { return Vec::new() };
        self.components
            .keys()
            .filter(|name| self.partners(settings, name, now).next().is_some())
            .cloned()
            .collect()
    }

    /// The releases of `reader` that are still to come here, and go with these settings.
    fn partners<'a>(
        &'a self,
        settings: &'a Rollout,
        reader: &ComponentName,
        now: Time,
    ) -> impl Iterator<Item = &'a Rollout> {
        let own = &settings.manifest;
        let is_reader = own.kind == ComponentKind::Config && *reader != own.component;
        let active =
            self.components.get(reader).and_then(|one| one.installed.active.as_ref()).filter(|_| is_reader);
        self.rollouts.of_component(reader).filter(move |code| {
            let is_new = active
                .is_some_and(|slot| slot.order < code.manifest.order && slot.tree != code.manifest.tree);
            // Later settings stand in for the part while the bundle is under way.
            let is_bundled = code.other_parts().0.iter().any(|part| {
                part.component == own.component
                    && (part.order == own.order || part.order < own.order && !code.ended())
            });
            // The fleet has proven them only with that code. But code that may never come here must not keep a new
            // password from the service.
            let is_missed = || match settings.is_done() {
                true => self.own_pin(code, now).is_none(),
                false => self.is_coming(code, now),
            };
            is_new
                && !code.is_stopped()
                && self.is_for_me(code)
                && (is_bundled || code.is_done() && is_missed())
        })
    }

    /// Whether its trial runs, or nothing but other trials and the fetch stands before that.
    fn is_coming(&self, rollout: &Rollout, now: Time) -> bool {
        let install = &rollout.install;
        match install.stage {
            Stage::Announcing | Stage::Activating | Stage::Trial => true,
            Stage::Known | Stage::Fetching | Stage::Staging | Stage::Staged | Stage::Freshening => {
                install.last_error.is_none() && self.is_ready(rollout, now)
            }
            _ => false,
        }
    }

    /// Done settings that must be here before this release starts.
    pub(super) fn awaited_settings(&self, code: &Rollout, now: Time) -> Option<&Rollout> {
        // Settings never wait, so no two releases wait for each other.
        let uses = code.manifest.uses.iter().filter(|_| code.manifest.kind != ComponentKind::Config);
        uses.filter_map(|name| self.lacking_of(name))
            .find(|other| other.manifest.kind == ComponentKind::Config && self.is_coming(other, now))
    }

    /// A required component that this machine has and has not confirmed. Done settings do not wait for a reader that
    /// will get them only with the required version.
    pub(super) fn unconfirmed_requirement<'a>(
        &self,
        rollout: &'a Rollout,
        now: Time,
    ) -> Option<&'a ComponentName> {
        let unmet = rollout.manifest.requires.iter().find(|required| {
            let Some(component) = self.components.get(&required.component) else { return false };
            if self.runs_elsewhere(&required.component) {
                return false;
            }
            let is_confirmed = component
                .installed
                .anchor
                .as_ref()
                .is_some_and(|slot| slot.order.sequence >= required.min_sequence);
            let brings_it = |code: &Rollout| {
                code.manifest.order.sequence >= required.min_sequence
                    && code.manifest.uses.contains(&rollout.manifest.component)
            };
            let follows = || match component.installed.active {
                Some(_) => self.partners(rollout, &required.component, now).any(brings_it),
                None => self.lacking_of(&required.component).is_some_and(brings_it),
            };
            !(is_confirmed
                || rollout.is_done() && rollout.manifest.kind == ComponentKind::Config && follows())
        });
        unmet.map(|required| &required.component)
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Before settings that failed here go back, so does the code of their bundle that reads them.
    pub(super) fn fail_partners(&mut self, why: &str) {
        let settings = self.rollout();
        let name = settings.manifest.component.clone();
        let later =
            settings.other_parts().1.iter().filter(|_| settings.manifest.kind == ComponentKind::Config);
        let readers = later
            .filter_map(|part| self.node.part_of(settings, part))
            .filter(|code| code.manifest.uses.contains(&name));
        for id in readers.rev().map(|code| code.id).collect::<Vec<_>>() {
            self.node.with_installer(id, self.now, self.out, |code| {
                let is_replaced = !code.is_active()
                    || code.node.rollouts.trials_of(&code.rollout().manifest.component).next().is_some();
                match code.state().stage {
                    Stage::Announcing => code.abandon_trial(),
                    Stage::Healthy if is_replaced => {}
                    Stage::Activating | Stage::Trial | Stage::Healthy => {
                        let report = code.health_report().filter(|report| report.health == Health::Unhealthy);
                        code.fail(report, &format!("{name} of its bundle failed here: {why}"));
                    }
                    _ => {}
                }
            });
        }
    }
}
