//! `swell pins`: lists pins with the time left, and the releases that they block.

use std::collections::BTreeMap;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::{PIN_ENDS_SOON_S, pins_in_force, pins_of, urgency};
use groundswell_operations::context::Context;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::pin::{Keeps, Machines};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{count, truncated_list};
use serde::Serialize;

const RELEASES_SHOWN: usize = 3;

/// Lists pins, in the order in which they expire
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell pins
  swell pins --all --json")]
pub struct PinsArgs {
    /// Also list expired and lifted pins, until newer pins replace them
    #[arg(long)]
    all: bool,
}

#[derive(Serialize)]
struct PinsReport<'a> {
    pins: Vec<PinReport<'a>>,
}

#[derive(Serialize)]
struct PinReport<'a> {
    #[serde(flatten)]
    pin: &'a PinStatus,
    blocks: Vec<RolloutId>,
}

pub(crate) fn run(args: &PinsArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let status = context.daemon()?.live_status()?.node;
    let mut pins = pins_in_force(&status);
    if args.all {
        pins.extend(status.pins.iter().filter(|entry| !entry.in_force));
    }

    let wording = context.wording(&status);
    let blocked = blocked_by_register(&status);
    let mut rows = Vec::new();
    let mut reports = Vec::new();
    for entry in &pins {
        let rollouts = blocked.get(&entry.pin.register).map(Vec::as_slice).unwrap_or_default();
        rows.push(row(entry, rollouts, &wording));
        reports
            .push(PinReport { pin: entry, blocks: rollouts.iter().map(|rollout| rollout.rollout).collect() });
    }

    let soon = wording.now + PIN_ENDS_SOON_S;
    let ending_soon = pins.iter().filter(|entry| entry.in_force && entry.pin.until < soon).count();
    Ok(CommandOutput::new(render(&rows, ending_soon, screen), &PinsReport { pins: reports }))
}

/// Returns the releases that each pin blocks, urgent ones first.
fn blocked_by_register(status: &Status) -> BTreeMap<u16, Vec<&RolloutStatus>> {
    let mut rollouts: Vec<&RolloutStatus> = status.rollouts.iter().collect();
    rollouts.sort_by_key(|rollout| urgency(rollout).is_none());
    let mut blocked: BTreeMap<u16, Vec<&RolloutStatus>> = BTreeMap::new();
    for rollout in rollouts {
        for entry in pins_of(status, rollout) {
            blocked.entry(entry.pin.register).or_default().push(rollout);
        }
    }
    blocked
}

fn render(rows: &[[String; 7]], ending_soon: usize, screen: Screen) -> String {
    if rows.is_empty() {
        return "nothing is pinned\n".to_owned();
    }
    let text = table(screen, ["COMPONENT", "WHERE", "KEEPS", "UNTIL", "BLOCKS", "KEY", "REASON"], rows);
    if ending_soon == 0 {
        return text;
    }
    let pins = count(ending_soon as u64, "pin");
    let warning = format!("warning: {pins} will expire within a day; `swell pin` renews one");
    format!("{text}{}\n", screen.warn(&warning))
}

fn row(entry: &PinStatus, blocked: &[&RolloutStatus], wording: &Wording) -> [String; 7] {
    let pin = &entry.pin;
    let component = pin.component.as_ref().map_or_else(|| "(all)".to_owned(), ToString::to_string);
    let machines = match &pin.machines {
        Machines::One(node) => wording.machine(node),
        Machines::Ring(ring) => format!("environment {ring}"),
        Machines::All => "everywhere".to_owned(),
    };
    let keeps = match &pin.keeps {
        Keeps::Running => "as it is".to_owned(),
        Keeps::AtMost { version, .. } => format!("at {version}"),
        Keeps::Skip { version, .. } => format!("skips {version}"),
    };
    let until = if pin.until == 0 { "lifted".to_owned() } else { wording.time(pin.until) };
    let releases: Vec<String> = blocked.iter().copied().map(describe_release).collect();
    let blocks = if releases.is_empty() { "-".to_owned() } else { truncated_list(&releases, RELEASES_SHOWN) };
    let keys: Vec<String> = entry
        .signed_by
        .iter()
        .map(|signer| signer.name.clone().unwrap_or_else(|| signer.key.short()))
        .collect();
    [component, machines, keeps, until, blocks, keys.join(", "), pin.reason.clone()]
}

fn describe_release(rollout: &RolloutStatus) -> String {
    let urgency = urgency(rollout).map(|what| format!(" ({what})")).unwrap_or_default();
    format!("{} {}{urgency}", rollout.component, rollout.version)
}
