//! Images from a registry that behaves badly. The repository's name says how.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use groundswell_release::image::sha256;
use groundswell_release::platforms;
use serde_json::json;

use super::project::begin;

/// `me:right` in Base64.
const LOGIN: &str = "bWU6cmlnaHQ=";

/// Its manifest, its configuration and its layer.
pub(super) fn image(name: &str) -> [String; 3] {
    let layer = name.repeat(1000);
    let named =
        |text: &str| json!({ "digest": format!("sha256:{}", sha256(text.as_bytes())), "size": text.len() });
    let processor = if name == "foreign" { "s390x".to_owned() } else { platforms::own() };
    let config = json!({ "os": "linux", "architecture": processor, "rootfs": { "diff_ids": [named(&layer)["digest"]] } }).to_string();
    [
        json!({ "schemaVersion": 2, "config": named(&config), "layers": [named(&layer)] }).to_string(),
        config,
        layer,
    ]
}

fn answer(mut stream: &TcpStream, manifests_asked: &mut Vec<String>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    if !reader.fill_buf()?.starts_with(b"GET") {
        return stream.write_all(b"HTTP/1.1 400 No TLS\r\n\r\n");
    }
    let head: Vec<String> =
        reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let path: Vec<&str> = head[0].split(['/', ' ']).collect();
    let name = path[3];
    let is_manifest = path.contains(&"manifests");
    let is_first = is_manifest && !manifests_asked.iter().any(|asked| asked == name);
    manifests_asked.extend(is_manifest.then(|| name.to_owned()));
    let from = head
        .iter()
        .find_map(|line| line.strip_prefix("range: bytes=")?.trim_end_matches('-').parse::<usize>().ok());
    let [manifest, config, layer] = image(name);
    let error = |code| json!({ "errors": [{ "code": code }] }).to_string();
    let is_layer = head[0].contains(&sha256(layer.as_bytes()));
    let (status, body) = match name {
        _ if !head.iter().any(|line| line.ends_with(LOGIN)) => {
            ("401 No\r\nWWW-Authenticate: Basic realm=\"test\"", error("UNAUTHORIZED"))
        }
        "absent" => ("404 No", error("MANIFEST_UNKNOWN")),
        "limited" => ("429 No", error("TOOMANYREQUESTS")),
        "busy" if is_first => ("429 No", error("TOOMANYREQUESTS")),
        _ if is_manifest => ("200 OK", manifest),
        _ if !is_layer => ("200 OK", config),
        "damaged" => ("200 OK", layer.to_uppercase()),
        _ => from.map_or(("200 OK", layer.clone()), |from| ("206 Part", layer[from..].to_owned())),
    };
    let sent = if name == "breaking" && is_layer { body.len().min(5000) } else { body.len() };
    write!(
        stream,
        "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{}",
        body.len(),
        &body[..sent]
    )
}

#[test]
#[ignore = "long"]
fn what_passes_is_waited_out_and_what_lasts_is_named() {
    let fleet = begin(1);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let registry = listener.local_addr().unwrap().to_string();
    let mut asked = Vec::new();
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|stream| drop(answer(&stream, &mut asked)));
    });
    let logins = [
        ("right", json!({ "auths": { &registry: { "auth": LOGIN } } })),
        ("wrong", json!({ "auths": { &registry: { "auth": "bWU6d3Jvbmc=" } } })),
        ("helper", json!({ "credHelpers": { &registry: "test" } })),
    ];
    logins.iter().for_each(|(name, text)| fleet.write(&format!("{name}/config.json"), text.to_string()));
    fleet.write(
        "bin/docker-credential-test",
        "#!/bin/sh\nread -r server\necho '{\"Username\":\"me\",\"Secret\":\"right\"}'",
    );

    for (name, login, code, expected) in [
        ("good", "right", 0, "from its registry"),
        ("good", "helper", 0, "from its registry"),
        ("busy", "right", 0, "from its registry"),
        ("breaking", "right", 0, "from its registry"),
        ("good", "wrong", 6, "refuses your login"),
        ("good", "none", 6, "without a login"),
        ("absent", "right", 4, "has no image"),
        ("limited", "right", 5, "limits how often"),
        ("damaged", "right", 3, "does not match its digest"),
        ("foreign", "right", 6, "is for s390x"),
    ] {
        fleet.write("web/component.toml", format!("name = 'web'\nimage = '{registry}/{name}:1'"));
        // The machine allows no container.
        let mut command = fleet.command("deploy web --dry-run --force");
        command
            .env("DOCKER_CONFIG", fleet.path(login))
            .env("XDG_CACHE_HOME", fleet.path("cache"))
            .env("PATH", fleet.path("bin"));
        let output = command.output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && said.contains(expected),
            "{name}, {login}: {}: {said}",
            output.status
        );
    }
}

/// Answers each path with the status and headers that `respond` gives for it and for the server's address. Returns that
/// address, and the heads of the requests.
fn serve(respond: impl Fn(&str, &str) -> String + Send + 'static) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let own = address.clone();
    let (heard, heads) = mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            if !reader.fill_buf().is_ok_and(|start| start.starts_with(b"GET")) {
                continue;
            }
            let head: Vec<String> =
                reader.lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let status = respond(head[0].split(' ').nth(1).unwrap(), &own);
            let _ = heard.send(head.join("\n"));
            let _ = write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        }
    });
    (address, heads)
}

#[test]
fn a_login_follows_no_redirect_to_another_server() {
    let fleet = begin(1);
    for (redirected, last_path) in [("/v2/web/", "/again"), ("/v2/", "/token")] {
        let (other, heads) = serve(|path, own| match path {
            "/first" => "307 Moved\r\nLocation: /again".to_owned(),
            _ => format!("401 No\r\nWWW-Authenticate: Bearer realm=\"http://{own}/token\""),
        });
        let (registry, _) = serve(move |path, _| {
            if path.starts_with(redirected) {
                return format!("307 Moved\r\nLocation: http://{other}/first");
            }
            "401 No\r\nWWW-Authenticate: Basic realm=\"test\"".to_owned()
        });
        fleet.write("docker/config.json", json!({ "auths": { &registry: { "auth": LOGIN } } }).to_string());
        fleet.write("web/component.toml", format!("name = 'web'\nimage = '{registry}/web:1'"));

        let mut command = fleet.command("deploy web --dry-run --force");
        command
            .env("DOCKER_CONFIG", fleet.path("docker"))
            .env("XDG_CACHE_HOME", fleet.path("cache"))
            .env("PATH", fleet.path("bin"));
        let output = command.output().unwrap();
        let heard: String = heads.try_iter().collect();
        assert!(heard.contains(last_path), "{heard}\n{output:?}");
        assert!(!heard.contains(LOGIN), "{heard}");
    }
}
