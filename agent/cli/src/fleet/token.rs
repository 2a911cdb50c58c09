//! `swell fleet token`: signs a token with which machines ask to join.

use std::time::Duration;

use clap::Args;
use groundswell_operations::context::Context;
use groundswell_operations::fleet::token::Invitee;
use groundswell_release::joining::Token;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::{print_labelled_note, print_note};
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, when};
use serde_json::json;

use super::arguments::TermsArgs;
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
    terms: TermsArgs,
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

pub(super) fn run(args: &TokenArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let terms = args.terms.terms();
    let token = terms.issue(args.expires, args.invitee(), context)?;

    if !screen.json {
        print_note(&describe(&token));
    }
    if !screen.json && terms.peer.is_empty() {
        print_labelled_note("without --peer, machines look for the fleet only in their local network");
    }
    if !args.guest && token.invitation.recovery_key.is_none() {
        print_labelled_note(&format!(
            "without {}, these machines make no copies of their state",
            context.directory.recovery_key_path().display()
        ));
    }

    let report = json!({
        "token": token,
        "expires": token.invitation.expires,
        "machines": terms.machines,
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
