//! The written fields that say how fast a release goes: its waves, its times and its watch.

use super::gates::read_flag;
use super::{BadField, Item, Mistake, WrittenPlan, at, read_time, read_waves, written_twice};
use crate::bounds::{PLAN_SECONDS_MAX, WATCH_MAX_S};
use crate::measure::Rule;
use crate::measure::rule::DEFAULT_FOR_S;
use crate::trust::plan::{Enough, Later, Plan, Watch};

impl WrittenPlan {
    /// Changes those parts of a default pace that the written fields would contradict.
    pub(super) fn adapt_pace(&self, mut plan: Plan) -> Plan {
        if self.waves.is_some() || self.ladder.is_some() {
            // Only the default waves are known to be small enough, and to begin with a canary.
            plan.whole_waves = false;
        }
        if self.needs_whole_trials() {
            plan = Plan { enough: None, later: None, whole_waves: false, ..plan };
        }
        if self.names_trial() {
            return plan;
        }

        if let Some(needed_s) = self.rules.iter().filter_map(time_to_fire_s).max() {
            plan.lengthen_canary_trial(needed_s);
            plan.grow_hold();
        }
        plan
    }

    /// Each machine's share of traffic rises over its trial, and a comparison needs machines that wait meanwhile.
    pub(super) fn needs_whole_trials(&self) -> bool {
        self.traffic.as_ref().is_some_and(|shares| !shares.0.is_empty())
            || self.rules.iter().any(Rule::is_comparison)
    }

    fn names_trial(&self) -> bool {
        self.trial.is_some() || self.trial_s.is_some()
    }

    pub(super) fn set_pace(&self, plan: &mut Plan) -> Result<(), Mistake> {
        match (&self.waves, &self.ladder) {
            (Some(_), Some(_)) => return Err(written_twice("waves", "ladder")),
            (Some(waves), None) => plan.ladder = read_waves(waves)?,
            (None, Some(ladder)) => plan.ladder.clone_from(ladder),
            (None, None) => {}
        }
        self.set_trial_and_bake(plan)?;
        plan.stage_s = time("stage", self.stage.as_ref(), self.stage_s, 1)?.unwrap_or(plan.stage_s);
        plan.revert_spread_s = time("revert_spread", self.revert_spread.as_ref(), self.revert_spread_s, 0)?
            .unwrap_or(plan.revert_spread_s);
        plan.keep_old_s = time("keep_old", self.keep_old.as_ref(), self.keep_old_s, 0)?;
        plan.busy_s = time("busy", self.busy.as_ref(), self.busy_s, 0)?;
        if let Some(watch) = &self.watch {
            plan.watch = read_watch(watch, plan.watch)?;
        }
        self.set_hold(plan)
    }

    fn set_trial_and_bake(&self, plan: &mut Plan) -> Result<(), Mistake> {
        let trial_s = time("trial", self.trial.as_ref(), self.trial_s, 1)?;
        let bake_s = time("bake", self.bake.as_ref(), self.bake_s, 0)?;
        plan.trial_s = trial_s.unwrap_or(plan.trial_s);
        plan.bake_s = bake_s.unwrap_or(plan.bake_s);

        // What is written holds for every machine.
        let later = plan.later.unwrap_or(Later { trial_s: plan.trial_s, bake_s: plan.bake_s });
        let later =
            Later { trial_s: trial_s.unwrap_or(later.trial_s), bake_s: bake_s.unwrap_or(later.bake_s) };
        let enough = plan.enough.unwrap_or_default();
        if trial_s.is_some() {
            plan.enough = None;
            plan.later = None;
        } else if plan.later.is_some() {
            plan.later = Some(later);
        }

        if let Some(written) = &self.later {
            let later = read_later(written, later)?;
            // No machine waits longer than the canary, unless the file says so.
            if trial_s.is_none() {
                plan.lengthen_canary_trial(later.trial_s);
            }
            if bake_s.is_none() {
                plan.bake_s = plan.bake_s.max(later.bake_s);
            }
            plan.later = Some(later);
        }
        if let Some(written) = &self.enough {
            plan.enough = Some(read_enough(written, plan.enough.unwrap_or(enough))?);
        }
        Ok(())
    }

    fn set_hold(&self, plan: &mut Plan) -> Result<(), Mistake> {
        let in_words = [&self.preset, &self.waves, &self.trial, &self.bake, &self.stage, &self.later];
        let has_new_words = in_words.iter().any(|field| field.is_some()) || !plan.rings.is_empty();
        match time("hold", self.hold.as_ref(), self.hold_s, 1)? {
            Some(hold_s) => plan.hold_s = hold_s,
            None if self.preset.is_some() => plan.fit_hold(),
            None if has_new_words => plan.grow_hold(),
            None => {}
        }
        if !has_new_words && self.hold.is_none() {
            return Ok(());
        }

        let wave_s = plan.trial_s.saturating_add(plan.bake_s);
        if wave_s > PLAN_SECONDS_MAX {
            let why = BadField::WaveTooLong { wave_s };
            return Err(at(&[if self.bake_s.is_some() { "bake_s" } else { "bake" }])(why));
        }
        if plan.hold_s < wave_s {
            let why = BadField::HoldTooShort { wave_s };
            return Err(at(&[if self.hold.is_some() { "hold" } else { "hold_s" }])(why));
        }
        Ok(())
    }
}

impl Plan {
    /// A default may have a longer `hold_s` than its waves need, as for a migration.
    fn grow_hold(&mut self) {
        let before_s = self.hold_s;
        self.fit_hold();
        self.hold_s = self.hold_s.max(before_s);
    }
}

/// How long the canary must run for a rule to have its say. A rule that only warns needs no time.
fn time_to_fire_s(rule: &Rule) -> Option<u32> {
    if rule.is_comparison() {
        return Some(DEFAULT_FOR_S);
    }
    rule.judges_machines().then_some(rule.for_s)
}

/// Reads a time that is written either in words or, as `FIELD_s`, in seconds.
fn time(field: &str, words: Option<&Item>, seconds: Option<u32>, least: u32) -> Result<Option<u32>, Mistake> {
    match (words, seconds) {
        (Some(_), Some(_)) => Err(written_twice(field, &format!("{field}_s"))),
        (Some(time), None) => read_time(time, least).map(Some).map_err(at(&[field])),
        (None, seconds) => Ok(seconds),
    }
}

pub(super) fn read_number(item: &Item) -> Result<u32, BadField> {
    item.text("300")?.parse().map_err(|_| BadField::WholeNumber)
}

fn read_enough(item: &Item, mut enough: Enough) -> Result<Enough, Mistake> {
    for (key, value) in item.fields("{ requests = 300, after = \"10 s\" }").map_err(at(&["enough"]))? {
        let read = match key.as_str() {
            "requests" => read_number(value).map(|requests| enough.requests = requests),
            "after_s" => read_number(value).map(|seconds| enough.after_s = seconds),
            "after" => read_time(value, 1).map(|seconds| enough.after_s = seconds),
            _ => Err(BadField::EnoughKey),
        };
        read.map_err(at(&["enough", key]))?;
    }
    Ok(enough)
}

fn read_later(item: &Item, mut later: Later) -> Result<Later, Mistake> {
    for (key, value) in item.fields("{ trial = \"3 s\", bake = \"0 s\" }").map_err(at(&["later"]))? {
        let read = match key.as_str() {
            "trial" => read_time(value, 1).map(|seconds| later.trial_s = seconds),
            "trial_s" => read_number(value).map(|seconds| later.trial_s = seconds),
            "bake" => read_time(value, 0).map(|seconds| later.bake_s = seconds),
            "bake_s" => read_number(value).map(|seconds| later.bake_s = seconds),
            _ => Err(BadField::LaterKey),
        };
        read.map_err(at(&["later", key]))?;
    }
    Ok(later)
}

/// A time, or a table.
fn read_watch(item: &Item, default: Option<Watch>) -> Result<Option<Watch>, Mistake> {
    let mut watch = default.unwrap_or_default();
    let Item::Table(fields) = item else {
        watch.for_s = read_watch_time(item).map_err(at(&["watch"]))?;
        // Turning off what is not there must not ask for a newer agent, or for another `judge`.
        return Ok((watch.for_s > 0 || default.is_some()).then_some(watch));
    };
    for (key, value) in fields {
        let read = match key.as_str() {
            "for" => read_watch_time(value).map(|seconds| watch.for_s = seconds),
            "for_s" => read_number(value).map(|seconds| watch.for_s = seconds),
            "rolls_back" => read_flag(value).map(|rolls_back| watch.rolls_back = rolls_back),
            _ => Err(BadField::WatchKey),
        };
        read.map_err(at(&["watch", key]))?;
    }
    Ok(Some(watch))
}

fn read_watch_time(item: &Item) -> Result<u32, BadField> {
    read_time(item, 0).ok().filter(|seconds| *seconds <= WATCH_MAX_S).ok_or(BadField::WatchTime)
}
