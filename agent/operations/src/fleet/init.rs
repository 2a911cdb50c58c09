//! `swell fleet init`: creates the keys of all roles and the first policy.

use std::fmt::Write;
use std::path::PathBuf;
use std::rc::Rc;

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::policy::{FleetId, RoleName};
use groundswell_release::fleet::NewRole;
use groundswell_release::joining::Token;
use groundswell_release::keys::{Passphrases, open};
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock;
use serde::Serialize;

use super::arguments::{parse_role_key, parse_role_number};
use super::questions::{InitChoices, NewKeyArgs};
use super::token::{Invitee, Terms, describe};
use crate::context::Context;
use crate::options::parse_days;

/// Creates a fleet: generates its keys and signs its first policy
#[derive(Args, Debug)]
#[command(
    after_help = "Roles: root signs policies, release signs releases, operator signs pause, resume, promote and \
abort, enrol signs the member list. The optional emergency role also signs critical releases. Take root.key off \
this machine once the fleet is set up.

EXAMPLES:
  swell fleet init --name shop
  swell fleet init --name shop --peer web-1 --machines 50
  swell fleet init --name shop --threshold release=2
  swell fleet init --name shop --emergency
  swell fleet init --name shop --add operator=3b1f... --threshold operator=1
  swell fleet init --name shop --root-keys /media/usb --passphrase-file secret

On a terminal it asks how many keys must sign, and where root keys go, unless options say so."
)]
pub struct InitArgs {
    /// The fleet's display name
    #[arg(long)]
    name: String,
    /// How many keys of a role must sign [default: 1]
    #[arg(long, value_name = "ROLE=N", value_parser = parse_role_number)]
    threshold: Vec<(KeyRole, u8)>,
    /// How many keys of a role to generate here [default: as many as must sign, minus those of --add]
    #[arg(long, value_name = "ROLE=N", value_parser = parse_role_number)]
    keys: Vec<(KeyRole, u8)>,
    /// Add a public key that somebody else holds
    #[arg(long, value_name = "ROLE=KEY", value_parser = parse_role_key)]
    add: Vec<(KeyRole, PublicKey)>,
    /// Also create the emergency role, for `release build --lane critical`
    #[arg(long)]
    emergency: bool,
    /// How long until the policy is due for rotation
    #[arg(long = "expires", value_name = "TIME", default_value = "365d", value_parser = parse_days::<36_500>)]
    expires_days: u32,
    #[command(flatten)]
    places: NewKeyArgs,
    #[command(flatten)]
    terms: Terms,
}

#[derive(Serialize)]
struct InitReport {
    fleet: FleetId,
    name: String,
    directory: PathBuf,
    bundle: PathBuf,
    keys: Vec<PathBuf>,
    recovery_key: PathBuf,
    secrets_key: PathBuf,
    /// The copy of the keys outside the git work tree, if they are in one.
    #[serde(skip_serializing_if = "Option::is_none")]
    spare_keys: Option<PathBuf>,
    /// The first token for joining, or `None` if too few enrol keys are here.
    token: Option<Token>,
}

pub fn run(args: &InitArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let context = &context.without_parents();
    let directory = &context.directory;
    if context.has_named_keys() {
        let todo = "say how many to make with --keys ROLE=N, or add a public key with --add ROLE=KEY";
        return Err(
            Problem::usage("cannot use --key or --signer", "a new fleet makes its own keys", todo).into()
        );
    }

    let mut choices = InitChoices::from_options(&args.threshold, &args.places, context)?;
    let may_ask = !context.screen.json && args.keys.is_empty() && args.add.is_empty();
    if may_ask && prompt::is_interactive() {
        choices.ask_for_missing(directory)?;
    }

    let wanted = KeyRole::all().filter(|role| args.wants(*role));
    let roles: Vec<_> = wanted.map(|role| args.new_role(role, &choices.thresholds)).collect();
    let expires = clock::in_days(args.expires_days);
    let (bundle, keys) = directory.create(&args.name, &roles, expires, &choices.storage)?;

    // The fleet exists now, so the command succeeds even without a token.
    let passphrases = Rc::new(Passphrases::new(choices.storage.passphrase.into_iter().collect(), None));
    let signers: Result<Vec<_>, _> = keys.iter().map(|path| open(path, &passphrases)).collect();
    let token = signers.and_then(|signers| {
        args.terms.sign(directory, &bundle, &signers, clock::in_days(1), Invitee::Member)
    });

    let spare_keys = context.safeguard_keys().unwrap_or_else(|Problem { what, why, todo, .. }| {
        prompt::print_labelled_note(&format!("`git clean -ff` can delete the keys: {what}: {why}; {todo}"));
        None
    });

    let report = InitReport {
        fleet: bundle.fleet(),
        name: args.name.clone(),
        directory: directory.path().to_owned(),
        bundle: directory.bundle_path(),
        keys,
        recovery_key: directory.recovery_key_path(),
        secrets_key: directory.secrets_key_path(),
        spare_keys,
        token: token.clone().ok(),
    };
    Ok(CommandOutput::new(render(&report, token, context), &report))
}

fn render(report: &InitReport, token: Result<Token, Problem>, context: &Context) -> String {
    let screen = context.screen;
    let mut text = String::new();
    let _ = writeln!(text, "fleet   {} {}", screen.strong(&report.name), report.fleet.0);
    let _ = writeln!(text, "bundle  {} (public)", report.bundle.display());
    for key in report.keys.iter().chain([&report.recovery_key, &report.secrets_key]) {
        let _ = writeln!(text, "key     {}", key.display());
    }
    if let Some(spare) = &report.spare_keys {
        let _ = writeln!(text, "spare   {} (a copy of the keys, outside the git work tree)", spare.display());
    }

    let dir = context.directory_option();
    text += &match token {
        Ok(token) => format!(
            "\n{}\n\nswell join {token}\n\n{}\n",
            describe(&token),
            screen.faint(&format!(
                "next: swell fleet admit{dir} --agent ssh://HOST; back up the keys, and keep root.key offline"
            ))
        ),
        Err(problem) => {
            format!(
                "no token was made: {}\nnext: swell fleet token{dir}; keep root.key offline\n",
                problem.why
            )
        }
    };
    text
}

impl InitArgs {
    /// Returns whether the fleet gets this role. Only the emergency role must be asked for.
    fn wants(&self, role: KeyRole) -> bool {
        role != KeyRole::Emergency
            || self.emergency
            || self.threshold.iter().chain(&self.keys).any(|(named, _)| *named == role)
            || self.add.iter().any(|(named, _)| *named == role)
    }

    fn new_role(&self, role: KeyRole, thresholds: &[(KeyRole, u8)]) -> NewRole<KeyRole> {
        let trusted: Vec<PublicKey> =
            self.add.iter().filter(|(named, _)| *named == role).map(|(_, key)| *key).collect();
        let threshold = number_for(role, thresholds).unwrap_or(1);
        // The first policy is signed right now, so a full threshold of root keys must be local.
        let elsewhere =
            if role == RoleName::Root { 0 } else { u8::try_from(trusted.len()).unwrap_or(u8::MAX) };
        let keys = number_for(role, &self.keys).unwrap_or_else(|| threshold.saturating_sub(elsewhere));
        NewRole { role, keys, trusted, threshold }
    }
}

/// Returns a role's number among options like `ROLE=N`. The last one counts.
fn number_for(role: KeyRole, options: &[(KeyRole, u8)]) -> Option<u8> {
    let (_, number) = options.iter().rfind(|(named, _)| *named == role)?;
    Some(*number)
}
