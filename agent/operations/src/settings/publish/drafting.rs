//! Chooses the audience, sequence and encryption of a release of settings, and refuses one that would undo something.

use groundswell_application::AudienceChoice;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_release::restores::next_sequence;
use groundswell_release::rollback::PastRelease;

use super::base::{Published, check_base, manifest_of, newest_release};
use super::{Edit, PublishOptions, UNPUBLISHED};
use crate::catalog::predecessors::{Encrypted, Predecessors};
use crate::catalog::{Agent, model, orders_to_exceed, title_of};
use crate::release::build::Draft;
use crate::risks::Risk;
use crate::settings::folder::Settings;

/// Works out from the folder and the fleet what `swell release build` would have to be told.
pub(super) struct Drafter<'a> {
    pub(super) options: &'a PublishOptions,
    pub(super) settings: &'a Settings,
    pub(super) component: &'a ComponentName,
    pub(super) fleet: &'a FleetBundle,
    pub(super) agent: Agent<'a>,
}

impl Drafter<'_> {
    pub(super) fn draft(&self, edit: Option<&Edit>) -> Result<Draft, Problem> {
        let options = self.options;
        let last = self.last_publication()?;
        let audience = self.choose_audience(last.as_ref())?;
        if let Some(edit) = edit {
            edit.check_reaches(&audience)?;
        }
        if !options.force {
            self.refuse_during_bundle(&audience)?;
        }
        if !options.replace {
            check_base(last.as_ref(), self.agent, self.component, &audience, "--replace")?;
        }

        let stays_everywhere = last.as_ref().is_some_and(|last| last.everywhere && last.select == audience);
        let sequence = self.choose_sequence(&audience, last.as_ref())?;
        let version = options.version.clone().unwrap_or_else(|| sequence.unwrap_or(0).to_string());
        Ok(Draft {
            plan: options.plan.clone(),
            sequence,
            note: options.note.clone().or_else(|| edit.map(Edit::note)).unwrap_or_default(),
            lane: options.lane,
            force: options.force,
            everywhere: options.everywhere || stays_everywhere,
            secrets_key: options.secrets_key.clone(),
            encrypt: self.was_encrypted(&audience, last.as_ref())?,
            audience,
            ..Draft::new(self.component.clone(), version, self.settings.path.clone())
        })
    }

    /// A reader keeps its settings until its own part of their bundle arrives. Later settings would pass their trial
    /// without anybody having read them.
    fn refuse_during_bundle(&self, audience: &Select) -> Result<(), Problem> {
        let node = self.agent.node;
        let is_due = |rollout: &RolloutStatus| {
            let present = audiences::present(node, &rollout.component, audience);
            rollout.ending.is_none() && present.iter().any(|other| other.rollout == rollout.rollout)
        };
        let is_partner = |rollout: &RolloutStatus| {
            let has_settings = rollout.gates.bundle.iter().any(|part| part.component == *self.component);
            has_settings && rollout.component != *self.component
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

    /// Reads the folder's note, if it has one for this component.
    fn last_publication(&self) -> Result<Option<Published>, Problem> {
        match Published::read(&self.settings.published_path()) {
            Ok(note) => Ok(note.filter(|note| note.component == *self.component)),
            Err(_) if self.options.replace => Ok(None),
            Err(problem) => Err(problem),
        }
    }

    /// Returns the audience that was named, or else that of the release which the folder's machines have.
    fn choose_audience(&self, last: Option<&Published>) -> Result<Select, Problem> {
        if self.options.everywhere {
            return Ok(self.options.audience.clone());
        }
        if !self.options.audience.is_everybody() {
            return self.in_present_environments(&self.options.audience);
        }
        let noted = last.map(|last| last.audience_now(self.agent)).unwrap_or_default();
        let present = audiences::present(self.agent.node, self.component, &noted);
        let newest = match present[..] {
            [] => newest_release(self.agent.node, self.component, &noted).map(|(_, rollout)| rollout),
            [only] => Some(only.rollout),
            _ => return Err(self.several_audiences(&present, &noted)),
        };
        if newest.is_none() {
            return self.in_present_environments(&noted);
        }
        let Some(manifest) = newest.and_then(|rollout| manifest_of(self.agent, rollout)) else {
            return Ok(noted);
        };
        Ok(manifest.select.intersection(&noted).unwrap_or(noted))
    }

    fn in_present_environments(&self, labels: &Select) -> Result<Select, Problem> {
        let fleet = model::read(self.agent)?;
        let selected = fleet.audience_for(self.component, &AudienceChoice::Labels(labels.clone()));
        let audience = selected.and_then(|selected| fleet.on_same_machines(self.component, selected));
        let todo = "choose with --ring, --zone, --class or --label, or add --everywhere";
        audience.map_err(|error| Problem::usage(UNPUBLISHED, error.to_string(), todo))
    }

    fn several_audiences(&self, present: &[&RolloutStatus], noted: &Select) -> Problem {
        let releases: Vec<String> = present
            .iter()
            .map(|rollout| format!("{} for {}", rollout.version, describe(&rollout.select)))
            .collect();
        let why = format!("{} has releases for several audiences: {}", self.component, releases.join("; "));
        let environments = Select { rings: noted.rings.clone(), ..Select::default() };
        let todo = format!(
            "give this directory one, as in `swell config publish --tree FOLDER --ring RING --replace` (`--everywhere{} \
             --replace` for {}), and repeat any other command after that",
            audiences::options(&environments),
            describe(&environments)
        );
        Problem::refused(UNPUBLISHED, why, todo)
    }

    fn choose_sequence(&self, audience: &Select, last: Option<&Published>) -> Result<Option<u64>, Problem> {
        let mut orders = orders_to_exceed(self.agent.node, self.component, audience);
        orders.extend(self.settings.context.directory.exported(self.component)?);
        if !self.options.replace
            && let Some(last) = last
        {
            orders.push(last.order);
        }
        let highest = orders.iter().map(|order| order.sequence).max().unwrap_or(0);
        Ok(next_sequence(highest, self.fleet))
    }

    /// Whether a release that the new one replaces is encrypted, whichever machines have it.
    fn was_encrypted(&self, audience: &Select, last: Option<&Published>) -> Result<bool, Problem> {
        let before = Predecessors::at(self.agent, self.component, audience, self.fleet);
        let by_note = |release: &PastRelease| match last {
            Some(last) if last.rollout == release.rollout => last.encrypted,
            _ => None,
        };
        match before.encrypted(by_note) {
            Encrypted::Yes(_) => Ok(true),
            Encrypted::No => Ok(false),
            Encrypted::Unknown(_) if self.settings.context.accepts(Risk::Unencrypted) => Ok(false),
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
