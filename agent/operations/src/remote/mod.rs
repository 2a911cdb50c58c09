//! `--agent`: an agent on another machine, reached with the user's own `ssh`.
//!
//! One ssh session runs `swell control-bridge` there. Its input and output carry any number of connections to the
//! agent's socket, so it needs no forwarding, and works through sudo.

pub mod bridge;
mod names;
mod ssh;

use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::runtime::single_threaded;
use groundswell_release::problem::Problem;

use ssh::Destination;

/// What the bridge prints before it begins. A login script may print anything before it.
const READY: &str = "groundswell control bridge 1";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Address {
    Socket(PathBuf),
    Ssh(Destination),
}

/// Connects to `agent`, which is a URL, the path of a socket, or a name. Of a name's addresses, the first that works is used.
pub fn connect(agent: &str) -> Result<Client, Problem> {
    let addresses = names::resolve(agent)?;
    let (last, earlier) = addresses.split_last().expect("BUG: there is at least one address");
    for address in earlier {
        if let Ok(client) = address.connect()
            && answers(&client)
        {
            return Ok(client);
        }
    }
    last.connect()
}

impl Address {
    fn connect(&self) -> Result<Client, Problem> {
        match self {
            Self::Socket(path) => Ok(Client::new(path)),
            Self::Ssh(destination) => destination.connect(),
        }
    }
}

/// Returns whether the agent sends the fleet's documents in time. It may hang, or wait to be admitted.
fn answers(client: &Client) -> bool {
    let Ok(runtime) = single_threaded("talk to the agent") else { return false };
    let answer = runtime.block_on(async { tokio::time::timeout(ANSWER_TIMEOUT, client.trust()).await });
    matches!(answer, Ok(Ok(documents)) if !documents.is_empty())
}
