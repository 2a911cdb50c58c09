//! Keeps the planned rules in the kernel, and on disk what they follow from.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use groundswell_components::tenants::{Wanted, Written};
use groundswell_release::disk::{read_json, write_atomic, write_json};
use groundswell_release::problem::Problem;
use groundswell_running::firewall::{self, Events, FirewallError, table_name};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;

use super::findings::{self, Rejections};
use super::known::{AllTenants, Known, Member, RemoteClient, remote_clients};
use super::plan::{Plan, plan};
use super::{Firewall, sleep_if_any};

const SAVED_FILE: &str = "firewall.json";
/// A unit of the package loads this at boot, for servers that start without the agent.
const BOOT_FILE: &str = "firewall.nft";
/// A new policy waits this long for its clients' machines, since the port may have those clients already.
const CLIENTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How often the counters are read, and a failure is tried again.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
/// The same on a machine that has only private ports.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    pub(super) tenants: AllTenants,
    pub(super) known: Known,
}

pub(super) fn read_saved(data: &Path) -> Saved {
    let saved = read_json(&data.join(SAVED_FILE)).unwrap_or_else(|problem| {
        tracing::warn!("The firewall's rules are made anew, since {}.", problem.why);
        None
    });
    saved.unwrap_or_default()
}

/// The table in the kernel.
struct Table<'a> {
    data: &'a Path,
    /// This is `None` if it is not known what the kernel has.
    plan: Option<Plan>,
    /// How the kernel listed that plan.
    listing: Option<String>,
    events: Option<Events>,
    rejections: Rejections,
}

pub(super) async fn run(firewall: &Firewall, wanted: watch::Receiver<Wanted>) {
    let (to_save, unsaved) = watch::channel(None);
    tokio::join!(keep_in_kernel(firewall, wanted, to_save), keep_on_disk(&firewall.data, unsaved));
}

async fn keep_in_kernel(
    firewall: &Firewall,
    mut wanted: watch::Receiver<Wanted>,
    to_save: watch::Sender<Option<Saved>>,
) {
    let mut known = firewall.known.subscribe();
    let mut table = Table::open(&firewall.data).await;
    let mut awaited = remote_clients(&wanted.borrow().tenants);
    loop {
        let Wanted { revision, tenants } = wanted.borrow_and_update().clone();
        let clients = remote_clients(&tenants);
        wait_for_clients(&clients - &awaited, &mut known).await;
        awaited = clients;
        firewall.learn(Known::forget_ended);
        let now = Saved { tenants, known: known.borrow_and_update().clone() };

        let has_part = now.known.has_part_in_policy(&now.tenants);
        let planned = plan(&now.tenants, &now.known);
        let has_rules = !planned.ruleset.is_empty();
        let failure = table.write(planned).await.err();
        firewall.tenants.written.send_replace(Written { revision, failure: failure.clone() });
        if failure.is_none() {
            firewall.learn(|known| confirm_ports(known, &now.known));
        }
        for proxy in now.known.processes.values().flat_map(|processes| processes.proxies.values()) {
            // Most have long gone on.
            let _ = proxy.open_gate();
        }
        firewall.findings.send_replace(findings::list(
            &now.tenants,
            &now.known,
            &table.rejections,
            failure.as_ref(),
        ));

        let is_worth_saving = has_part || !now.known.members.is_empty() || has_rules && failure.is_none();
        to_save.send_replace(if is_worth_saving { Some(now) } else { None });

        let pause = match failure {
            _ if has_part => Some(REVIEW_EVERY),
            None | Some(FirewallError::NotPermitted) => None,
            Some(_) => Some(RETRY_PAUSE),
        };
        tokio::select! {
            () = table.touched() => table.verify().await,
            _ = wanted.changed() => {}
            _ = known.changed() => {}
            () = sleep_if_any(pause) => table.read_counters().await,
        }
    }
}

fn confirm_ports(known: &mut Known, written: &Known) {
    for (node, member) in &mut known.members {
        let ports = written.members.get(node).into_iter().flat_map(Member::ports);
        member.filtered = ports.map(|port| port.number).collect();
    }
}

async fn wait_for_clients(clients: BTreeSet<(RemoteClient, u16)>, known: &mut watch::Receiver<Known>) {
    let have_been_asked = |known: &Known| clients.iter().all(|(client, port)| known.has_asked(client, *port));
    let _ = timeout(CLIENTS_TIMEOUT, known.wait_for(have_been_asked)).await;
}

impl<'a> Table<'a> {
    async fn open(data: &'a Path) -> Self {
        let plan = Some(Plan::default());
        let mut table = Self { data, plan, listing: None, events: None, rejections: Rejections::default() };
        table.watch();
        table.verify().await;
        table
    }

    /// Even without rules, since a firewall may bring back a table that it has saved.
    fn watch(&mut self) {
        if self.events.is_none() && firewall::find_nft().is_ok() {
            self.events = Some(Events::of_table(table_name(self.data)));
        }
    }

    async fn write(&mut self, plan: Plan) -> Result<(), FirewallError> {
        if self.plan.as_ref() == Some(&plan) {
            return Ok(());
        }
        self.read_counters().await;
        self.rejections.keep_only(&plan.counters);
        self.plan = None;
        self.watch();
        self.listing = firewall::write(self.data, &plan.ruleset).await?;
        self.plan = Some(plan);
        Ok(())
    }

    async fn touched(&self) {
        match &self.events {
            Some(events) => events.next().await,
            None => std::future::pending().await,
        }
    }

    async fn verify(&mut self) {
        if firewall::list(self.data).await.ok() != self.listing {
            self.plan = None;
        }
    }

    async fn read_counters(&mut self) {
        let Some(plan) = self.plan.as_ref().filter(|plan| !plan.counters.is_empty()) else { return };
        for (number, packets) in firewall::take_counts(self.data).await.unwrap_or_default() {
            if packets > 0
                && let Some(rejection) = plan.counters.get(number)
            {
                self.rejections.add(rejection, packets);
            }
        }
    }
}

/// A slow or full disk holds up no rule. What could not be saved is tried again after the next review.
async fn keep_on_disk(data: &Path, mut unsaved: watch::Receiver<Option<Saved>>) {
    let mut on_disk = None;
    let mut has_warned = false;
    while unsaved.changed().await.is_ok() {
        let saved = unsaved.borrow_and_update().clone();
        if on_disk.as_ref() == Some(&saved) {
            continue;
        }
        let data = data.to_owned();
        match tokio::task::spawn_blocking(move || save(&data, saved.as_ref()).map(|()| saved)).await {
            Ok(Ok(saved)) => {
                on_disk = Some(saved);
                has_warned = false;
            }
            Ok(Err(problem)) if !has_warned => {
                tracing::warn!("The firewall's rules were not saved, since {}.", problem.why);
                has_warned = true;
            }
            _ => {}
        }
    }
}

fn save(data: &Path, saved: Option<&Saved>) -> Result<(), Problem> {
    let Some(saved) = saved else {
        // Usually there are none.
        let _ = std::fs::remove_file(data.join(BOOT_FILE));
        let _ = std::fs::remove_file(data.join(SAVED_FILE));
        return Ok(());
    };
    write_json(&data.join(SAVED_FILE), saved, 0o600)?;

    let mut after_boot = Known { containers: BTreeMap::new(), ..saved.known.clone() };
    for processes in after_boot.processes.values_mut() {
        processes.proxies.clear();
        processes.previews.clear();
    }
    let script = plan(&saved.tenants, &after_boot).ruleset.script(&table_name(data));
    write_atomic(&data.join(BOOT_FILE), script.as_bytes(), 0o600)
}
