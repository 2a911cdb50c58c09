//! Finds the container that serves a component, to run a command in it or to connect to it.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

use groundswell_api::access::Invocation;

use super::engine::{self, Engine};
use super::options;
use crate::service::identity::{is_alive, started_ticks};
use crate::service::runner::Program;

/// Whichever container serves a component at the time of asking.
#[derive(Clone)]
pub struct ServingContainer(Engine);

impl ServingContainer {
    pub fn of(component: &str, data: &Path) -> Self {
        Self(Engine::of(component, data))
    }

    /// Returns where the machine reaches a port that the container does not publish.
    pub async fn address(&self, port: u16) -> io::Result<SocketAddr> {
        if !options::can_reach_containers() {
            return Err(io::Error::other("a rootless container is reached only at its [ports]"));
        }
        let filter = format!("--filter=label={}", options::SERVES_LABEL);
        let name = newest(&self.0, &[&filter]).await?;
        let info = self.0.inspect(&name).await.map_err(io::Error::other)?;
        let address = info.addresses().first().map(|found| SocketAddr::new(found.ip, port));
        address.ok_or_else(|| io::Error::other("its container is in no network"))
    }

    /// Returns the engine's command that runs `invocation` in the container of `program`, with one more variable.
    pub(crate) async fn command(
        &self,
        invocation: &Invocation,
        variable: &str,
        program: &Program,
    ) -> io::Result<Vec<String>> {
        let name = of_version(&self.0, program).await?;
        Ok(exec_words(&self.0, name, invocation, variable))
    }

    /// Returns what the engine's client runs as. The release's variables must not act on it.
    pub(crate) fn client_program(program: &Program) -> Program {
        Program {
            environment: engine::settings(),
            grace: program.grace,
            version: program.version.clone(),
            slot: program.slot.clone(),
            forbidden: program.forbidden.clone(),
            ..Program::default()
        }
    }
}

fn exec_words(engine: &Engine, container: String, invocation: &Invocation, variable: &str) -> Vec<String> {
    // By default an engine holds Ctrl-P back. Docker cannot do without such keys, but heeds them only on a terminal.
    let detach = if engine.is_podman() { "--detach-keys=" } else { "--detach-keys=ctrl-^,ctrl-]" };
    let mut words = Vec::from([engine.program.as_str(), "exec", "--interactive", detach].map(str::to_owned));
    words.push(format!("--env={variable}"));
    if let Some(terminal) = &invocation.terminal {
        words.extend(["--tty".to_owned(), format!("--env=TERM={}", terminal.name)]);
    }
    words.push(container);
    words.extend_from_slice(&invocation.words);
    words
}

/// Returns the name or id of the container that serves the program's version.
pub(super) async fn of_version(engine: &Engine, program: &Program) -> io::Result<String> {
    if program.container.is_none() {
        // A program that is only wrapped in an image has no label, and no containers but its service's.
        return newest(engine, &[]).await;
    }
    let filter = format!("--filter=label={}", options::version_label(program));
    newest(engine, &[&filter]).await
}

/// An older container may still be leaving, as after a change of settings.
async fn newest(engine: &Engine, filters: &[&str]) -> io::Result<String> {
    let all = engine.containers(filters).await.map_err(io::Error::other)?;
    let living = all.into_iter().filter(|listed| is_alive(&listed.owner));
    let newest = living.max_by_key(|listed| started_ticks(&listed.owner));
    newest.map(|listed| listed.id).ok_or_else(|| io::Error::other("its container does not run"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_words_follow_the_container_and_are_no_options_of_the_engine() {
        let engine = Engine { program: "/bin/podman".to_owned(), scope: String::new() };
        let invocation =
            Invocation { words: vec!["psql".to_owned(), "--user=shop".to_owned()], terminal: None };
        let words = exec_words(&engine, "db".to_owned(), &invocation, "A=1");
        assert_eq!(
            words.join(" "),
            "/bin/podman exec --interactive --detach-keys= --env=A=1 db psql --user=shop"
        );
    }
}
