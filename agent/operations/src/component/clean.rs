//! Removes old versions from one machine.

use groundswell_api::calls::permit::Order;
use groundswell_api::versions::{CleanReport, CleanRequest};
use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::{bytes, count};

use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::members::Machine;
use crate::operation::Operation;
use crate::orders::FleetView;

pub struct Clean {
    pub request: CleanRequest,
    /// A member by name or id. Without it, the agent's own machine is cleaned, which needs no key.
    pub machine: Option<String>,
    pub reason: String,
}

impl Operation for Clean {
    /// The member, if one was named.
    type Facts = Option<Machine>;
    type Plan = Outline;
    type Outcome = CleanReport;

    fn gather(&self, context: &Context) -> Result<Option<Machine>, Problem> {
        let Some(text) = &self.machine else { return Ok(None) };
        FleetView::new(context.daemon()?.status()?, context).member(text).map(Some)
    }

    fn plan(&self, member: &Option<Machine>) -> Result<Outline, Problem> {
        let CleanRequest { component, dry_run, versions, .. } = &self.request;
        let machine = member.as_ref().map_or_else(|| "this machine".to_owned(), Machine::to_string);
        let which = if *versions == Some(0) { "all old versions" } else { "the surplus old versions" };
        let whose = component.as_ref().map(|name| format!(" of {name}")).unwrap_or_default();
        let step = if *dry_run {
            format!("{machine} lists its versions{whose}, and removes none")
        } else {
            format!(
                "{machine} removes {which}{whose}, except those that a rollback or a rollout needs; nothing is interrupted"
            )
        };
        let signs = member.iter().map(|_| "1 order".to_owned()).collect();
        Ok(Outline { steps: vec![step], signs, ..Outline::default() })
    }

    fn apply(
        &self,
        _: &Outline,
        member: &mut Option<Machine>,
        context: &Context,
    ) -> Result<CleanReport, Problem> {
        let Some(machine) = &*member else {
            let _spinner = context.observer.spinner("cleaning");
            return context.machine_daemon()?.request(async |client| client.clean(&self.request).await);
        };
        let daemon = context.daemon()?;
        let keys = context.keys(RoleName::Operator)?;
        let what = format!("cannot clean {machine}");
        let order = Order::Clean { request: self.request.clone() };
        let authority = Authority::Operator(&keys, &self.reason);
        Courier { context, daemon: &daemon, authority, what: &what }.give(machine, order, "cleaning")
    }
}

pub fn summary(report: &CleanReport) -> String {
    let removed = report.versions.iter().filter(|version| version.removed).count() as u64;
    let versions = count(removed, "version");
    let freed = bytes(report.freed_bytes);
    if removed == 0 {
        "no version to remove".to_owned()
    } else if report.dry_run {
        format!("would remove {versions} and free {freed}")
    } else {
        format!("removed {versions} and freed {freed}")
    }
}
