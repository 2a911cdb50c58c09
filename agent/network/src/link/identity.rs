//! A node's network key, which is also its signing key.

use libp2p::identity::Keypair;

/// The network key pair of a node's seed: the same key that signs its facts.
pub(super) fn keypair(mut seed: [u8; 32]) -> Keypair {
    Keypair::ed25519_from_bytes(&mut seed).expect("BUG: any 32 bytes are an ed25519 seed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_config::addresses::{node_of, peer_of};
    use groundswell_protocol::identity::KeyPair;
    use groundswell_protocol::identity::PublicKey;
    use libp2p::PeerId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn node_id_round_trips_through_peer_id(bytes: [u8; 32]) {
            prop_assert_eq!(node_of(&peer_of(PublicKey(bytes))), Some(PublicKey(bytes)));
        }

        #[test]
        fn the_network_key_is_the_signing_key(seed: [u8; 32]) {
            let peer = keypair(seed).public().to_peer_id();
            prop_assert_eq!(node_of(&peer), Some(KeyPair::from_seed(&seed).public()));
        }
    }

    #[test]
    fn a_peer_id_that_is_only_a_hash_names_no_node() {
        let mut sha256 = vec![0x12, 0x20];
        sha256.extend([7; 32]);
        assert_eq!(node_of(&PeerId::from_bytes(&sha256).unwrap()), None);
    }
}
