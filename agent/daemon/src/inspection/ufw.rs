//! Reads ufw's rules from its files. Unlike `ufw status`, they are not translated, and give the ports of profiles.

use std::{fs, io};

use super::rules::{Opening, Packet, Rule, Source};

pub(super) struct Ufw {
    accepts_by_default: bool,
    ipv4: Vec<Rule>,
    ipv6: Vec<Rule>,
}

impl Ufw {
    pub(super) fn is_enabled() -> bool {
        has_setting("/etc/ufw/ufw.conf", "ENABLED=yes")
    }

    pub(super) fn read() -> io::Result<Self> {
        Ok(Self {
            accepts_by_default: has_setting("/etc/default/ufw", "DEFAULT_INPUT_POLICY=ACCEPT"),
            ipv4: parse(&fs::read_to_string("/etc/ufw/user.rules")?),
            ipv6: parse(&fs::read_to_string("/etc/ufw/user6.rules")?),
        })
    }

    /// Returns the command that lets the packet in, unless it gets in already.
    pub(super) fn command_for(&self, packet: Packet<'_>, opening: Opening) -> Option<String> {
        let is_ipv6 = matches!(packet.client.source, Source::Member(ip) if ip.is_ipv6());
        let rules = if is_ipv6 { &self.ipv6 } else { &self.ipv4 };
        let wanted = new_rule(packet, opening);
        match rules.iter().find(|rule| rule.matches(packet)) {
            // The first command gets ahead of a wider denial, and the second replaces one with the same terms.
            Some(rule) if rule.denies => Some(format!("ufw prepend allow {wanted} && ufw allow {wanted}")),
            None if !self.accepts_by_default => Some(format!("ufw allow {wanted}")),
            _ => None,
        }
    }
}

fn new_rule(Packet { client, protocol, port }: Packet<'_>, opening: Opening) -> String {
    match (opening, client.source) {
        (Opening::ToClient, Source::Member(ip)) => format!("from {ip} to any port {port} proto {protocol}"),
        (Opening::ToClient, _) => format!("in on {} to any port {port}", client.interface),
        (Opening::ToAll, _) => format!("{port}/{protocol}"),
    }
}

fn has_setting(file: &str, setting: &str) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    text.lines().any(|line| line.trim().replace(['"', '\''], "").eq_ignore_ascii_case(setting))
}

fn parse(text: &str) -> Vec<Rule> {
    text.lines().filter_map(|line| parse_tuple(line.strip_prefix("### tuple ###")?)).collect()
}

/// Returns `None` for a rule that is not about all incoming packets of some kind.
fn parse_tuple(tuple: &str) -> Option<Rule> {
    let words: Vec<&str> = tuple.split_whitespace().filter(|word| !word.starts_with("comment=")).collect();
    let [action, protocol, ports, destination, "any", source, .., direction] = words[..] else { return None };
    if action.starts_with("route:") || !direction.starts_with("in") {
        return None;
    }
    let denies = action.starts_with("deny") || action.starts_with("reject");
    // The machine's other addresses may be open.
    if denies && restriction(destination).is_some() {
        return None;
    }
    Some(Rule {
        denies,
        protocol: restriction(protocol),
        ports: restriction(ports),
        source: restriction(source),
        interface: direction.strip_prefix("in_").map(str::to_owned),
    })
}

fn restriction(word: &str) -> Option<String> {
    if ["any", "0.0.0.0/0", "::/0"].contains(&word) { None } else { Some(word.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::super::rules::Client;
    use super::*;

    const RULES: &str = "
### tuple ### deny any any 0.0.0.0/0 any 192.0.2.66 in
### tuple ### allow any any 0.0.0.0/0 any 192.0.2.1 in comment=6d65
### tuple ### allow tcp 80,443 0.0.0.0/0 any 0.0.0.0/0 WWW%20Full - in
### tuple ### allow_log tcp 6000:6400 0.0.0.0/0 any 10.0.0.0/24 in
### tuple ### allow any 53 0.0.0.0/0 any 0.0.0.0/0 in_br-+
### tuple ### allow udp 7946 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow any 7946 0.0.0.0/0 any 0.0.0.0/0 out
### tuple ### route:allow any any 0.0.0.0/0 any 0.0.0.0/0 in_eth0
";

    #[test]
    fn a_shut_port_gets_a_command_that_opens_no_more_than_is_safe() {
        use Opening::{ToAll, ToClient};
        let ufw = Ufw { accepts_by_default: false, ipv4: parse(RULES), ipv6: Vec::new() };
        let member = |ip: &str| Source::Member(ip.parse().unwrap());
        let container = Source::Container([172, 17, 0, 2].into());
        for (source, interface, port, opening, expected) in [
            (Source::Anyone, "eth0", 443, ToAll, ""),
            (Source::NewMember, "eth0", 7946, ToAll, "ufw allow 7946/tcp"),
            (member("10.0.0.5"), "eth0", 6379, ToClient, ""),
            (
                member("10.0.1.5"),
                "eth0",
                6379,
                ToClient,
                "ufw allow from 10.0.1.5 to any port 6379 proto tcp",
            ),
            (member("fd00::5"), "eth0", 443, ToAll, "ufw allow 443/tcp"),
            (member("192.0.2.66"), "eth0", 80, ToAll, "ufw prepend allow 80/tcp && ufw allow 80/tcp"),
            (container, "br-+", 53, ToClient, ""),
            (container, "docker0", 53, ToClient, "ufw allow in on docker0 to any port 53"),
        ] {
            let client = Client { source, interface: interface.to_owned() };
            let packet = Packet { client: &client, protocol: "tcp", port };
            assert_eq!(ufw.command_for(packet, opening).unwrap_or_default(), expected, "{packet:?}");
        }
    }
}
