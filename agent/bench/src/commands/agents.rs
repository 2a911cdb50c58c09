//! `swell-bench agents`: many agents in one process, for `tests/large`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use groundswell_config::logging::{self, LogFormat};
use groundswell_daemon::event_loop::hosted::HostedAgent;
use groundswell_release::problem::Problem;

/// Runs many agents in this process (internal)
///
/// Reads lines `start FILE` and `kill FILE`, where FILE is an agent.toml, and answers each with `ok` or with why it
/// failed. Ends with its input.
#[derive(Args, Debug)]
pub(crate) struct AgentsArgs {
    /// The level of the log, which all agents share
    #[arg(long, value_name = "LEVEL", default_value = "info")]
    log: String,
}

pub(super) fn run(args: &AgentsArgs) -> Result<ExitCode, Problem> {
    logging::init(LogFormat::Text, &args.log).map_err(failure)?;
    let mut agents = BTreeMap::new();
    for line in io::stdin().lines() {
        let answer = match obey(&line.map_err(failure)?, &mut agents) {
            Ok(()) => "ok".to_owned(),
            Err(why) => format!("failed: {}", why.to_string().replace('\n', " ")),
        };
        writeln!(io::stdout(), "{answer}").map_err(failure)?;
    }
    for agent in agents.into_values() {
        agent.kill();
    }
    Ok(ExitCode::SUCCESS)
}

fn obey(line: &str, agents: &mut BTreeMap<String, HostedAgent>) -> anyhow::Result<()> {
    match line.split_once(' ') {
        Some(("start", file)) => {
            let agent = HostedAgent::start(Path::new(file)).map_err(|error| anyhow!("{error}"))?;
            agents.insert(file.to_owned(), agent);
        }
        Some(("kill", file)) => agents.remove(file).context("that agent does not run")?.kill(),
        _ => bail!("write `start FILE` or `kill FILE`"),
    }
    Ok(())
}

fn failure(why: impl Display) -> Problem {
    Problem::local("cannot run the agents", why.to_string(), "see `swell-bench agents --help`")
}
