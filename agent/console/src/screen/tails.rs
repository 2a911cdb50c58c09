//! The Votes and Events panels, newest line at the bottom.

use groundswell_api::messages::EventLine;
use groundswell_explain::describe::{describe_event, describe_hold, describe_instruction, rollout_of};
use groundswell_protocol::facts::health::{Health, HealthNumbers};
use groundswell_protocol::facts::{Failure, VoteState, WatchState};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::status::RolloutStatus;
use ratatui::Frame;
use ratatui::layout::Rect;
use ratatui::style::Style;
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{clock, cut, wrap};
use super::{heading, panel};
use crate::model::{Model, TailLine};

/// How many lines one vote's reason or one event may take.
const WRAP_LINES: usize = 3;
/// How wide the time and symbol before an event's text are.
const LEAD_COLUMNS: usize = 11;

/// A vote as the panel shows it.
struct VoteEntry<'a> {
    /// Its time of arrival, or else its machine's rank.
    lead: String,
    machine: String,
    state: VoteState,
    numbers: &'a HealthNumbers,
    note: &'a str,
}

/// Draws the selected rollout's votes in order of arrival, or from the status if no vote event was received.
pub(super) fn draw_votes(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Votes", palette), palette);
    let columns = usize::from(inside.width);
    let rows = usize::from(inside.height);
    let Some(rollout) = model.selected() else { return };

    let mut votes = votes_from_events(model, rollout, rows);
    if votes.is_empty() {
        votes = votes_from_status(model, rollout, rows);
    }
    let blocks = votes.iter().map(|vote| vote_lines(vote, columns, palette)).collect();
    draw_blocks(frame, inside, blocks, palette);
}

/// Returns the last votes that have arrived, the newest first.
fn votes_from_events<'a>(model: &'a Model, rollout: &RolloutStatus, most: usize) -> Vec<VoteEntry<'a>> {
    let arrived = model.votes.iter().rev().filter(|line| rollout_of(&line.event) == Some(rollout.rollout));
    let mut votes = Vec::new();
    for line in arrived.take(most) {
        if let Event::Vote { node, state, numbers, note, .. } = &line.event {
            let machine = model.names.name_or_id(node);
            votes.push(VoteEntry { lead: clock(line.unix_ms), machine, state: *state, numbers, note });
        }
    }
    votes
}

/// Returns the votes of the first ranks that have got past staging, the highest rank first.
fn votes_from_status<'a>(model: &Model, rollout: &'a RolloutStatus, most: usize) -> Vec<VoteEntry<'a>> {
    let cast = rollout.votes.iter().filter_map(|vote| Some((vote, vote.state?)));
    let mut votes = Vec::new();
    for (vote, state) in cast.filter(|(_, state)| *state != VoteState::Staged).take(most) {
        let lead = format!("rank {:<3}", vote.rank);
        let machine = model.names.name_or_id(&vote.node);
        votes.push(VoteEntry { lead, machine, state, numbers: &vote.numbers, note: &vote.note });
    }
    votes.reverse();
    votes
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
    draw_blocks(frame, inside, blocks.collect(), palette);
}

/// Draws groups of lines that are given newest first.
fn draw_blocks(frame: &mut Frame<'_>, inside: Rect, blocks: Vec<Vec<Line<'static>>>, palette: Palette) {
    if blocks.is_empty() {
        frame.render_widget(Line::from(Span::styled("none yet", palette.dim())), inside);
        return;
    }
    frame.render_widget(Paragraph::new(newest_that_fit(blocks, usize::from(inside.height))), inside);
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

fn vote_style(state: VoteState, palette: Palette) -> (&'static str, Style) {
    match state {
        VoteState::Staged => ("▪", palette.dim()),
        VoteState::Skip(_) => ("−", palette.dim()),
        VoteState::Trying => ("▒", palette.busy()),
        VoteState::Healthy => ("✓", palette.good()),
        VoteState::Failed(_) => ("✗", palette.bad()),
    }
}

fn vote_word(state: VoteState) -> &'static str {
    match state {
        VoteState::Staged => "staged",
        VoteState::Skip(_) => "skips",
        VoteState::Trying => "trying",
        VoteState::Healthy => "healthy",
        VoteState::Failed(Failure::Unknown) => "failed",
        VoteState::Failed(Failure::Doubt) => "failed, doubt",
        VoteState::Failed(Failure::Recovered) => "failed, bad",
    }
}

fn vote_lines(vote: &VoteEntry<'_>, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    let VoteEntry { lead, machine, state, numbers, note } = vote;
    let (symbol, style) = vote_style(*state, palette);
    let mut first = vec![
        Span::styled(format!("{lead} "), palette.dim()),
        Span::styled(format!("{symbol} "), style),
        Span::raw(format!("{machine} ")),
        Span::styled(vote_word(*state), style),
    ];
    let tries = u64::from(numbers.passed) + u64::from(numbers.failed);
    if tries > 0 && note.is_empty() {
        first.push(Span::styled(format!(" {}/{tries}", numbers.passed), palette.dim()));
    }
    let mut lines = vec![Line::from(first)];
    for line in wrap(note, columns.saturating_sub(LEAD_COLUMNS), WRAP_LINES) {
        lines.push(Line::from(Span::styled(format!("{:LEAD_COLUMNS$}{line}", ""), palette.dim())));
    }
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
        | Event::Watched { state: WatchState::Alarm | WatchState::WentBack, .. }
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

/// Describes an event briefly, with the rollout's name instead of its id.
fn summarise_event(event: &Event, model: &Model) -> String {
    let name = rollout_of(event).map(|id| model.releases.get(id)).unwrap_or_default();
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
