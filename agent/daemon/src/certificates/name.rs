//! What this machine has for one name, in memory and in a sealed file.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use groundswell_protocol::certificates::{Certificate, Failure, Record};
use groundswell_protocol::identity::NodeId;
use groundswell_storage::{blocking, reserve};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::{Held, Machine, Wanted, sealed};

#[derive(Debug, thiserror::Error)]
#[error("keys cannot be kept in {folder}: {source}")]
pub(super) struct SaveError {
    folder: PathBuf,
    source: io::Error,
}

pub(super) struct Name {
    pub(super) host: String,
    pub(super) machine: Arc<Machine>,
    state: watch::Sender<State>,
    on_disk: Mutex<Stored>,
}

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    pub(super) wanted: Option<Wanted>,
    pub(super) stored: Stored,
    /// What keeps this machine from ordering. It is not shared, since another front may well succeed.
    pub(super) obstacle: Option<Failure>,
    /// The fronts that have declined, as one without consent does. They call when they begin to take part.
    pub(super) outsiders: BTreeSet<NodeId>,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stored {
    /// The authority that was last wanted.
    directory: String,
    /// Each authority has its own, so fronts that differ during a rollout do not undo each other's orders.
    pub(super) records: BTreeMap<String, Record>,
    pub(super) fronts_ever: BTreeSet<NodeId>,
    pub(super) unfinished: Option<Unfinished>,
}

/// An order that the next attempt takes up, since the authority may have issued its certificate by then.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Unfinished {
    pub(super) url: String,
    pub(super) account_url: String,
    /// When the certificate was issued that this one is to follow.
    pub(super) follows: Option<u64>,
    pub(super) key: String,
}

impl Stored {
    pub(super) fn longest_lasting(&self) -> Option<&Certificate> {
        self.records.values().filter_map(Record::certificate).max_by_key(|certificate| certificate.not_after)
    }
}

impl State {
    pub(super) fn held(&self) -> Held {
        let record = self.stored.records.get(&self.stored.directory);
        Held {
            // An earlier authority's certificate serves until the present one has issued.
            certificate: record.and_then(Record::certificate).or(self.stored.longest_lasting()).cloned(),
            thumbprint: record.and_then(Record::thumbprint).map(str::to_owned),
            failure: self.obstacle.as_ref().or(record.and_then(Record::failure)).cloned(),
        }
    }

    /// Returns the fronts that are not known to decline.
    pub(super) fn participants(&self) -> BTreeSet<NodeId> {
        self.wanted.as_ref().map(|wanted| &wanted.fronts - &self.outsiders).unwrap_or_default()
    }
}

impl Name {
    pub(super) fn empty(machine: &Arc<Machine>, host: &str) -> Arc<Self> {
        Self::new(machine, host, Stored::default())
    }

    fn new(machine: &Arc<Machine>, host: &str, stored: Stored) -> Arc<Self> {
        let name = Self {
            host: host.to_owned(),
            machine: Arc::clone(machine),
            state: watch::Sender::default(),
            on_disk: Mutex::new(stored.clone()),
        };
        name.change(|state| state.stored = stored);
        Arc::new(name)
    }

    pub(super) fn read_all(machine: &Arc<Machine>) -> BTreeMap<String, Arc<Self>> {
        let mut names = BTreeMap::new();
        let Ok(entries) = std::fs::read_dir(&machine.folder) else { return names };
        for entry in entries.flatten() {
            let host = entry.file_name().to_string_lossy().into_owned();
            // A crash may have left a temporary file.
            if host.starts_with('.') {
                continue;
            }
            let text = std::fs::read_to_string(entry.path()).unwrap_or_default();
            let Some(stored) = sealed::open(&text, &host, &machine.identity.public(), &machine.identity)
            else {
                tracing::warn!(
                    "The certificate of {host} cannot be read, and will be fetched or ordered again."
                );
                continue;
            };
            let name = Self::new(machine, &host, stored);
            names.insert(host, name);
        }
        names
    }

    pub(super) fn want(&self, wanted: Option<Wanted>) {
        if self.wanted() == wanted {
            return;
        }
        self.change(|state| {
            if let Some(wanted) = &wanted {
                state.stored.directory.clone_from(&wanted.directory);
                state.stored.fronts_ever.extend(&wanted.fronts);
            }
            state.wanted = wanted;
            state.obstacle = None;
            state.outsiders.clear();
        });
    }

    pub(super) fn wanted(&self) -> Option<Wanted> {
        self.read(|state| state.wanted.clone())
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.borrow())
    }

    pub(super) fn changes(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Changes the state in memory, and tells those who watch it.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_if_modified(|state| {
            let before = state.clone();
            result = Some(change(state));
            let held = state.held();
            if held != before.held() {
                self.machine.held.send_modify(|all| {
                    all.insert(self.host.clone(), held);
                });
            }
            *state != before
        });
        result.expect("BUG: a watch calls its closure")
    }

    pub(super) fn with_record<T>(&self, directory: &str, change: impl FnOnce(&mut Record) -> T) -> T {
        self.change(|state| change(state.stored.records.entry(directory.to_owned()).or_default()))
    }

    /// Brings the file up to date, if it is not.
    pub(super) async fn save(self: &Arc<Self>) -> Result<(), SaveError> {
        let name = Arc::clone(self);
        let written = blocking(move || name.write()).await;
        written.map_err(|source| SaveError { folder: self.machine.folder.clone(), source })
    }

    fn write(&self) -> io::Result<()> {
        // The state is read under this lock, so that an older one never overwrites a newer one.
        let mut on_disk = self.on_disk.lock();
        let stored = self.read(|state| state.stored.clone());
        if stored == *on_disk {
            return Ok(());
        }

        let Machine { identity, data, folder, .. } = &*self.machine;
        let path = folder.join(&self.host);
        if stored == Stored::default() {
            std::fs::remove_file(&path)?;
        } else {
            let text = sealed::seal_for_disk(&stored, &self.host, identity)
                .ok_or_else(|| io::Error::other("sealing failed"))?;
            reserve::write_exact(data, &path, text.as_bytes())?;
        }
        *on_disk = stored;
        Ok(())
    }
}
