//! Formats a release's review for `swell release show` and `sign`.

use std::fmt::Write;

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::manifest::Manifest;

use crate::cli::agents::describe_members;
use crate::cli::clock;
use crate::cli::formatting::{bytes, count, when};
use crate::cli::screen::Screen;
use groundswell_release::review::{ApprovalReview, CensusReview, Review, SignatureReview};

pub(in crate::cli) fn render_review(review: &Review, screen: Screen) -> String {
    let manifest = &review.manifest;
    let mut text = String::new();
    let name = format!("{} {}", manifest.component, manifest.version);
    let _ = writeln!(
        text,
        "release   {}, sequence {}, epoch {}",
        screen.strong(&name),
        manifest.order.sequence,
        manifest.order.epoch
    );
    let _ = writeln!(text, "rollout   {}", review.rollout);
    if !manifest.note.is_empty() {
        let _ = writeln!(text, "note      {}", manifest.note);
    }
    let _ = writeln!(text, "bytes     {}", sizes(manifest));
    for (line, label) in review.plan_words.iter().zip(["plan", ""].into_iter().chain(std::iter::repeat(""))) {
        let _ = writeln!(text, "{label:9} {line}");
    }
    if manifest.rolls_back {
        let _ = writeln!(text, "rollback  machines run the hooks for going back, and may restore state");
    }
    // In a string of several lines, one that begins with # is no comment.
    let definition = manifest.definition.as_deref().unwrap_or_default();
    let has_long_strings = definition.contains("\"\"\"") || definition.contains("'''");
    let lines =
        definition.lines().filter(|line| has_long_strings || !line.is_empty() && !line.starts_with('#'));
    for (line, label) in lines.zip(["defined"].into_iter().chain(std::iter::repeat(""))) {
        let _ = writeln!(text, "{label:9} {line}");
    }
    let _ = writeln!(text, "for       {}", selection(manifest));
    if !manifest.needs_agent.is_first() || !review.left_out.is_empty() {
        let left_out = match review.left_out.as_slice() {
            [] => "leaves nobody out".to_owned(),
            nodes => screen.warn(&format!("leaves out {}, whose agents are older", describe_members(nodes))),
        };
        let _ = writeln!(text, "agents    {} or later: {left_out}", manifest.needs_agent);
    }
    for requirement in &manifest.requires {
        let _ = writeln!(
            text,
            "requires  {} with sequence {} or later",
            requirement.component, requirement.min_sequence
        );
    }
    let _ = writeln!(text, "census    {}", census(&review.census));
    let _ = writeln!(text, "expires   {}", when(manifest.expires, clock::now()));
    let _ = writeln!(text, "signed    {}", describe_signatures(&review.signatures, screen));
    for approval in &review.signatures.approvals {
        let _ = writeln!(text, "approved  {}", describe_approval(approval, screen));
    }
    for emergency in &review.signatures.emergency {
        let _ = writeln!(text, "critical  {}", describe_approval(emergency, screen));
    }
    for warning in &review.warnings {
        let _ = writeln!(text, "{}", screen.warn(&format!("warning: {warning}")));
    }
    text
}

fn sizes(manifest: &Manifest) -> String {
    let mut text = format!("{} in full", bytes(manifest.bytes));
    for delta in &manifest.deltas {
        let _ = write!(text, "; {} from tree {}", bytes(delta.bytes), delta.from.short());
    }
    text
}

fn selection(manifest: &Manifest) -> String {
    let select = &manifest.select;
    let parts: Vec<String> =
        [("zones", &select.zones), ("rings", &select.rings), ("classes", &select.classes)]
            .into_iter()
            .filter(|(_, labels)| !labels.is_empty())
            .map(|(name, labels)| format!("{name} {}", labels.join(", ")))
            .collect();
    if parts.is_empty() { "all nodes of the census".to_owned() } else { parts.join("; ") }
}

fn census(census: &CensusReview) -> String {
    let (Some(version), Some(nodes), Some(electors)) = (census.version, census.nodes, census.electors) else {
        return "not known here".to_owned();
    };
    let change = match &census.change {
        None => "no other census is known to compare it with".to_owned(),
        Some(change) => format!(
            "against version {}: +{} −{} nodes, {} with other labels",
            change.from_version, change.added, change.removed, change.changed
        ),
    };
    format!("version {version}: {}, {}; {change}", count(nodes, "node"), count(electors, "elector"))
}

fn describe_approval(approval: &ApprovalReview, screen: Screen) -> String {
    let ApprovalReview { name, valid, threshold } = approval;
    let text = format!("{name}: {} of {threshold} signatures{}", valid.len(), key_list(valid));
    if approval.is_enough() { screen.good(&text) } else { screen.warn(&text) }
}

fn key_list(keys: &[PublicKey]) -> String {
    match keys {
        [] => String::new(),
        keys => format!(": {}", keys.iter().map(PublicKey::short).collect::<Vec<_>>().join(", ")),
    }
}

pub(super) fn describe_signatures(signatures: &SignatureReview, screen: Screen) -> String {
    let text = format!(
        "{} of {} release keys of policy {}{}",
        signatures.valid.len(),
        signatures.threshold,
        signatures.policy,
        key_list(&signatures.valid)
    );
    if signatures.has_release_keys() { screen.good(&text) } else { screen.warn(&text) }
}
