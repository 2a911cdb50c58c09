//! `swell fleet show`: the policy and the census of a fleet directory.

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::Args;
use groundswell_explain::describe::KINDS;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::limits::{Approval, ReleaseLimits};
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::policy::{FleetId, Role};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::problem::ProblemKind;
use groundswell_release::roles::KeyRole;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::labels::own_labels;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, seconds, thousandths, when};
use serde::Serialize;

use crate::context::Context;

/// Shows who may sign what, and who belongs to the fleet
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell fleet show
  swell fleet show --dir /secure/fleet --json")]
pub struct ShowArgs;

#[derive(Serialize)]
struct FleetReport {
    fleet: FleetId,
    name: String,
    policy: u32,
    epoch: u32,
    expires: u64,
    expired: bool,
    needs_agent: AgentVersion,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<ReleaseLimits>,
    roles: Vec<RoleReport>,
    census: Option<u32>,
    nodes: Vec<Enrolment>,
}

#[derive(Serialize)]
struct RoleReport {
    role: KeyRole,
    threshold: u8,
    keys: Vec<PublicKey>,
    /// The keys whose secret key is in this directory.
    here: Vec<PublicKey>,
}

pub(super) fn run(context: &Context) -> Result<CommandOutput, CliError> {
    let directory = &context.directory;
    let bundle = directory.read_bundle()?;
    let here = match keys::read_all(&directory.keys_path()) {
        Ok(keys) => keys.iter().map(|(_, key)| key.public()).collect(),
        // The directory has only the bundle, as on a node.
        Err(problem) if problem.kind == ProblemKind::NotFound => BTreeSet::new(),
        Err(problem) => return Err(problem.into()),
    };
    let shown = FleetReport::of(&bundle, &here);
    Ok(CommandOutput::new(render(&shown, &context.names(), context.screen), &shown))
}

impl FleetReport {
    fn of(bundle: &FleetBundle, here: &BTreeSet<PublicKey>) -> Self {
        let policy = bundle.newest_policy();
        let role = |role: KeyRole| {
            let Role { keys, threshold } = role.in_policy(policy)?;
            let here = keys.iter().filter(|key| here.contains(key)).copied().collect();
            Some(RoleReport { role, threshold, keys, here })
        };
        Self {
            fleet: bundle.fleet(),
            name: policy.name.clone(),
            policy: policy.version,
            epoch: policy.epoch,
            expires: policy.expires,
            expired: policy.expires <= unix_seconds(),
            needs_agent: bundle
                .census()
                .map_or(policy.needs_agent, |census| census.needs_agent.max(policy.needs_agent)),
            limits: policy.limits.clone(),
            roles: KeyRole::all().filter_map(role).collect(),
            census: bundle.census().map(|census| census.version),
            nodes: bundle.census().map(|census| census.enrolments()).unwrap_or_default(),
        }
    }
}

fn describe_limits(limits: &ReleaseLimits) -> String {
    let size = |rung: &Rung| match *rung {
        Rung::Nodes(nodes) => nodes.to_string(),
        Rung::Permille(permille) => format!("{} %", thousandths(u64::from(permille) * 100)),
    };
    let list = |name: &str, values: Vec<String>| {
        (!values.is_empty()).then(|| format!("{name} {}", values.join(", ")))
    };
    let time = |name: &str, least: u32| (least > 0).then(|| format!("{name} of {} at least", seconds(least)));
    let approval = |one: &Approval| format!("{} ({} of {} keys)", one.name, one.threshold, one.keys.len());
    let kinds = KINDS.iter().filter(|(name, kind)| limits.kinds.contains(kind) && *name != "system");
    let kinds = kinds.map(|(name, _)| (*name).to_owned()).collect();
    let parts = [
        list("waves of at most", limits.ladder.iter().map(size).collect()),
        time("a trial", limits.trial_s),
        time("a bake", limits.bake_s),
        list("kinds", kinds),
        list("programs run as", limits.users.clone()),
        list("approvals:", limits.approvals.iter().map(approval).collect()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("; ")
}

fn describe_emergency(emergency: &Emergency) -> String {
    let times =
        ReleaseLimits { trial_s: emergency.trial_s, bake_s: emergency.bake_s, ..ReleaseLimits::default() };
    let times = Some(describe_limits(&times)).filter(|text| !text.is_empty());
    let windows =
        if emergency.outside_windows { "also outside their windows" } else { "only inside their windows" };
    format!("any waves; {}; {windows}", times.as_deref().unwrap_or("any times"))
}

fn render(report: &FleetReport, names: &Admitted, screen: Screen) -> String {
    let mut text = String::new();
    let _ = writeln!(text, "fleet   {} {}", screen.strong(&report.name), report.fleet.0);
    let expires = when(report.expires, unix_seconds());
    let expires = if report.expired {
        screen.warn(&format!("expired {expires}: nothing stops, but rotate it"))
    } else {
        format!("expires {expires}")
    };
    let _ = writeln!(text, "policy  {}, epoch {}, {expires}", report.policy, report.epoch);
    if !report.needs_agent.is_first() {
        let _ = writeln!(text, "agents  {} or later", report.needs_agent);
    }
    if let Some(limits) = report.limits.as_ref().map(describe_limits).filter(|words| !words.is_empty()) {
        let _ = writeln!(text, "limits  for every release: {limits}");
    }
    if let Some(emergency) = report.limits.as_ref().and_then(|limits| limits.emergency.as_ref()) {
        let _ = writeln!(text, "limits  for critical releases: {}", describe_emergency(emergency));
    }
    for role in &report.roles {
        let keys: Vec<String> = role
            .keys
            .iter()
            .map(|key| if role.here.contains(key) { format!("{key} (here)") } else { key.to_string() })
            .collect();
        let _ = writeln!(
            text,
            "  {:9} {} of {} must sign: {}",
            role.role.as_str(),
            role.threshold,
            keys.len(),
            keys.join(", ")
        );
    }
    for Approval { name, keys, threshold } in report.limits.iter().flat_map(|limits| &limits.approvals) {
        let keys: Vec<String> = keys.iter().map(PublicKey::to_string).collect();
        let _ =
            writeln!(text, "  approval {name}, {threshold} of {} must sign: {}", keys.len(), keys.join(", "));
    }
    let Some(census) = report.census else {
        text.push_str("census  none: enrol nodes with `swell fleet enrol`\n");
        return text;
    };
    let electors = report.nodes.iter().filter(|node| node.elector).count();
    let _ = writeln!(
        text,
        "census  {census}: {}, {}",
        count(report.nodes.len() as u64, "node"),
        count(electors as u64, "elector")
    );
    let rows: Vec<[String; 7]> = report
        .nodes
        .iter()
        .map(|node| {
            let elector = if node.elector { "yes" } else { "no" };
            [
                names.name(&node.node).unwrap_or("-").to_owned(),
                node.node.to_string(),
                node.zone.clone(),
                node.ring.clone(),
                node.class.clone(),
                elector.to_owned(),
                own_labels(node),
            ]
        })
        .collect();
    text.push_str(&table(screen, ["NAME", "NODE", "ZONE", "RING", "CLASS", "ELECTOR", "OWN LABELS"], &rows));
    text
}
