//! Reads the zones of a running firewalld.

use std::io;
use std::time::Duration;

use groundswell_running::service::tool;
use tokio::process::Command;

use super::rules::{Opening, Packet, Rule, Source, has_address, is_interface};

const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Firewalld {
    default_zone: String,
    zones: Vec<Zone>,
}

#[derive(Default)]
struct Zone {
    name: String,
    interfaces: Vec<String>,
    sources: Vec<String>,
    /// What it accepts.
    rules: Vec<Rule>,
    /// The services that it accepts, each with the rest of its rule, until their ports are looked up.
    services: Vec<(String, Rule)>,
}

impl Firewalld {
    pub(super) async fn is_running() -> bool {
        ask("--state").await.is_ok()
    }

    pub(super) async fn read() -> io::Result<Self> {
        let mut found = Self::parse(ask("--get-default-zone").await?.trim(), &ask("--list-all-zones").await?);
        for zone in &mut found.zones {
            for (service, rule) in std::mem::take(&mut zone.services) {
                let info = ask(&format!("--info-service={service}")).await?;
                let ports = info.lines().find_map(|line| line.trim().strip_prefix("ports:"));
                zone.add_ports(ports.unwrap_or_default(), &rule);
            }
        }
        Ok(found)
    }

    /// Keeps only the zones that are in use.
    fn parse(default_zone: &str, listing: &str) -> Self {
        let mut zones: Vec<Zone> = Vec::new();
        for line in listing.lines() {
            let Some(first_word) = line.split_whitespace().next() else { continue };
            if line.starts_with(first_word) {
                zones.push(Zone { name: first_word.to_owned(), ..Zone::default() });
            } else if let Some(zone) = zones.last_mut() {
                zone.add_line(line.trim());
            }
        }
        zones.retain(|zone| {
            zone.name == default_zone || !zone.interfaces.is_empty() || !zone.sources.is_empty()
        });
        Self { default_zone: default_zone.to_owned(), zones }
    }

    /// Returns the command that lets the packet in after the next reload, unless it gets in already.
    pub(super) fn command_for(&self, packet: Packet<'_>, opening: Opening) -> Option<String> {
        let Packet { client, protocol, port } = packet;
        let zone = self.zone_of(packet)?;
        if zone.rules.iter().any(|rule| rule.matches(packet)) {
            return None;
        }
        let addition = match (opening, client.source) {
            // Docker and podman put their networks into open zones when they make them.
            (_, Source::Container(_)) => return None,
            (Opening::ToClient, Source::Member(ip)) => {
                let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
                format!(
                    "--add-rich-rule='rule family={family} source address={ip} port port={port} protocol={protocol} \
                     accept'"
                )
            }
            _ => format!("--add-port={port}/{protocol}"),
        };
        Some(format!("firewall-cmd --permanent --zone={} {addition}", zone.name))
    }

    fn zone_of(&self, Packet { client, .. }: Packet<'_>) -> Option<&Zone> {
        let has_source =
            |range: &String| matches!(client.source, Source::Member(ip) if has_address(range, ip));
        let has_interface = |name: &String| is_interface(name, &client.interface);
        let by_source = self.zones.iter().find(|zone| zone.sources.iter().any(has_source));
        let by_interface = self.zones.iter().find(|zone| zone.interfaces.iter().any(has_interface));
        by_source.or(by_interface).or_else(|| self.zones.iter().find(|zone| zone.name == self.default_zone))
    }
}

impl Zone {
    fn add_line(&mut self, line: &str) {
        let Some((key, value)) = line.split_once(' ') else { return };
        let words = value.split_whitespace().map(str::to_owned);
        match key {
            "target:" if value == "ACCEPT" => self.rules.push(Rule::default()),
            "interfaces:" => self.interfaces.extend(words),
            "sources:" => self.sources.extend(words),
            "services:" => self.services.extend(words.map(|service| (service, Rule::default()))),
            "ports:" => self.add_ports(value, &Rule::default()),
            "rule" if value.contains(" accept") && !value.contains("icmp") => self.add_rich_rule(value),
            _ => {}
        }
    }

    /// Adds a copy of `rule` for each entry of a list like `80/tcp 8000-8100/udp`.
    fn add_ports(&mut self, list: &str, rule: &Rule) {
        for (ports, protocol) in list.split_whitespace().filter_map(|entry| entry.split_once('/')) {
            let ports = Some(ports.to_owned());
            self.rules.push(Rule { ports, protocol: Some(protocol.to_owned()), ..rule.clone() });
        }
    }

    fn add_rich_rule(&mut self, text: &str) {
        let value = |key: &str| Some(text.split_once(key)?.1.split('"').nth(1)?.to_owned());
        let rule = Rule {
            source: value("source address="),
            ports: value("port port="),
            protocol: value("protocol"),
            ..Rule::default()
        };
        match value("service name=") {
            Some(service) => self.services.push((service, rule)),
            None => self.rules.push(rule),
        }
    }
}

async fn ask(option: &str) -> io::Result<String> {
    tool::output(Command::new("firewall-cmd").arg(option), TIMEOUT).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::super::rules::Client;
    use super::*;

    const ZONES: &str = "internal (active)\n  target: default\n  interfaces: eth1\n  sources: \n  rich rules: \n\t\
        rule family=\"ipv4\" source address=\"10.0.0.5\" port port=\"6379\" protocol=\"tcp\" accept\n\n\
        public (default)\n  target: default\n  interfaces: \n  ports: 80-90/tcp 443/udp\n\n\
        trusted (active)\n  target: ACCEPT\n  sources: 10.9.0.0/16\n";

    #[test]
    fn a_port_is_opened_in_the_zone_of_its_client() {
        let firewalld = Firewalld::parse("public", ZONES);
        let command = |source, interface: &str, port, opening| {
            let client = Client { source, interface: interface.to_owned() };
            firewalld.command_for(Packet { client: &client, protocol: "tcp", port }, opening)
        };
        assert_eq!(command(Source::Anyone, "eth0", 80, Opening::ToAll), None);
        let https = command(Source::Anyone, "eth0", 443, Opening::ToAll).unwrap();
        assert_eq!(https, "firewall-cmd --permanent --zone=public --add-port=443/tcp");

        let database =
            |ip: &str| command(Source::Member(ip.parse().unwrap()), "eth1", 6379, Opening::ToClient);
        assert_eq!([database("10.0.0.5"), database("10.9.0.1")], [None, None]);
        let narrow = database("10.0.0.6").unwrap();
        assert!(narrow.contains("--zone=internal") && narrow.contains("source address=10.0.0.6"), "{narrow}");
    }
}
