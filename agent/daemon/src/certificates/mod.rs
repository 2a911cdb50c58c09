//! Gets a certificate for each name from an ACME authority, and shares it among the name's fronts.
//!
//! [`groundswell_protocol::certificates`] decides who orders and when. This gives it clocks, calls and a disk.
//!
//! | module | job |
//! |---|---|
//! | `name` | what this machine has for one name, in memory and on disk |
//! | `driver` | takes the steps that the rule asks for |
//! | `sharing`, `sealed` | calls between fronts; the form in which keys travel and are kept |
//! | `probe`, `redirects` | checks that a name leads here; which redirects an authority follows |
//! | `order`, `authority` | one ACME order; the HTTP under it |
//! | `pace`, `binding` | spaces orders out; ties an account to a customer of the authority |
//! | `keys` | makes keys, and checks a certificate |

mod authority;
mod binding;
mod driver;
mod keys;
mod name;
mod order;
mod pace;
mod probe;
mod redirects;
mod sealed;
mod sharing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::StreamExt as _;
use futures::future::join;
use futures::stream::FuturesUnordered;
use groundswell_api::calls::request;
use groundswell_config::AcmeBinding;
pub(crate) use groundswell_protocol::certificates::Certificate;
use groundswell_protocol::certificates::{Account, Failure};
use groundswell_protocol::identity::{KeyPair, NodeId};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

pub(crate) use self::keys::placeholder;
use self::name::{Name, Stored};
use self::pace::{ORDERS_AT_ONCE, Pace};
use crate::peers::Peers;

/// A name of which this machine is a front, and whose certificate comes by ACME.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// The URL of the authority's directory.
    pub(crate) directory: String,
    /// The roots of the authority's own HTTPS, as PEM text, in place of the system's.
    pub(crate) roots: Option<String>,
    pub(crate) email: Option<String>,
    pub(crate) binding: Option<AcmeBinding>,
    /// All fronts by the signed documents, up or down, with this machine. When one leaves, the keys are replaced.
    pub(crate) fronts: BTreeSet<NodeId>,
    /// The port on which this machine's front takes plain HTTP. While there is none, it orders nothing.
    pub(crate) http_port: Option<u16>,
}

/// What this machine has for a name.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// The last good certificate, even if it has expired.
    pub(crate) certificate: Option<Certificate>,
    /// The front answers this name's challenges with it.
    pub(crate) thumbprint: Option<String>,
    /// What keeps this machine from ordering, or else why the last order of any front has failed.
    pub(crate) failure: Option<Failure>,
}

/// What all names use.
struct Machine {
    peers: Peers,
    identity: KeyPair,
    data: PathBuf,
    folder: PathBuf,
    held: watch::Sender<BTreeMap<String, Held>>,
    /// Names with the same fronts get the same account, since authorities also limit new accounts.
    accounts: Mutex<BTreeMap<BTreeSet<NodeId>, Account>>,
    /// Limits the calls to each member, which drops those beyond its own limit.
    lines: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
    pace: Mutex<Pace>,
    order_permits: Arc<Semaphore>,
    /// Names that share an account must not both bind it, since a binding's key may be good for one use.
    binding_turn: tokio::sync::Mutex<()>,
}

#[derive(Clone)]
pub(crate) struct Certificates {
    machine: Arc<Machine>,
    names: watch::Sender<BTreeMap<String, Arc<Name>>>,
}

impl Certificates {
    /// Reads what is kept under `data`, so that [`Self::watch`] has it from the first moment.
    pub(crate) fn new(peers: Peers, identity: KeyPair, data: &Path) -> Self {
        let machine = Arc::new(Machine {
            peers,
            identity,
            data: data.to_owned(),
            folder: data.join("certificates"),
            held: watch::Sender::default(),
            accounts: Mutex::default(),
            lines: Mutex::default(),
            pace: Mutex::default(),
            order_permits: Arc::new(Semaphore::new(ORDERS_AT_ONCE)),
            binding_turn: tokio::sync::Mutex::default(),
        });
        let names = watch::Sender::new(Name::read_all(&machine));
        Self { machine, names }
    }

    /// Sets all wanted names. The others keep their certificates until those expire, in case they come back.
    pub(crate) fn want(&self, mut wanted: BTreeMap<String, Wanted>) {
        self.names.send_if_modified(|names| {
            let count_before = names.len();
            for host in wanted.keys() {
                names.entry(host.clone()).or_insert_with(|| Name::empty(&self.machine, host));
            }
            for name in names.values() {
                name.want(wanted.remove(&name.host));
            }
            names.len() > count_before
        });
    }

    /// Deletes the keys of names that only other machines front.
    pub(crate) fn forget(&self, hosts: &BTreeSet<String>) {
        for name in self.names.borrow().values().filter(|name| hosts.contains(&name.host)) {
            name.want(None);
            name.change(|state| state.stored = Stored::default());
        }
    }

    /// Follows what this machine has. That may include names that are not wanted.
    pub(crate) fn watch(&self) -> watch::Receiver<BTreeMap<String, Held>> {
        self.machine.held.subscribe()
    }

    /// Looks after all names side by side, and never ends.
    pub(crate) async fn run(self) {
        let mut changes = self.names.subscribe();
        let mut started = BTreeSet::new();
        let mut tasks = FuturesUnordered::new();
        loop {
            let names = changes.borrow_and_update().clone();
            for (host, name) in names {
                if started.insert(host) {
                    tasks.push(join(driver::run(Arc::clone(&name)), sharing::keep_up(name)));
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(_) = tasks.next() => {}
            }
        }
    }

    pub(crate) async fn answer(
        &self,
        caller: NodeId,
        request: request::Certificate,
    ) -> io::Result<request::CertificateAnswer> {
        let name = self.names.borrow().get(&request.name).cloned().ok_or_else(sharing::not_fronts)?;
        sharing::answer(name, caller, request).await
    }
}
