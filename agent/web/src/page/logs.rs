//! A component's output on one machine or all. Whatever a program prints stays text.

use groundswell_explain::Severity;
use groundswell_explain::model::FleetModel;
use groundswell_protocol::trust::names::ComponentName;
use maud::{Html, html};

use super::parts::{cell, notice, tabs};
use super::{Address, Mode, Sections, View};
use crate::operations::LogNews;

pub(super) fn sections(
    view: &View<'_>,
    address: &Address,
    fleet: &FleetModel<'_>,
    news: &[LogNews],
) -> Option<(String, Sections)> {
    let name = address.component()?;
    let environment = address.ring.as_deref().unwrap_or_default();
    let mut environments =
        fleet.component(name.as_str()).map(|component| component.environments()).unwrap_or_default();
    environments.remove("");
    let place = match (environment, environments.first()) {
        _ if !view.has_environments => String::new(),
        ("", Some(only)) if environments.len() == 1 => format!(" in {only}"),
        ("", _) => " in all environments".to_owned(),
        (environment, _) => format!(" in {environment}"),
    };
    let title = format!("Logs of {name}{place}");
    let heading = html! { h1 { "Logs of " (view.component_link(&name, environment)) (place) } };
    if view.mode < Mode::Admin {
        let why =
            format!("Logs need a key. Run `swell web` where yours is, or `swell logs {name} --machine all`.");
        return Some((title, vec![("heading", html! { (heading) (notice(Severity::Warn, &why)) })]));
    }
    let tab = |other: &str| {
        let ring = Address::within(&name, other).ring;
        let href = Address { ring, machine: String::new(), ..address.clone() }.href("logs");
        (href, cell(if other.is_empty() { "all" } else { other }), other == environment)
    };
    let heading = html! {
        (heading)
        @if environments.len() > 1 { (tabs("Environment", environments.iter().copied().chain([""]).map(tab))) }
        (filter_form(&name, address))
    };
    Some((title, vec![("heading", heading), ("lines", log_lines(view, address, news))]))
}

fn filter_form(name: &ComponentName, address: &Address) -> Html {
    let field = |id: &str, label: &str, value: &str, hint: &str| {
        html! {
            div {
                label for=(id) { (label) }
                input id=(id) name=(id) value=(value) placeholder=(hint) autocapitalize="none";
            }
        }
    };
    html! {
        form.filters role="search" action="logs" {
            input type="hidden" name="name" value=(name.as_str());
            @if let Some(ring) = &address.ring { input type="hidden" name="ring" value=(ring); }
            (field("machine", "Machines", &address.machine, "all"))
            (field("since", "Since", &address.since, "such as 10m"))
            (field("search", "Lines that match", &address.search, "a regular expression"))
            div { label { input #follow type="checkbox" name="follow" checked[address.follows()]; " Follow" } }
            button #show { "Show" }
        }
    }
}

fn log_lines(view: &View<'_>, address: &Address, news: &[LogNews]) -> Html {
    let mut lines = Vec::new();
    let mut notes = Vec::new();
    for entry in news {
        match entry {
            LogNews::Line(machine, line) => lines.push((machine, line)),
            LogNews::Note(note) => notes.push(note),
        }
    }

    let time = |unix_ms: u64| view.wording.time_of_day(unix_ms / 1000);
    html! {
        @for note in notes { (notice(Severity::Warn, note)) }
        @if lines.is_empty() { p.soft { @if address.follows() { "No lines yet." } @else { "No lines." } } } @else {
            p.soft {
                "The last " (lines.len()) " lines, the newest at the end."
                @if address.follows() { " New ones wait while you are scrolled up." }
            }
            div.log role="region" aria-label="Lines" tabindex="0" {
                div {
                    @for (machine, line) in &lines {
                        div {
                            span.soft { (line.unix_ms.map(time).unwrap_or_default()) }
                            " "
                            b { (machine) }
                            " "
                            bdi { (line.text) }
                        }
                    }
                }
            }
        }
    }
}
