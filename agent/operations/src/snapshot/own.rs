//! The snapshots on the agent's own machine. Its socket is all the authority that they need.

use groundswell_api::snapshots::{Snapshot, SnapshotView};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::daemon::Daemon;
use crate::incomplete;
use crate::members::Machine;
use crate::operation::Operation;
use crate::risks::Risk;
use crate::transit::{Data, Executor, Record, Site, Step};

/// Replaces a component's state with one of these snapshots.
pub struct RestoreSnapshot {
    pub component: ComponentName,
    pub id: u64,
}

pub struct Facts {
    pub snapshot: Snapshot,
    machine: Machine,
    accepts_loss: bool,
}

impl RestoreSnapshot {
    fn what(&self) -> String {
        format!("cannot restore {}", self.component)
    }
}

impl Operation for RestoreSnapshot {
    type Facts = Facts;
    type Plan = Vec<Step>;
    type Outcome = Record;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let daemon = context.machine_daemon()?;
        let snapshot = find(&daemon, &self.component, self.id)?.snapshot;
        let status = daemon.status()?.node;
        let machine = Machine::of(status.node, &context.wording(&status).names);
        Ok(Facts { snapshot, machine, accepts_loss: context.accepts(Risk::LostData) })
    }

    fn plan(&self, facts: &Facts) -> Result<Vec<Step>, Problem> {
        if let Some(lacks) = &facts.snapshot.left_out
            && !facts.accepts_loss
        {
            return Err(incomplete::refusal(&self.what(), &format!("snapshot {}", self.id), lacks));
        }
        Ok(Step::restore(Site::new(&self.component, &facts.machine), Data::Snapshot(self.id)).into())
    }

    fn apply(&self, steps: &Vec<Step>, _: &mut Facts, context: &Context) -> Result<Record, Problem> {
        let daemon = &context.machine_daemon()?;
        Executor::new(Courier { context, daemon, authority: Authority::Socket, what: &self.what() })
            .run(steps)
    }
}

pub fn components(daemon: &Daemon) -> Result<Vec<ComponentName>, Problem> {
    Ok(daemon.status()?.node.components.into_iter().map(|status| status.component).collect())
}

/// Returns a component's snapshots. One that is no longer configured may still have some, and is an error if not.
pub fn snapshots_of(daemon: &Daemon, component: &ComponentName) -> Result<Vec<SnapshotView>, Problem> {
    let views = daemon.request(async |client| client.snapshots(component).await)?;
    if views.is_empty() {
        check_configured(component, &components(daemon)?)?;
    }
    Ok(views)
}

pub fn find(daemon: &Daemon, component: &ComponentName, id: u64) -> Result<SnapshotView, Problem> {
    let views = snapshots_of(daemon, component)?;
    views.into_iter().find(|view| view.snapshot.id == id).ok_or_else(|| {
        let what = format!("{component} has no snapshot {id}");
        let todo = format!("see those that exist with `swell snapshot list {component}`");
        Problem::not_found(what, "it was never made, or was removed", todo)
    })
}

fn check_configured(component: &ComponentName, configured: &[ComponentName]) -> Result<(), Problem> {
    if configured.contains(component) {
        return Ok(());
    }
    let names: Vec<&str> = configured.iter().map(ComponentName::as_str).collect();
    let todo = nearest(component.as_str(), &names)
        .map_or_else(|| "see `swell component list`".to_owned(), |near| format!("did you mean `{near}`?"));
    Err(Problem::not_found(format!("there is no component {component}"), "agent.toml does not name it", todo))
}
