//! `swell web`, and the page that an agent serves.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use groundswell_api::Client;
use groundswell_api::command::Operator;
use groundswell_config::logging;
use groundswell_config::logging::LogFormat;
use groundswell_config::web::{WebConfig, parse_listen};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::runtime::runtime;
use groundswell_terminal::screen::CommandOutput;
use groundswell_web::access::{Access, Role};
use groundswell_web::feed::{Feed, Reconnect};
use groundswell_web::operations::Operations;
use groundswell_web::server::{self, Site};
use groundswell_web::signing::Signing;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::operations::operator::ConsoleOperator;
use crate::own_bundle::LocalBundleArgs;

/// An agent's own page may have 9747.
const USUAL_PORT: u16 = 9748;
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// Serves the fleet's web page here, with commands if an operator's key is here too
#[derive(Args, Debug)]
#[command(after_help = "It prints a link with a token, and runs until Ctrl-C. Keys stay on this machine.

EXAMPLES:
  swell web
  swell web --agent ssh://web-1 --open
  swell web --read-only --listen 127.0.0.1:8080
  swell web --listen 0.0.0.0:9748 --certificate web.pem \\
      --certificate-key web.key --token-file readers --operator-token-file ops")]
pub struct WebArgs {
    /// Any address but loopback needs TLS [default: 127.0.0.1:9748, or a free port]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    listen: Option<SocketAddr>,
    /// Open it in a browser
    #[arg(long)]
    open: bool,
    /// Sign nothing, and read no key
    #[arg(long, conflicts_with_all = ["key", "operator_token_file", "operator_authority", "admin_token_file"])]
    read_only: bool,
    /// The server's TLS certificate and its chain, as PEM
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Its private key, as PEM
    #[arg(long, value_name = "FILE")]
    certificate_key: Option<PathBuf>,
    /// Tokens that may read: a name and a token on each line
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Tokens that may also pause, resume, approve, promote and abort rollouts with your key
    #[arg(long, value_name = "FILE")]
    operator_token_file: Option<PathBuf>,
    /// Tokens that may do all that you can: also read logs, restart, scale, drain, run tasks and roll back
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// Client certificates from this authority may read
    #[arg(long, value_name = "FILE")]
    client_authority: Option<PathBuf>,
    /// Client certificates from this authority may also steer rollouts with your key
    #[arg(long, value_name = "FILE")]
    operator_authority: Option<PathBuf>,
    #[command(flatten)]
    own: LocalBundleArgs,
}

impl WebArgs {
    fn config(&self) -> Result<WebConfig, Problem> {
        let config = WebConfig {
            certificate: self.certificate.clone(),
            certificate_key: self.certificate_key.clone(),
            token_file: self.token_file.clone(),
            client_authority: self.client_authority.clone(),
            operator_token_file: self.operator_token_file.clone(),
            operator_authority: self.operator_authority.clone(),
            admin_token_file: self.admin_token_file.clone(),
            ..WebConfig::at(self.listen.unwrap_or(([127, 0, 0, 1], USUAL_PORT).into()))
        };
        let checked = config.check(|name| format!("--{}", name.replace('_', "-")));
        checked
            .map(|()| config)
            .map_err(|why| Problem::usage("cannot serve the page", why, "see `swell web --help`"))
    }

    /// The inner error says why the page can only show. Keys that were asked for must work.
    fn operator(
        &self,
        daemon: &Daemon,
        context: &Context,
    ) -> Result<Result<ConsoleOperator, String>, Problem> {
        if self.read_only {
            return Ok(Err("--read-only".to_owned()));
        }
        let lets_operators_in = self.operator_token_file.is_some()
            || self.operator_authority.is_some()
            || self.admin_token_file.is_some();
        if !lets_operators_in && (self.token_file.is_some() || self.client_authority.is_some()) {
            return Ok(Err(
                "without --operator-token-file or --operator-authority all visitors are readers".to_owned()
            ));
        }
        let operator = ConsoleOperator::new(&self.own, context)?;
        let bundle = daemon.bundle();
        let may_sign = |keys: Vec<AnySigner>| match &bundle {
            Ok(bundle) => {
                choose_signers(bundle.newest_policy(), RoleName::Operator, &keys, "cannot sign commands")
                    .map(drop)
            }
            // Each command checks again.
            Err(_) => Ok(()),
        };
        match operator.keys().and_then(may_sign) {
            Ok(()) => Ok(Ok(operator)),
            Err(problem) if lets_operators_in => Err(problem),
            // It may be a key of `log_readers`.
            Err(problem) if context.has_named_keys() => {
                print_note(&format!(
                    "note: {}: {}; logs can be read where `log_readers` has the key",
                    problem.what, problem.why
                ));
                operator.keys().map(|_| Ok(operator))
            }
            Err(problem) => {
                Ok(Err(format!("{}: {}; name an operator's key with --key", problem.what, problem.why)))
            }
        }
    }
}

pub fn run(args: &WebArgs, context: &Context) -> Result<ExitCode, CliError> {
    let screen = context.screen;
    let config = args.config()?;
    let operator = args.operator(&context.daemon()?, context)?;
    let role = if operator.is_ok() { Role::Admin } else { Role::Reader };
    // Other users of this machine can reach loopback too.
    let token = (!config.has_credentials()).then(groundswell_web::random_token);
    let access = Access::new(config.clone(), token.clone().map(|token| (token, role)))?;
    let client = context.client()?;
    let runtime = runtime("serve the page")?;
    let fleet = runtime.block_on(client.status())?.node.fleet_name;
    let listener = match runtime.block_on(server::bind(config.listen)) {
        Err(_) if args.listen.is_none() => runtime.block_on(server::bind((config.listen.ip(), 0).into())),
        bound => bound,
    }?;
    let address = listener.local_addr().unwrap_or(config.listen);
    let host = match address.ip().is_unspecified() {
        true => format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), address.port()),
        false => address.to_string(),
    };
    let scheme = if config.certificate.is_some() { "https" } else { "http" };
    let url =
        format!("{scheme}://{host}/{}", token.map(|token| format!("?token={token}")).unwrap_or_default());
    let can = operator.as_ref().map_or_else(
        |why| format!("It only shows ({why})."),
        |_| "Operators can sign commands there.".to_owned(),
    );
    let text =
        format!("The page of the fleet {fleet}:\n\n  {}\n\n{can} Ctrl-C ends it.\n", screen.strong(&url));
    screen.print(&CommandOutput::new(text, &serde_json::json!({ "url": url, "signs": operator.is_ok() })))?;
    let _ = logging::init(if screen.json { LogFormat::Json } else { LogFormat::Text }, "info");
    let _link = args.open.then(|| open_browser(&url));

    let directory = context.directory.clone();
    let reconnect: Reconnect = Arc::new(context.reconnector());
    let feed = Feed::new(client, Some(reconnect));
    let operations = operator.as_ref().ok().map(|operator| Operations::new(operator.commands.clone()));
    let (signing, signs) = operator.ok().map(|operator| Signing::new(operator, Arc::clone(&feed))).unzip();
    let names = Arc::new(move || Admitted::read(&directory).unwrap_or_default());
    let serving = runtime.spawn(server::serve(listener, Site { access, feed, signing, operations, names }));
    // On this thread, so that a hardware token that waits for a touch stops no page.
    let _ = runtime.block_on(async { tokio::join!(futures::future::OptionFuture::from(signs), serving) });
    Ok(ExitCode::FAILURE)
}

/// Through a private file, since other users can read a command line. It lasts as long as what is returned.
fn open_browser(url: &str) -> Option<tempfile::NamedTempFile> {
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let open = || {
        let mut link = tempfile::Builder::new().prefix("swell-web-").suffix(".html").tempfile()?;
        write!(link, "<!DOCTYPE html><meta http-equiv=\"refresh\" content=\"0;url={url}\">")?;
        std::process::Command::new(program).arg(link.path()).stdin(std::process::Stdio::null()).spawn()?;
        Ok::<_, io::Error>(link)
    };
    open()
        .map_err(|error| {
            writeln!(io::stderr(), "note: open the link yourself, since {program} failed: {error}")
        })
        .ok()
}

/// Serves an agent's own page. Nothing about it stops the agent: a port or a certificate may come later.
pub async fn serve_for_agent(config: WebConfig, socket: PathBuf) {
    let client = Client::new(socket);
    // By then logging is set up.
    while !client.status().await.is_ok_and(|status| status.pid == std::process::id()) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let mut logged = None;
    loop {
        let ready = async {
            Ok::<_, Problem>((Access::new(config.clone(), None)?, server::bind(config.listen).await?))
        };
        match ready.await {
            Ok((access, listener)) => {
                tracing::info!(target: "groundswell", address = %listener.local_addr().unwrap_or(config.listen), "The web page is served.");
                let site = Site {
                    access,
                    feed: Feed::new(client, None),
                    signing: None,
                    operations: None,
                    names: Arc::new(Admitted::default),
                };
                return server::serve(listener, site).await;
            }
            Err(problem) if logged.as_ref() != Some(&problem) => {
                tracing::warn!(target: "groundswell", "No web page yet: {}: {}; {}.", problem.what, problem.why, problem.todo);
                logged = Some(problem);
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
