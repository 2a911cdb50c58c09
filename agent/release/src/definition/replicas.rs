//! `replicas`, `[placement]` and `exclusive`: on how many machines a component runs, and on which.

use std::collections::BTreeMap;

use groundswell_protocol::bounds::{MANIFEST_LIST_MAX, REPLICAS_MAX, STATEFUL_REPLICAS_MAX};
use groundswell_protocol::trust::names::{ComponentName, is_label};
use groundswell_protocol::trust::placement::{Autoscaling, LabelChoice, Replicas, Resources};
use serde::Deserialize;
use toml::Value;

use super::BadValue;
use super::mistakes::{Mistake, mistakes_if};
use super::values::text_of;
use super::{Container, Definition, Scaling, SwitchMode};
use crate::fields::check_fields;

const DEFAULT_STEP: u16 = 4;
const OWN_KEYS: [&str; 5] = ["count", "min", "max", "step", "ahead"];
const TARGET_KEYS: [&str; 7] = ["cpu", "memory", "requests", "queue", "up_after", "down_after", "warm_up"];

/// What `replicas` says.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct ReplicaCount {
    min: u16,
    max: u16,
    /// The load that each replica should have, if their number follows the load.
    targets: Option<Scaling>,
    step: u16,
    is_ahead: bool,
    /// It says `"all"`, which leaves the fleet nothing to place.
    pub(super) is_all: bool,
}

impl Default for ReplicaCount {
    fn default() -> Self {
        Self { min: 1, max: 1, targets: None, step: DEFAULT_STEP, is_ahead: false, is_all: false }
    }
}

impl TryFrom<Value> for ReplicaCount {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let mut table = match value {
            Value::Table(table) => table,
            Value::String(word) if word == "all" => return Ok(Self { is_all: true, ..Self::default() }),
            count => toml::Table::from_iter([("count".to_owned(), count)]),
        };
        check_fields(&table, "`replicas`", &[&OWN_KEYS[..], &TARGET_KEYS].concat())?;
        let [count, min, max, step, ahead] = OWN_KEYS.map(|key| table.remove(key));
        // What is no number, or no valid mix of keys, becomes 0, which is refused below.
        let number = |value: &Option<Value>| value.as_ref().map(|value| text_of(value).parse().unwrap_or(0));
        let (min, max) = match (number(&count), number(&min), number(&max)) {
            (Some(count), None, None) => (count, count),
            (None, min, Some(max)) => (min.unwrap_or(1), max),
            (None, Some(min), None) => (min, min),
            _ => (0, 0),
        };
        if !(1 <= min && min <= max && max <= REPLICAS_MAX) {
            return Err(BadValue::Replicas);
        }

        let follows_load = !table.is_empty() || step.is_some() || ahead.is_some();
        let targets: Scaling = table.try_into().map_err(BadValue::table)?;
        if follows_load && (targets.targets().is_empty() || min == max) {
            return Err(BadValue::LoadWithoutRange);
        }

        let step = number(&step).unwrap_or(DEFAULT_STEP);
        if step == 0 {
            return Err(BadValue::Step);
        }
        let is_ahead = match ahead {
            Some(ahead) => ahead.as_bool().ok_or(BadValue::Ahead)?,
            None => false,
        };
        Ok(Self { min, max, targets: follows_load.then_some(targets), step, is_ahead, is_all: false })
    }
}

/// One word or a list of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
struct Words(Vec<String>);

impl TryFrom<Value> for Words {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let items = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
        let words: Vec<String> = items.iter().map(text_of).collect();
        if value.is_table() || words.len() > MANIFEST_LIST_MAX || !words.iter().all(|word| is_label(word)) {
            return Err(BadValue::Words(value.to_string()));
        }
        Ok(Self(words))
    }
}

/// A table, or words like `"disk=ssd"`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Labels(pub(super) Vec<LabelChoice>);

impl TryFrom<Value> for Labels {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let mut labels = BTreeMap::<String, Vec<String>>::new();
        let mut add = |key: &str, values: Vec<String>| {
            let key = key.trim().to_lowercase();
            labels
                .entry(if key == "environment" { "ring".to_owned() } else { key })
                .or_default()
                .extend(values);
        };
        match value {
            Value::Table(table) => {
                for (key, values) in table {
                    add(&key, Words::try_from(values)?.0);
                }
            }
            words => {
                for word in Words::try_from(words).map_err(|_| BadValue::Labels)?.0 {
                    let (key, value) = word.split_once('=').ok_or(BadValue::Labels)?;
                    add(key, vec![value.to_owned()]);
                }
            }
        }
        let is_whole = |(key, values): (&String, &Vec<String>)| {
            is_label(key) && !values.is_empty() && values.iter().all(|value| is_label(value))
        };
        let is_valid = labels.len() <= MANIFEST_LIST_MAX && labels.iter().all(is_whole);
        if is_valid { Ok(Self(labels.into_iter().collect())) } else { Err(BadValue::Labels) }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Words")]
struct Components(Vec<ComponentName>);

impl TryFrom<Words> for Components {
    type Error = BadValue;

    fn try_from(words: Words) -> Result<Self, BadValue> {
        let names = words.0.iter().map(|word| ComponentName::new(word));
        Ok(Self(names.collect::<Result<_, _>>()?))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Spread {
    #[default]
    #[serde(alias = "zone")]
    Zones,
    #[serde(alias = "pack")]
    Packed,
}

/// What `[placement]` says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PlacementRules {
    /// Labels that a machine must have, such as `{ disk = "ssd", zone = ["a", "b"] }`. A list means any of its values.
    require: Labels,
    /// Machines with these labels are chosen first. They are written as for `require`.
    prefer: Labels,
    /// Only machines that run these components are chosen. Those in `[needs]` count too, unless they are optional.
    beside: Components,
    /// Machines that run any of these components are never chosen.
    apart: Components,
    /// Allows machines that are reserved: `["batch"]` allows those with the label `reserved=batch`.
    tolerate: Words,
    /// `"zones"` prefers the zone with the fewest replicas, and `"packed"` the fullest machines. Default: `"zones"`.
    spread: Spread,
}

impl Definition {
    pub fn has_replicas(&self) -> bool {
        self.replicas.is_some()
    }

    /// The targets that a machine measures its load against: those for replicas, else those for instances.
    pub fn load_targets(&self) -> Option<&Scaling> {
        self.replica_targets().or(self.scaling.as_ref())
    }

    pub fn replica_targets(&self) -> Option<&Scaling> {
        self.replicas.as_ref()?.targets.as_ref()
    }

    /// What it takes of a machine with its least number of instances.
    pub fn reservation(&self) -> Resources {
        let total = |amount: Option<u64>| amount.unwrap_or(0).saturating_mul(self.instances.min.into());
        let published =
            self.container().into_iter().flat_map(|container| container.option_values("--publish"));
        let published = published.filter_map(|ports| ports.rsplit(':').nth(1)?.parse().ok());
        let mut ports: Vec<u16> =
            self.ports.iter().map(|port| port.address.port()).chain(published).collect();
        ports.retain(|port| *port > 0);
        ports.sort_unstable();
        ports.dedup();
        Resources {
            cpu_milli: total(self.resources.cpu.map(u64::from)),
            memory_bytes: total(self.resources.memory),
            gpus: total(self.container().map(gpus_of).max(self.resources.gpus.map(u64::from))),
            gpu_memory_bytes: total(self.resources.gpu_memory),
            ports,
        }
    }

    /// Returns the rules for placing replicas, as a release signs them. A required need counts as `beside`.
    pub fn replica_rules(&self) -> Option<Replicas> {
        let ReplicaCount { min, max, targets, step, is_ahead, .. } = self.replicas.clone()?;
        let PlacementRules { require, prefer, beside, apart, tolerate, spread } =
            self.placement.clone().unwrap_or_default();
        let needed = self.needs.iter().filter(|need| !need.optional).map(|need| need.component.clone());
        let needed = needed.chain(self.state_owner().cloned());
        let beside = std::collections::BTreeSet::from_iter(beside.0.into_iter().chain(needed));
        let seconds = |time: std::time::Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        Some(Replicas {
            min,
            max,
            autoscaling: targets.map(|targets| Autoscaling {
                up_after_s: seconds(targets.up_after()),
                down_after_s: seconds(targets.down_after()),
                step,
                is_ahead,
            }),
            needs: self.reservation(),
            require: require.0,
            prefer: prefer.0,
            beside: beside.into_iter().collect(),
            apart: apart.0,
            tolerate: tolerate.0,
            is_packed: spread == Spread::Packed,
            is_exclusive: self.is_exclusive,
            has_state: self.state.is_some(),
        })
    }

    pub(super) fn replica_contradictions(&self) -> Vec<Mistake> {
        let Some(rules) = self.replica_rules() else {
            return mistakes_if(&[
                (self.placement.is_some(), "placement", "[placement] needs `replicas`, as in replicas = 3"),
                (self.is_exclusive, "exclusive", "exclusive replicas need a number, as in replicas = 1"),
            ]);
        };
        let names_itself =
            |names: &[ComponentName]| self.name.as_ref().is_some_and(|name| names.contains(name));
        mistakes_if(&[
            (
                !self.has_process() || self.installs.is_machine_wide(),
                "replicas",
                "`replicas` is for what has `run`, `serve` or `image`, and installs nothing for the whole machine",
            ),
            (
                rules.beside.iter().any(|other| rules.apart.contains(other)),
                "placement.apart",
                "it cannot be apart from a component that it needs or is beside",
            ),
            (
                names_itself(&rules.beside) || names_itself(&rules.apart),
                "placement",
                "`beside` and `apart` name other components; its own replicas never share a machine",
            ),
            (
                rules.autoscaling.is_some() && self.scaling.is_some(),
                "scaling",
                "either the replicas or the instances follow the load: remove [scaling], or the targets in [replicas]",
            ),
            (
                self.replica_targets().is_some_and(Scaling::has_tiny_memory),
                "replicas.memory",
                "memory below 1 MB is too little: add a unit, like \"256 MiB\"",
            ),
            (
                rules.has_state && (rules.min != rules.max || rules.max > STATEFUL_REPLICAS_MAX),
                "replicas",
                "each replica with state has its own, so their number is fixed and at most 64: write it like replicas = 2",
            ),
            (
                self.is_exclusive && (self.instances.max > 1 || self.switch_mode() == SwitchMode::Overlap),
                "exclusive",
                "an exclusive replica has one instance, and its versions do not overlap",
            ),
            (
                self.is_exclusive && self.runs.existing_unit().is_some(),
                "exclusive",
                "an existing unit would outlive its lease: name its program with `run`",
            ),
        ])
    }
}

/// Counts the GPUs that `--gpus` asks for. "all" counts as one, so that it needs a machine that has any.
fn gpus_of(container: &Container) -> u64 {
    let count = |gpus: &str| match gpus.trim_matches('"').strip_prefix("device=") {
        Some(ids) => ids.split(',').count() as u64,
        None => gpus.parse().unwrap_or(1),
    };
    container.option_values("--gpus").map(count).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostics::Diagnostic;

    fn rules(text: &str) -> Result<Replicas, Diagnostic> {
        let definition = Definition::parse(&format!("name = 'web'\nrun = ['server']\n{text}"));
        Ok(definition.map_err(|all| all[0].clone())?.replica_rules().unwrap())
    }

    #[test]
    fn numbers_and_labels_are_read_as_people_write_them() {
        for text in ["replicas = 3", "replicas = '3'", "[replicas]\ncount = 3", "replicas = { min = 3 }"] {
            assert_eq!(rules(text).map(|one| (one.min, one.max)), Ok((3, 3)), "{text}");
        }
        let wanted =
            vec![("disk".to_owned(), vec!["ssd".to_owned()]), ("gpu".to_owned(), vec!["true".to_owned()])];
        for text in
            ["{ Disk = 'ssd', gpu = true }", "['gpu=true', 'disk=ssd']", "{ disk = ['ssd'], gpu = 'true' }"]
        {
            assert_eq!(rules(&format!("replicas = 1\nplacement.require = {text}")).unwrap().require, wanted);
        }
        let one =
            rules("exclusive = true\nports.http = 80\nneeds = ['db']\nresources.memory = '1 GB'").unwrap();
        assert_eq!((one.max, one.needs.ports, one.needs.memory_bytes), (1, vec![80], 1_000_000_000));
        assert_eq!(one.beside, [ComponentName::new("db").unwrap()]);
        let scaling =
            rules("replicas = { min = 2, max = 9, cpu = 0.5, up_after = '3s' }").unwrap().autoscaling;
        assert_eq!(
            scaling,
            Some(Autoscaling { up_after_s: 3, down_after_s: 300, step: DEFAULT_STEP, is_ahead: false })
        );
    }

    #[test]
    fn all_machines_are_no_replicas_to_place() {
        let definition = Definition::parse("run = ['server']\nreplicas = 'all'\n[state]").unwrap();
        assert!(definition.is_on_each_machine && !definition.has_replicas());
    }

    #[test]
    fn rules_that_cannot_hold_are_named() {
        for (text, said) in [
            ("replicas = 0", "from 1 to"),
            ("replicas = 'all'\nexclusive = true", "need a number"),
            ("replicas = { min = 4, max = 2 }", "rising range"),
            ("replicas = { count = 3, cpu = 0.5 }", "a higher `max`"),
            ("replicas = { max = 3, ahead = true }", "a target"),
            ("replicas = { max = 3, cpus = 1 }", "cpu"),
            ("placement.apart = 'db'", "needs `replicas`"),
            ("replicas = 2\nneeds = ['db']\nplacement.apart = 'db'", "cannot be apart"),
            ("replicas = 2\nplacement.apart = 'web'", "never share"),
            ("replicas = 2\nplacement.require = 'ssd'", "write labels like"),
            ("replicas = { max = 3 }\n[state]", "fixed"),
            ("exclusive = true\nports.http = 80\nswitch = 'overlap'", "do not overlap"),
        ] {
            let error = rules(text).unwrap_err().what;
            assert!(error.contains(said), "{text}: {error}");
        }
    }
}
