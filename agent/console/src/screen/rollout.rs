//! The rollout list and the details of the selected rollout.

use groundswell_explain::describe::gates::{describe_wait, marks};
use groundswell_explain::describe::{
    CONCERN_SERIOUS, RolloutState, describe_stage, describe_waiting, has_brief_trial, is_planned_wait,
    release_name, rule_concern,
};
use groundswell_explain::devices::machines_reached;
use groundswell_explain::model::rollouts::worst_rule;
use groundswell_explain::model::waves::current_wave;
use groundswell_explain::rules::unwatched_in;
use groundswell_explain::stops;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_units::formatting::{bytes, roughly};
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{cut, fit_name};
use super::{gates, heading, panel, waves};
use crate::model::Model;

/// From this width on, the list shows the wave.
const WIDE_COLUMNS: usize = 50;

pub(super) fn draw_list(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Rollouts", palette), palette);
    let rollouts = model.rollouts();
    if rollouts.is_empty() {
        let message = "none yet";
        frame.render_widget(Line::from(Span::styled(message, palette.dim())), inside);
        return;
    }
    let selected = model.selected().map(|rollout| rollout.rollout);
    let index = rollouts.iter().position(|rollout| Some(rollout.rollout) == selected).unwrap_or(0);
    let rows = usize::from(inside.height);
    let first = (index + 1).saturating_sub(rows);
    let lines = rollouts.iter().skip(first).take(rows).map(|rollout| {
        list_line(rollout, Some(rollout.rollout) == selected, usize::from(inside.width), palette)
    });
    frame.render_widget(Paragraph::new(Vec::from_iter(lines)), inside);
}

fn symbol_and_style(state: RolloutState, palette: Palette) -> (&'static str, Style) {
    match state {
        RolloutState::Ended(Ending::Done) => ("✓", palette.good()),
        RolloutState::Ended(Ending::Stopped) => ("■", palette.bad()),
        RolloutState::Ended(Ending::Superseded) => ("−", palette.dim()),
        RolloutState::Held => ("‖", palette.bad()),
        RolloutState::Paused | RolloutState::Waiting => ("‖", palette.busy()),
        RolloutState::GoingOn => ("►", palette.busy()),
    }
}

fn list_line(rollout: &RolloutStatus, chosen: bool, columns: usize, palette: Palette) -> Line<'static> {
    let state = RolloutState::of(rollout);
    let (symbol, style) = symbol_and_style(state, palette);
    let name = release_name(rollout);
    let wave_columns = if columns < WIDE_COLUMNS { 0 } else { 14 };
    let name_columns = columns.saturating_sub(21 + wave_columns).max(8);
    let name_style = if chosen { palette.chosen() } else { Style::new() };
    let open = machines_reached(rollout);
    let waves = rollout.targets.len();
    let wave = match rollout.ending {
        None if open > 0 => format!("wave {} of {waves}", current_wave(rollout)),
        _ => String::new(),
    };
    let mut spans = vec![
        Span::styled(if chosen { "▸ " } else { "  " }, name_style),
        Span::styled(fit_name(&name, name_columns), name_style),
        Span::styled(format!("{symbol} {:<10}", state.describe()), style),
        Span::raw(format!("{:>7}", format!("{open}/{}", rollout.members))),
    ];
    if wave_columns > 0 {
        spans.push(Span::styled(format!("  {wave}"), palette.dim()));
    }
    Line::from(spans)
}

pub(super) fn draw_details(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let Some(rollout) = model.selected() else {
        let inside = panel(frame, area, heading("Rollout", palette), palette);
        let message = "Nothing is being released: `swell release publish` begins a rollout.";
        frame.render_widget(Line::from(Span::styled(message, palette.dim())), inside);
        return;
    };
    let inside = panel(frame, area, title(rollout, palette), palette);
    let columns = usize::from(inside.width);
    let rows = usize::from(inside.height);
    let mut lines = vec![leader_line(rollout, model, palette), reason_line(rollout, columns, palette)];
    if rows > 4 {
        lines.extend(rule_line(rollout, columns, palette));
    }

    // One wave and this node's line come first.
    let spare = rows.saturating_sub(lines.len() + 2);
    if let Some(status) = &model.status {
        lines.extend(gates::lines(status, rollout, columns, palette).into_iter().take(spare));
    }
    lines.extend(waves::lines(rollout, columns, rows.saturating_sub(lines.len() + 1), palette));
    lines.resize(rows.saturating_sub(1), Line::default());
    lines.push(own_line(rollout, model, columns, palette));
    frame.render_widget(Paragraph::new(lines), inside);
}

/// Shows the rule that deserves most attention, or else what is not watched.
fn rule_line(rollout: &RolloutStatus, columns: usize, palette: Palette) -> Option<Line<'static>> {
    if let Some(rule) = worst_rule(rollout) {
        let style = if rule_concern(rule) >= CONCERN_SERIOUS { palette.bad() } else { palette.busy() };
        return Some(Line::styled(cut(&format!("  {rule}"), columns), style));
    }
    if rollout.measured.is_some()
        && let Some(metrics) = unwatched_in(rollout)
    {
        return Some(Line::styled(cut(&format!("  not watched: {metrics}"), columns), palette.dim()));
    }
    None
}

fn title(rollout: &RolloutStatus, palette: Palette) -> Line<'static> {
    let about = format!(
        "{}  sequence {}  {} ",
        rollout.rollout.0.short(),
        rollout.order.sequence,
        bytes(rollout.bytes)
    );
    Line::from(vec![
        Span::styled(format!(" {} {} ", rollout.component, rollout.version), palette.heading()),
        Span::styled(
            marks(rollout).iter().map(|mark| format!("{mark}  ")).collect::<String>(),
            palette.accent(),
        ),
        Span::styled(about, palette.dim()),
    ])
}

fn leader_line(rollout: &RolloutStatus, model: &Model, palette: Palette) -> Line<'static> {
    let tally = &rollout.tally;
    let count = |number: u32, word: &str, style: Style| {
        let style = if number == 0 { palette.dim() } else { style };
        Span::styled(format!("{number} {word}  "), style)
    };
    let mut spans = vec![
        Span::styled("leader ", palette.dim()),
        Span::styled(model.names.name_or_id(&rollout.leader), palette.accent()),
        Span::styled(format!(" in term {}", rollout.term), palette.dim()),
    ];
    if let Some(proposed) = rollout.proposed
        && rollout.ending.is_none()
    {
        spans.push(Span::styled(format!(" proposes {proposed}"), palette.dim()));
    }
    spans.push(Span::raw("   "));
    spans.push(count(tally.good, "good", palette.good()));
    spans.push(count(tally.bad, "bad", palette.bad()));
    spans.push(count(tally.doubt, "doubt", palette.busy()));
    spans.push(count(tally.lost, "lost", palette.busy()));
    Line::from(spans)
}

fn reason_line(rollout: &RolloutStatus, columns: usize, palette: Palette) -> Line<'static> {
    let state = RolloutState::of(rollout);
    let (symbol, style) = symbol_and_style(state, palette);
    let text = match rollout.ending {
        Some(Ending::Done) => "done: complete on the fleet".to_owned(),
        Some(Ending::Superseded) => "superseded by a later release".to_owned(),
        Some(Ending::Stopped) => stops::describe(rollout),
        None if rollout.ballots.iter().any(|ballot| ballot.stop.is_some()) => describe_stop_ballots(rollout),
        None if rollout.paused => "paused by an operator".to_owned(),
        None if is_planned_wait(rollout) => describe_waiting(rollout).to_owned(),
        None => {
            let clock =
                rollout.hold_left_ms.map_or(String::new(), |left| format!(" or in {}", roughly(left / 1000)));
            format!("{}; stops at {} bad{clock}", describe_waiting(rollout), rollout.tally.stop_at)
        }
    };
    Line::from(Span::styled(cut(&format!("{symbol} {text}"), columns), style))
}

fn describe_stop_ballots(rollout: &RolloutStatus) -> String {
    let stops = rollout.ballots.iter().filter(|ballot| ballot.stop.is_some()).count();
    let needed = rollout.quorum.stoppers();
    let machines = if stops == 1 { "machine says" } else { "machines say" };
    format!("{stops} {machines} stop, {needed} end it")
}

fn own_line(rollout: &RolloutStatus, model: &Model, columns: usize, palette: Palette) -> Line<'static> {
    let mut text = match rollout.my_rank {
        Some(rank) => {
            format!("this node: rank {rank}, {}", describe_stage(rollout.my_stage))
        }
        None => "this node: takes no part".to_owned(),
    };
    if let Some(wait) = &rollout.gates.my_wait {
        text.push_str(&format!(", {}", describe_wait(wait)));
    }
    if has_brief_trial(rollout) {
        text.push_str(", a brief one");
    } else if let Some(left) = rollout.trial_left_ms {
        text.push_str(&format!(", {} left", roughly(left / 1000)));
    }
    let mut transfers = model.status.iter().flat_map(|status| &status.transfers);
    if let Some(transfer) = transfers.find(|transfer| transfer.rollout == rollout.rollout) {
        let done = bytes(transfer.done_bytes);
        let total = bytes(transfer.bytes);
        text.push_str(&format!(", {done} of {total} from {} peers", transfer.peers));
        if transfer.missing_blobs > 0 {
            text.push_str(", no peer has some pieces: see `swell status`");
        }
    }
    Line::from(Span::styled(cut(&text, columns), palette.dim()))
}
