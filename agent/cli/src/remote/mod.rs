//! `--agent`: an agent on another machine, reached with the user's own `ssh`.
//!
//! One ssh session runs `swell control-bridge` there. Its input and output carry any number of connections to the
//! agent's socket, so it needs no forwarding, and works through sudo.

pub(crate) mod bridge;
mod names;
mod ssh;

use std::path::PathBuf;
use std::time::Duration;

use groundswell_api::Client;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::runtime::single_threaded;

use ssh::Destination;

/// What the bridge prints before it begins. A login script may print anything before it.
const READY: &str = "groundswell control bridge 1";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Address {
    Socket(PathBuf),
    Ssh(Destination),
}

/// `agent` is a URL, the path of a socket, or a name. Of a name's addresses, the first that works is used.
pub(crate) fn connect(agent: &str) -> Result<Client, CliError> {
    let mut addresses = names::resolve(agent)?.into_iter().peekable();
    loop {
        let connected = match addresses.next().expect("BUG: there is at least one address") {
            Address::Socket(path) => Ok(Client::new(path)),
            Address::Ssh(destination) => destination.connect(),
        };
        if addresses.peek().is_none() || connected.as_ref().is_ok_and(answers) {
            return connected;
        }
    }
}

/// An agent may hang, or wait to be admitted.
fn answers(client: &Client) -> bool {
    let asked = async { tokio::time::timeout(ANSWER_TIMEOUT, client.trust()).await };
    single_threaded("talk to the agent")
        .is_ok_and(|runtime| matches!(runtime.block_on(asked), Ok(Ok(documents)) if !documents.is_empty()))
}
