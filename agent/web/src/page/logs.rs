//! A component's output on one machine or all. Whatever a program prints stays text.

use maud::html;

use super::parts::{Tone, notice};
use super::{Address, Mode, Sections, View};
use crate::operations::LogNews;

pub(super) fn sections(view: &View<'_>, address: &Address, news: &[LogNews]) -> Option<(String, Sections)> {
    let name = address.component()?;
    let title = format!("Logs of {name}");
    let heading = html! { h1 { "Logs of " (view.component_link(&name)) } };
    if view.mode < Mode::Admin {
        let why =
            format!("Logs need a key. Run `swell web` where yours is, or `swell logs {name} --machine all`.");
        return Some((title, vec![("heading", html! { (heading) (notice(Tone::Warn, &why)) })]));
    }
    let field = |id: &str, label: &str, value: &str, hint: &str| {
        html! { div { label for=(id) { (label) } input id=(id) name=(id) value=(value) placeholder=(hint) autocapitalize="none"; } }
    };
    let form = html! {
        (heading)
        form.filters role="search" action="logs" {
            input type="hidden" name="name" value=(name.as_str());
            @if let Some(ring) = &address.ring { input type="hidden" name="ring" value=(ring); }
            (field("machine", "Machines", &address.machine, "all"))
            (field("since", "Since", &address.since, "such as 10m"))
            (field("search", "Lines that match", &address.search, "a regular expression"))
            div { label { input #follow type="checkbox" name="follow" checked[address.follows()]; " Follow" } }
            button #show { "Show" }
        }
    };
    let lines: Vec<_> = news
        .iter()
        .filter_map(|one| if let LogNews::Line(machine, line) = one { Some((machine, line)) } else { None })
        .collect();
    let time = |unix_ms: u64| view.wording.time_of_day(unix_ms / 1000);
    let shown = html! {
        @for one in news { @if let LogNews::Note(note) = one { (notice(Tone::Warn, note)) } }
        @if lines.is_empty() { p.soft { @if address.follows() { "No lines yet." } @else { "No lines." } } } @else {
            p.soft { "The last " (lines.len()) " lines, the newest at the end." }
            div.log role="region" aria-label="Lines" tabindex="0" {
                div {
                    @for (machine, line) in &lines {
                        div { span.soft { (line.unix_ms.map(time).unwrap_or_default()) } " " b { (machine) } " " bdi { (line.text) } }
                    }
                }
            }
        }
    };
    Some((title, vec![("heading", form), ("lines", shown)]))
}
