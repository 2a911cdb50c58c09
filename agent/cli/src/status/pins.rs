//! The lines of `swell status` about pins, and the urgent releases that they block.

use std::fmt::Write;

use groundswell_explain::describe::gates::{PIN_ENDS_SOON_S, describe_pin, pins_in_force, pins_of, urgency};
use groundswell_explain::{Wording, unpin_command};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::truncated_list;

const COMMANDS_SHOWN: usize = 4;

/// At most `most` pins, the first to end first. Empty without pins.
pub(super) fn render(status: &Status, wording: &Wording, most: usize, screen: Screen) -> String {
    let pins = pins_in_force(status);
    let mut text = String::new();
    for pin in pins.iter().take(most).map(|one| &one.pin) {
        let line = match pin.until < wording.now + PIN_ENDS_SOON_S {
            true => screen.warn(&format!("{}; it ends within a day", wording.pin(pin))),
            false => wording.pin(pin),
        };
        let _ = writeln!(text, "pin     {line}");
    }
    if pins.len() > most {
        let _ = writeln!(
            text,
            "pin     {}",
            screen.faint(&format!("and {} more: `swell pins` shows them", pins.len() - most))
        );
    }
    for rollout in &status.rollouts {
        let blocking = pins_of(status, rollout);
        let Some(urgency) = urgency(rollout).filter(|_| !blocking.is_empty()) else { continue };
        let pin = |one: &&PinStatus| {
            format!(
                "{} ({})",
                describe_pin(&one.pin, |node| wording.machine(node)),
                unpin_command(&one.pin, wording)
            )
        };
        let blocking: Vec<String> = blocking.iter().map(pin).collect();
        let line = format!(
            "the {urgency} {} {}: {}",
            rollout.component,
            rollout.version,
            truncated_list(&blocking, COMMANDS_SHOWN)
        );
        let _ = writeln!(text, "blocked {}", screen.bad(&line));
    }
    if text.is_empty() { text } else { format!("\n{text}") }
}
