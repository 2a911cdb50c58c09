//! Says what became of published settings.

use groundswell_operations::context::{Context, path_word};
use groundswell_operations::following::{MACHINES_SHOWN, Outcome};
use groundswell_operations::operation::{Finished, Proposal};
use groundswell_operations::settings::publish::{PublishReport, PublishSettings, Published};
use groundswell_protocol::node::record::Ending;
use groundswell_release::audiences;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::literal;

use crate::following::describe_last_lines;
use crate::operate::{Command, Question};
use crate::options::next;
use crate::release::render_unwatched;

impl Command for PublishSettings<'_> {
    /// The report has all of the plan.
    const ANNOUNCES: bool = false;

    /// It never asks, not even before downtime, since scripts have always used it.
    fn question(_: &Proposal<Self>) -> Option<Question> {
        None
    }

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let report = finished.outcome;
        print_exceptions(&report, screen);
        Ok(CommandOutput::new(render(&report, context, screen), &report).with_failure(report.failure()))
    }
}

pub(super) fn render(report: &PublishReport, context: &Context, screen: Screen) -> String {
    let Published { component, version, rollout, select, .. } = &report.release;
    let title = screen.strong(&format!("{component} {version}{}", audiences::suffix(select)));
    let last_lines = report.followed.as_ref().map(|followed| describe_last_lines(followed, screen));
    let explain = last_lines.unwrap_or_default()
        + &next(&format!("rollout explain {}", rollout.0.short()), context, screen);

    let state = if let Some(path) = &report.unsigned {
        let sign = next(&format!("release sign {} --key FILE", path_word(path)), context, screen);
        format!("{title} needs more signatures\n{sign}")
    } else if let Some(why) = &report.stopped_why {
        format!("{title} {}\n{explain}", screen.bad(&format!("was stopped: {why}")))
    } else {
        match report.ending {
            Some(Ending::Done) => format!("{title} {}\n", screen.good("is done")),
            Some(_) => format!("{title} was superseded by a later release\n"),
            None => format!("{title} published\n{explain}"),
        }
    };
    render_warnings(&report.warnings, screen) + &render_unwatched(&report.unwatched, screen) + &state
}

/// Names on standard error the machines that lack the settings although the rollout is done.
pub(super) fn print_exceptions(report: &PublishReport, screen: Screen) {
    let Some(followed) = &report.followed else { return };
    if followed.outcome != Outcome::Done || screen.json {
        return;
    }
    for exception in followed.exceptions.iter().take(MACHINES_SHOWN) {
        print_note(&literal(&format!("not on {}: {}", exception.machine, exception.why)));
    }
}
