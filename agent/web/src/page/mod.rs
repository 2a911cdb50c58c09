//! The pages. Each is a list of sections, so that a browser can be sent those that have changed.

mod charts;
pub(crate) mod forms;
mod history;
mod machines;
mod overview;
mod parts;
pub mod report;
mod rollout;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use axum::http::StatusCode;
use groundswell_api::timeline::Step;
use groundswell_explain::Wording;
use groundswell_explain::describe::describe_rollout_state;
use groundswell_explain::describe::gates::utc;
use groundswell_protocol::facts::RolloutId;
use maud::{Markup, html};
use serde::Deserialize;

use self::parts::{Tone, document, notice};
use crate::feed::Snapshot;

pub(crate) const SCRIPT: &str = include_str!("page.js");

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Name {
    #[default]
    Overview,
    Rollout,
    Machines,
    History,
}

/// A page and its query.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Address {
    pub(crate) page: Name,
    /// A rollout's id, or the start of one.
    pub(crate) id: String,
    /// The first row of a long table.
    pub(crate) from: Option<usize>,
    pub(crate) zone: Option<String>,
    pub(crate) ring: Option<String>,
    pub(crate) search: String,
}

impl Address {
    pub(crate) fn rollout(&self, snapshot: &Snapshot) -> Option<RolloutId> {
        let (wanted, kept) =
            (self.id.trim().to_lowercase(), snapshot.agent.node.rollouts.iter().map(|one| one.rollout));
        let mut all = kept.chain(snapshot.records.iter().map(|one| one.rollout));
        all.find(|id| wanted.len() >= 6 && id.to_string().starts_with(&wanted))
    }

    /// Relative, and without empty fields.
    fn href(&self, path: &str) -> String {
        let from = self.from.map(|from| from.to_string());
        let filled =
            [("id", &self.id), ("search", &self.search)].into_iter().filter(|(_, value)| !value.is_empty());
        let given = [("zone", &self.zone), ("ring", &self.ring), ("from", &from)]
            .map(|(key, value)| Some((key, value.as_ref()?)));
        let query = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(filled.chain(given.into_iter().flatten()))
            .finish();
        format!("{path}{}{query}", if path.contains('?') { "&" } else { "?" })
            .trim_end_matches(['?', '&'])
            .to_owned()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Saved as a file: no links and no script.
    File,
    Reader,
    Operator,
}

pub(crate) struct View<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) wording: &'a Wording,
    pub(crate) mode: Mode,
    /// Why the snapshot is old.
    pub(crate) problem: Option<&'a str>,
}

impl View<'_> {
    fn link(&self, href: &str, text: impl maud::Render) -> Markup {
        html! { @if self.mode == Mode::File { (text) } @else { a href=(href) { (text) } } }
    }

    fn rollout_link(&self, id: RolloutId, text: impl maud::Render) -> Markup {
        self.link(&format!("rollout?id={id}"), text)
    }

    fn time(&self, unix_ms: u64) -> String {
        let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        time.unwrap_or_default().to_zoned(self.wording.zone.clone()).strftime("%F %T %Z").to_string()
    }
}

/// By their ids in HTML.
type Sections = Vec<(&'static str, Markup)>;

pub(crate) struct Page {
    pub(crate) status: StatusCode,
    address: Address,
    title: String,
    /// What a screen reader says when it changes.
    summary: String,
    sections: Sections,
}

impl Page {
    pub(crate) fn new(view: &View<'_>, address: &Address, steps: &[Step]) -> Self {
        let (agent, mut status) = (&view.snapshot.agent, StatusCode::OK);
        let (title, mut sections) = match address.page {
            Name::Overview => ("Overview".to_owned(), overview::sections(view)),
            Name::Machines => ("Machines".to_owned(), machines::sections(view, address)),
            Name::History => ("History".to_owned(), history::sections(view)),
            Name::Rollout => rollout::sections(view, address, steps).unwrap_or_else(|| {
                status = StatusCode::NOT_FOUND;
                let text = html! { h1 { "No such rollout" } p { "This agent does not know it. It may still be on its way." } };
                ("No such rollout".to_owned(), vec![("missing", text)])
            }),
        };
        let old =
            view.problem.map(|why| format!("This is as of {}, since {why}.", view.time(agent.now_unix_ms)));
        sections.insert(0, ("connection", html! { @if let Some(old) = &old { (notice(Tone::Bad, old)) } }));
        let live = agent.node.rollouts.iter().filter(|one| one.ending.is_none()).take(3);
        let states: Vec<String> = live
            .map(|one| format!("{} {}: {}.", one.component, one.version, describe_rollout_state(one)))
            .collect();
        let summary = old.unwrap_or_else(|| {
            if states.is_empty() { "No rollout is in progress.".to_owned() } else { states.join(" ") }
        });
        Self {
            status,
            address: address.clone(),
            title: format!("{title} · {}", agent.node.fleet_name),
            summary,
            sections,
        }
    }

    pub(crate) fn without_agent(address: &Address, why: Option<&str>) -> Self {
        let (title, summary) = ("No answer from the agent".to_owned(), why.unwrap_or_default().to_owned());
        let sections = vec![("unreachable", html! { h1 { (title) } (notice(Tone::Bad, &summary)) })];
        Self { status: StatusCode::BAD_GATEWAY, address: address.clone(), title, summary, sections }
    }

    fn body(&self) -> Markup {
        html! { @for (id, content) in &self.sections { section id=(id) { (content) } } }
    }

    pub(crate) fn live(&self) -> String {
        let pages = [
            (Name::Overview, "./", "Overview"),
            (Name::Machines, "machines", "Machines"),
            (Name::History, "history", "History"),
        ];
        let changes = self.address.href(&format!("changes?page={:?}", self.address.page).to_lowercase());
        let body = html! {
            a.skip href="#main" { "Skip to the content" }
            header {
                span.brand { "Groundswell" }
                nav aria-label="Pages" {
                    @for (name, href, label) in pages { a href=(href) aria-current=[(name == self.address.page).then_some("page")] { (label) } }
                }
                button #live type="button" aria-pressed="true" hidden { "Live" }
            }
            p #offline.notice.bad role="alert" hidden { "The connection is lost, and what you see is old. Trying again." }
            p #summary.unseen role="status" { (self.summary) }
            main #main tabindex="-1" data-changes=(changes) { (self.body()) }
            script src="page.js" defer {}
        };
        document(&self.title, &body)
    }

    /// JSON for `page.js`.
    pub(crate) fn changes_since(&self, sent: Option<&Self>) -> String {
        let is_sent = |id, html: &Markup| {
            sent.is_some_and(|sent| sent.sections.iter().any(|(old, text)| *old == id && text.0 == html.0))
        };
        let changed: BTreeMap<_, _> = self
            .sections
            .iter()
            .filter(|(id, html)| !is_sent(*id, html))
            .map(|(id, html)| (id, &html.0))
            .collect();
        let ids: Vec<_> = self.sections.iter().map(|(id, _)| id).collect();
        serde_json::json!({ "title": self.title, "summary": self.summary, "ids": ids, "changed": changed })
            .to_string()
    }
}

fn saved(snapshot: &Snapshot, wording: &Wording, address: &Address, steps: &[Step]) -> String {
    let page = Page::new(&View { snapshot, wording, mode: Mode::File, problem: None }, address, steps);
    let made = utc(snapshot.agent.now_unix_ms / 1000);
    document(&page.title, &html! { main { p.soft { "Groundswell, as of " (made) } (page.body()) } })
}

/// The overview as one file, without scripts or links.
pub fn status_file(snapshot: &Snapshot, wording: &Wording) -> String {
    saved(snapshot, wording, &Address::default(), &[])
}

/// Likewise for one rollout.
pub fn rollout_file(snapshot: &Snapshot, wording: &Wording, rollout: RolloutId, steps: &[Step]) -> String {
    saved(
        snapshot,
        wording,
        &Address { page: Name::Rollout, id: rollout.to_string(), ..Address::default() },
        steps,
    )
}
