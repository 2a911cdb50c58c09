//! Makes and words the review of a release or bundle: what its signers should see.

use std::fmt::Write;

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::builds::Build;
use groundswell_protocol::trust::manifest::{Manifest, Requirement};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::changes::{Changes, describe_selection};
use groundswell_release::dependencies::Finding;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::losses::{self, Loss};
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::review::{ApprovalReview, CensusReview, Review, SignatureReview, review};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{bytes, count, when};

use crate::catalog::envelopes::encryption_header;
use crate::catalog::surroundings::Surroundings;
use crate::catalog::{Agent, title_of};
use crate::context::{AgentSource, Context};
use crate::daemon::Daemon;
use crate::members::describe_members;

/// What a review needs besides the release.
pub struct Inspection {
    pub(super) fleet: FleetBundle,
    pub(super) findings: Vec<Finding>,
    /// Each release has its changes here, if the one before it was found.
    changes: Vec<Option<Changes>>,
}

impl Inspection {
    pub fn of(set: &ReleaseSet, context: &Context) -> Result<Self, Problem> {
        let fleet = context.directory.read_bundle()?;
        // Signing works offline, whatever the environment names.
        let daemon = context.daemon_if_any(AgentSource::Option)?;
        let node = daemon.as_ref().map(Daemon::status).transpose()?.map(|status| status.node);
        if let Some(node) = &node {
            context.check_fleet(node)?;
        }
        let agent = Agent::if_any(daemon.as_ref(), node.as_ref());
        let surroundings = Surroundings::new(&fleet, agent).beside(set.path());

        let mut findings = surroundings.check(set.manifests());
        if agent.is_none() && findings.is_empty() && depends_on_others(set) {
            findings.push(Finding {
                why: "its needs were checked only against the releases beside it".to_owned(),
                todo: "ask the fleet with --agent",
                is_fatal: false,
                needs_unpublished: false,
            });
        }

        let mut changes = Vec::new();
        for manifest in set.manifests() {
            let before = surroundings.release_before(manifest);
            changes.push(before.map(|before| Changes::between(&before.manifest, manifest)));
        }
        Ok(Self { fleet, findings, changes })
    }

    /// Reviews each release. The findings are among the warnings of the last.
    pub fn reviews(&self, set: &ReleaseSet) -> Result<Vec<Review>, Problem> {
        let mut reviews = Vec::new();
        for (release, found) in set.releases().iter().zip(&self.changes) {
            let mut review = review(release, &self.fleet, unix_seconds())?;
            // The builder chose the earlier release that comes along, so prefer one found here unless it is older.
            review.changes =
                review.changes.into_iter().chain(found.clone()).max_by_key(|changes| changes.sequence);
            if encryption_header(release).is_some() {
                review.warnings.push("its files are encrypted, so a signer cannot see them".to_owned());
            }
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

fn depends_on_others(set: &ReleaseSet) -> bool {
    let is_outside = |name: &ComponentName| set.manifests().all(|part| part.component != *name);
    set.manifests().any(|manifest| !manifest.requires.is_empty() || manifest.uses.iter().any(is_outside))
}

/// Whether a review says which release keys have signed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Signers {
    Shown,
    /// The release is a draft. Its ids are left out too: the one that is signed may have others, as when a reason is added.
    Hidden,
}

/// How a piece of a review stands out.
#[derive(Clone, Copy)]
pub enum Emphasis {
    Name,
    Good,
    Warning,
}

/// Marks text, for example with colour.
pub type Paint<'a> = &'a dyn Fn(Emphasis, &str) -> String;

/// Returns the reviews as plain text.
pub fn render_reviews(set: &ReleaseSet, reviews: &[Review], signers: Signers, names: &Admitted) -> String {
    paint_reviews(set, reviews, signers, &|_, text| text.to_owned(), names)
}

pub fn paint_reviews(
    set: &ReleaseSet,
    reviews: &[Review],
    signers: Signers,
    paint: Paint<'_>,
    names: &Admitted,
) -> String {
    let mut sections = Vec::new();
    if set.bundle().is_some() {
        sections.push(format!(
            "bundle    {}\n          if one part is stopped, all are rolled back, the last one first\n",
            paint(Emphasis::Name, &set.name())
        ));
    }
    for review in reviews {
        let mut text = String::new();
        write_identity(&mut text, review, signers, paint);
        write_behaviour(&mut text, review, paint);
        write_scope(&mut text, review, paint, names);
        write_signatures(&mut text, &review.signatures, signers, paint);
        for warning in &review.warnings {
            let _ = writeln!(text, "{}", paint(Emphasis::Warning, &format!("warning: {warning}")));
        }
        sections.push(text);
    }
    sections.join("\n")
}

/// Says which release this is.
fn write_identity(text: &mut String, review: &Review, signers: Signers, paint: Paint<'_>) {
    let manifest = &review.manifest;
    let title = paint(Emphasis::Name, &title_of(manifest));
    let order = manifest.order;
    let _ = writeln!(text, "release   {title}, sequence {}, epoch {}", order.sequence, order.epoch);
    let has_ids = signers == Signers::Shown;
    if has_ids {
        let _ = writeln!(text, "rollout   {}", review.rollout);
    }
    if let Some(bundle) = &manifest.bundle {
        let parts: Vec<String> = bundle
            .parts
            .iter()
            .map(|part| format!("{} (sequence {})", part.component, part.order.sequence))
            .collect();
        let number = bundle.position(manifest).map_or(0, |index| index + 1);
        let name = if has_ids { format!("bundle {}", bundle.id.short()) } else { "the bundle".to_owned() };
        let _ = writeln!(text, "part      {number} of {name}: {}", parts.join(", "));
    }
    if !manifest.note.is_empty() {
        let _ = writeln!(text, "note      {}", manifest.note);
    }
    let _ = writeln!(text, "bytes     {}", describe_sizes(manifest));
}

/// Says how the release is rolled out, and what it runs.
fn write_behaviour(text: &mut String, review: &Review, paint: Paint<'_>) {
    write_block(text, "plan", review.plan_words.iter().map(String::as_str));
    if review.manifest.rolls_back {
        let _ = writeln!(text, "rollback  machines run the rollback hooks, and may restore state");
    }

    // In a string of several lines, one that begins with # is no comment.
    let definition = review.manifest.definition.as_deref().unwrap_or_default();
    let has_long_strings = definition.contains("\"\"\"") || definition.contains("'''");
    let is_shown = |line: &&str| has_long_strings || (!line.is_empty() && !line.starts_with('#'));
    write_block(text, "defined", definition.lines().filter(is_shown));

    if let Some(as_root) = &review.as_root {
        let _ = writeln!(text, "rights    {}", paint(Emphasis::Warning, as_root));
    }
}

/// Says whom the release is for, what it changes for them, and until when.
fn write_scope(text: &mut String, review: &Review, paint: Paint<'_>, names: &Admitted) {
    let manifest = &review.manifest;
    let _ = writeln!(text, "for       {}", describe_selection(&manifest.select));
    if !review.left_out.is_empty() {
        let members = describe_members(&review.left_out, names);
        let left_out = paint(Emphasis::Warning, &format!("leaves out {members}, whose agents are older"));
        let _ = writeln!(text, "agents    {} or later: {left_out}", manifest.needs_agent);
    }
    for Requirement { component, min_sequence } in &manifest.requires {
        let _ = writeln!(text, "requires  {component} with sequence {min_sequence} or later");
    }
    let _ = writeln!(text, "members   {}", describe_census(&review.census));
    if let Some(changes) = &review.changes {
        write_changes(text, changes, paint);
    }
    let _ = writeln!(text, "expires   {}", when(manifest.expires, unix_seconds()));
}

fn write_signatures(text: &mut String, signatures: &SignatureReview, signers: Signers, paint: Paint<'_>) {
    if signers == Signers::Shown {
        let _ = writeln!(text, "signed    {}", describe_signatures(signatures, paint));
    }
    for approval in &signatures.approvals {
        let _ = writeln!(text, "approved  {}", describe_approval(approval, paint));
    }
    for emergency in &signatures.emergency {
        let _ = writeln!(text, "critical  {}", describe_approval(emergency, paint));
    }
}

/// Writes indented lines, with the label before the first.
fn write_block<'a>(text: &mut String, mut label: &str, lines: impl Iterator<Item = &'a str>) {
    for line in lines {
        let _ = writeln!(text, "{label:9} {line}");
        label = "";
    }
}

fn write_changes(text: &mut String, changes: &Changes, paint: Paint<'_>) {
    let Changes { since, sequence, removed, added } = changes;
    let is_same = removed.is_empty() && added.is_empty();
    let same = if is_same { " the same plan, definition and machines" } else { "" };
    let _ = writeln!(text, "changes   since {since} (sequence {sequence}):{same}");
    for line in removed {
        let _ = writeln!(text, "          {}", paint(Emphasis::Warning, &format!("- {line}")));
    }
    for line in added {
        let _ = writeln!(text, "          {}", paint(Emphasis::Warning, &format!("+ {line}")));
    }
}

fn describe_sizes(manifest: &Manifest) -> String {
    let describe_build = |build: &Build| {
        let mut text = format!("{} in full", bytes(build.bytes));
        if !build.platform.is_empty() {
            let _ = write!(text, " for {}", build.platform);
        }
        for delta in &build.deltas {
            let _ = write!(text, "; {} from tree {}", bytes(delta.bytes), delta.from.short());
        }
        text
    };
    manifest.all_builds().iter().map(describe_build).collect::<Vec<_>>().join("\n          ")
}

fn describe_census(census: &CensusReview) -> String {
    let (Some(version), Some(nodes), Some(electors)) = (census.version, census.nodes, census.electors) else {
        return "not known here".to_owned();
    };
    let change = match &census.change {
        None => "no other member list is known to compare it with".to_owned(),
        Some(change) => format!(
            "against version {}: +{} −{} machines, {} with other labels",
            change.from_version, change.added, change.removed, change.changed
        ),
    };
    format!("version {version}: {}, {}; {change}", count(nodes, "machine"), count(electors, "voter"))
}

fn describe_approval(approval: &ApprovalReview, paint: Paint<'_>) -> String {
    let ApprovalReview { name, valid, threshold } = approval;
    let text = format!("{name}: {} of {threshold} signatures{}", valid.len(), key_list(valid));
    if approval.is_enough() { paint(Emphasis::Good, &text) } else { paint(Emphasis::Warning, &text) }
}

fn key_list(keys: &[PublicKey]) -> String {
    match keys {
        [] => String::new(),
        keys => format!(": {}", keys.iter().map(PublicKey::short).collect::<Vec<_>>().join(", ")),
    }
}

fn describe_signatures(signatures: &SignatureReview, paint: Paint<'_>) -> String {
    let text = format!(
        "{} of {} release keys of policy {}{}",
        signatures.valid.len(),
        signatures.threshold,
        signatures.policy,
        key_list(&signatures.valid)
    );
    if signatures.has_release_keys() { paint(Emphasis::Good, &text) } else { paint(Emphasis::Warning, &text) }
}
