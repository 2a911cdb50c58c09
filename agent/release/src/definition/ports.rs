//! The syntax of `[ports]`, and who opens a port that does not say.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::Deserialize;
use toml::{Spanned, Value};

use super::BadValue;
use super::clients::Clients;
use super::container::Container;
use super::host_values::Host;
use super::mistakes::Mistake;
use super::proxy::{Passing, Protocol};
use super::types::{OpenedBy, Port};
use super::values::address;
use crate::fields::check_fields;

/// The address of a port that only the front uses. Each machine picks a free number, so that no two can collide.
const PRIVATE: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// What `opened_by` says. [`OpenedBy`] has no proxy, since the agent opens a proxy's ports.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Opener {
    Proxy,
    Agent,
    Program,
}

#[derive(Default, Deserialize)]
#[serde(try_from = "Value")]
struct PortFile {
    /// A port such as `8080`, which is opened on all IPv4 addresses, or an address such as `"127.0.0.1:9000"` or
    /// `"[::]:8080"`. Only the port of `host` may have none: it then gets a free one on loopback, is behind the proxy,
    /// and counts as the first.
    address: Option<SocketAddr>,
    /// With `"agent"`, the program inherits the socket, from descriptor 3 on in the order of the file, as with systemd's
    /// `LISTEN_FDS`. With `"proxy"`, a proxy holds the port, and the program listens on `$PORT` or `$SWELL_PORT_NAME`.
    /// With `"program"`, it opens the port itself, so versions cannot overlap and there is one instance.
    /// Default: `"agent"`; `"proxy"` for a container with its own network; `"program"` for any other container, a `unit`,
    /// and `packages` without `run`.
    opened_by: Option<Opener>,
    /// How the proxy passes connections on. `"http"` covers HTTP/1.1, HTTP/2 without TLS and gRPC, whose errors and
    /// latency it measures. `"tcp"` forwards any protocol without inspecting it, such as TLS. `"auto"` decides by the
    /// first bytes of each connection. Default: `"http"`; for a container, what is usual on its port number, or else
    /// `"auto"`. The port named `http` gets `"http"` in place of `"auto"`.
    protocol: Option<Protocol>,
    /// The proxy begins each connection to the program with the client's address, in version 1 of the PROXY protocol.
    /// Default: `false`.
    proxy_protocol: Option<bool>,
    /// The port on which the program listens inside its container. Default: the same number as in `address`, or else 80.
    inside: Option<u16>,
    /// Who may connect: applications of the same environment and address ranges, such as `["web", "10.0.0.0/8"]`;
    /// `"environment"`, alone or in that list; or `"everyone"`. A machine needs nftables and an agent that runs as root,
    /// except for `"everyone"` and for `"environment"` on loopback. Default: `"environment"`.
    from: Option<Clients>,
}

impl TryFrom<Value> for PortFile {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let Value::Table(table) = &value else {
            if value.as_str().is_some_and(|text| text.contains('.') && text.parse::<Host>().is_ok()) {
                return Err(BadValue::HostAmongPorts(value.to_string()));
            }
            return Ok(Self { address: Some(address(&value)?), ..Self::default() });
        };
        check_fields(
            table,
            "a port",
            &["address", "opened_by", "protocol", "proxy_protocol", "inside", "from"],
        )?;
        let field = |name: &str| table.get(name).cloned();
        let passing = |_| BadValue::Passing;
        Ok(Self {
            address: table.get("address").map(address).transpose()?,
            opened_by: (field("opened_by").map(Value::try_into).transpose())
                .map_err(|_| BadValue::OpenedBy)?,
            protocol: field("protocol").map(Value::try_into).transpose().map_err(passing)?,
            proxy_protocol: field("proxy_protocol").map(Value::try_into).transpose().map_err(passing)?,
            inside: table.get("inside").map(address).transpose()?.map(|inside| inside.port()),
            from: table.get("from").map(Clients::read).transpose()?,
        })
    }
}

#[derive(Default, Deserialize)]
pub(super) struct PortsFile(BTreeMap<String, Spanned<PortFile>>);

impl PortsFile {
    /// Adds a private port, unless the file has any. Among others, a guess could make the wrong one public.
    pub(super) fn add_if_empty(&mut self, name: &str) {
        if self.0.is_empty() {
            self.0.insert(name.to_owned(), Spanned::new(0..0, PortFile::default()));
        }
    }

    /// Whether one of them makes sense for a container only if that has a network of its own.
    pub(super) fn ask_for_own_network(&self) -> bool {
        self.0.values().map(Spanned::get_ref).any(|port| {
            port.opened_by == Some(Opener::Proxy) || port.inside.is_some() || port.address.is_none()
        })
    }

    /// Returns, by name, the `from` of those that have one.
    pub(super) fn clients(&self) -> BTreeMap<String, Clients> {
        self.0.iter().filter_map(|(name, port)| Some((name.clone(), port.get_ref().from.clone()?))).collect()
    }

    /// Returns the ports in the order of the file, and by name how the proxy passes on those behind it. Records in
    /// `container` where its program listens. `usual` opens a port that does not say, unless there is a container.
    pub(super) fn into_ports(
        self,
        usual: OpenedBy,
        host_port: Option<&str>,
        checks_headers: bool,
        mut container: Option<&mut Container>,
        mistakes: &mut Vec<Mistake>,
    ) -> (Vec<Port>, BTreeMap<String, Passing>) {
        let default_opener = match &container {
            Some(container) if container.has_host_network() => Opener::Program,
            Some(_) => Opener::Proxy,
            None if usual == OpenedBy::Program => Opener::Program,
            None => Opener::Agent,
        };
        let mut written: Vec<_> = self.0.into_iter().collect();
        // A private port goes first, since a probe of port 0 asks the first.
        written.sort_by_key(|(_, port)| (port.get_ref().address.is_some(), port.span().start));

        let mut ports = Vec::new();
        let mut proxied = BTreeMap::new();
        for (name, port) in written {
            let PortFile { address, opened_by, protocol, proxy_protocol, inside, from } = port.into_inner();
            let is_for_host = host_port == Some(name.as_str());
            let opener = match opened_by {
                Some(opener) => opener,
                None if address.is_none() && default_opener == Opener::Agent => Opener::Proxy,
                None => default_opener,
            };
            let inside_number = inside.unwrap_or(address.map_or(80, |address| address.port()));
            let mut note = |why: &str| mistakes.push((format!("ports.{name}"), why.to_owned()));

            if address.is_none() && !is_for_host {
                note("the port's `address` is missing");
            } else if address.is_none() && opener == Opener::Program {
                note("it opens its port itself, so say where in [ports], as in address = \"127.0.0.1:8080\"");
            } else if matches!(from, Some(Clients::Only(_))) && address.is_none_or(|at| at.port() == 0) {
                note(
                    "`from` limits direct connections to a fixed `address`, and not the clients of a `host`",
                );
            }

            if opener == Opener::Proxy {
                let mut usual = if container.is_some() && !is_for_host {
                    Protocol::usual_on(inside_number)
                } else {
                    Protocol::Http
                };
                // With `auto`, a client can have its connection pass unread, with any headers.
                if usual == Protocol::Auto && checks_headers && name == "http" {
                    usual = Protocol::Http;
                }
                let proxy_protocol = proxy_protocol.unwrap_or_default();
                proxied.insert(name.clone(), Passing { protocol: protocol.unwrap_or(usual), proxy_protocol });
            } else if protocol.is_some() || proxy_protocol.is_some() {
                note("`protocol` and `proxy_protocol` need opened_by = \"proxy\"");
            }

            match container.as_mut().filter(|container| !container.has_host_network()) {
                // It is recorded even if it equals the outer port, since a machine may move the address.
                Some(container) => {
                    container.inside.insert(name.clone(), inside_number);
                }
                None if inside.is_some() => note("`inside` is for a container with a network of its own"),
                None => {}
            }

            let opened_by = if opener == Opener::Program { OpenedBy::Program } else { OpenedBy::Agent };
            ports.push(Port { name, address: address.unwrap_or(PRIVATE), opened_by });
        }
        (ports, proxied)
    }
}
