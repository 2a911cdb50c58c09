//! Chooses the audience, sequence and encryption of a release of settings, and refuses one that would undo something.

use groundswell_application::{AudienceChoice, Fleet};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_release::restores::next_sequence;
use groundswell_release::rollback::PastRelease;

use super::base::{Published, check_base, manifest_of, newest_release};
use super::{Edit, PublishOptions, PublishSettings, UNPUBLISHED};
use crate::catalog::predecessors::{Encrypted, Predecessors};
use crate::catalog::{Agent, model, orders_to_exceed, title_of};
use crate::context::Context;
use crate::release::build::Draft;
use crate::risks::Risk;

/// What the folder and the fleet say before anything is built.
pub(super) struct Basis {
    component: ComponentName,
    node: Status,
    model: Fleet,
    /// The folder's note, if it has one for this component.
    last: Option<Published>,
}

impl Basis {
    pub(super) fn read(
        component: ComponentName,
        request: &PublishSettings<'_>,
        agent: Agent<'_>,
    ) -> Result<Self, Problem> {
        let last = match Published::read(&request.settings.published_path()) {
            Ok(note) => note.filter(|note| note.component == component),
            Err(_) if request.options.replace => None,
            Err(problem) => return Err(problem),
        };
        Ok(Self { component, node: agent.node.clone(), model: model::read(agent)?, last })
    }

    /// Returns the machines that the release is for, or refuses it. It has no IO.
    pub(super) fn audience(&self, options: &PublishOptions, edit: Option<&Edit>) -> Result<Select, Problem> {
        let audience = self.choose_audience(options)?;
        if let Some(edit) = edit {
            edit.check_reaches(&audience)?;
        }
        if !options.force {
            self.refuse_during_bundle(&audience)?;
        }
        if !options.replace {
            check_base(self.last.as_ref(), &self.node, &self.model, &self.component, &audience, "--replace")?;
        }
        Ok(audience)
    }

    /// Works out what `swell release build` would have to be told.
    pub(super) fn draft(
        &self,
        request: &PublishSettings<'_>,
        audience: Select,
        fleet: &FleetBundle,
        agent: Agent<'_>,
    ) -> Result<Draft, Problem> {
        let PublishSettings { settings, options, edit } = *request;
        let last = self.last.as_ref();
        let stays_everywhere = last.is_some_and(|last| last.everywhere && last.select == audience);

        let mut orders = orders_to_exceed(&self.node, &self.component, &audience);
        orders.extend(settings.context.directory.exported(&self.component)?);
        if !options.replace {
            orders.extend(last.map(|last| last.order));
        }
        let sequence = next_sequence(orders.iter().map(|order| order.sequence).max().unwrap_or(0), fleet);
        let version = options.version.clone().unwrap_or_else(|| sequence.unwrap_or(0).to_string());

        let before = Predecessors::at(agent, &self.component, &audience, fleet);
        Ok(Draft {
            plan: options.plan.clone(),
            sequence,
            note: options.note.clone().or_else(|| edit.map(Edit::note)).unwrap_or_default(),
            lane: options.lane,
            force: options.force,
            everywhere: options.everywhere || stays_everywhere,
            secrets_key: options.secrets_key.deferred(),
            encrypt: self.was_encrypted(&before, &settings.context)?,
            audience,
            ..Draft::new(self.component.clone(), version, settings.path.clone())
        })
    }

    /// A reader keeps its settings until its own part of their bundle arrives. Later settings would pass their trial
    /// without anybody having read them.
    fn refuse_during_bundle(&self, audience: &Select) -> Result<(), Problem> {
        let node = &self.node;
        let is_due = |rollout: &RolloutStatus| {
            let present = audiences::present(node, &rollout.component, audience);
            rollout.ending.is_none() && present.iter().any(|other| other.rollout == rollout.rollout)
        };
        let is_partner = |rollout: &RolloutStatus| {
            let has_settings = rollout.gates.bundle.iter().any(|part| part.component == self.component);
            has_settings && rollout.component != self.component
        };
        let Some(partner) = node.rollouts.iter().find(|rollout| is_partner(rollout) && is_due(rollout))
        else {
            return Ok(());
        };
        let id = partner.rollout.0.short();
        let why = format!(
            "{} {} is being rolled out together with {}, so the running version would not try them",
            partner.component, partner.version, self.component
        );
        let todo = format!(
            "wait for it with `swell rollout wait {id}`, or stop it with `swell rollout abort {id}`; with --force, \
             only the new version tries them"
        );
        Err(Problem::refused(UNPUBLISHED, why, todo))
    }

    /// Returns the audience that was named, or else that of the release which the folder's machines have.
    fn choose_audience(&self, options: &PublishOptions) -> Result<Select, Problem> {
        if options.everywhere {
            return Ok(options.audience.clone());
        }
        if !options.audience.is_everybody() {
            return self.in_present_environments(&options.audience);
        }
        let noted =
            self.last.as_ref().map(|last| last.audience_now(&self.node, &self.model)).unwrap_or_default();
        let present = audiences::present(&self.node, &self.component, &noted);
        let newest = match present[..] {
            [] => newest_release(&self.node, &self.component, &noted).map(|(_, rollout)| rollout),
            [only] => Some(only.rollout),
            _ => return Err(self.several_audiences(&present, &noted)),
        };
        if newest.is_none() {
            return self.in_present_environments(&noted);
        }
        let Some(manifest) = newest.and_then(|rollout| manifest_of(&self.model, &self.component, rollout))
        else {
            return Ok(noted);
        };
        Ok(manifest.select.intersection(&noted).unwrap_or(noted))
    }

    fn in_present_environments(&self, labels: &Select) -> Result<Select, Problem> {
        let Self { component, model, .. } = self;
        let selected = model.audience_for(component, &AudienceChoice::Labels(labels.clone()));
        let audience = selected.and_then(|selected| model.on_same_machines(component, selected));
        let todo = "choose with --environment, --zone, --class or --label, or add --everywhere";
        audience.map_err(|error| Problem::usage(UNPUBLISHED, error.to_string(), todo))
    }

    fn several_audiences(&self, present: &[&RolloutStatus], noted: &Select) -> Problem {
        let releases: Vec<String> = present
            .iter()
            .map(|rollout| format!("{} for {}", rollout.version, describe(&rollout.select)))
            .collect();
        let why = format!("{} has releases for different targets: {}", self.component, releases.join("; "));
        let environments = Select { rings: noted.rings.clone(), ..Select::default() };
        let todo = format!(
            "give this directory one, as in `swell config publish --tree FOLDER --environment NAME --replace` (`--everywhere{} \
             --replace` for {}), and repeat any other command after that",
            audiences::options(&environments),
            describe(&environments)
        );
        Problem::refused(UNPUBLISHED, why, todo)
    }

    /// Whether a release that the new one replaces is encrypted, whichever machines have it.
    fn was_encrypted(&self, before: &Predecessors<'_>, context: &Context) -> Result<bool, Problem> {
        let by_note = |release: &PastRelease| match &self.last {
            Some(last) if last.rollout == release.rollout => last.encrypted,
            _ => None,
        };
        match before.encrypted(by_note) {
            Encrypted::Yes(_) => Ok(true),
            Encrypted::No => Ok(false),
            Encrypted::Unknown(_) if context.accepts(Risk::Unencrypted) => Ok(false),
            Encrypted::Unknown(release) => {
                let title = title_of(&release.manifest);
                let why = format!("no machine that answers can tell whether {title} is encrypted");
                let todo = format!(
                    "wait for one that has it, or use `swell release build --encrypt`; {} publishes them in clear",
                    Risk::Unencrypted
                );
                Err(Problem::refused(UNPUBLISHED, why, todo))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample;
    use proptest::prelude::*;

    use super::*;
    use crate::secrets_key::SecretsKey;

    proptest! {
        #[test]
        fn only_replace_undoes_a_release_that_the_folder_is_not_based_on(
            noted in prop::option::of(1..4_u64),
            newest in 1..4_u64,
            replace: bool,
        ) {
            let last = noted.map(|sequence| {
                let RolloutStatus { component, version, order, rollout, select, .. } =
                    sample::rollout("site", sequence);
                Published { component, version, order, rollout, select, encrypted: None, everywhere: false }
            });
            let rollout = sample::rollout("site", newest);
            let component = rollout.component.clone();
            let node = sample::status(vec![rollout]);
            let basis = Basis { component, node, model: Fleet::default(), last };
            let options = PublishOptions {
                audience: Select::default(),
                everywhere: false,
                wait: false,
                plan: None,
                lane: None,
                note: None,
                version: None,
                replace,
                force: false,
                secrets_key: SecretsKey::default(),
            };
            prop_assert_eq!(basis.audience(&options, None).is_ok(), replace || noted >= Some(newest));
        }
    }
}
