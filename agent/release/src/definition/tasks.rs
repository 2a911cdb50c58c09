//! `[tasks]`: commands that run on an operator's request, or by a schedule.

use std::collections::BTreeMap;
use std::fmt;

use groundswell_protocol::bounds::NAME_MAX;
use groundswell_protocol::trust::manifest::Manifest;
use jiff::tz::TimeZone;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::{Deserialize, Deserializer, de};

use super::Definition;
use super::mistakes::Mistake;
use super::values::{Time, command_line};
use crate::schedule::{Schedule, TASK_TIMEOUT, Times};

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct TaskTable {
    /// The program and its arguments.
    #[serde(deserialize_with = "command_line")]
    run: Vec<String>,
    /// When it runs automatically: minute, hour, day, month and weekday as in cron, such as `"0 3 * * *"`.
    schedule: Option<String>,
    /// The time zone of `schedule`, such as `"Europe/Berlin"`. Default: `"UTC"`.
    time_zone: Option<String>,
    /// Runs it on every machine that has the component, instead of once for each environment. Default: `false`.
    every_machine: bool,
    /// Starts the latest run late if it could not start on time. Default: `true`.
    make_up: Option<bool>,
    /// A run that takes longer is killed, and counts as failed. At most a day, which is the default.
    timeout: Option<Time>,
}

/// A task as it is written: a table, or only its command.
pub(super) struct WrittenTask(TaskTable, Form);

#[derive(PartialEq)]
enum Form {
    Command,
    Table,
}

impl<'de> Deserialize<'de> for WrittenTask {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_any(TaskVisitor)
    }
}

/// An untagged enum would hide which key of a table is wrong.
struct TaskVisitor;

impl<'de> de::Visitor<'de> for TaskVisitor {
    type Value = WrittenTask;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list such as [\"./server\", \"reindex\"], or a table with `run` and `schedule`")
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, words: A) -> Result<WrittenTask, A::Error> {
        let run = Vec::deserialize(SeqAccessDeserializer::new(words))?;
        Ok(WrittenTask(TaskTable { run, ..TaskTable::default() }, Form::Command))
    }

    fn visit_map<A: de::MapAccess<'de>>(self, keys: A) -> Result<WrittenTask, A::Error> {
        Ok(WrittenTask(TaskTable::deserialize(MapAccessDeserializer::new(keys))?, Form::Table))
    }
}

pub(super) fn commands(tasks: BTreeMap<String, WrittenTask>) -> BTreeMap<String, Vec<String>> {
    tasks.into_iter().map(|(name, task)| (name, task.0.run)).collect()
}

pub(super) fn schedules(
    tasks: &BTreeMap<String, WrittenTask>,
    mistakes: &mut Vec<Mistake>,
) -> BTreeMap<String, Schedule> {
    let mut schedules = BTreeMap::new();
    for (name, WrittenTask(table, form)) in tasks {
        if *form == Form::Command {
            continue;
        }
        match table.to_schedule(name) {
            Ok(schedule) => {
                schedules.insert(name.clone(), schedule);
            }
            Err(mistake) => mistakes.push(mistake),
        }
    }
    schedules
}

impl Definition {
    /// Finds the schedules that only releases signed earlier may have.
    pub(super) fn schedules_unlike_cron(&self) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        for (name, schedule) in &self.schedules {
            if let Some(difference) = schedule.times.unlike_cron() {
                let why = format!("the schedule of {name} would not run as in cron, since {difference}");
                mistakes.push((format!("tasks.{name}.schedule"), why));
            }
        }
        mistakes
    }
}

/// Warns of each schedule in a built release that does not run as in cron.
pub fn schedule_warnings(manifest: &Manifest) -> Vec<String> {
    let Some(definition) = Definition::of(manifest) else { return Vec::new() };
    definition.schedules.iter().filter_map(|(name, schedule)| schedule.times.warning(name)).collect()
}

impl TaskTable {
    fn to_schedule(&self, name: &str) -> Result<Schedule, Mistake> {
        let mistake = |key: &str, why: String| (format!("tasks.{name}{key}"), why);
        let Some(written) = &self.schedule else {
            let why = format!(
                "the task {name} has no `schedule`: add one, or write {name} = {:?} in [tasks]",
                self.run
            );
            return Err(mistake("", why));
        };
        if name.len() > NAME_MAX {
            return Err(mistake("", format!("a scheduled task's name has at most {NAME_MAX} letters")));
        }
        let zone = match &self.time_zone {
            None => TimeZone::UTC,
            Some(zone) => TimeZone::get(zone).map_err(|_| {
                mistake(
                    ".time_zone",
                    format!("{zone:?} is no time zone: write a name such as \"Europe/Berlin\""),
                )
            })?,
        };
        let timeout = self.timeout.map_or(TASK_TIMEOUT, |time| time.0);
        if timeout.is_zero() || timeout > TASK_TIMEOUT {
            return Err(mistake(
                ".timeout",
                "a task's `timeout` must be above 0, and at most a day".to_owned(),
            ));
        }
        Ok(Schedule {
            times: Times::parse(written, zone).map_err(|why| mistake(".schedule", why.to_string()))?,
            is_on_every_machine: self.every_machine,
            makes_up: self.make_up.unwrap_or(true),
            timeout,
        })
    }
}

#[cfg(test)]
mod tests {

    use crate::definition::Definition;

    #[test]
    fn only_a_schedule_needs_a_later_agent() {
        let plain = Definition::parse("tasks.mail = ['./mail']").unwrap();
        let daily = Definition::parse("tasks.mail = { run = ['./mail'], schedule = '@daily' }").unwrap();
        assert_eq!(plain.tasks, daily.tasks);
        assert_eq!(daily.schedules["mail"].times.next_after(1), Some(86_400));
    }

    #[test]
    fn a_line_that_cron_reads_otherwise_stays_valid_only_in_a_signed_release() {
        let text = "[tasks.mail]\nrun = ['true']\nschedule = '0 3 1-7 * */7'";
        assert!(Definition::parse(text).is_ok());
        let mistakes = Definition::parse_for(text, None).unwrap_err();
        assert!(mistakes[0].to_string().contains("write \"0 3 1-7 * +*/7\""), "{mistakes:?}");
    }

    #[test]
    fn mistakes_are_named() {
        for (keys, words) in [
            ("", "has no `schedule`"),
            ("shedule = '0 3 * * *'", "shedule"),
            ("schedule = '0 25 * * *'", "is no schedule"),
            ("schedule = '0 0 3 * * *'", "is no schedule"),
            ("schedule = '0 3 30 2 *'", "never comes due"),
            ("schedule = '@daily'\ntime_zone = 'Berlin'", "is no time zone"),
            ("schedule = '@daily'\ntimeout = '0s'", "above 0"),
        ] {
            let mistakes = Definition::parse(&format!("[tasks.mail]\nrun = ['./mail']\n{keys}")).unwrap_err();
            assert!(mistakes[0].to_string().contains(words), "{mistakes:?}");
        }
    }
}
