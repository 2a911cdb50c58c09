//! The near end of `--agent ssh://`: starts ssh, and carries the client's connections through it.

use std::future::poll_fn;
use std::io::{self, BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::str::FromStr;

use groundswell_api::Client;
use groundswell_api::runtime::single_threaded;
use groundswell_release::problem::Problem;
use tokio::io::DuplexStream;
use tokio::process::{ChildStdin, ChildStdout};
use tokio::sync::mpsc;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

use super::READY;

const BANNER_BYTES_MAX: u64 = 1 << 20;
/// These override what a user's configuration may say for interactive logins, and keep ssh from waiting for ever.
const OPTIONS: [&str; 5] = [
    "-T",
    "-oRemoteCommand=none",
    "-oClearAllForwardings=yes",
    "-oConnectTimeout=15",
    "-oServerAliveInterval=15",
];

/// The parts of `ssh://[USER@]HOST[:PORT][/SOCKET]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Destination {
    user: Option<String>,
    host: String,
    port: Option<u16>,
    socket: Option<String>,
}

impl FromStr for Destination {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (authority, socket) = text.split_at(text.find('/').unwrap_or(text.len()));
        let (user, rest) = match authority.rsplit_once('@') {
            Some((user, rest)) => (Some(user), rest),
            None => (None, authority),
        };
        let (host, port) = split_port(rest)?;
        let host = host.trim_matches(['[', ']']);

        // ssh may hand both to a shell, in a ProxyCommand.
        if !is_plain(host, ".-_:%+") || user.is_some_and(|user| !is_plain(user, ".-_@+\\")) {
            return Err("its user or host is not a plain name");
        }
        Ok(Self {
            user: user.map(str::to_owned),
            host: host.to_owned(),
            port,
            socket: (socket.len() > 1).then(|| socket.to_owned()),
        })
    }
}

fn split_port(text: &str) -> Result<(&str, Option<u16>), &'static str> {
    let Some((host, port)) = text.rsplit_once(':') else { return Ok((text, None)) };
    let is_within_ipv6_address = host.contains(':') && !host.ends_with(']');
    if is_within_ipv6_address {
        return Ok((text, None));
    }
    if port.is_empty() {
        return Ok((host, None));
    }
    let port = port.parse().map_err(|_| "its port is not a number up to 65535")?;
    Ok((host, Some(port)))
}

/// Returns whether `word` has only letters, digits and `punctuation`, and cannot be taken for an option.
fn is_plain(word: &str, punctuation: &str) -> bool {
    !word.is_empty()
        && !word.starts_with('-')
        && word.chars().all(|letter| letter.is_alphanumeric() || punctuation.contains(letter))
}

impl Destination {
    fn arguments(&self) -> Vec<String> {
        let mut arguments = Vec::new();
        if let Some(user) = &self.user {
            arguments.push(format!("-l{user}"));
        }
        if let Some(port) = self.port {
            arguments.push(format!("-p{port}"));
        }
        let mut command = "swell control-bridge".to_owned();
        if let Some(path) = &self.socket {
            command += &format!(" --socket '{}'", path.replace('\'', r"'\''"));
        }
        arguments.extend(["--".to_owned(), self.host.clone(), command]);
        arguments
    }

    /// Logs in, and returns a client that talks through the session. ssh ends when this process does, which closes its input.
    pub(super) fn connect(&self) -> Result<Client, Problem> {
        let started = Command::new("ssh")
            .args(OPTIONS)
            .args(self.arguments())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let mut ssh = started.map_err(|error| {
            Problem::local("cannot run ssh", error.to_string(), "install the OpenSSH client")
        })?;
        if !wait_for_bridge(&mut ssh) {
            ssh.stdout = None;
            return Err(self.failure(ssh.wait().ok().and_then(|status| status.code())));
        }

        let (tunnel, connections) = mpsc::channel(1);
        let runtime = single_threaded("talk to the agent")?;
        // The client reports the end of the tunnel.
        std::thread::spawn(move || {
            let _ = runtime.block_on(carry(&mut ssh, connections));
            ssh.kill().and_then(|()| ssh.wait())
        });
        Ok(Client::through(tunnel))
    }

    /// Returns the line that lets this user run the bridge. sudo compares the arguments too, and a wildcard would open every
    /// socket of the machine.
    fn sudoers_line(&self) -> String {
        let user = self.user.as_deref().unwrap_or("USER");
        let mut line = format!("{user} ALL=(root) NOPASSWD: /usr/bin/swell control-bridge");
        if let Some(path) = &self.socket {
            line += " --socket ";
            for letter in path.chars() {
                if " ,:=\\#*?[]!".contains(letter) {
                    line.push('\\');
                }
                line.push(letter);
            }
        }
        line
    }

    /// Explains the exit code of an ssh whose bridge never began.
    fn failure(&self, code: Option<i32>) -> Problem {
        let allow = format!("log in as root, or add to sudoers there: {}", self.sudoers_line());
        let (why, todo) = match code {
            Some(255) => ("ssh could not log in", "check that plain ssh to that host works"),
            Some(127) => ("there is no `swell` in the PATH there", "install it, or link it into /usr/bin"),
            Some(1) => ("this user may not use the agent's socket", &*allow),
            _ => ("no agent answers there", "start it, or name its socket: ssh://HOST/PATH/agent.sock"),
        };
        Problem::unreachable(format!("cannot reach the agent on {}", self.host), why, todo)
    }
}

/// Reads ssh's output up to the bridge's greeting. Returns false if that does not come.
fn wait_for_bridge(ssh: &mut Child) -> bool {
    let Some(output) = &mut ssh.stdout else { return false };
    // It is read byte by byte, since what follows belongs to the connections.
    let reader = BufReader::with_capacity(1, output.take(BANNER_BYTES_MAX));
    reader.split(b'\n').map_while(Result::ok).any(|line| line.ends_with(READY.as_bytes()))
}

/// Carries each of the client's connections as a stream through ssh, until the session ends.
async fn carry(ssh: &mut Child, mut connections: mpsc::Receiver<DuplexStream>) -> io::Result<()> {
    let (output, input) = ssh.stdout.take().zip(ssh.stdin.take()).expect("BUG: both are pipes");
    let pipes = tokio::io::join(ChildStdout::from_std(output)?, ChildStdin::from_std(input)?);
    let mut session = yamux::Connection::new(pipes.compat(), yamux::Config::default(), yamux::Mode::Client);
    loop {
        let mut near = tokio::select! {
            Some(near) = connections.recv() => near,
            // Drives the session. The bridge opens no streams, so this returns only at its end.
            _ = poll_fn(|context| session.poll_next_inbound(context)) => return Ok(()),
        };
        let mut far =
            poll_fn(|context| session.poll_new_outbound(context)).await.map_err(io::Error::other)?.compat();
        tokio::spawn(async move { tokio::io::copy_bidirectional(&mut near, &mut far).await });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_becomes_arguments_and_never_a_command() {
        let line =
            |text: &str| text.parse::<Destination>().map(|destination| destination.arguments().join("|"));
        assert_eq!(line("web-1/").unwrap(), "--|web-1|swell control-bridge");
        assert_eq!(line("[::1]").unwrap(), "--|::1|swell control-bridge");
        assert_eq!(
            line("a@corp@[::1]:22/it's $x").unwrap(),
            r"-la@corp|-p22|--|::1|swell control-bridge --socket '/it'\''s $x'"
        );
        for text in ["", "-oProxyCommand=x", "a;b", "`x`@web", "me:secret@web", "web:ssh"] {
            assert!(line(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_line_for_sudoers_has_the_arguments_that_are_sent() {
        let line = |text: &str| text.parse::<Destination>().unwrap().sudoers_line();
        assert_eq!(line("deploy@web-1"), "deploy ALL=(root) NOPASSWD: /usr/bin/swell control-bridge");
        assert!(
            line("web-1/srv/a b:c/agent.sock").ends_with(r"control-bridge --socket /srv/a\ b\:c/agent.sock")
        );
    }
}
