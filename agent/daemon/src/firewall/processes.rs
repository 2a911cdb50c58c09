//! Follows the services' processes, for the ports that they get only when they start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, pending, select_all};
use groundswell_components::status::Statuses;
use groundswell_components::tenants::{Tenant, confine_private_ports};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_running::service::inner_ports::InnerPorts;
use groundswell_running::service::{Overview, proc};
use rustix::process::Pid;
use tokio::sync::watch;

use super::known::{Known, Processes};
use super::{Firewall, sleep_if_any};

/// A process that has just started is looked at after a quarter of its age, within these bounds.
const LOOK_PAUSE_MIN: Duration = Duration::from_millis(10);
const LOOK_PAUSE_MAX: Duration = Duration::from_secs(1);
/// By this age a process has its ports and its user.
const START_TIME_MAX: Duration = Duration::from_secs(60);
/// Without nftables, a program that does not listen yet is looked at after this share of its age, within these bounds.
const CONFINE_PAUSE_DIVISOR: u32 = 16;
const CONFINE_PAUSE_MIN: Duration = Duration::from_millis(50);
/// A program may also open its port anew, as at a reload.
const CONFINE_PAUSE_MAX: Duration = Duration::from_secs(10);

pub(super) async fn follow(firewall: &Firewall, statuses: &Statuses) {
    loop {
        let mut changes = vec![next_change(&firewall.tenants.wanted.subscribe())];
        let tenants = firewall.tenants.wanted.borrow().tenants.clone();
        firewall.learn(Known::forget_ended);
        let mut all = firewall.known.borrow().processes.clone();
        let mut pauses = Vec::new();
        changes.push(next_failure(firewall));
        for (component, tenant) in &tenants {
            let Some(overview) = watch_overview(statuses, component, &mut changes) else { continue };
            pauses.extend(look(all.entry(component.clone()).or_default(), tenant, &overview));
            if firewall.tenants.has_failed() {
                pauses.extend(confine(tenant, &overview).await);
            }
            if !tenant.former_ports.is_empty() {
                release_former_ports(firewall, component, &overview);
                pauses.push(LOOK_PAUSE_MAX);
            }
        }
        all.retain(|component, _| tenants.contains_key(component));
        firewall.learn(|known| known.processes = all);

        tokio::select! {
            _ = select_all(changes) => {}
            () = sleep_if_any(pauses.into_iter().min()) => {}
        }
    }
}

/// Returns what runs of a component, and adds what tells of a change in that.
fn watch_overview(
    statuses: &Statuses,
    component: &ComponentName,
    changes: &mut Vec<BoxFuture<'static, ()>>,
) -> Option<Overview> {
    let status = statuses.get(component)?;
    let opened = next_change(&status);
    let Some(receiver) = status.borrow().overview.clone() else {
        changes.push(opened);
        return None;
    };
    changes.push(next_change(&receiver));
    let overview = receiver.borrow().clone();
    changes.extend(overview.instances.iter().map(|instance| next_change(&instance.status)));
    Some(overview)
}

fn next_change<T: Send + Sync + 'static>(receiver: &watch::Receiver<T>) -> BoxFuture<'static, ()> {
    let mut receiver = receiver.clone();
    receiver.mark_unchanged();
    let change = async move {
        if receiver.changed().await.is_err() {
            pending::<()>().await;
        }
    };
    change.boxed()
}

/// Waits until the table cannot be written, unless that is so already.
fn next_failure(firewall: &Firewall) -> BoxFuture<'static, ()> {
    let mut written = firewall.tenants.written.subscribe();
    let has_failed = firewall.tenants.has_failed();
    let failure = async move {
        if has_failed || written.wait_for(|now| now.failure.is_some()).await.is_err() {
            pending::<()>().await;
        }
    };
    failure.boxed()
}

/// Closes the private ports of programs that have started by themselves. Returns when to look again, if they have any.
async fn confine(tenant: &Tenant, overview: &Overview) -> Option<Duration> {
    if !tenant.has_private_ports() {
        return None;
    }
    let pids = overview.instances.iter().filter_map(|instance| instance.status.borrow().pid);
    let youngest = pids.filter_map(|number| proc::age(Pid::from_raw(number.cast_signed())?)).min()?;
    // A switch refuses a version whose ports cannot be closed.
    if confine_private_ports(tenant, overview).await.unwrap_or(true) {
        return Some(CONFINE_PAUSE_MAX);
    }
    Some((youngest / CONFINE_PAUSE_DIVISOR).clamp(CONFINE_PAUSE_MIN, CONFINE_PAUSE_MAX))
}

/// Brings `processes` up to date. Returns when to look again, if that is needed.
fn look(processes: &mut Processes, tenant: &Tenant, overview: &Overview) -> Option<Duration> {
    let pids: BTreeSet<u32> =
        overview.instances.iter().filter_map(|instance| instance.status.borrow().pid).collect();
    let pairs = overview.preview_ports.iter().zip(&overview.ports);
    processes.previews =
        BTreeMap::from_iter(pairs.map(|(preview, port)| (preview.address.port(), port.address.port())));

    let mut pauses = Vec::new();
    let mut users = BTreeSet::new();
    for &number in &pids {
        let Some(pid) = Pid::from_raw(number.cast_signed()) else { continue };
        if tenant.starts_alone {
            users.extend(proc::user_of(pid));
        }
        let lacks_ports = tenant.has_proxy && !processes.proxies.contains_key(&number);
        if lacks_ports && let Some(ports) = InnerPorts::of(number) {
            processes.proxies.insert(number, ports);
        }
        if (lacks_ports || tenant.starts_alone)
            && let Some(age) = proc::age(pid).filter(|age| *age < START_TIME_MAX)
        {
            pauses.push((age / 4).clamp(LOOK_PAUSE_MIN, LOOK_PAUSE_MAX));
        }
    }
    // A unit needs its database from the moment of its restart.
    users.remove(&0);
    if !users.is_empty() || !tenant.starts_alone {
        processes.users = users;
    }
    // Nothing tells when a replaced version has finished its requests.
    if processes.proxies.keys().any(|pid| !pids.contains(pid)) {
        pauses.push(LOOK_PAUSE_MAX);
    }
    processes.wrappers = if tenant.has_containers { pids } else { BTreeSet::new() };
    pauses.into_iter().min()
}

fn release_former_ports(firewall: &Firewall, component: &ComponentName, overview: &Overview) {
    if overview.has_two_versions() {
        return;
    }
    let open: Vec<u16> = overview.ports.iter().map(|port| port.address.port()).collect();
    firewall.tenants.wanted.send_if_modified(|wanted| {
        let Some(tenant) = wanted.tenants.get_mut(component) else { return false };
        tenant.former_ports.extract_if(.., |port| !open.contains(&port.address.port())).count() > 0
    });
}
