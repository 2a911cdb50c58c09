//! Writes the fields that statements have gained as [extensions](super::extension), and reads them back.

use std::sync::Arc;

use super::extension::{
    BEHIND, BUILD, BUILDS, BUNDLE, BUSY, BY_OLD, CANARY, CHANGES, CHECK, CLOCK, CONFINES, DEFINITION,
    DEVICES, EARLIER_DELTAS, EMERGENCY, ENDED, ENOUGH, Extension, LANE, LARGE_FLEET, LATER, LEAST_AGENT,
    LEFT_OUT, LIMITS, MIGRATES, NAMED_KEYS, OWN_LABELS, PLACEMENT, READINGS, REMOVES, RESTS, RINGS,
    ROLLS_BACK, RULES, RUN, SCHEDULE, TRAFFIC, TRIAL, UNAVAILABLE, USES, WATCH, WHOLE_FILES, WHOLE_WAVES,
    WITH_CLIENTS, min_agent_extension, min_agent_of, since,
};
use super::fact::{BadFact, Statement};
use super::statements::BeaconBehind;
use crate::bounds::{EARLIER_DELTAS_MAX, PINS_MAX, WHOLE_FILES_MAX};
use crate::digest::Digest;
use crate::trust::audience::Labelled;
use crate::trust::command::CommandKind;
use crate::trust::earlier_deltas::DeltaLink;
use crate::trust::manifest::Manifest;
use crate::trust::plan::{JUDGE_BY_OLD, JUDGE_BY_RULES};
use crate::version::AgentVersion;
use crate::wire::codec::{self, Malformed};

/// Each number with its value, if the statement has one.
type Values = Vec<(u16, Option<Vec<u8>>)>;

fn manifest_values(manifest: &Manifest) -> Values {
    let plan = &manifest.plan;
    let traffic = || codec::encode(&(plan.traffic.clone(), plan.traffic_by, plan.keep_old_s));
    let rules = || codec::encode(&(plan.rules.clone(), plan.without.clone(), plan.objective));
    let own_labels = |labelled: &Labelled| {
        codec::encode(&(Vec::from_iter(manifest.select.labels.clone()), labelled.clone()))
    };
    vec![
        (LEFT_OUT, (!manifest.left_out.is_empty()).then(|| codec::encode(&manifest.left_out))),
        (DEFINITION, manifest.definition.as_ref().map(codec::encode)),
        (TRAFFIC, (!plan.traffic.is_empty()).then(traffic)),
        (ROLLS_BACK, manifest.rolls_back.then(Vec::new)),
        (RULES, plan.is_measured().then(rules)),
        (SCHEDULE, (!plan.schedule.is_empty()).then(|| codec::encode(&plan.schedule))),
        (RINGS, (!plan.rings.is_empty()).then(|| codec::encode(&plan.rings))),
        (UNAVAILABLE, (!plan.unavailable.is_empty()).then(|| codec::encode(&plan.unavailable))),
        (LANE, (!plan.lane.is_normal()).then(|| codec::encode(&plan.lane))),
        (USES, (!manifest.uses.is_empty()).then(|| codec::encode(&manifest.uses))),
        (BUNDLE, manifest.bundle.as_ref().map(codec::encode)),
        (ENOUGH, plan.enough.as_ref().map(codec::encode)),
        (WHOLE_WAVES, plan.whole_waves.then(Vec::new)),
        (MIGRATES, manifest.migrates.then(Vec::new)),
        (OWN_LABELS, manifest.labelled.as_ref().map(own_labels)),
        (BUILDS, manifest.builds.as_ref().map(codec::encode)),
        (PLACEMENT, manifest.placement.as_deref().map(codec::encode)),
        (REMOVES, manifest.removes.then(Vec::new)),
        (DEVICES, (!manifest.devices.is_empty()).then(|| codec::encode(&manifest.devices))),
        (BUSY, plan.busy_s.as_ref().map(codec::encode)),
        (CONFINES, manifest.confines().then(|| codec::encode(&manifest.confines_to))),
        (LATER, plan.later.as_ref().map(codec::encode)),
        (WATCH, plan.watch.as_ref().map(codec::encode)),
        (CANARY, (!plan.canary.is_empty()).then(|| codec::encode(&plan.canary))),
        (WITH_CLIENTS, (!manifest.with_clients.is_empty()).then(|| codec::encode(&manifest.with_clients))),
    ]
}

/// Each machine judges itself, so agents that ignore these can take part in the same rollout.
fn ignorable_of_manifest(manifest: &Manifest) -> Vec<Extension> {
    let plan = &manifest.plan;
    let values = [
        (BY_OLD, plan.is_judged_by_old().then(|| codec::encode(&plan.allow_refusals))),
        (CHANGES, (!manifest.changes.is_nothing()).then(|| codec::encode(&manifest.changes))),
        (LARGE_FLEET, manifest.large_fleet.then(Vec::new)),
        (
            EARLIER_DELTAS,
            (!manifest.earlier_deltas.is_empty()).then(|| codec::encode(&manifest.earlier_deltas)),
        ),
        (WHOLE_FILES, (!manifest.whole_files.is_empty()).then(|| codec::encode(&manifest.whole_files))),
    ];
    values
        .into_iter()
        .filter_map(|(number, value)| Some(Extension { number, needs: None, value: value? }))
        .collect()
}

/// Other agents accept the manifest with any value, so a bad one is ignored here too.
fn extend_manifest_if_legible(manifest: &mut Manifest, number: u16, value: &[u8]) {
    let plan = &mut manifest.plan;
    if let (BY_OLD, true, Ok(allow_refusals)) = (number, plan.is_measured(), codec::decode(value)) {
        plan.judge = JUDGE_BY_OLD;
        plan.allow_refusals = allow_refusals;
    }
    if let (CHANGES, Ok(changes)) = (number, codec::decode(value)) {
        manifest.changes = changes;
    }
    if number == EARLIER_DELTAS
        && let Ok(links) = codec::decode::<Vec<DeltaLink>>(value)
        && links.len() <= EARLIER_DELTAS_MAX
    {
        manifest.earlier_deltas = links;
    }
    if number == WHOLE_FILES
        && let Ok(files) = codec::decode::<Vec<Digest>>(value)
        && files.len() <= WHOLE_FILES_MAX
    {
        manifest.whole_files = files;
    }
    manifest.large_fleet |= number == LARGE_FLEET;
}

/// The form that agents of every version read.
pub(super) fn fixed_form(manifest: &Manifest) -> Vec<u8> {
    if !manifest.plan.is_judged_by_old() {
        return codec::encode(manifest);
    }
    let mut fixed = manifest.clone();
    fixed.plan.judge = JUDGE_BY_RULES;
    codec::encode(&fixed)
}

/// Refuses `judge = 3`, which only an extension may state.
pub(super) fn read_fixed_form(payload: &[u8]) -> Result<Manifest, Malformed> {
    codec::decode::<Manifest>(payload)
        .ok()
        .filter(|manifest| !manifest.plan.is_judged_by_old())
        .ok_or(Malformed)
}

/// Returns whether it knows the number.
fn extend_manifest(manifest: &mut Manifest, number: u16, value: &[u8]) -> Result<bool, Malformed> {
    let plan = &mut manifest.plan;
    match number {
        LEFT_OUT => manifest.left_out = codec::decode(value)?,
        DEFINITION => manifest.definition = Some(codec::decode(value)?),
        TRAFFIC => (plan.traffic, plan.traffic_by, plan.keep_old_s) = codec::decode(value)?,
        ROLLS_BACK if value.is_empty() => manifest.rolls_back = true,
        RULES => (plan.rules, plan.without, plan.objective) = codec::decode(value)?,
        SCHEDULE => plan.schedule = codec::decode(value)?,
        RINGS => plan.rings = codec::decode(value)?,
        UNAVAILABLE => plan.unavailable = codec::decode(value)?,
        LANE => plan.lane = codec::decode(value)?,
        USES => manifest.uses = codec::decode(value)?,
        BUNDLE => manifest.bundle = Some(codec::decode(value)?),
        ENOUGH => plan.enough = Some(codec::decode(value)?),
        WHOLE_WAVES if value.is_empty() => plan.whole_waves = true,
        MIGRATES if value.is_empty() => manifest.migrates = true,
        REMOVES if value.is_empty() => manifest.removes = true,
        DEVICES => manifest.devices = codec::decode(value)?,
        BUSY => plan.busy_s = Some(codec::decode(value)?),
        CONFINES => manifest.confines_to = codec::decode(value)?,
        LATER => plan.later = Some(codec::decode(value)?),
        WATCH => plan.watch = Some(codec::decode(value)?),
        CANARY => plan.canary = codec::decode(value)?,
        WITH_CLIENTS => manifest.with_clients = codec::decode(value)?,
        BUILDS => manifest.builds = Some(codec::decode(value)?),
        PLACEMENT => manifest.placement = Some(Arc::new(codec::decode(value)?)),
        OWN_LABELS => {
            let (labels, labelled): (Vec<(String, Vec<String>)>, _) = codec::decode(value)?;
            manifest.select.labels = labels.into_iter().collect();
            manifest.labelled = Some(labelled);
        }
        _ => return Ok(false),
    }
    Ok(true)
}

impl Statement {
    pub(super) fn extensions(&self) -> Vec<Extension> {
        let (needs, values) = match self {
            Self::Policy(x) => {
                let ended = x.ended.as_ref().map(codec::encode);
                let limits = x.limits.as_ref().map(codec::encode);
                let emergency = x.emergency().map(codec::encode);
                let run = x.run_limit().map(|is_allowed| codec::encode(&is_allowed));
                let named_keys = (!x.named_keys.is_empty()).then(|| codec::encode(&x.named_keys));
                let values = vec![
                    (ENDED, ended),
                    (LIMITS, limits),
                    (EMERGENCY, emergency),
                    (RUN, run),
                    (NAMED_KEYS, named_keys),
                ];
                (x.needs_agent, values)
            }
            Self::Census(x) => (x.needs_agent, Vec::new()),
            Self::Manifest(x) => (x.needs_agent, manifest_values(x)),
            Self::Beacon(x) => {
                (x.needs_agent, x.clock.iter().map(|at| (CLOCK, Some(codec::encode(at)))).collect())
            }
            Self::Vote(x) => {
                let readings = (READINGS, x.readings.as_deref().map(codec::encode));
                let build = x.readings.as_ref().filter(|all| all.build > 0).map(|all| vec![all.build]);
                let check = (CHECK, x.check.as_deref().map(codec::encode));
                let trial = (TRIAL, x.trial.as_ref().map(codec::encode));
                (AgentVersion::FIRST, vec![readings, check, (BUILD, build), trial])
            }
            Self::Pin(x) if x.register >= PINS_MAX => (AgentVersion::V0_5, Vec::new()),
            Self::Pin(_) | Self::Kill(_) => (AgentVersion::V0_2, Vec::new()),
            Self::Inventory(_) | Self::Directive(_) => (AgentVersion::V0_3, Vec::new()),
            Self::Command(x) if x.kind() == CommandKind::Waive => (AgentVersion::V0_3, Vec::new()),
            Self::Ballot(_) | Self::Propose(_) | Self::Command(_) => (AgentVersion::FIRST, Vec::new()),
        };
        let extension = |(number, value): (u16, Option<Vec<u8>>)| {
            Some(Extension { number, needs: Some(since(number)), value: value? })
        };
        let mut all: Vec<_> =
            min_agent_extension(needs).into_iter().chain(values.into_iter().filter_map(extension)).collect();
        if let Self::Beacon(x) = self
            && !x.behind.is_empty()
        {
            all.push(Extension { number: BEHIND, needs: None, value: codec::encode(&x.behind) });
        }
        if matches!(self, Self::Beacon(x) if x.rests) {
            all.push(Extension { number: RESTS, needs: None, value: Vec::new() });
        }
        if let Self::Manifest(manifest) = self {
            all.extend(ignorable_of_manifest(manifest));
        }
        all
    }

    /// Minimum agent version.
    pub fn needs(&self) -> AgentVersion {
        let extensions = self.extensions();
        if extensions.is_empty() { AgentVersion::FIRST } else { min_agent_of(&extensions) }
    }

    pub(super) fn extend(&mut self, extensions: &[Extension]) -> Result<(), BadFact> {
        for Extension { number, needs, value } in extensions {
            // Agents that ignore it accept the statement, so a bad value must not make others refuse it.
            if let (BEHIND, Self::Beacon(beacon)) = (*number, &mut *self) {
                let all = codec::decode::<Vec<BeaconBehind>>(value).ok();
                beacon.behind = all.filter(|all| BeaconBehind::are_valid(all)).unwrap_or_default();
            }
            if let (RESTS, Self::Beacon(beacon)) = (*number, &mut *self) {
                beacon.rests = true;
            }
            if let (None, Self::Manifest(manifest)) = (needs, &mut *self) {
                extend_manifest_if_legible(Arc::make_mut(manifest), *number, value);
            }
            let Some(needs) = *needs else { continue };
            if *number == LEAST_AGENT && value.is_empty() {
                self.set_min_agent(needs);
            } else if !self.set_field(*number, value).map_err(|_| BadFact::Malformed)? {
                return Err(BadFact::NeedsAgent(needs));
            }
        }
        Ok(())
    }

    /// Returns whether it knows the number.
    fn set_field(&mut self, number: u16, value: &[u8]) -> Result<bool, Malformed> {
        match (number, self) {
            (_, Self::Manifest(manifest)) => return extend_manifest(Arc::make_mut(manifest), number, value),
            (READINGS, Self::Vote(vote)) => vote.readings = Some(Box::new(codec::decode(value)?)),
            (BUILD, Self::Vote(vote)) => {
                vote.readings.as_mut().ok_or(Malformed)?.build = codec::decode(value)?;
            }
            (CHECK, Self::Vote(vote)) => vote.check = Some(Box::new(codec::decode(value)?)),
            (TRIAL, Self::Vote(vote)) => vote.trial = Some(codec::decode(value)?),
            (CLOCK, Self::Beacon(beacon)) => beacon.clock = Some(codec::decode(value)?),
            (ENDED, Self::Policy(policy)) => Arc::make_mut(policy).ended = Some(codec::decode(value)?),
            (LIMITS, Self::Policy(policy)) => Arc::make_mut(policy).limits = Some(codec::decode(value)?),
            (NAMED_KEYS, Self::Policy(policy)) => Arc::make_mut(policy).named_keys = codec::decode(value)?,
            (RUN, Self::Policy(policy)) => {
                Arc::make_mut(policy).limits.get_or_insert_default().run = Some(codec::decode(value)?);
            }
            (EMERGENCY, Self::Policy(policy)) => {
                Arc::make_mut(policy).limits.get_or_insert_default().emergency = Some(codec::decode(value)?);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn set_min_agent(&mut self, needs: AgentVersion) {
        match self {
            Self::Policy(x) => Arc::make_mut(x).needs_agent = needs,
            Self::Census(x) => Arc::make_mut(x).needs_agent = needs,
            Self::Manifest(x) => Arc::make_mut(x).needs_agent = needs,
            Self::Beacon(x) => x.needs_agent = needs,
            Self::Vote(_)
            | Self::Ballot(_)
            | Self::Propose(_)
            | Self::Command(_)
            | Self::Pin(_)
            | Self::Kill(_)
            | Self::Inventory(_)
            | Self::Directive(_) => {}
        }
    }
}
