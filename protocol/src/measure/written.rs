//! Rules and objectives as people write them. Every reader of plans uses this, so all agree on what "2m" means.

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};

use super::budget::Objective;
use super::metric::{Metric, ONE, Unit, Value, percentile};
use super::rule::{Action, DEFAULT_FOR_S, DEFAULT_TOLERANCE, FOR_MAX_S, Rule, Test};
use super::words::decimal;
use crate::bounds::{METRIC_TEXT_MAX, NAME_MAX};

/// Why a written rule or objective means nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRule {
    #[error("{metric} never passes {limit}: its limit must be below 100%")]
    UnreachableLimit { metric: Metric, limit: String },
    #[error("{limit:?} is no limit for {metric}: write {example}")]
    Limit { limit: String, metric: Metric, example: &'static str },
    #[error("{0:?} is no quantile: write it like p95 or p99.9")]
    Quantile(String),
    #[error("a rule's `metric` is empty")]
    NoMetric,
    #[error("a rule has `command` and `query`: keep one")]
    CommandAndQuery,
    #[error("which latency? Write latency_p95, latency_p99 or latency_mean")]
    WhichLatency,
    #[error(
        "{0:?} is not the name of a metric: for PromQL write a name of your own here, and `query = \"…\"`"
    )]
    UnknownMetric(String),
    #[error("`quantile` is for a histogram of the component, which {0} is not")]
    NoHistogram(String),
    #[error(
        "a rule's command or query is empty, or too long: a name may have {NAME_MAX} bytes, a selector or query \
         {METRIC_TEXT_MAX}, a command 64 words"
    )]
    MetricLength,
    #[error("the rule for {0} needs `above`, `below` or `compare = true`")]
    NoTest(Metric),
    #[error("the rule for {0} has `tolerance`, which needs `compare = true`")]
    ToleranceAlone(Metric),
    #[error("the comparison of {0} takes no `for` or `optional`: it decides as soon as the numbers allow")]
    ComparisonWithTime(Metric),
    #[error("`compare` is true, or \"lower\" if lower values are worse")]
    Direction,
    #[error("`tolerance` is the share by which it may be worse, like \"10%\"")]
    Tolerance,
    #[error(
        "the rule for {0} has more than one of `above`, `below` and `compare`: write a [[rules]] block for each"
    )]
    SeveralTests(Metric),
    #[error("`for` is {0:?}: write a time of at most a day with its unit, like \"30s\" or \"2m\"")]
    For(String),
    #[error("`then` is {0:?}: write \"stop\", \"hold\" or \"warn\"")]
    Then(String),
    #[error("an objective's `target` is a share below 100%, like \"99.9%\"")]
    ObjectiveTarget,
    #[error("an objective's `over` is from \"1m\" to \"90d\"")]
    ObjectiveOver,
}

/// A string, number or boolean, as text.
#[derive(Clone, Debug, Serialize)]
struct Word(String);

impl<'de> Deserialize<'de> for Word {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Any;
        impl Visitor<'_> for Any {
            type Value = Word;

            fn expecting(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                out.write_str("a number, or text in quotes like \"1%\" or \"2m\"")
            }
            fn visit_str<E>(self, text: &str) -> Result<Word, E> {
                Ok(Word(text.trim().to_owned()))
            }
            fn visit_bool<E>(self, flag: bool) -> Result<Word, E> {
                Ok(Word(flag.to_string()))
            }
            fn visit_i64<E>(self, number: i64) -> Result<Word, E> {
                Ok(Word(number.to_string()))
            }
            fn visit_u64<E>(self, number: u64) -> Result<Word, E> {
                Ok(Word(number.to_string()))
            }
            fn visit_f64<E>(self, number: f64) -> Result<Word, E> {
                Ok(Word(number.to_string()))
            }
        }
        from.deserialize_any(Any)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenRule {
    /// What is measured: a built-in metric, one of the component's own, or a name that you choose for `command` or
    /// `query`. Required.
    metric: String,
    /// For a histogram or summary of the component: the percentile to judge, such as `"p95"`. Default: the mean.
    #[serde(skip_serializing_if = "Option::is_none")]
    quantile: Option<Word>,
    /// A command that prints the value as one number and exits with 0. It runs like an `exec` probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Vec<String>>,
    /// A PromQL query whose result is one value. It goes to the server that `prometheus` in `agent.toml` names.
    /// `${SWELL_HOSTNAME}`, `${SWELL_NODE}`, `${SWELL_COMPONENT}` and `${SWELL_VERSION}` are replaced in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<String>,
    /// The rule fires above this limit, which has the metric's unit: `"1%"`, `"250ms"`, `"512 MiB"` or `100`.
    #[serde(skip_serializing_if = "Option::is_none")]
    above: Option<Word>,
    /// The rule fires below this limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    below: Option<Word>,
    /// Instead of a limit, compares the machines that have the release with those that do not have it yet. Write `true`,
    /// or `"lower"` if lower values are worse.
    #[serde(skip_serializing_if = "Option::is_none")]
    compare: Option<Word>,
    /// With `compare`: how much worse the release may be and still pass. Default: `"10%"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    tolerance: Option<Word>,
    /// With a limit: how long the value must be beyond it, at most a day. Default: 1 min.
    #[serde(rename = "for", skip_serializing_if = "Option::is_none")]
    lasts: Option<Word>,
    /// With `"stop"`, a limit fails the machine and a comparison stops the rollout. With `"hold"`, no further machine
    /// begins while the rule fires. `"warn"` only shows and logs it. Default: `"stop"`.
    then: Option<String>,
    /// The limit applies only on machines that have had the metric, from this version or the one before, and not where
    /// the version has no process or probe to measure. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    optional: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WrittenObjective {
    /// The share of requests that must succeed, such as `"99.9%"`. It must be below 100 %. Required.
    target: Word,
    /// The period over which requests are counted, from a minute to 90 days. Default: 30 days.
    over: Option<Word>,
    /// `false` lets this release begin although the budget is used up, as for the one that fixes the errors.
    /// Default: `true`.
    wait: Option<bool>,
}

/// Reads `1%`, `200 ms`, `1.5 GiB` or `-3`, with its unit if it has one. `None` if it is no amount, or beyond what a
/// [`Value`] holds.
pub fn read_amount(text: &str) -> Option<(Value, Option<Unit>)> {
    let text = text.trim().to_lowercase();
    let (sign, text) = text.strip_prefix('-').map_or((1, text.as_str()), |rest| (-1, rest));
    let mut unit = None;
    let scaled = read_scaled(text, |name| {
        let (factor, of) = unit_factor(name)?;
        unit = of;
        Some(factor)
    })?;
    // An amount too small to hold must not become 0.
    let is_zero = !text.contains(|letter| ('1'..='9').contains(&letter));
    let value = Value::try_from(sign * scaled).ok().filter(|value| *value != 0 || is_zero)?;
    Some((value, unit))
}

/// A decimal number times the factor of its unit, rounded down. The unit is looked up in lower case.
pub fn read_scaled(text: &str, factor: impl FnOnce(&str) -> Option<i128>) -> Option<i128> {
    let text = text.to_lowercase();
    let name = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    let number = text.strip_suffix(name)?;
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    Some(
        digits.checked_mul(factor(name.trim())?)?
            / 10_i128.checked_pow(u32::try_from(fraction.len()).ok()?)?,
    )
}

/// How many millionths of a second, a byte or the whole a unit stands for.
pub fn unit_factor(name: &str) -> Option<(i128, Option<Unit>)> {
    let one = i128::from(ONE);
    let seconds = |factor: i128| (factor, Some(Unit::Seconds));
    Some(match name {
        "" => (one, None),
        "%" => (one / 100, Some(Unit::Share)),
        "us" | "µs" | "μs" => seconds(1),
        "ms" => seconds(one / 1000),
        "s" | "sec" | "secs" | "second" | "seconds" => seconds(one),
        "m" | "min" | "mins" | "minute" | "minutes" => seconds(one * 60),
        "h" | "hr" | "hrs" | "hour" | "hours" => seconds(one * 3600),
        "d" | "day" | "days" => seconds(one * 86_400),
        "w" | "week" | "weeks" => seconds(one * 604_800),
        "b" | "bytes" => (one, Some(Unit::Bytes)),
        size => (one * byte_factor(size)?, Some(Unit::Bytes)),
    })
}

/// `G` is a power of two, as for systemd; `GB` is a power of ten.
fn byte_factor(unit: &str) -> Option<i128> {
    let (rest, power) =
        "kmgt".chars().zip(1..).find_map(|(prefix, power)| Some((unit.strip_prefix(prefix)?, power)))?;
    match rest {
        "" | "i" | "ib" => Some(1_024_i128.pow(power)),
        "b" => Some(1_000_i128.pow(power)),
        _ => None,
    }
}

/// Reads `2m`, `90 s`, `1m30s` or `0`, rounded up to whole seconds.
pub fn read_seconds(text: &str) -> Option<u32> {
    let mut rest = text.trim();
    let mut sum = 0_u64;
    loop {
        let after_number = rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
        let next = after_number.trim_start_matches(|letter: char| !letter.is_ascii_digit());
        match read_amount(rest.strip_suffix(next)?)? {
            (value, Some(Unit::Seconds)) | (value @ 0, None) => {
                sum = sum.checked_add(u64::try_from(value).ok()?)?;
            }
            _ => return None,
        }
        if next.is_empty() {
            return u32::try_from(sum.div_ceil(ONE.unsigned_abs())).ok();
        }
        rest = next;
    }
}

/// `p95`, `95%`, `0.95`, `p99.9` or `p999`, in thousandths.
fn read_quantile(text: &str) -> Option<u16> {
    let text = text.to_lowercase();
    let share = match text.strip_prefix('p') {
        Some("999") => 999_000,
        Some(per_cent) => read_amount(&format!("{}%", per_cent.replace('_', ".")))?.0,
        None => read_amount(&text)?.0,
    };
    u16::try_from(share / 1000).ok().filter(|quantile| (1..1000).contains(quantile) && share % 1000 == 0)
}

/// A bare number from 1 up could mean a share or per cent.
fn read_share(Word(text): &Word) -> Option<Value> {
    match read_amount(text)? {
        (share, Some(Unit::Share)) | (share @ ..ONE, None) => Some(share).filter(|share| *share >= 0),
        _ => None,
    }
}

fn read_limit(metric: &Metric, word: &Word) -> Result<Value, BadRule> {
    let amount = read_amount(&word.0);
    let of_unit =
        |unit| amount.filter(|(value, of)| *of == Some(unit) && *value >= 0).map(|(value, _)| value);
    let (limit, example) = match metric.unit() {
        Unit::Share if *metric == Metric::Memory => {
            (read_share(word), "a share or a size, like \"95%\" or \"512 MiB\"")
        }
        Unit::Share => (read_share(word), "a share, like \"1%\" or \"0.5%\""),
        Unit::Seconds => (of_unit(Unit::Seconds), "a time with its unit, like \"250ms\" or \"1.5s\""),
        Unit::Bytes => (of_unit(Unit::Bytes), "a size, like \"512 MiB\" or \"1.5 GB\""),
        // `512M` would be read as minutes, beside `512K` and `1G` as sizes.
        Unit::Plain
            if word.0.trim_end().strip_suffix('M').is_some_and(|rest| rest.trim().parse::<f64>().is_ok()) =>
        {
            (None, "which unit is meant, like \"512 MiB\", \"512 MB\" or \"5 min\"")
        }
        Unit::Plain => {
            (amount.map(|(value, _)| value), "a number from 0.000001 to 9000000000000, like 100 or 0.5")
        }
    };
    match limit {
        Some(ONE..) if matches!(metric, Metric::ErrorRatio | Metric::Disk) => {
            Err(BadRule::UnreachableLimit { metric: metric.clone(), limit: word.0.clone() })
        }
        Some(limit) => Ok(limit),
        None => Err(BadRule::Limit { limit: word.0.clone(), metric: metric.clone(), example }),
    }
}

/// A name, with or without labels in braces.
fn is_selector(text: &str) -> bool {
    let labels =
        text.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric() || "_:.".contains(letter));
    let labels = labels.trim_start();
    labels.is_empty() || labels.starts_with('{') && labels.ends_with('}')
}

impl WrittenRule {
    fn metric(&self) -> Result<Metric, BadRule> {
        let name = self.metric.trim().to_owned();
        let plain = name.to_lowercase().replace(['-', ' '], "_");
        let quantile = |text: &str| read_quantile(text).ok_or_else(|| BadRule::Quantile(text.to_owned()));
        let named = Metric::NAMED.into_iter().find(|(known, _)| *known == plain).map(|(_, metric)| metric);
        let limit = self.above.as_ref().or(self.below.as_ref());
        let metric = match (&self.command, &self.query, named, &self.quantile) {
            _ if name.is_empty() => return Err(BadRule::NoMetric),
            (Some(_), Some(_), ..) => return Err(BadRule::CommandAndQuery),
            (Some(command), None, _, None) => Metric::Command { name, command: command.clone() },
            (None, Some(query), _, None) => Metric::Query { name, query: query.trim().to_owned() },
            (None, None, Some(Metric::Memory), None)
                if limit.is_none_or(|limit| read_share(limit).is_none()) =>
            {
                let is_size = |limit: &Word| matches!(read_amount(&limit.0), Some((_, Some(Unit::Bytes))));
                if limit.is_none_or(is_size) { Metric::MemoryBytes } else { Metric::Memory }
            }
            (None, None, Some(metric), None) => metric,
            (None, None, None, Some(word)) if plain == "latency" => Metric::Latency(quantile(&word.0)?),
            (None, None, None, None) if plain == "latency" => {
                return Err(BadRule::WhichLatency);
            }
            (None, None, None, given) => match plain.strip_prefix("latency_p") {
                Some(rest) if rest.starts_with(|letter: char| letter.is_ascii_digit()) => {
                    Metric::Latency(quantile(&format!("p{rest}"))?)
                }
                _ if is_selector(&name) => {
                    let quantile = given.as_ref().map(|word| quantile(&word.0)).transpose()?;
                    Metric::Exposed { selector: name, quantile }
                }
                _ => {
                    return Err(BadRule::UnknownMetric(name));
                }
            },
            _ => return Err(BadRule::NoHistogram(name)),
        };
        metric.is_valid().then_some(metric).ok_or(BadRule::MetricLength)
    }

    fn test(&self, metric: &Metric) -> Result<Test, BadRule> {
        let compare = self.compare.as_ref().map(|word| word.0.to_lowercase()).filter(|word| word != "false");
        match (&self.above, &self.below, compare) {
            (None, None, None) => Err(BadRule::NoTest(metric.clone())),
            (_, _, None) if self.tolerance.is_some() => Err(BadRule::ToleranceAlone(metric.clone())),
            (Some(limit), None, None) => read_limit(metric, limit).map(Test::Above),
            (None, Some(limit), None) => read_limit(metric, limit).map(Test::Below),
            (None, None, Some(_)) if self.lasts.is_some() || self.optional => {
                Err(BadRule::ComparisonWithTime(metric.clone()))
            }
            (None, None, Some(direction)) => {
                let lower_is_worse = match direction.as_str() {
                    "true" | "higher" => false,
                    "lower" => true,
                    _ => return Err(BadRule::Direction),
                };
                let tolerance = self.tolerance.as_ref().map_or(Some(DEFAULT_TOLERANCE), read_share);
                let tolerance =
                    tolerance.filter(|share| *share <= if lower_is_worse { ONE - 1 } else { 100 * ONE });
                let tolerance = tolerance.ok_or(BadRule::Tolerance)?;
                Ok(Test::Compare { lower_is_worse, tolerance })
            }
            _ => Err(BadRule::SeveralTests(metric.clone())),
        }
    }
}

impl TryFrom<WrittenRule> for Rule {
    type Error = BadRule;

    fn try_from(written: WrittenRule) -> Result<Self, BadRule> {
        let metric = written.metric()?;
        let test = written.test(&metric)?;
        let for_s = match (&written.lasts, test) {
            (_, Test::Compare { .. }) => 0,
            (None, _) => DEFAULT_FOR_S,
            (Some(Word(text)), _) => read_seconds(text)
                .filter(|seconds| *seconds <= FOR_MAX_S)
                .ok_or_else(|| BadRule::For(text.clone()))?,
        };
        let then = match written.then.map(|then| then.trim().to_lowercase()).as_deref() {
            None | Some("stop") => Action::Stop,
            Some("hold") => Action::Hold,
            Some("warn") => Action::Warn,
            Some(other) => return Err(BadRule::Then(other.to_owned())),
        };
        Ok(Self { metric, test, for_s, then, optional: written.optional })
    }
}

/// Reads back as the same value.
fn exactly(value: Value, unit: Unit) -> Word {
    Word(match unit {
        Unit::Share => format!("{}%", decimal(i128::from(value), 4)),
        Unit::Seconds => format!("{}s", decimal(i128::from(value), 6)),
        Unit::Bytes => format!("{}B", decimal(i128::from(value), 6)),
        Unit::Plain => decimal(i128::from(value), 6),
    })
}

impl From<Rule> for WrittenRule {
    fn from(rule: Rule) -> Self {
        let metric = rule.metric.to_string();
        let then = Some(rule.then.to_string());
        let mut written = Self { metric, then, optional: rule.optional, ..Self::default() };
        written.lasts = rule.limit().map(|_| Word(format!("{}s", rule.for_s)));
        match rule.test {
            Test::Above(limit) => written.above = Some(exactly(limit, rule.metric.unit())),
            Test::Below(limit) => written.below = Some(exactly(limit, rule.metric.unit())),
            Test::Compare { lower_is_worse, tolerance } => {
                written.compare = Some(Word(if lower_is_worse { "lower" } else { "higher" }.to_owned()));
                written.tolerance = Some(exactly(tolerance, Unit::Share));
            }
        }
        match rule.metric {
            Metric::Exposed { selector, quantile } => {
                written.metric = selector;
                written.quantile = quantile.map(percentile).map(Word);
            }
            Metric::Command { command, .. } => written.command = Some(command),
            Metric::Query { query, .. } => written.query = Some(query),
            _ => {}
        }
        written
    }
}

impl TryFrom<WrittenObjective> for Objective {
    type Error = BadRule;

    fn try_from(written: WrittenObjective) -> Result<Self, Self::Error> {
        let target = read_share(&written.target).filter(|target| (1..ONE).contains(target));
        let target = target.ok_or(BadRule::ObjectiveTarget)?;
        let over_s = written.over.map_or(Some(30 * 86_400), |word| read_seconds(&word.0)).unwrap_or(0);
        let objective = Self { target, over_s, wait: written.wait.unwrap_or(true) };
        objective.is_valid().then_some(objective).ok_or(BadRule::ObjectiveOver)
    }
}

impl From<Objective> for WrittenObjective {
    fn from(objective: Objective) -> Self {
        let over = Some(Word(format!("{}s", objective.over_s)));
        Self { target: exactly(objective.target, Unit::Share), over, wait: Some(objective.wait) }
    }
}
