//! Sends one mail by SMTP.

use lettre::address::Envelope;
use lettre::message::SinglePart;
use lettre::transport::smtp::Error;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{
    Certificate, CertificateStore, Tls, TlsParameters, TlsParametersBuilder,
};
use lettre::{Address, AsyncSmtpTransport, AsyncTransport, Tokio1Executor};
use percent_encoding::percent_decode_str;
use tokio::time::{Instant, timeout_at};

use crate::config::receivers::{Mail, SMTP_SCHEMES};
use crate::outbound::post::{SendError, TIMEOUT, host_of, parse_url};
use crate::outbound::secret::Secret;
use crate::outbound::tls;

type Transport = AsyncSmtpTransport<Tokio1Executor>;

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
    let mut transport = Transport::builder_dangerous(host).port(port).tls(security);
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
        why if why.contains("certificate") => tls::describe_failure(&why),
        why => why,
    }
}

/// Returns the addresses that were refused, if others were not.
pub(super) async fn send(
    mail: &Mail,
    (subject, text): (String, String),
) -> Result<Option<String>, SendError> {
    let (from, to) =
        (with_ascii_domain(&mail.from.email), mail.to.iter().map(|to| with_ascii_domain(&to.email)));
    let id = format!("<{:016x}@{}>", getrandom::u64().unwrap_or_default(), from.domain());
    let named = |name: &Option<String>, address| lettre::message::Mailbox::new(name.clone(), address);
    let head = lettre::Message::builder()
        .from(named(&mail.from.name, from.clone()))
        .subject(subject)
        .message_id(Some(id));
    let head =
        mail.to.iter().zip(to.clone()).fold(head, |head, (to, address)| head.to(named(&to.name, address)));
    let letter = head.singlepart(SinglePart::plain(text)).map_err(|error| error.to_string())?.formatted();

    let ((transport, server), deadline) = (transport(mail)?, Instant::now() + TIMEOUT);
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
