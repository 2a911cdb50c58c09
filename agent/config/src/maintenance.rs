//! The `[[maintenance]]` sections of the configuration: routine jobs such as backups, and when they run.
//!
//! [`check`] turns each written [`JobFile`] into a [`JobConfig`].

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::components::RunnerKind;
use groundswell_protocol::trust::names::{BadName, ComponentName};
use groundswell_release::definition::values::{Time, command_line, name_or_number};
use groundswell_release::diagnostics::Diagnostics;
use groundswell_release::nearest::nearest;
use groundswell_units::parse;
use serde::Deserialize;
use toml::{Spanned, Value};

use crate::timetable::Timetable;
use crate::values::ValueError;
use crate::window::LocalWindow;

const JOBS_MAX: usize = 64;
const WINDOWS_MAX: usize = 16;
const PATHS_MAX: usize = 64;
/// How many components a job may name, unless the file lists more.
const COMPONENTS_MAX: usize = 64;
const KEEP_MAX: u16 = 1_000;
const DEFAULT_KEEP: u16 = 7;
const TIME_MAX: Duration = Duration::from_secs(366 * 86_400);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3_600);
const KINDS: [&str; 4] = ["backup", "clean", "rotate-logs", "check-disks"];

/// One validated job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobConfig {
    pub name: String,
    pub kind: JobKind,
    /// The components that the job works on, or `None` for all.
    pub components: Option<BTreeSet<ComponentName>>,
    pub timetable: Timetable,
    /// What starts the job. `None` means systemd where there is one.
    pub runner: Option<RunnerKind>,
}

/// What a job does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobKind {
    /// Takes snapshots of the components' state. `keep` counts this job's snapshots of each component.
    Backup {
        keep: u16,
    },
    /// Removes old versions. A limit that is given replaces that of the component.
    Clean {
        keep: Option<u16>,
        age: Option<Duration>,
    },
    RotateLogs {
        keep: u16,
    },
    CheckDisks {
        paths: Vec<PathBuf>,
        free: Option<FreeSpace>,
    },
    Command(JobCommand),
}

/// A command of the operator's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCommand {
    pub run: Vec<String>,
    pub user: Option<String>,
    pub group: Option<String>,
    pub environment: BTreeMap<String, String>,
    pub timeout: Duration,
}

/// The least space that must be free on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub enum FreeSpace {
    Bytes(u64),
    Percent(u8),
}

impl TryFrom<Value> for FreeSpace {
    type Error = ValueError;

    fn try_from(value: Value) -> Result<Self, ValueError> {
        let read = match value.as_str().and_then(|text| text.trim().strip_suffix('%')) {
            Some(number) => number.trim().parse().ok().filter(|percent| *percent <= 100).map(Self::Percent),
            // A bare number could mean either.
            None => value.as_str().and_then(parse::size).map(Self::Bytes),
        };
        read.ok_or(ValueError::FreeSpace(value))
    }
}

impl JobKind {
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Backup { .. } => "backup",
            Self::Clean { .. } => "clean",
            Self::RotateLogs { .. } => "rotate-logs",
            Self::CheckDisks { .. } => "check-disks",
            Self::Command(_) => "command",
        }
    }

    /// Returns the keys that this kind takes, besides those that every job has.
    fn settings(&self) -> &'static [&'static str] {
        match self {
            Self::Backup { .. } | Self::RotateLogs { .. } => &["keep"],
            Self::Clean { .. } => &["keep", "age"],
            Self::CheckDisks { .. } => &["paths", "free"],
            Self::Command(_) => &["user", "group", "environment", "timeout"],
        }
    }
}

/// One section before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JobFile {
    /// Up to 64 of `a-z`, `0-9`, `-` and `_`. It is required with `run`. Default: the value of `job`.
    name: Option<Spanned<String>>,
    /// A built-in job: `"backup"`, `"clean"`, `"rotate-logs"` or `"check-disks"`.
    job: Option<Spanned<String>>,
    /// Instead of `job`: a command, which runs in `/` with `$SWELL_JOB` set. It succeeds if it exits with 0.
    #[serde(default, deserialize_with = "command_line")]
    run: Vec<String>,
    /// The components that the job works on, and whose trials it waits for. Default: all.
    components: Option<Spanned<Value>>,
    /// When the job may begin, such as `"Sat-Sun 02:00-05:00 Europe/Paris"`. At most 16 windows. Default: at any time.
    window: Option<Spanned<Value>>,
    /// The time between runs, from 1 s to 366 days. Default: each time that the window opens, or daily without one.
    every: Option<Spanned<Time>>,
    /// `"systemd"` gives the job a timer and units, and `"agent"` uses none. Default: systemd where there is one.
    runner: Option<RunnerKind>,
    /// For `backup`: how many of this job's snapshots of each component are kept. For `rotate-logs`: how many archives of
    /// each log. Both take 1 to 1,000, and the default is 7. For `clean`: replaces `versions` in each component's `keep`.
    keep: Option<Spanned<u16>>,
    /// For `clean`: replaces `age` in each component's `keep`.
    age: Option<Time>,
    /// For `check-disks`: up to 64 directories to check besides the agent's data and the components' directories.
    paths: Option<Spanned<Value>>,
    /// For `check-disks`: the minimum free space, such as `"15%"` or `"20 GB"`. Default: a disk is low on space below
    /// both 10 % and 5 GB.
    free: Option<FreeSpace>,
    /// For `run`: the user that the command runs as. Default: the agent's.
    #[serde(default, deserialize_with = "name_or_number")]
    user: Option<String>,
    /// For `run`: the group that the command runs as. Default: the user's own.
    #[serde(default, deserialize_with = "name_or_number")]
    group: Option<String>,
    /// For `run`: environment variables for the command.
    environment: Option<BTreeMap<String, String>>,
    /// For `run`: after this time the command gets SIGTERM, and 5 s later SIGKILL. Default: 1 h.
    timeout: Option<Spanned<Time>>,
}

/// What is wrong in a section.
struct Mistake {
    /// The place in the file, if it is narrower than the section.
    span: Option<std::ops::Range<usize>>,
    what: String,
}

fn mistake(what: impl Display) -> Mistake {
    Mistake { span: None, what: what.to_string() }
}

fn mistake_at<T>(value: &Spanned<T>, what: impl Display) -> Mistake {
    Mistake { span: Some(value.span()), ..mistake(what) }
}

/// Records the first mistake of each section, and returns the jobs of the sections that have none.
pub(super) fn check(
    sections: &[Spanned<JobFile>],
    components: Option<&BTreeSet<ComponentName>>,
    base: &Path,
    diagnostics: &mut Diagnostics<'_>,
) -> Vec<JobConfig> {
    if let Some(surplus) = sections.get(JOBS_MAX) {
        diagnostics
            .add_error(Some(surplus.span()), format!("a machine has at most {JOBS_MAX} maintenance jobs"));
    }
    let mut jobs: Vec<JobConfig> = Vec::new();
    let written = diagnostics.table();
    for (index, section) in sections.iter().enumerate().take(JOBS_MAX) {
        // A `run` that could not be read has its own message.
        let run = written.get("maintenance").and_then(|tables| tables.get(index)?.get("run"));
        if run.is_some_and(|run| command_line(run.clone()).is_err()) {
            continue;
        }
        match section.get_ref().check(components, base) {
            Ok(job) if jobs.iter().any(|other| other.name == job.name) => diagnostics.add_error(
                Some(section.span()),
                format!("two maintenance jobs are named {}: give this one another `name`", job.name),
            ),
            Ok(job) => jobs.push(job),
            Err(Mistake { span, what }) => diagnostics.add_error(span.or(Some(section.span())), what),
        }
    }
    jobs
}

impl JobFile {
    /// Validates the section. `known` has this machine's components, or is `None` if it takes any.
    fn check(&self, known: Option<&BTreeSet<ComponentName>>, base: &Path) -> Result<JobConfig, Mistake> {
        let kind = self.kind(base)?;
        self.check_keys_fit(&kind)?;
        Ok(JobConfig {
            name: self.name(&kind)?,
            kind,
            components: self.components(known)?,
            timetable: self.timetable()?,
            runner: self.runner,
        })
    }

    /// Refuses keys that belong to another kind of job.
    fn check_keys_fit(&self, kind: &JobKind) -> Result<(), Mistake> {
        let given = [
            ("keep", self.keep.is_some()),
            ("age", self.age.is_some()),
            ("paths", self.paths.is_some()),
            ("free", self.free.is_some()),
            ("user", self.user.is_some()),
            ("group", self.group.is_some()),
            ("environment", self.environment.is_some()),
            ("timeout", self.timeout.is_some()),
        ];
        if let Some((key, _)) =
            given.iter().find(|(key, is_given)| *is_given && !kind.settings().contains(key))
        {
            let own = kind.settings().join(", ");
            return Err(mistake(format!("`{key}` means nothing to a {} job, which has: {own}", kind.name())));
        }
        Ok(())
    }

    fn components(
        &self,
        known: Option<&BTreeSet<ComponentName>>,
    ) -> Result<Option<BTreeSet<ComponentName>>, Mistake> {
        let Some(written) = &self.components else { return Ok(None) };
        let most = known.map_or(0, BTreeSet::len).max(COMPONENTS_MAX);
        let names = read_list(written, "components", most, |name| component(name, known))?;
        Ok(Some(BTreeSet::from_iter(names)))
    }

    fn timetable(&self) -> Result<Timetable, Mistake> {
        let windows = match &self.window {
            Some(written) => read_list(written, "window", WINDOWS_MAX, LocalWindow::read)?.concat(),
            None => Vec::new(),
        };
        let every = match &self.every {
            Some(written) => Some(time(written, "every")?.as_secs()),
            None => None,
        };
        Ok(Timetable { windows, every })
    }

    /// Returns the job's name. It becomes part of the names of a folder and of units, where a dot sets off another
    /// agent's tag.
    fn name(&self, kind: &JobKind) -> Result<String, Mistake> {
        let Some(written) = &self.name else {
            return match kind {
                JobKind::Command(_) => Err(mistake("a maintenance job with `run` needs a `name`")),
                _ => Ok(kind.name().to_owned()),
            };
        };
        let name = written.get_ref().trim().to_lowercase();
        if name.contains('.') || ComponentName::new(&name).is_err() {
            return Err(mistake_at(
                written,
                "a job's name is 1 to 64 of a-z, 0-9, '-' and '_', and begins with a letter or digit",
            ));
        }
        Ok(name)
    }

    fn kind(&self, base: &Path) -> Result<JobKind, Mistake> {
        let Some(written) = &self.job else { return self.command(base).map(JobKind::Command) };
        let name = written.get_ref().trim().to_lowercase().replace(['_', ' '], "-");
        Ok(match name.as_str() {
            "command" => JobKind::Command(self.command(base)?),
            _ if !self.run.is_empty() => {
                return Err(mistake_at(written, "a maintenance job has `job` or `run`: take one out"));
            }
            "backup" | "back-up" => JobKind::Backup { keep: self.keep_or_default()? },
            "clean" => JobKind::Clean {
                keep: self.keep.as_ref().map(|keep| *keep.get_ref()),
                age: self.age.map(|age| age.0),
            },
            "rotate-logs" => JobKind::RotateLogs { keep: self.keep_or_default()? },
            "check-disks" => {
                let paths = self.paths.as_ref().map(|paths| {
                    read_list(paths, "paths", PATHS_MAX, |path| Ok::<_, Infallible>(base.join(path)))
                });
                JobKind::CheckDisks { paths: paths.transpose()?.unwrap_or_default(), free: self.free }
            }
            _ => {
                let todo = match nearest(&name, &KINDS) {
                    Some(near) => format!("did you mean \"{near}\"?"),
                    None => format!("there are {}; a command of your own goes in `run`", KINDS.join(", ")),
                };
                return Err(mistake_at(written, format!("{:?} is not a job: {todo}", written.get_ref())));
            }
        })
    }

    fn keep_or_default(&self) -> Result<u16, Mistake> {
        let Some(keep) = &self.keep else { return Ok(DEFAULT_KEEP) };
        if !(1..=KEEP_MAX).contains(keep.get_ref()) {
            return Err(mistake_at(keep, format!("`keep` is a number from 1 to {KEEP_MAX}")));
        }
        Ok(*keep.get_ref())
    }

    fn command(&self, base: &Path) -> Result<JobCommand, Mistake> {
        let mut run = self.run.clone();
        let Some(program) = run.first_mut().filter(|program| !program.trim().is_empty()) else {
            return Err(mistake(format!(
                "a maintenance job needs `job` ({}), or a command in `run`",
                KINDS.join(", ")
            )));
        };
        if program.contains('/') {
            *program = base.join(&program).components().collect::<PathBuf>().display().to_string();
        }
        Ok(JobCommand {
            run,
            user: self.user.clone(),
            group: self.group.clone(),
            environment: self.environment.clone().unwrap_or_default(),
            timeout: self.timeout.as_ref().map_or(Ok(DEFAULT_TIMEOUT), |timeout| time(timeout, "timeout"))?,
        })
    }
}

fn time(written: &Spanned<Time>, key: &str) -> Result<Duration, Mistake> {
    let time = written.get_ref().0;
    if !(Duration::from_secs(1)..=TIME_MAX).contains(&time) {
        return Err(mistake_at(written, format!("`{key}` is a time from 1 s to 366 days")));
    }
    Ok(time)
}

/// Reads a string, or a list of 1 to `most`.
fn read_list<T, E: Display>(
    written: &Spanned<Value>,
    key: &str,
    most: usize,
    read: impl Fn(&str) -> Result<T, E>,
) -> Result<Vec<T>, Mistake> {
    let values = written.get_ref().as_array().map_or(std::slice::from_ref(written.get_ref()), Vec::as_slice);
    let wrong = || {
        mistake_at(
            written,
            format!("`{key}` is a string or a list of 1 to {most} strings; leave it out for the default"),
        )
    };
    if !(1..=most).contains(&values.len()) {
        return Err(wrong());
    }
    let read = |value: &Value| {
        let text = value.as_str().map(str::trim).filter(|text| !text.is_empty()).ok_or_else(wrong)?;
        read(text).map_err(|why| mistake_at(written, why))
    };
    values.iter().map(read).collect()
}

#[derive(Debug, thiserror::Error)]
enum ComponentError {
    #[error(transparent)]
    Name(#[from] BadName),
    #[error("{written:?} is not a component of this machine: {todo}")]
    Unknown { written: String, todo: String },
}

/// Finds the component that `written` names. `known` is `None` on a machine that takes any.
fn component(
    written: &str,
    known: Option<&BTreeSet<ComponentName>>,
) -> Result<ComponentName, ComponentError> {
    let name = written.to_lowercase();
    let Some(known) = known else { return Ok(ComponentName::new(&name)?) };
    known.iter().find(|component| component.as_str() == name).cloned().ok_or_else(|| {
        let names: Vec<&str> = known.iter().map(ComponentName::as_str).collect();
        let todo = nearest(&name, &names)
            .map_or_else(|| "add a [[component]] for it".to_owned(), |near| format!("did you mean {near}?"));
        ComponentError::Unknown { written: written.to_owned(), todo }
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use jiff::tz::TimeZone;

    use super::*;
    use crate::{Config, Diagnostic};

    fn read(lines: &str) -> Result<Vec<JobConfig>, Diagnostic> {
        let text = format!("data = 'd'\nfleet = 'f'\n[[component]]\nname = 'web'\n[[maintenance]]\n{lines}");
        let config = Config::parse(&text, Path::new("/etc/g"));
        config.map(|config| config.maintenance).map_err(|mut mistakes| mistakes.remove(0))
    }

    #[test]
    fn jobs_are_read_as_people_write_them() {
        let jobs = read(
            "job = 'Rotate_Logs'\ncomponents = 'WEB'\nwindow = ['sat-sun 02:00-05:00 UTC+2', 'Wed 01:00-02:00']\nevery = '1 week'
            [[maintenance]]\nname = 'Vacuum'\nrun = ['./vacuum', '-a']\nuser = 33
            [[maintenance]]\njob = 'check disks'\nfree = '15 %'\npaths = '/srv'",
        )
        .unwrap();
        let names: Vec<&str> = jobs.iter().map(|job| job.name.as_str()).collect();
        assert_eq!(names, ["rotate-logs", "vacuum", "check-disks"]);
        let zones: Vec<_> = jobs[0].timetable.windows.iter().map(|window| window.time_zone.clone()).collect();
        assert_eq!(zones, [Some(TimeZone::fixed(jiff::tz::offset(2))), None]);
        assert_matches!(&jobs[1].kind, JobKind::Command(command) if command.run == ["/etc/g/vacuum", "-a"]);
        assert_eq!(
            jobs[2].kind,
            JobKind::CheckDisks { paths: vec!["/srv".into()], free: Some(FreeSpace::Percent(15)) }
        );
    }

    #[test]
    fn a_command_with_arguments_in_one_string_is_one_mistake() {
        let text = "data = 'd'\nfleet = 'f'\n[[maintenance]]\nname = 'x'\nrun = '/bin/true -x'";
        let mistakes = Config::parse(text, Path::new("/")).unwrap_err();
        assert_matches!(&mistakes[..], [one] if one.what.contains("write a list"), "{mistakes:?}");
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        for (lines, line, words) in [
            ("", 5, "needs `job`"),
            ("run = 'true'", 5, "needs a `name`"),
            ("job = 'bakup'", 6, "did you mean \"backup\""),
            ("job = 'clean'\nrun = 'true'", 6, "take one out"),
            ("job = 'clean'\nuser = 'web'", 5, "`user` means nothing to a clean job"),
            ("job = 'clean'\nname = '../x'", 7, "a job's name"),
            ("job = 'clean'\n[[maintenance]]\njob = 'clean'", 7, "two maintenance jobs"),
            ("job = 'clean'\ncomponents = ['wbe']", 7, "not a component"),
            ("job = 'clean'\nwindow = []", 7, "leave it out"),
            ("job = 'clean'\nwindow = 'Sat 02:00-05:00 Mars/Base'", 7, "Mars/Base"),
            ("job = 'clean'\nevery = '0s'", 7, "from 1 s"),
            ("job = 'backup'\nkeep = 0", 7, "from 1 to"),
            ("job = 'check-disks'\nfree = 10", 7, "neither a share nor a size"),
        ] {
            let why = read(lines).unwrap_err().to_string();
            assert!(why.contains(words) && why.contains(&format!("line {line}")), "{lines}: {why}");
        }
    }
}
