//! The Fleet panel: live members, running versions and local services.

use std::collections::BTreeMap;

use groundswell_api::messages::{AgentStatus, ServiceView};
use groundswell_api::silence::{SILENT_AFTER_MS, hears_all, is_silent};
use groundswell_explain::member_health::MemberHealth;
use groundswell_explain::{Wording, devices, replicas};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_units::formatting::bytes;
use ratatui::Frame;
use ratatui::layout::{Margin, Rect};
use ratatui::text::{Line, Span};
use ratatui::widgets::Paragraph;

use super::palette::Palette;
use super::text::{fit, fit_name};
use super::{gates, heading, panel};
use crate::model::Model;

/// Columns of a version's name.
const NAME_COLUMNS: usize = 15;

/// How many nodes run a release.
#[derive(Default)]
struct VersionCount {
    nodes: usize,
    unhealthy: usize,
}

pub(super) fn draw(frame: &mut Frame<'_>, area: Rect, model: &Model, palette: Palette) {
    let inside = panel(frame, area, heading("Fleet", palette), palette);
    let Some(status) = &model.status else {
        frame.render_widget(Line::from(Span::styled("not known yet", palette.dim())), inside);
        return;
    };
    let rows = usize::from(inside.height);
    let mut lines = vec![members_line(status, palette)];
    lines.extend(gates::pins_line(status, palette));
    lines.extend(replica_lines(status, usize::from(inside.width), palette).into_iter().take(rows / 2));
    lines.extend(version_lines(
        status,
        model,
        usize::from(inside.width),
        rows.saturating_sub(lines.len()),
        palette,
    ));
    let left = rows.saturating_sub(lines.len() + 1);
    if left > 0 && !status.services.is_empty() {
        lines.push(Line::default());
        lines.extend(status.services.iter().take(left).map(|service| service_line(service, palette)));
    }
    frame.render_widget(Paragraph::new(lines), inside);
    let foot = Rect { y: area.bottom().saturating_sub(1), height: 1, ..area };
    frame.render_widget(usage_line(status, palette).right_aligned(), foot.inner(Margin::new(2, 0)));
}

/// Those that lack replicas first, with the reason in place of their machines.
fn replica_lines(status: &AgentStatus, width: usize, palette: Palette) -> Vec<Line<'static>> {
    let placement = &status.node.placement;
    let mut lines = Vec::new();
    let mut groups: Vec<_> = placement.groups.iter().collect();
    groups.sort_by_key(|group| group.is_settled());
    let wording = (!groups.is_empty()).then(|| Wording::of(&status.node));
    for (group, wording) in groups.into_iter().zip(wording.iter().cycle()) {
        let style = if group.ready() < usize::from(group.wanted) { palette.bad() } else { palette.good() };
        let machines = replicas::describe_machines(group, wording);
        let text = format!("{} {}/{} {machines}", replicas::name(group), group.ready(), group.wanted);
        lines.push(Line::styled(fit(&text, width), style));
        let why = replicas::describe_obstacles(&group.obstacles, &group.rules);
        lines.extend((!why.is_empty()).then(|| Line::styled(fit(&format!("  {why}"), width), palette.dim())));
    }
    lines
}

fn members_line(status: &AgentStatus, palette: Palette) -> Line<'static> {
    let node = &status.node;
    let members = node.members.len();
    let silent = node.members.iter().filter(|member| is_silent(node, member, SILENT_AFTER_MS)).count();
    let is_off = |member: &&MemberStatus| member.enrolment.is_device() && !devices::is_on(member);
    let off = node.members.iter().filter(is_off).filter(|_| hears_all(node)).count();
    let mut spans = vec![match hears_all(node) {
        true => Span::styled(format!("● {} of {members} alive", members - silent - off), palette.good()),
        false => Span::raw(format!("{members} members")),
    }];
    if silent > 0 {
        spans.push(Span::styled(format!("  ✗ {silent} silent"), palette.bad()));
    }
    if off > 0 {
        spans.push(Span::raw(format!("  {off} off")));
    }
    spans.push(Span::styled(format!("  quorum {}", node.quorum.quorum), palette.dim()));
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

/// One bar per release, most common first. Those that do not fit are counted in a last line.
fn version_lines(
    status: &AgentStatus,
    model: &Model,
    columns: usize,
    rows: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let mut running: BTreeMap<RolloutId, VersionCount> = BTreeMap::new();
    for member in &status.node.members {
        for installed in &member.installed {
            let entry = running.entry(installed.rollout).or_default();
            entry.nodes += 1;
            let health = MemberHealth::of(&status.node, member, installed);
            entry.unhealthy += usize::from(health == MemberHealth::Unhealthy);
        }
    }
    let mut named: Vec<(String, VersionCount)> = running
        .into_iter()
        .map(|(id, running)| (model.name_of(id).unwrap_or_else(|| id.0.short()), running))
        .collect();
    named.sort_by(|(a_name, a), (b_name, b)| (b.nodes, b_name).cmp(&(a.nodes, a_name)));
    let hidden = named.len().saturating_sub(rows);
    let shown = if hidden > 0 { rows.saturating_sub(1) } else { rows };
    let rest = named.len().saturating_sub(shown);
    let members = status.node.members.len();
    let mut lines: Vec<_> = named
        .iter()
        .take(shown)
        .map(|(name, running)| version_line(name, running, members, columns, palette))
        .collect();
    if hidden > 0 {
        lines.push(Line::from(Span::styled(format!("… and {rest} more versions"), palette.dim())));
    }
    lines
}

fn version_line(
    name: &str,
    running: &VersionCount,
    members: usize,
    columns: usize,
    palette: Palette,
) -> Line<'static> {
    let bar_columns = columns.saturating_sub(NAME_COLUMNS + 8);
    let filled = (running.nodes * bar_columns).div_ceil(members.max(1)).min(bar_columns);
    let mut spans = vec![
        Span::raw(fit_name(name, NAME_COLUMNS)),
        Span::styled("█".repeat(filled), palette.good()),
        Span::styled("·".repeat(bar_columns - filled), palette.dim()),
        Span::raw(format!(" {}", running.nodes)),
    ];
    if running.unhealthy > 0 {
        spans.push(Span::styled(format!(" ✗{}", running.unhealthy), palette.bad()));
    }
    Line::from(spans)
}
