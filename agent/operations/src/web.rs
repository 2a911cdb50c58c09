//! The page that an agent serves, and the keys that the page of `swell web` needs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::Client;
use groundswell_config::web::WebConfig;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::disk::write_new;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_web::access::Access;
use groundswell_web::feed::Feed;
use groundswell_web::server::{self, Site};
use tokio::net::TcpListener;

use crate::context::Context;
use crate::runner::Operator;

const TOKEN_FILE: &str = "web.token";
const RETRY_EVERY: Duration = Duration::from_secs(5);

/// Fails unless the keys are enough for some command.
pub fn check_may_sign(operator: &Operator, context: &Context) -> Result<(), Problem> {
    let bundle = context.daemon()?.bundle();
    let keys = operator.keys(context.client()?)?;
    // Without the bundle this check is left out, since each command checks again.
    if let Ok(bundle) = bundle {
        let policy = bundle.newest_policy();
        // What a limited key may sign depends on the command.
        if keys.iter().any(|key| policy.limit_of(&key.public()).is_some_and(|limit| limit.operates)) {
            return Ok(());
        }
        choose_signers(policy, RoleName::Operator, &keys, "cannot sign commands")?;
    }
    Ok(())
}

/// Serves an agent's own page. Nothing about it stops the agent: a port or a certificate may come later.
pub async fn serve_for_agent(config: WebConfig, data: PathBuf, socket: PathBuf) {
    let client = Client::new(socket);
    // Once this very process answers, logging is set up.
    while !client.status().await.is_ok_and(|status| status.pid == std::process::id()) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    let mut logged = None;
    let (access, listener) = loop {
        let problem = match listen(&config, &data).await {
            Ok(ready) => break ready,
            Err(problem) => problem,
        };
        if logged.as_ref() != Some(&problem) {
            tracing::warn!(target: "groundswell", "No web page yet: {}: {}; {}.", problem.what, problem.why, problem.todo);
            logged = Some(problem);
        }
        tokio::time::sleep(RETRY_EVERY).await;
    };

    let address = listener.local_addr().unwrap_or(config.listen);
    tracing::info!(target: "groundswell", %address, "The web page is served.");
    let feed = Feed::new(client, None);
    let site = Site { access, feed, operations: None, names: Arc::new(Admitted::default) };
    server::serve(listener, site).await;
}

async fn listen(config: &WebConfig, data: &Path) -> Result<(Access, TcpListener), Problem> {
    let mut config = config.clone();
    // Every user and service of the machine can reach loopback.
    if !config.has_credentials() {
        config.token_file = Some(own_token_file(data)?);
    }
    let listener = server::bind(config.listen).await?;
    Ok((Access::new(config, None)?, listener))
}

/// Returns the file with the token of an agent's page, and makes it if it is missing.
fn own_token_file(data: &Path) -> Result<PathBuf, Problem> {
    let path = data.join(TOKEN_FILE);
    if !path.exists() {
        write_new(&path, format!("{}\n", groundswell_web::random_token()).as_bytes(), 0o600)?;
    }
    Ok(path)
}
