//! `swell fleet token`: signs a token with which machines ask to join.

use std::time::Duration;

use clap::{Args, value_parser};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::peer::parse_peer;
use groundswell_release::joining::{Invitation, PEERS_MAX, Token};
use groundswell_release::keys::{self, AnySigner};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::prompt::{print_labelled_note, print_note};
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, when};
use serde_json::json;

use crate::context::Context;
use crate::options::parse_time;

/// Prints the `swell join` command to run on new machines
#[derive(Args, Debug)]
#[command(
    after_help = "A token only lets a machine ask to join; you accept it with `swell fleet admit`. A guest token \
gives immediate read access to all releases, so keep it secret. Replacing the enrol key invalidates all tokens.

EXAMPLES:
  swell fleet token --peer web-1
  swell fleet token --machines 1 --expires 15m
  swell fleet token --device --machines 500 --peer wss://fleet.example
  swell fleet token --guest --machines 30 --expires 90d --peer fleet.example"
)]
pub struct TokenArgs {
    #[command(flatten)]
    terms: Terms,
    /// How long the token is valid
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = parse_time)]
    expires: Duration,
    /// A token for guests: short-lived machines that install completed releases without being admitted, and have no
    /// vote
    #[arg(long)]
    guest: bool,
    /// A token for devices: machines that are often off or on mobile data, and only check in
    #[arg(long, conflicts_with = "guest")]
    device: bool,
}

// The options that `fleet token` and `fleet init` share.
#[derive(Args, Debug)]
pub(super) struct Terms {
    /// How many machines can use the token; for guests, how many at a time
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = value_parser!(u32).range(1..))]
    pub(super) machines: u32,
    /// A machine that the others can reach, or its wss:// URL. Without one, they look only in their local network
    #[arg(long, value_name = "HOST[:PORT]", value_delimiter = ',', value_parser = parse_peer)]
    pub(super) peer: Vec<String>,
}

/// What a machine becomes by joining with a token.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Invitee {
    Member,
    Guest,
    Device,
}

impl TokenArgs {
    fn invitee(&self) -> Invitee {
        if self.guest {
            Invitee::Guest
        } else if self.device {
            Invitee::Device
        } else {
            Invitee::Member
        }
    }
}

impl Terms {
    /// Makes a token that is valid until the Unix time `expires`, and signs it with the enrol keys among `keys`.
    pub(super) fn sign(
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

pub fn run(args: &TokenArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let directory = &context.directory;
    let bundle = directory.read_bundle()?;
    let keys = context.keys(RoleName::Enrol)?;
    let expires = unix_seconds().saturating_add(args.expires.as_secs());
    let token = args.terms.sign(directory, &bundle, &keys, expires, args.invitee())?;

    if !context.screen.json {
        print_note(&describe(&token));
    }
    if !context.screen.json && args.terms.peer.is_empty() {
        print_labelled_note("without --peer, machines look for the fleet only in their local network");
    }
    if !args.guest && token.invitation.recovery_key.is_none() {
        print_labelled_note(&format!(
            "without {}, these machines make no copies of their state",
            directory.recovery_key_path().display()
        ));
    }

    let report = json!({
        "token": token,
        "expires": expires,
        "machines": args.terms.machines,
        "guest": args.guest,
        "device": args.device,
    });
    Ok(CommandOutput::new(format!("swell join {token}\n"), &report))
}

/// Returns the sentence that tells the operator what to do with a token.
pub(super) fn describe(Token { invitation, .. }: &Token) -> String {
    let noun = if invitation.guest {
        "guest"
    } else if invitation.device {
        "device"
    } else {
        "machine"
    };
    let machines = count(invitation.machines, noun);
    format!(
        "Paste this as root on each machine. It is valid for {machines}, and expires {}.",
        when(invitation.expires, unix_seconds())
    )
}
