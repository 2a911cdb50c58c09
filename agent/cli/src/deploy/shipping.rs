//! Asks, and after a yes signs, publishes and follows a deployment.

use std::path::PathBuf;
use std::process::ExitCode;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::audiences;
use groundswell_release::disk::write_json;
use groundswell_release::publish::publish_set;
use groundswell_release::release_set::{ReleaseSet, combine};
use groundswell_release::review::SignatureReview;
use groundswell_release::sign::sign;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;

use super::UNDEPLOYED;
use super::overview::{ReleaseReport, Report, State, describe};
use super::parts::{Part, Parts, definition_of};
use super::session::Session;
use crate::context::path_word;
use crate::following::{Until, follow};
use crate::release::acceptance;
use crate::release::audience::watch_for_twin;
use crate::release::publish::check_release;
use crate::release::render_warnings;
use crate::rollout::command::abort_failed;
use crate::settings::publish::Published;

/// `name` is that of the project.
pub(super) fn ship(parts: &Parts<'_>, name: &str) -> Result<ExitCode, CliError> {
    let Parts { session, args, built, .. } = parts;
    let context = &session.context;
    let screen = session.context.screen;
    let mut report = Report {
        state: State::Unchanged,
        releases: Vec::new(),
        unchanged: &parts.unchanged,
        directory: None,
        warnings: parts.warnings.clone(),
        result: None,
    };
    let mut set = match &built[..] {
        [] => {
            let text = format!(
                "nothing has changed: {name}{} has these files; --force releases them again\n",
                audiences::suffix(&parts.audience)
            ) + &render_warnings(&parts.warnings, screen);
            return conclude(parts, text, report, &parts.under_way);
        }
        [one] => one.release.clone().into(),
        several => {
            combine(
                &several.iter().map(|part| part.release.clone()).collect::<Vec<_>>(),
                &[],
                &session.path("bundle"),
            )?
            .bundle
        }
    };
    let status = session.daemon.status()?;
    let mut refusals = Vec::new();
    for release in set.releases() {
        report.warnings.extend(check_release(
            release,
            &status,
            &session.fleet,
            args.force,
            &context.names(),
        )?);
        match acceptance::check(
            release.manifest(),
            (&session.daemon, &status.node),
            &context.names(),
            (UNDEPLOYED, args.force),
        ) {
            Ok(warnings) => report.warnings.extend(warnings),
            Err(refusal) => refusals.push(refusal),
        }
        let Manifest { component, version, bytes, deltas, .. } = Manifest::clone(release.manifest());
        let part = built.iter().find(|part| part.release.manifest().component == component);
        let delta_bytes = deltas.first().map(|delta| delta.bytes);
        report.releases.extend(part.map(|part| ReleaseReport {
            component,
            version,
            rollout: release.rollout(),
            bytes,
            delta_bytes,
            part,
        }));
    }
    if let Some(all) = refusals
        .into_iter()
        .reduce(|all, next| CliError { why: format!("{}\n  {}", all.why, next.why), ..all })
    {
        return Err(all);
    }
    let mut seen = std::collections::BTreeSet::new();
    report.warnings.retain(|warning| seen.insert(warning.clone()));
    let overview = describe(&set, &report, parts);
    if args.dry_run {
        let text = overview + "nothing was signed, since this is a dry run\n";
        return screen.print(&CommandOutput::new(text, &Report { state: State::DryRun, ..report }));
    }
    if !screen.json {
        screen.print(&CommandOutput::new(overview, &()))?;
    }
    if !args.yes {
        prompt::confirm("Sign it and roll it out?", UNDEPLOYED)?;
    }
    if let Some(lacking) = sign_all(&mut set, session)? {
        return hand_over(&set, &lacking, report, session);
    }
    publish(&set, session)?;
    for (release, ReleaseReport { part, .. }) in set.releases().iter().zip(&report.releases) {
        if let Some((path, is_encrypted)) = &part.note {
            // Only `swell config publish` needs it, and says so if it is missing.
            let _ = write_json(path, &Published::of(release, *is_encrypted), 0o644);
        }
    }
    let rollouts: Vec<RolloutId> = report.releases.iter().map(|one| one.rollout).collect();
    conclude(parts, String::new(), Report { state: State::Published, ..report }, &rollouts)
}

fn conclude(
    parts: &Parts<'_>,
    mut text: String,
    report: Report<'_>,
    rollouts: &[RolloutId],
) -> Result<ExitCode, CliError> {
    let context = &parts.session.context;
    let Some(last) = rollouts.last().filter(|_| !parts.args.dry_run) else {
        return context.screen.print(&CommandOutput::new(text, &report));
    };
    if parts.args.detach {
        text += &context.next(&format!("rollout wait {}", last.0.short()));
        return context.screen.print(&CommandOutput::new(text, &report));
    }
    if !context.screen.json {
        context.screen.print(&CommandOutput::new(
            text + &context.screen.faint("rolling out; Ctrl-C leaves it running") + "\n",
            &(),
        ))?;
    }
    let mut followed = follow(context.daemon()?, rollouts, Until::Wait, context)?;
    followed.settle(|rollout| abort_failed(rollout, context));
    let runs = |part: &Part| {
        definition_of(part.release.manifest()).is_none_or(|one| one.has_process() || one.is_settings())
    };
    if !parts.built.iter().all(runs) {
        followed = followed.without_rules();
    }
    followed.print(String::new(), &Report { result: Some(&followed), ..report }, context)
}

/// Returns the signatures of a release that lacks some.
fn sign_all(set: &mut ReleaseSet, session: &Session) -> Result<Option<SignatureReview>, CliError> {
    let keys = session.context.release_keys(session.fleet.newest_policy())?;
    let mut lacking = None;
    for release in set.releases_mut() {
        let signatures = sign(release, &session.fleet, &keys)?.signatures;
        lacking = lacking.or((!signatures.is_enough()).then_some(signatures));
    }
    Ok(lacking)
}

/// Leaves it in the working directory, for the other signers.
fn hand_over(
    set: &ReleaseSet,
    signatures: &SignatureReview,
    report: Report<'_>,
    session: &Session,
) -> Result<ExitCode, CliError> {
    let name = report
        .releases
        .last()
        .map(|one| format!("{}-{}", one.component, one.version.replace('/', "_")))
        .unwrap_or_default();
    let names =
        (1..).map(
            |number| if number == 1 { format!("{name}.release") } else { format!("{name}-{number}.release") },
        );
    let path = names.map(PathBuf::from).take(1_000).find(|path| !path.exists()).unwrap_or_default();
    set.copy_to(&path)?;
    let text = format!(
        "waits   it has {}\nnext: another signer runs {}\nthen: swell release publish {} && swell rollout wait\n",
        signatures.missing().join(", and "),
        signatures.next_command(&path),
        path_word(&path)
    );
    session.context.screen.print(&CommandOutput::new(
        text,
        &Report { state: State::Unsigned, directory: Some(path), ..report },
    ))?;
    Ok(ExitCode::from(Code::Waiting as u8))
}

fn publish(set: &ReleaseSet, session: &Session) -> Result<(), CliError> {
    let mut daemon = session.context.daemon()?;
    let progress = ProgressDisplay::new(session.context.screen);
    publish_set(set, &mut daemon, None, &|done, total| progress.set_bytes("sending", done, Some(total)))
        .map_err(|error| match error.code {
            Code::Unreachable => CliError {
                todo: format!("{}; then deploy again: what has arrived is not sent twice", error.todo),
                ..error
            },
            _ => error,
        })?;
    drop(progress);
    watch_for_twin(
        &daemon,
        &set.releases().iter().map(|one| (one.rollout(), one.manifest().as_ref())).collect::<Vec<_>>(),
    )
}
