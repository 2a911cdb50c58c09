//! Signs a token with which machines ask to join.

use std::time::Duration;

use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::{Invitation, PEERS_MAX, Token};
use groundswell_release::keys::{self, AnySigner};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_units::clock::unix_seconds;

use crate::context::Context;

pub struct Terms {
    /// How many machines can use the token; for guests, how many at a time.
    pub machines: u32,
    /// The machines that they ask.
    pub peer: Vec<String>,
}

/// What a machine becomes by joining with a token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Invitee {
    Member,
    Guest,
    Device,
}

impl Terms {
    /// Makes a token for the fleet of this context.
    pub fn issue(&self, lifetime: Duration, invitee: Invitee, context: &Context) -> Result<Token, Problem> {
        let bundle = context.directory.read_bundle()?;
        let keys = context.keys(RoleName::Enrol)?;
        let expires = unix_seconds().saturating_add(lifetime.as_secs());
        self.sign(&context.directory, &bundle, &keys, expires, invitee)
    }

    /// Makes a token that is valid until the Unix time `expires`, and signs it with the enrol keys among `keys`.
    pub fn sign(
        &self,
        directory: &FleetDirectory,
        bundle: &FleetBundle,
        keys: &[AnySigner],
        expires: u64,
        invitee: Invitee,
    ) -> Result<Token, Problem> {
        let what = "cannot make a token";
        if self.peer.len() > PEERS_MAX {
            return Err(Problem::usage(
                what,
                format!("it can name at most {PEERS_MAX} peers"),
                "name fewer, or one DNS name for many",
            ));
        }

        let secret = keys::generate()?;
        let recovery = directory.recovery_key_path();
        let recovery_key = if recovery.exists() && invitee != Invitee::Guest {
            Some(keys::read_file(&recovery)?.public())
        } else {
            None
        };
        let invitation = Invitation {
            fleet: bundle.fleet(),
            key: secret.public(),
            expires,
            machines: self.machines,
            guest: invitee == Invitee::Guest,
            device: invitee == Invitee::Device,
            peers: self.peer.clone(),
            recovery_key,
        };
        let signers = choose_signers(bundle.newest_policy(), RoleName::Enrol, keys, what)?;
        Token::new(&invitation, secret, &signers)
    }
}
