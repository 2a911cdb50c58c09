//! Plans as people write them. Every reader of plans uses this, so all agree on what a file means.
//!
//! A file changes only what it names in a default plan: see [`WrittenPlan::over`]. A plan is serialised with the fields
//! of [`Plan`], which are read here too, and then nothing is added: see [`WrittenPlan::into_plan`].

mod gates;
mod mistake;
mod pace;
#[cfg(test)]
mod tests;

use std::fmt;

use serde::{Deserialize, Deserializer};

pub use self::mistake::{BadField, Mistake};
use self::mistake::{SIZE_EXAMPLE, at};
use super::item::Item;
use super::preset::Preset;
use super::{JUDGE_BY_OLD, Plan, Rung};
use crate::bounds::{LADDER_MAX, PLAN_SECONDS_MAX};
use crate::measure::{Objective, Rule, Unit, read_amount, read_seconds};
use crate::trust::lane::Lane;
use crate::trust::probe::Probe;
use crate::trust::rings::Ring;
use crate::trust::schedule::{BadTimeZone, Schedule, TimeZone};
use crate::trust::traffic::{TrafficBy, read_shares};

/// Finds a time zone by its name, or says what to write instead. The core has no database of them.
pub type FindTimeZone<'a> = &'a dyn Fn(&str) -> Result<TimeZone, BadTimeZone>;

/// Reads each entry of a field that may be a list.
fn each<T>(
    field: &str,
    entries: &[Item],
    most: usize,
    read: impl FnMut(&Item) -> Result<T, BadField>,
) -> Result<Vec<T>, Mistake> {
    if entries.len() > most {
        return Err(at(&[field])(BadField::TooManyEntries { count: entries.len(), most }));
    }
    let locate = |(index, read): (usize, Result<T, BadField>)| {
        read.map_err(|why| Mistake { entry: Some(index), ..at(&[field])(why) })
    };
    entries.iter().map(read).enumerate().map(locate).collect()
}

/// A plan file's fields, before its preset is applied and its time zones are looked up.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WrittenPlan {
    /// The preset that gives the values which the file leaves out: `"immediate"`, `"rolling"`, `"canary"`,
    /// `"blue-green"`, `"slow"` or `"emergency"`.
    preset: Option<Item>,
    /// How many machines run the release after each wave, as numbers or as shares that are rounded up. Each wave includes
    /// the earlier ones, and the remaining machines follow at the end. At most 32 waves.
    /// Default: `["1", "4", "16", "5%", "25%", "50%", "100%"]`.
    waves: Option<Item>,
    /// How long a machine must pass its checks before it reports itself healthy. It holds for every machine, unless you
    /// also write `enough` or `later`. Default: [by the fleet's size](../plans.md#how-long-a-rollout-takes).
    trial: Option<Item>,
    /// How long a healthy machine must then stay healthy before it counts towards the next wave. It holds for every
    /// machine, unless you also write `later`. Default: by the fleet's size.
    bake: Option<Item>,
    /// How long a machine whose turn has come may take to fetch the release and begin, before another takes its place.
    /// One that has not been heard from during the rollout gets 30 s. Default: 90 s up to 20 machines, rising to 10 min
    /// at 100.
    stage: Option<Item>,
    /// How long the rollout may stall before it is stopped. It must be at least `trial` and `bake` together.
    /// Default: 1 h, or 2 × (`trial` + `bake`) + `stage` if that is more.
    hold: Option<Item>,
    /// After a stop, the rollbacks of the healthy machines are spread over this time. Default: 5 s up to 20
    /// machines, rising to 30 s at 100.
    revert_spread: Option<Item>,
    /// With `traffic`: how long the old version keeps running after the trial, so that rolling back is immediate.
    /// Default: 0, and 5 min with `"blue-green"`.
    keep_old: Option<Item>,
    /// How long a machine that is marked busy may postpone its switch. Default: 4 h, and 10 min in the critical lane.
    busy: Option<Item>,
    /// Trials begin only inside these windows, such as `"Mon-Fri 09:00-16:00 Europe/Paris"`. At most 16. Default: at any
    /// time.
    window: Option<Item>,
    /// No trial begins before this moment, such as `"2030-01-07 09:00 UTC"` or `2030-01-07T09:00:00Z`.
    start: Option<Item>,
    /// Whole local days on which no trial begins, such as `[2030-05-01, "2030-12-20..2031-01-03"]`. A range includes both
    /// ends. At most 128 entries.
    blackout: Option<Item>,
    /// The time zone of each `window`, `start` and `blackout` that names none, such as `"Europe/Paris"`, `"UTC"` or
    /// `"UTC+05:30"`.
    time_zone: Option<Item>,
    /// Zones of the fleet that use their own time zone, such as `{ tokyo = "Asia/Tokyo" }`. This applies to blackout
    /// days, and to windows that name no time zone.
    zone_times: Option<Item>,
    /// The environments that the release passes through, in order, such as `["staging", "production"]`. The waves apply
    /// to each. Machines of an unlisted environment are updated with the last one. At most 16.
    rings: Option<Rings>,
    /// The environments that open only after `swell rollout approve`.
    approve: Option<Item>,
    /// How long each environment but the last must be done and healthy before the next opens. Default: 0.
    soak: Option<Item>,
    /// Settings for a single environment.
    ring: Option<Item>,
    /// How many machines may be down or on trial at once, over all rollouts. Default: no limit.
    unavailable: Option<Item>,
    /// Which release goes first on a machine: `"critical"`, `"high"`, `"normal"` or `"low"`. A critical release needs the
    /// signature of the emergency role. Default: `"normal"`.
    lane: Option<Item>,
    /// Finishes a machine's trial early once it has served enough requests.
    enough: Option<Item>,
    /// The trial and bake of the machines that follow the canary. Needs agent 0.6.0.
    later: Option<Item>,
    /// How long a finished release is [watched](../health.md#after-the-rollout) at most, up to a day. `"0 s"` turns that
    /// off, and a [table](#watch) can ask for only an alarm. It needs `judge = 3`. Default: 1 d. Needs agent 0.6.0.
    watch: Option<Item>,
    /// A check or an approval between the canary and the other machines. Needs agent 0.6.0.
    canary: Option<Item>,
    /// With `false`, waves are split so that enough of the machines that judge the rollout stay off trial. Default: `true`
    /// if the versions overlap and the plan has no `waves`, `preset`, `traffic` or comparison.
    whole_waves: Option<bool>,
    ladder: Option<Vec<Rung>>,
    trial_s: Option<u32>,
    bake_s: Option<u32>,
    stage_s: Option<u32>,
    hold_s: Option<u32>,
    revert_spread_s: Option<u32>,
    keep_old_s: Option<u32>,
    busy_s: Option<u32>,
    /// The rollout is held when this many thousandths of the machines whose turn has come have failed or are doubtful. With
    /// four or more voters it usually takes at least two machines. From 1 to `stop_permille`. Default: 50.
    hold_permille: Option<u16>,
    /// The rollout is stopped when this many thousandths of those machines have failed. With four or more voters it
    /// usually takes at least two machines. At most 1000. Default: 150.
    stop_permille: Option<u16>,
    /// The milliseconds between a machine's beacons (heartbeats) during the rollout, from 200 to 60000. A machine that
    /// misses three counts as silent. Default: 2000.
    beacon_ms: Option<u32>,
    /// Checks that each machine runs on the new version. Without any, it is healthy while its process keeps running.
    probes: Vec<Probe>,
    order: Option<u8>,
    /// 1 judges the release by probes alone, and 2 also by rules with fixed limits. 3 compares its requests with the old
    /// version's, which keeps running through the trial. Default: 3 for a release with a `component.toml` and for a plan
    /// with `preset` or `watch`, otherwise 1. With `rules`, `without`, `objective` or `enough`, 1 counts as 3.
    judge: Option<u8>,
    /// With `true`, paths that used to succeed may now be refused or gone, as with `--allow-refusals`. Default: `false`.
    allow_refusals: bool,
    /// The percentage of new connections that the new version gets on each machine, in equal steps over its trial. Write
    /// up to 16 rising numbers that end with 100, such as `[5, 25, 100]`, or `"blue-green"` for `[0, 100]`. The versions
    /// must overlap, on ports that the agent or the proxy opens. Default: all at once.
    traffic: Option<Shares>,
    /// With `traffic`: `"client"` keeps a client address on the new version once it has reached it, and `"random"`
    /// chooses again for each connection. Default: `"random"`.
    traffic_by: TrafficBy,
    /// The usual rules to leave out, by their metric, such as `["cpu", "disk"]`. `["all"]` leaves out all of them.
    without: Vec<String>,
    /// An error budget. A release waits while the budget is used up.
    objective: Option<Objective>,
    /// Limits and comparisons for what the machines measure.
    rules: Vec<Rule>,
    schedule: Option<Schedule>,
}

#[derive(Clone, Debug, Deserialize)]
struct Shares(#[serde(deserialize_with = "read_shares")] Vec<u8>);

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
enum Rings {
    Serialised(Vec<Ring>),
    Names(Item),
}

impl<'de> Deserialize<'de> for Plan {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let unknown = |name: &str| Err(BadTimeZone::NoDatabase(name.to_owned()));
        WrittenPlan::deserialize(from)?.into_plan(&unknown).map_err(serde::de::Error::custom)
    }
}

impl WrittenPlan {
    /// Returns `default` with the written fields over it. A preset takes its place, but keeps its watch.
    /// [`Plan::check`] is left to the caller.
    pub fn over(self, default: &Plan, find: FindTimeZone<'_>) -> Result<Plan, Mistake> {
        let mut plan = if let Some(preset) = self.preset()? {
            Plan { watch: default.watch, ..preset.plan() }
        } else {
            self.adapt_pace(default.clone())
        };
        if self.later.is_some() && (self.needs_whole_trials() || !plan.traffic.is_empty()) {
            return Err(at(&["later"])(BadField::LaterWithWholeTrials));
        }
        plan.judge_by(self.judge_over(&plan));
        self.write_over(plan, find)
    }

    /// Reads a plan that is complete, such as a serialised one. What it leaves out is as in its preset, or else in
    /// [`Plan::default`]. [`Plan::check`] is left to the caller.
    pub fn into_plan(self, find: FindTimeZone<'_>) -> Result<Plan, Mistake> {
        let plan = self.preset()?.map_or_else(Plan::default, Preset::plan);
        self.write_over(plan, find)
    }

    /// Whether nothing in it says if the usual rules apply.
    pub fn leaves_rules_open(&self) -> bool {
        self.judge.is_none() && self.preset.is_none() && self.watch.is_none() && !self.has_measured_fields()
    }

    /// For a release that they are not meant for, so that they do not slow it down either.
    pub fn drop_rules(&mut self) {
        self.rules.clear();
    }

    fn preset(&self) -> Result<Option<Preset>, Mistake> {
        self.preset.as_ref().map(read_preset).transpose().map_err(at(&["preset"]))
    }

    fn has_measured_fields(&self) -> bool {
        !self.rules.is_empty()
            || !self.without.is_empty()
            || self.objective.is_some()
            || self.enough.is_some()
    }

    fn judge_over(&self, plan: &Plan) -> u8 {
        match self.judge.unwrap_or(plan.judge) {
            // Whoever writes rules means them to judge, even below the `judge = 1` of an older template.
            1 if self.has_measured_fields() => JUDGE_BY_OLD,
            judge => judge,
        }
    }

    fn write_over(self, mut plan: Plan, find: FindTimeZone<'_>) -> Result<Plan, Mistake> {
        plan.schedule = self.read_schedule(find)?;
        plan.rings = self.read_rings()?;
        if let Some(gate) = &self.canary {
            plan.canary = gates::read_canary(gate)?;
        }
        if let Some(budgets) = &self.unavailable {
            plan.unavailable = gates::read_unavailable(budgets)?;
        }
        if let Some(lane) = &self.lane {
            plan.lane = read_lane(lane).map_err(at(&["lane"]))?;
        }
        self.set_pace(&mut plan)?;
        Ok(Plan {
            hold_permille: self.hold_permille.unwrap_or(plan.hold_permille),
            stop_permille: self.stop_permille.unwrap_or(plan.stop_permille),
            beacon_ms: self.beacon_ms.unwrap_or(plan.beacon_ms),
            order: self.order.unwrap_or(plan.order),
            judge: self.judge_over(&plan),
            traffic: self.traffic.map_or(plan.traffic, |shares| shares.0),
            traffic_by: self.traffic_by,
            probes: self.probes,
            without: self.without.iter().map(|name| name.trim().to_lowercase()).collect(),
            objective: self.objective,
            rules: self.rules,
            whole_waves: self.whole_waves.unwrap_or(plan.whole_waves),
            allow_refusals: self.allow_refusals,
            ..plan
        })
    }
}

impl Plan {
    /// Sets `hold_s` to its default, or longer if a late wave needs that.
    pub fn fit_hold(&mut self) {
        let wave_s = self.trial_s.saturating_add(self.bake_s).saturating_mul(2).saturating_add(self.stage_s);
        self.hold_s = wave_s.clamp(Self::default().hold_s, PLAN_SECONDS_MAX);
    }
}

fn written_twice(one: &str, other: &str) -> Mistake {
    at(&[other])(BadField::WrittenTwice(one.to_owned()))
}

fn read_preset(item: &Item) -> Result<Preset, BadField> {
    Ok(item.text("\"canary\"")?.parse()?)
}

fn read_time(item: &Item, least: u32) -> Result<u32, BadField> {
    let text = item.text("\"5 min\"")?;
    match read_seconds(text) {
        Some(seconds) if (least..=PLAN_SECONDS_MAX).contains(&seconds) => Ok(seconds),
        Some(_) => Err(BadField::TimeOutOfRange { text: text.to_owned(), least }),
        None if text.parse::<u32>().is_ok() => Err(BadField::TimeWithoutUnit(text.to_owned())),
        None => Err(BadField::Time(text.to_owned())),
    }
}

/// Reads back as the same time: `90 s`, `5 min`, `2 h 15 min`.
pub fn write_time(seconds: u32) -> String {
    if seconds < 120 && seconds != 60 {
        return format!("{seconds} s");
    }
    let parts = [
        (seconds / 86_400, "d"),
        (seconds / 3600 % 24, "h"),
        (seconds / 60 % 60, "min"),
        (seconds % 60, "s"),
    ];
    let parts = parts.iter().filter(|(number, _)| *number > 0);
    parts.map(|(number, unit)| format!("{number} {unit}")).collect::<Vec<_>>().join(" ")
}

/// `4`, `4 machines`, `25%`, `all`, or as it is serialised.
fn read_size(item: &Item) -> Result<Rung, BadField> {
    if let Item::Table(fields) = item
        && let [(kind, Item::Text(number))] = fields.as_slice()
    {
        let size = match kind.as_str() {
            "nodes" => number.parse().ok().map(Rung::Nodes),
            "permille" => number.parse().ok().map(Rung::Permille),
            _ => None,
        };
        return size.ok_or(BadField::SerialisedSize);
    }
    let written = item.text(SIZE_EXAMPLE)?;
    let text = written.to_lowercase();
    let number = ["machines", "machine", "nodes", "node"].iter().find_map(|unit| text.strip_suffix(unit));
    match (number.unwrap_or(&text).trim().parse(), read_amount(&text)) {
        _ if text == "all" => Ok(Rung::Permille(1000)),
        (Ok(0), _) | (_, Some((0, _))) => Err(BadField::NoMachine(written.to_owned())),
        (Ok(nodes), _) => Ok(Rung::Nodes(nodes)),
        (_, Some((millionths, Some(Unit::Share)))) => u16::try_from(millionths / 1000)
            .ok()
            .filter(|permille| (1..=1000).contains(permille) && millionths % 1000 == 0)
            .map(Rung::Permille)
            .ok_or_else(|| BadField::Share(written.to_owned())),
        _ => Err(BadField::Size(written.to_owned())),
    }
}

impl fmt::Display for Rung {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Nodes(nodes) => write!(out, "{nodes}"),
            Self::Permille(permille) if permille % 10 == 0 => write!(out, "{}%", permille / 10),
            Self::Permille(permille) => write!(out, "{}.{}%", permille / 10, permille % 10),
        }
    }
}

fn read_waves(item: &Item) -> Result<Vec<Rung>, Mistake> {
    let mut nodes = 0;
    let mut permille = 0;
    let waves = each("waves", &item.entries(&[',', ';']), LADDER_MAX, |entry| {
        let size = read_size(entry)?;
        let is_larger = permille < 1000
            && match size {
                Rung::Nodes(new) => std::mem::replace(&mut nodes, new) < new,
                Rung::Permille(new) => std::mem::replace(&mut permille, new) < new,
            };
        is_larger.then_some(size).ok_or(BadField::WaveNotLarger(size))
    })?;
    if waves.is_empty() {
        return Err(at(&["waves"])(BadField::NoWaves));
    }
    Ok(waves)
}

fn read_lane(item: &Item) -> Result<Lane, BadField> {
    let text = item.text("\"high\"")?;
    let lane = Lane::ALL.into_iter().find(|lane| lane.as_str().eq_ignore_ascii_case(text));
    lane.ok_or_else(|| BadField::Lane { text: text.to_owned() })
}
