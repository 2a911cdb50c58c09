//! The Votes and Events panels, newest line at the bottom.

use groundswell_api::messages::EventLine;
use groundswell_explain::describe::{describe_event, describe_hold, describe_instruction, rollout_of};
use groundswell_protocol::facts::health::{Health, HealthNumbers};
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::Event;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{clock, cut, wrap};
use super::{heading, panel};
use crate::model::{Model, TailLine};

/// Lines that one vote's reason or one event may take.
const WRAP_LINES: usize = 3;
/// Width of the time and symbol before an event's text.
const LEAD_COLUMNS: usize = 11;

/// Draws the selected rollout's votes in order of arrival, or from the status if no vote event was received.
pub(super) fn draw_votes(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Votes", palette), palette);
    let columns = usize::from(inside.width);
    let rows = usize::from(inside.height);
    let Some(rollout) = model.selected() else { return };
    let arrived = model.votes.iter().rev().filter(|line| rollout_of(&line.event) == Some(rollout.rollout));
    let mut blocks: Vec<Vec<Line<'static>>> = Vec::new();
    for line in arrived.take(rows) {
        if let Event::Vote { node, state, numbers, note, .. } = &line.event {
            blocks.push(vote_lines(
                &clock(line.unix_ms),
                &model.names.name_or_id(node),
                *state,
                numbers,
                note,
                columns,
                palette,
            ));
        }
    }
    if blocks.is_empty() {
        let cast = rollout.votes.iter().filter_map(|vote| Some((vote, vote.state?)));
        let cast = cast.filter(|(_, state)| *state != VoteState::Staged).take(rows);
        for (vote, state) in cast {
            let rank = format!("rank {:<3}", vote.rank);
            blocks.push(vote_lines(
                &rank,
                &model.names.name_or_id(&vote.node),
                state,
                &vote.numbers,
                &vote.note,
                columns,
                palette,
            ));
        }
        blocks.reverse();
    }
    if blocks.is_empty() {
        frame.render_widget(Line::from(Span::styled("none yet", palette.dim())), inside);
        return;
    }
    frame.render_widget(Paragraph::new(newest_that_fit(blocks, rows)), inside);
}

/// Draws all events but votes.
pub(super) fn draw_events(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Events", palette), palette);
    let columns = usize::from(inside.width);
    let rows = usize::from(inside.height);
    let blocks = model.events.iter().rev().take(rows).map(|line| match line {
        TailLine::Event(line) => event_lines(line, model, columns, palette),
        TailLine::Missed(missed) => {
            let message = format!("… {missed} events were missed");
            vec![Line::from(Span::styled(cut(&message, columns), palette.dim()))]
        }
    });
    let blocks = Vec::from_iter(blocks);
    if blocks.is_empty() {
        frame.render_widget(Line::from(Span::styled("none yet", palette.dim())), inside);
        return;
    }
    frame.render_widget(Paragraph::new(newest_that_fit(blocks, rows)), inside);
}

/// Fits blocks, given newest first, into `rows` lines with the oldest on top. Only the newest may be truncated.
fn newest_that_fit(blocks: Vec<Vec<Line<'static>>>, rows: usize) -> Vec<Line<'static>> {
    let mut kept: Vec<Vec<Line<'static>>> = Vec::new();
    let mut left = rows;
    for mut block in blocks {
        if block.len() > left && !kept.is_empty() {
            break;
        }
        block.truncate(left);
        left -= block.len();
        kept.push(block);
    }
    kept.into_iter().rev().flatten().collect()
}

fn vote_style(state: VoteState, palette: Palette) -> (&'static str, &'static str, Style) {
    match state {
        VoteState::Staged => ("▪", "staged", palette.dim()),
        VoteState::Skip(_) => ("−", "skips", palette.dim()),
        VoteState::Trying => ("▒", "trying", palette.busy()),
        VoteState::Healthy => ("✓", "healthy", palette.good()),
        VoteState::Failed(Failure::Unknown) => ("✗", "failed", palette.bad()),
        VoteState::Failed(Failure::Doubt) => ("✗", "failed, doubt", palette.bad()),
        VoteState::Failed(Failure::Recovered) => ("✗", "failed, bad", palette.bad()),
    }
}

fn vote_lines(
    lead: &str,
    machine: &str,
    state: VoteState,
    numbers: &HealthNumbers,
    note: &str,
    columns: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let (symbol, word, style) = vote_style(state, palette);
    let mut first = vec![
        Span::styled(format!("{lead} "), palette.dim()),
        Span::styled(format!("{symbol} "), style),
        Span::raw(format!("{machine} ")),
        Span::styled(word, style),
    ];
    let tries = u64::from(numbers.passed) + u64::from(numbers.failed);
    if tries > 0 && note.is_empty() {
        first.push(Span::styled(format!(" {}/{tries}", numbers.passed), palette.dim()));
    }
    let mut lines = vec![Line::from(first)];
    let reason = wrap(note, columns.saturating_sub(LEAD_COLUMNS), WRAP_LINES);
    lines.extend(
        reason
            .into_iter()
            .map(|line| Line::from(Span::styled(format!("{:LEAD_COLUMNS$}{line}", ""), palette.dim()))),
    );
    lines
}

fn event_lines(line: &EventLine, model: &Model, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    let (symbol, style) = event_style(&line.event, palette);
    let text = summarise_event(&line.event, model);
    let mut wrapped = wrap(&text, columns.saturating_sub(LEAD_COLUMNS), WRAP_LINES).into_iter();
    let mut lines = vec![Line::from(vec![
        Span::styled(format!("{} ", clock(line.unix_ms)), palette.dim()),
        Span::styled(format!("{symbol} "), style),
        Span::raw(wrapped.next().unwrap_or_default()),
    ])];
    lines.extend(wrapped.map(|line| Line::from(format!("{:LEAD_COLUMNS$}{line}", ""))));
    lines
}

fn event_style(event: &Event, palette: Palette) -> (&'static str, Style) {
    match event {
        Event::Done { .. } | Event::Recovered { .. } => ("✓", palette.good()),
        Event::Health { report, .. } => match report.health {
            Health::Healthy => ("✓", palette.good()),
            Health::Unhealthy => ("✗", palette.bad()),
            Health::Unknown => ("·", palette.dim()),
        },
        Event::Stopped { .. } | Event::StopBallot { .. } => ("■", palette.bad()),
        Event::Conflict { .. }
        | Event::Cloned
        | Event::FreezeSuspected { .. }
        | Event::PersistFailed
        | Event::Checked { passed: false, .. }
        | Event::Alert { firing: true, .. }
        | Event::Compared { verdict: Verdict::Worse, .. }
        | Event::Trouble { .. } => ("!", palette.bad()),
        Event::Opened { .. } => ("▸", palette.accent()),
        Event::Rollout { .. } | Event::Switched { .. } => ("●", palette.accent()),
        Event::Commanded { .. } | Event::Pinned { .. } | Event::Killed { .. } | Event::Directed { .. } => {
            ("›", palette.accent())
        }
        _ => ("·", palette.dim()),
    }
}

/// A short description, with the rollout's name instead of its id.
fn summarise_event(event: &Event, model: &Model) -> String {
    let name = rollout_of(event).map(|id| model.name_of(id).unwrap_or_else(|| id.0.short()));
    let name = name.unwrap_or_default();
    match event {
        Event::Rollout { component, version, members, .. } => {
            format!("release {component} {version} for {members} nodes")
        }
        Event::Opened { from, to, .. } => format!("{name}: {from} → {to} nodes open"),
        Event::Term { term, leader, .. } => {
            format!("{name}: {} leads term {term}", model.names.name_or_id(leader))
        }
        Event::Proposed { open, .. } => format!("{name}: this node proposes {open}"),
        Event::Done { .. } => format!("{name} is complete"),
        Event::Stopped { why, .. } => format!("{name} stopped: {why}"),
        Event::Service { component, what, .. } => format!("{component}: {what}"),
        Event::StopTakenBack { .. } => format!("{name}: its stop no longer counts"),
        Event::StopBallot { .. } => format!("{name}: this node votes to stop"),
        Event::Commanded { instruction, note, .. } => {
            let why = if note.is_empty() { String::new() } else { format!(": {note}") };
            format!("{name}: operator orders {}{why}", describe_instruction(*instruction))
        }
        Event::Holding { hold, .. } => format!("{name}: {}", describe_hold(*hold)),
        Event::Compared { what, .. } => format!("{name}: {what}"),
        Event::Synced { with, learned } => {
            format!("synced with {}, {learned} new", model.names.name_or_id(with))
        }
        Event::Vote { .. } => String::new(),
        _ => {
            let sentence = model.names.add_names(&describe_event(event));
            let sentence = sentence.trim_end_matches('.');
            if name.is_empty() { sentence.to_owned() } else { format!("{name}: {sentence}") }
        }
    }
}
