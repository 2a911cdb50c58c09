//! Checks where a registry would have its login sent.
//!
//! A registry's answer to `/v2/` names the service that exchanges a password for a token. `oci-client` believes that
//! answer whichever host gave it, and sends the password there even without TLS.

use http_auth::ChallengeParser;
use oci_client::client::{ClientConfig, ClientProtocol};
use oci_client::errors::OciDistributionError as Error;
use reqwest::Url;
use reqwest::header::WWW_AUTHENTICATE;

use super::logins;

/// Asks the registry without a login. Returns why none may be sent, or `None` if it may.
pub(super) async fn objection(registry: &str, config: &ClientConfig) -> Result<Option<String>, Error> {
    let scheme = if matches!(config.protocol, ClientProtocol::Http) { "http" } else { "https" };
    let client = client_like(registry, config)?;
    let request = client.get(format!("{scheme}://{registry}/v2/")).build()?;
    let asked = request.url().origin();
    let answer = client.execute(request).await?;

    let answered = answer.url().origin();
    if answered != asked {
        return Ok(Some(format!(
            "it redirects to {}, which does not get yours",
            answered.ascii_serialization()
        )));
    }
    if answer.status().is_server_error() || answer.status() == reqwest::StatusCode::TOO_MANY_REQUESTS {
        // This says nothing of what it will answer next.
        let code = answer.status().as_u16();
        return Err(Error::ServerError { code, url: answer.url().to_string(), message: String::new() });
    }

    let header = answer.headers().get(WWW_AUTHENTICATE).and_then(|value| value.to_str().ok());
    if header.is_some_and(names_service_without_tls) && !logins::is_insecure(registry) {
        return Ok(Some("it asks for yours without TLS, which needs `insecure-registries`".to_owned()));
    }
    Ok(None)
}

/// Returns a client that reaches the registry as `oci-client` does with `config`.
fn client_like(registry: &str, config: &ClientConfig) -> Result<reqwest::Client, Error> {
    let mut builder = reqwest::Client::builder()
        .user_agent(config.user_agent)
        .tls_danger_accept_invalid_certs(config.accept_invalid_certificates);
    for certificate in &config.extra_root_certificates {
        builder = builder.tls_certs_merge([reqwest::Certificate::try_from(certificate)?]);
    }
    if let Some(timeout) = config.connect_timeout {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(timeout) = config.read_timeout {
        builder = builder.read_timeout(timeout);
    }
    if logins::is_on_this_machine(registry) {
        builder = builder.no_proxy();
    }
    Ok(builder.build()?)
}

fn names_service_without_tls(header: &str) -> bool {
    let challenges = ChallengeParser::new(header).filter_map(Result::ok);
    challenges
        .filter(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))
        .flat_map(|challenge| challenge.params)
        .filter(|(name, _)| name.eq_ignore_ascii_case("realm"))
        .any(|(_, realm)| Url::parse(&realm.to_unescaped()).is_ok_and(|url| url.scheme() != "https"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_service_without_tls_is_noticed() {
        assert!(names_service_without_tls(r#"bearer service="a",Realm="HTTP://auth.test/token""#));
        assert!(!names_service_without_tls(r#"Bearer realm="https://auth.test/token",service="http://a""#));
        assert!(!names_service_without_tls(r#"Basic realm="http://registry.test""#));
    }
}
