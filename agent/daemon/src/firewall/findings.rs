//! Tells operators of rejected connections, and of policies that do not hold in full.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use groundswell_api::reports::TroubleKind;
use groundswell_components::tenants::Tenant;
use groundswell_components::unfit::Unfit;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;
use groundswell_running::firewall::FirewallError;
use groundswell_units::formatting;

use super::known::{AllTenants, Known, Member};
use super::plan::{Client, Rejection};
use crate::finding::Finding;

/// A rejection is shown for so long after the last of its kind.
const SHOWN_FOR: Duration = Duration::from_secs(600);
const NAMED_MAX: usize = 4;

struct Count {
    packets: u64,
    last_at: Instant,
}

#[derive(Default)]
pub(super) struct Rejections(BTreeMap<Rejection, Count>);

impl Rejections {
    pub(super) fn add(&mut self, rejection: &Rejection, packets: u64) {
        self.0.retain(|_, count| count.last_at.elapsed() < SHOWN_FOR);
        let before = self.0.get(rejection).map_or(0, |count| count.packets);
        self.0.insert(rejection.clone(), Count { packets: before + packets, last_at: Instant::now() });
    }

    /// Forgets the clients that have been admitted or removed.
    pub(super) fn keep_only(&mut self, possible: &[Rejection]) {
        self.0.retain(|rejection, _| possible.contains(rejection));
    }
}

pub(super) fn list(
    tenants: &AllTenants,
    known: &Known,
    rejections: &Rejections,
    failure: Option<&FirewallError>,
) -> Vec<Finding> {
    let failure = failure.map(|error| Unfit::Firewall(error.clone()).to_string());
    let mut findings = Vec::new();
    for (component, tenant) in tenants.iter().filter(|(_, tenant)| tenant.policies().next().is_some()) {
        if let Some(why) = failure.clone().or_else(|| unfiltered_machines(tenant, known)) {
            findings.push(Finding { kind: TroubleKind::Unenforced, component: component.clone(), why });
        }
    }

    let mut by_server: BTreeMap<&ComponentName, Vec<String>> = BTreeMap::new();
    for (rejection, count) in rejections.0.iter().filter(|(_, count)| count.last_at.elapsed() < SHOWN_FOR) {
        let entry = format!(
            "{} to port {} ({})",
            describe(&rejection.client),
            rejection.port,
            formatting::count(count.packets, "packet")
        );
        by_server.entry(&rejection.server).or_default().push(entry);
    }
    for (component, entries) in by_server {
        let why = format!("from {}", shorten(entries));
        findings.push(Finding { kind: TroubleKind::Rejected, component: component.clone(), why });
    }
    findings
}

fn unfiltered_machines(tenant: &Tenant, known: &Known) -> Option<String> {
    let outward = tenant.all_ports().filter(|port| !port.address.ip().is_loopback());
    let mut policies: Vec<_> = outward.filter_map(|port| port.policy.as_ref()).collect();
    // Most machines of an environment never connect. One that does shows among the rejections.
    policies.retain(|policy| !policy.environment);
    let mut unfiltered = BTreeSet::new();
    let mut kept_out = BTreeSet::new();
    let mut unknown = BTreeSet::new();
    for (node, member) in &known.members {
        for policy in policies.iter().filter(|policy| known.admits(policy, node)) {
            if !member.brings_strangers(policy) || is_in_range(member, policy) {
                continue;
            }
            if policy.is_strict {
                kept_out.insert(member.name.clone());
            } else if member.addresses().is_empty() {
                unknown.insert(member.name.clone());
            } else {
                unfiltered.insert(member.name.clone());
            }
        }
    }
    let todo = "run the agent there as root, and install nftables";
    if !kept_out.is_empty() {
        return Some(format!(
            "{} cannot connect, since others could connect from there too: {todo}, or add the address to `from`",
            shorten(Vec::from_iter(kept_out))
        ));
    }
    if !unknown.is_empty() {
        return Some(format!(
            "{} cannot connect, for lack of a known address: {todo}",
            shorten(Vec::from_iter(unknown))
        ));
    }
    if !unfiltered.is_empty() {
        return Some(format!("every program on {} can connect: {todo}", shorten(Vec::from_iter(unfiltered))));
    }
    None
}

fn is_in_range(member: &Member, policy: &NetworkPolicy) -> bool {
    member.addresses().into_iter().any(|address| policy.networks.iter().any(|range| range.contains(address)))
}

fn describe(client: &Client) -> String {
    match client {
        Client::Application(name) => format!("the application {name}"),
        Client::OtherUser => "a user without an application".to_owned(),
        Client::Guest => "a container or guest without an application".to_owned(),
        Client::Machine { name, other_environment: None } => format!("the machine {name}"),
        Client::Machine { name, other_environment: Some(ring) } => format!("the machine {name} in {ring}"),
        Client::Unconfirmed { name } => format!("the machine {name}, until its agent answers,"),
        Client::Unfiltered { name } => format!("the machine {name}, until its agent can use nftables,"),
        Client::BehindNat { name, address } => format!("{address}, which {name} shares with another machine"),
    }
}

fn shorten(mut entries: Vec<String>) -> String {
    if entries.len() > NAMED_MAX {
        let rest = entries.split_off(NAMED_MAX).len();
        entries.push(format!("and {rest} more"));
    }
    entries.join(", ")
}
