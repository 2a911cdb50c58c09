//! Makes the firewall's rules from what is known.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use groundswell_api::calls::firewall::AdmittingPort;
use groundswell_components::tenants::{ClosedPort, Tenant};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::NetworkPolicy;
use groundswell_running::firewall::{Destination, Rule, Ruleset, Source};
use groundswell_running::service::image::Endpoint;
use groundswell_running::service::inner_ports::CONTAINER_PROXY_USER;

use super::known::{AllTenants, Known, Member};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) ruleset: Ruleset,
    /// What each of its counters counts.
    pub(super) counters: Vec<Rejection>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rejection {
    pub(super) server: ComponentName,
    pub(super) port: u16,
    pub(super) client: Client,
    /// The ranges that were admitted. With others, the client may get in.
    networks: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Client {
    Application(ComponentName),
    /// A program on this machine that no release has started.
    OtherUser,
    /// A container or guest that no release has started, or another computer that this machine does NAT for.
    Guest,
    Machine {
        name: String,
        other_environment: Option<String>,
    },
    /// A client's machine, whose agent has not heard of the port.
    Unconfirmed {
        name: String,
    },
    /// A client's machine, which cannot keep others from connecting under its address.
    Unfiltered {
        name: String,
    },
    /// An admitted machine, whose address is also that of one that is not.
    BehindNat {
        name: String,
        address: IpAddr,
    },
}

struct Planner<'a> {
    tenants: &'a AllTenants,
    known: &'a Known,
    plan: Plan,
}

pub(super) fn plan(tenants: &AllTenants, known: &Known) -> Plan {
    let mut planner = Planner { tenants, known, plan: Plan::default() };
    for (component, tenant) in tenants {
        planner.close_inner_ports(component, tenant);
        for port in tenant.all_ports() {
            planner.close_ways_around(component, port);
            planner.enforce(component, tenant, port);
        }
    }
    for member in known.members.values() {
        for port in member.ports() {
            planner.keep_others_from(member, port);
        }
    }
    planner.plan
}

impl<'a> Planner<'a> {
    fn containers_of(&self, component: &ComponentName) -> &'a [Endpoint] {
        self.known.containers.get(component).map_or(&[], Vec::as_slice)
    }

    fn close_inner_ports(&mut self, component: &ComponentName, tenant: &Tenant) {
        let Some(processes) = self.known.processes.get(component) else { return };
        // The proxies of two versions pass requests to each other.
        let mut users: BTreeSet<u32> = processes.proxies.values().map(|proxy| proxy.user).collect();
        if tenant.has_containers {
            users.insert(CONTAINER_PROXY_USER);
        }
        for port in processes.proxies.values().flat_map(|proxy| &proxy.ports) {
            let mut rule = Rule::new(Destination::BehindProxy, *port);
            rule.admitted.users.clone_from(&users);
            self.plan.ruleset.rules.push(rule);
        }
    }

    /// Closes the other addresses at which the port's program could be reached.
    fn close_ways_around(&mut self, component: &ComponentName, port: &ClosedPort) {
        if port.is_bound_by_program && !port.address.ip().is_unspecified() {
            self.plan.ruleset.confined.push(port.address);
            // For many clients, `localhost` is the IPv6 address.
            if port.address.ip() == Ipv4Addr::LOCALHOST && port.policy.is_none() {
                self.plan.ruleset.confined.push((Ipv6Addr::LOCALHOST, port.address.port()).into());
            }
        }
        let Some(inside) = port.inside else { return };
        for container in self.containers_of(component) {
            for address in &container.addresses {
                let mut rule = Rule::new(Destination::Address(*address), inside);
                rule.admitted.users.insert(CONTAINER_PROXY_USER);
                rule.admitted.bridges.clone_from(&container.networks);
                self.plan.ruleset.rules.push(rule);
            }
        }
    }

    fn enforce(&mut self, component: &ComponentName, tenant: &Tenant, port: &ClosedPort) {
        let Some(policy) = &port.policy else { return };
        let address = port.address.ip();
        let destination =
            if address.is_unspecified() { Destination::AllAddresses } else { Destination::Address(address) };
        let mut rule = Rule::new(destination, port.address.port());
        rule.admitted.networks.clone_from(&policy.networks);
        rule.admitted.users.extend(port.front);

        let mut with_own = policy.clone();
        with_own.applications.insert(tenant.application.as_ref().unwrap_or(component).clone());
        self.sort_tenants(&mut rule, component, &with_own);

        let previews =
            self.known.processes.get(component).into_iter().flat_map(|processes| &processes.previews);
        for (preview, _) in previews.filter(|(_, number)| **number == rule.port) {
            let destination = Destination::Address(Ipv4Addr::LOCALHOST.into());
            self.plan.ruleset.rules.push(Rule { destination, port: *preview, ..rule.clone() });
        }

        self.sort_members(&mut rule, component, policy);
        self.plan.ruleset.announced.clone_from(&self.known.addresses);
        self.plan.ruleset.rules.push(rule);
    }

    fn keep_others_from(&mut self, member: &Member, port: &AdmittingPort) {
        let mut addresses = member.addresses();
        if let Some(bound) = port.address {
            for other in member.own_addresses().filter(|address| *address != bound) {
                addresses.remove(&other);
            }
        }
        addresses.retain(|address| !self.known.addresses.contains(address));
        // A range admits all programs of a machine.
        for (destination, source) in &member.sources {
            if port.policy.networks.iter().any(|network| network.contains(*source)) {
                addresses.remove(destination);
            }
        }
        if addresses.is_empty() {
            return;
        }

        let mut rule = Rule::new(Destination::Member(addresses), port.number);
        rule.admitted.guests.clone_from(&port.policy.networks);
        self.sort_tenants(&mut rule, &port.component, &port.policy);
        self.count(&mut rule, &port.component, Source::AnyGuest, Client::Guest);
        self.plan.ruleset.rules.push(rule);
    }

    /// Admits the components of this machine that the policy is for, and counts the others.
    fn sort_tenants(&mut self, rule: &mut Rule, server: &ComponentName, policy: &NetworkPolicy) {
        let names = &policy.applications;
        rule.admitted.all_users = policy.environment;
        for (component, tenant) in self.tenants {
            let containers = self.containers_of(component);
            let addresses: BTreeSet<IpAddr> =
                containers.iter().flat_map(|found| &found.addresses).copied().collect();
            let mut users = tenant.users.clone();
            users.extend(containers.iter().flat_map(|found| &found.users));
            users.extend(self.known.processes.get(component).into_iter().flat_map(|found| &found.users));

            let application = tenant.application.as_ref().unwrap_or(component);
            if policy.environment || names.contains(component) || names.contains(application) {
                rule.admitted.users.extend(users);
                rule.admitted.containers.extend(addresses);
                continue;
            }
            let client = Client::Application(application.clone());
            for user in users {
                self.count(rule, server, Source::User(user), client.clone());
            }
            if tenant.has_containers {
                self.count(rule, server, Source::Addresses(addresses), client);
            }
        }
        self.count(rule, server, Source::AnyUser, Client::OtherUser);
    }

    /// Admits the machines of the policy's applications, and counts the others.
    fn sort_members(&mut self, rule: &mut Rule, server: &ComponentName, policy: &NetworkPolicy) {
        let known = self.known;
        let (clients, others): (Vec<_>, Vec<_>) =
            known.members.iter().partition(|(node, _)| known.admits(policy, node));
        let links_of_others: BTreeSet<IpAddr> =
            others.iter().filter_map(|(_, member)| member.seen_at()).collect();
        for (_, member) in clients {
            if policy.is_strict && member.brings_strangers(policy) {
                let client = Client::Unfiltered { name: member.name.clone() };
                self.count(rule, server, Source::Addresses(member.addresses()), client);
                continue;
            }
            if !member.has_confirmed(rule.port) {
                // Any other is about to.
                if member.is_silent {
                    let client = Client::Unconfirmed { name: member.name.clone() };
                    self.count(rule, server, Source::Addresses(member.addresses()), client);
                }
                continue;
            }
            for address in member.addresses() {
                if links_of_others.contains(&address) {
                    let client = Client::BehindNat { name: member.name.clone(), address };
                    self.count(rule, server, Source::Addresses([address].into()), client);
                } else {
                    rule.admitted.members.insert(address);
                }
            }
        }
        for (_, member) in others {
            let client = Client::Machine {
                name: member.name.clone(),
                other_environment: member.other_environment.clone(),
            };
            self.count(rule, server, Source::Addresses(member.addresses()), client);
        }
    }

    fn count(&mut self, rule: &mut Rule, server: &ComponentName, source: Source, client: Client) {
        rule.counted.push((source, self.plan.counters.len()));
        let ranges = rule.admitted.networks.iter().chain(&rule.admitted.guests);
        let networks = ranges.map(ToString::to_string).collect();
        self.plan.counters.push(Rejection { server: server.clone(), port: rule.port, client, networks });
    }
}
