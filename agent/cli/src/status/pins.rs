//! The lines of `swell status` about pins, and the urgent releases that they block.

use std::fmt::Write;

use groundswell_explain::describe::gates::{describe_pin, pin_ends_soon, pins_in_force};
use groundswell_explain::describe::release_name;
use groundswell_explain::model::rollouts::{BlockedRelease, blocked_by_pins};
use groundswell_explain::{Wording, unpin_command};
use groundswell_protocol::node::status::Status;
use groundswell_protocol::node::status::gates::PinStatus;
use groundswell_terminal::screen::Screen;
use groundswell_units::formatting::truncated_list;

use super::layout::{paragraph, split_shown};

const COMMANDS_SHOWN: usize = 4;

/// Lists at most `most` pins in the order in which they end, and then what they block.
pub(super) fn render(status: &Status, wording: &Wording, most: usize, screen: Screen) -> String {
    let pins = pins_in_force(status);
    let (shown, hidden) = split_shown(&pins, most);

    let mut text = String::new();
    for PinStatus { pin, .. } in shown {
        let mut line = wording.pin(pin);
        if pin_ends_soon(pin, wording.now) {
            line = screen.warn(&format!("{line}; it expires within a day"));
        }
        let _ = writeln!(text, "pin     {line}");
    }
    if !hidden.is_empty() {
        let hint = format!("and {} more: `swell pins` shows them", hidden.len());
        let _ = writeln!(text, "pin     {}", screen.faint(&hint));
    }
    for blocked in blocked_by_pins(status) {
        let _ = writeln!(text, "blocked {}", screen.bad(&describe_blocked(&blocked, wording)));
    }
    paragraph(&text)
}

fn describe_blocked(blocked: &BlockedRelease<'_>, wording: &Wording) -> String {
    let mut pins = Vec::new();
    for PinStatus { pin, .. } in &blocked.pins {
        let effect = describe_pin(pin, |node| wording.machine(node));
        pins.push(format!("{effect} ({})", unpin_command(pin, wording)));
    }
    let name = release_name(blocked.rollout);
    format!("the {} {name}: {}", blocked.urgency, truncated_list(&pins, COMMANDS_SHOWN))
}
