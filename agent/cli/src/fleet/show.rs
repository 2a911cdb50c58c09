//! `swell fleet show`: prints the policy and the census of a fleet directory.

use std::collections::BTreeSet;
use std::fmt::Write;

use clap::Args;
use groundswell_explain::describe::KINDS;
use groundswell_operations::context::Context;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::limits::{Approval, ReleaseLimits};
use groundswell_protocol::trust::plan::Rung;
use groundswell_protocol::trust::policy::{FleetId, Role};
use groundswell_protocol::trust::scope::NamedKey;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys;
use groundswell_release::labels::own_labels;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::roles::KeyRole;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, seconds, thousandths, when};
use serde::Serialize;

use super::lines::render_named_keys;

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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    named_keys: Vec<NamedKey>,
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

pub(super) fn run(context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let directory = &context.directory;
    let bundle = directory.read_bundle()?;
    let here = match keys::read_all(&directory.keys_path()) {
        Ok(keys) => keys.iter().map(|(_, key)| key.public()).collect(),
        // The directory has only the bundle, as on a node.
        Err(problem) if problem.kind == ProblemKind::NotFound => BTreeSet::new(),
        Err(problem) => return Err(problem),
    };
    let report = FleetReport::new(&bundle, &here);
    Ok(CommandOutput::new(render(&report, &context.names(), screen), &report))
}

impl FleetReport {
    fn new(bundle: &FleetBundle, here: &BTreeSet<PublicKey>) -> Self {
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
            needs_agent: bundle.needs_agent(),
            limits: policy.limits.clone(),
            roles: KeyRole::all().filter_map(role).collect(),
            named_keys: policy.named_keys.clone(),
            census: bundle.census().map(|census| census.version),
            nodes: bundle.census().map(|census| census.enrolments()).unwrap_or_default(),
        }
    }
}

fn describe_limits(limits: &ReleaseLimits) -> String {
    let mut parts = Vec::new();
    push_list(&mut parts, "waves of at most", limits.ladder.iter().map(describe_rung));
    parts.extend(describe_times(limits.trial_s, limits.bake_s));
    let kinds = KINDS.iter().filter(|(name, kind)| limits.kinds.contains(kind) && *name != "system");
    push_list(&mut parts, "kinds", kinds.map(|(name, _)| (*name).to_owned()));
    push_list(&mut parts, "programs run as", limits.users.iter().cloned());
    push_list(&mut parts, "approvals:", limits.approvals.iter().map(describe_approval));
    parts.join("; ")
}

/// Adds a part like `kinds service, model`, unless there are no values.
fn push_list(parts: &mut Vec<String>, name: &str, values: impl Iterator<Item = String>) {
    let values: Vec<String> = values.collect();
    if !values.is_empty() {
        parts.push(format!("{name} {}", values.join(", ")));
    }
}

fn describe_rung(rung: &Rung) -> String {
    match *rung {
        Rung::Nodes(nodes) => nodes.to_string(),
        Rung::Permille(permille) => format!("{} %", thousandths(u64::from(permille) * 100)),
    }
}

fn describe_approval(approval: &Approval) -> String {
    format!("{} ({} of {} keys)", approval.name, approval.threshold, approval.keys.len())
}

fn describe_times(trial_s: u32, bake_s: u32) -> Vec<String> {
    let mut parts = Vec::new();
    if trial_s > 0 {
        parts.push(format!("a trial of {} at least", seconds(trial_s)));
    }
    if bake_s > 0 {
        parts.push(format!("a bake of {} at least", seconds(bake_s)));
    }
    parts
}

fn describe_emergency(emergency: &Emergency) -> String {
    let times = describe_times(emergency.trial_s, emergency.bake_s);
    let times = if times.is_empty() { "any times".to_owned() } else { times.join("; ") };
    let windows =
        if emergency.outside_windows { "also outside their windows" } else { "only inside their windows" };
    format!("any waves; {times}; {windows}")
}

fn render(report: &FleetReport, names: &Admitted, screen: Screen) -> String {
    render_policy(report, screen)
        + &render_signers(report)
        + &render_named_keys(&report.named_keys)
        + &render_census(report, names, screen)
}

fn render_policy(report: &FleetReport, screen: Screen) -> String {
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

    if let Some(limits) = &report.limits {
        let described = describe_limits(limits);
        if !described.is_empty() {
            let _ = writeln!(text, "limits  for every release: {described}");
        }
        if let Some(is_allowed) = limits.run {
            let who = if is_allowed { "each machine decides" } else { "forbidden" };
            let _ = writeln!(text, "limits  for `swell run` and `swell forward`: {who}");
        }
        if let Some(emergency) = &limits.emergency {
            let _ = writeln!(text, "limits  for critical releases: {}", describe_emergency(emergency));
        }
    }
    text
}

fn render_signers(report: &FleetReport) -> String {
    let mut text = String::new();
    for role in &report.roles {
        let mut keys = Vec::new();
        for key in &role.keys {
            let named = report.named_keys.iter().find(|named| named.key == *key);
            let name = named.map(|named| format!(" {}", named.name)).unwrap_or_default();
            let place = if role.here.contains(key) { " (here)" } else { "" };
            keys.push(format!("{key}{name}{place}"));
        }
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
    text
}

fn render_census(report: &FleetReport, names: &Admitted, screen: Screen) -> String {
    let Some(census) = report.census else {
        return "members none: enrol machines with `swell fleet enrol`\n".to_owned();
    };
    let electors = report.nodes.iter().filter(|node| node.elector).count();
    let heading = format!(
        "members version {census}: {}, {}\n",
        count(report.nodes.len() as u64, "machine"),
        count(electors as u64, "voter")
    );
    let rows: Vec<_> = report.nodes.iter().map(|node| member_row(node, names)).collect();
    heading
        + &table(screen, ["NAME", "NODE", "ZONE", "ENVIRONMENT", "CLASS", "VOTER", "CUSTOM LABELS"], &rows)
}

fn member_row(node: &Enrolment, names: &Admitted) -> [String; 7] {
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
}
