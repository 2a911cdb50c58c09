//! The compliance report: one file that says what was released, by whom, and what became of it.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_explain::Severity;
use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::dora::Figures;
use groundswell_history::audit::verify::Verification;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::holders::describe_scope;
use groundswell_release::joining::admitted::Admitted;
use maud::{Html, html};

use super::history::entry_text;
use super::parts::{badge, cell, document, figures, notice, titled_table};

pub struct Report<'a> {
    pub bundle: &'a FleetBundle,
    /// Where that came from, to complete "against".
    pub bundle_source: &'a str,
    /// The result of verifying the whole log, not only the chosen entries.
    pub verification: &'a Verification,
    /// Which entries were chosen, in words.
    pub scope: &'a str,
    pub names: &'a Admitted,
    pub entries: &'a [Entry],
    pub dora: &'a [Figures],
    pub made_unix_s: u64,
}

fn time(entry: &Entry) -> String {
    format!("{}{}", if entry.late { "by " } else { "" }, utc(entry.unix_ms / 1000))
}

impl Report<'_> {
    pub fn html(&self) -> String {
        let policy = self.bundle.newest_policy();

        let title = format!("Changes to the fleet {}", policy.name);
        let number = |kind| self.entries.iter().filter(|entry| entry.kind == kind).count().to_string();
        let roles = RoleName::ALL.map(|name| {
            let role = policy.role_with(name, |_| true);
            [
                cell(name.as_str()),
                cell(role.threshold),
                html! {
                    @for key in &role.keys {
                        code { (key.to_string()) }
                        @if let Some(holder) = policy.name_of(key) { " " (holder) }
                        @if let Some(limit) = policy.limit_of(key) { ", only " (describe_scope(&limit.scope)) }
                        br;
                    }
                },
            ]
        });

        let body = html! {
            main {
                h1 { (title) }
                p.soft {
                    (self.scope) ". Made " (utc(self.made_unix_s)) ". Fleet "
                    code { (self.bundle.fleet().0.to_string()) }
                    "."
                }
                (self.integrity())
                (figures([
                    ("Releases", number(Kind::Release)),
                    ("Done", number(Kind::Done)),
                    ("Stopped", number(Kind::Stopped)),
                    ("Operators' commands", number(Kind::Command)),
                ]))
                (titled_table("Delivery figures (DORA)", &Figures::HEADINGS, self.dora.iter().map(|month| month.cells().map(cell))))
                (titled_table("Releases", &["Time", "Release", "Result", "What happened"], self.releases()))
                (self.entry_table("Keys, members and pins", &[Kind::Policy, Kind::Census, Kind::Inventory, Kind::Pin, Kind::Flag]))
                (self.entry_table("Commands and forwarded ports", &[Kind::Access]))
                (self.entry_table("Alarms and gaps", &[Kind::Alarm, Kind::Gap]))
                (titled_table(&format!("Who may sign under policy {}", policy.version), &["Role", "Keys needed", "Keys"], roles))
            }
        };
        document(&title, &body)
    }

    /// Says whether the history is intact, and how to check that again.
    fn integrity(&self) -> Html {
        let checked = self.verification;
        let verdict = match &checked.fault {
            None => notice(
                Severity::Good,
                &format!(
                    "The history is intact: {} entries, and the signatures of {} documents in them, were verified against {}.",
                    checked.entries, checked.documents, self.bundle_source
                ),
            ),
            Some(fault) => notice(
                Severity::Bad,
                &format!(
                    "The history is NOT intact. Line {}: {}. Nothing from there on is proven.",
                    fault.line, fault.why
                ),
            ),
        };
        html! {
            (verdict)
            @for note in &checked.notes { (notice(Severity::Warn, note)) }
            p {
                "It was written by " @for node in &checked.machines { code { (self.names.describe(node)) } " " }
                "and ends with the hash " code { (checked.head.map(|head| head.to_string()).unwrap_or_default()) }
                ". This page proves nothing by itself: keep the export with it, and run "
                code { "swell history verify --head HASH" } "."
            }
        }
    }

    fn entry_table(&self, title: &str, kinds: &[Kind]) -> Html {
        let entries = self.entries.iter().filter(|entry| kinds.contains(&entry.kind));
        let rows =
            entries.map(|entry| [cell(time(entry)), cell(entry.number), entry_text(entry, self.names)]);
        titled_table(title, &["Time", "Entry", "What"], rows)
    }

    fn releases(&self) -> Vec<[Html; 4]> {
        let mut by_rollout: BTreeMap<RolloutId, Vec<&Entry>> = BTreeMap::new();
        for entry in self.entries {
            let is_shown = entry.kind.is_verdict()
                || matches!(entry.kind, Kind::Release | Kind::Command | Kind::Check | Kind::Switch);
            if is_shown && let Some(id) = entry.rollout {
                by_rollout.entry(id).or_default().push(entry);
            }
        }
        let rolled_back = self.rolled_back(&by_rollout);
        let mut releases = Vec::from_iter(by_rollout);
        releases.sort_by_key(|(_, entries)| entries[0].number);

        let mut rows = Vec::new();
        for (id, entries) in releases {
            let name = html! { (entries[0].subject()) br; code { (id.0.short()) } };
            let result = if rolled_back.contains(&id) {
                badge(Severity::Bad, "rolled back")
            } else {
                verdict_badge(&entries)
            };
            let story = html! {
                @for entry in &entries { div { span.soft { "#" (entry.number) " " } (entry_text(entry, self.names)) } }
            };
            rows.push([cell(time(entries[0])), name, result, story]);
        }
        rows
    }

    /// Finds the releases that were done, and whose component's next done release was a rollback.
    fn rolled_back(&self, by_rollout: &BTreeMap<RolloutId, Vec<&Entry>>) -> BTreeSet<RolloutId> {
        let mut last_done = BTreeMap::new();
        let mut rolled_back = BTreeSet::new();
        for done in self.entries.iter().filter(|entry| entry.kind == Kind::Done) {
            let entries = done.rollout.and_then(|id| by_rollout.get(&id));
            let is_rollback = entries.is_some_and(|entries| entries[0].rolls_back);
            let replaced = last_done.insert(&done.component, done.rollout).flatten();
            if is_rollback && let Some(id) = replaced {
                rolled_back.insert(id);
            }
        }
        rolled_back
    }
}

fn verdict_badge(entries: &[&Entry]) -> Html {
    let Some(verdict) = entries.iter().rfind(|entry| entry.kind.is_verdict()) else {
        return badge(Severity::Plain, "no verdict");
    };
    let severity = match verdict.kind {
        Kind::Done => Severity::Good,
        Kind::Stopped => Severity::Bad,
        _ => Severity::Plain,
    };
    badge(severity, verdict.kind.as_str())
}
