//! `swell pins`: lists pins with the time left, and the releases that they block.

use std::collections::BTreeMap;

use clap::Args;
use groundswell_explain::Wording;
use groundswell_explain::describe::gates::{PIN_ENDS_SOON_S, pins_in_force, pins_of, urgency};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::pin::{Keeps, Machines};
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{count, truncated_list};
use serde::Serialize;

use crate::context::Context;

const RELEASES_SHOWN: usize = 3;

/// Lists pins, the first to end first
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell pins
  swell pins --all --json")]
pub struct PinsArgs {
    /// Also those that have ended or were lifted, until their places are used again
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

pub(crate) fn run(args: &PinsArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let status = super::status_with_pins(&context.daemon()?)?;
    let mut pins = pins_in_force(&status);
    pins.extend(status.pins.iter().filter(|one| args.all && !one.in_force));
    let text = render(&pins, &status, &context.wording(&status), context.screen);
    let blocked = blocked(&status);
    let blocks = |one: &PinStatus| {
        blocked.get(&one.pin.register).into_iter().flatten().map(|one| one.rollout).collect()
    };
    let report = |pin| PinReport { pin, blocks: blocks(pin) };
    Ok(CommandOutput::new(text, &PinsReport { pins: pins.into_iter().map(report).collect() }))
}

/// By register, the releases that each pin blocks, urgent ones first.
fn blocked(status: &Status) -> BTreeMap<u16, Vec<&RolloutStatus>> {
    let mut rollouts: Vec<&RolloutStatus> = status.rollouts.iter().collect();
    rollouts.sort_by_key(|rollout| urgency(rollout).is_none());
    let mut blocked: BTreeMap<u16, Vec<&RolloutStatus>> = BTreeMap::new();
    for rollout in rollouts {
        for one in pins_of(status, rollout) {
            blocked.entry(one.pin.register).or_default().push(rollout);
        }
    }
    blocked
}

fn render(pins: &[&PinStatus], status: &Status, wording: &Wording, screen: Screen) -> String {
    if pins.is_empty() {
        return "nothing is pinned\n".to_owned();
    }
    let release = |rollout: &RolloutStatus| {
        let urgency = urgency(rollout).map(|what| format!(" ({what})")).unwrap_or_default();
        format!("{} {}{urgency}", rollout.component, rollout.version)
    };
    let blocked = blocked(status);
    let row = |one: &&PinStatus| {
        let pin = &one.pin;
        let blocks: Vec<String> =
            blocked.get(&pin.register).into_iter().flatten().copied().map(release).collect();
        [
            pin.component.as_ref().map_or_else(|| "(all)".to_owned(), ToString::to_string),
            match &pin.machines {
                Machines::One(node) => wording.machine(node),
                Machines::Ring(ring) => format!("ring {ring}"),
                Machines::All => "everywhere".to_owned(),
            },
            match &pin.keeps {
                Keeps::Running => "as it is".to_owned(),
                Keeps::AtMost { version, .. } => format!("at {version}"),
                Keeps::Skip { version, .. } => format!("skips {version}"),
            },
            if pin.until == 0 { "lifted".to_owned() } else { wording.time(pin.until) },
            if blocks.is_empty() { "-".to_owned() } else { truncated_list(&blocks, RELEASES_SHOWN) },
            one.signed_by.iter().map(|signer| signer.key.short()).collect::<Vec<_>>().join(", "),
            pin.reason.clone(),
        ]
    };
    let rows: Vec<[String; 7]> = pins.iter().map(row).collect();
    let text = table(screen, ["COMPONENT", "WHERE", "KEEPS", "UNTIL", "BLOCKS", "KEY", "REASON"], &rows);
    match pins.iter().filter(|one| one.in_force && one.pin.until < wording.now + PIN_ENDS_SOON_S).count() {
        0 => text,
        soon => {
            let warning = format!(
                "warning: {} will end within a day; `swell pin` renews one",
                count(soon as u64, "pin")
            );
            format!("{text}{}\n", screen.warn(&warning))
        }
    }
}
