//! What a container's definition means, and what it is refused for.

use std::assert_matches;

use super::*;
use crate::definition::{Protocol, Runs, SwitchMode};
use crate::diagnostics::Diagnostic;

fn named(more: &str) -> Result<Definition, Diagnostic> {
    Definition::parse(&format!("image = 'web:1@sha256:00'\n{more}")).map_err(|all| all[0].clone())
}

#[test]
fn an_archive_is_as_before_unless_it_asks() {
    let plain = Definition::parse("image = 'shop'\nports.http = 80").unwrap();
    assert_matches!(&plain.runs, Runs::Container { image: ImageSource::Archive(_), own: None, .. });
    assert_eq!(plain.ports[0].opened_by, OpenedBy::Program);
    for asks in ["[container]", "ports.http = { address = 80, opened_by = 'proxy' }"] {
        assert!(Definition::parse(&format!("image = 'shop.tar'\n{asks}")).unwrap().container().is_some());
    }
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("shop"), "").unwrap();
    for (written, is_name) in [
        ("shop", false),
        ("out/web.tar", false),
        ("nginx", true),
        ("a.example/b:1", true),
        ("./Dockerfile.web", true),
    ] {
        assert_eq!(
            matches!(ImageSource::of(written, Some(folder.path())), ImageSource::Named(_)),
            is_name,
            "{written}"
        );
    }
}

#[test]
fn its_ports_go_through_the_proxy_and_versions_overlap_unless_they_would_share() {
    let ports = "[ports]\nweb = { address = 81, inside = 8080 }\ndb = 5432\nother = 1234\n";
    let web = named(ports).unwrap();
    let protocols = ["web", "db", "other"].map(|name| web.proxied[name].protocol);
    assert_eq!(protocols, [Protocol::Http, Protocol::Tcp, Protocol::Auto]);
    assert_eq!(web.container().unwrap().inside_of(&web.ports[0]), 8080);
    for (more, mode) in [
        ("volumes = ['./conf:/conf', '/srv:/srv:ro', '/var/run/docker.sock:/s']", SwitchMode::Overlap),
        ("volumes = ['/data']", SwitchMode::InTurn),
        ("volumes = ['/srv:/srv']", SwitchMode::InTurn),
        ("options = ['--publish=53:53/udp']", SwitchMode::InTurn),
        ("options = ['--device=/dev/ttyUSB0']", SwitchMode::InTurn),
    ] {
        let one = named(&format!("{ports}[container]\n{more}")).unwrap();
        assert_eq!((one.switch_mode(), one.state.is_some()), (mode, more.contains("/data")), "{more}");
    }
}

#[test]
fn volumes_read_back_as_they_are_written() {
    for text in
        ["data:/d", "./a b/c:/c:ro", "/srv:/s:ro,z", "shop-web/static:/s", "secret:db:/etc/pw", "./:/app:ro"]
    {
        assert_eq!(Volume::try_from(text.to_owned()).unwrap().to_string(), text);
    }
    for text in ["", "data", "a:b", "../x:/x", "./../x:/x", "a:/", "a:/x:rx", "a/b/c:/x", "a:/x/../y", "/"] {
        assert!(Volume::try_from(text.to_owned()).is_err(), "{text}");
    }
}

#[test]
fn no_option_gets_around_a_permission() {
    for option in [
        "--volume=/:/host",
        "-v",
        "--privileged=true",
        "--net=host",
        "--network=container:db",
        "--pid=container:db",
        "--device=/dev/snd/../sda",
        "--publish=http",
        "--shm-size 1g",
        "--userns=host",
        "--env-file=/etc/shadow",
    ] {
        assert!(
            named(&format!("container.options = [{option:?}]")).unwrap_err().what.contains("no option"),
            "{option}"
        );
    }
    let asked = |more: &str| format!("{:?}", named(more).unwrap().privileges().skip(1).collect::<Vec<_>>());
    assert_eq!(asked("container.options = ['--init', '--security-opt=no-new-privileges:true']"), "[]");
    assert_eq!(asked("container.options = ['--security-opt=seccomp=unconfined']"), "[Privileged]");
    assert_eq!(asked("container.options = ['--pid=host']"), "[HostNamespace(\"pid\")]");
    for path in ["/var/run/docker.sock", "/var/run", "/run/./podman", "/"] {
        assert_eq!(asked(&format!("container.volumes = ['{path}:/x:ro']")), "[EngineSocket]");
    }
}

#[test]
fn ports_get_a_second_socket_for_ipv6_only_where_a_label_asks() {
    let text = "container.options = ['--label=swell.ipv6=web,local,direct']
        [ports]
        web = { address = 81, inside = 8080 }
        local = '127.0.0.1:82'
        direct = { address = 83, opened_by = 'program' }
        other = 84";
    let mut web = named(text).unwrap();
    web.add_ipv6_ports(4);
    assert_eq!(web.ports.len(), 4);

    web.add_ipv6_ports(16);
    web.add_ipv6_ports(16);
    let [added] = &web.ports[4..] else { panic!("{:?}", web.ports) };
    assert_eq!(added.address.to_string(), "[::]:81");
    assert_eq!(web.container().unwrap().inside_of(added), 8080);
    assert_eq!(web.proxied[&added.name], web.proxied["web"]);
}

#[test]
fn a_container_cannot_ask_for_the_name_of_another_components() {
    for (name, is_given) in
        [("shop_db.1", true), ("--help", false), ("a/b", false), ("swell-db-00_1.0.0", false)]
    {
        let web = named(&format!("container.options = ['--label=swell.name={name}']")).unwrap();
        assert_eq!(web.container().unwrap().name_in_engine().is_some(), is_given, "{name}");
    }
}
