//! `swell exec-service --attend`: connects one command to an operator's line.

use std::ffi::OsString;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixStream};
use std::pin::pin;

use futures::future::try_join;
use groundswell_api::access::{Event, Line, Message, Pipe, PipeReader, PipeWriter, SILENCE_MAX, Wire};
use rustix::io::Errno;
use rustix::process::Signal;
use tokio::process::{ChildStdin, ChildStdout};
use tokio::signal::unix::{SignalKind, signal};

use super::Assignment;
use super::child::{Child, Streams};

/// `words` is the name of the agent's socket. The command's exit code goes to the operator, and not to the runner.
pub(crate) async fn attend(words: &[OsString]) -> io::Result<u8> {
    let [name] = words else { return Err(io::ErrorKind::InvalidInput.into()) };
    let agent = UnixStream::connect_addr(&SocketAddr::from_abstract_name(name.as_encoded_bytes())?)?;
    agent.set_nonblocking(true)?;
    let mut wire = Wire::new(Box::new(tokio::net::UnixStream::from_std(agent)?));
    let assignment = serde_json::from_slice(&wire.receive(SILENCE_MAX).await?)?;

    let mut terminate = signal(SignalKind::terminate())?;
    let mut line = Line::start(wire);
    let last_word = match run(&mut line, assignment).await {
        Ok(code) => Message::Ended { code },
        Err(error) => Message::Failed(error.into()),
    };
    line.say(&last_word);

    // The operator hangs up when all output has arrived.
    let hung_up = async { while line.event().await.is_ok() {} };
    tokio::select! {
        () = hung_up => {}
        _ = terminate.recv() => {}
    }
    Ok(0)
}

async fn run(line: &mut Line, assignment: Assignment) -> io::Result<u8> {
    let main = accept(line).await?;
    let errors = accept(line).await?;
    let (mut child, mut streams) = Child::start(assignment)?;
    let outcome = converse(line, &mut child, &mut streams, main, &errors.writer).await;
    if outcome.is_err() {
        child.hang_up().await;
    }
    child.kill_all().await;
    // Only now may its input close, or it would take half of it for the whole.
    drop(streams);
    outcome
}

async fn accept(line: &mut Line) -> io::Result<Pipe> {
    match line.event().await? {
        Event::Opened(pipe) => Ok(pipe),
        Event::Said(_) => Err(io::Error::other("the command has got no input and output")),
    }
}

/// Returns the exit code, once the command has ended and all its output is sent.
async fn converse(
    line: &mut Line,
    child: &mut Child,
    streams: &mut Streams,
    main: Pipe,
    errors: &PipeWriter,
) -> io::Result<u8> {
    let Pipe { reader, writer } = main;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut feeding = pin!(feed(reader, &mut streams.input));
    let output = send_output(streams.output.as_mut(), &writer);
    let mut sending = pin!(try_join(output, send_output(streams.errors.as_mut(), errors)));
    let mut is_sent = false;
    loop {
        tokio::select! {
            never = &mut feeding => match never {},
            sent = &mut sending, if !is_sent => {
                sent?;
                is_sent = true;
            }
            () = child.reap_next() => {}
            event = line.event() => match event? {
                Event::Said(Message::Resize(size)) => child.resize(size),
                Event::Said(Message::Interrupt) => child.signal(Signal::INT),
                _ => {}
            },
            _ = terminate.recv() => return Err(io::Error::other("the command was stopped on its machine")),
        }

        let Some(code) = child.exit_code() else { continue };
        if is_sent {
            return Ok(code);
        }
        if child.has_terminal() {
            // A shell's background jobs would keep the terminal open. In a pipe, their output still counts.
            child.kill_all().await;
        }
    }
}

/// Copies the operator's input, and closes the command's only after a clean end.
async fn feed(mut from: PipeReader, input: &mut Option<ChildStdin>) -> ! {
    if let Some(to) = input.as_mut()
        && from.copy_to(to).await.is_ok()
    {
        *input = None;
    }
    std::future::pending().await
}

async fn send_output(from: Option<&mut ChildStdout>, to: &PipeWriter) -> io::Result<()> {
    if let Some(from) = from {
        match to.copy_from(from).await {
            // This is how a terminal says that its last user has closed it.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => {}
            copied => copied?,
        }
    }
    to.finish().await
}
