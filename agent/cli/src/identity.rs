//! `swell identity`: prints a node's id and peer id, creating its key if needed.

use std::fmt::Write;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use groundswell_config::addresses::peer_of;
use groundswell_operations::context::Context;
use groundswell_protocol::identity::NodeId;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen};
use serde::Serialize;

const KEY_FILE: &str = "identity.key";

/// Prints a machine's id and libp2p peer id, and generates its key if there is none.
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell identity --data /var/lib/groundswell
  swell fleet enrol $(swell identity --data data --json | jq -r .node)")]
pub struct IdentityArgs {
    /// The agent's data directory, as in its agent.toml
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
}

#[derive(Serialize)]
struct Identity {
    node: NodeId,
    peer: String,
    key_file: PathBuf,
    made: bool,
}

pub(crate) fn run(args: &IdentityArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    context.refuse_fleet_options()?;
    create_data_directory(&args.data).map_err(|error| Problem::writing(&args.data, &error))?;
    let key_file = args.data.join(KEY_FILE);
    let (key, is_new) = keys::read_or_make(&key_file)?;
    let identity =
        Identity { node: key.public(), peer: peer_of(key.public()).to_string(), key_file, made: is_new };

    let mut text = String::new();
    let _ = writeln!(text, "node  {}", screen.strong(&identity.node.to_string()));
    let _ = writeln!(text, "peer  {}", identity.peer);
    if is_new {
        let _ = writeln!(text, "made  {}", identity.key_file.display());
    }
    Ok(CommandOutput::new(text, &identity))
}

fn create_data_directory(path: &Path) -> std::io::Result<()> {
    // Parent folders keep the default mode, because services of other users must traverse them.
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
