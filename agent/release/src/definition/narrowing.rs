//! Keeps today's limits on clients when an earlier version comes back, so that going back opens no port.
//!
//! Only `from`, `address` and `trusted_proxies` are rewritten, which every agent reads.

use std::net::{Ipv4Addr, SocketAddr};

use toml_edit::{DocumentMut, InlineTable, Item, Value};

use super::clients::{Clients, EVERYONE, NetworkPolicy};
use super::closing::{CLOSED_MARK, has_closed_mark};
use super::types::{Definition, Port};

const TRUSTED_PROXIES: &str = "trusted_proxies";

/// Returns the definition `text` of an earlier version, with its ports closed at least as far as in each of `present`.
pub fn keep_closed(text: &str, present: &[Definition]) -> String {
    let (Ok(earlier), Ok(mut document)) = (Definition::parse(text), text.parse::<DocumentMut>()) else {
        return text.to_owned();
    };
    if !earlier.has_own_ports() {
        return text.to_owned();
    }
    let gains_mark = !has_closed_mark(text) && present.iter().any(Definition::has_strict_policy);

    let mut has_changed = gains_mark;
    for port in earlier.ports.iter().filter(|port| port.address.port() != 0) {
        let mut is_outward = !port.address.ip().is_loopback();
        if is_outward && present.iter().any(|now| keeps_from_other_machines(now, &earlier, port)) {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port.address.port()));
            set_key(&mut document, port, "address", address.to_string().into());
            is_outward = false;
            has_changed = true;
        }
        if let Some(policy) = narrower_policy(&earlier, port, present) {
            set_key(&mut document, port, "from", Value::from_iter(policy.entries()));
            has_changed = true;
        } else if gains_mark && is_outward && earlier.is_open_by_old_default(port) {
            // The mark would close a port that is open today too.
            set_key(&mut document, port, "from", EVERYONE.into());
        }
    }
    if earlier.believes_all_clients()
        && let Some(trusted) = present.iter().find_map(|now| now.trusted_proxies.as_ref())
    {
        document.insert(TRUSTED_PROXIES, Value::from_iter(trusted.iter().map(ToString::to_string)).into());
        has_changed = true;
    }

    if gains_mark {
        return format!("{document}\n{CLOSED_MARK}\n");
    }
    if has_changed { document.to_string() } else { text.to_owned() }
}

/// Whether `now` has moved the port of `earlier` to loopback, or has given up one that was open without saying so.
fn keeps_from_other_machines(now: &Definition, earlier: &Definition, port: &Port) -> bool {
    let Some(counterpart) = now.counterpart_of(port) else {
        let may_have_moved = now.ports.iter().any(|new| earlier.counterpart_of(new).is_none());
        return earlier.is_open_by_old_default(port) && now.has_process() && !may_have_moved;
    };
    // A host is public, and the earlier version has no other way to serve its clients.
    let was_replaced_by_host = now.has_host() && now.host_port() == Some(counterpart) && !earlier.has_host();
    counterpart.address.ip().is_loopback() && !was_replaced_by_host
}

/// Returns the policy that the port has today, unless its earlier one admits no more than that.
fn narrower_policy(earlier: &Definition, port: &Port, present: &[Definition]) -> Option<NetworkPolicy> {
    let policies = present.iter().filter_map(|now| now.policy_of(now.counterpart_of(port)?));
    let limit = policies.cloned().reduce(|first, second| first.intersection(&second))?;
    let is_within = match earlier.policy_of(port) {
        Some(own) => limit.covers(own),
        None => limit.environment && port.address.ip().is_loopback(),
    };
    if is_within { None } else { Some(limit) }
}

fn set_key(document: &mut DocumentMut, port: &Port, key: &str, value: Value) {
    let ports = document.get_mut("ports").and_then(Item::as_table_like_mut);
    let Some(entry) = ports.and_then(|ports| ports.get_mut(&port.name)) else { return };
    if !entry.is_table_like() {
        *entry = InlineTable::from_iter([("address", Value::from(port.address.to_string()))]).into();
    }
    if let Some(table) = entry.as_table_like_mut() {
        // Unlike an insertion, this keeps the comments above the key.
        *table.entry(key).or_insert(Item::None) = value.into();
    }
}

/// Whether two definitions differ in no more than [`keep_closed`] changes.
pub fn differ_only_in_clients(first: &str, second: &str) -> bool {
    first == second || without_clients(first).is_some_and(|rest| Some(rest) == without_clients(second))
}

/// Returns the other keys, and the comments, since marks among those have a meaning.
fn without_clients(text: &str) -> Option<(toml::Table, Vec<&str>)> {
    let mut keys: toml::Table = text.parse().ok()?;
    keys.remove(TRUSTED_PROXIES);
    if let Some(toml::Value::Table(ports)) = keys.get_mut("ports") {
        for (_, port) in ports.iter_mut() {
            let mut rest = port.as_table().cloned().unwrap_or_default();
            rest.remove("address");
            rest.remove("from");
            *port = rest.into();
        }
    }
    let comments = text.lines().filter(|line| line.starts_with('#') && *line != CLOSED_MARK);
    Some((keys, comments.collect()))
}

impl Definition {
    /// Whether a rollback has kept one of its ports more closed than `written`, the file among its own files, says.
    pub fn departs_from(&self, written: &Self) -> bool {
        written.ports.iter().any(|port| {
            let Some(own) = self.ports.iter().find(|own| own.name == port.name) else { return false };
            let entries = |definition: &Self| definition.policy_of(port).map(NetworkPolicy::entries);
            let is_stated =
                matches!(written.clients.get(&port.name), Some(Clients::Everyone | Clients::Only(_)));
            own.address != port.address || is_stated && entries(self) != entries(written)
        })
    }

    /// Says in what it differs from the `original` that it repeats. Returns `None` if [`keep_closed`] cannot have made it.
    pub fn describe_narrowing(&self, original: &Self) -> Option<Vec<String>> {
        let mut changes = Vec::new();
        for port in &self.ports {
            let before = original.ports.iter().find(|before| before.name == port.name)?;
            let name = &port.name;
            if port.address != before.address {
                if !port.address.ip().is_loopback() {
                    return None;
                }
                changes.push(format!("its port {name} stays closed to other machines, at {}", port.address));
            }
            let entries_before = original.policy_of(before).map(NetworkPolicy::entries);
            match self.policy_of(port) {
                Some(policy) if Some(policy.entries()) != entries_before => {
                    changes.push(format!("its port {name} goes on admitting only {policy}"));
                }
                None if entries_before.is_some() && !port.address.ip().is_loopback() => return None,
                _ => {}
            }
        }
        if self.trusted_proxies != original.trusted_proxies {
            if original.trusted_proxies.is_some() {
                return None;
            }
            changes.push("it keeps today's `trusted_proxies`".to_owned());
        }
        Some(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definition::text_for_new_release;

    /// Goes back from a new release to one that 0.5.0 has signed, and says where and whom its first port admits.
    fn after_rollback(earlier: &str, present: &str) -> String {
        let earlier = format!("# first\nrun = ['db']\n{earlier}");
        let present = Definition::parse(&text_for_new_release(&format!("run = ['db']\n{present}"))).unwrap();
        let text = keep_closed(&earlier, &[present]);
        assert!(differ_only_in_clients(&earlier, &text), "{text}");

        let kept = Definition::parse(&text).unwrap();
        assert!(kept.describe_narrowing(&Definition::parse(&earlier).unwrap()).is_some(), "{text}");
        let clients = kept.policy_of(&kept.ports[0]).map_or(EVERYONE.to_owned(), ToString::to_string);
        format!("{} {clients}", kept.ports[0].address.ip())
    }

    #[test]
    fn a_rollback_keeps_the_narrower_from() {
        for (earlier, present, kept) in [
            ("'everyone'", "'web'", "web"),
            ("'web, blog'", "'web'", "web"),
            ("'web'", "'web, blog'", "web"),
            ("'web'", "'everyone'", "web"),
            ("'web'", "'environment'", "web"),
            ("'web'", "'api'", "api"),
            ("'10.0.0.0/8'", "'10.1.0.0/16'", "10.1.0.0/16"),
            ("'10.1.0.0/16'", "'10.0.0.0/8'", "10.1.0.0/16"),
            ("'everyone'", "[]", "its own application"),
        ] {
            let [earlier, present] =
                [earlier, present].map(|from| format!("ports.db = {{ address = 1, from = {from} }}"));
            assert_eq!(after_rollback(&earlier, &present), format!("0.0.0.0 {kept}"), "{earlier}; {present}");
        }
    }

    #[test]
    fn a_port_that_was_open_by_default_comes_back_only_as_far_as_it_is_open_today() {
        for (present, kept) in [
            ("ports.db = 1", "0.0.0.0 its environment"),
            ("ports.db = 2", "0.0.0.0 its environment"),
            ("ports.other = { address = 1, from = 'web' }", "0.0.0.0 web"),
            ("ports.db = { address = 1, from = 'everyone' }\nports.admin = 2", "0.0.0.0 everyone"),
            ("ports.db = '127.0.0.1:1'", "127.0.0.1 everyone"),
            ("", "127.0.0.1 everyone"),
            ("host = 'a.test'", "0.0.0.0 everyone"),
        ] {
            for earlier in
                ["ports.db = 1", "ports = { db = 1 }", "ports.db.address = 1", "[ports.db]\naddress = 1"]
            {
                assert_eq!(after_rollback(earlier, present), kept, "{earlier}; {present}");
            }
        }
    }

    #[test]
    fn a_rollback_believes_no_client_again_and_changes_nothing_needlessly() {
        let earlier = "run = ['web']\n[ports]\nhttp = { address = 80, opened_by = 'proxy' }";
        assert_eq!(keep_closed(earlier, &[Definition::parse(earlier).unwrap()]), earlier);
        let present = Definition::parse(&format!("trusted_proxies = ['10.0.0.1']\n{earlier}")).unwrap();
        let kept = Definition::parse(&keep_closed(earlier, std::slice::from_ref(&present))).unwrap();
        assert_eq!(kept.trusted_proxies, present.trusted_proxies);
    }

    #[test]
    fn a_repetition_that_opens_or_changes_more_is_told_apart() {
        let original = "run = ['db']\nports.db = { address = 1, from = 'web' }";
        assert!(!differ_only_in_clients(original, &original.replace("['db']", "['sh']")));
        for (old, new) in [("'web'", "'everyone'"), ("= 1", "= 2")] {
            let forged = Definition::parse(&original.replace(old, new)).unwrap();
            assert_eq!(forged.describe_narrowing(&Definition::parse(original).unwrap()), None, "{new}");
        }
    }
}
