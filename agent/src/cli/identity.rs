//! `swell identity`: prints a node's id and peer id, creating its key if needed.

use std::fmt::Write;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::{KeyPair, NodeId};
use libp2p::identity::ed25519;
use libp2p::{PeerId, identity};
use serde::Serialize;

use super::failure::CliError;
use super::screen::{CommandOutput, Screen};
use groundswell_release::keys;
use groundswell_release::problem::Problem;

const KEY_FILE: &str = "identity.key";

/// Prints a node's id and libp2p peer id; makes its key if it is missing.
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell identity --data /var/lib/groundswell
  swell fleet enrol $(swell identity --data data --json | jq -r .node)")]
pub(super) struct IdentityArgs {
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

pub(super) fn run(args: &IdentityArgs, screen: Screen) -> Result<CommandOutput, CliError> {
    // Parent folders keep the default mode, because services of other users must traverse them.
    args.data
        .parent()
        .map_or(Ok(()), std::fs::create_dir_all)
        .and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(&args.data))
        .map_err(|error| Problem::writing(&args.data, &error))?;
    let key_file = args.data.join(KEY_FILE);
    let (key, is_new) = keys::read_or_make(&key_file)?;
    let identity = Identity { node: key.public(), peer: peer_id(&key), key_file, made: is_new };
    let mut text = String::new();
    let _ = writeln!(text, "node  {}", screen.strong(&identity.node.to_string()));
    let _ = writeln!(text, "peer  {}", identity.peer);
    if is_new {
        let _ = writeln!(text, "made  {}", identity.key_file.display());
    }
    Ok(CommandOutput::new(text, &identity))
}

fn peer_id(key: &KeyPair) -> String {
    let public = ed25519::PublicKey::try_from_bytes(&key.public().0);
    let public = public.expect("BUG: our own key is not a valid ed25519 key");
    PeerId::from_public_key(&identity::PublicKey::from(public)).to_string()
}

/// Parses a node id given as 64 hexadecimal digits or as a libp2p peer id.
pub(super) fn parse_node(text: &str) -> Result<NodeId, String> {
    let expected = "a node is 64 hexadecimal digits or a peer id, as `swell identity` prints them";
    if let Ok(node) = text.parse() {
        return Ok(node);
    }
    let peer: PeerId = text.parse().map_err(|_| expected.to_owned())?;
    // An ed25519 key is short enough to be embedded in the peer id.
    let public = identity::PublicKey::try_decode_protobuf(peer.as_ref().digest()).ok();
    let public = public.and_then(|public| public.try_into_ed25519().ok()).ok_or(expected)?;
    Ok(groundswell_protocol::identity::PublicKey(public.to_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_id_and_peer_id_parse_to_the_same_node() {
        let key = KeyPair::from_seed(&[3; 32]);
        assert_eq!(parse_node(&key.public().to_string()), Ok(key.public()));
        assert_eq!(parse_node(&peer_id(&key)), Ok(key.public()));
        for text in ["", "12D3", "xyz", &key.public().to_string()[1..]] {
            assert!(parse_node(text).is_err(), "{text:?}");
        }
    }
}
