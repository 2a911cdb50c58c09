//! `swell-sim spread`: distributes one blob and compares the time with the physical limit.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use clap::Args;
use groundswell_simulator::report::{EXIT_OK, EXIT_STUCK};
use groundswell_simulator::scenario::notation;
use groundswell_simulator::spread::{self, NODES_MAX, Plan, SpreadError, SpreadOutcome};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::{CliError, print_json, print_line};

/// The progress bar appears after this long.
const PROGRESS_DELAY: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(after_help = "\
EXIT CODES
  0  every machine has the blob
  2  wrong usage
  3  the blob did not reach every machine

EXAMPLES
  swell-sim spread --nodes 1000 --bytes 64MiB --upload 4MiB
  swell-sim spread --nodes 1000 --sites 10 --latency 25ms --inside 1ms
  swell-sim spread --nodes 1000 --sites 10 --unlabelled
  swell-sim spread --nodes 1000 --churn 10% --json")]
pub(crate) struct Spread {
    /// Machines that download, not counting the publisher.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    nodes: u32,
    /// Size of the blob.
    #[arg(long, default_value = "16MiB", value_parser = notation::size)]
    bytes: u64,
    /// Upload bandwidth of each machine, per second.
    #[arg(long, value_name = "BYTES", default_value = "4MiB", value_parser = notation::size)]
    upload: u64,
    /// Mean one-way latency; each pair of machines gets 0.5 to 1.5 times this.
    #[arg(long, value_name = "TIME", default_value = "10ms", value_parser = notation::quantity::<notation::Micros>)]
    latency: u64,
    /// Mean one-way latency within a site.
    #[arg(long, value_name = "TIME", default_value = "1ms", value_parser = notation::quantity::<notation::Micros>)]
    inside: u64,
    /// Number of equal-sized sites; the publisher is outside them. [default: none]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    sites: u32,
    /// Gives the machines no site labels.
    #[arg(long)]
    unlabelled: bool,
    /// Bandwidth into each site, per second. [default: unlimited]
    #[arg(long, value_name = "BYTES", value_parser = notation::size)]
    site_line: Option<u64>,
    /// Share of machines that leave per minute, for ten seconds each.
    #[arg(long, value_name = "SHARE", default_value = "0%", value_parser = notation::quantity::<notation::Permille>)]
    churn: u64,
    /// Random seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

impl Spread {
    pub(crate) fn play(&self) -> Result<u8, CliError> {
        let plan = Plan {
            nodes: self.nodes,
            bytes: self.bytes,
            upload: self.upload,
            latency_micros: self.latency,
            inside_micros: self.inside,
            sites: self.sites,
            labelled: !self.unlabelled,
            site_line: self.site_line,
            churn_permille: u32::try_from(self.churn).unwrap_or(u32::MAX),
            seed: self.seed,
        };
        let started = Instant::now();
        let bar = bar(self.json);
        let played = spread::play(&plan, &mut |permille| {
            if started.elapsed() > PROGRESS_DELAY {
                bar.set_position(permille);
            }
        });
        bar.finish_and_clear();
        let real_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        match played {
            Ok(outcome) => {
                if self.json {
                    print_json(&as_json(&plan, &outcome, real_ms));
                } else {
                    print_line(&describe(&plan, &outcome, real_ms));
                }
                Ok(EXIT_OK)
            }
            Err(why @ SpreadError::Stalled { .. }) => {
                if self.json {
                    print_json(
                        &serde_json::json!({ "ok": false, "why": why.to_string(), "again": plan.command() }),
                    );
                } else {
                    print_line(&format!("{why}\n  again      {}", plan.command()));
                }
                Ok(EXIT_STUCK)
            }
            Err(why @ SpreadError::InvalidPlan(_)) => Err(CliError::new(why.to_string(), "")),
        }
    }
}

fn bar(json: bool) -> ProgressBar {
    if json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("[{bar:24}] {percent} % {eta}")
        .expect("BUG: the template is a constant that parses")
        .progress_chars("##.");
    ProgressBar::with_draw_target(Some(1000), ProgressDrawTarget::stderr()).with_style(style)
}

fn as_json(plan: &Plan, outcome: &SpreadOutcome, real_ms: u64) -> serde_json::Value {
    serde_json::json!({
        "ok": true, "plan": plan, "outcome": outcome, "ratio_permille": outcome.ratio_permille(),
        "publisher_permille": outcome.publisher_bytes * 1000 / plan.bytes.max(1),
        "copies_permille": outcome.copies_permille(plan.bytes), "again": plan.command(), "real_ms": real_ms,
    })
}

fn describe(plan: &Plan, outcome: &SpreadOutcome, real_ms: u64) -> String {
    let seconds = |micros: u64| format!("{}.{:03} s", micros / 1_000_000, micros / 1000 % 1000);
    let payload = u128::from(plan.bytes) * u128::from(plan.nodes);
    let of_payload = |bytes: u64| {
        thousandths(u64::try_from(u128::from(bytes) * 100_000 / payload.max(1)).unwrap_or(u64::MAX))
    };
    let mut text = format!(
        "{} machines have {} bytes each\n  \
         last       {}, {} of the bound ({})\n  \
         half       {}\n  \
         publisher  sent {} copies\n  \
         twice      {} % of the payload was wasted; messages add {} %\n",
        plan.nodes,
        plan.bytes,
        seconds(outcome.micros),
        thousandths(outcome.ratio_permille()),
        seconds(outcome.bound_micros),
        seconds(outcome.median_micros),
        thousandths(outcome.publisher_bytes * 1000 / plan.bytes.max(1)),
        of_payload(outcome.wasted_bytes),
        of_payload(outcome.message_bytes),
    );
    if plan.sites > 0 {
        let mut copies: Vec<u64> =
            outcome.entered.iter().map(|bytes| bytes * 1000 / plan.bytes.max(1)).collect();
        copies.sort_unstable();
        let least = copies.first().copied().unwrap_or(0);
        let most = copies.last().copied().unwrap_or(0);
        text.push_str(&format!(
            "  sites      {} to {} copies entered each\n",
            thousandths(least),
            thousandths(most)
        ));
    }
    if plan.churn_permille > 0 {
        text.push_str(&format!("  churn      {} departures\n", outcome.departures));
    }
    let pace = outcome.events * 1000 / real_ms.max(1);
    text.push_str(&format!(
        "  run        {} events in {} ms ({pace}/s)\n  again      {}",
        outcome.events,
        real_ms,
        plan.command()
    ));
    text
}

fn thousandths(number: u64) -> String {
    format!("{}.{:03}", number / 1000, number % 1000)
}
