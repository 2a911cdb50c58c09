//! `swell-sim health`: measures how well rules judge releases.

use clap::Args;
use groundswell_simulator::health::{HealthOptions, HealthRow, Judge, measure, names};
use groundswell_simulator::report::{EXIT_OK, EXIT_STUCK};

use super::{CliError, print_json, print_line};

#[derive(Args)]
pub(crate) struct Health {
    /// Runs only the cases whose name begins with this, such as good, errors, slower, zone, liars or bytes.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// The maximum number of runs per case.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Parallel runs. [default: one for each core]
    #[arg(long)]
    threads: Option<usize>,
    /// Prints one JSON object instead of the table.
    #[arg(long)]
    json: bool,
}

impl Health {
    pub(crate) fn measure(&self) -> Result<u8, CliError> {
        let wanted = self.only.as_deref().unwrap_or_default().to_lowercase();
        let chosen: Vec<String> = names().into_iter().filter(|name| name.starts_with(&wanted)).collect();
        if chosen.is_empty() {
            let hint = format!("the cases are {}", names().join(", "));
            return Err(CliError::new(format!("there is no case {wanted:?}"), hint));
        }
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let options = HealthOptions {
            runs_max: self.seeds.unwrap_or(u64::MAX),
            threads: self.threads.unwrap_or(cores),
        };
        if !self.json {
            print_line(
                "case               judged by                   runs  stopped  at most  machines: median, worst",
            );
        }
        let mut rows = Vec::new();
        for row in chosen.iter().flat_map(|name| measure(name, options)) {
            if !self.json {
                print_line(&describe(&row));
            }
            rows.push(row);
        }
        let ok = rows.iter().all(|row| row.breached == 0);
        if self.json {
            print_json(&serde_json::json!({ "ok": ok, "rows": rows }));
        } else {
            print_line("\nat most: the share of stops, with 95 % confidence");
        }
        Ok(if ok { EXIT_OK } else { EXIT_STUCK })
    }
}

fn describe(row: &HealthRow) -> String {
    let HealthRow { case, runs, stopped, exposed, .. } = row;
    let judge = match row.judge {
        Judge::Fleet => "the whole fleet",
        Judge::Juror => "one juror",
        Judge::FixedEveryMinute => "fixed size, every minute",
        Judge::FixedOnceAWave => "fixed size, once a wave",
    };
    let at_most = row.stopped_at_most * 100.0;
    let mut parts = vec![format!(
        "{case:<19}{judge:<26}{runs:>6}{stopped:>9}{at_most:>7.1} %  {}, {}",
        exposed.median, exposed.worst
    )];
    parts.extend((row.expired > 0).then(|| format!("{} held until hold_s", row.expired)));
    parts.extend(row.back_ms.map(|back| {
        let [median, worst] = [back.median, back.worst].map(|milliseconds| milliseconds as f64 / 1000.0);
        format!("all back {median:.1} s after the rule's time, worst {worst:.1} s")
    }));
    parts.extend(row.bytes.map(|bytes| {
        let [signed, now_signed] = bytes.signed;
        let [sent, now_sent] = bytes.sent;
        format!("a minute: signed {signed} -> {now_signed} B, sent {sent} -> {now_sent} B")
    }));
    parts.extend((row.breached > 0).then(|| format!("{} VIOLATED a property", row.breached)));
    parts.join("; ")
}
