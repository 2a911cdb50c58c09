//! The Fleet panel: live members, running versions and local services.

use groundswell_api::messages::{AgentStatus, ServiceView};
use groundswell_explain::model::members::{MemberCounts, ReleaseCount, release_counts};
use groundswell_explain::{Wording, replicas};
use groundswell_units::formatting::bytes;
use ratatui::Frame;
use ratatui::layout::{Margin, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{fit, fit_name};
use super::{gates, heading, panel};
use crate::model::Model;

/// How many columns a version's name gets.
const NAME_COLUMNS: usize = 15;

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Fleet", palette), palette);
    let Some(status) = &model.status else {
        frame.render_widget(Line::from(Span::styled("not known yet", palette.dim())), inside);
        return;
    };
    let columns = usize::from(inside.width);
    let rows = usize::from(inside.height);

    let mut lines = vec![members_line(status, palette)];
    lines.extend(gates::pins_line(status, palette));
    lines.extend(replica_lines(status, columns, palette).into_iter().take(rows / 2));
    lines.extend(version_lines(status, model, columns, rows.saturating_sub(lines.len()), palette));
    let left = rows.saturating_sub(lines.len() + 1);
    if left > 0 && !status.services.is_empty() {
        lines.push(Line::default());
        lines.extend(status.services.iter().take(left).map(|service| service_line(service, palette)));
    }
    frame.render_widget(Paragraph::new(lines), inside);

    // The usage is drawn onto the bottom border.
    let foot = Rect { y: area.bottom().saturating_sub(1), height: 1, ..area };
    frame.render_widget(usage_line(status, palette).right_aligned(), foot.inner(Margin::new(2, 0)));
}

/// Lists the groups of replicas, the unsettled ones first, each with what keeps machines from taking a replica.
fn replica_lines(status: &AgentStatus, columns: usize, palette: Palette) -> Vec<Line<'static>> {
    let placement = replicas::current_placement(&status.node);
    let mut groups: Vec<_> = placement.groups.iter().collect();
    if groups.is_empty() {
        return Vec::new();
    }
    groups.sort_by_key(|group| group.is_settled());

    let wording = Wording::of(&status.node);
    let mut lines = Vec::new();
    for group in groups {
        let style = if replicas::lacks_replicas(group) { palette.bad() } else { palette.good() };
        let machines = replicas::describe_reported_machines(group, &status.health, &wording);
        let text = format!("{} {}/{} {machines}", replicas::name(group), group.ready(), group.wanted);
        lines.push(Line::styled(fit(&text, columns), style));

        if !group.obstacles.is_empty() {
            let why = replicas::describe_obstacles(&group.obstacles, &group.rules);
            lines.push(Line::styled(fit(&format!("  {why}"), columns), palette.dim()));
        }
    }
    lines
}

fn members_line(status: &AgentStatus, palette: Palette) -> Line<'static> {
    let MemberCounts { total, alive, silent, devices_off, .. } = MemberCounts::of(&status.node);
    let mut spans = vec![match alive {
        Some(alive) => Span::styled(format!("● {alive} of {total} alive"), palette.good()),
        None => Span::raw(format!("{total} members")),
    }];
    if silent > 0 {
        spans.push(Span::styled(format!("  ✗ {silent} silent"), palette.bad()));
    }
    if devices_off > 0 {
        spans.push(Span::raw(format!("  {devices_off} off")));
    }
    spans.push(Span::styled(format!("  quorum {}", status.node.quorum.quorum), palette.dim()));
    Line::from(spans)
}

fn service_line(service: &ServiceView, palette: Palette) -> Line<'static> {
    let (symbol, style) = if service.running { ("●", palette.good()) } else { ("✗", palette.bad()) };
    let pid = service.pid.map_or("no process".to_owned(), |pid| format!("process {pid}"));
    let restarts = match service.restarts {
        0 => String::new(),
        restarts => format!(", restarted {restarts} times"),
    };
    Line::from(vec![
        Span::styled(format!("{symbol} "), style),
        Span::raw(fit(service.component.as_str(), NAME_COLUMNS - 2)),
        Span::styled(format!("{pid}{restarts}"), palette.dim()),
    ])
}

/// What this agent has sent, received, and holds in memory.
fn usage_line(status: &AgentStatus, palette: Palette) -> Line<'static> {
    let counters = &status.counters;
    let up = bytes(counters.uploaded_bytes);
    let down = bytes(counters.downloaded_bytes);
    let text = format!(" ↑ {up}  ↓ {down}  {} ", bytes(counters.resident_bytes));
    Line::from(Span::styled(text, palette.dim()))
}

/// Returns one bar for each release, the commonest first. Those that do not fit are counted in a last line.
fn version_lines(
    status: &AgentStatus,
    model: &Model,
    columns: usize,
    rows: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let releases = release_counts(&status.node, &model.releases);
    let all_fit = releases.len() <= rows;
    let shown = if all_fit { rows } else { rows.saturating_sub(1) };

    let mut lines = Vec::new();
    for release in releases.iter().take(shown) {
        lines.push(version_line(release, status.node.members.len(), columns, palette));
    }
    if !all_fit {
        let rest = releases.len() - shown;
        lines.push(Line::from(Span::styled(format!("… and {rest} more versions"), palette.dim())));
    }
    lines
}

fn version_line(release: &ReleaseCount, members: usize, columns: usize, palette: Palette) -> Line<'static> {
    let bar_columns = columns.saturating_sub(NAME_COLUMNS + 8);
    let filled = (release.nodes * bar_columns).div_ceil(members.max(1)).min(bar_columns);
    let mut spans = vec![
        Span::raw(fit_name(&release.name, NAME_COLUMNS)),
        Span::styled("█".repeat(filled), palette.good()),
        Span::styled("·".repeat(bar_columns - filled), palette.dim()),
        Span::raw(format!(" {}", release.nodes)),
    ];
    if release.unhealthy > 0 {
        spans.push(Span::styled(format!(" ✗{}", release.unhealthy), palette.bad()));
    }
    Line::from(spans)
}
