//! Reads `[ready]`, which says when a new process may take clients, and `[live]`, which it must keep passing.

use std::collections::BTreeMap;
use std::time::Duration;

use groundswell_protocol::trust::probe::{Probe, ProbeAction, ProbeFault};
use serde::Deserialize;

use super::types::*;
use super::values::Time;
use crate::nearest::nearest;

const READY_PERIOD_MS: u32 = 100;
pub(super) const LIVE_PERIOD_MS: u32 = 10_000;

/// Why `[ready]`, `[live]` or `[metrics]` does not say what to ask, or where.
#[derive(Debug, thiserror::Error)]
pub(super) enum BadProbe {
    #[error("`ready` needs exactly one of settle, notify, http, tcp and exec")]
    ReadySigns,
    #[error("a probe needs exactly one of http, tcp and exec")]
    Actions,
    #[error(
        "`tcp` always passes on a port that the agent or its proxy opens: use `http` or `exec`, or opened_by = \"program\""
    )]
    TcpOnOpenedPort,
    #[error("{name:?} in `headers`: {why}")]
    Header { name: String, why: &'static str },
    #[error("the probe needs a port: add one to [ports]")]
    NoPort,
    #[error("[ports] has no `{0}`")]
    UnknownPort(String),
    #[error("[ports] has no `{name}`: did you mean `{near}`?")]
    MisspeltPort { name: String, near: String },
    #[error(transparent)]
    Fault(#[from] ProbeFault),
    #[error("`metrics` needs a port: add metrics = {{ address = 9100, opened_by = \"program\" }} to [ports]")]
    NoMetricsPort,
    #[error("{why}: add metrics = {{ address = {port}, opened_by = \"program\" }} to [ports]")]
    UnknownMetricsPort { why: Box<BadProbe>, port: String },
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ProbeFile {
    /// A path such as `"/health"`. The probe passes if `GET` gets a status from 200 to 399.
    http: Option<String>,
    /// Headers for `http`, such as `{ Host = "shop.example" }`. Every member of the fleet can read them.
    headers: BTreeMap<String, String>,
    /// With `true`, the probe passes if the port accepts a connection. It needs `opened_by = "program"`.
    tcp: bool,
    /// A command. The probe passes if it exits with 0.
    exec: Option<Vec<String>>,
    /// The name of the port in `[ports]` that `http` or `tcp` probes. Default: the first.
    port: Option<String>,
    /// How long to wait before the first attempt, at most an hour. Default: no delay.
    delay: Option<Time>,
    /// The time between attempts, from 100 ms to an hour. Default: 10 s.
    period: Option<Time>,
    /// How long one attempt may take, at most an hour. Default: 1 s.
    timeout: Option<Time>,
    /// How many attempts in a row must fail before the service is restarted, from 1 to 1,000. Default: 3.
    failures: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ReadyFile {
    /// The process is ready once it has run for this time.
    settle: Option<Time>,
    /// With `true`, it is ready once it has sent `READY=1` to `$NOTIFY_SOCKET`, as under systemd.
    notify: bool,
    /// A path such as `"/ready"`. It is ready once `GET` gets a status from 200 to 399.
    http: Option<String>,
    /// Headers for `http`, such as `{ Host = "shop.example" }`. Every member of the fleet can read them.
    headers: BTreeMap<String, String>,
    /// With `true`, it is ready once it accepts a connection. This is refused for a port that the program inherits.
    tcp: bool,
    /// A command. The service is ready once that exits with 0.
    exec: Option<Vec<String>>,
    /// The name of the port in `[ports]` that `http` or `tcp` probes. Default: the first.
    port: Option<String>,
    /// How long it may take to become ready, at most a day. Default: 30 s, or 30 min with `completes = "must"`.
    within: Option<Time>,
    /// The time between attempts, from 100 ms to an hour. Once the service is ready it is at least 5 s. Default: 100
    /// ms.
    period: Option<Time>,
    /// How long one attempt may take, at most an hour. Default: 1 s.
    timeout: Option<Time>,
    /// How many attempts in a row must fail before a service that was ready counts as unhealthy. Default: 3.
    failures: Option<u32>,
}

/// What shows that it is ready, if `[ready]` names nothing.
#[derive(Clone, Copy)]
pub(super) enum DefaultReady {
    Nothing,
    Proxy,
    /// Its container runs or completes within this time.
    Container(Duration),
}

impl ReadyFile {
    /// Chooses the one sign of readiness that the table names, or else the `default`.
    pub(super) fn into_ready(self, ports: &[Port], default: DefaultReady) -> Result<Ready, BadProbe> {
        let Self { settle, notify, http, headers, tcp, exec, port, within, period, timeout, failures } = self;
        check_headers(&headers, http.is_some())?;
        let has_probe = http.is_some() || tcp || exec.is_some();
        let names_nothing = settle.is_none() && !notify && !has_probe;
        if names_nothing && let DefaultReady::Container(default_within) = default {
            return Ok(Ready::Container { within: within.map_or(default_within, |time| time.0) });
        }

        let has_proxy = matches!(default, DefaultReady::Proxy);
        let within = within.map_or(Ready::WITHIN, |time| time.0);
        match (settle, notify, has_probe) {
            (Some(time), false, false) => Ok(Ready::Settle(time.0)),
            (None, true, false) => Ok(Ready::Notify { within }),
            (None, false, _) if has_proxy && http.is_none() && exec.is_none() => {
                Ok(Ready::Proxy { must_answer: !tcp, within })
            }
            (None, false, true) => {
                let probe =
                    ProbeFile { http, headers, tcp, exec, port, period, timeout, delay: None, failures };
                Ok(Ready::Probe { probe: probe.into_probe(ports, READY_PERIOD_MS)?, within })
            }
            _ => Err(BadProbe::ReadySigns),
        }
    }
}

impl ProbeFile {
    pub(super) fn into_probe(self, ports: &[Port], default_period_ms: u32) -> Result<Probe, BadProbe> {
        check_headers(&self.headers, self.http.is_some())?;
        let port = || find_port(self.port.as_deref(), ports);
        let action = match (self.http, self.tcp, self.exec) {
            (Some(path), false, None) => ProbeAction::Http { port: port()?.address.port(), path },
            (None, true, None) if port()?.opened_by == OpenedBy::Agent => {
                return Err(BadProbe::TcpOnOpenedPort);
            }
            (None, true, None) => ProbeAction::Tcp { port: port()?.address.port() },
            (None, false, Some(command)) => ProbeAction::Exec { command },
            _ => return Err(BadProbe::Actions),
        };

        let milliseconds = |time: Time| u32::try_from(time.0.as_millis()).unwrap_or(u32::MAX);
        let defaults = Probe::new(action);
        let probe = Probe {
            initial_delay_ms: self.delay.map_or(0, milliseconds),
            period_ms: self.period.map_or(default_period_ms, milliseconds),
            timeout_ms: self.timeout.map_or(defaults.timeout_ms, milliseconds),
            failure_threshold: self.failures.unwrap_or(defaults.failure_threshold),
            headers: self.headers.into_iter().collect(),
            ..defaults
        };
        probe.check()?;
        Ok(probe)
    }
}

fn check_headers(headers: &BTreeMap<String, String>, is_http: bool) -> Result<(), BadProbe> {
    for (name, value) in headers {
        let is_name = !name.is_empty()
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let is_reserved =
            ["connection", "content-length", "transfer-encoding", "upgrade"].contains(&&*name.to_lowercase());
        let why = if !is_http {
            "only a probe with `http` has headers"
        } else if !is_name {
            "a header's name has only letters, digits, - and _"
        } else if is_reserved {
            "the probe sets this header itself"
        } else if !value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
            "a header's value is one line of ASCII"
        } else if value.contains("${") {
            "no variable or secret is filled into a header: use `exec` for that"
        } else {
            continue;
        };
        return Err(BadProbe::Header { name: name.clone(), why });
    }
    Ok(())
}

/// Finds a port by its name or number. Without either, it is the first.
pub(super) fn find_port<'a>(name: Option<&str>, ports: &'a [Port]) -> Result<&'a Port, BadProbe> {
    let Some(name) = name else {
        return ports.first().ok_or(BadProbe::NoPort);
    };
    ports.iter().find(|port| port.name == name || port.address.port().to_string() == name).ok_or_else(|| {
        let names: Vec<&str> = ports.iter().map(|port| port.name.as_str()).collect();
        match nearest(name, &names) {
            Some(near) => BadProbe::MisspeltPort { name: name.to_owned(), near: near.to_owned() },
            None => BadProbe::UnknownPort(name.to_owned()),
        }
    })
}
