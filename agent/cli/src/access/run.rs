//! `swell run`: runs a command where a component runs, with this terminal or these pipes.

use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;
use std::pin::pin;
use std::process::ExitCode;

use clap::Args;
use futures::FutureExt as _;
use futures::future::try_join;
use groundswell_api::access::{Event, Failure, Invocation, Line, Message, Purpose};
use groundswell_api::runtime::single_threaded;
use groundswell_operations::access::{Target, connect, failed};
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_note;
use tokio::signal::unix::{SignalKind, signal};

use super::TargetArgs;
use super::terminal::{self, RawMode};

/// A command must fit into one frame of the wire, with its permit.
const COMMAND_BYTES_MAX: usize = 32 << 10;
/// What the permit takes for a word's length.
const BYTES_PER_WORD: usize = 8;

// The exit codes that a shell reports for these signals.
const HUNG_UP: u8 = 129;
const INTERRUPTED: u8 = 130;
const PIPE_BROKEN: u8 = 141;
const TERMINATED: u8 = 143;

/// Runs a command or a shell where an application runs
#[derive(Args, Debug)]
#[command(
    after_help = "It gets the running version's files, user, variables and secrets, in its container if it has one.
The machine must allow your key: `swell join --allow run`. The command is recorded in its history.
Exits with the command's exit code, and with 5 if the connection breaks, which kills the command.

EXAMPLES:
  swell run web -- python manage.py shell
  swell run db -- pg_dump shop > shop.sql
  swell run web --machine web-7                    # a shell"
)]
pub struct RunCommandArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// The program and its arguments [default: sh]
    #[arg(last = true, value_name = "COMMAND")]
    words: Vec<String>,
}

enum Ending {
    /// The command has ended, and all its output is written.
    Exited(u8),
    /// We were told to end, and exit with this code.
    Left(u8),
    Failed(Failure),
    Cut(io::Error),
}

pub(crate) fn run(args: &RunCommandArgs, context: &Context) -> Result<ExitCode, Problem> {
    let words = if args.words.is_empty() { vec!["sh".to_owned()] } else { args.words.clone() };
    if words.iter().map(|word| word.len() + BYTES_PER_WORD).sum::<usize>() > COMMAND_BYTES_MAX {
        let todo = "send a script as input: swell run NAME -- sh < script";
        return Err(Problem::usage("cannot run the command", "it has more than 32 KiB", todo));
    }
    let target = args.target.find(context)?;
    let runtime = single_threaded("run the command")?;
    let outcome =
        runtime.block_on(run_on(&target, Invocation { words, terminal: terminal::describe() }, context));
    // A thread may still wait for input.
    runtime.shutdown_background();
    outcome.map(ExitCode::from)
}

async fn run_on(target: &Target, invocation: Invocation, context: &Context) -> Result<u8, Problem> {
    let machine = &target.machine;
    let has_terminal = invocation.terminal.is_some();
    let what = format!("cannot run it on {machine}");
    let accepted = connect(target, Purpose::Run(invocation), &what, &*context.observer).await?;
    if io::stderr().is_terminal() {
        print_note(&format!("{} on {machine}", target.component));
    }

    let what = format!("the command on {machine} was cut short");
    let todo = "its output is incomplete; check what it has done before you run it again";
    match converse(Line::start(accepted.wire), has_terminal).await {
        Ok(Ending::Exited(code) | Ending::Left(code)) => Ok(code),
        Ok(Ending::Failed(failure)) => Err(failed(&what, &failure)),
        Ok(Ending::Cut(error)) => Err(Problem::unreachable(what, error.to_string(), todo)),
        // Its reader has seen enough, as `head` does.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(PIPE_BROKEN),
        Err(error) => Err(Problem::local(what, format!("input or output failed here: {error}"), todo)),
    }
}

/// Starts the command, and stays with it. An error is one of our own streams.
async fn converse(mut line: Line, has_terminal: bool) -> io::Result<Ending> {
    let mut resized = signal(SignalKind::window_change())?;
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let mut raw_mode = if has_terminal { Some(RawMode::enter()?) } else { None };

    let main = line.open();
    let errors = line.open();
    let mut input = pin!(terminal::send_input(main.writer).fuse());
    let mut output = pin!(try_join(
        terminal::show_output(main.reader, io::stdout().as_fd().try_clone_to_owned()?),
        terminal::show_output(errors.reader, io::stderr().as_fd().try_clone_to_owned()?),
    ));
    // Without a terminal there is nothing to restore, and nohup must keep working.
    let mut hung_up = pin!(async { signal(SignalKind::hangup()).ok()?.recv().await });

    let mut is_complete = None;
    let mut exit_code = None;
    let mut was_interrupted = false;
    while is_complete.is_none() || exit_code.is_none() {
        tokio::select! {
            sent = &mut input => sent?,
            shown = &mut output, if is_complete.is_none() => is_complete = Some(shown? == (true, true)),
            event = line.event(), if exit_code.is_none() => match event {
                Ok(Event::Said(Message::Ended { code })) => exit_code = Some(code),
                Ok(Event::Said(Message::Failed(failure))) => return Ok(Ending::Failed(failure)),
                Ok(_) => {}
                // Ctrl-C also ends the ssh that leads to the agent.
                Err(_) if was_interrupted => return Ok(Ending::Left(INTERRUPTED)),
                Err(error) => return Ok(Ending::Cut(error)),
            },
            _ = resized.recv() => line.say(&Message::Resize(terminal::size())),
            _ = interrupted.recv() => {
                if was_interrupted {
                    return Ok(Ending::Left(INTERRUPTED));
                }
                was_interrupted = true;
                line.say(&Message::Interrupt);
            }
            _ = terminated.recv() => return Ok(Ending::Left(TERMINATED)),
            _ = &mut hung_up, if has_terminal => return Ok(Ending::Left(HUNG_UP)),
        }
    }

    if let Some(raw_mode) = &mut raw_mode {
        raw_mode.has_ended = true;
    }
    match exit_code {
        Some(code) if is_complete == Some(true) => Ok(Ending::Exited(code)),
        _ => Ok(Ending::Cut(io::Error::other("a part of its output is missing"))),
    }
}
