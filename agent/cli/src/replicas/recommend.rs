//! `swell component recommend`: what a component's replicas have needed, and what they will need.

use clap::Args;
use groundswell_explain::replicas::name;
use groundswell_protocol::placement::usage::{Forecast, Recommendation};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, table};
use groundswell_units::formatting::{roughly, thousandths};

use super::{GroupArgs, informed_status};
use crate::context::Context;

const WHAT: &str = "nothing can be recommended";
const DAY_S: u64 = 86_400;

/// Says from the past what CPU, memory and replicas a component needs
#[derive(Args, Debug)]
#[command(after_help = "For components with `replicas`. The last days count most.

EXAMPLES:
  swell component recommend web
  swell component recommend web --ring production --json")]
pub struct RecommendArgs {
    #[command(flatten)]
    group: GroupArgs,
}

pub(crate) fn run(args: &RecommendArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let status = informed_status(&context.daemon()?, WHAT, context)?;
    let group = args.group.find(&status, WHAT)?;
    let found = group.recommendation.as_ref().ok_or_else(|| {
        let why = format!("no replica of {} has been measured yet", name(group));
        CliError::new(Code::Waiting, WHAT, why, "ask again when they have run for two minutes")
    })?;
    let Recommendation { observed_s, cpu_milli, memory_mib, .. } = *found;
    let needs = &group.rules.needs;
    let cores = |milli: u64| thousandths(u32::try_from(milli).unwrap_or(u32::MAX));
    let stated = |amount: u64, text: String| if amount == 0 { "none".to_owned() } else { text };
    let mut text = format!(
        "{}, from {} of measurements\n\nfor each replica, in [resources]:\n",
        name(group),
        roughly(observed_s)
    );
    text += &format!(
        "  cpu = {}   # now {}\n",
        cores(cpu_milli.max(10)),
        stated(needs.cpu_milli, cores(needs.cpu_milli))
    );
    let memory = stated(needs.memory_bytes, format!("{} MiB", needs.memory_bytes >> 20));
    text += &format!("  memory = \"{} MiB\"   # now {memory}\n\n", memory_mib.max(1));
    let error = |permille: Option<u64>| {
        permille.map_or("not known yet".to_owned(), |off| format!("{} %", off.div_ceil(10)))
    };
    let row = |what: &str, forecast: Option<Forecast>, show: &dyn Fn(u64) -> String| {
        let Forecast { next_hour, next_day, hour_error_permille, day_error_permille } = forecast?;
        Some([
            what.to_owned(),
            show(next_hour),
            error(hour_error_permille),
            show(next_day),
            error(day_error_permille),
        ])
    };
    let rows = [
        row("replicas", found.replicas, &|count| count.to_string()),
        row("cores", found.total_cpu_milli, &cores),
        row("memory", found.total_memory_mib, &|mib| format!("{mib} MiB")),
    ];
    let heads = ["PEAK OF ALL", "NEXT HOUR", "ERROR SO FAR", "NEXT DAY", "ERROR SO FAR"];
    text += &table(context.screen, heads, &rows.into_iter().flatten().collect::<Vec<_>>());
    text.extend(
        found
            .replicas
            .is_none()
            .then_some("the number of replicas needs a target, like cpu = 0.5 in [replicas]\n"),
    );
    text.extend(
        (observed_s < DAY_S)
            .then_some("it has not been seen for a whole day, so a daily peak may be missing\n"),
    );
    Ok(CommandOutput::new(text, found))
}
