//! Health by numbers (`judge = 2` and `3`): what machines measure, and how the fleet judges it. All of it is integer arithmetic.
//!
//! | module | job |
//! |---|---|
//! | [`metric`], [`rule`] | what a plan asks for; `written` reads it as people write it |
//! | [`sample`] | what a driver delivers |
//! | [`series`], [`alarm`], [`condition`] | one machine: recent samples, a rule's state, score and trend |
//! | [`surge`] | errors that fail a trial in seconds |
//! | [`traffic`], [`versus`] | one machine: requests by route; the new version against the old (`judge = 3`) |
//! | [`reading`] | the numbers in a vote |
//! | [`panel`], [`compare`], [`statistics`] | a juror: machines with the release against those without |
//! | [`budget`] | the error budget |
//! | [`words`] | all of it in sentences |
//!
//! A rule with a limit is judged by each machine for itself, like a probe. A comparison is judged by each juror.

pub mod alarm;
pub mod budget;
pub mod compare;
pub mod condition;
pub mod metric;
pub mod panel;
pub mod reading;
pub mod rule;
pub mod sample;
pub mod series;
pub mod statistics;
pub mod surge;
pub mod traffic;
pub mod versus;
pub mod words;
mod written;

pub use budget::{Budget, Objective, Served};
pub use metric::{Metric, ONE, Unit, Value};
pub use reading::{Reading, Readings, RuleState};
pub use rule::{Action, Rule, Test};
pub use sample::{Histogram, Measurement, Missing, Sample, Wanted};
pub use written::{BadRule, read_amount, read_scaled, read_seconds, unit_factor};
