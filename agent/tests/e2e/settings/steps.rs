//! What these tests do with a fleet.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use groundswell_protocol::node::record::Ending;

use crate::support::{Fleet, component};

/// For the end of `agent.toml`.
pub(super) const SETTINGS: &str = "\n[[component]]\nname = 'site'";

/// The end of `agent.toml` for a machine with the components `web` and `site`.
pub(super) fn web_and_site() -> String {
    component("web") + SETTINGS
}

pub(super) fn begin(machines: usize) -> Fleet {
    Fleet::running(machines, &web_and_site())
}

/// The status and the body.
pub(crate) fn http(at: SocketAddr, request: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(at).ok()?;
    let mut answer = String::new();
    let head =
        format!("{request} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()?;
    stream.read_to_string(&mut answer).ok()?;
    Some((answer.get(9..12)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

/// The files below `folder` that hold `text`. Links are not followed.
pub(super) fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let of_entry = |entry: std::fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => files_with(&entry.path(), text),
        Ok(kind)
            if kind.is_file()
                && String::from_utf8_lossy(&std::fs::read(entry.path()).unwrap_or_default())
                    .contains(text) =>
        {
            vec![entry.path()]
        }
        _ => Vec::new(),
    };
    std::fs::read_dir(folder).into_iter().flatten().flatten().flat_map(of_entry).collect()
}

impl Fleet {
    /// Makes the folder `site`, whose `values.toml` has each machine's own `port`.
    pub(super) fn new_settings(&self) {
        self.write("site/component.toml", "kind = 'config'");
        for machine in self.machines() {
            let own = format!("site/overlays/machine/{}/values.toml", machine.node().short());
            self.write(&own, format!("port = {}", machine.service().port()));
        }
    }

    /// Releases the folder `web` and waits until that is done. Returns what the build printed.
    pub(super) fn release_web(&self, version: &str, options: &str) -> String {
        self.write_plan();
        let built = self.ok(&format!(
            "release build --component web --release-version {version} --tree web --plan plan.toml{options}"
        ));
        self.sign_and_publish(&format!("web-{version}.release"), "");
        self.until_rollout(version, |one| one.ending == Some(Ending::Done));
        built
    }

    pub(super) fn current(&self, machine: usize, component: &str) -> PathBuf {
        self.machine(machine).data(&format!("components/{component}/current"))
    }

    /// Changes the census, and waits until the first machine has it.
    pub(super) fn change_census(&self, words: &str) {
        self.ok(&format!("fleet {words} @n01"));
    }

    /// Enrols and starts another machine, whose `agent.toml` ends with `config`. Returns its place.
    pub(crate) fn enrol_late(&mut self, options: &str, config: &str) -> usize {
        let late = self.add("late");
        self.change_census(&format!("enrol {}{options}", self.machine(late).node()));
        self.configure(late, config);
        self.start(late);
        late
    }

    pub(super) fn pid(&self, machine: usize) -> Option<u32> {
        self.machine(machine).status()?.services.iter().find(|one| one.running)?.pid
    }
}
