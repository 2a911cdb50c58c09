//! The rendering that commands in this crate still use. It goes with the last of them.

use std::fmt::Write;
use std::process::ExitCode;

use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal, span};
use serde::Serialize;

use super::{Followed, MACHINES_SHOWN, Outcome};
use crate::context::Context;

impl Followed {
    /// Prints the outcome after `text`, or `report` as JSON, and returns the exit code.
    pub fn print(
        &self,
        text: String,
        report: &impl Serialize,
        context: &Context,
    ) -> Result<ExitCode, Problem> {
        context.screen.show(&CommandOutput::new(text + &self.describe(context), report))?;
        Ok(self.failure().map_or(ExitCode::SUCCESS, |code| ExitCode::from(code as u8)))
    }

    pub fn describe(&self, context: &Context) -> String {
        let screen = context.screen;
        let mut text = self.headline(screen) + &self.describe_exceptions(screen);
        if let Some(unwatched) = &self.unwatched {
            let instead = if self.has_probes { "; so the probes have decided" } else { "" };
            let _ = writeln!(text, "{} {unwatched}{instead}", screen.warn("not watched:"));
        }

        let id = self.rollout.0.short();
        match self.outcome {
            Outcome::Done | Outcome::Superseded => text,
            Outcome::Waiting => text + &context.next(&format!("rollout wait {id}")),
            Outcome::Stopped | Outcome::Failed => text + &context.next(&format!("rollout explain {id}")),
        }
    }

    fn headline(&self, screen: Screen) -> String {
        let id = self.rollout.0.short();
        let name = screen.strong(&format!("{} {}{}", self.component, self.version, self.environments));
        let why = literal(self.why.as_deref().unwrap_or_default());
        let machines = format!("{} of {}", self.passed, count(self.machines, "machine"));
        let time =
            if self.seconds > 0 { format!(" after {}", span(self.seconds * 1000)) } else { String::new() };
        match self.outcome {
            Outcome::Done => format!("{} {name} on {machines}{time}\n", screen.good("done   ")),
            Outcome::Stopped => {
                let kept = if self.has_version_before { "; machines keep the previous version" } else { "" };
                format!("{} {name}{time}: {why}{kept}\n", screen.bad("stopped"))
            }
            Outcome::Superseded => {
                format!("{} {name}: a later release has superseded it\n", screen.warn("ended  "))
            }
            Outcome::Failed if self.component.is_os() => {
                let state = if self.is_final {
                    "is stopped".to_owned()
                } else {
                    format!("waits until `swell rollout abort {id}`")
                };
                format!("{} {name} cannot go on, and {state}\n", screen.bad("failed "))
            }
            Outcome::Failed if self.is_final => {
                format!("{} {name} runs on no machine, and is stopped\n", screen.bad("failed "))
            }
            Outcome::Failed => format!(
                "{} {name} runs on no machine, but may still be tried again and go live; `swell rollout abort {id}` prevents that{}\n",
                screen.bad("failed "),
                if why.is_empty() { String::new() } else { format!(" ({why})") }
            ),
            Outcome::Waiting => format!("{} {name} on {machines}: {why}\n", screen.warn("waits  ")),
        }
    }

    fn describe_exceptions(&self, screen: Screen) -> String {
        let mut text = String::new();
        for (index, exception) in self.exceptions.iter().take(MACHINES_SHOWN).enumerate() {
            let state = if exception.has_failed { "failed on" } else { "not on" };
            let _ = writeln!(text, "        {state} {}: {}", exception.machine, literal(&exception.why));
            if index == 0 {
                for line in self.output() {
                    let _ = writeln!(text, "        {} {line}", screen.faint("|"));
                }
            }
        }
        if self.exceptions.len() > MACHINES_SHOWN {
            let _ = writeln!(text, "        and {} more", self.exceptions.len() - MACHINES_SHOWN);
        }
        text
    }
}
