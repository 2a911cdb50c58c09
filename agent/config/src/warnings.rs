//! Warnings about settings that are valid but probably unintended.
//!
//! They are never errors: after an upgrade the agent must still start from every file it accepted before.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use libp2p::multiaddr::Protocol;

use crate::addresses::Multiaddr;
use crate::component::ComponentConfig;

/// Words that only a shell understands.
const SHELL_WORDS: [&str; 6] = ["&&", "||", "|", ">", ">>", "2>&1"];

/// A setting's description and the address it listens on.
pub(super) type ListenSetting = (String, SocketAddr);

/// Checks a component's `run`. `written` distinguishes an empty list from a missing one.
pub(super) fn check_run(component: &ComponentConfig, written: bool) -> Option<String> {
    let ComponentConfig { name, run, .. } = component;
    let Some(program) = run.first() else {
        return written.then(|| {
            format!(
                "the component {name} has an empty `run`: name a program, or leave `run` out for a files-only component"
            )
        });
    };
    if program.trim().is_empty() {
        return Some(format!(
            "the first word in `run` of the component {name} is empty: it names the program"
        ));
    }
    if program.starts_with("~/") {
        return Some(format!("{} in `run` of the component {name}", tilde_warning(program)));
    }
    check_shell_syntax(component, program)
}

/// Warns about a `run` that was written for a shell: a whole command line as its first word, or operators such as `&&`.
fn check_shell_syntax(component: &ComponentConfig, program: &str) -> Option<String> {
    let ComponentConfig { name, run, .. } = component;
    let words: Vec<&str> = program.split_whitespace().collect();
    let is_operator = |word: &&str| SHELL_WORDS.contains(word) || word.ends_with(';');
    // A path may have spaces in it, so it is a command line only if an option or an operator follows.
    let is_path = program.starts_with(['/', '.']);
    let is_command_line = words.len() > 1
        && (!is_path || words[1..].iter().any(|word| word.starts_with('-') || is_operator(word)));
    let is_shell = Path::new(program).file_name().is_some_and(|name| name.to_string_lossy().ends_with("sh"));

    if is_command_line && !words.iter().any(is_operator) {
        let words: Vec<&str> = words.into_iter().chain(run[1..].iter().map(String::as_str)).collect();
        return Some(format!(
            "the component {name} runs a program called {program:?}: write each word by itself, as in run = {words:?}"
        ));
    }
    if is_command_line || (!is_shell && run.iter().any(|word| SHELL_WORDS.contains(&word.as_str()))) {
        return Some(format!(
            "no shell reads `run` of the component {name}: for a line of shell write run = {:?}",
            ["sh", "-c", &run.join(" ")]
        ));
    }
    None
}

/// Warns about a leading `~` or `$`, which only a shell would expand.
pub(super) fn check_path(path: &Path) -> Option<String> {
    let text = path.to_string_lossy();
    let first = text.split('/').next().unwrap_or_default();
    if first.starts_with('~') {
        return Some(tilde_warning(&text));
    }
    first
        .starts_with('$')
        .then(|| format!("no shell reads {text:?}: write the absolute path instead of {first}"))
}

fn tilde_warning(text: &str) -> String {
    let home = std::env::var("HOME").unwrap_or_else(|_| "/home/me".to_owned());
    let whole = text.replacen('~', &home, 1);
    format!(
        "no shell reads {text:?}, which names a directory called `~`: write the absolute path, like {whole:?}"
    )
}

/// Warns about each address that two settings try to bind.
pub(super) fn check_addresses(settings: &[ListenSetting]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (index, (setting, address)) in settings.iter().enumerate() {
        // One setting may name a port for IPv4 and for IPv6: each gets a socket of its own.
        let is_pair = |(other_setting, other): &&ListenSetting| {
            other_setting == setting && other.is_ipv4() != address.is_ipv4()
        };
        if let Some((other, taken)) =
            settings[..index].iter().find(|earlier| !is_pair(earlier) && collide(earlier.1, *address))
        {
            let taken = if taken == address { String::new() } else { format!(" as {taken}") };
            warnings.push(format!(
                "{address} in {setting} is taken by {other}{taken}: choose another port for one of them"
            ));
        }
    }
    warnings
}

/// Whether the addresses overlap. Port 0 never does: the system picks a free port.
fn collide(first: SocketAddr, second: SocketAddr) -> bool {
    if first.port() == 0 || first.port() != second.port() {
        return false;
    }
    // `0.0.0.0` covers every IPv4 address, and `::` those of both families.
    let covers =
        |wildcard: IpAddr, ip: IpAddr| wildcard.is_unspecified() && (wildcard.is_ipv6() || ip.is_ipv4());
    first.ip() == second.ip() || covers(first.ip(), second.ip()) || covers(second.ip(), first.ip())
}

/// Returns the IP address and TCP port with which a multiaddr begins, if it does.
pub(super) fn tcp_address(address: &Multiaddr) -> Option<SocketAddr> {
    let mut parts = address.iter();
    let ip = match parts.next()? {
        Protocol::Ip4(ip) => IpAddr::V4(ip),
        Protocol::Ip6(ip) => IpAddr::V6(ip),
        _ => return None,
    };
    match parts.next()? {
        Protocol::Tcp(port) => Some(SocketAddr::new(ip, port)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn warnings(text: &str) -> Vec<String> {
        let text = format!("fleet='f'\n{text}");
        let config = Config::parse(&text, Path::new("/etc/swell")).expect("an agent starts from it");
        config.warnings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn one_port_may_be_named_for_both_ip_versions() {
        let peers = "data='d'\nlisten=['/ip4/0.0.0.0/tcp/7946', '/ip6/::/tcp/7946']\n";
        let web = "[[component]]\nname='web'\nrun=['./a']\nlisten=['0.0.0.0:80', '[::]:80']\n";
        assert_eq!(warnings(&format!("{peers}{web}")), [""; 0]);
    }

    fn run_warnings(run: &str) -> Vec<String> {
        warnings(&format!("data='d'\n[[component]]\nname='web'\nrun={run}\n"))
    }

    #[test]
    fn suspicious_run_warns_and_suggests_a_fix() {
        for (run, todo) in [
            ("[]", "line 3: the component web has an empty `run`"),
            ("['']", "names the program"),
            ("['./server --port 80 && echo']", r#"run = ["sh", "-c", "./server --port 80 && echo"]"#),
            ("['./server', '&&', 'echo']", r#"run = ["sh", "-c", "./server && echo"]"#),
            ("['./server --port', '80']", r#"run = ["./server", "--port", "80"]"#),
            ("['python3 x.py']", r#"run = ["python3", "x.py"]"#),
            ("['~/server']", "a directory called `~`"),
        ] {
            let warnings = run_warnings(run);
            assert!(warnings.len() == 1 && warnings[0].contains(todo), "{run}: {warnings:?}");
        }
        for run in ["['./my server', 'a b']", "['sh', '-c', 'a && b']", "'./server'", "['find', ';']"] {
            assert_eq!(run_warnings(run), [""; 0], "{run}");
        }
        assert_eq!(warnings("data='d'\n[[component]]\nname='files'\n"), [""; 0]);
    }

    #[test]
    fn path_that_needs_shell_expansion_warns() {
        assert!(warnings("data='~/d'\n")[0].starts_with("line 2: no shell reads \"~/d\""));
        assert!(warnings("data='d'\nsocket='$HOME/agent.sock'\n")[0].starts_with("line 3: "));
        assert_eq!(warnings("data='d~'\n"), [""; 0]);
    }

    #[test]
    fn address_shared_by_two_settings_warns() {
        let text = |first: &str, second: &str| {
            format!(
                "data='d'\nlisten=['/ip4/0.0.0.0/tcp/7946']\nmetrics='127.0.0.1:9746'\n\
                 [[component]]\nname='a'\nrun='./a'\nlisten=['{first}']\n\
                 [[component]]\nname='b'\nrun='./b'\nlisten=['{second}']\n"
            )
        };
        for (first, second, other) in [
            ("0.0.0.0:80", "127.0.0.1:80", "`listen` of the component a as 0.0.0.0:80"),
            ("[::]:80", "127.0.0.1:80", "the component a"),
            ("0.0.0.0:80", "0.0.0.0:9746", "`metrics`"),
            ("0.0.0.0:80", "127.0.0.1:7946", "`listen` for peers"),
        ] {
            let warnings = warnings(&text(first, second));
            assert!(warnings.len() == 1 && warnings[0].contains(other), "{first} {second}: {warnings:?}");
        }
        for (first, second) in [("127.0.0.1:0", "127.0.0.1:0"), ("127.0.0.1:80", "127.0.0.2:80")] {
            assert_eq!(warnings(&text(first, second)), [""; 0]);
        }
    }
}
