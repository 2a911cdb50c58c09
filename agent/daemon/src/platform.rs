//! Finds out what a build must know of this machine, and whether the machine would take a release.

use std::time::Duration;

use groundswell_api::calls::Platform;
use groundswell_components::admission::would_accept;
use groundswell_config::Config;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::platforms;
use groundswell_running::firewall;
use groundswell_running::service::tool;
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Any member may ask, and each look starts four programs.
const REMEMBERED_FOR: Duration = Duration::from_secs(2);

/// Returns this machine's processor, the versions of its C library and interpreters, and whether it can close ports.
pub(crate) async fn find() -> Platform {
    static LAST: Mutex<Option<(Instant, Platform)>> = Mutex::const_new(None);
    let mut last = LAST.lock().await;
    if let Some((_, platform)) = last.as_ref().filter(|(at, _)| at.elapsed() < REMEMBERED_FOR) {
        return platform.clone();
    }
    let (glibc, python, node, filtering) = tokio::join!(
        version("getconf", "GNU_LIBC_VERSION"),
        version("python3", "--version"),
        version("node", "--version"),
        firewall::check()
    );
    let platform = Platform {
        processor: rustix::system::uname().machine().to_string_lossy().into_owned(),
        name: Some(platforms::own()),
        glibc: glibc.and_then(|version| version.split('.').nth(1)?.parse().ok()),
        python_patch: python.as_deref().and_then(|version| version.split('.').nth(2)?.parse().ok()),
        python: python.map(|version| version.split('.').take(2).collect::<Vec<_>>().join(".")),
        node,
        firewall_error: filtering.err().map(|error| error.to_string()),
    };
    *last = Some((Instant::now(), platform.clone()));
    platform
}

/// Returns why this machine would refuse such a release, if it would. Callers take turns, since it may start a program.
pub(crate) async fn refusal(
    config: &Config,
    component: &ComponentName,
    definition: Option<&str>,
    built_for: &[String],
) -> Option<String> {
    static ALONE: Mutex<()> = Mutex::const_new(());
    let _alone = ALONE.lock().await;
    let own = platforms::own();
    if !built_for.is_empty() && !built_for.contains(&own) {
        return Some(format!("it has no build for {own}, only for {}", built_for.join(", ")));
    }
    let Some(settings) = config.component(component) else {
        return Some(format!(
            "{component} is not in agent.toml: run `swell join --component {component}` there"
        ));
    };
    would_accept(definition?, &settings, &config.data).await.err().map(|unfit| unfit.to_string())
}

/// Runs a program, and returns what it prints from the first digit on.
async fn version(program: &str, argument: &str) -> Option<String> {
    let printed = tool::output(Command::new(program).arg(argument), Duration::from_secs(10)).await.ok()?;
    let first_digit = printed.find(|letter: char| letter.is_ascii_digit())?;
    Some(printed[first_digit..].trim().to_owned())
}
