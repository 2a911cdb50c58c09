//! `swell agent --check`: checks whether an agent could start from a configuration.
//!
//! Changes nothing and leaves no files. Ports are tested by binding them briefly.

#![cfg(target_os = "linux")]

use std::ffi::OsString;
use std::fmt::{Display, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::{fs, io};

use groundswell_config::addresses::Multiaddr;
use groundswell_config::{ComponentConfig, Config, ConfigError, Diagnostic, runs_as_root_warning};
use groundswell_daemon::control::check_socket_path;
use groundswell_operations::daemon::Daemon;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys;
use groundswell_release::problem::Problem;
use groundswell_storage::join_record::JoinRecord;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::count;
use rustix::fs::Access;
use rustix::process::{PidfdFlags, geteuid, getpid, pidfd_open};
use serde::Serialize;

use crate::data_lock::is_in_use;

#[derive(Debug, Default, Serialize)]
struct CheckReport {
    ok: bool,
    config: PathBuf,
    /// Errors in the configuration file.
    mistakes: Vec<Diagnostic>,
    /// Requirements that this machine does not meet.
    lacks: Vec<UnmetRequirement>,
    /// Warnings that do not prevent a start.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct UnmetRequirement {
    /// The setting that causes the requirement.
    setting: String,
    why: String,
    todo: String,
}

/// Checks a configuration and this machine.
pub(crate) fn run(path: &Path, screen: Screen) -> Result<CommandOutput, Problem> {
    let mut report = CheckReport { config: path.to_owned(), ..CheckReport::default() };
    match Config::read(path) {
        Ok(config) if config.warnings.is_empty() => report.check(&config),
        Ok(config) => report.mistakes = config.warnings,
        Err(ConfigError::Invalid { mistakes, .. }) => report.mistakes = mistakes,
        Err(ConfigError::Unreadable(problem)) => return Err(problem),
    }
    report.ok = report.mistakes.is_empty() && report.lacks.is_empty();
    Ok(CommandOutput::new(report.render(screen), &report).with_success(report.ok))
}

impl CheckReport {
    fn add_unmet(&mut self, setting: impl Into<String>, why: impl Display, todo: impl Into<String>) {
        self.lacks.push(UnmetRequirement {
            setting: setting.into(),
            why: why.to_string(),
            todo: todo.into(),
        });
    }

    fn add_problem(&mut self, setting: &str, problem: Problem) {
        self.add_unmet(setting, format!("{}: {}", problem.what, problem.why), problem.todo);
    }

    /// Checks everything that a valid configuration needs of this machine.
    fn check(&mut self, config: &Config) {
        self.check_data(&config.data);
        if let Err(problem) = check_kernel() {
            self.add_unmet("kernel", problem.why, problem.todo);
        }
        self.check_documents(config);
        for component in &config.components {
            self.check_program(component);
            self.check_user(component);
        }
        self.check_jobs(config);
        self.check_receivers(config);
        self.check_traces(config);
        if let Some(web) = &config.web
            && let Err(problem) = groundswell_web::access::Access::new(web.clone(), None)
        {
            self.add_problem("web", problem);
        }

        let privileged = config.privileged_components();
        if !privileged.is_empty() && geteuid().is_root() {
            self.notes.push(runs_as_root_warning(&privileged));
        }
        self.check_sockets(config);
    }

    fn check_jobs(&mut self, config: &Config) {
        for job in &config.maintenance {
            if let Err(why) = groundswell_daemon::maintenance::check_job(job) {
                let todo = "change the job, or prepare this machine for it";
                self.add_unmet(format!("maintenance job {}", job.name), why, todo);
            }
        }
    }

    fn check_receivers(&mut self, config: &Config) {
        let components = config.component_names();
        for receiver in &config.notifications.receivers {
            for name in receiver.components.iter().filter(|name| !components.contains(name)) {
                self.notes.push(format!(
                    "the receiver {} names {name}, which is no component of this machine",
                    receiver.name
                ));
            }
            if let Err(why) = receiver.check_machine() {
                let todo = "change the receiver, or put that file in place";
                self.add_unmet(format!("receiver {}", receiver.name), why, todo);
            }
        }
    }

    fn check_traces(&mut self, config: &Config) {
        let Some(traces) = &config.traces else { return };
        if traces.url.read().is_ok_and(|url| url.contains(":4317")) {
            let note = "4317 is usually a collector's port for gRPC, and `traces` needs that for HTTP, 4318";
            self.notes.push(note.to_owned());
        }
    }

    /// Checks the control socket and, unless an agent answers there, that the data folder and the ports are free.
    fn check_sockets(&mut self, config: &Config) {
        if let Err(error) = check_socket_path(&config.socket) {
            let todo = "set `socket` to a shorter path, like /run/groundswell.sock";
            self.add_unmet("socket", error, todo);
        }

        // A running agent already holds these ports.
        if let Ok(agent) = Daemon::at(&config.socket).and_then(|agent| agent.status()) {
            self.notes.push(format!(
                "an agent answers on {} (process {}), so no port was tried",
                config.socket.display(),
                agent.pid
            ));
            return;
        }
        self.check_unused(&config.data);
        self.check_ports(config);
    }

    /// Checks that no agent with a different `socket` is using the data folder.
    fn check_unused(&mut self, data: &Path) {
        if is_in_use(data) {
            let why = format!("another agent uses the data directory {}", data.display());
            self.add_unmet("data", why, "stop that agent, or give this one a `data` directory of its own");
        }
    }

    /// Checks that the data folder can be written to, or be created.
    fn check_data(&mut self, data: &Path) {
        let existing = data.ancestors().find(|folder| folder.exists()).unwrap_or(Path::new("/"));
        let writable = if existing.is_dir() {
            tempfile::tempfile_in(existing).map(drop)
        } else {
            Err(io::ErrorKind::NotADirectory.into())
        };
        if let Err(error) = writable {
            let why = format!("cannot write in {}: {error}", existing.display());
            self.add_unmet(
                "data",
                why,
                "let the user that runs the agent own that directory, or name another one",
            );
        }
    }

    /// Checks that the fleet's bundle can be read, and agrees with `fleet_id` and the data folder.
    fn check_documents(&mut self, config: &Config) {
        match JoinRecord::read(&config.data) {
            // A machine that joined with a token needs no bundle.
            Ok(Some(_)) if !config.fleet.exists() => return,
            Err(problem) => {
                self.add_problem("data", problem);
            }
            Ok(_) => {}
        }
        let bundle = match FleetBundle::read_supported(&config.fleet) {
            Ok((bundle, _)) => bundle,
            Err(problem) => {
                self.add_unmet(
                    "fleet",
                    format!("{}: {}", problem.what, problem.why),
                    "run `swell join TOKEN`, or copy fleet/fleet.bundle here from where `swell fleet` is run",
                );
                return;
            }
        };

        let named = bundle.fleet().0.to_string();
        if config.fleet_id.is_some_and(|wanted| wanted != bundle.fleet()) {
            let why = format!("{} belongs to fleet {named}, which is not `fleet_id`", config.fleet.display());
            self.add_unmet("fleet", why, "get the bundle from the fleet's operator");
        }
        if let Ok(stored) = fs::read_to_string(config.data.join("fleet"))
            && stored.trim() != named
        {
            let why =
                format!("{} belongs to another fleet than {}", config.data.display(), config.fleet.display());
            self.add_unmet("data", why, "give this agent a data directory of its own, or the right bundle");
        }
        self.check_identity(config, &bundle);
    }

    /// Checks that this machine's key can be read, and notes if it is not among the bundle's members.
    fn check_identity(&mut self, config: &Config, bundle: &FleetBundle) {
        let identity = config.data.join("identity.key");
        if !identity.exists() {
            self.notes.push(format!(
                "there is no identity yet: `swell identity --data {}` makes one, to be enrolled",
                config.data.display()
            ));
            return;
        }
        match keys::read(&identity) {
            Err(problem) => {
                self.add_problem("data", problem);
            }
            Ok(key) if bundle.census().is_none_or(|census| census.member(&key.public()).is_none()) => {
                self.notes.push(format!(
                    "node {} is not in the bundle's member list: enrol it, or wait until peers bring a newer one",
                    key.public().short()
                ));
            }
            Ok(_) => {}
        }
    }

    /// A program given by absolute path or bare name is not part of a release, so it must already be installed.
    fn check_program(&mut self, component: &ComponentConfig) {
        let Some(program) = component.run.first().map(Path::new) else { return };
        if program.components().count() == 1 && !program.is_absolute() && !is_on_path(component, program) {
            // Only a note: the agent may run with a different PATH.
            self.notes.push(format!(
                "{program} of the component {name} is not on PATH here: install it, or write ./{program} if it comes with the \
                 release",
                program = program.display(),
                name = component.name
            ));
        }
        if !program.is_absolute() {
            return;
        }
        if let Err(error) = rustix::fs::access(program, Access::EXEC_OK) {
            let why = format!("{} cannot be run: {}", program.display(), io::Error::from(error));
            let todo = "install it, or name a file of the release, like ./server";
            self.add_unmet(format!("run of the component {}", component.name), why, todo);
        }
    }

    fn check_user(&mut self, component: &ComponentConfig) {
        let Some(run_as) = groundswell_running::service::RunAs::of(&component.resolve(None)) else { return };
        if let Err(why) = run_as.look_up_blocking() {
            let setting = format!("user of the component {}", component.name);
            self.add_unmet(
                setting,
                why,
                "start the agent as root, on a machine that has this user and group",
            );
        }
    }

    fn check_ports(&mut self, config: &Config) {
        for address in &config.listen {
            self.report_bind("listen", &address.to_string(), bind_peer_port(address));
        }
        if let Some(web) = &config.web {
            self.report_bind("web", &web.listen.to_string(), TcpListener::bind(web.listen).map(drop));
        }
        if let Some(address) = config.flags {
            self.report_bind("flags", &address.to_string(), TcpListener::bind(address).map(drop));
        }
        if let Some(address) = config.metrics {
            self.report_bind("metrics", &address.to_string(), TcpListener::bind(address).map(drop));
        }
        for component in &config.components {
            for address in &component.listen {
                let setting = format!("listen of the component {}", component.name);
                self.report_bind(&setting, &address.to_string(), TcpListener::bind(address).map(drop));
            }
        }
    }

    /// Records a failed attempt to bind `address`, with a hint that fits the error.
    fn report_bind(&mut self, setting: &str, address: &str, tried: io::Result<()>) {
        let Err(error) = tried else { return };
        let todo = match error.kind() {
            io::ErrorKind::AddrInUse => {
                "`ss -lntup` shows which program uses it: stop that, or choose another port"
            }
            io::ErrorKind::AddrNotAvailable => {
                "`ip address` shows the addresses of this machine; 0.0.0.0 stands for all"
            }
            io::ErrorKind::PermissionDenied => {
                "ports below 1024 need root or the capability CAP_NET_BIND_SERVICE"
            }
            _ => "write it like /ip4/0.0.0.0/udp/7946/quic-v1",
        };
        let mut todo = todo.to_owned();
        if error.kind() == io::ErrorKind::AddrInUse
            && let Ok(taken) = address.parse()
        {
            todo.push_str(groundswell_network::link::usual_owners(&taken));
        }
        self.add_unmet(setting, format!("cannot listen on {address}: {error}"), &todo);
    }

    fn render(&self, screen: Screen) -> String {
        let file = self.config.display();
        let mut text = String::new();
        for mistake in &self.mistakes {
            let _ = writeln!(text, "{}", screen.bad(&format!("{file}: {mistake}")));
        }
        for UnmetRequirement { setting, why, todo } in &self.lacks {
            let _ = writeln!(text, "{}\n  hint: {todo}", screen.bad(&format!("{setting}: {why}")));
        }
        for note in &self.notes {
            let _ = writeln!(text, "note: {note}");
        }
        let _ = match (self.mistakes.len() as u64, self.lacks.len() as u64) {
            (0, 0) => {
                writeln!(text, "{}", screen.good(&format!("{file} is fine: an agent can start from it")))
            }
            (0, lacks) => writeln!(text, "{file} is right, and this machine lacks {}", count(lacks, "thing")),
            (mistakes, _) => writeln!(
                text,
                "{}; the machine is checked once the file is right",
                count(mistakes, "mistake")
            ),
        };
        text
    }
}

/// Searches PATH the way the agent does.
fn is_on_path(component: &ComponentConfig, program: &Path) -> bool {
    let path = component.environment.get("PATH").map(OsString::from).or_else(|| std::env::var_os("PATH"));
    let folders = path.iter().flat_map(std::env::split_paths);
    folders.map(|folder| folder.join(program)).any(|file| {
        // Directories have the execute bit too.
        file.is_file() && rustix::fs::access(&file, Access::EXEC_OK).is_ok()
    })
}

/// Test-binds a peer address as the link does, without port reuse.
fn bind_peer_port(address: &Multiaddr) -> io::Result<()> {
    let text = address.to_string();
    let parts: Vec<&str> = text.split('/').collect();
    let address = match parts.as_slice() {
        ["", "ip4" | "ip6", ip, _, port, ..] => ip.parse::<IpAddr>().ok().zip(port.parse().ok()),
        _ => None,
    };
    let address = address.map(SocketAddr::from).ok_or(io::ErrorKind::InvalidInput)?;
    match parts[3] {
        "udp" => UdpSocket::bind(address).map(drop),
        _ => TcpListener::bind(address).map(drop),
    }
}

/// Checks that the kernel offers `pidfd_open`. It tries the call rather than reading the version, since distributions
/// port it back and containers filter it.
pub(crate) fn check_kernel() -> Result<(), Problem> {
    pidfd_open(getpid(), PidfdFlags::empty()).map(drop).map_err(|error| {
        let why = format!(
            "Linux {} does not offer pidfd_open here ({error})",
            rustix::system::uname().release().to_string_lossy()
        );
        Problem::local(
            "this machine cannot run services",
            why,
            "boot Linux 5.6 or later; in a container, allow that system call",
        )
    })
}

#[cfg(test)]
mod tests {
    use groundswell_storage::store::journal::Journal;

    use super::*;

    #[test]
    fn data_folder_in_use_is_reported() {
        let data = tempfile::tempdir().expect("a temporary directory");
        let lacks = || {
            let mut found = CheckReport::default();
            found.check_unused(data.path());
            found.lacks.len()
        };
        assert_eq!(lacks(), 0, "there is no journal");
        let journal = Journal::open(&data.path().join("journal")).expect("a new journal");
        assert_eq!(lacks(), 1);
        drop(journal);
        assert_eq!(lacks(), 0);
    }

    #[test]
    fn a_program_that_is_not_on_path_is_a_note() {
        let notes = |program: &str| {
            let text =
                format!("name='web'\nrun=['{program}', 'x.py']\nenvironment={{ PATH='/bin:/usr/bin' }}\n");
            let mut found = CheckReport::default();
            found.check_program(&toml::from_str(&text).expect("a component"));
            assert!(found.lacks.is_empty());
            found.notes
        };
        assert!(notes("pyhton3")[0].contains("pyhton3 of the component web is not on PATH"));
        assert!(notes("sh").is_empty() && notes("./pyhton3").is_empty());
    }
}
