//! `swell release publish`: hands a signed release to any agent.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::transfer::egress::{PERMILLE_MAX, PERMILLE_MIN};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::pin::Pin;
use groundswell_release::exposure;
use groundswell_release::problem::Problem;
use groundswell_release::publish::PublishSummary;
use groundswell_release::release_set::ReleaseSet;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;

use super::render_unwatched;
use super::review::output;
use crate::catalog::title_of;
use crate::context::Context;
use crate::publishing::obstacles::blocking_pins;
use crate::publishing::{Publisher, UNPUBLISHED, procedure};
use crate::secrets_key::SecretsKey;

/// Uploads a signed release or bundle to an agent, which distributes it; this machine may then go offline
#[derive(Args, Debug)]
#[command(after_help = "It is safe to repeat: data that has arrived is not sent again.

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
    let number = text.trim_suffix('x');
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
    /// These pins keep it from some of its machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pins: Vec<Pin>,
    /// Its rollout would not notice these failures.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unwatched: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    warnings: Vec<String>,
}

/// Sends an application's variables to the machines of its releases. It is passed in, since it builds on this module's parent.
pub type SendAhead = fn(&ReleaseSet, &SecretsKey, &Status, &Context);

pub(super) fn run(
    args: &PublishArgs,
    send_ahead: SendAhead,
    context: &Context,
) -> Result<CommandOutput, Problem> {
    let set = ReleaseSet::open(&args.release)?;
    reject_single_part(&set, args.force)?;
    let mut daemon = context.daemon()?;
    let status = daemon.status()?;
    let fleet = daemon.bundle()?;

    let publisher = Publisher { procedure: &procedure::RELEASE, context, fleet: &fleet, force: args.force };
    let mut publication = publisher.check(set, &daemon, &status, UNPUBLISHED)?;
    if let Some(permille) = args.egress {
        publication.limit_egress(permille);
    }
    send_ahead(publication.set(), &SecretsKey::default(), &status.node, context);
    let summaries = publication.publish(&mut daemon)?;

    let set = publication.set();
    let mut text = String::new();
    let mut reports = Vec::new();
    for (index, release) in set.releases().iter().enumerate() {
        let manifest = release.manifest();
        let report = PublishReport {
            rollout: release.rollout(),
            published: summaries[index],
            pins: blocking_pins(&status.node, manifest).into_iter().cloned().collect(),
            unwatched: exposure::unwatched(manifest),
            warnings: publication.warnings()[index].clone(),
        };
        text += &report.render(manifest, context.screen);
        reports.push(report);
    }
    text += &context.next(&format!("rollout explain {}", set.releases()[0].rollout().0.short()));
    Ok(output(text, set, &reports))
}

impl PublishReport {
    fn render(&self, manifest: &Manifest, screen: Screen) -> String {
        let published = self.published;
        let summary = format!(
            "{} {}: sent {} in {}; the agent already had {} of {}\n",
            screen.strong(&title_of(manifest)),
            if published.news { "published" } else { "was published already" },
            bytes(published.uploaded_bytes),
            count(published.uploaded_blobs as u64, "blob"),
            published.blobs - published.uploaded_blobs,
            published.blobs,
        );
        summary + &render_warnings(&self.warnings, screen) + &render_unwatched(&self.unwatched, screen)
    }
}

/// Refuses one part of a bundle, which would wait for the others.
fn reject_single_part(set: &ReleaseSet, force: bool) -> Result<(), Problem> {
    if force || set.bundle().is_some() || set.manifests().all(|manifest| manifest.bundle.is_none()) {
        return Ok(());
    }
    let why =
        format!("{} is a part of a bundle, and nothing begins until all parts are published", set.name());
    Err(Problem::refused(UNPUBLISHED, why, "name the bundle's directory, which holds `parts`"))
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
