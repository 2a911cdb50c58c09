//! Rules, values and verdicts in words, for every screen and log.

use std::fmt::{self, Display, Formatter};

use super::budget::{Budget, Objective};
use super::compare::{Comparison, Verdict};
use super::condition::{AlertLevel, RuleCondition, Trend};
use super::metric::{ONE, Unit, Value};
use super::panel::RuleSummary;
use super::reading::RuleState;
use super::rule::{Action, Rule, Test};
use super::sample::Missing;

/// `number / 10^places`, without trailing zeros.
pub(super) fn decimal(number: i128, places: u32) -> String {
    let sign = if number < 0 { "-" } else { "" };
    let unit = 10_u128.pow(places);
    let whole = number.unsigned_abs() / unit;
    let fraction = number.unsigned_abs() % unit;
    let text = format!("{sign}{whole}.{fraction:0width$}", width = places as usize);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// `value / unit` to three digits.
fn rounded(value: Value, unit: i128) -> String {
    let size = i128::from(value).abs();
    let places = (0..6).find(|places| size * 10_i128.pow(*places) / unit >= 100).unwrap_or(6);
    decimal(i128::from(value.signum()) * ((size * 10_i128.pow(places) + unit / 2) / unit), places)
}

/// Such as "1.25 %", "38 ms" or "512 MiB".
pub fn amount(value: Value, unit: Unit) -> String {
    let one = i128::from(ONE);
    match unit {
        Unit::Share => format!("{} %", rounded(value, one / 100)),
        Unit::Seconds if value.unsigned_abs() < ONE.unsigned_abs() => {
            format!("{} ms", rounded(value, one / 1000))
        }
        Unit::Seconds => format!("{} s", rounded(value, one)),
        Unit::Bytes => {
            let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
            let fits = |(bits, _): &(u32, &str)| i128::from(value) >= one << bits;
            let (bits, name) = units.into_iter().find(fits).unwrap_or((0, "B"));
            format!("{} {name}", rounded(value, one << bits))
        }
        Unit::Plain => rounded(value, one),
    }
}

/// In the largest unit that divides it.
fn time(seconds: u32) -> String {
    match seconds {
        86_400 => "1 day".to_owned(),
        1.. if seconds.is_multiple_of(86_400) => format!("{} days", seconds / 86_400),
        1.. if seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        1.. if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{seconds} s"),
    }
}

fn machines(count: impl Into<u64>) -> String {
    match count.into() {
        1 => "1 machine".to_owned(),
        count => format!("{count} machines"),
    }
}

/// Such as "240:1". Beyond a million the figure is not worth its digits.
pub fn odds(odds: u64) -> String {
    if odds >= 1_000_000 { "over a million to 1".to_owned() } else { format!("{odds}:1") }
}

/// Such as "error_ratio is 2.1 %, above 1 % for 2 min".
pub fn breach(rule: &Rule, value: Value) -> String {
    format!("{} is {}, {}", rule.metric, amount(value, rule.metric.unit()), condition(rule))
}

/// For [`Event::Alert`](crate::node::Event::Alert).
pub fn alert(rule: &Rule, firing: bool, value: Value) -> String {
    if firing { breach(rule, value) } else { format!("the rule \"{rule}\" no longer fires") }
}

fn condition(rule: &Rule) -> String {
    let lasts = if rule.for_s == 0 { String::new() } else { format!(" for {}", time(rule.for_s)) };
    match rule.test {
        Test::Above(limit) => format!("above {}{lasts}", amount(limit, rule.metric.unit())),
        Test::Below(limit) => format!("below {}{lasts}", amount(limit, rule.metric.unit())),
        Test::Compare { lower_is_worse, tolerance } => format!(
            "over {} {} than without the release",
            amount(tolerance, Unit::Share),
            if lower_is_worse { "lower" } else { "higher" }
        ),
    }
}

/// Without its action.
impl Display for Rule {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.metric, condition(self))
    }
}

impl Display for Action {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Warn => "warn",
            Self::Hold => "hold",
            Self::Stop => "stop",
        })
    }
}

impl Display for Missing {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NotMeasured => "it has not been measured for long enough",
            Self::TooFewRequests => "there are too few requests",
            Self::NoProcess => "no process runs",
            Self::NoProbe => "no probe has passed",
            Self::NoEndpoint => "no metrics endpoint answers",
            Self::TooSlow => "its source answers too slowly",
            Self::TooLarge => "the answer is too large",
            Self::TooManySeries => "there are too many series",
            Self::Redirected => "the request is redirected elsewhere",
            Self::Malformed => "the answer is not in a Prometheus text format",
            Self::NotExposed => "the metrics endpoint does not have it",
            Self::NotANumber => "its value is not a number",
            Self::CommandFailed => "its command fails",
            Self::NoServer => "agent.toml names no Prometheus server",
            Self::QueryFailed => "its query fails or has no single result",
        })
    }
}

impl Display for AlertLevel {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ok => "ok",
            Self::NotKnown => "not known",
            Self::Warning => "warning",
            Self::Critical => "critical",
        })
    }
}

impl Display for Trend {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Improving => "improving",
            Self::Steady => "steady",
            Self::Worsening => "worsening",
        })
    }
}

impl Display for Objective {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} % over {}", decimal(i128::from(self.target), 4), time(self.over_s))
    }
}

impl Display for Budget {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { objective, bad, total, .. } = self;
        if *total == 0 {
            return write!(
                f,
                "the error budget ({objective}) is untouched: no requests have been counted yet"
            );
        }
        match self.is_used_up() {
            true => write!(f, "the error budget ({objective}) is used up")?,
            false => {
                write!(f, "{} of the error budget ({objective}) is left", amount(self.left, Unit::Share))?;
            }
        }
        write!(f, ": {bad} of {total} requests failed")?;
        if self.machines > 1 { write!(f, " on {}", machines(self.machines)) } else { Ok(()) }
    }
}

impl Display for RuleCondition {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let rule = &self.rule;
        let metric = &self.rule.metric;
        let value = self.value.unwrap_or(0);
        let shown = amount(value, metric.unit());
        match self.state {
            RuleState::NotKnown(why) | RuleState::Unused(why) => write!(f, "{metric} is not known: {why}"),
            RuleState::Ok => write!(f, "{metric} is {shown} (rule: {})", condition(rule)),
            RuleState::Pending => {
                let seconds = self.beyond_ms.unwrap_or(0) / 1000;
                write!(
                    f,
                    "{metric} is {shown}, and has been beyond its limit for {seconds} s (rule: {})",
                    condition(rule)
                )
            }
            RuleState::Firing => f.write_str(&breach(rule, value)),
        }
    }
}

/// Such as "latency_p95 is 38 % higher on 3 machines than on 9 machines without it (odds 240:1 that this is no chance)".
pub fn comparison(rule: &Rule, comparison: &Comparison) -> String {
    let Comparison { verdict, canaries, controls, change, .. } = *comparison;
    let metric = &rule.metric;
    let with = machines(canaries);
    let without = machines(controls);
    let per_cent = (change.unsigned_abs() + 5_000) / 10_000;
    let found = match per_cent {
        0 => format!("{metric} is the same on {with} as on {without} without it"),
        _ => {
            let direction = if change < 0 { "lower" } else { "higher" };
            format!("{metric} is {per_cent} % {direction} on {with} than on {without} without it")
        }
    };
    match verdict {
        Verdict::NotKnown => {
            let why = comparison.missing.unwrap_or(Missing::NotMeasured);
            format!(
                "{metric} is not known yet, with numbers from {with} with the release and {controls} without: {why}"
            )
        }
        Verdict::NoControls if controls == 0 => {
            format!("{metric} is not compared: too few machines run an earlier version")
        }
        Verdict::NoControls => {
            format!("{}; too few are left to compare with", found.replacen(" is ", " was ", 1))
        }
        Verdict::OneMachine => format!("{found}, but one machine decides nothing"),
        Verdict::NotWorse => format!("{found}, which is within the tolerance or within chance"),
        Verdict::Unclear => format!("{found}, which may still be chance"),
        Verdict::Worse => format!("{found} (odds {} that this is no chance)", odds(comparison.odds)),
    }
}

impl Display for RuleSummary {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        if let Some(compared) = &self.comparison {
            return f.write_str(&comparison(&self.rule, compared));
        }
        let mut parts = Vec::new();
        for (count, state) in [(self.firing, "has fired"), (self.pending, "is pending")] {
            parts.extend((count > 0).then(|| format!("{state} on {}", machines(count))));
        }
        if let Some(why) = self.missing {
            parts.push(match self.not_known {
                0 => format!("does not apply ({why})"),
                count => format!("is not known on {} ({why})", machines(count)),
            });
        }
        let state = if parts.is_empty() { "does not fire".to_owned() } else { parts.join(" and ") };
        write!(f, "the rule \"{}\" {state}", self.rule)?;
        let unit = self.rule.metric.unit();
        match (self.canaries.value, self.controls.value) {
            // A machine that reverted has the value that fired in its vote; these are of other moments.
            _ if self.firing > 0 && self.rule.then == Action::Stop => Ok(()),
            (Some(with), Some(without)) => {
                write!(f, ": {} with the release, {} without", amount(with, unit), amount(without, unit))
            }
            (Some(with), None) => write!(f, ": {} with the release", amount(with, unit)),
            (None, _) => Ok(()),
        }
    }
}
