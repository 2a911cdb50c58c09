//! `swell run` and `swell forward`: reach into a component on one machine.

pub(crate) mod forward;
pub(crate) mod run;
mod terminal;

use clap::Args;
use groundswell_operations::access::{Target, TargetRequest};
use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;

use crate::options::{AudienceArgs, ReasonArgs, TrustArgs};

/// Where a command or a port is wanted.
#[derive(Args, Debug)]
struct TargetArgs {
    /// The application, or one of its processes
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// Which machine, by name or id [default: one that runs it and is not a device]
    #[arg(long, value_name = "MACHINE", conflicts_with_all = ["zone", "ring", "class", "label"])]
    machine: Option<String>,
    #[command(flatten)]
    audience: AudienceArgs,
    #[command(flatten)]
    reason: ReasonArgs,
    #[command(flatten)]
    own: TrustArgs,
}

impl TargetArgs {
    fn find(&self, context: &Context) -> Result<Target, Problem> {
        let request = TargetRequest {
            component: self.component.clone(),
            machine: self.machine.clone(),
            audience: self.audience.select(),
            reason: self.reason.reason.clone(),
            trust: self.own.trust(),
        };
        request.find(context)
    }
}
