//! Opening, passing, adopting and closing sockets.

use std::assert_matches;
use std::net::TcpListener;
use std::sync::Arc;

use groundswell_running::service::ServiceError;
use groundswell_running::service::runner::{InstanceState, Program, Socket, SocketSpec};
use rustix::fs::{OFlags, fcntl_getfl, fstat};
use rustix::net::sockopt::{set_socket_reuseport, socket_acceptconn, socket_reuseport};

use super::fixture::*;

pub(crate) fn identity(socket: &Socket) -> String {
    format!("socket:[{}]", fstat(&socket.listener).expect("inode").st_ino)
}

fn is_nonblocking(socket: &Socket) -> bool {
    fcntl_getfl(&socket.listener).expect("mode").contains(OFlags::NONBLOCK)
}

pub(crate) async fn two_on_one_port(fixture: &Fixture) -> [Arc<Socket>; 2] {
    let first = fixture.open(any_port("http")).await;
    assert_eq!(socket_reuseport(&first.listener), Ok(false));
    set_socket_reuseport(&first.listener, true).expect("shared");
    let second = fixture.open(SocketSpec { address: address(&first), joins: true, ..any_port("http") }).await;
    [first, second]
}

#[tokio::test]
async fn connections_wait_while_no_version_serves() {
    let fixture = Fixture::new();
    let socket = fixture.open(any_port("http")).await;
    for name in ["1", "2", "3"] {
        let waiting = futures::future::join_all((0..30).map(|_| connect(&socket))).await;
        let broken = Program { restarts_max: Some(1), ..fixture.script("exit 1") };
        let broken = fixture.runner.start(broken, vec![Arc::clone(&socket)]).await.expect("starts");
        reaches(&broken, InstanceState::GaveUp).await;
        let instance = fixture.serve(name, &socket).await;
        for stream in waiting {
            assert_eq!(version(stream).await, name);
        }
        assert_eq!(broken.status.borrow().exits, 2, "no connection has started it");
        tokio::join!(stop(instance), stop(broken));
    }
    fixture.runner.close_socket(Arc::clone(&socket)).await;
    assert_eq!(socket_acceptconn(&socket.listener), Ok(false));
}

#[tokio::test]
async fn descriptors_come_in_order() {
    let fixture = Fixture::new();
    let names = "k:j:i:h:g:f:e:d:c:b:a:a";
    let sockets = futures::future::join_all(names.split(':').map(|name| fixture.open(any_port(name)))).await;
    let program = fixture.script(&format!("(echo $LISTEN_PID $LISTEN_FDS $LISTEN_FDNAMES >out); {STAY}"));
    let instance = fixture.runner.start(program, sockets.clone()).await.expect("starts");
    let pid = running(&instance).await;
    assert_eq!(fixture.read("out").await, format!("{pid} 12 {names}"));
    for (number, socket) in (3..).zip(&sockets) {
        assert_eq!(std::fs::read_link(format!("/proc/{pid}/fd/{number}")).expect("open"), identity(socket));
    }
    stop(instance).await;
    futures::future::join_all(sockets.into_iter().map(|socket| fixture.runner.close_socket(socket))).await;
}

#[tokio::test]
async fn a_taken_port_is_named_with_its_owner() {
    let fixture = Fixture::new();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let spec = SocketSpec { address: taken.local_addr().expect("address"), ..any_port("http") };
    let error = fixture.runner.open_socket(spec).await.expect_err("taken");
    let own = format!("process {}", std::process::id());
    assert_matches!(&error, ServiceError::AddressInUse { owner, .. } if owner.contains(&own));
}

#[tokio::test]
async fn either_socket_of_a_port_can_be_closed() {
    let fixture = Fixture::new();
    for closed in [0, 1] {
        let mut sockets = two_on_one_port(&fixture).await;
        sockets.rotate_left(closed);
        let [closed, kept] = sockets;
        let instance = fixture.serve("1", &kept).await;
        fixture.runner.close_socket(closed).await;
        for _ in 0..20 {
            assert_eq!(version(connect(&kept).await).await, "1");
        }
        stop(instance).await;
        fixture.runner.close_socket(kept).await;
    }
}

#[tokio::test]
async fn an_adopted_socket_keeps_the_mode_that_its_program_chose() {
    let mut fixture = Fixture::new();
    for nonblocking in [false, true] {
        let socket = fixture.open(any_port("http")).await;
        let program = Program { nonblocking, ..fixture.script(STAY) };
        let instance = fixture.runner.start(program, vec![Arc::clone(&socket)]).await.expect("starts");
        running(&instance).await;
        assert_eq!(is_nonblocking(&socket), nonblocking);
        socket.listener.set_nonblocking(!nonblocking).expect("as a program may");
        let id = socket.id.clone();
        let before = identity(&socket);
        drop((instance, socket));

        fixture.restart_agent();
        let adopted = fixture.runner.adopt_socket(id.clone(), any_port("http")).await.expect("adopted");
        assert_eq!((identity(&adopted), is_nonblocking(&adopted)), (before, !nonblocking));
        assert_eq!(fixture.runner.remove_orphans().await, 1);
        fixture.runner.close_socket(Arc::new(adopted)).await;
        assert!(fixture.runner.adopt_socket(id, any_port("http")).await.is_none());
    }
}
