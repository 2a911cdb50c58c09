//! `swell doctor`: looks for what will hurt later, on the operator's side and in the fleet.

mod compose;
mod contents;
mod databases;
mod environments;
mod fleet;
mod hosts;
mod keys;
mod neighbours;
mod ports;
mod setup;
mod state;
mod variables;
mod voters;

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal};
use serde::Serialize;

use crate::context::Context;
use crate::losses;

/// Checks your keys and the fleet for risks and misconfiguration
#[derive(Args, Debug)]
#[command(
    after_help = "Each finding comes with a suggested fix. Exits with 1 if there is a problem; a warning does not count.

EXAMPLES:
  swell doctor
  swell doctor --keys-backup /media/usb/keys       # compare, and remember"
)]
pub struct DoctorArgs {
    /// A backup of the keys directory. It is compared with your keys, and the result is remembered
    #[arg(long, value_name = "DIR")]
    keys_backup: Option<PathBuf>,
}

/// How serious a finding is. The report is sorted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Level {
    Problem,
    Warning,
    NotChecked,
    Ok,
}

#[derive(Debug, Serialize)]
struct Finding {
    check: &'static str,
    level: Level,
    what: String,
    /// What to do about it. There is none where all is well.
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<String>,
}

#[derive(Default, Serialize)]
struct Findings {
    findings: Vec<Finding>,
}

impl Findings {
    fn add(&mut self, check: &'static str, level: Level, what: impl Into<String>, remedy: impl Into<String>) {
        self.findings.push(Finding { check, level, what: what.into(), remedy: Some(remedy.into()) });
    }

    /// Reports a check as passed, with `what`, unless it has a finding already.
    fn ok_unless_found(&mut self, check: &'static str, what: impl Into<String>) {
        if self.findings.iter().all(|finding| finding.check != check) {
            self.findings.push(Finding { check, level: Level::Ok, what: what.into(), remedy: None });
        }
    }

    fn count(&self, level: Level) -> u64 {
        self.findings.iter().filter(|finding| finding.level == level).count() as u64
    }

    fn render(&self, screen: Screen) -> String {
        let mut text = String::new();
        for Finding { check, level, what, remedy } in &self.findings {
            let label = match level {
                Level::Problem => screen.bad("PROBLEM"),
                Level::Warning => screen.warn("warning"),
                Level::NotChecked => screen.warn("unknown"),
                Level::Ok => screen.good("ok     "),
            };
            let _ = writeln!(text, "{label}  {check:13}  {}", literal(what));
            if let Some(remedy) = remedy {
                let _ = writeln!(text, "{:22}  {} {}", "", screen.faint("suggested fix:"), literal(remedy));
            }
        }
        format!(
            "{text}\n{}, {}\n",
            count(self.count(Level::Problem), "problem"),
            count(self.count(Level::Warning), "warning")
        )
    }
}

pub fn run(args: &DoctorArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let mut findings = Findings::default();
    // The operator's side is worth checking without an agent too.
    let agent =
        context.daemon().and_then(|daemon| Ok((daemon.fleet_status(&*context.observer)?, daemon.bundle()?)));
    let agent_bundle = agent.as_ref().ok().map(|(_, bundle)| bundle);
    keys::check(&mut findings, agent_bundle, args.keys_backup.as_deref(), context)?;
    match &agent {
        Ok((agent, bundle)) => {
            for loss in losses::refused_releases(&agent.node, bundle.newest_policy()) {
                findings.add("signatures", Level::Problem, loss.what, loss.remedy);
            }
            fleet::check(&mut findings, agent, context);
            state::check(&mut findings, &agent.node, &context.wording(&agent.node), context);
            contents::check(&mut findings, &agent.node, context);
        }
        Err(error) => findings.add(
            "fleet",
            Level::Problem,
            format!("it cannot be checked: {}: {}", error.what, error.why),
            &error.todo,
        ),
    }

    findings.findings.sort_by_key(|finding| finding.level);
    let is_sound = findings.count(Level::Problem) == 0;
    Ok(CommandOutput::new(findings.render(context.screen), &findings).with_success(is_sound))
}
