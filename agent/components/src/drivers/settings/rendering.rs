//! Makes this machine's files and secrets of a version of settings.
//!
//! The files go to `components/NAME/rendered/`, or into memory if one of them holds a secret.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::Path;
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::wire::codec;
use groundswell_release::encryption::envelope::Envelope;
use groundswell_secrets::keyring::Keyring;
use groundswell_secrets::{mask, memory};
use groundswell_settings::flags::{self, FlagSet};
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay::{Machine, Overlay};
use groundswell_settings::render::{self, Rendered, RenderedFile};
use groundswell_settings::secrets::{self, About};

use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::links::make_folder;
use crate::offer::{Offer, OfferedSecret};
use crate::version::Version;

const RENDERED: &str = "rendered";

type Values = BTreeMap<String, Vec<u8>>;

/// Changes nothing that programs see.
pub(super) async fn render(installed: &Installation, version: &Version) -> Result<Arc<Offer>, WorkError> {
    let labels = installed.record().version(version.tree).and_then(|version| version.labels.clone());
    let labels = labels.or_else(|| installed.keyring().labels()).unwrap_or_default();
    let id = Digest::of_parts("groundswell 2026 rendered", &[&version.tree.0, &codec::encode(&labels)]);
    let machine = Machine { node: Some(installed.keyring().node()), labels };
    let slot = version.base.slot.clone();
    let folder = blocking(move || Folder::read(&slot)).await?;
    let folder = folder.map_err(|problem| WorkError::Failed(format!("{}: {}", problem.what, problem.why)))?;
    let (values, abouts) = open_secrets(installed.keyring(), &folder, &machine).await?;
    let data = installed.data().to_owned();
    let disk = installed.folder().join(RENDERED);
    let version = version.clone();
    let component = installed.config().name.clone();
    blocking(move || {
        let failed = |why: String| WorkError::Failed(mask::mask(&why).into_owned());
        let files =
            render::render(&folder, &machine, Some(&values)).map_err(|all| failed(all[0].to_string()))?;
        let flags_name = flags::file_name(&version.definition, |name| files.contains_key(name));
        let flags = flags_name.as_ref().and_then(|name| files.get(name)?.value.as_ref()).map(FlagSet::parse);
        let others = files.iter().filter(|(name, _)| Some(*name) != flags_name.as_ref());
        let parts: Vec<&[u8]> = others
            .flat_map(|(name, file)| {
                [name.as_bytes(), &file.bytes, if file.is_executable { b"x" } else { b"" }]
            })
            .collect();
        let offered = |(name, about): (String, About)| {
            let is_in_files = files.values().any(|file| file.secrets.contains(&name));
            (name.clone(), OfferedSecret { digest: Digest::of(&values[&name]), about, is_in_files })
        };
        let mut offer = Offer {
            component,
            version: version.name.clone(),
            labels: machine.labels.clone(),
            has_overlays: folder
                .overlays
                .keys()
                .any(|one| !matches!(one, Overlay::Base | Overlay::Machine(_))),
            id: format!("{:.16}", id.to_string()),
            files: disk,
            files_digest: Digest::of_parts("groundswell 2026 settings", &parts),
            secrets_folder: None,
            secrets: abouts.into_iter().map(offered).collect(),
            private_file: files
                .iter()
                .find(|(_, file)| !file.secrets.is_empty())
                .map(|(name, _)| name.clone()),
            flags: flags.transpose().map_err(failed)?.map(Arc::new),
        };
        write_offer(&mut offer, &files, &values, &version, &data)
            .map_err(|error| WorkError::Blocked(format!("its files cannot be written: {error}")))?;
        Ok(Arc::new(offer))
    })
    .await?
}

async fn open_secrets(
    keyring: &Keyring,
    folder: &Folder,
    machine: &Machine,
) -> Result<(Values, BTreeMap<String, About>), WorkError> {
    let mut values = Values::new();
    let mut abouts = BTreeMap::new();
    for (path, files) in folder.layers(machine) {
        let (Some(name), Some(file)) = (secrets::name_of(path), files.last()) else { continue };
        let damaged =
            || WorkError::Failed(format!("the secret {name} is damaged, or was not sealed for machines"));
        let envelope = Envelope::parse(&file.bytes).ok_or_else(damaged)?;
        let key = keyring.key(&envelope).await;
        let key = key.map_err(|why| WorkError::Blocked(format!("the secret {name} {why}")))?;
        let value = secrets::open(&envelope, &key).ok_or_else(damaged)?;
        let about = secrets::about(file).map_err(|_| damaged())?;
        if !about.is_unmasked {
            mask::learn(&value);
        }
        values.insert(name.to_owned(), value);
        abouts.insert(name.to_owned(), about);
    }
    Ok((values, abouts))
}

/// Removes the files and secrets of all other offers.
pub(super) fn remove_rendered(installed: &Installation, keep: &[Arc<Offer>]) {
    let in_memory = memory::existing(installed.data()).map(|folder| folder.join(installed.name()));
    let parents = in_memory.into_iter().chain([installed.folder().join(RENDERED)]);
    for entry in parents.flat_map(fs::read_dir).flatten().flatten() {
        if !keep.iter().any(|offer| entry.file_name().to_string_lossy().starts_with(&offer.id)) {
            // What fails is tried again next time.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Sets the offer's paths.
fn write_offer(
    offer: &mut Offer,
    files: &Rendered,
    values: &Values,
    version: &Version,
    data: &Path,
) -> io::Result<()> {
    if !values.is_empty() {
        let parent = make_folder(&memory::folder(data)?.join(offer.component.as_str()), 0o711)?;
        let as_file = |(name, bytes): (&String, &Vec<u8>)| {
            (
                name.clone(),
                RenderedFile {
                    bytes: bytes.clone(),
                    is_executable: false,
                    value: None,
                    secrets: [name.clone()].into(),
                },
            )
        };
        let folder = parent.join(format!("{}-secrets", offer.id));
        write_folder(&folder, &values.iter().map(as_file).collect(), None)?;
        offer.secrets_folder = Some(folder);
        if offer.private_file.is_some() {
            offer.files = parent;
        }
    }
    offer.files = make_folder(&offer.files, 0o711)?.join(&offer.id);
    write_folder(
        &offer.files,
        files,
        version.base.account.as_ref().map(|account| (account.uid(), account.gid())),
    )
}

/// Leaves alone what is right already, since a program may be reading it. Only `owner` can read a secret.
fn write_folder(folder: &Path, files: &Rendered, owner: Option<(u32, u32)>) -> io::Result<()> {
    make_folder(folder, 0o755)?;
    for (name, file) in files {
        let path = folder.join(name);
        let private_owner = owner.filter(|_| !file.secrets.is_empty());
        let hand_over =
            |path: &Path| private_owner.map_or(Ok(()), |(user, group)| chown(path, Some(user), Some(group)));
        if fs::read(&path).is_ok_and(|found| found == file.bytes) {
            hand_over(&path)?;
            continue;
        }
        for inner in path
            .ancestors()
            .skip(1)
            .take_while(|inner| *inner != folder)
            .collect::<Vec<_>>()
            .into_iter()
            .rev()
        {
            make_folder(inner, 0o755)?;
        }
        let readers = match (file.secrets.is_empty(), owner) {
            (true, _) => 0o444,
            (false, Some(_)) => 0o440,
            (false, None) => 0o400,
        };
        let mode = if file.is_executable { readers | readers >> 2 } else { readers };
        let partial = folder.join(".swell-partial");
        let _ = fs::remove_file(&partial);
        let mut written = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
        written
            .write_all(&file.bytes)
            .and_then(|()| written.sync_all())
            .and_then(|()| hand_over(&partial))?;
        written.set_permissions(Permissions::from_mode(mode))?;
        fs::rename(partial, path)?;
    }
    Ok(())
}
