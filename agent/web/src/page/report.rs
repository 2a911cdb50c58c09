//! The compliance report: one file that says what was released, by whom, and what became of it.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_explain::describe::describe_signers;
use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::dora::Figures;
use groundswell_history::audit::verify::Verification;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::admitted::Admitted;
use maud::{Markup, html};

use super::parts::{Tone, badge, cell, document, figures, notice, titled};

pub struct Report<'a> {
    pub bundle: &'a FleetBundle,
    /// Where that came from, to complete "against".
    pub bundle_source: &'a str,
    /// Of the whole log.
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

fn signed(entry: &Entry, names: &Admitted) -> Markup {
    html! { (names.add_names(&entry.what)) @if !entry.signed_by.is_empty() { span.soft { " Signed by " (describe_signers(&entry.signed_by)) "." } } }
}

impl Report<'_> {
    pub fn html(&self) -> String {
        let policy = self.bundle.newest_policy();
        let checked = self.verification;
        let title = format!("Changes to the fleet {}", policy.name);
        let number = |kind| self.entries.iter().filter(|entry| entry.kind == kind).count().to_string();
        let roles = RoleName::ALL.map(|name| {
            let role = policy.role(name);
            [
                cell(name.as_str()),
                cell(role.threshold),
                html! { @for key in &role.keys { code { (key.to_string()) } br; } },
            ]
        });
        let list = |title, kinds: &[Kind]| {
            let entries = self.entries.iter().filter(|entry| kinds.contains(&entry.kind));
            titled(
                title,
                &["Time", "Entry", "What"],
                entries.map(|entry| [cell(time(entry)), cell(entry.number), signed(entry, self.names)]),
            )
        };
        let body = html! {
            main {
                h1 { (title) }
                p.soft { (self.scope) ". Made " (utc(self.made_unix_s)) ". Fleet " code { (self.bundle.fleet().0.to_string()) } "." }
                @match &checked.fault {
                    None => (notice(Tone::Good, &format!(
                        "The history is intact: {} entries, and the signatures of {} documents in them, were verified against {}.",
                        checked.entries, checked.documents, self.bundle_source
                    ))),
                    Some(fault) => (notice(Tone::Bad, &format!("The history is NOT intact. Line {}: {}. Nothing from there on is proven.", fault.line, fault.why))),
                }
                @for note in &checked.notes { (notice(Tone::Warn, note)) }
                p {
                    "It was written by " @for node in &checked.machines { code { (self.names.describe(node)) } " " }
                    "and ends with the hash " code { (checked.head.map(|head| head.to_string()).unwrap_or_default()) }
                    ". This page proves nothing by itself: keep the export with it, and run " code { "swell history verify --head HASH" } "."
                }
                (figures([
                    ("Releases", number(Kind::Release)),
                    ("Done", number(Kind::Done)),
                    ("Stopped", number(Kind::Stopped)),
                    ("Operators' commands", number(Kind::Command)),
                ]))
                (titled("Delivery figures (DORA)", &Figures::HEADINGS, self.dora.iter().map(|month| month.cells().map(cell))))
                (titled("Releases", &["Time", "Release", "Result", "What happened"], self.releases()))
                (list("Keys, members and pins", &[Kind::Policy, Kind::Census, Kind::Inventory, Kind::Pin, Kind::Flag]))
                (list("Alarms and gaps", &[Kind::Alarm, Kind::Gap]))
                (titled(&format!("Who may sign under policy {}", policy.version), &["Role", "Keys needed", "Keys"], roles))
            }
        };
        document(&title, &body)
    }

    fn releases(&self) -> Vec<[Markup; 4]> {
        let mut by_rollout: BTreeMap<RolloutId, Vec<&Entry>> = BTreeMap::new();
        let is_told = |entry: &&Entry| {
            entry.kind.is_verdict()
                || matches!(entry.kind, Kind::Release | Kind::Command | Kind::Check | Kind::Switch)
        };
        for entry in self.entries.iter().filter(is_told) {
            entry.rollout.into_iter().for_each(|id| by_rollout.entry(id).or_default().push(entry));
        }
        let mut running = BTreeMap::new();
        let mut undone = BTreeSet::new();
        for done in self.entries.iter().filter(|entry| entry.kind == Kind::Done) {
            let rolls_back =
                done.rollout.and_then(|id| by_rollout.get(&id)).is_some_and(|all| all[0].rolls_back);
            undone.extend(running.insert(&done.component, done.rollout).flatten().filter(|_| rolls_back));
        }
        let mut all: Vec<_> = by_rollout.into_iter().collect();
        all.sort_by_key(|(_, entries)| entries[0].number);
        let row = |(id, entries): (RolloutId, Vec<&Entry>)| {
            let result = entries
                .iter()
                .rfind(|entry| entry.kind.is_verdict())
                .map_or("no verdict", |entry| entry.kind.as_str());
            [
                cell(time(entries[0])),
                html! { (entries[0].subject()) br; code { (id.0.short()) } },
                if undone.contains(&id) {
                    badge(Tone::Bad, "rolled back")
                } else {
                    badge(Tone::of_state(result), result)
                },
                html! { @for entry in entries { div { span.soft { "#" (entry.number) " " } (signed(entry, self.names)) } } },
            ]
        };
        all.into_iter().map(row).collect()
    }
}
