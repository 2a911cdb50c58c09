//! `[metrics]` and `[scaling]`. They have the same form in `component.toml` and in the overrides of `agent.toml`.

use std::time::Duration;

use groundswell_protocol::bounds::METRIC_TEXT_MAX;
use groundswell_protocol::measure::{Metric, ONE};
use serde::Deserialize;
use toml::Value;

use super::BadValue;
use super::Definition;
use super::values::{Cpu, MEMORY_BYTES_MIN, Size, Time, quantity, text_of};
use crate::fields::check_fields;

const PATH_MAX: usize = 1_024;
/// In thousandths of a core. From here on, a target was probably meant in per cent.
const CPU_UNLIKELY: u32 = 20_000;

/// Where a component serves Prometheus or OpenMetrics text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct MetricsEndpoint {
    /// The name or number of a port in `[ports]`. In `agent.toml` it may be any number. Default: the port named
    /// `metrics`, or else the first.
    pub port: Option<String>,
    /// The path of the metrics on that port. Default: `"/metrics"`.
    path: Option<String>,
}

impl MetricsEndpoint {
    pub fn path(&self) -> &str {
        self.path.as_deref().unwrap_or("/metrics")
    }

    /// Overrides `base` key by key.
    #[must_use]
    pub fn over(&self, base: Self) -> Self {
        Self { port: self.port.clone().or(base.port), path: self.path.clone().or(base.path) }
    }
}

impl TryFrom<Value> for MetricsEndpoint {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let table = value.as_table().ok_or(BadValue::Metrics)?;
        check_fields(table, "`metrics`", &["port", "path"])?;

        let port = table.get("port").map(text_of);
        let is_name = |port: &str| {
            port.contains(char::is_alphabetic)
                && port.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
        };
        if port.as_ref().is_some_and(|port| !is_name(port) && !port.parse::<u16>().is_ok_and(|port| port > 0))
        {
            return Err(BadValue::MetricsPort);
        }

        let path = table.get("path").map(text_of);
        let is_path = |path: &str| {
            path.len() <= PATH_MAX
                && !path.contains("://")
                && path.chars().all(|letter| letter.is_ascii_graphic())
        };
        if path.as_deref().is_some_and(|path| !is_path(path)) {
            return Err(BadValue::MetricsPath);
        }
        Ok(Self { port, path: path.map(|path| format!("/{}", path.trim_start_matches('/'))) })
    }
}

/// Targets for each instance, and how the number of instances follows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scaling {
    /// The target for the CPU use of each instance, such as `0.7` or `"70%"`.
    cpu: Option<Cpu>,
    /// The target for the memory of each instance. Keep it above what an idle instance uses, or the number rises to
    /// `max`.
    memory: Option<Size>,
    /// The target for the requests per second of each instance.
    requests: Option<Amount>,
    /// The target for the length of a queue that the machine's instances share, for each instance. Write
    /// `{ metric = "jobs_waiting", target = 50 }` for a gauge among its metrics, or
    /// `{ command = ["./queue-length"], target = 50 }` for a command that prints the length.
    queue: Option<Queue>,
    /// How long a load must be too high before instances are added. Default: 10 s.
    up_after: Option<Time>,
    /// How long fewer instances must have been enough before one is removed. Default: 5 min.
    down_after: Option<Time>,
    /// CPU use does not count while an instance is younger than this, because starting takes some too. Default: 1 min.
    warm_up: Option<Time>,
    /// How far a load may be above its target before it is too high. Default: `"10%"`.
    tolerance: Option<Percentage>,
    /// With `false`, the agent only recommends a number, in `swell status`. Default: `true`.
    act: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LoadKind {
    /// In cores.
    Cpu,
    /// In bytes.
    Memory,
    /// Per second.
    Requests,
    Queue,
}

impl Scaling {
    /// Returns the targets that are set, in millionths of each kind's unit.
    pub fn targets(&self) -> Vec<(LoadKind, i64)> {
        let bytes = |size: Size| i64::try_from(size.0).unwrap_or(i64::MAX).saturating_mul(ONE);
        let targets = [
            (LoadKind::Cpu, self.cpu.map(|cpu| i64::from(cpu.0) * 1_000)),
            (LoadKind::Memory, self.memory.map(bytes)),
            (LoadKind::Requests, self.requests.map(|requests| requests.0)),
            (LoadKind::Queue, self.queue.as_ref().map(|queue| queue.target)),
        ];
        targets.into_iter().filter_map(|(kind, target)| Some((kind, target?))).collect()
    }

    /// What tells the length of the queue.
    pub fn queue(&self) -> Option<&Metric> {
        self.queue.as_ref().map(|queue| &queue.metric)
    }

    pub fn up_after(&self) -> Duration {
        self.up_after.map_or(Duration::from_secs(10), |time| time.0)
    }

    pub fn down_after(&self) -> Duration {
        self.down_after.map_or(Duration::from_secs(300), |time| time.0)
    }

    /// Returns the age below which an instance's CPU use is no load: starting takes some too.
    pub fn warm_up(&self) -> Duration {
        self.warm_up.map_or(Duration::from_secs(60), |time| time.0)
    }

    /// By how many millionths a load may exceed its target.
    pub fn tolerance(&self) -> i64 {
        self.tolerance.map_or(ONE / 10, |tolerance| tolerance.0)
    }

    pub fn may_act(&self) -> bool {
        self.act != Some(false)
    }

    /// Overrides `base` key by key, except that either side may forbid acting.
    #[must_use]
    pub fn over(&self, base: Self) -> Self {
        Self {
            act: Some(self.may_act() && base.may_act()),
            cpu: self.cpu.or(base.cpu),
            memory: self.memory.or(base.memory),
            requests: self.requests.or(base.requests),
            queue: self.queue.clone().or(base.queue),
            up_after: self.up_after.or(base.up_after),
            down_after: self.down_after.or(base.down_after),
            warm_up: self.warm_up.or(base.warm_up),
            tolerance: self.tolerance.or(base.tolerance),
        }
    }

    pub(super) fn has_tiny_memory(&self) -> bool {
        self.memory.is_some_and(|size| size.0 < MEMORY_BYTES_MIN)
    }
}

impl Definition {
    /// What is valid, and probably not meant. A machine's settings may still make up for it.
    pub fn warnings(&self) -> Vec<&'static str> {
        let mut general = self.runs.warnings(self);
        // With [state] the data is evidently each machine's own.
        if self.hooks.commands.contains_key(&super::Hook::BeforeRollback) && self.state.is_none() {
            general.push(
                "`before_rollback` runs on each machine that rolls back, also on one alone, and would migrate a \
                 shared database down under the others: for that, use `migrate` in [hooks]",
            );
        }

        let Some(scaling) = &self.scaling else { return general };
        let reads_endpoint =
            scaling.requests.is_some() || scaling.queue().is_some_and(Metric::is_from_endpoint);
        let mut warnings = Vec::new();
        if self.instances.min == self.instances.max && scaling.may_act() {
            warnings
                .push("[scaling] can only recommend: give `instances` a range, like { min = 1, max = 4 }");
        }
        if scaling.cpu.is_some_and(|cpu| cpu.0 >= CPU_UNLIKELY) {
            warnings
                .push("`cpu` in [scaling] counts cores for each instance: write a share of one like \"70%\"");
        }
        if reads_endpoint && self.ports.is_empty() {
            warnings.push("[scaling] needs the metrics endpoint, and there is no port: add one to [ports]");
        }
        warnings.extend(general);
        warnings
    }
}

/// A positive number, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
struct Amount(i64);

impl TryFrom<Value> for Amount {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let millionths = quantity(&value, |unit| matches!(unit, "" | "/s").then_some(1_000_000));
        let fitting = millionths.and_then(|amount| i64::try_from(amount).ok()).filter(|amount| *amount > 0);
        fitting.map(Self).ok_or_else(|| BadValue::Target(value.to_string()))
    }
}

/// A share from 0 to 1, in millionths.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
struct Percentage(i64);

impl TryFrom<Value> for Percentage {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let millionths = quantity(&value, |unit| match unit {
            "" => Some(1_000_000),
            "%" => Some(10_000),
            _ => None,
        });
        let fitting = millionths.and_then(|share| i64::try_from(share).ok()).filter(|share| *share <= ONE);
        fitting.map(Self).ok_or_else(|| BadValue::Percentage(value.to_string()))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
struct Queue {
    metric: Metric,
    target: i64,
}

impl TryFrom<Value> for Queue {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let table = value.as_table().ok_or(BadValue::Queue)?;
        check_fields(table, "`queue`", &["metric", "command", "target"])?;
        let Amount(target) = Amount::try_from(table.get("target").ok_or(BadValue::Queue)?.clone())?;
        let metric = match (table.get("metric"), table.get("command")) {
            (Some(Value::String(selector)), None)
                if (1..=METRIC_TEXT_MAX).contains(&selector.trim().len()) =>
            {
                Metric::Exposed { selector: selector.trim().to_owned(), quantile: None }
            }
            (None, Some(command)) => Metric::Command {
                name: "queue".to_owned(),
                command: command.clone().try_into().map_err(|_| BadValue::Queue)?,
            },
            _ => return Err(BadValue::Queue),
        };
        Ok(Self { metric, target })
    }
}
