//! `swell forward`: brings a port that a component declares to this machine's loopback.

use std::io;
use std::net::Ipv4Addr;
use std::process::ExitCode;

use clap::Args;
use groundswell_api::access::{Event, Line, Message, PIPES_MAX, Purpose};
use groundswell_api::runtime::single_threaded;
use groundswell_operations::access::{Target, connect, failed, unreachable};
use groundswell_operations::context::Context;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::literal;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::TargetArgs;

/// Forwards a local port to a port of an application
#[derive(Args, Debug)]
#[command(after_help = "It runs until Ctrl-C. Meanwhile, every user of this machine can connect.
The other machine must allow your key, as for `swell run`.

EXAMPLES:
  swell forward db 5432
  swell forward web http --local-port 9000 --machine web-7")]
pub struct ForwardArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// A port in the component's definition, by number or name
    port: String,
    /// The local port, or 0 for any free port [default: the same number if it is free, else any free port]
    #[arg(long, value_name = "PORT")]
    local_port: Option<u16>,
}

pub(crate) fn run(args: &ForwardArgs, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let target = args.target.find(context)?;
    single_threaded("forward the port")?.block_on(forward(args, &target, screen))
}

/// Returns only if it fails. A signal ends this process, and so the line.
async fn forward(args: &ForwardArgs, target: &Target, screen: Screen) -> Result<ExitCode, Problem> {
    let far_end = format!("port {} of {} on {}", args.port, target.component, target.machine);
    let what = format!("cannot forward {far_end}");
    let accepted = connect(target, Purpose::Forward(args.port.clone()), &what, &screen).await?;
    let mut line = Line::start(accepted.wire);

    let cannot_listen = |error: io::Error| {
        Problem::local("cannot listen here", error.to_string(), "choose another --local-port")
    };
    let usual: Option<u16> = args.port.parse().ok().or(accepted.port);
    let listener = listen(args.local_port, usual.unwrap_or(0)).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let report = serde_json::json!({ "address": address, "machine": target.machine });
    screen.show(&CommandOutput::new(format!("{address} leads to {far_end}, until Ctrl-C\n"), &report))?;

    let mut connections: JoinSet<io::Result<()>> = JoinSet::new();
    loop {
        tokio::select! {
            // Further clients wait in the listener's queue.
            client = listener.accept(), if connections.len() < PIPES_MAX => match client {
                Ok((client, _)) => drop(connections.spawn(line.open().carry(client))),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => return Err(cannot_listen(error)),
            },
            Some(_) = connections.join_next() => {}
            event = line.event() => match event {
                Ok(Event::Said(Message::NotConnected(why))) => {
                    print_labelled_note(&format!("cannot connect to {far_end}: {}", literal(&why)));
                }
                Ok(Event::Said(Message::Failed(failure))) => return Err(failed(&what, &failure)),
                Ok(_) => {}
                Err(error) => return Err(unreachable(&what, &error.to_string())),
            },
        }
    }
}

async fn listen(chosen: Option<u16>, usual: u16) -> io::Result<TcpListener> {
    match TcpListener::bind((Ipv4Addr::LOCALHOST, chosen.unwrap_or(usual))).await {
        Err(error) if chosen.is_none() => {
            print_labelled_note(&format!("port {usual} cannot be used here, so it gets another: {error}"));
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await
        }
        bound => bound,
    }
}
