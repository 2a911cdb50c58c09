//! What these stories do with a fleet.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};

use groundswell_lab::demo::machine::Machine;
use groundswell_protocol::node::record::Ending;

use crate::fixture::{QUICK, Story, configure, until};

/// For the end of `agent.toml`.
pub(crate) const SETTINGS: &str = "[[component]]\nname = 'site'";

pub(crate) fn write(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
    std::fs::write(path, text).expect("written");
}

/// The status and the body.
pub(crate) fn http(at: SocketAddr, request: &str, body: &str) -> Option<(u16, String)> {
    let (mut stream, mut answer) = (TcpStream::connect(at).ok()?, String::new());
    let head =
        format!("{request} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).ok()?;
    stream.read_to_string(&mut answer).ok()?;
    Some((answer.get(9..12)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

/// The files below `folder` that hold `text`. Links are not followed.
pub(crate) fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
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

impl Story {
    /// Makes the folder `site`, whose `values.toml` has each machine's own `port`.
    pub(crate) fn new_settings(&self) {
        self.write("site/component.toml", "kind = 'config'");
        for machine in self.fleet.machines() {
            let own = format!("site/overlays/machine/{}/values.toml", machine.node().short());
            self.write(&own, &format!("port = {}", machine.service().port()));
        }
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        write(&self.path(name), text);
    }

    /// Returns all that it printed.
    pub(crate) fn refused(&self, line: &str, code: i32) -> String {
        let output = self.run(line);
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(code), "swell {line}: {text}");
        text
    }

    /// Releases the folder `web` and waits until that is done. Returns what the build printed.
    pub(crate) async fn release_web(&self, version: &str, options: &str) -> String {
        self.write("plan.toml", &format!("beacon_ms = 500\n{QUICK}"));
        let built = self.swell(&format!(
            "release build --component web --release-version {version} --tree web --plan plan.toml --dir FLEET{options}"
        ));
        self.swell(&format!("release sign web-{version}.release --key FLEET/keys/release.key --dir FLEET"));
        self.swell(&format!("release publish web-{version}.release"));
        self.until_rollout(version, |one| one.ending == Some(Ending::Done)).await;
        built
    }

    pub(crate) fn current(&self, machine: usize, component: &str) -> PathBuf {
        self.fleet.machines()[machine].data().join("components").join(component).join("current")
    }

    /// Changes the census, and waits until the first machine has it.
    pub(crate) fn change_census(&self, words: &str) {
        self.swell(&format!(
            "fleet {words} --dir FLEET --socket {}",
            self.fleet.machines()[0].socket().display()
        ));
    }

    /// Enrols and starts another machine. Returns its index.
    pub(crate) async fn join(
        &mut self,
        options: &str,
        lines: impl Fn(&Machine) -> (String, String),
    ) -> usize {
        let machine = Machine::new(&self.path(""), "late").expect("a machine");
        self.change_census(&format!("enrol {}{options}", machine.node()));
        let file =
            machine.agent_file(&self.fleet.directory().bundle_path(), self.fleet.bootstrap(), Vec::new());
        machine.configure(&file).expect("a configuration");
        configure(&machine, lines(&machine));
        let index = self.fleet.add(machine);
        self.fleet.start(index).expect("an agent");
        until("the new agent answers", async || self.fleet.client(index).status().await.ok()).await;
        index
    }

    pub(crate) async fn pid(&self, machine: usize) -> Option<u32> {
        self.fleet.client(machine).status().await.ok()?.services.iter().find(|one| one.running)?.pid
    }
}
