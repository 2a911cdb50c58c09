//! `swell notifications silence`: keeps the whole fleet from sending notifications about a trouble, for a time.

use std::time::Duration;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_explain::health::silences::{self, Silence};
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::CommandOutput;

use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::options::{ReasonArgs, parse_time};
use crate::orders::{find_member, means_all, no_such_component};
use crate::replicas::directive::DirectiveRequest;

/// How long a silence may last. One that nobody remembers hides the next fault.
const LONGEST: Duration = Duration::from_secs(30 * 86_400);

/// Silences notifications about a component or a machine for a while
#[derive(Args, Debug)]
#[command(
    after_help = "A silence applies to the whole fleet, and needs the operator's key. `swell status` still shows \
the problem. Messages about rollouts are not silenced.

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
    #[arg(long, value_name = "MACHINE")]
    machine: Option<String>,
    /// How long, at most 30 days
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = parse_length)]
    length: Duration,
    /// Lift the silence now
    #[arg(long, conflicts_with = "length")]
    lift: bool,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    own: AgentTrust,
}

fn parse_length(text: &str) -> Result<Duration, String> {
    let length = parse_time(text)?;
    if !(Duration::from_secs(1)..=LONGEST).contains(&length) {
        return Err("a silence lasts from 1s to 30d".to_owned());
    }
    Ok(length)
}

pub(super) fn run(args: &SilenceArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let daemon = context.daemon()?;
    let agent = daemon.status()?;
    let status = &agent.node;
    let wording = context.wording(status);

    let node = match &args.machine {
        Some(text) if !means_all(std::slice::from_ref(text)) => {
            Some(find_member(text, status, context)?.node)
        }
        _ => None,
    };
    let component = args.component.as_ref();
    let until = wording.now + args.length.as_secs();
    let silence = Silence { component, node, until, reason: &args.reason.reason };
    if args.lift {
        check_in_force(&silence, status, &wording)?;
    } else if let Some(name) = component
        && !status.rollouts.iter().any(|rollout| rollout.component == *name)
    {
        return Err(no_such_component(name.as_str(), &agent));
    }

    let demand = Demand::Silence { component: component.cloned(), node, until };
    let request = DirectiveRequest { demand, is_lifted: args.lift, reason: silence.reason };
    let directive = request.submit(&daemon, &args.own, "nothing was changed", context)?;

    let text = if args.lift {
        format!("notifications about {} are sent again\n", silence.subject(&wording))
    } else {
        format!("silenced {}\n", silence.describe(&wording))
    };
    Ok(CommandOutput::new(text, &directive))
}

/// Fails unless a silence of exactly this component and machine is there to be lifted.
fn check_in_force(silence: &Silence<'_>, status: &Status, wording: &Wording) -> Result<(), Problem> {
    let in_force = silences::in_force(status, wording.now);
    if in_force.iter().any(|other| other.component == silence.component && other.node == silence.node) {
        return Ok(());
    }

    let subjects: Vec<String> = in_force.iter().map(|other| other.subject(wording)).collect();
    let why = format!("there is no silence of {}", silence.subject(wording));
    let todo = if subjects.is_empty() {
        "there is none".to_owned()
    } else {
        format!("name one of these: {}", subjects.join("; "))
    };
    Err(Problem::not_found("nothing was lifted", why, todo))
}
