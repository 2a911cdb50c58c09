//! Takes a deployment's parts along the path in [`crate::publishing`], with the overview and the question on the way.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use groundswell_protocol::facts::RolloutId;
use groundswell_release::audiences;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::release_set::{ReleaseSet, combine};
use groundswell_release::review::SignatureReview;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};

use super::overview::{self, ReleaseReport, Report, State};
use super::parts::{Part, Parts};
use super::variables::deployment::{send_ahead, withdraw};
use super::{UNDEPLOYED, hosts, ingress};
use crate::catalog::{definition_of, file_stem};
use crate::context::path_word;
use crate::following::Outcome;
use crate::following::{Naming, Until};
use crate::publishing::follow::follow;
use crate::publishing::{self, Origin, Publication, PublishError, Signatures, Terms};
use crate::settings::publish::Published;

/// Checks, signs, publishes and follows the parts. `name` is that of the project.
pub(super) fn roll_out(parts: &Parts<'_>, name: &str) -> Result<ExitCode, Problem> {
    let Parts { session, args, .. } = parts;
    let context = &session.context;
    let screen = context.screen;
    let terms = Terms { origin: Origin::New, force: args.force, what: UNDEPLOYED.to_owned() };
    let mut report = Report {
        state: State::Unchanged,
        releases: Vec::new(),
        unchanged: &parts.unchanged,
        directory: None,
        endpoints: BTreeSet::new(),
        warnings: parts.warnings.clone(),
        result: None,
        hosts: Vec::new(),
    };
    ingress::review(parts, &mut report);
    if parts.built.is_empty() {
        let audience = audiences::suffix(&parts.audience);
        let mut text =
            format!("nothing has changed: {name}{audience} has these files; --force releases them again\n");
        text += &ingress::describe(&report);
        text += &render_warnings(&report.warnings, screen);
        return follow_and_report(parts, &parts.under_way, text, report);
    }

    parts.refuse_strangers()?;
    parts.missing_keys.refuse_replacing(session)?;
    let set = bundle_parts(parts)?;
    let status = session.daemon.live_status()?;
    let mut publication = Publication::check(set, terms, &session.fleet, &status, context)?;
    add_releases(&mut report, &publication, &parts.built);

    if args.dry_run {
        report.state = State::DryRun;
    }
    let overview = overview::describe(publication.set(), &report, session);
    if args.dry_run {
        let text = overview + "nothing was signed, since this is a dry run\n";
        return screen.print(&CommandOutput::new(text, &report));
    }
    if !screen.json {
        screen.show(&CommandOutput::new(overview, &()))?;
    }
    if !args.yes {
        prompt::confirm("Sign it and roll it out?", UNDEPLOYED)?;
    }

    // A key that may not sign this must be refused before anything is sent.
    let signatures = publication.sign(&publishing::keys(&session.fleet, context)?)?;
    parts.takeover.give_orders(session)?;
    let model = parts.missing_keys.generate(&parts.secrets_key, session)?;
    send_ahead(publication.set(), &model, &parts.secrets_key, session)?;
    if let Signatures::Lacking(signatures) = signatures {
        return save_for_signers(publication.set(), &signatures, report, screen);
    }
    publication.publish(context).map_err(with_retry_hint)?;
    report.state = State::Published;
    note_published_settings(publication.set(), &report);

    let rollouts: Vec<RolloutId> = report.releases.iter().map(|release| release.rollout).collect();
    let code = follow_and_report(parts, &rollouts, String::new(), report)?;
    if code == ExitCode::SUCCESS {
        withdraw(publication.set(), &parts.secrets_key, session);
    }
    Ok(code)
}

/// Makes a bundle of the parts, if there are several.
fn bundle_parts(parts: &Parts<'_>) -> Result<ReleaseSet, Problem> {
    if let [only] = &parts.built[..] {
        return Ok(only.release.clone().into());
    }
    let releases: Vec<_> = parts.built.iter().map(|part| part.release.clone()).collect();
    Ok(combine(&releases, &[], &parts.session.path("bundle"))?.bundle)
}

/// Adds the releases in the bundle's order, and those warnings of their checks that the report does not have yet.
fn add_releases<'a>(report: &mut Report<'a>, publication: &Publication, built: &'a [Part]) {
    for release in publication.set().releases() {
        let component = &release.manifest().component;
        if let Some(part) = built.iter().find(|part| part.release.manifest().component == *component) {
            report.releases.push(ReleaseReport::of(release, part));
        }
    }
    report.warnings.extend(publication.warnings());
    let mut seen = BTreeSet::new();
    report.warnings.retain(|warning| seen.insert(warning.clone()));
}

fn with_retry_hint(error: PublishError) -> Problem {
    match error {
        PublishError::Upload(mut error) if error.kind == ProblemKind::Unreachable => {
            error.todo += "; then deploy again: what has arrived is not sent twice";
            error
        }
        other => other.into(),
    }
}

fn note_published_settings(set: &ReleaseSet, report: &Report<'_>) {
    for (release, ReleaseReport { part, .. }) in set.releases().iter().zip(&report.releases) {
        if let Some(path) = &part.published_note {
            // Only `swell config publish` needs the note, and says so if it is missing.
            let _ = Published::of(release, part.is_encrypted).write(path);
        }
    }
}

/// Prints `text`, follows the rollouts unless an option says not to, and prints the report.
fn follow_and_report(
    parts: &Parts<'_>,
    rollouts: &[RolloutId],
    mut text: String,
    report: Report<'_>,
) -> Result<ExitCode, Problem> {
    let context = &parts.session.context;
    let screen = context.screen;
    if parts.args.dry_run || (parts.args.detach && rollouts.is_empty()) {
        return screen.print(&CommandOutput::new(text, &report));
    }
    if rollouts.is_empty() {
        return report_hosts(parts, text, report);
    }
    if parts.args.detach
        && let Some(last) = rollouts.last()
    {
        text += &context.next(&format!("rollout wait {}", last.0.short()));
        return screen.print(&CommandOutput::new(text, &report));
    }

    if !screen.json {
        text += &screen.faint("rolling out; Ctrl-C leaves it running");
        screen.show(&CommandOutput::new(text + "\n", &()))?;
    }
    let mut followed = follow(rollouts, Until::Wait, Naming::InBundles, context)?;
    if !parts.built.iter().any(has_process) && parts.built.iter().any(serves_nothing) {
        followed = followed.without_rules();
    }
    let mut report = Report { result: Some(&followed), ..report };
    if followed.outcome != Outcome::Done {
        return followed.print(String::new(), &report, context);
    }
    let addresses =
        if screen.json { String::new() } else { super::ports::describe(&report.releases, context) };
    let in_turn = super::in_turn::warnings(&report.releases, context);
    let text = followed.describe(context) + &render_warnings(&in_turn, screen) + &addresses;
    report.warnings.extend(in_turn);
    report_hosts(parts, text, report)
}

/// Prints `text`, waits for the hosts of a deployment that is done, and prints the report.
fn report_hosts(parts: &Parts<'_>, text: String, mut report: Report<'_>) -> Result<ExitCode, Problem> {
    let context = &parts.session.context;
    if !context.screen.json {
        context.screen.show(&CommandOutput::new(text, &()))?;
    }
    report.hosts = hosts::wait_until_served(parts).map_err(|error| Problem {
        what: "it is deployed, but whether it is served is not known".to_owned(),
        ..error
    })?;
    context.screen.show(&CommandOutput::new(hosts::describe(&report.hosts, context), &report))?;
    if report.hosts.iter().all(|address| address.is_served) {
        return Ok(ExitCode::SUCCESS);
    }
    Ok(ExitCode::from(ProblemKind::Waiting as u8))
}

fn has_process(part: &Part) -> bool {
    definition_of(part.release.manifest()).is_some_and(|definition| definition.has_process())
}

fn serves_nothing(part: &Part) -> bool {
    definition_of(part.release.manifest())
        .is_some_and(|definition| !definition.has_process() && !definition.is_settings())
}

/// Leaves the release in the working directory, for the other signers.
fn save_for_signers(
    set: &ReleaseSet,
    signatures: &SignatureReview,
    mut report: Report<'_>,
    screen: Screen,
) -> Result<ExitCode, Problem> {
    let (path, text) = leave_for_signers(set, signatures)?;
    report.state = State::Unsigned;
    report.directory = Some(path);
    screen.show(&CommandOutput::new(text, &report))?;
    Ok(ExitCode::from(ProblemKind::Waiting as u8))
}

/// Returns the path of the copy, and what to do with it.
pub(super) fn leave_for_signers(
    set: &ReleaseSet,
    signatures: &SignatureReview,
) -> Result<(PathBuf, String), Problem> {
    let stem = set.manifests().last().map(|last| file_stem(&last.component, &last.version));
    let path = unused_path(&stem.unwrap_or_default());
    set.copy_to(&path)?;

    let text = format!(
        "waits   it has {}\nnext: another signer runs {}\nthen: swell release publish {} && swell rollout wait\n",
        signatures.missing().join(", and "),
        signatures.next_command(&path),
        path_word(&path)
    );
    Ok((path, text))
}

/// Returns `STEM.release`, or `STEM-2.release` and so on if that exists.
fn unused_path(stem: &str) -> PathBuf {
    let names = (1..=1_000).map(|number| match number {
        1 => format!("{stem}.release"),
        _ => format!("{stem}-{number}.release"),
    });
    names.map(PathBuf::from).find(|path| !path.exists()).unwrap_or_default()
}
