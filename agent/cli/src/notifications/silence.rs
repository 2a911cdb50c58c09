//! `swell notifications silence`: keeps the whole fleet from telling of a trouble, for a time.

use std::time::Duration;

use clap::Args;
use groundswell_explain::health::silences::{self, Silence};
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::CommandOutput;

use crate::context::Context;
use crate::options::{ReasonArgs, parse_time};
use crate::orders::{find_member, means_all, no_such_component};
use crate::own_bundle::LocalBundleArgs;
use crate::replicas::direct;

/// A silence that nobody remembers hides the next fault.
const LONGEST: Duration = Duration::from_secs(30 * 86_400);

/// Sends nothing about a component's or a machine's trouble for a time
#[derive(Args, Debug)]
#[command(
    after_help = "It holds for the whole fleet, and needs the operator's key. `swell status` still shows the trouble. \
Messages about rollouts are not silenced.

EXAMPLES:
  swell notifications silence web --for 2h --reason 'known, fix at 9'
  swell notifications silence --machine web-3 --for 1d
  swell notifications silence web --lift"
)]
pub(super) struct SilenceArgs {
    /// The component [default: all, on --machine]
    #[arg(value_parser = ComponentName::new, required_unless_present = "machine")]
    component: Option<ComponentName>,
    /// Only on this member, by name or id; or on `all`
    #[arg(long, alias = "on", value_name = "MACHINE")]
    machine: Option<String>,
    /// How long, at most 30 days
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = parse_length)]
    length: Duration,
    /// End it now
    #[arg(long, conflicts_with = "length")]
    lift: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    own: LocalBundleArgs,
}

fn parse_length(text: &str) -> Result<Duration, String> {
    let length = Some(parse_time(text)?).filter(|length| (Duration::from_secs(1)..=LONGEST).contains(length));
    length.ok_or_else(|| "a silence lasts from 1s to 30d".to_owned())
}

pub(super) fn run(args: &SilenceArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let daemon = context.daemon()?;
    let agent = daemon.status()?;
    let status = &agent.node;
    let wording = context.wording(&agent.node);
    let machine = args.machine.as_ref().filter(|text| !means_all(std::slice::from_ref(text)));
    let node =
        machine.map(|text| find_member(text, status, context)).transpose()?.map(|machine| machine.node);
    let component = args.component.as_ref();
    let until = wording.now + args.length.as_secs();
    let silence = Silence { component, node, until, reason: &args.reason.reason };
    let all = silences::in_force(status, wording.now);
    if args.lift && !all.iter().any(|one| (one.component, one.node) == (component, node)) {
        let subjects: Vec<String> = all.iter().map(|one| one.subject(&wording)).collect();
        let todo = if all.is_empty() {
            "there is none".to_owned()
        } else {
            format!("name one of these: {}", subjects.join("; "))
        };
        return Err(CliError::new(
            Code::NotFound,
            "nothing was lifted",
            format!("there is no silence of {}", silence.subject(&wording)),
            todo,
        ));
    }
    if let Some(name) =
        component.filter(|name| !args.lift && status.rollouts.iter().all(|one| one.component != **name))
    {
        return Err(no_such_component(name.as_str(), &agent));
    }
    let demand = Demand::Silence { component: component.cloned(), node, until };
    let directive =
        direct(&daemon, (demand, args.lift, silence.reason), &args.own, "nothing was changed", context)?;
    let text = match args.lift {
        true => format!("notifications about {} are sent again\n", silence.subject(&wording)),
        false => format!("silenced {}\n", silence.describe(&wording)),
    };
    Ok(CommandOutput::new(text, &directive))
}
