//! What became of published settings, in words and as JSON.

use std::path::PathBuf;

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::{audiences, exposure};
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::literal;
use serde::Serialize;

use super::base::Published;
use crate::context::{Context, path_word};
use crate::following::{Followed, MACHINES_SHOWN, Outcome};
use crate::options::render_unwatched;

/// How far the settings have come.
enum State<'a> {
    Unsigned(&'a PathBuf),
    /// They are published, and their end is not known.
    Published,
    Stopped(&'a str),
    Done,
    Superseded,
}

/// The result of publishing. Its fields follow the JSON output; [`Self::state`] says what they mean together.
#[derive(Serialize)]
pub struct PublishReport {
    #[serde(flatten)]
    release: Published,
    /// Where it waits for more signatures, in which case it is not published.
    pub(super) unsigned: Option<PathBuf>,
    /// Whether `--wait` was given, in which case an unknown end is a failure.
    #[serde(skip)]
    has_waited: bool,
    /// This is known only with `--wait`.
    ending: Option<Ending>,
    stopped_why: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unwatched: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl PublishReport {
    pub(super) fn new(release: Published, manifest: &Manifest, warnings: Vec<String>) -> Self {
        Self {
            release,
            unsigned: None,
            has_waited: false,
            ending: None,
            stopped_why: None,
            unwatched: exposure::unwatched(manifest),
            warnings,
        }
    }

    /// Takes in the result of `--wait`.
    pub(super) fn record_end(&mut self, followed: Result<Followed, Problem>) {
        self.has_waited = true;
        let followed = match followed {
            Ok(followed) => followed,
            Err(error) => {
                self.warnings.push(format!("its outcome is not known: {}", error.why));
                return;
            }
        };
        match followed.outcome {
            Outcome::Done => self.ending = Some(Ending::Done),
            Outcome::Superseded => self.ending = Some(Ending::Superseded),
            _ if followed.is_final => {
                self.ending = Some(Ending::Stopped);
                self.stopped_why = Some(describe_failure(&followed));
            }
            _ => {
                self.warnings.push(format!("they may still go live, though {}", describe_failure(&followed)));
            }
        }
    }

    pub fn output(&self, context: &Context) -> CommandOutput {
        CommandOutput::new(self.render(context), self).with_failure(self.failure())
    }

    pub(super) fn was_stopped(&self) -> bool {
        self.stopped_why.is_some()
    }

    /// Returns the exit code, unless it is 0. As with `swell deploy`, 1 means that the settings will not go live.
    pub(super) fn failure(&self) -> Option<ProblemKind> {
        if self.was_stopped() {
            return Some(ProblemKind::Failed);
        }
        if self.has_waited && self.ending.is_none() {
            return Some(ProblemKind::Waiting);
        }
        None
    }

    fn state(&self) -> State<'_> {
        if let Some(path) = &self.unsigned {
            return State::Unsigned(path);
        }
        if let Some(why) = &self.stopped_why {
            return State::Stopped(why);
        }
        match self.ending {
            Some(Ending::Done) => State::Done,
            Some(_) => State::Superseded,
            None => State::Published,
        }
    }

    pub(super) fn render(&self, context: &Context) -> String {
        let screen = context.screen;
        let Published { component, version, rollout, select, .. } = &self.release;
        let title = screen.strong(&format!("{component} {version}{}", audiences::suffix(select)));
        let explain = context.next(&format!("rollout explain {}", rollout.0.short()));

        let state = match self.state() {
            State::Unsigned(path) => {
                let next = context.next(&format!("release sign {} --key FILE", path_word(path)));
                format!("{title} needs more signatures\n{next}")
            }
            State::Published => format!("{title} published\n{explain}"),
            State::Stopped(why) => {
                format!("{title} {}\n{explain}", screen.bad(&format!("was stopped: {why}")))
            }
            State::Done => format!("{title} {}\n", screen.good("is done")),
            State::Superseded => format!("{title} was superseded by a later release\n"),
        };
        render_warnings(&self.warnings, screen) + &render_unwatched(&self.unwatched, screen) + &state
    }
}

/// Says why the rollout got no further, and what the first failing machine said.
fn describe_failure(followed: &Followed) -> String {
    let why = followed.why.as_deref().unwrap_or("no machine has taken them");
    match followed.exceptions.first() {
        Some(first) => format!("{why} ({}: {})", first.machine, first.why),
        None => why.to_owned(),
    }
}

/// Names on standard error the machines that lack the settings although the rollout is done.
pub(super) fn print_exceptions(followed: &Followed, screen: Screen) {
    if followed.outcome != Outcome::Done || screen.json {
        return;
    }
    for exception in followed.exceptions.iter().take(MACHINES_SHOWN) {
        print_note(&literal(&format!("not on {}: {}", exception.machine, exception.why)));
    }
}
