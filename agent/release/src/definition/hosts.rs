//! `host`, `[https]` and `trusted_proxies`: under which names a service is reached, and through which machines.

use std::collections::BTreeMap;

use groundswell_protocol::trust::inventory::is_label_key;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::is_label;
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use toml::Value;

use super::BadValue;
use super::host_values::{Authority, Host, Network};
use super::mistakes::{Mistake, mistakes_if};
use super::proxy::Protocol;
use super::replicas::Labels;
use super::rules::is_secret_name;
use super::types::{Definition, Port};
use super::values::Texts;

/// The ports that a `host` takes on its fronts.
pub const FRONT_PORTS: [u16; 2] = [80, 443];
/// The front runs as this user, and no release may.
pub const FRONT_USER: &str = "swell-_front";
/// The name of the port that fronts pass requests to, by default.
pub const HOST_PORT: &str = "http";
pub(super) const HOSTS_MAX: usize = 100;

/// What `host` says, by environment. `None` stands for all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Hosts(BTreeMap<Option<String>, Vec<Host>>);

impl Hosts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.values().all(Vec::is_empty)
    }
}

impl TryFrom<Value> for Hosts {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        let Value::Table(table) = value else {
            return Ok(Self(BTreeMap::from([(None, read_hosts(value)?)])));
        };
        let mut hosts = BTreeMap::new();
        for (environment, written) in table {
            if !is_label(&environment) {
                return Err(BadValue::Environment(environment));
            }
            hosts.insert(Some(environment), read_hosts(written)?);
        }
        Ok(Self(hosts))
    }
}

fn read_hosts(value: Value) -> Result<Vec<Host>, BadValue> {
    let mut hosts = Vec::new();
    for text in Texts::try_from(value)?.0 {
        let host: Host = text.parse()?;
        if !hosts.contains(&host) {
            hosts.push(host);
        }
        if hosts.len() > HOSTS_MAX {
            return Err(BadValue::TooManyHosts);
        }
    }
    Ok(hosts)
}

/// What `[https]` says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Https {
    /// The labels of the machines that accept its client connections, such as `{ role = "edge" }`. Machines that it is
    /// not released to must opt in with [`[front]`](agent.md#front). Default: the machines that it is released to.
    #[serde(deserialize_with = "fronts")]
    pub fronts: Option<Select>,
    /// The URL of an ACME directory, `"own"` for a private CA that is stored with your keys, or `"load_balancer"` if TLS
    /// ends at one of `trusted_proxies`. Default: Let's Encrypt.
    pub authority: Authority,
    /// The CA certificate with which the ACME server's own certificate is verified, as PEM text. Default: the usual
    /// trusted CAs.
    pub authority_ca: Option<String>,
    /// The contact address of the ACME account. Default: none.
    pub email: Option<String>,
    /// Instead of `authority`: the name of a secret that has your own certificate, its chain and its key, in PEM.
    pub certificate: Option<String>,
    /// The name of the port in `[ports]` that gets the requests. Default: `"http"`.
    pub port: Option<String>,
    /// Other settings for an environment of `host`, as in `environments.staging.authority = "own"`. Of the keys above,
    /// it inherits only `fronts` and `port`.
    environments: BTreeMap<String, Https>,
}

impl Https {
    pub(super) fn port_name(&self) -> &str {
        self.port.as_deref().unwrap_or(HOST_PORT)
    }

    fn in_environment(&self, environment: Option<&str>) -> Self {
        let own = environment.and_then(|name| self.environments.get(name)).unwrap_or(self);
        Self {
            fronts: own.fronts.as_ref().or(self.fronts.as_ref()).cloned(),
            port: self.port.clone(),
            environments: BTreeMap::new(),
            ..own.clone()
        }
    }

    /// Whether TLS ends at a load balancer in any environment.
    pub(super) fn has_load_balancer(&self) -> bool {
        self.authority == Authority::LoadBalancer || self.environments.values().any(Self::has_load_balancer)
    }

    /// Whether both get a name's certificate from the same place.
    pub fn has_source_of(&self, other: &Self) -> bool {
        self.authority == other.authority && self.certificate == other.certificate
    }

    fn bad_values(&self) -> Vec<Mistake> {
        let is_supplied = self.certificate.is_some() || !matches!(self.authority, Authority::Acme(_));
        let is_root = |text: &str| text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY");
        let is_email = |text: &str| text.contains('@') && !text.contains([' ', ',', ':']);
        mistakes_if(&[
            (
                self.certificate.is_some() && self.authority != Authority::default(),
                "https.certificate",
                "`certificate` takes the place of `authority`",
            ),
            (
                !self.certificate.as_deref().is_none_or(is_secret_name),
                "https.certificate",
                "write a secret's name, like \"shop-certificate\", and no path or value",
            ),
            (
                is_supplied && (self.authority_ca.is_some() || self.email.is_some()),
                "https",
                "`authority_ca` and `email` are for an ACME certificate authority",
            ),
            (
                !self.authority_ca.as_deref().is_none_or(is_root),
                "https.authority_ca",
                "paste the certificate itself between ''' and ''', without any key",
            ),
            (
                !self.email.as_deref().is_none_or(is_email),
                "https.email",
                "write one address, like \"ops@shop.example\"",
            ),
        ])
    }
}

fn fronts<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Select>, D::Error> {
    let mut fronts = Select::default();
    for (key, values) in Labels::deserialize(from)?.0 {
        match key.as_str() {
            "zone" => fronts.zones = values,
            "ring" => fronts.rings = values,
            "class" => fronts.classes = values,
            _ if is_label_key(&key) => {
                fronts.labels.insert(key, values);
            }
            _ => return Err(D::Error::custom(format!("{key:?} cannot name a label"))),
        }
    }
    // An empty choice would hand the name's key to every machine that consents.
    if fronts.is_everybody() {
        return Err(D::Error::custom("`fronts` needs a label, like { role = \"edge\" }"));
    }
    Ok(Some(fronts))
}

/// Reads one network, or a list of them.
pub(super) fn networks<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<Network>>, D::Error> {
    let texts = Texts::deserialize(from)?.0;
    let networks: Result<Vec<Network>, BadValue> = texts.into_iter().map(Network::try_from).collect();
    networks.map(Some).map_err(D::Error::custom)
}

/// One host of a release, with the machines behind it and before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    pub host: Host,
    /// The release's audience, narrowed to the host's environment.
    pub audience: Select,
    /// `fronts` of `[https]`, or else `audience`. Those that are not in `audience` must consent.
    pub fronts: Select,
    /// What `[https]` says for the host's environment.
    pub https: Https,
}

impl Definition {
    /// Whether it has a host in any environment.
    pub fn has_host(&self) -> bool {
        !self.hosts.is_empty()
    }

    /// Returns the hosts of a release for `audience`. One that is written for several environments comes once for each.
    pub fn sites(&self, audience: &Select) -> Vec<Site> {
        let mut sites = Vec::new();
        for (environment, hosts) in &self.hosts.0 {
            let there = Select { rings: Vec::from_iter(environment.clone()), ..Select::default() };
            let Some(audience) = audience.intersection(&there) else { continue };
            let https = self.https.in_environment(environment.as_deref());
            let fronts = https.fronts.as_ref().unwrap_or(&audience);
            for host in hosts {
                sites.push(Site {
                    host: host.clone(),
                    audience: audience.clone(),
                    fronts: fronts.clone(),
                    https: https.clone(),
                });
            }
        }
        sites
    }

    /// Returns the port that fronts pass requests to. If its number is 0, only the running service knows the real one.
    pub fn host_port(&self) -> Option<&Port> {
        if !self.has_host() {
            return None;
        }
        self.ports.iter().find(|port| port.name == self.https.port_name())
    }

    pub(super) fn host_contradictions(&self) -> Vec<Mistake> {
        if !self.has_host() {
            let why = "[https] needs `host`, above the first heading in brackets";
            return mistakes_if(&[(self.https != Https::default(), "https", why)]);
        }
        let name = self.https.port_name();
        let passing = self.proxied.get(name).copied().unwrap_or_default();
        let no_port = format!(
            "`host` leads to the port `{name}`: add {name} = {{}} to [ports], or name another as `port` in [https]"
        );
        mistakes_if(&[
            (!self.has_process(), "host", "`host` needs `run`, `serve`, `image` or `unit`"),
            (self.host_port().is_none(), "host", no_port.as_str()),
            (
                self.https.has_load_balancer() && self.trusted_proxies.as_ref().is_none_or(Vec::is_empty),
                "https",
                "say where the load balancer connects from, like trusted_proxies = [\"10.0.1.0/24\"]",
            ),
            (
                passing.protocol == Protocol::Tcp || passing.proxy_protocol,
                "host",
                "the port of `host` speaks plain HTTP: take out its `protocol` and `proxy_protocol`",
            ),
        ])
    }

    pub(super) fn bad_host_values(&self) -> Vec<Mistake> {
        let mut found = self.https.bad_values();
        found.extend(self.bad_https_environments());
        for port in &self.ports {
            let number = port.address.port();
            if self.has_host() && FRONT_PORTS.contains(&number) && port.address.ip().is_unspecified() {
                let why = format!("with `host`, the ingress has port {number}: take this address out");
                found.push((format!("ports.{}", port.name), why));
            }
        }
        found
    }

    fn bad_https_environments(&self) -> Vec<Mistake> {
        let mut found = Vec::new();
        for (environment, https) in &self.https.environments {
            let mut note = |why: String| found.push((format!("https.environments.{environment}"), why));
            for (_, why) in https.bad_values() {
                note(why);
            }
            if https.port.is_some() || !https.environments.is_empty() {
                note("`port` and `environments` belong under [https] itself".to_owned());
            }
            let Some(hosts) = self.hosts.0.get(&Some(environment.clone())) else {
                note(format!("write `host` as a table that has the environment {environment}"));
                continue;
            };
            for site in self.sites(&Select::default()) {
                if !site.https.has_source_of(https) && hosts.iter().any(|host| host.name == site.host.name) {
                    note(format!("{} has another certificate in another environment", site.host.name));
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn parse(text: &str) -> Definition {
        Definition::parse(text).unwrap()
    }

    #[test]
    fn a_host_alone_gives_a_private_port_behind_the_proxy() {
        for runs in [
            "run = 's'",
            "run = 's'\nports.metrics = { address = 9100, opened_by = 'program' }\nports.http = {}",
            "serve = 'public'",
            "image = 'a.tar'",
            "image = 'a@sha256:0'\nports.http.inside = 9000",
        ] {
            let definition = parse(&format!("host = 'a.test'\nready.http = '/up'\n{runs}"));
            assert_eq!(definition.host_port(), definition.ports.first());
            assert_eq!(definition.ports[0].address.to_string(), "127.0.0.1:0");
            assert_eq!(definition.proxied["http"].protocol, Protocol::Http);
            assert_eq!(definition.ready_path(), Some("/up"));
            assert_eq!(definition.trusted_proxies, Some(Vec::new()));
        }
    }

    #[test]
    fn each_environment_has_its_own_hosts() {
        let text = "run = 's'\nhost = { staging = 's.test', production = ['a.test', 'A.test.', 'b.test'] }";
        let staging = Select { rings: vec!["staging".to_owned()], ..Select::default() };
        let site = Site {
            host: "s.test".parse().unwrap(),
            audience: staging.clone(),
            fronts: staging.clone(),
            https: Https::default(),
        };
        let everywhere = parse(text).sites(&Select::default());
        assert_eq!(everywhere.len(), 3);
        assert!(everywhere.contains(&site));
        assert_eq!(parse(text).sites(&staging), [site]);

        let fronted = parse(&format!("{text}\nhttps.fronts = 'class=edge'")).sites(&staging);
        assert_eq!(fronted[0].fronts, Select { classes: vec!["edge".to_owned()], ..Select::default() });
    }

    #[test]
    fn an_environment_has_its_own_authority() {
        let main = parse(
            "run = 's'\nhost = { production = 'a.example', staging = 's.test' }\n\
             processes.api = { run = 'a', host.production = 'a.example/api' }\n\
             [https]\nfronts = 'class=edge'\ncertificate = 'a'\nenvironments.staging.authority = 'own'",
        );
        let sites = main.sites(&Select::default());
        let [production, staging] = &sites[..] else { panic!("{sites:?}") };
        assert!(production.https.certificate.is_some() && production.https.authority != Authority::Own);
        assert!(staging.https.certificate.is_none() && staging.https.authority == Authority::Own);
        assert_eq!(staging.fronts, production.fronts);
    }

    #[test]
    fn a_process_has_its_own_host_and_the_applications_authority() {
        let main = parse(
            "run = 's'\nhost = 'a.test'\nhttps.authority = 'own'\n[processes]\nworker.run = 'w'\n\
             api = { run = 'a', host = 'a.test/api' }\nadmin = { run = 'a', host = 'b.test', https.certificate = 'b' }",
        );
        assert!(main.processes["worker"].definition.ports.is_empty());
        assert_eq!(main.processes["api"].definition.https.authority, Authority::Own);
        assert!(main.processes["admin"].definition.https.certificate.is_some());
    }

    #[test]
    fn what_cannot_work_is_named() {
        for (text, said) in [
            ("https.authority = 'own'", "needs `host`"),
            ("ports.http = {}", "`address` is missing"),
            ("[ports]\nhost = 'a.test'", "above the first heading"),
            ("fallback = 'index.html'", "`serve`"),
            ("trusted_proxies = 'nginx'", "no IP address"),
            ("host = 'a.test'\nports.admin = 9000", "add http = {}"),
            ("host = 'a.test'\nports.http = 80", "the ingress has port 80"),
            ("host = 'a.test'\nports.http.opened_by = 'program'", "say where"),
            ("host = 'a.test'\nports.http.protocol = 'tcp'", "plain HTTP"),
            ("host = 'a.test'\nhttps.authority = 'load_balancer'", "trusted_proxies"),
            ("host = 'a.test'\nhttps.fronts = {}", "needs a label"),
            ("host = 'a.test'\nhttps.environments.b.authority = 'own'", "the environment b"),
            ("host.b = 'a.test'\nhttps.environments.b.email = 'me'", "one address"),
            ("host.b = 'a.test'\nhttps.environments.b.port = 'web'", "itself"),
            (
                "host = { a = 'a.test', b = 'a.test/b' }\nhttps.environments.b.authority = 'own'",
                "another certificate",
            ),
            ("host = 'a.test'\nhttps.authority = 'http://a.test'", "https://"),
            ("host = 'a.test'\nhttps.authority_ca = 'ca.pem'", "paste"),
            ("host = 'a.test'\nhttps = { authority = 'own', certificate = 'a' }", "takes the place"),
        ] {
            let mistakes = Definition::parse(&format!("run = 's'\n{text}")).unwrap_err();
            assert!(mistakes[0].what.contains(said), "{text}: {}", mistakes[0]);
        }
    }

    #[test]
    fn trusted_proxies_leave_no_unread_way_into_the_port_named_http() {
        for (keys, expected) in [
            ("ports.http = 4000", Protocol::Auto),
            ("trusted_proxies = []\nports.http = 4000", Protocol::Http),
            ("trusted_proxies = []\nports.http = 5432", Protocol::Tcp),
            ("trusted_proxies = []\nports.game = 4000", Protocol::Auto),
        ] {
            let definition = parse(&format!("image = 'a@sha256:0'\n{keys}"));
            assert_eq!(definition.proxied.values().next().unwrap().protocol, expected, "{keys}");
        }
    }
}
