//! `swell web`: serves the fleet's page beside an operator's keys.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use clap::Args;
use groundswell_api::runtime::runtime;
use groundswell_config::logging::{self, LogFormat};
use groundswell_config::web::{WebConfig, parse_listen};
use groundswell_operations::context::Context;
use groundswell_operations::runner::Operator;
use groundswell_operations::web::check_may_sign;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_web::access::{Access, Role};
use groundswell_web::feed::{Feed, Reconnect};
use groundswell_web::operations::Operations;
use groundswell_web::server::{self, Site};
use tokio::net::TcpListener;

use crate::options::TrustArgs;
use crate::unattended::operator;

/// The default port. An agent's own page may have 9747.
const USUAL_PORT: u16 = 9748;

/// Serves the fleet's web page locally. With an operator's key, the page can also run commands
#[derive(Args, Debug)]
#[command(after_help = "It prints a link with a token, and runs until Ctrl-C. Keys stay on this machine.

EXAMPLES:
  swell web
  swell web --agent ssh://web-1 --open
  swell web --read-only --listen 127.0.0.1:8080
  swell web --listen 0.0.0.0:9748 --certificate web.pem \\
      --certificate-key web.key --token-file readers --operator-token-file ops")]
pub struct WebArgs {
    /// The address to listen on. Any address other than loopback needs TLS [default: 127.0.0.1:9748, or a free port]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
    listen: Option<SocketAddr>,
    /// Open it in a browser
    #[arg(long)]
    open: bool,
    /// Serve a read-only page, without loading any key
    #[arg(long, conflicts_with_all = ["key", "operator_token_file", "operator_authority", "admin_token_file"])]
    read_only: bool,
    /// The server's TLS certificate and its chain, as PEM
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Its private key, as PEM
    #[arg(long, value_name = "FILE")]
    certificate_key: Option<PathBuf>,
    /// A file of read-only tokens, with a name and a token on each line
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A file of tokens that may also pause, resume, approve, promote and abort rollouts with your key
    #[arg(long, value_name = "FILE")]
    operator_token_file: Option<PathBuf>,
    /// A file of tokens that may do everything you can, and so also read logs, restart, scale, drain, run tasks and
    /// roll back
    #[arg(long, value_name = "FILE")]
    admin_token_file: Option<PathBuf>,
    /// Give read access to client certificates from this CA
    #[arg(long, value_name = "FILE")]
    client_authority: Option<PathBuf>,
    /// Let client certificates from this CA also control rollouts with your key
    #[arg(long, value_name = "FILE")]
    operator_authority: Option<PathBuf>,
    #[command(flatten)]
    own: TrustArgs,
}

/// Whether the page can sign.
enum Keys {
    Operator(Box<Operator>),
    ReadOnly { why: String },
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
        let option_name = |key: &str| format!("--{}", key.replace('_', "-"));
        config
            .check(option_name)
            .map_err(|why| Problem::usage("cannot serve the page", why, "see `swell web --help`"))?;
        Ok(config)
    }

    /// Finds the keys to sign with. Without any the page only shows, but keys that were asked for must work.
    fn keys(&self, context: &Context) -> Result<Keys, Problem> {
        if self.read_only {
            return Ok(Keys::ReadOnly { why: "--read-only".to_owned() });
        }
        let lets_readers_in = self.token_file.is_some() || self.client_authority.is_some();
        let lets_operators_in = self.operator_token_file.is_some()
            || self.operator_authority.is_some()
            || self.admin_token_file.is_some();
        if lets_readers_in && !lets_operators_in {
            let why = "without --operator-token-file or --operator-authority all visitors are readers";
            return Ok(Keys::ReadOnly { why: why.to_owned() });
        }

        let operator = Box::new(operator(&self.own, context)?);
        let Err(problem) = check_may_sign(&operator, context) else { return Ok(Keys::Operator(operator)) };
        if lets_operators_in {
            return Err(problem);
        }
        let Problem { what, why, .. } = problem;
        if !context.has_named_keys() {
            return Ok(Keys::ReadOnly { why: format!("{what}: {why}; name an operator's key with --key") });
        }

        // It may be a key of `log_readers`, so it only has to open.
        print_labelled_note(&format!("{what}: {why}; logs can be read where `log_readers` has the key"));
        operator.keys(context.client()?)?;
        Ok(Keys::Operator(operator))
    }

    /// Listens at `address`. If that is only the default and is taken, any free port will do.
    async fn bind(&self, address: SocketAddr) -> Result<TcpListener, Problem> {
        match server::bind(address).await {
            Err(_) if self.listen.is_none() => server::bind((address.ip(), 0).into()).await,
            bound => bound,
        }
    }
}

pub(crate) fn run(args: &WebArgs, context: &Context, screen: Screen) -> Result<ExitCode, Problem> {
    let config = args.config()?;
    let keys = args.keys(context)?;
    let role = match keys {
        Keys::Operator(_) => Role::Admin,
        Keys::ReadOnly { .. } => Role::Reader,
    };
    // Other users of this machine can reach loopback too.
    let token = if config.has_credentials() { None } else { Some(groundswell_web::random_token()) };
    let access = Access::new(config.clone(), token.clone().map(|token| (token, role)))?;

    let client = context.client()?;
    let runtime = runtime("serve the page")?;
    let fleet_name = runtime.block_on(client.status())?.node.fleet_name;
    let listener = runtime.block_on(args.bind(config.listen))?;

    let url = page_url(&listener, &config, token.as_deref());
    screen.show(&greeting(&fleet_name, &url, &keys, screen))?;
    let _ = logging::init(if screen.json { LogFormat::Json } else { LogFormat::Text }, "info");
    let _link_file = if args.open { open_browser(&url) } else { None };

    let directory = context.directory.clone();
    let names = Arc::new(move || Admitted::read(&directory).unwrap_or_default());
    let reconnect: Reconnect = Arc::new(context.reconnector());
    let feed = Feed::new(client, Some(reconnect));
    let operations = match keys {
        Keys::Operator(operator) => Some(Operations::new(Arc::new(*operator))),
        Keys::ReadOnly { .. } => None,
    };
    runtime.block_on(server::serve(listener, Site { access, feed, operations, names }));
    // The server never ends by itself.
    Ok(ExitCode::FAILURE)
}

fn page_url(listener: &TcpListener, config: &WebConfig, token: Option<&str>) -> String {
    let address = listener.local_addr().unwrap_or(config.listen);
    let host = if address.ip().is_unspecified() {
        format!("{}:{}", rustix::system::uname().nodename().to_string_lossy(), address.port())
    } else {
        address.to_string()
    };
    let scheme = if config.certificate.is_some() { "https" } else { "http" };
    let query = token.map(|token| format!("?token={token}")).unwrap_or_default();
    format!("{scheme}://{host}/{query}")
}

fn greeting(fleet_name: &str, url: &str, keys: &Keys, screen: Screen) -> CommandOutput {
    let ability = match keys {
        Keys::Operator(_) => "Operators can sign commands there.".to_owned(),
        Keys::ReadOnly { why } => format!("It is read-only ({why})."),
    };
    let link = screen.strong(url);
    let text = format!("The page of the fleet {fleet_name}:\n\n  {link}\n\n{ability} Ctrl-C stops it.\n");
    CommandOutput::new(text, &serde_json::json!({ "url": url, "signs": matches!(keys, Keys::Operator(_)) }))
}

/// Opens `url` through a private file, since other users can read a command line. Dropping the result deletes the file.
fn open_browser(url: &str) -> Option<tempfile::NamedTempFile> {
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    match open_link_file(program, url) {
        Ok(file) => Some(file),
        Err(error) => {
            let _ = writeln!(io::stderr(), "note: open the link yourself, since {program} failed: {error}");
            None
        }
    }
}

fn open_link_file(program: &str, url: &str) -> io::Result<tempfile::NamedTempFile> {
    let mut file = tempfile::Builder::new().prefix("swell-web-").suffix(".html").tempfile()?;
    write!(file, "<!DOCTYPE html><meta http-equiv=\"refresh\" content=\"0;url={url}\">")?;
    std::process::Command::new(program).arg(file.path()).stdin(Stdio::null()).spawn()?;
    Ok(file)
}
