//! `swell release publish`: hands a signed release to any agent.

use std::path::PathBuf;

use clap::Args;
use groundswell_operations::catalog::title_of;
use groundswell_operations::context::Context;
use groundswell_operations::delivery::{Deliver, Delivered};
use groundswell_operations::operation::Finished;
use groundswell_protocol::transfer::egress::{PERMILLE_MAX, PERMILLE_MIN};
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, render_warnings};
use groundswell_units::formatting::{bytes, count};

use super::{output, render_unwatched};
use crate::operate::{self, Command, DryRunArgs};
use crate::options::next;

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
    /// would drop a release for other targets
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    preview: DryRunArgs,
}

/// Reads `1.05x`, or `1.05`, as thousandths.
fn parse_multiple(text: &str) -> Result<u32, &'static str> {
    let number = text.trim_suffix('x');
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || !digits(part) || part.len() > 3 {
        return Err("a multiple is written like 1.05x, with at most three decimals");
    }
    let permille = format!("{whole}{part:0<3}").parse().unwrap_or(u32::MAX);
    match permille {
        ..PERMILLE_MIN => Err("one copy at least must come from somewhere: give 1x or more"),
        PERMILLE_MIN..=PERMILLE_MAX => Ok(permille),
        _ => Err("the maximum is 1000x"),
    }
}

pub(super) fn run(args: PublishArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let deliver = Deliver { release: args.release, egress_permille: args.egress, force: args.force };
    operate::run(deliver, args.preview.consent(), context, screen)
}

impl Command for Deliver {
    /// The report says all that there is to say.
    const ANNOUNCES: bool = false;

    fn report(finished: Finished<Self>, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
        let set = finished.facts.publication.set();
        let mut text = String::new();
        for (manifest, delivered) in set.manifests().zip(&finished.outcome) {
            text += &render(delivered, manifest, screen);
        }
        text += &next(&format!("rollout explain {}", set.releases()[0].rollout().0.short()), context, screen);
        Ok(output(text, set, &finished.outcome))
    }
}

fn render(delivered: &Delivered, manifest: &Manifest, screen: Screen) -> String {
    let published = delivered.published;
    let summary = format!(
        "{} {}: sent {} in {}; the agent already had {} of {}\n",
        screen.strong(&title_of(manifest)),
        if published.news { "published" } else { "was published already" },
        bytes(published.uploaded_bytes),
        count(published.uploaded_blobs as u64, "blob"),
        published.blobs - published.uploaded_blobs,
        published.blobs,
    );
    summary + &render_warnings(&delivered.warnings, screen) + &render_unwatched(&delivered.unwatched, screen)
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
