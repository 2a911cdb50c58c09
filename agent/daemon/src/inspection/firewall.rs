//! Holds the machine's firewall against the ports that must be reached.

use std::io;

use groundswell_api::inspection::MachineFault;
use groundswell_api::reports::MachineReport;
use groundswell_config::{Config, Dns};

use super::firewalld::Firewalld;
use super::needs::{Need, Surroundings, name_server_effect};
use super::rules::{Client, Opening, Packet, Source};
use super::ufw::Ufw;
use crate::discovery::shut_out_bridges;

enum Firewall {
    Ufw(Ufw),
    Firewalld(Firewalld),
}

pub(super) async fn check(
    config: &Config,
    report: Option<&MachineReport>,
    is_device: bool,
) -> Vec<MachineFault> {
    let firewall = match Firewall::read().await {
        Ok(Some(firewall)) => firewall,
        Ok(None) => return Vec::from_iter(lost_queries(config, None).await),
        Err(error) => {
            let what = format!("the firewall's rules cannot be read: {error}");
            return vec![MachineFault::warning(what, "check yourself that the fleet's ports are open")];
        }
    };

    let surroundings = Surroundings::find(report).await;
    let mut needs = Vec::new();
    // A device opens all its connections itself.
    if !is_device {
        needs.push(surroundings.agent_port(config));
        needs.extend(surroundings.front_ports(config, report));
        for service in report.iter().flat_map(|report| &report.components) {
            needs.extend(surroundings.service_ports(config, service));
        }
    }
    let mut faults: Vec<_> = needs.iter().filter_map(|need| firewall.fault_for(need)).collect();
    if config.dns == Some(Dns::System) {
        match firewall.fault_for(&surroundings.name_server()) {
            Some(fault) => faults.push(fault),
            None => faults.extend(lost_queries(config, Some(&firewall)).await),
        }
    }
    faults
}

/// Goes by what has happened to the queries of containers, and so works with any firewall.
async fn lost_queries(config: &Config, firewall: Option<&Firewall>) -> Option<MachineFault> {
    if config.dns != Some(Dns::System) {
        return None;
    }
    let bridge = shut_out_bridges().await.pop()?;
    let ip = Dns::SYSTEM_IP;
    let remedy = match firewall {
        Some(Firewall::Ufw(ufw)) => {
            // The port may have been opened since that query.
            let client = Client { source: Source::Anyone, interface: bridge.clone() };
            let query = Packet { client: &client, protocol: "udp", port: 53 };
            format!("run `{}`", ufw.command_for(query, Opening::ToClient)?)
        }
        Some(Firewall::Firewalld(_)) => format!(
            "run `firewall-cmd --permanent --add-rich-rule='rule family=ipv4 destination address={ip} service \
             name=dns accept' && firewall-cmd --reload`, with the --zone of {bridge} if it has one"
        ),
        None => format!("accept UDP and TCP from {bridge} to that port, whatever their connection state"),
    };
    Some(MachineFault::warning(
        format!("the firewall shuts {}", name_server_effect()),
        format!("{remedy}; the next lookup from {bridge} ends this warning"),
    ))
}

impl Firewall {
    async fn read() -> io::Result<Option<Self>> {
        if Firewalld::is_running().await {
            return Ok(Some(Self::Firewalld(Firewalld::read().await?)));
        }
        if Ufw::is_enabled() {
            return Ok(Some(Self::Ufw(Ufw::read()?)));
        }
        Ok(None)
    }

    fn fault_for(&self, need: &Need) -> Option<MachineFault> {
        let commands = self.commands_for(need).join(" && ");
        if commands.is_empty() {
            return None;
        }
        let (name, reload) = match self {
            Self::Ufw(_) => ("ufw", ""),
            Self::Firewalld(_) => ("firewalld", " && firewall-cmd --reload"),
        };
        Some(MachineFault::warning(
            format!("{name} shuts {}", need.what),
            format!("run `{commands}{reload}`"),
        ))
    }

    fn commands_for(&self, need: &Need) -> Vec<String> {
        let mut commands = Vec::new();
        for &(protocol, address) in &need.addresses {
            if address.ip().is_loopback() || address.port() == 0 {
                continue;
            }
            for client in &need.clients {
                let packet = Packet { client, protocol, port: address.port() };
                let command = match self {
                    Self::Ufw(ufw) => ufw.command_for(packet, need.opening),
                    Self::Firewalld(firewalld) => firewalld.command_for(packet, need.opening),
                };
                if let Some(command) = command
                    && !commands.contains(&command)
                {
                    commands.push(command);
                }
            }
        }
        commands
    }
}
