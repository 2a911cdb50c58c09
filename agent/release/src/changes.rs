//! Tells signers how a release's terms differ from those of the release before it.

use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::trust::schedule::Schedule;
use serde::Serialize;

use crate::dependencies::Dependency;
use crate::plan_file::words::describe_plan;

/// The lines by which the descriptions of two releases differ.
#[derive(Clone, Debug, Serialize)]
pub struct Changes {
    /// The earlier release's version.
    pub since: String,
    pub sequence: u64,
    pub removed: Vec<String>,
    pub added: Vec<String>,
}

impl Changes {
    pub fn between(before: &Manifest, after: &Manifest) -> Self {
        let old = terms(before);
        let new = terms(after);
        let only_in = |lines: &[String], other: &[String]| {
            lines.iter().filter(|line| !other.contains(line)).cloned().collect()
        };
        let mut changes = Self {
            since: before.version.clone(),
            sequence: before.order.sequence,
            removed: only_in(&old, &new),
            added: only_in(&new, &old),
        };

        // Tables of time zones depend on the day of the build, and a long probe is cut short.
        let details = |plan: &Plan| Plan { schedule: Schedule::default(), ..plan.clone() };
        let reads_the_same = changes.removed.is_empty() && changes.added.is_empty();
        if reads_the_same && details(&before.plan) != details(&after.plan) {
            changes.added.push("other details of the plan, which --json shows".to_owned());
        }
        if before.definition != after.definition {
            changes.added.push(
                if after.definition.is_some() { "another definition" } else { "no definition" }.to_owned(),
            );
        }
        changes
    }
}

/// Describes a release's waves, audience, plan and requirements, one line for each term.
fn terms(manifest: &Manifest) -> Vec<String> {
    let plan = &manifest.plan;
    let ladder: Vec<String> = plan.ladder.iter().map(Rung::to_string).collect();
    let mut lines = vec![
        format!("waves of {}", ladder.join(", ")),
        format!("for {}", describe_selection(&manifest.select)),
    ];
    lines.extend(describe_plan(manifest, None, &[]).iter().map(|line| line.trim().to_owned()));
    lines.extend(manifest.requires.iter().map(|required| Dependency::Done(required).to_string()));
    lines
}

/// Describes an audience as a review shows it, like `zones a, b; environments staging`.
pub fn describe_selection(select: &Select) -> String {
    let mut parts = Vec::new();
    for (name, labels) in
        [("zones", &select.zones), ("environments", &select.rings), ("classes", &select.classes)]
    {
        if !labels.is_empty() {
            parts.push(format!("{name} {}", labels.join(", ")));
        }
    }
    for (key, values) in &select.labels {
        parts.push(format!("label {key}={}", values.join(" or ")));
    }
    if parts.is_empty() { "all members".to_owned() } else { parts.join("; ") }
}
