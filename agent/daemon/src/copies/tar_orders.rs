//! Carries out `swell snapshot import` and `export`. Both go through a snapshot that lasts only for the command.

use std::io::{self, BufReader};
use std::sync::mpsc;

use groundswell_api::calls::message::{self, refusal};
use groundswell_api::calls::tar::{Contents, ImportRules, Imported, Scope, TarOrder, TarStep};
use groundswell_api::components::Action;
use groundswell_components::record::ComponentRecord;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::definition::{Definition, Source};
use groundswell_release::encryption::sealing::unseal;
use groundswell_release::signed::Signers;
use groundswell_running::service::Folders;
use groundswell_running::service::image::volume_folder;
use groundswell_state::copies::Cipher;
use groundswell_state::copies::frames::FrameWriter;
use groundswell_state::snapshots::{Place, Reason, Snapshots};

use super::Copies;
use super::transfers::Stream;
use crate::components::not_configured;
use crate::mailbox::Request;

impl Copies {
    /// Lets the recovery key read state, and the enrol role replace it, as when a machine is replaced.
    pub(crate) fn authorise_tar(&self, step: TarStep, signers: &Signers, policy: &Policy) -> io::Result<()> {
        if matches!(step, TarStep::Export { .. }) {
            return match self.membership.recovery_key {
                Some(key) if signers.include(&key) => Ok(()),
                Some(key) => Err(refusal(format!("it needs the recovery key {}", key.short()))),
                None => Err(refusal("its agent.toml has no `recovery_key`")),
            };
        }
        if signers.satisfy(policy.role(RoleName::Enrol)) {
            return Ok(());
        }
        Err(refusal("it needs the signatures of the enrol role"))
    }

    /// Carries out an authorised order, and returns the encoded answer.
    pub(crate) async fn obey_tar(&self, order: &TarOrder) -> io::Result<Vec<u8>> {
        let Some(secret) = unseal(&order.sealed_secret, &self.membership.identity) else {
            return Err(refusal("the secret is for another machine"));
        };
        let cipher = Cipher::new(&secret);
        let place = self.find_place(order).await?;
        match order.step {
            TarStep::Export { snapshot } => {
                message::answer(self.export(order, place, snapshot, cipher).await?, &[])
            }
            TarStep::Upload => {
                let file = tempfile::tempfile_in(&self.data)?;
                self.transfers.begin(order, cipher, Stream::Upload { file, length: 0, is_whole: false });
                message::answer((), &[])
            }
            TarStep::Import { rules } => {
                message::answer(self.import(&order.component, place, rules, &cipher).await?, &[])
            }
        }
    }

    async fn find_place(&self, order: &TarOrder) -> io::Result<Place> {
        let name = &order.component;
        let config = self.mailbox.ask(Request::Config).await?;
        if config.component(name).is_none() {
            return Err(not_configured(name));
        }

        let status = self.statuses.get(name).map(|status| status.borrow().clone()).unwrap_or_default();
        // An earlier snapshot may be of a version with other volumes.
        if !matches!(order.step, TarStep::Export { snapshot: Some(_) })
            && let Some((tree, _)) = &status.version
            && let Ok(record) = ComponentRecord::read(&self.data, name.as_str())
            && let Some(definition) = record.released(*tree)
        {
            self.check_own_state(order, &definition)?;
        }
        let state = Folders::of(&self.data, name.as_str()).state;
        let mut place = Place::find(&state, &status.state_folders, &order.scope)?;
        place.excluded = status.excluded_state.iter().map(|path| state.join(path)).collect();
        // A container makes its volumes when it starts, so nothing would read one of another name.
        if let Scope::Volume(volume) = &order.scope
            && status.has_process
            && !place.top.exists()
        {
            return Err(io::Error::other(format!("it has no volume {volume:?}, only {:?}", place.volumes())));
        }
        Ok(place)
    }

    /// Refuses what is another component's, and a transfer of state that does not exist.
    fn check_own_state(&self, order: &TarOrder, definition: &Definition) -> io::Result<()> {
        let state = Folders::of(&self.data, order.component.as_str()).state;
        let mut reasons = vec!["it has no state of its own".to_owned()];
        for volume in definition.container().into_iter().flat_map(|container| &container.volumes) {
            let Source::Shared(owner, name) = &volume.source else { continue };
            let hint = format!("the volume {name} belongs to {owner}, so name that component");
            let is_asked_for = matches!(&order.scope, Scope::Volume(asked) if asked == name);
            if is_asked_for && !volume_folder(&self.data, order.component.as_str(), name).exists() {
                return Err(io::Error::other(hint));
            }
            reasons.push(hint);
        }

        // A program can use its state folder without `[state]`, and a removed component may come back.
        let may_be_filled = definition.container().is_none() && !matches!(order.step, TarStep::Export { .. });
        let has_files = state.read_dir().is_ok_and(|mut entries| entries.next().is_some());
        if definition.state.is_some() || has_files || may_be_filled {
            return Ok(());
        }
        Err(io::Error::other(reasons.join("; ")))
    }

    async fn import(
        &self,
        name: &ComponentName,
        place: Place,
        rules: ImportRules,
        cipher: &Cipher,
    ) -> io::Result<Imported> {
        let is_excluded = place.is_excluded();
        let mut stream = BufReader::new(self.transfers.take_upload(cipher)?);
        let imported =
            self.with_state(name, move |snapshots| snapshots.import_tar(&mut stream, &place, rules)).await?;

        let id = imported.id;
        let replaced = if is_excluded {
            self.restore_directly(name, id).await.map(Some)
        } else {
            self.restore_snapshot(name, id).await.map(|outcome| outcome.snapshot)
        };
        // A restore that was interrupted needs the snapshot, and the component's task removes it afterwards.
        let remove = move |snapshots: &Snapshots| match snapshots.interrupted_restore() {
            Some(interrupted) if interrupted == id => Ok(()),
            _ => snapshots.remove(id),
        };
        warn_unless_removed(self.with_state(name, remove).await);
        Ok(Imported { files: imported.files, bytes: imported.bytes, replaced: replaced? })
    }

    async fn export(
        &self,
        order: &TarOrder,
        place: Place,
        named: Option<u64>,
        cipher: Cipher,
    ) -> io::Result<Contents> {
        let name = &order.component;
        let id = match named {
            Some(id) => id,
            None => self.snapshot_for_export(name, &place).await?,
        };

        let snapshots = Snapshots::new(&self.data, name.as_str());
        let (counted, contents) = tokio::sync::oneshot::channel();
        let (frames, made) = mpsc::sync_channel(1);
        self.transfers.begin(order, cipher.clone(), Stream::Download(made));
        // The agent would wait for a task of the blocking pool when it ends, and this one waits for the operator.
        std::thread::Builder::new().name("export".to_owned()).spawn(move || {
            let _ = counted.send(snapshots.contents(id, &place));
            let send =
                |_, frame| frames.send(Ok(frame)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe));
            let mut stream = FrameWriter::new(cipher, send);
            let written = snapshots.export_tar(id, &place, &mut stream).map_err(io::Error::other);
            if named.is_none() {
                warn_unless_removed(snapshots.remove(id).map_err(io::Error::other));
            }
            if let Err(error) = written.and_then(|()| stream.finish()) {
                // The operator may have gone.
                let _ = frames.send(Err(error));
            }
        })?;
        contents.await.map_err(io::Error::other)?.map_err(io::Error::other)
    }

    async fn snapshot_for_export(&self, name: &ComponentName, place: &Place) -> io::Result<u64> {
        if place.is_excluded() {
            // Its reason keeps it from being copied as if it were all of the state.
            let folders = [place.top.clone()];
            let place = place.clone();
            let create = move |snapshots: &Snapshots| {
                snapshots.check_is_state(&place)?;
                snapshots.create(&folders, "exported", Reason::Fetched)
            };
            return Ok(self.with_state(name, create).await?.id);
        }
        let outcome = self.act(name, Action::Snapshot).await?;
        outcome.snapshot.ok_or_else(|| io::Error::other("BUG: a snapshot has an id"))
    }
}

fn warn_unless_removed(removal: io::Result<()>) {
    if let Err(error) = removal {
        tracing::warn!("The snapshot of an import or export was not removed: {error}.");
    }
}
