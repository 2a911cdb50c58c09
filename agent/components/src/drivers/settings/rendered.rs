//! The rendered form of a version of settings: its files with this machine's overlays applied, and its opened secrets.
//!
//! The files go to `components/NAME/rendered/`, or into memory if one of them holds a secret.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::encryption::envelope::Envelope;
use groundswell_secrets::{mask, memory};
use groundswell_settings::certificates;
use groundswell_settings::flags::{self, FlagSet};
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay::{Machine, Overlay};
use groundswell_settings::render::{self, Rendered, RenderedFile};
use groundswell_settings::secrets::{self, About};
use groundswell_settings::variables::{self, Readers, Value, VariableError};

use super::database_urls;
use crate::envelopes;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::links::make_folder;
use crate::offer::{Offer, OfferedCertificates, OfferedSecret, OfferedVariables};
use crate::version::Version;
use crate::visitors::copy_to_memory;

const RENDERED: &str = "rendered";
const WITHHELD: &str = "withheld";

/// The opened secrets of a version. Only certificates that the agent adds have no metadata.
#[derive(Default)]
struct Secrets {
    values: BTreeMap<String, Vec<u8>>,
    metadata: BTreeMap<String, About>,
    are_closed: bool,
}

#[derive(Clone, Copy)]
struct Owner {
    user: u32,
    group: u32,
}

/// Writes this machine's files and secrets of `version`. No link leads to them yet, so programs see no change.
pub(super) async fn render(installed: &Installation, version: &Version) -> Result<Arc<Offer>, WorkError> {
    let labels = installed.record().version(version.tree).and_then(|version| version.labels.clone());
    let labels = labels.or_else(|| installed.keyring().labels()).unwrap_or_default();
    let id = Digest::of_parts("groundswell 2026 rendered", &[&version.tree.0, &codec::encode(&labels)]);
    let machine = Machine { node: Some(installed.keyring().node()), labels };

    let slot = version.base.slot.clone();
    let folder = blocking(move || Folder::read(&slot)).await?;
    let folder = folder.map_err(|problem| WorkError::Failed(format!("{}: {}", problem.what, problem.why)))?;
    let component = &installed.config().name;
    // Those that stay closed here count too, since an operator may seal a completed release's secrets anew.
    for (name, binding) in secrets::bindings(&folder) {
        let sealed = format!("the secret {name}");
        envelopes::check(&sealed, &binding.header, component, installed.record().version(version.tree))?;
    }

    let withheld_for = withheld_for(installed, &folder);
    let are_closed = holds_tls_key(installed, &folder) && !installed.keyring().is_fronted(component).await;
    let (id, secrets) = match withheld_for {
        Some(_) => (Digest::of_parts(WITHHELD, &[&id.0]), Secrets { are_closed, ..Secrets::default() }),
        None if are_closed => {
            remove_rendered(installed, &[]);
            // A restored machine may get a certificate before the release that makes it a front.
            let is_restored =
                secrets::bindings(&folder).any(|(_, binding)| installed.keyring().has_unused(&binding));
            if !is_restored {
                installed.forget_keys().await?;
            }
            (id, Secrets { are_closed: true, ..Secrets::default() })
        }
        None => (id, open_secrets(installed, &folder, &machine).await?),
    };

    let renderer = Renderer {
        component: component.clone(),
        version: version.clone(),
        id: format!("{:.16}", id.to_string()),
        folder,
        machine,
        secrets,
        withheld_for,
        data: installed.data().to_owned(),
        parent_on_disk: installed.folder().join(RENDERED),
    };
    let offer = blocking(move || renderer.run()).await??;
    Ok(Arc::new(offer))
}

fn holds_tls_key(installed: &Installation, folder: &Folder) -> bool {
    certificates::holds_key(&installed.config().name, &secrets::names(folder))
}

/// Returns the readers of an application's secrets, if this machine is to leave them closed.
fn withheld_for(installed: &Installation, folder: &Folder) -> Option<Readers> {
    if !variables::are_variables(&installed.config().name, folder) || secrets::names(folder).is_empty() {
        return None;
    }
    Readers::of_folder(folder).filter(|readers| !needs_secrets(installed, readers))
}

/// Whether this machine may run the application, or has it installed all the same.
pub(super) fn needs_secrets(installed: &Installation, readers: &Readers) -> bool {
    let is_reader = installed.keyring().enrolment().is_none_or(|own| readers.include(&own));
    is_reader || !super::readers::all(installed).is_empty()
}

/// The part of rendering that blocks, with all that it needs.
struct Renderer {
    component: ComponentName,
    version: Version,
    /// The name of the folders that are written.
    id: String,
    /// The settings as they were released.
    folder: Folder,
    machine: Machine,
    secrets: Secrets,
    withheld_for: Option<Readers>,
    data: PathBuf,
    parent_on_disk: PathBuf,
}

/// The folders that were written.
struct Paths {
    files: PathBuf,
    secrets: Option<PathBuf>,
}

impl Renderer {
    fn run(mut self) -> Result<Offer, WorkError> {
        let files = render::render(&self.folder, &self.machine, Some(&self.secrets.values))
            .map_err(|mistakes| masked(&mistakes[0]))?;

        let flags_name = flags::file_name(&self.version.definition, |name| files.contains_key(name));
        let flags_file = flags_name.as_ref().and_then(|name| files.get(name));
        let flags = match flags_file.and_then(|file| file.value.as_ref()) {
            Some(value) => Some(Arc::new(FlagSet::parse(value).map_err(masked)?)),
            None => None,
        };

        let certificates = self.complete_database_urls()?;
        let paths = self
            .write(&files)
            .map_err(|error| WorkError::Blocked(format!("its files cannot be written: {error}")))?;

        let variables = self.variables(&paths, certificates).map_err(masked)?;
        let is_for_labels = |overlay: &Overlay| !matches!(overlay, Overlay::Base | Overlay::Machine(_));
        Ok(Offer {
            component: self.component,
            version: self.version.name,
            labels: self.machine.labels,
            has_overlays: self.folder.overlays.keys().any(is_for_labels),
            is_closed: self.secrets.are_closed,
            id: self.id,
            files: paths.files,
            files_digest: digest_except(&files, flags_name.as_deref()),
            secrets_folder: paths.secrets,
            secrets: self.secrets.into_offered(&files),
            private_file: first_with_secret(&files).cloned(),
            flags,
            variables,
            withheld_for: self.withheld_for,
        })
    }

    fn complete_database_urls(&mut self) -> Result<Option<OfferedCertificates>, WorkError> {
        if !variables::are_variables(&self.component, &self.folder) {
            return Ok(None);
        }
        database_urls::complete(&mut self.secrets.values, &self.data).map_err(|error| {
            WorkError::Blocked(format!("its database's certificate cannot be provided: {error}"))
        })
    }

    fn variables(
        &self,
        paths: &Paths,
        certificates: Option<OfferedCertificates>,
    ) -> Result<Option<OfferedVariables>, VariableError> {
        if !variables::are_variables(&self.component, &self.folder) {
            return Ok(None);
        }
        let mut offered = OfferedVariables { certificates, ..OfferedVariables::default() };
        for (name, value) in variables::from_released(&self.folder)? {
            if let Value::Plain(text) = value {
                offered.plain.insert(name, text);
            } else if let Value::SealedPlain(about) = value
                // A database finds its certificate beside the file of its URL.
                && about.database_url.is_none()
                && let Some(opened) = self.secrets.values.get(&name)
            {
                offered.plain.insert(name, String::from_utf8_lossy(opened).into_owned());
            } else {
                // A withheld value gets a path that leads nowhere, so that no program starts without it.
                let folder = paths.secrets.clone().unwrap_or_else(|| paths.files.join(WITHHELD));
                offered.secrets.insert(name.clone(), folder.join(name));
            }
        }
        Ok(Some(offered))
    }

    fn write(&self, files: &Rendered) -> io::Result<Paths> {
        let mut parent = None;
        let mut secrets = None;
        if !self.secrets.values.is_empty() {
            let in_memory = memory::folder(&self.data)?.join(self.component.as_str());
            fs::create_dir_all(&in_memory)?;
            copy_to_memory(&self.data, &self.component);
            let folder = in_memory.join(format!("{}-secrets", self.id));
            write_folder(&folder, &self.secrets.to_files(), None)?;
            secrets = Some(folder);
            if first_with_secret(files).is_some() {
                parent = Some(in_memory);
            }
        }

        let account = self.version.base.account.as_ref();
        let owner = account.map(|account| Owner { user: account.uid(), group: account.gid() });
        let parent = match parent {
            Some(in_memory) => in_memory,
            None => make_folder(&self.parent_on_disk, 0o711)?,
        };
        let folder = parent.join(&self.id);
        write_folder(&folder, files, owner)?;
        Ok(Paths { files: folder, secrets })
    }
}

/// A mistake in the settings may quote a secret.
fn masked(mistake: impl Display) -> WorkError {
    WorkError::Failed(mask::mask(&mistake.to_string()).into_owned())
}

/// Returns the name of the first file that holds a secret.
fn first_with_secret(files: &Rendered) -> Option<&String> {
    files.iter().find(|(_, file)| !file.secrets.is_empty()).map(|(name, _)| name)
}

/// Hashes all files but that of the flags, whose changes need no reload.
fn digest_except(files: &Rendered, flags_name: Option<&str>) -> Digest {
    let mut parts: Vec<&[u8]> = Vec::new();
    for (name, file) in files {
        if Some(name.as_str()) != flags_name {
            parts.push(name.as_bytes());
            parts.push(&file.bytes);
            parts.push(if file.is_executable { b"x" } else { b"" });
        }
    }
    Digest::of_parts("groundswell 2026 settings", &parts)
}

impl Secrets {
    /// Makes a file of each secret.
    fn to_files(&self) -> Rendered {
        let mut files = Rendered::new();
        for (name, value) in &self.values {
            let secrets = [name.clone()].into();
            let file = RenderedFile { bytes: value.clone(), is_executable: false, value: None, secrets };
            files.insert(name.clone(), file);
        }
        files
    }

    /// Describes the secrets for readers, with digests in place of their values.
    fn into_offered(self, files: &Rendered) -> BTreeMap<String, OfferedSecret> {
        let mut offered = BTreeMap::new();
        for (name, about) in self.metadata {
            let digest = Digest::of(&self.values[&name]);
            let is_in_files = files.values().any(|file| file.secrets.contains(&name));
            offered.insert(name, OfferedSecret { digest, about, is_in_files });
        }
        offered
    }
}

/// Decrypts the secrets that apply to this machine, and has them masked in all output from now on.
async fn open_secrets(
    installed: &Installation,
    folder: &Folder,
    machine: &Machine,
) -> Result<Secrets, WorkError> {
    let mut opened = Secrets::default();
    for (path, files) in folder.layers(machine) {
        let Some(name) = secrets::name_of(path) else { continue };
        let Some(file) = files.last() else { continue };

        let damaged =
            || WorkError::Failed(format!("the secret {name} is damaged, or was not sealed for machines"));
        let envelope = Envelope::parse(&file.bytes).ok_or_else(damaged)?;
        let key = installed.keyring().key(&envelope).await;
        let key = key.map_err(|why| WorkError::Blocked(format!("the secret {name} {why}")))?;
        let value = secrets::open(&envelope, &key).ok_or_else(damaged)?;
        let about = secrets::about(file).map_err(|_| damaged())?;

        if about.is_unmasked {
            mask::forget_at_restart(&value);
        } else if holds_tls_key(installed, folder) {
            // The archive of masked secrets would keep it after this machine has ceased to be a front.
            mask::learn_until_restart(&value);
            mask::forget_at_restart(&value);
        } else {
            mask::learn(&value);
        }
        opened.values.insert(name.to_owned(), value);
        opened.metadata.insert(name.to_owned(), about);
    }
    Ok(opened)
}

/// Removes the files and secrets of all offers but those to `keep`.
pub(super) fn remove_rendered(installed: &Installation, keep: &[Arc<Offer>]) {
    if let Some(in_memory) = memory::existing(installed.data()) {
        remove_others_in(&in_memory.join(installed.name()), keep);
    }
    remove_others_in(&installed.folder().join(RENDERED), keep);
}

fn remove_others_in(parent: &Path, keep: &[Arc<Offer>]) {
    let Ok(entries) = fs::read_dir(parent) else { return };
    for entry in entries.filter_map(Result::ok) {
        let is_kept = keep.iter().any(|offer| entry.file_name().to_string_lossy().starts_with(&offer.id));
        if !is_kept {
            // What fails is tried again next time.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// Writes `files` into `folder`. A file with a secret is given to `owner`, and nobody else can read it.
fn write_folder(folder: &Path, files: &Rendered, owner: Option<Owner>) -> io::Result<()> {
    make_folder(folder, 0o755)?;
    for (name, file) in files {
        let owner = if file.secrets.is_empty() { None } else { owner };
        write_file(folder, name, file, owner)?;
    }
    Ok(())
}

/// Replaces a file atomically. One that is right already stays, since a program may be reading it.
fn write_file(folder: &Path, name: &str, file: &RenderedFile, owner: Option<Owner>) -> io::Result<()> {
    let path = folder.join(name);
    if fs::read(&path).is_ok_and(|found| found == file.bytes) {
        return set_owner(&path, owner);
    }

    let parents: Vec<&Path> = path.ancestors().skip(1).take_while(|parent| *parent != folder).collect();
    for parent in parents.into_iter().rev() {
        make_folder(parent, 0o755)?;
    }

    let partial = folder.join(".swell-partial");
    // An interrupted write may have left one.
    let _ = fs::remove_file(&partial);
    let mut output = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
    output.write_all(&file.bytes)?;
    output.sync_all()?;
    set_owner(&partial, owner)?;
    output.set_permissions(Permissions::from_mode(mode_of(file, owner)))?;
    fs::rename(partial, path)
}

fn set_owner(path: &Path, owner: Option<Owner>) -> io::Result<()> {
    let Some(Owner { user, group }) = owner else { return Ok(()) };
    chown(path, Some(user), Some(group))
}

fn mode_of(file: &RenderedFile, owner: Option<Owner>) -> u32 {
    let read_bits = if file.secrets.is_empty() {
        0o444
    } else if owner.is_some() {
        0o440
    } else {
        0o400
    };
    // Whoever may read an executable may run it.
    let execute_bits = if file.is_executable { read_bits >> 2 } else { 0 };
    read_bits | execute_bits
}
