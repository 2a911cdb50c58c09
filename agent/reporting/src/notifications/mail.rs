//! Sends one mail by SMTP.

use groundswell_config::receivers::{Mail, SMTP_SCHEMES};
use groundswell_http::post::{SendError, TIMEOUT, UrlError, host_of, parse_url};
use groundswell_http::secret::SecretError;
use groundswell_http::tls;
use lettre::address::Envelope;
use lettre::message::{Mailbox, SinglePart};
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout_at};

type Transport = AsyncSmtpTransport<Tokio1Executor>;

/// Why a mail cannot even be offered to its server.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Url(#[from] UrlError),
    #[error(transparent)]
    Authorities(#[from] tls::TlsError),
    #[error(transparent)]
    Tls(#[from] Error),
}

/// Chooses the name for `EHLO`. Servers refuse one without a dot, `localhost` and `[127.0.0.1]`.
fn own_name(hostname: &str, hosts: &str, sender_domain: &str) -> String {
    if is_full_name(hostname) {
        return hostname.to_owned();
    }
    // This is how `hostname --fqdn` finds it.
    for line in hosts.lines() {
        let without_comment = line.split('#').next().unwrap_or_default();
        let names: Vec<&str> = without_comment.split_whitespace().skip(1).collect();
        if names.contains(&hostname)
            && let Some(name) = names.into_iter().find(|name| is_full_name(name))
        {
            return name.to_owned();
        }
    }
    let short = hostname.split('.').next().filter(|short| is_name(short)).unwrap_or("groundswell");
    format!("{short}.{sender_domain}")
}

fn is_name(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    name.split('.').all(is_label) && !name.starts_with("localhost")
}

fn is_full_name(name: &str) -> bool {
    is_name(name) && name.contains('.') && !name.ends_with(".local") && !name.ends_with(".localdomain")
}

/// Trusts the machine's authorities instead of those that `lettre` bundles.
fn tls_parameters(host: &str) -> Result<TlsParameters, SetupError> {
    let mut builder = TlsParameters::builder(host.to_owned()).certificate_store(CertificateStore::None);
    for root in tls::authorities(tls::file_of_environment())? {
        if let Ok(certificate) = Certificate::from_der(root.to_vec()) {
            builder = builder.add_root_certificate(certificate);
        }
    }
    Ok(builder.build()?)
}

/// Returns the transport for the configured server, and that server as `host:port`.
fn transport(mail: &Mail) -> Result<(Transport, String), SetupError> {
    let url = parse_url(&mail.server.read()?, &SMTP_SCHEMES)?;
    let host = host_of(&url);
    let (port, security) = match url.scheme() {
        "smtps" => (465, Tls::Wrapper(tls_parameters(host)?)),
        "smtp" => (587, Tls::Required(tls_parameters(host)?)),
        _ => (25, Tls::None),
    };
    let port = url.port().unwrap_or(port);
    let name = match url.path().trim_matches('/') {
        "" => own_name(
            &rustix::system::uname().nodename().to_string_lossy(),
            &std::fs::read_to_string("/etc/hosts").unwrap_or_default(),
            with_ascii_domain(&mail.from.email).domain(),
        ),
        named => named.to_owned(),
    };
    let mut transport =
        Transport::builder_dangerous(host).port(port).tls(security).hello_name(ClientId::Domain(name));
    // `lettre` tries addresses in turn, each for this long. Dead IPv6 addresses must leave time for IPv4.
    transport = transport.timeout(Some(TIMEOUT / 4));
    if !url.username().is_empty() {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let password = match &mail.password {
            Some(secret) => secret.read()?,
            None => decoded(url.password().unwrap_or_default()),
        };
        transport = transport.credentials(Credentials::new(decoded(url.username()), password));
    }
    Ok((transport.build(), format!("{host}:{port}")))
}

/// Few servers take a domain with other letters than ASCII.
fn with_ascii_domain(address: &Address) -> Address {
    let domain = url::Host::parse(address.domain()).ok();
    domain
        .and_then(|domain| Address::new(address.user(), domain.to_string()).ok())
        .unwrap_or_else(|| address.clone())
}

/// Adds a remedy to the errors that have one. The texts come from `lettre`, `rustls` and the server.
fn describe(error: &Error) -> String {
    match error.to_string().replace(char::is_control, " ") {
        why if why.contains("STARTTLS is not supported") => {
            "it offers no STARTTLS; write smtp+plain:// to send without encryption".to_owned()
        }
        why if why.contains("InvalidContentType") => {
            "it does not begin with TLS; write smtp:// for STARTTLS".to_owned()
        }
        why if ["HELO", "EHLO"].iter().any(|word| why.to_uppercase().contains(word)) => {
            format!(
                "{why}; name this machine after the server in `smtp`, as in smtp://HOST/web-1.example.org"
            )
        }
        why if why.contains("certificate") => tls::describe_failure(&why),
        why => why,
    }
}

/// Why a mail was not sent.
struct Failure {
    why: String,
    /// The server has answered with a refusal, which may concern only one address.
    is_refusal: bool,
}

/// Sends the mail to all its addresses. Returns those that were refused, if others were not.
pub(super) async fn send(mail: &Mail, subject: String, text: String) -> Result<Option<String>, SendError> {
    let from = with_ascii_domain(&mail.from.email);
    let recipients: Vec<Address> = mail.to.iter().map(|to| with_ascii_domain(&to.email)).collect();
    let letter = compose(mail, subject, text).map_err(|error| error.to_string())?;
    let (transport, server) = transport(mail).map_err(|error| error.to_string())?;
    let deadline = Instant::now() + TIMEOUT;

    let Err(failure) = submit(&transport, &from, recipients.clone(), &letter, deadline).await else {
        return Ok(None);
    };
    let error = format!("{server}: {}", failure.why);
    if !failure.is_refusal || recipients.len() <= 1 {
        return Err(error.into());
    }

    // One colleague who has left must not keep the mail from all others.
    let mut refused = Vec::new();
    for address in &recipients {
        if let Err(failure) = submit(&transport, &from, vec![address.clone()], &letter, deadline).await {
            refused.push(format!("{address}: {}", failure.why));
        }
    }
    if refused.len() == recipients.len() {
        return Err(error.into());
    }
    Ok(if refused.is_empty() { None } else { Some(refused.join("; ")) })
}

fn compose(mail: &Mail, subject: String, text: String) -> Result<Vec<u8>, lettre::error::Error> {
    let from = Mailbox::new(mail.from.name.clone(), with_ascii_domain(&mail.from.email));
    let id = format!("<{:016x}@{}>", getrandom::u64().unwrap_or_default(), from.email.domain());
    let mut head = lettre::Message::builder().from(from).subject(subject).message_id(Some(id));
    for to in &mail.to {
        head = head.to(Mailbox::new(to.name.clone(), with_ascii_domain(&to.email)));
    }
    Ok(head.singlepart(SinglePart::plain(text))?.formatted())
}

async fn submit(
    transport: &Transport,
    from: &Address,
    to: Vec<Address>,
    letter: &[u8],
    deadline: Instant,
) -> Result<(), Failure> {
    let envelope = Envelope::new(Some(from.clone()), to)
        .map_err(|error| Failure { why: error.to_string(), is_refusal: false })?;
    match timeout_at(deadline, transport.send_raw(&envelope, letter)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(Failure { why: describe(&error), is_refusal: error.status().is_some() }),
        Err(_) => {
            let why =
                format!("no answer within {} s; port 465 needs smtps://, others smtp://", TIMEOUT.as_secs());
            Err(Failure { why, is_refusal: false })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_has_a_full_name() {
        let hosts = "127.0.0.1 localhost localhost.localdomain db\n127.0.1.1\tweb-1.lan.example web-1 # db.example\r\n";
        for (hostname, name) in [
            ("a.example.net", "a.example.net"),
            ("web-1", "web-1.lan.example"),
            ("db", "db.example.org"),
            ("pi.local", "pi.example.org"),
            ("localhost.localdomain", "groundswell.example.org"),
            ("(none)", "groundswell.example.org"),
        ] {
            assert_eq!(own_name(hostname, hosts, "example.org"), name);
        }
    }
}
