//! The lines of a rollout's details about its rings, window and pins.

use groundswell_api::messages::AgentStatus;
use groundswell_api::rollouts::describe_ring;
use groundswell_explain::clock_warning;
use groundswell_explain::describe::gates::{PIN_ENDS_SOON_S, describe_pin, pins_in_force, pins_of, urgency};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::status::gates::{PinStatus, RingState, RingStatus};
use groundswell_units::formatting::roughly;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

use super::palette::Palette;
use super::text::cut;

/// In Unix seconds.
fn now(status: &AgentStatus) -> u64 {
    status.node.clock.now.unwrap_or(status.now_unix_ms / 1000)
}

fn time_left(until: u64, status: &AgentStatus) -> String {
    roughly(until.saturating_sub(now(status)))
}

/// At most one line each, the most important first.
pub(super) fn lines(
    status: &AgentStatus,
    rollout: &RolloutStatus,
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    let mut add = |label: &str, text: &str, style| {
        let text = Span::styled(cut(text, columns.saturating_sub(7)), style);
        lines.push(Line::from(vec![Span::styled(format!("{label:7}"), palette.dim()), text]));
    };
    let rings = &rollout.gates.rings;
    if !rings.is_empty() {
        // Only the last that has passed is shown, so that the present one fits.
        let first = rings.iter().rposition(|ring| ring.state == RingState::Passed).unwrap_or(0);
        let ring = |ring: &RingStatus| {
            let left =
                ring.soak_left_ms.map(|left| format!(", {} left", roughly(left / 1000))).unwrap_or_default();
            format!("{}: {}{left}", ring.plan.name, describe_ring(ring))
        };
        add("rings", &rings[first..].iter().map(ring).collect::<Vec<_>>().join(" › "), Style::new());
    }
    let pins = pins_of(&status.node, rollout);
    if let Some(first) = pins.first() {
        let more = if pins.len() > 1 { format!("{} pins; ", pins.len()) } else { String::new() };
        let style = if urgency(rollout).is_some() { palette.bad() } else { palette.busy() };
        add("pinned", &format!("{more}{}", pin_text(first, status)), style);
    }
    let windows = &rollout.gates.windows;
    let next =
        windows.iter().min_by_key(|window| (window.open, window.changes_at.is_none(), window.changes_at));
    if let Some(window) = next {
        let (state, change) = if window.open { ("open", "closes") } else { ("closed", "opens") };
        let closed = windows.iter().filter(|window| !window.open).count();
        let place = if (1..windows.len()).contains(&closed) { " in some zones" } else { "" };
        let change = window.changes_at.map(|at| format!(", {change} in {}", time_left(at, status)));
        let style = if window.open { Style::new() } else { palette.busy() };
        add("window", &format!("{state}{place}{}", change.unwrap_or_default()), style);
    }
    lines
}

fn pin_text(one: &PinStatus, status: &AgentStatus) -> String {
    let pin = &one.pin;
    format!(
        "{} for {} more: {}",
        describe_pin(pin, PublicKey::short),
        time_left(pin.until, status),
        pin.reason
    )
}

/// For the Fleet panel: how many pins there are, and when the first ends.
pub(super) fn pins_line(status: &AgentStatus, palette: Palette) -> Option<Line<'static>> {
    let pins = pins_in_force(&status.node);
    let until = pins.first()?.pin.until;
    let text = match pins.len() {
        1 => format!("‖ 1 pin, ends in {}", time_left(until, status)),
        several => format!("‖ {several} pins, next ends in {}", time_left(until, status)),
    };
    Some(Line::styled(
        text,
        if until < now(status) + PIN_ENDS_SOON_S { palette.busy() } else { palette.dim() },
    ))
}

/// An urgent release that pins block, or else wrong clocks.
pub(super) fn alarm(status: &AgentStatus) -> Option<String> {
    let node = &status.node;
    let blocked = node.rollouts.iter().find_map(|rollout| {
        let urgency = urgency(rollout)?;
        let pins = pins_of(node, rollout);
        let component = &rollout.component;
        let version = &rollout.version;
        Some(format!(
            "Pins block the {urgency} {component} {version}: {}. See `swell pins`.",
            pin_text(pins.first()?, status)
        ))
    });
    blocked.or_else(|| clock_warning(node))
}
