//! The commands about replicas, and what they share: finding a component's replicas, signing an order, and waiting for it.

pub(crate) mod drain;
pub(crate) mod members;
pub(crate) mod moving;
pub(crate) mod rebalance;
pub(crate) mod recommend;
pub(crate) mod scale;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_api::calls::Call;
use groundswell_api::messages::AgentStatus;
use groundswell_explain::replicas::{name, problems};
use groundswell_protocol::bounds::DIRECTIVES_MAX;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::fit::Offer;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::{Demand, Directive};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences;
use groundswell_release::keys::sign_statement;
use groundswell_release::nearest::nearest;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::spinner;
use groundswell_units::clock::unix_seconds;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::operator::{COUNTER_MAX, keys_and_documents};
use crate::options::AudienceArgs;
use crate::own_bundle::LocalBundleArgs;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// A problem that lasts so long ends a wait.
const PROBLEM_PATIENCE: Duration = Duration::from_secs(15);
const WAIT_MAX: Duration = Duration::from_secs(30 * 60);

/// The replicas of a component.
#[derive(Args, Debug)]
pub(crate) struct GroupArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    pub(crate) component: ComponentName,
    #[command(flatten)]
    pub(crate) audience: AudienceArgs,
}

impl GroupArgs {
    pub(crate) fn find<'a>(&self, status: &'a Status, what: &str) -> Result<&'a GroupStatus, CliError> {
        let all = &status.placement.groups;
        let audience = self.audience.select();
        let own: Vec<&GroupStatus> = all.iter().filter(|group| group.component == self.component).collect();
        let exact = own.iter().find(|group| group.audience.is_same_as(&audience) && !audience.is_everybody());
        let within: Vec<_> = own.iter().filter(|group| audience.covers(&group.audience)).collect();
        let whole = own.iter().find(|group| group.audience.is_everybody() && audience.is_everybody());
        if let Some(group) = exact.or(whole).or(within.first().copied().filter(|_| within.len() == 1)) {
            return Ok(group);
        }
        if own.is_empty() {
            let names: Vec<&str> = status.rollouts.iter().map(|one| one.component.as_str()).collect();
            let (why, todo) = match nearest(self.component.as_str(), &names) {
                _ if names.contains(&self.component.as_str()) => {
                    ("has no replicas", "write replicas = 3 in its definition, and deploy that".to_owned())
                }
                Some(near) => ("is no component of this fleet", format!("did you mean {near}?")),
                None => ("is no component of this fleet", "`swell status` lists them".to_owned()),
            };
            return Err(CliError::new(Code::NotFound, what, format!("{} {why}", self.component), todo));
        }
        let names: Vec<String> = own.iter().map(|group| audiences::describe(&group.audience)).collect();
        let why = format!("{} has replicas for {}", self.component, names.join(", and for "));
        Err(CliError::new(Code::Usage, what, why, "choose one with --ring, --zone, --class or --label"))
    }
}

/// The agent's status, once a grantor has said where all replicas are.
pub(crate) fn informed_status(daemon: &Daemon, what: &str, context: &Context) -> Result<Status, CliError> {
    let began = Instant::now();
    let _spinner = spinner("asking where the replicas are", context.screen);
    loop {
        let status = daemon.status()?.node;
        let Some(group) =
            status.placement.groups.iter().find(|group| !group.is_complete || !group.has_majority)
        else {
            return Ok(status);
        };
        if began.elapsed() >= PROBLEM_PATIENCE.mul_f64(1.5) {
            let why = problems(&status.placement, [group], &context.wording(&status)).join("; ");
            return Err(CliError::new(
                Code::Unreachable,
                what,
                why,
                "start those machines, or retire lost ones",
            ));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

/// Of those that answer.
pub(crate) fn offers_of(daemon: &Daemon, machines: &[NodeId]) -> BTreeMap<NodeId, Offer> {
    let answers = daemon.call_each::<Option<Offer>>(machines, &Call::Offer).into_iter();
    answers.filter_map(|(node, answer)| Some((node, answer.ok()??))).collect()
}

/// Signs a directive as an operator, and submits it.
pub(crate) fn direct(
    daemon: &Daemon,
    (demand, is_lifted, reason): (Demand, bool, &str),
    own: &LocalBundleArgs,
    what: &str,
    context: &Context,
) -> Result<Directive, CliError> {
    let AgentStatus { node: status, version, .. } = daemon.status()?;
    if version.parse().is_ok_and(|version: AgentVersion| version < AgentVersion::DEPLOY) {
        let why = format!("the agent has version {version}, and this needs {}", AgentVersion::DEPLOY);
        return Err(CliError::new(Code::Refused, what, why, "update it, or name a newer one with --agent"));
    }
    let (keys, bundle) = keys_and_documents(own, daemon, status.fleet, context)?;
    let policy = bundle.newest_policy();
    let signers = choose_signers(policy, RoleName::Operator, &keys, what)?;
    if status.policy < policy.version {
        daemon.submit_bundle(&bundle)?;
    }
    let refused = |why: String, todo| CliError::new(Code::Refused, what, why, todo);
    let reason = reason.to_owned();
    let wanted = Directive { register: 0, policy: policy.version, counter: 0, demand, is_lifted, reason };
    let mut known = status.placement.directives;
    for directive in &mut known {
        // Its register is free again.
        directive.is_lifted |=
            matches!(directive.demand, Demand::Silence { until, .. } if until <= unix_seconds());
    }
    let placed = wanted.place(&known).filter(|placed| placed.counter <= COUNTER_MAX);
    let directive = placed.ok_or_else(|| {
        refused(
            format!("the agent reports {DIRECTIVES_MAX} orders in force, or endless changes"),
            "lift some drains",
        )
    })?;
    let fact = sign_statement(bundle.fleet(), Statement::Directive(directive.clone().into()), &signers)?;
    daemon.submit_fact(&fact.signed)?;
    if !daemon.status()?.node.placement.directives.contains(&directive) {
        return Err(refused(
            "another operator gave an order at the same moment".to_owned(),
            "see `swell status`, and repeat it",
        ));
    }
    Ok(directive)
}

/// Waits until no group is `awaited`. Gives up on a problem that lasts; what was ordered stays in force then.
pub(crate) fn wait_for(
    daemon: &Daemon,
    (label, what): (&str, &str),
    context: &Context,
    awaited: impl Fn(&GroupStatus) -> bool,
) -> Result<Status, CliError> {
    let began = Instant::now();
    let mut well_at = Instant::now();
    let _spinner = spinner(label, context.screen);
    loop {
        let status = daemon.status()?.node;
        let is_known = status.placement.told_by.is_some();
        let groups: Vec<_> = status
            .placement
            .groups
            .iter()
            .filter(|one| !is_known || !one.is_complete || awaited(one))
            .collect();
        let (wording, Some(first)) = (context.wording(&status), groups.first()) else { return Ok(status) };
        if groups.iter().any(|group| problems(&status.placement, [*group], &wording).is_empty()) {
            well_at = Instant::now();
        }
        if well_at.elapsed() >= PROBLEM_PATIENCE || began.elapsed() >= WAIT_MAX {
            let why = problems(&status.placement, groups.iter().copied(), &wording).join("; ");
            let why =
                if why.is_empty() { format!("{} is not ready after half an hour", name(first)) } else { why };
            return Err(CliError::new(
                Code::Waiting,
                what,
                why,
                "the fleet keeps trying; `swell status` shows how it goes",
            ));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}
