//! Gives new machines the keys of secrets and encrypted releases that were sealed for lost ones.
//!
//! A newcomer usually asks another member of the audience. If none is left, only the operators' key for secrets opens them.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use groundswell_api::calls::permit::Order;
use groundswell_application::secret_keys::may_have_key;
use groundswell_application::{Fleet, Release, Stage};
use groundswell_delta::{ChunkRef, EntryKind, Tree};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::encryption::DataKey;
use groundswell_release::encryption::envelope::{Binding, Envelope};
use groundswell_release::encryption::release::KEYS_FILE;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::{ArchivedRelease, Past, PastRelease};
use groundswell_settings::variables::plain;
use groundswell_state::backup::{BackupError, BackupFolder};

use super::succession::Succession;
use crate::backups::backup_error;
use crate::catalog::Agent;
use crate::catalog::plain_values::OwnKeys;
use crate::catalog::released_files::{Holders, digest_of};
use crate::context::Context;
use crate::courier::{Authority, Courier};
use crate::fleet::editor::Editor;
use crate::secrets_key::SecretsKey;

type OpenedKey = Result<Box<dyn KeySource>, Problem>;

#[derive(Debug, thiserror::Error)]
#[error("the secrets of {release} open only on the machines that had them: {remedy}")]
struct Locked {
    release: String,
    remedy: String,
}

/// One envelope of a completed release.
struct Sealed {
    release: String,
    source: Release,
    binding: Binding,
    recipients: BTreeSet<NodeId>,
}

impl Sealed {
    fn parse(release: String, signed: &PastRelease, file: &[u8]) -> Option<Self> {
        let envelope = Envelope::parse(file)?;
        let recipients = envelope.recipients().collect();
        let source = Release::new(signed.rollout, Arc::clone(&signed.manifest), Stage::Done);
        Some(Self { release, source, binding: envelope.binding, recipients })
    }

    fn open(&self, secrets_key: &OpenedKey, own_keys: Option<&OwnKeys>) -> Result<DataKey, Locked> {
        // Whoever has set a plain variable may not have known the key for secrets.
        if plain::is_plain(&self.binding.header)
            && let Some(key) = own_keys.and_then(|keys| keys.unwrap(&self.binding.header))
        {
            return Ok(key);
        }

        let locked = |remedy: &str| Locked { release: self.release.clone(), remedy: remedy.to_owned() };
        let Some(kept) = &self.binding.header.kept else {
            return Err(locked("publish it again, or run `swell deploy --force`"));
        };
        let opened = secrets_key.as_ref().map_err(Problem::clone).and_then(|source| source.unwrap(kept));
        opened.map_err(|problem| {
            locked(&format!("{}; `swell fleet restore` needs their key, or --secrets-key", problem.why))
        })
    }
}

/// Runs after the plan was carried out. Returns a line for each thing that stays locked; the command may be repeated to mend that.
pub(super) fn hand_over(
    editor: &Editor,
    plan: &Succession,
    backup: Option<&BackupFolder>,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Vec<String> {
    let failed =
        |error: Problem| format!("{}: {}; `swell fleet restore` tries that again", error.what, error.why);
    let Some(census) = editor.bundle.census() else { return Vec::new() };
    let envelopes = match find_all(editor, backup) {
        Ok(envelopes) => envelopes,
        Err(error) => return vec![failed(error)],
    };
    let own_keys = OwnKeys::find(secrets_key, context).ok();
    let secrets_key = LazyCell::new(|| secrets_key.needed(context));
    let is_present = |node: &NodeId| plan.kept.iter().all(|lost| lost.named.node != *node);
    let model = Fleet::new(census.enrolments(), envelopes.iter().map(|sealed| sealed.source.clone()));

    let mut notes = BTreeSet::new();
    let mut deliveries = BTreeMap::<NodeId, Vec<(String, Vec<u8>)>>::new();
    for sealed in envelopes {
        if sealed.binding.header.fleet != editor.bundle.fleet() {
            continue;
        }
        let audience = &sealed.binding.header.audience;
        if plan.replaced.iter().any(|(lost, _)| audience.only == Some(lost.named.node)) {
            notes.insert(format!(
                "{} has a secret for one lost machine: set it for its successor",
                sealed.release
            ));
        }
        let mut readers: Vec<NodeId> = audience.members(census).filter(is_present).collect();
        // The envelope of a release that was confined is for more machines than the release.
        let mut entitled: Vec<_> = model.machines(sealed.source.audience()).collect();
        if let Some(owner) = &sealed.binding.header.owner() {
            entitled.retain(|machine| may_have_key(&model, owner, machine, None));
        }
        readers.retain(|node| entitled.iter().any(|machine| machine.node == *node));
        if readers.is_empty() || readers.iter().any(|node| sealed.recipients.contains(node)) {
            continue;
        }
        let key = match sealed.open(&secrets_key, own_keys.as_ref()) {
            Ok(key) => key,
            Err(locked) => {
                notes.insert(locked.to_string());
                continue;
            }
        };
        for node in readers {
            if let Some(for_node) = sealed.binding.seal(&key, &node) {
                deliveries.entry(node).or_default().push((sealed.binding.text.clone(), for_node));
            }
        }
    }

    if !deliveries.is_empty() {
        let signers = match context.keys(RoleName::Enrol) {
            Ok(signers) => signers,
            Err(error) => return vec![failed(error)],
        };
        for (node, keys) in deliveries {
            if let Err(error) = deliver(editor, node, Order::KeepKeys { keys }, &signers, context) {
                notes.insert(failed(error));
            }
        }
    }
    notes.into_iter().collect()
}

/// Returns a line for each release whose secrets a restore could not hand over.
pub(super) fn check(
    backup: &BackupFolder,
    fleet: &FleetBundle,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Result<BTreeSet<String>, BackupError> {
    let own_keys = OwnKeys::find(secrets_key, context).ok();
    let secrets_key = LazyCell::new(|| secrets_key.needed(context));
    Ok(find_in_backup(backup, fleet)?
        .iter()
        .filter_map(|sealed| sealed.open(&secrets_key, own_keys.as_ref()).err())
        .map(|locked| locked.to_string())
        .collect())
}

fn deliver(
    editor: &Editor,
    node: NodeId,
    order: Order,
    keys: &[AnySigner],
    context: &Context,
) -> Result<(), Problem> {
    let machine = editor.named(node);
    let what = &format!("cannot give {machine} the keys of its secrets");
    let authority = Authority::Enrol(editor.bundle.newest_policy(), keys);
    let courier = Courier { context, daemon: &editor.daemon, authority, what };
    courier.await_link(&machine)?;
    courier.give(&machine, order, &format!("giving {machine} the keys of its secrets"))
}

/// Finds the envelopes in the backup, and in the releases that members have.
fn find_all(editor: &Editor, backup: Option<&BackupFolder>) -> Result<Vec<Sealed>, Problem> {
    let in_backup = backup.map(|backup| find_in_backup(backup, &editor.bundle)).transpose();
    let mut found = in_backup.map_err(backup_error)?.unwrap_or_default();
    let status = editor.daemon.status()?.node;
    let holders = Holders { local: &[], agent: Some(Agent { daemon: &editor.daemon, node: &status }) };
    for rollout in status.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done)) {
        let Some(release) = verified_release(editor, rollout) else { continue };
        let Some(files) = holders.open(&release) else { continue };
        for file in sealed_files(&files.tree).filter_map(|chunks| files.read_chunks(chunks)) {
            found.extend(Sealed::parse(
                format!("{} {}", rollout.component, rollout.version),
                &release,
                &file,
            ));
        }
    }
    Ok(found)
}

fn verified_release(editor: &Editor, rollout: &RolloutStatus) -> Option<PastRelease> {
    let documents = editor.daemon.request(async |client| client.release(rollout.rollout).await).ok()?;
    let archived =
        ArchivedRelease { signed: codec::encode(documents.first()?), completed: true, has_files: false };
    Past::verify(&rollout.component, &[archived], &editor.bundle).releases.pop()
}

/// Takes only trees that the fleet has signed. Whoever can write to a backup could otherwise name other readers for a key.
fn find_in_backup(backup: &BackupFolder, fleet: &FleetBundle) -> Result<Vec<Sealed>, BackupError> {
    let mut found = Vec::new();
    for release in backup.contents()?.map(|contents| contents.releases).unwrap_or_default() {
        let signed = backup.facts(&release)?.into_iter().find_map(|fact| PastRelease::of(fact, fleet));
        let Some(signed) = signed.filter(|signed| !signed.withdrawn) else { continue };
        for tree in release.trees().filter(|tree| signed.manifest.trees().any(|own| own == **tree)) {
            let tree = Tree::decode(&backup.read(tree)?).map_err(|why| backup.damage(why.to_string()))?;
            for chunks in sealed_files(&tree) {
                let parts = chunks.iter().map(|chunk| backup.read(&digest_of(chunk)));
                found.extend(Sealed::parse(
                    release.name(),
                    &signed,
                    &parts.collect::<Result<Vec<_>, _>>()?.concat(),
                ));
            }
        }
    }
    Ok(found)
}

fn sealed_files(tree: &Tree) -> impl Iterator<Item = &[ChunkRef]> {
    tree.entries().iter().filter_map(|entry| {
        let EntryKind::File { chunks, .. } = &entry.kind else { return None };
        let path = entry.path.as_str();
        (path == KEYS_FILE || path.ends_with(".secret")).then_some(&chunks[..])
    })
}
