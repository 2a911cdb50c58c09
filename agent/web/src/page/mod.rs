//! The pages. Each is a list of sections, so that a browser can be sent those that have changed.

mod applications;
mod attention;
mod charts;
mod component;
pub(crate) mod forms;
mod history;
mod hosts;
mod logs;
mod machine;
mod machines;
mod overview;
mod parts;
pub mod report;
mod rollout;
mod schedules;
#[cfg(test)]
mod tests;
mod trends;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use groundswell_api::reports::Period;
use groundswell_api::settings::SettingsView;
use groundswell_api::timeline::Step;
use groundswell_explain::describe::gates::utc;
use groundswell_explain::describe::{describe_rollout_state, release_name};
use groundswell_explain::health::last_lines::LastLines;
use groundswell_explain::model::{FleetModel, rollouts};
use groundswell_explain::{Severity, Wording, environments, past};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use maud::{Html, html};
use serde::Deserialize;

use self::parts::{document, notice};
use crate::feed::{Pasts, Snapshot};
use crate::operations::LogNews;

pub(crate) const SCRIPT: &str = include_str!("page.js");
pub(crate) const LOGIN_SCRIPT: &str = include_str!("login.js");

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Name {
    #[default]
    Overview,
    Rollout,
    Machines,
    Machine,
    Component,
    Logs,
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
    /// The name of a component or a machine.
    pub(crate) name: String,
    pub(crate) period: Period,
    /// The machines whose logs are read. `since` and `follow` are for logs, too.
    pub(crate) machine: String,
    pub(crate) since: String,
    pub(crate) follow: String,
}

/// What some pages show besides the snapshot.
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) steps: Arc<Vec<Step>>,
    pub(crate) pasts: Pasts,
    /// The files that the agent's own machine has, but for variables and certificates.
    pub(crate) settings: Vec<(ComponentName, SettingsView)>,
    pub(crate) logs: Arc<[LogNews]>,
    /// It is empty for a visitor who may not read logs.
    pub(crate) last_lines: LastLines,
}

impl Address {
    pub(crate) fn rollout(&self, snapshot: &Snapshot) -> Option<RolloutId> {
        let wanted = self.id.trim().to_lowercase();
        if wanted.len() < 6 {
            return None;
        }
        let tracked = snapshot.agent.node.rollouts.iter().map(|rollout| rollout.rollout);
        let recorded = snapshot.records.iter().map(|record| record.rollout);
        tracked.chain(recorded).find(|id| id.to_string().starts_with(&wanted))
    }

    pub(crate) fn component(&self) -> Option<ComponentName> {
        ComponentName::new(&self.name.trim().to_lowercase()).ok()
    }

    /// Names the environment that a component's page shows, if this is one.
    pub(crate) fn with_environment(&self, fleet: &FleetModel<'_>) -> Self {
        let mut address = self.clone();
        if self.page == Name::Component
            && let Some(component) = self.component().and_then(|name| fleet.component(name.as_str()))
        {
            address.ring = component.choose_environment(self.ring.as_deref()).map(str::to_owned);
        }
        address
    }

    pub(crate) fn follows(&self) -> bool {
        !self.follow.is_empty()
    }

    fn named(name: &(impl ToString + ?Sized)) -> Self {
        Self { name: name.to_string(), ..Self::default() }
    }

    /// Returns the address of a component in an environment. An empty one leaves the choice to the page.
    fn within(name: &(impl ToString + ?Sized), environment: &str) -> Self {
        let ring = if environment.is_empty() { None } else { Some(environment.to_owned()) };
        Self { ring, ..Self::named(name) }
    }

    /// Returns a relative link to `path` with this query, without its empty fields.
    fn href(&self, path: &str) -> String {
        let from = self.from.map(|from| from.to_string());
        let period = if self.period == Period::default() { String::new() } else { self.period.to_string() };
        let Self { id, search, name, machine, since, follow, .. } = self;
        let texts = [
            ("id", id),
            ("name", name),
            ("search", search),
            ("machine", machine),
            ("since", since),
            ("follow", follow),
            ("period", &period),
        ];

        let mut query = url::form_urlencoded::Serializer::new(String::new());
        for (key, value) in texts {
            if !value.is_empty() {
                query.append_pair(key, value);
            }
        }
        // An empty zone or ring is kept: it picks the machines that have none.
        for (key, value) in [("zone", &self.zone), ("ring", &self.ring), ("from", &from)] {
            if let Some(value) = value {
                query.append_pair(key, value);
            }
        }

        let query = query.finish();
        if query.is_empty() {
            return path.to_owned();
        }
        let separator = if path.contains('?') { '&' } else { '?' };
        format!("{path}{separator}{query}")
    }
}

/// What a page offers. Each mode has all that those before it have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    /// Saved as a file: no links and no script.
    File,
    Reader,
    Operator,
    Admin,
}

/// What every page is drawn from, and for whom.
pub(crate) struct View<'a> {
    pub(crate) snapshot: &'a Snapshot,
    pub(crate) wording: &'a Wording,
    pub(crate) mode: Mode,
    /// Why the snapshot is old.
    problem: Option<&'a str>,
    /// Whether the fleet has several.
    has_environments: bool,
}

impl<'a> View<'a> {
    pub(crate) fn new(
        snapshot: &'a Snapshot,
        wording: &'a Wording,
        mode: Mode,
        problem: Option<&'a str>,
    ) -> Self {
        let has_environments = environments::are_several(&snapshot.agent.node);
        Self { snapshot, wording, mode, problem, has_environments }
    }

    fn link(&self, href: &str, text: impl maud::ToHtml) -> Html {
        html! { @if self.mode == Mode::File { (text) } @else { a href=(href) { (text) } } }
    }

    fn rollout_link(&self, id: RolloutId, text: impl maud::ToHtml) -> Html {
        self.link(&format!("rollout?id={id}"), text)
    }

    fn component_link(&self, name: &ComponentName, environment: &str) -> Html {
        self.link(&Address::within(name, environment).href("component"), name.as_str())
    }

    /// Rewords a stored sentence: machines get their names, and a rollback loses its sequence.
    fn stored_text(&self, text: &str) -> String {
        self.wording.names.add_names(&past::without_sequences(text))
    }

    fn machine_link(&self, node: &NodeId) -> Html {
        self.link(
            &Address::named(&self.wording.names.argument(node)).href("machine"),
            self.wording.machine(node),
        )
    }

    fn time(&self, unix_ms: u64) -> String {
        let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        time.unwrap_or_default().to_zoned_datetime(self.wording.zone.clone()).strftime("%F %T %Z").to_string()
    }
}

/// A page's sections, each with its id in HTML.
type Sections = Vec<(&'static str, Html)>;

pub(crate) struct Page {
    pub(crate) status: StatusCode,
    address: Address,
    title: String,
    /// What a screen reader says when it changes.
    summary: String,
    sections: Sections,
}

impl Page {
    pub(crate) fn new(view: &View<'_>, address: &Address, details: &Details) -> Self {
        let agent = &view.snapshot.agent;
        let fleet = FleetModel::new(agent, &view.snapshot.records, view.wording)
            .with_releases(&view.snapshot.releases);
        // The page goes on showing the environment that it has begun with.
        let address = &address.with_environment(&fleet);
        let found = match address.page {
            Name::Overview => Some(("Overview".to_owned(), overview::sections(view, &fleet, details))),
            Name::Machines => Some(("Machines".to_owned(), machines::sections(view, address, &fleet))),
            Name::Machine => machine::sections(view, address, &fleet, details),
            Name::Component => component::sections(view, address, &fleet, details),
            Name::Logs => logs::sections(view, address, &fleet, &details.logs),
            Name::History => Some(("History".to_owned(), history::sections(view))),
            Name::Rollout => rollout::sections(view, address, &fleet, details),
        };
        let status = if address.page == Name::Logs && view.mode < Mode::Admin {
            StatusCode::FORBIDDEN
        } else if found.is_none() {
            StatusCode::NOT_FOUND
        } else {
            StatusCode::OK
        };
        let (title, mut sections) = found.unwrap_or_else(|| not_found(address.page));

        let stale =
            view.problem.map(|why| format!("This is as of {}, since {why}.", view.time(agent.now_unix_ms)));
        let connection = html! { @if let Some(warning) = &stale { (notice(Severity::Bad, warning)) } };
        sections.insert(0, ("connection", connection));

        let summary = stale.unwrap_or_else(|| spoken_summary(&fleet));
        let title =
            if fleet.attention.is_empty() { title } else { format!("({}) {title}", fleet.attention.len()) };
        Self {
            status,
            address: address.clone(),
            title: format!("{title} · {}", agent.node.fleet_name),
            summary,
            sections,
        }
    }

    pub(crate) fn without_agent(address: &Address, why: Option<&str>) -> Self {
        let title = "No answer from the agent".to_owned();
        let summary = why.unwrap_or_default().to_owned();
        let sections = vec![("unreachable", html! { h1 { (title) } (notice(Severity::Bad, &summary)) })];
        Self { status: StatusCode::BAD_GATEWAY, address: address.clone(), title, summary, sections }
    }

    fn body(&self) -> Html {
        html! { @for (id, content) in &self.sections { section id=(id) { (content) } } }
    }

    /// Returns the whole document, which then follows its changes.
    pub(crate) fn live(&self, can_sign_out: bool) -> String {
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
                    @for (name, href, label) in pages {
                        a href=(href) aria-current=[(name == self.address.page).then_some("page")] { (label) }
                    }
                }
                button #live type="button" aria-pressed="true" hidden { "Live" }
                @if can_sign_out { form method="post" action="logout" { button #logout { "Sign out" } } }
            }
            p #offline.notice.bad role="alert" hidden {
                "The connection is lost, and what you see is out of date. Trying again."
            }
            p #summary.unseen role="status" { (self.summary) }
            main #main tabindex="-1" data-changes=(changes) { (self.body()) }
            @if self.address.page != Name::Logs || self.address.follows() { script src="page.js" defer {} }
        };
        document(&self.title, &body)
    }

    fn section_texts(&self) -> BTreeMap<&'static str, String> {
        self.sections.iter().map(|(id, html)| (*id, html.clone().into_string())).collect()
    }

    /// Returns the JSON from which `page.js` updates the page that it was `sent`.
    pub(crate) fn changes_since(&self, sent: Option<&Self>) -> String {
        let before = sent.map(Self::section_texts).unwrap_or_default();
        let mut changed = self.section_texts();
        changed.retain(|id, text| before.get(id) != Some(text));
        let ids: Vec<_> = self.sections.iter().map(|(id, _)| id).collect();
        serde_json::json!({ "title": self.title, "summary": self.summary, "ids": ids, "changed": changed })
            .to_string()
    }
}

fn not_found(page: Name) -> (String, Sections) {
    let title = match page {
        Name::Rollout => "No such rollout",
        Name::Machine => "No such machine",
        _ => "No such component",
    };
    let text = html! { h1 { (title) } p { "This agent does not know it. It may still be on its way." } };
    (title.to_owned(), vec![("missing", text)])
}

/// Names the first troubles and live rollouts, for a screen reader.
fn spoken_summary(fleet: &FleetModel<'_>) -> String {
    let troubles: String = fleet.attention.iter().take(3).map(|item| format!("{}. ", item.title)).collect();
    let mut states = Vec::new();
    for rollout in rollouts::live(&fleet.agent.node).take(3) {
        states.push(format!("{}: {}.", release_name(rollout), describe_rollout_state(rollout)));
    }
    if states.is_empty() {
        states.push("No rollout is in progress.".to_owned());
    }
    troubles + &states.join(" ")
}

fn saved(snapshot: &Snapshot, wording: &Wording, address: &Address, steps: &[Step]) -> String {
    let details = Details { steps: Arc::new(steps.to_vec()), ..Details::default() };
    let page = Page::new(&View::new(snapshot, wording, Mode::File, None), address, &details);
    let made = utc(snapshot.agent.now_unix_ms / 1000);
    document(&page.title, &html! { main { p.soft { "Groundswell, as of " (made) } (page.body()) } })
}

/// Returns the overview as one file, without scripts or links.
pub fn status_file(snapshot: &Snapshot, wording: &Wording) -> String {
    saved(snapshot, wording, &Address::default(), &[])
}

/// Returns one rollout's page as one file, without scripts or links.
pub fn rollout_file(snapshot: &Snapshot, wording: &Wording, rollout: RolloutId, steps: &[Step]) -> String {
    saved(
        snapshot,
        wording,
        &Address { page: Name::Rollout, id: rollout.to_string(), ..Address::default() },
        steps,
    )
}
