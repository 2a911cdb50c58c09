//! Sends one mail by SMTP.

use groundswell_config::receivers::{Mail, SMTP_SCHEMES};
use groundswell_http::post::{SendError, TIMEOUT, host_of, parse_url};
use groundswell_http::secret::Secret;
use groundswell_http::tls;
use lettre::address::Envelope;
use lettre::message::SinglePart;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{
    Certificate, CertificateStore, Tls, TlsParameters, TlsParametersBuilder,
};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout_at};

type Transport = AsyncSmtpTransport<Tokio1Executor>;

/// The name for `EHLO`. Servers refuse one without a dot, `localhost` and `[127.0.0.1]`.
fn own_name(hostname: &str, hosts: &str, sender_domain: &str) -> String {
    let is_name = |name: &str| {
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        name.split('.').all(is_label) && !name.starts_with("localhost")
    };
    let is_full = |name: &&str| {
        is_name(name)
            && name.contains('.')
            && ![".local", ".localdomain"].iter().any(|end| name.ends_with(end))
    };
    // As `hostname --fqdn` finds it.
    let lines =
        hosts.lines().map(|line| line.split('#').next().unwrap_or_default().split_whitespace().skip(1));
    let listed = lines.filter(|names| names.clone().any(|name| name == hostname)).flatten();
    let short = hostname.split('.').next().filter(|short| is_name(short)).unwrap_or("groundswell");
    [hostname]
        .into_iter()
        .chain(listed)
        .find(is_full)
        .map_or_else(|| format!("{short}.{sender_domain}"), str::to_owned)
}

/// Also returns its host and port.
fn transport(mail: &Mail) -> Result<(Transport, String), String> {
    let url = parse_url(&mail.server.read()?, &SMTP_SCHEMES)?;
    let host = host_of(&url);
    let secured = || {
        let roots = tls::authorities(tls::file_of_environment())?;
        let roots = roots.into_iter().filter_map(|root| Certificate::from_der(root.to_vec()).ok());
        let builder = TlsParameters::builder(host.to_owned()).certificate_store(CertificateStore::None);
        roots
            .fold(builder, TlsParametersBuilder::add_root_certificate)
            .build()
            .map_err(|error| error.to_string())
    };
    let (port, security) = match url.scheme() {
        "smtps" => (465, Tls::Wrapper(secured()?)),
        "smtp" => (587, Tls::Required(secured()?)),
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
    if !url.username().is_empty() {
        let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let password = mail
            .password
            .as_ref()
            .map_or_else(|| Ok(decoded(url.password().unwrap_or_default())), Secret::read);
        transport = transport.credentials(Credentials::new(decoded(url.username()), password?));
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

/// Returns the addresses that were refused, if others were not.
pub(super) async fn send(
    mail: &Mail,
    (subject, text): (String, String),
) -> Result<Option<String>, SendError> {
    let from = with_ascii_domain(&mail.from.email);
    let to = mail.to.iter().map(|to| with_ascii_domain(&to.email));
    let id = format!("<{:016x}@{}>", getrandom::u64().unwrap_or_default(), from.domain());
    let named = |name: &Option<String>, address| lettre::message::Mailbox::new(name.clone(), address);
    let head = lettre::Message::builder()
        .from(named(&mail.from.name, from.clone()))
        .subject(subject)
        .message_id(Some(id));
    let head =
        mail.to.iter().zip(to.clone()).fold(head, |head, (to, address)| head.to(named(&to.name, address)));
    let letter = head.singlepart(SinglePart::plain(text)).map_err(|error| error.to_string())?.formatted();

    let (transport, server) = transport(mail)?;
    let deadline = Instant::now() + TIMEOUT;
    // The error says whether the server has refused.
    let send_to = async |to: Vec<Address>| {
        let envelope = Envelope::new(Some(from.clone()), to).map_err(|error| (false, error.to_string()))?;
        let late =
            format!("no answer within {} s; port 465 needs smtps://, others smtp://", TIMEOUT.as_secs());
        let sent =
            timeout_at(deadline, transport.send_raw(&envelope, &letter)).await.map_err(|_| (false, late))?;
        sent.map(drop).map_err(|error| (error.status().is_some(), describe(&error)))
    };
    let why = match send_to(to.clone().collect()).await {
        Ok(()) => return Ok(None),
        Err((true, why)) if mail.to.len() > 1 => why,
        Err((_, why)) => return Err(format!("{server}: {why}").into()),
    };
    // One colleague who has left must not keep the mail from all others.
    let mut refused = Vec::new();
    for address in to {
        if let Err((_, why)) = send_to(vec![address.clone()]).await {
            refused.push(format!("{address}: {why}"));
        }
    }
    match refused.len() {
        all if all == mail.to.len() => Err(format!("{server}: {why}").into()),
        some => Ok((some > 0).then(|| refused.join("; "))),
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
