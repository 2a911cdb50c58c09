//! The switches that add to the scenario of a seed.

use clap::Args;
use groundswell_simulator::swarm::Extras;

#[derive(Args, Clone, Copy)]
pub(crate) struct ExtrasArgs {
    /// Adds rules, load, brief trials, the watch, releases that are up but worse, and machines that lie about their numbers.
    #[arg(long)]
    rules: bool,
    /// Adds windows, environments, budgets, lanes, pins and bundles.
    #[arg(long)]
    gates: bool,
    /// Adds releases for single zones, environments and classes, and a machine that is off meanwhile.
    #[arg(long)]
    audiences: bool,
    /// Adds components with replicas, their updates, drains and changes of their number.
    #[arg(long)]
    replicas: bool,
    /// Adds migrations to the releases, and cuts off the machine that runs one.
    #[arg(long)]
    migrations: bool,
}

impl From<ExtrasArgs> for Extras {
    fn from(ExtrasArgs { rules, gates, audiences, replicas, migrations }: ExtrasArgs) -> Self {
        Self { rules, gates, audiences, replicas, migrations }
    }
}
