//! Machines whose only way out is an HTTP proxy that wants a password, and lets only port 443 through.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};

use groundswell_api::network::RouteKind;
use rustix::process::Signal;

use super::devices::publish;
use crate::support::{Fleet, free_address};

/// Nothing listens there, so only the proxy leads to the hub.
const HUB: &str = "127.0.0.9:443";

fn start_proxy(hub: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.8:0").unwrap();
    let address = listener.local_addr().unwrap();
    let serve = move |mut near: TcpStream| -> std::io::Result<()> {
        let head: Vec<String> =
            BufReader::new(&near).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        // kiosk:p@ss
        if !head.iter().any(|line| line.ends_with("Basic a2lvc2s6cEBzcw==")) {
            return near
                .write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\nContent-Length: 0\r\n\r\n");
        }
        if !head[0].starts_with(&format!("CONNECT {HUB} ")) {
            return near.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n");
        }
        let far = TcpStream::connect(hub)?;
        near.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n")?;
        std::thread::scope(|scope| {
            for (mut from, mut to) in [(&near, &far), (&far, &near)] {
                scope.spawn(move || drop((std::io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both))));
            }
        });
        Ok(())
    };
    std::thread::spawn(move || {
        listener.incoming().flatten().for_each(|near| drop(std::thread::spawn(move || serve(near))));
    });
    address
}

#[test]
fn a_device_and_a_member_join_and_update_over_a_websocket_through_a_proxy() {
    let mut fleet = Fleet::founded();
    let socket = free_address();
    fleet.prepare("a", "");
    let wss = format!("\"/ip4/{}/tcp/{}/tls/ws\", ", socket.ip(), socket.port());
    fleet.machine("a").edit("listen = [", &format!("announce = ['wss://{HUB}']\nlisten = [{wss}"));
    fleet.start("a");
    fleet.admit(&["a"]);
    let proxy = start_proxy(socket);
    fleet.token = fleet.json("fleet token --peer https://127.0.0.9")["token"].as_str().unwrap().to_owned();
    let log_in = |fleet: &Fleet, name: &str, password: &str| {
        let mut join = fleet.command(&format!("join --config {name}/agent.toml --no-start"));
        assert!(
            join.env("HTTPS_PROXY", format!("kiosk:{password}@{proxy}"))
                .env("NO_PROXY", "")
                .env("no_proxy", "")
                .output()
                .unwrap()
                .status
                .success()
        );
    };
    fleet.prepare("k", "--device");
    log_in(&fleet, "k", "wrong");
    fleet.start("k");
    fleet.until_prints("status @k", "needs a right user and password");
    fleet.stop("k", Signal::TERM);
    fleet.prepare("m", "--no-elector");
    // Nobody can dial it.
    fleet.machine("m").edit("listen = ", "# listen = ");
    for name in ["k", "m"] {
        log_in(&fleet, name, "p%40ss");
        fleet.start(name);
    }
    fleet.admit(&["k", "m"]);
    publish(&fleet, "1", "");
    fleet.until_confirmed("web", "1");
    for name in ["k", "m"] {
        fleet.until_status(name, "a WebSocket", |status| {
            status.swarm.routes.iter().any(|route| route.kind == RouteKind::Websocket)
        });
        assert!(
            !(fleet.machine(name).log() + &fleet.ok(&format!("status --json @{name}"))).contains("p%40ss")
        );
    }
}
