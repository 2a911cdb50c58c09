//! `swell-bench`: the benchmarks behind `docs/measured`. It is a tool for developers, runs only on Linux, and is in no package.
//!
//! | module | job |
//! |---|---|
//! | `commands` | the arguments and the output of each benchmark |
//! | `transfers` | transfers compared with other clients, caps, and the cost of a release by its size |
//! | `deltas` | deltas compared with other tools |
//!
//! `delta` and `scale` measure the `swell` that lies beside this program.

mod commands;
mod deltas;
mod transfers;

use std::process::ExitCode;

use clap::Parser;
use groundswell_terminal::screen::Screen;

/// Runs Groundswell's benchmarks
#[derive(Parser, Debug)]
#[command(name = "swell-bench", version)]
struct Cli {
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    verb: commands::BenchVerb,
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let screen = Screen::new(cli.json);
    commands::run(cli.verb, screen).unwrap_or_else(|problem| screen.print_error(&problem))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn clap_definition_is_valid() {
        super::Cli::command().debug_assert();
    }
}
