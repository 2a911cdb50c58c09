//! The lines of a rollout's details about its rings, canary, watch, window and pins.

use groundswell_api::messages::AgentStatus;
use groundswell_api::rollouts::describe_ring;
use groundswell_explain::describe::gates::{describe_pin, pin_ends_soon, pins_in_force, pins_of, urgency};
use groundswell_explain::describe::release_name;
use groundswell_explain::model::rollouts::blocked_by_pins;
use groundswell_explain::{Wording, canary, clock_warning, watch};
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::status::gates::{PinStatus, RingState, RingStatus, WindowStatus};
use groundswell_units::formatting::roughly;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

use super::palette::Palette;
use super::text::cut;

const LABEL_COLUMNS: usize = 7;

/// Returns the time that the agent goes by, in Unix seconds.
fn now(status: &AgentStatus) -> u64 {
    status.node.clock.now.unwrap_or(status.now_unix_ms / 1000)
}

fn time_left(until: u64, status: &AgentStatus) -> String {
    roughly(until.saturating_sub(now(status)))
}

/// Returns at most one line each for watch, rings, canary, pins and window, the most important first.
pub(super) fn lines(
    status: &AgentStatus,
    rollout: &RolloutStatus,
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let wording = Wording::of(&status.node);
    let watch_style = if watch::failed_on(rollout).is_empty() { palette.dim() } else { palette.bad() };
    let gates = [
        ("watch", watch::summary(rollout, &wording.names).map(|text| Span::styled(text, watch_style))),
        ("rings", describe_rings(&rollout.gates.rings)),
        ("canary", canary::describe(rollout, &wording).map(Span::raw)),
        ("pinned", describe_pins(status, rollout, palette)),
        ("window", describe_window(status, &rollout.gates.windows, palette)),
    ];
    let mut lines = Vec::new();
    for (label, text) in gates {
        let Some(text) = text else { continue };
        lines.push(Line::from(vec![
            Span::styled(format!("{label:LABEL_COLUMNS$}"), palette.dim()),
            Span::styled(cut(&text.content, columns.saturating_sub(LABEL_COLUMNS)), text.style),
        ]));
    }
    lines
}

fn describe_rings(rings: &[RingStatus]) -> Option<Span<'static>> {
    if rings.is_empty() {
        return None;
    }
    // Only the last that has passed is shown, so that the present one fits.
    let first = rings.iter().rposition(|ring| ring.state == RingState::Passed).unwrap_or(0);
    let mut parts = Vec::new();
    for ring in &rings[first..] {
        let mut part = format!("{}: {}", ring.plan.name, describe_ring(ring));
        if let Some(left_ms) = ring.soak_left_ms {
            part += &format!(", {} left", roughly(left_ms / 1000));
        }
        parts.push(part);
    }
    Some(Span::raw(parts.join(" › ")))
}

fn describe_pins(status: &AgentStatus, rollout: &RolloutStatus, palette: Palette) -> Option<Span<'static>> {
    let pins = pins_of(&status.node, rollout);
    let first = pin_text(pins.first()?, status);
    let text = if pins.len() > 1 { format!("{} pins; {first}", pins.len()) } else { first };
    let style = if urgency(rollout).is_some() { palette.bad() } else { palette.busy() };
    Some(Span::styled(text, style))
}

/// Describes the closed window that opens next, or else the open one that closes next.
fn describe_window(
    status: &AgentStatus,
    windows: &[WindowStatus],
    palette: Palette,
) -> Option<Span<'static>> {
    let next =
        windows.iter().min_by_key(|window| (window.open, window.changes_at.is_none(), window.changes_at))?;
    let mut text = if next.open { "open" } else { "closed" }.to_owned();
    if windows.iter().any(|window| window.open != next.open) {
        text += " in some zones";
    }
    if let Some(at) = next.changes_at {
        let change = if next.open { "closes" } else { "opens" };
        text += &format!(", {change} in {}", time_left(at, status));
    }
    let style = if next.open { Style::new() } else { palette.busy() };
    Some(Span::styled(text, style))
}

fn pin_text(signed: &PinStatus, status: &AgentStatus) -> String {
    let pin = &signed.pin;
    format!(
        "{} for {} more: {}",
        describe_pin(pin, PublicKey::short),
        time_left(pin.until, status),
        pin.reason
    )
}

/// Says for the Fleet panel how many pins there are, and when the first ends.
pub(super) fn pins_line(status: &AgentStatus, palette: Palette) -> Option<Line<'static>> {
    let pins = pins_in_force(&status.node);
    let next = &pins.first()?.pin;
    let until = next.until;
    let text = match pins.len() {
        1 => format!("‖ 1 pin, ends in {}", time_left(until, status)),
        several => format!("‖ {several} pins, next ends in {}", time_left(until, status)),
    };
    let style = if pin_ends_soon(next, now(status)) { palette.busy() } else { palette.dim() };
    Some(Line::styled(text, style))
}

/// Warns of an urgent release that pins block, or else of wrong clocks.
pub(super) fn alarm(status: &AgentStatus) -> Option<String> {
    let releases = blocked_by_pins(&status.node);
    let Some(blocked) = releases.first() else { return clock_warning(&status.node) };
    let name = release_name(blocked.rollout);
    let pin = pin_text(blocked.pins[0], status);
    Some(format!("Pins block the {} {name}: {pin}. See `swell pins`.", blocked.urgency))
}
