//! `swell release publish`: hands a signed release to any agent.

use std::path::PathBuf;

use clap::Args;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::facts::{RolloutId, Statement};
use groundswell_protocol::node::Status;
use groundswell_protocol::transfer::egress::{PERMILLE_MAX, PERMILLE_MIN};
use groundswell_protocol::trust::pin::Pin;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::Definition;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::publish::{PublishSummary, publish_set};
use groundswell_release::release_set::ReleaseSet;
use groundswell_release::{contents, exposure, limits};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;

use crate::context::Context;
use crate::release::component_checks::{check_component, check_written, is_named_by};
use crate::release::predecessors::check_losses;
use crate::release::review::output;
use crate::release::surroundings::{Surroundings, refuse_fatal};
use crate::release::{audience, check_agent_knows_all_releases, obstacles, render_warnings};

/// Uploads a signed release or bundle to an agent, which spreads it; this machine may then go offline
#[derive(Args, Debug)]
#[command(after_help = "May be repeated: what has arrived is not sent again.

EXAMPLES:
  swell release publish web-1.2.0.release
  swell release publish web-1.2.0.release --egress 1.05x   # then others serve

BUDGETS:
  With --egress the agent stops sending payload beyond that multiple of what the fleet needs of the \
  release, as long as others can serve it. Data that no other peer can serve is still sent; \
  `swell status` says how much that was. Publishing again with another multiple changes the budget; \
  what was sent stays counted, even across restarts.")]
pub struct PublishArgs {
    /// The directory of the release or bundle
    #[arg(value_name = "DIR")]
    release: PathBuf,
    /// Let the agent send at most this many copies of the payload while others can serve it
    #[arg(long, value_name = "MULTIPLE", value_parser = parse_multiple)]
    egress: Option<u32>,
    /// Publish even if the component's name looks like a typo, it waits for a release that waits for it, or the fleet
    /// would drop another audience's release
    #[arg(long)]
    force: bool,
}

/// Reads `1.05x`, or `1.05`, as thousandths.
fn parse_multiple(text: &str) -> Result<u32, String> {
    let number = text.strip_suffix('x').unwrap_or(text);
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(part) || part.len() > 3 {
        return Err("a multiple is written like 1.05x, with at most three decimals".to_owned());
    }
    let permille = format!("{whole}{part:0<3}").parse().unwrap_or(u32::MAX);
    match permille {
        ..PERMILLE_MIN => Err("one copy at least must come from somewhere: give 1x or more".to_owned()),
        PERMILLE_MIN..=PERMILLE_MAX => Ok(permille),
        _ => Err("the maximum is 1000x".to_owned()),
    }
}

#[derive(Serialize)]
struct PublishReport {
    rollout: RolloutId,
    #[serde(flatten)]
    published: PublishSummary,
    /// Those that keep it from some of its machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pins: Vec<Pin>,
    /// Failures that its rollout would not notice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unwatched: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

const UNPUBLISHED: &str = "the release was not published";

pub(crate) fn run(args: &PublishArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let set = ReleaseSet::open(&args.release)?;
    reject_single_part(&set, args.force)?;
    let mut daemon = context.daemon()?;
    let status = daemon.status()?;
    let fleet = daemon.bundle()?;
    let check = |release| check_release(release, &status, &fleet, args.force, &context.names());
    let mut warnings = set.releases().iter().map(check).collect::<Result<Vec<_>, _>>()?;
    let surroundings = Surroundings::new(&fleet, Some((&daemon, &status.node))).beside(set.path());
    for (release, warnings) in set.releases().iter().zip(&mut warnings) {
        let asked = (&daemon, &status.node);
        warnings.extend(super::acceptance::check(
            release.manifest(),
            asked,
            &context.names(),
            (UNPUBLISHED, args.force),
        )?);
        contents::check_built(release)?;
        check_losses(release, &fleet, surroundings.holders(), UNPUBLISHED)?;
    }
    let of_needs = refuse_fatal(&surroundings.check(set.manifests()), UNPUBLISHED, args.force)?;
    warnings.last_mut().into_iter().for_each(|last| last.extend_from_slice(&of_needs));
    let progress = ProgressDisplay::new(screen);
    let summaries = publish_set(&set, &mut daemon, args.egress, &|done, total| {
        progress.set_bytes("sending", done, Some(total));
    })?;
    drop(progress);
    let news = set.releases().iter().zip(&summaries).filter(|(_, summary)| summary.news);
    let news: Vec<_> = news.map(|(one, _)| (one.rollout(), one.manifest().as_ref())).collect();
    if !news.is_empty() {
        audience::watch_for_twin(&daemon, &news)?;
    }
    let mut text = String::new();
    let mut reports = Vec::new();
    for ((release, published), warnings) in set.releases().iter().zip(summaries).zip(warnings) {
        let manifest = release.manifest();
        text += &format!(
            "{} {}: sent {} in {}; the agent already had {} of {}\n{}",
            screen.strong(&format!("{} {}", manifest.component, manifest.version)),
            if published.news { "published" } else { "was published already" },
            bytes(published.uploaded_bytes),
            count(published.uploaded_blobs as u64, "blob"),
            published.blobs - published.uploaded_blobs,
            published.blobs,
            render_warnings(&warnings, screen),
        );
        let unwatched = exposure::unwatched(manifest);
        text += &render_unwatched(&unwatched, screen);
        let pins = obstacles::blocking_pins(&status.node, manifest).into_iter().cloned().collect();
        reports.push(PublishReport { rollout: release.rollout(), published, pins, unwatched, warnings });
    }
    text += &context.next(&format!("rollout explain {}", set.releases()[0].rollout().0.short()));
    Ok(output(text, &set, &reports))
}

pub(crate) fn render_unwatched(lines: &[String], screen: Screen) -> String {
    lines.iter().map(|line| format!("{} {line}\n", screen.warn("not watched:"))).collect()
}

/// Returns warnings.
pub(crate) fn check_release(
    release: &ReleaseDirectory,
    status: &AgentStatus,
    fleet: &FleetBundle,
    force: bool,
    names: &Admitted,
) -> Result<Vec<String>, CliError> {
    let manifest = release.manifest();
    reject_old_agent(release, &status.version)?;
    check_agent_knows_all_releases(status, UNPUBLISHED)?;
    reject_duplicate_sequence(release, &status.node)?;
    if !force {
        audience::check_bound(&status.node, manifest, UNPUBLISHED)?;
    }
    if let Statement::Census(census) = &release.pinned_census()?.statement {
        limits::check(fleet.newest_policy(), manifest, census, UNPUBLISHED)?;
    }
    super::sealed::check_recipients(release, fleet, UNPUBLISHED, names)?;
    let definition = manifest.definition.as_deref().and_then(|text| Definition::parse(text).ok());
    let is_meant = force || is_named_by(definition.as_ref(), &manifest.component, &status.node);
    let unknown = check_component(&status.node, &manifest.component, UNPUBLISHED, is_meant)?;
    let warnings = unknown.into_iter().chain(check_written(status, &manifest.component));
    Ok(warnings.chain(obstacles::warnings(&status.node, manifest, names)).collect())
}

/// It would wait for the other parts.
fn reject_single_part(set: &ReleaseSet, force: bool) -> Result<(), CliError> {
    if force || set.bundle().is_some() || set.manifests().all(|manifest| manifest.bundle.is_none()) {
        return Ok(());
    }
    let why =
        format!("{} is a part of a bundle, and nothing begins until all parts are published", set.name());
    Err(CliError::new(Code::Refused, UNPUBLISHED, why, "name the bundle's directory, which holds `parts`"))
}

/// An agent that is too old for a release could not forward it.
fn reject_old_agent(release: &ReleaseDirectory, agent: &str) -> Result<(), CliError> {
    let manifest = release.manifest();
    let agent = agent.parse::<AgentVersion>().unwrap_or_default();
    let needs = Statement::Manifest(manifest.clone()).needs();
    if agent >= needs {
        return Ok(());
    }
    Err(CliError::new(
        Code::Refused,
        format!("{} {} was not published", manifest.component, manifest.version),
        format!("it needs agent {needs}, and this one is {agent}"),
        "hand it to a newer agent with --agent, or update this one",
    ))
}

/// Two releases with the same sequence and machines in common stop each other permanently.
fn reject_duplicate_sequence(release: &ReleaseDirectory, node: &Status) -> Result<(), CliError> {
    let manifest = release.manifest();
    let component = &manifest.component;
    let Some(rollout) = audience::twin(node, release.rollout(), manifest) else { return Ok(()) };
    Err(CliError::new(
        Code::Refused,
        format!("{component} {} was not published", manifest.version),
        format!(
            "the fleet knows another release of {component} with sequence {}: {}",
            manifest.order.sequence,
            rollout.0.short()
        ),
        "two releases of one sequence stop each other: take in what the other changed, and build again with an agent \
         named or --from that release, so that yours gets a later one",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_read_as_thousandths_and_bounded() {
        for (text, permille) in [("1.05x", 1_050), ("1x", 1_000), ("2.5", 2_500), ("1000x", 1_000_000)] {
            assert_eq!(parse_multiple(text), Ok(permille), "{text}");
        }
        for text in ["", "x", "0.9x", "1.0001x", "-1", "1,05x", "1000.001x", "99999999999x", "1.x"] {
            assert!(parse_multiple(text).is_err(), "{text}");
        }
    }
}
