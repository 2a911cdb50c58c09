//! `swell notifications silence`: keeps the whole fleet from sending notifications about a trouble, for a time.

use std::time::Duration;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::operation::Finished;
use groundswell_operations::silence::{SetSilence, parse_length};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::operate::{self, Command, DryRunArgs};
use crate::options::{ReasonArgs, TrustArgs};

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
    own: TrustArgs,
    #[command(flatten)]
    preview: DryRunArgs,
}

pub(super) fn run(args: &SilenceArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let silence = SetSilence {
        component: args.component.clone(),
        machine: args.machine.clone(),
        length: args.length,
        lift: args.lift,
        reason: args.reason.reason.clone(),
        trust: args.own.trust(),
    };
    operate::run(silence, args.preview.consent(), context, screen)
}

impl Command for SetSilence {
    fn report(finished: Finished<Self>, _: &Context, _: Screen) -> Result<CommandOutput, Problem> {
        Ok(CommandOutput::new(finished.plan.summary + "\n", &finished.outcome))
    }
}
