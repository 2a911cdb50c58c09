//! What a deployment says when it ends, in words and as JSON.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;

use groundswell_operations::context::Context;
use groundswell_operations::deploy::plan::Plan;
use groundswell_operations::deploy::{Address, Outcome, Part};
use groundswell_operations::following::{Followed, MACHINES_SHOWN};
use groundswell_operations::ingress::endpoints::Endpoint;
use groundswell_operations::members::describe_members;
use groundswell_operations::publishing::Shipment;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::literal;
use serde::Serialize;

use crate::following;
use crate::options::next;
use crate::release::render_unsigned;

pub(super) const DRY_RUN: &str = "nothing was signed, since this is a dry run\n";

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Unchanged,
    DryRun,
    /// It needs more signatures.
    Unsigned,
    Published,
}

impl State {
    /// A dry run has no shipment.
    pub(super) fn of(plan: &Plan, shipment: Option<&Shipment>) -> Self {
        match shipment {
            _ if plan.releases.is_empty() => Self::Unchanged,
            None => Self::DryRun,
            Some(Shipment::Unsigned { .. }) => Self::Unsigned,
            Some(_) => Self::Published,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Report<'a> {
    state: State,
    releases: Vec<ReleaseReport<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    unchanged: &'a [ComponentName],
    /// Where it waits for more signatures.
    directory: Option<&'a PathBuf>,
    endpoints: &'a BTreeSet<Endpoint>,
    warnings: Vec<&'a String>,
    /// How the rollout has gone, if it was followed.
    result: Option<&'a Followed>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    hosts: &'a [Address],
}

#[derive(Serialize)]
struct ReleaseReport<'a> {
    component: &'a ComponentName,
    version: &'a str,
    rollout: RolloutId,
    bytes: u64,
    delta_bytes: Option<u64>,
    #[serde(flatten)]
    part: &'a Part,
}

impl<'a> Report<'a> {
    /// A dry run has no outcome.
    pub(super) fn of(plan: &'a Plan, outcome: Option<&'a Outcome>) -> Self {
        let mut releases = Vec::new();
        for planned in &plan.releases {
            let manifest = planned.manifest();
            releases.push(ReleaseReport {
                component: &manifest.component,
                version: &manifest.version,
                rollout: planned.part.release.rollout,
                bytes: manifest.bytes,
                delta_bytes: manifest.deltas.first().map(|delta| delta.bytes),
                part: &planned.part,
            });
        }
        let shipment = outcome.map(|outcome| &outcome.shipment);
        Self {
            state: State::of(plan, shipment),
            releases,
            unchanged: &plan.unchanged,
            directory: shipment.and_then(Shipment::directory),
            endpoints: &plan.endpoints,
            warnings: plan
                .warnings
                .iter()
                .chain(outcome.into_iter().flat_map(|outcome| &outcome.warnings))
                .collect(),
            result: shipment.and_then(Shipment::followed),
            hosts: outcome.map(|outcome| outcome.hosts.as_slice()).unwrap_or_default(),
        }
    }
}

/// With `--json` there is only one report, at the end.
pub(super) fn show_unless_json(text: String, screen: Screen) -> Result<(), Problem> {
    if screen.json {
        return Ok(());
    }
    screen.show(&CommandOutput::new(text, &()))
}

pub(super) fn describe(plan: &Plan, outcome: &Outcome, context: &Context, screen: Screen) -> String {
    let mut text = describe_shipment(&outcome.shipment, context, screen);
    text += &render_warnings(&outcome.warnings, screen);
    for (component, address) in &outcome.addresses {
        let owner = if plan.releases.len() > 1 { format!(" ({component})") } else { String::new() };
        let reach = if address.is_loopback { ", only on its own machines" } else { "" };
        let _ = writeln!(text, "address {}{owner}{reach}", screen.strong(&literal(&address.text)));
    }
    text + &describe_hosts(&outcome.hosts, context, screen)
}

pub(super) fn describe_shipment(shipment: &Shipment, context: &Context, screen: Screen) -> String {
    match shipment {
        Shipment::Unsigned { directory, signatures } => {
            render_unsigned(directory, signatures) + " && swell rollout wait\n"
        }
        Shipment::UnderWay(rollouts) => match rollouts.last() {
            Some(last) => next(&format!("rollout wait {}", last.0.short()), context, screen),
            None => String::new(),
        },
        Shipment::Followed(followed) => following::describe(followed, context, screen),
    }
}

fn describe_hosts(addresses: &[Address], context: &Context, screen: Screen) -> String {
    let mut text = String::new();
    for address in addresses {
        let url = screen.strong(&address.url);
        let _ = if address.is_served {
            writeln!(text, "{} {url}", screen.good("serves "))
        } else {
            writeln!(text, "{} {url} does not work yet", screen.warn("waits  "))
        };
        if !address.is_served && address.obstacles.is_empty() {
            text += "        all its ingresses are off\n";
        }
        for (why, fronts) in address.obstacles.iter().take(MACHINES_SHOWN) {
            let _ = writeln!(text, "        not on {}: {why}", describe_members(fronts, &context.names()));
        }
    }
    if addresses.iter().any(|address| !address.is_served) {
        text += "        the machines keep trying\n";
        text += &next("status", context, screen);
    }
    text
}
