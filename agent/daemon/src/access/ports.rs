//! Connects each pipe that an operator opens to one port of a component.

use std::io;

use groundswell_api::access::{Event, Line, Message, Pipe, SILENCE_MAX, Wire};
use groundswell_components::entrance::DeclaredPort;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Serves the port until the returned wire is dropped.
pub(super) fn start(port: DeclaredPort) -> Wire {
    let (near, far) = Wire::pair();
    tokio::spawn(serve(Line::start(far), port));
    near
}

async fn serve(mut line: Line, port: DeclaredPort) {
    let mut connections: JoinSet<io::Result<()>> = JoinSet::new();
    loop {
        tokio::select! {
            event = line.event() => match event {
                Ok(Event::Opened(pipe)) => drop(connections.spawn(connect(pipe, port.clone()))),
                Ok(Event::Said(_)) => {}
                Err(_) => return,
            },
            Some(ended) = connections.join_next() => {
                if let Ok(Err(error)) = ended {
                    line.say(&Message::NotConnected(error.to_string()));
                }
            }
        }
    }
}

async fn connect(pipe: Pipe, port: DeclaredPort) -> io::Result<()> {
    let connection = timeout(SILENCE_MAX, port.connect()).await??;
    // From here on, both programs see a failure as a reset.
    let _ = pipe.carry(connection).await;
    Ok(())
}
