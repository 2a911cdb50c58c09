//! `swell fleet rotate`: creates and signs the next policy.

use std::path::PathBuf;

use clap::Args;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::NamedKey;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::NewKeys;
use groundswell_release::holders::Holder;
use groundswell_release::keys::AnySigner;
use groundswell_release::policy::{Rotation, rotate};
use groundswell_release::problem::Problem;
use groundswell_release::roles::KeyRole;
use groundswell_release::{census, limits};
use groundswell_terminal::screen::CommandOutput;
use groundswell_units::clock;
use serde::Serialize;

use super::arguments::{parse_role, parse_role_key, parse_role_number};
use super::ended_rollouts::{PolicyEndings, check_knows_all_endings};
use super::handover::{self, Handover};
use super::holder::{self, HolderArgs, Removal, parse_removal, removed_keys};
use super::min_agent::MinAgentArgs;
use super::notes;
use super::questions::{NewKeyArgs, ask_for_missing_passphrase};
use super::renewal::Renewal;
use crate::catalog::Agent;
use crate::context::Context;
use crate::options::parse_days;

const RENEW_CENSUS: &str =
    "no key here may enrol machines: have the member list signed again with `swell fleet enrol NODE`";

/// Signs a new policy, with new keys, thresholds or expiry
#[derive(Args, Debug)]
#[command(
    after_help = "The new policy must meet the root key thresholds of both the old and the new policy. Without \
options, only the expiry changes. Releases refer to the policy that they were built under, so rebuild and sign any \
that are not published yet.

Removing or limiting a key voids its signatures. Do that while an agent answers: the policy then records the \
outcomes of past rollouts, which stay as they are. Your operator key signs the kills, pins, drains and other orders \
again; after a theft, `--accept lost-orders` lets them end.

LIMITS:
  A release's plan, and so its pace, is signed with the release key alone. Limits are signed with the root key: \
no machine starts a release outside them, even one signed earlier, unless an operator promotes it.

  ladder = [{ nodes = 1 }, { permille = 100 }]   # the largest waves
  trial_s = 300                                  # the shortest trial
  bake_s = 600                                   # the shortest bake
  kinds = [\"service\", \"application\"]          # the kinds that may be released
  users = [\"www-data\"]                         # users that programs may run as
  run = false                                    # no `swell run` or `forward`

  [[approvals]]                                  # who else must `release sign`
  name = \"scan\"
  keys = [\"3b1f...\"]

  [emergency]                                    # for critical releases
  trial_s = 30                                   # instead of the above
  bake_s = 0
  outside_windows = false                        # they wait for their windows

EXAMPLES:
  swell fleet rotate                               # another year, same keys
  swell fleet rotate --limits limits.toml
  swell fleet rotate --new release --remove release=3b1f...
  swell fleet rotate --add release=5ccd... --name ci --environment staging
  swell fleet rotate --remove alice
  swell fleet rotate --new emergency
  swell fleet rotate --new root --remove root=9c04... --root-keys /media/usb"
)]
pub struct RotateArgs {
    /// Generate a new key for a role: root, release, operator, enrol or emergency
    #[arg(long, value_name = "ROLE", value_parser = parse_role)]
    new: Vec<KeyRole>,
    /// Add a public key that somebody else holds
    #[arg(long, value_name = "ROLE=KEY", value_parser = parse_role_key)]
    add: Vec<(KeyRole, PublicKey)>,
    /// Remove a key, or all keys of a name
    #[arg(long, value_name = "ROLE=KEY|NAME", value_parser = parse_removal)]
    remove: Vec<Removal>,
    #[command(flatten)]
    holder: HolderArgs,
    /// How many keys of a role must sign from now on
    #[arg(long, value_name = "ROLE=N", value_parser = parse_role_number)]
    threshold: Vec<(KeyRole, u8)>,
    /// Begin a new epoch, to recover after a stolen release key has raised the sequence number
    #[arg(long)]
    raise_epoch: bool,
    /// How long until the policy is due for rotation
    #[arg(long = "expires", value_name = "TIME", default_value = "365d", value_parser = parse_days::<36_500>)]
    expires_days: u32,
    /// Limits that every release must meet, whoever signs it
    #[arg(long, value_name = "FILE")]
    limits: Option<PathBuf>,
    /// Remove the release limits; the emergency role keeps its keys
    #[arg(long, conflicts_with = "limits")]
    no_limits: bool,
    #[command(flatten)]
    places: NewKeyArgs,
    #[command(flatten)]
    least_agent: MinAgentArgs,
}

#[derive(Serialize)]
struct RotateReport {
    policy: u32,
    epoch: u32,
    bundle: PathBuf,
    new_keys: Vec<PathBuf>,
    /// The keys whose name or limit is new.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    named_keys: Vec<NamedKey>,
    handed_over: bool,
    /// Whether the census was signed again because one of its signers was removed.
    census_renewed: bool,
    /// Follow-up steps for the operator.
    advice: Vec<String>,
}

/// Signs the next policy, writes it to the fleet directory, and hands it to an agent if one answers.
pub fn run(args: &RotateArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let directory = &context.directory;
    let handover = Handover::connect(context)?;
    let _lock = directory.lock()?;
    let local_bundle = directory.read_bundle()?;
    // The agent may know of later policies or censuses than the directory does.
    let mut bundle = handover.newest(local_bundle.clone())?;
    handover.check_departures(&bundle, context)?;
    let limits = args.limits.as_deref().map(limits::read).transpose()?;
    let mut signers = context.all_keys(args.places.root_keys.as_deref())?;

    let old_policy = bundle.newest_policy().clone();
    let needs_agent = args.least_agent.resolve(old_policy.needs_agent, &handover, &[], &context.names())?;
    let status = handover.status()?.map(|status| status.node);
    let agent = handover.daemon.as_ref().zip(status.as_ref()).map(|(daemon, node)| Agent { daemon, node });
    let holder = args.holder.holder(&old_policy, &args.add, agent)?;
    let holder_notes = args.holder.notes(&bundle, agent)?;
    let remove = removed_keys(&args.remove, &old_policy)?;
    // A removed key's signatures become void, so the policy records how rollouts had ended.
    let ended_rollouts = PolicyEndings::for_rotation(
        &revoked_keys(&remove, holder.as_ref(), &old_policy),
        &bundle,
        status.as_ref(),
    );
    if let (Some(status), Some(_)) = (&status, &ended_rollouts.ended) {
        check_knows_all_endings(status, &context.names())?;
    }
    // --no-limits excludes --limits, so it changes them to none.
    let changes_limits = args.no_limits || limits.is_some();
    let mut rotation = Rotation {
        add: args.add.clone(),
        remove,
        holder,
        thresholds: args.threshold.clone(),
        raise_epoch: args.raise_epoch,
        needs_agent,
        ended: ended_rollouts.ended,
        limits: changes_limits.then_some(limits),
    };
    let mut new_keys = args.make_keys(&mut rotation, &mut signers, context)?;
    let references: Vec<&AnySigner> = signers.iter().collect();
    rotate(&mut bundle, &rotation, clock::in_days(args.expires_days), &references)?;
    // A census under the new policy outranks anything that a removed enrol key signs.
    let renewal = census::renew(&mut bundle, &signers);

    let mut advice = ended_rollouts.advice;
    advice.extend(notes::emergency_role_change(&old_policy, bundle.newest_policy()));
    advice.extend(holder_notes);
    if renewal.is_err() {
        advice.push(RENEW_CENSUS.to_owned());
    }
    advice.extend(consequences(&old_policy, &local_bundle, &bundle, status.as_ref()));
    advice.extend(args.root_key_advice());
    let orders = status.as_ref().map(|status| Renewal::plan(status, &bundle, &signers, context));
    if let Some(orders) = &orders {
        orders.check("the keys were not changed")?;
    }

    bundle.write(&directory.bundle_path())?;
    let new_keys = new_keys.keep();
    if let Some((orders, daemon)) = orders.zip(handover.daemon.as_ref()) {
        // The policy has every outcome that fits, and the advice names the others.
        advice.extend(orders.submit(daemon).map_err(handover::name_sync)?);
    }
    let handed_over = handover.submit(&bundle)?;

    let policy = bundle.newest_policy();
    let report = RotateReport {
        policy: policy.version,
        epoch: policy.epoch,
        bundle: directory.bundle_path(),
        new_keys,
        named_keys: policy
            .named_keys
            .iter()
            .filter(|named| !old_policy.named_keys.contains(named))
            .cloned()
            .collect(),
        handed_over,
        census_renewed: renewal.unwrap_or(false),
        advice,
    };
    Ok(CommandOutput::new(render(&report) + &handover::describe(handed_over, context), &report))
}

impl RotateArgs {
    fn root_key_advice(&self) -> Option<String> {
        if !self.new.contains(&RoleName::Root.into()) || self.places.root_keys.is_some() {
            return None;
        }
        Some(
            "the new root key is stored with the others: move it to removable media that you lock away"
                .to_owned(),
        )
    }

    /// Makes the keys of `--new`, and adds them to the rotation and to its signers. Their files are removed again unless the
    /// result is kept.
    fn make_keys(
        &self,
        rotation: &mut Rotation,
        signers: &mut Vec<AnySigner>,
        context: &Context,
    ) -> Result<NewKeys, Problem> {
        let mut storage = self.places.storage(context)?;
        if !self.new.is_empty() {
            ask_for_missing_passphrase(&mut storage, context)?;
        }

        let mut new_keys = NewKeys::default();
        for role in &self.new {
            let key = context.directory.add_key(*role, &storage, &mut new_keys)?;
            rotation.add.push((*role, key.public()));
            signers.push(Box::new(key));
        }
        Ok(new_keys)
    }
}

/// Returns the keys that lose rights. One that is limited could otherwise go on signing under an earlier policy.
fn revoked_keys(
    removed: &[(KeyRole, PublicKey)],
    holder: Option<&Holder>,
    policy: &Policy,
) -> Vec<(KeyRole, PublicKey)> {
    let mut revoked = removed.to_vec();
    if let Some(holder) = holder.filter(|holder| holder.limits_present_key(policy)) {
        revoked.extend(holder.keys.iter().map(|key| (RoleName::Release.into(), *key)));
    }
    revoked
}

/// Says what the new policy in `rotated` ends or holds, and what has changed since the directory's `local_bundle`.
fn consequences(
    old_policy: &Policy,
    local_bundle: &FleetBundle,
    rotated: &FleetBundle,
    status: Option<&Status>,
) -> Vec<String> {
    let mut advice = notes::foreign_census_changes(local_bundle, rotated);
    let policy = rotated.newest_policy();
    match status {
        Some(status) => advice.extend(notes::blocked_rollouts(status, policy)),
        None => advice.extend(notes::unknown_orders(&old_policy.roles.operator, &policy.roles.operator)),
    }
    advice
}

fn render(report: &RotateReport) -> String {
    let mut text = format!("policy {} holds, epoch {}\n", report.policy, report.epoch);
    for path in &report.new_keys {
        text.push_str(&format!("new key {}\n", path.display()));
    }
    text.push_str(&holder::render(&report.named_keys));
    if report.census_renewed {
        text.push_str("the member list was signed again\n");
    }
    for line in &report.advice {
        text.push_str(&format!("note: {line}\n"));
    }
    text
}
