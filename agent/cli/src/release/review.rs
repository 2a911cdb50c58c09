//! Makes and formats the review of a release or bundle, for `swell release show` and `sign`.

use std::fmt::Write;

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::builds::Build;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::changes::{Changes, describe_selection};
use groundswell_release::dependencies::Finding;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::losses::{self, Loss};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::{ApprovalReview, CensusReview, Review, SignatureReview, review};
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, when};
use serde::Serialize;

use super::render_warnings;
use super::surroundings::Surroundings;
use crate::agents::describe_members;
use crate::context::{AgentSource, Context};
use crate::daemon::Daemon;

/// What a review needs besides the release.
pub(crate) struct Inspection {
    pub(super) fleet: FleetBundle,
    pub(super) findings: Vec<Finding>,
    /// For each release.
    changes: Vec<Option<Changes>>,
}

impl Inspection {
    pub(crate) fn of(set: &ReleaseSet, context: &Context) -> Result<Self, CliError> {
        let fleet = context.directory.read_bundle()?;
        // Signing works offline, whatever the environment names.
        let daemon = context.daemon_if_any(AgentSource::Option)?;
        let node = daemon.as_ref().map(Daemon::status).transpose()?.map(|status| status.node);
        node.iter().try_for_each(|node| context.check_fleet(node))?;
        let agent = daemon.as_ref().zip(node.as_ref());
        let surroundings = Surroundings::new(&fleet, agent).beside(set.path());
        let mut findings = surroundings.check(set.manifests());
        let mut used = set.manifests().flat_map(|one| &one.uses);
        let depends = set.manifests().any(|one| !one.requires.is_empty())
            || used.any(|name| set.manifests().all(|part| part.component != *name));
        if depends && agent.is_none() && findings.is_empty() {
            let why = "its needs were checked only against the releases beside it".to_owned();
            findings.push(Finding { why, todo: "ask the fleet with --agent", is_fatal: false });
        }
        let changes =
            |one: &Manifest| Some(Changes::between(&surroundings.release_before(one)?.manifest, one));
        let changes = set.manifests().map(changes).collect();
        Ok(Self { fleet, findings, changes })
    }

    /// The findings are among the warnings of the last.
    pub(super) fn reviews(&self, set: &ReleaseSet) -> Result<Vec<Review>, CliError> {
        let mut reviews = Vec::new();
        for (release, found) in set.releases().iter().zip(&self.changes) {
            let mut review = review(release, &self.fleet, unix_seconds())?;
            // The builder chose the earlier release that comes along, so prefer one found here unless it is older.
            review.changes =
                review.changes.into_iter().chain(found.clone()).max_by_key(|changes| changes.sequence);
            review.warnings.extend(super::sealed::review_warning(release));
            // --no-definition is noted even where there never was one.
            let asked = losses::asked_for(release).into_iter().filter(|loss| *loss != Loss::Definition);
            review.warnings.extend(asked.map(|loss| loss.effect().to_owned()));
            reviews.push(review);
        }
        if let Some(last) = reviews.last_mut() {
            last.warnings.extend(self.findings.iter().map(Finding::to_string));
        }
        Ok(reviews)
    }
}

/// `reports` has one for each release. A bundle's JSON lists them as `parts`.
pub(super) fn output(text: String, set: &ReleaseSet, reports: &[impl Serialize]) -> CommandOutput {
    match set.bundle() {
        Some(bundle) => {
            CommandOutput::new(text, &serde_json::json!({ "bundle": bundle.id, "parts": reports }))
        }
        None => CommandOutput::new(text, &reports.first()),
    }
}

pub(crate) fn render_reviews(
    set: &ReleaseSet,
    reviews: &[Review],
    screen: Screen,
    names: &Admitted,
) -> String {
    let heading = set.bundle().map(|_| {
        format!(
            "bundle    {}\n          if one part is stopped, all go back, the last one first\n",
            screen.strong(&set.name())
        )
    });
    let parts = reviews.iter().map(|review| render_review(review, screen, names));
    heading.into_iter().chain(parts).collect::<Vec<_>>().join("\n")
}

fn render_review(review: &Review, screen: Screen, names: &Admitted) -> String {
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
    if let Some(bundle) = &manifest.bundle {
        let parts: Vec<String> = bundle
            .parts
            .iter()
            .map(|part| format!("{} (sequence {})", part.component, part.order.sequence))
            .collect();
        let number = bundle.position(manifest).map_or(0, |index| index + 1);
        let _ = writeln!(text, "part      {number} of bundle {}: {}", bundle.id.short(), parts.join(", "));
    }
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
    if let Some(as_root) = &review.as_root {
        let _ = writeln!(text, "rights    {}", screen.warn(as_root));
    }
    let _ = writeln!(text, "for       {}", describe_selection(&manifest.select));
    if !review.left_out.is_empty() {
        let left_out = screen.warn(&format!(
            "leaves out {}, whose agents are older",
            describe_members(&review.left_out, names)
        ));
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
    text.extend(review.changes.iter().map(|changes| render_changes(changes, screen)));
    let _ = writeln!(text, "expires   {}", when(manifest.expires, unix_seconds()));
    let _ = writeln!(text, "signed    {}", describe_signatures(&review.signatures, screen));
    for approval in &review.signatures.approvals {
        let _ = writeln!(text, "approved  {}", describe_approval(approval, screen));
    }
    for emergency in &review.signatures.emergency {
        let _ = writeln!(text, "critical  {}", describe_approval(emergency, screen));
    }
    text + &render_warnings(&review.warnings, screen)
}

fn render_changes(Changes { since, sequence, removed, added }: &Changes, screen: Screen) -> String {
    let lines =
        removed.iter().map(|line| format!("- {line}")).chain(added.iter().map(|line| format!("+ {line}")));
    let lines: String = lines.map(|line| format!("{:9} {}\n", "", screen.warn(&line))).collect();
    let same = if lines.is_empty() { " the same plan, definition and machines" } else { "" };
    format!("changes   since {since} (sequence {sequence}):{same}\n{lines}")
}

fn sizes(manifest: &Manifest) -> String {
    let of_build = |build: &Build| {
        let mut text = format!("{} in full", bytes(build.bytes));
        if !build.platform.is_empty() {
            let _ = write!(text, " for {}", build.platform);
        }
        for delta in &build.deltas {
            let _ = write!(text, "; {} from tree {}", bytes(delta.bytes), delta.from.short());
        }
        text
    };
    manifest.all_builds().iter().map(of_build).collect::<Vec<_>>().join("\n          ")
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
