//! `swell doctor`: looks for what will hurt later, on the operator's side and in the fleet.

use std::fmt::Write;
use std::path::PathBuf;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::doctor::{self, Finding, Findings, Level};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal};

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

pub(crate) fn run(args: &DoctorArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let findings = doctor::examine(args.keys_backup.as_deref(), context)?;
    let is_sound = findings.count(Level::Problem) == 0;
    Ok(CommandOutput::new(render(&findings, screen), &findings).with_success(is_sound))
}

fn render(findings: &Findings, screen: Screen) -> String {
    let mut text = String::new();
    for Finding { check, level, what, remedy } in &findings.findings {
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
        count(findings.count(Level::Problem), "problem"),
        count(findings.count(Level::Warning), "warning")
    )
}
