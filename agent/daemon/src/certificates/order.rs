//! One attempt at an ACME order (RFC 8555). The fronts answer its challenge by themselves, from the thumbprint.

use std::sync::Arc;
use std::time::Duration;

use groundswell_config::AcmeBinding;
use groundswell_protocol::backoff::Backoff;
use groundswell_protocol::certificates::{Cause, Certificate, ORDER_SECONDS_MAX};
use groundswell_settings::certificates::new_key;
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Error, HttpClient, Identifier, Key,
    NewOrder, Order, OrderStatus,
};
use rcgen::KeyPair;
use tokio::time::{sleep, timeout};

use super::authority::{Authority, Setback};
use super::binding::BoundAuthority;
use super::name::{Name, Unfinished};
use super::{Wanted, keys};

const POLL_PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
const UNAUTHORIZED: &str = "urn:ietf:params:acme:error:unauthorized";

/// Returns the certificate, and the order for [`close`].
pub(super) async fn place(
    name: &Arc<Name>,
    wanted: &Wanted,
    account_key: &str,
) -> Result<(Certificate, Order), Setback> {
    let authority = Authority::new(wanted, &name.machine.folder)?;
    let attempt = attempt(name, wanted, &authority, account_key);
    let outcome = timeout(Duration::from_secs(ORDER_SECONDS_MAX), attempt).await.unwrap_or_else(|_| {
        let why = format!("the CA has not finished the order within {ORDER_SECONDS_MAX} s");
        Err(Setback::new(Cause::Unreachable, why))
    });
    outcome.map_err(|setback| Setback { wait: authority.asked_wait(), ..setback })
}

/// Gives up the proof that the name is ours. With it, a front that retires could go on ordering for weeks.
pub(super) async fn close(mut order: Order) -> Result<(), Setback> {
    let mut authorizations = order.authorizations();
    if let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        authorization.deactivate().await?;
    }
    Ok(())
}

async fn attempt(
    name: &Arc<Name>,
    wanted: &Wanted,
    authority: &Authority,
    account_key: &str,
) -> Result<(Certificate, Order), Setback> {
    let account = register(name, wanted, authority, account_key).await?;
    let (mut order, key) = resume_or_begin(name, wanted, &account).await?;
    let request = keys::signing_request(&name.host, &key)?;
    let chain = complete(&mut order, authority, &request).await?;
    let certificate = keys::certificate(&name.host, &chain, &key).map_err(useless)?;
    Ok((certificate, order))
}

/// Finds the account of this key, or makes it. So an authority that has lost its accounts needs no repair.
async fn register(
    name: &Name,
    wanted: &Wanted,
    authority: &Authority,
    key: &str,
) -> Result<Account, Setback> {
    let key = KeyPair::from_pem(key)?.serialize_der();
    let account = match &wanted.binding {
        Some(binding) => {
            let _turn = name.machine.binding_turn.lock().await;
            find_or_bind(wanted, authority, binding, &key).await?
        }
        None => find_or_create(wanted, Box::new(authority.clone()), &key).await.map_err(account_setback)?,
    };

    if let Some(email) = &wanted.email {
        let contact = format!("mailto:{email}");
        let contacts = [contact.as_str()];
        // A certificate matters more than the address.
        if let Err(error) = account.update_contacts(&contacts).await {
            let setback = Setback::from(error);
            tracing::warn!("The address {email} is not registered: {setback}.");
        }
    }
    Ok(account)
}

async fn find_or_create(wanted: &Wanted, http: Box<dyn HttpClient>, key: &[u8]) -> Result<Account, Error> {
    let key = (Key::from_pkcs8_der(key.into())?, key.to_vec().try_into().map_err(Error::Str)?);
    let (account, _) =
        Account::builder_with_http(http).create_from_key(key, wanted.directory.clone()).await?;
    Ok(account)
}

/// Uses the binding only for an account that the authority does not know, so renewals outlast the binding's key.
async fn find_or_bind(
    wanted: &Wanted,
    authority: &Authority,
    binding: &AcmeBinding,
    key: &[u8],
) -> Result<Account, Setback> {
    let pair = (Key::from_pkcs8_der(key.into())?, key.to_vec().try_into().map_err(Error::Str)?);
    let builder = Account::builder_with_http(Box::new(authority.clone()));
    match builder.from_key(pair, wanted.directory.clone()).await.map_err(account_setback) {
        Ok((account, _)) => return Ok(account),
        Err(setback) if setback.cause == Cause::Refused && !setback.is_account_closed => {}
        Err(setback) => return Err(setback),
    }

    let bound = BoundAuthority::new(authority.clone(), binding, key, wanted.email.clone())?;
    find_or_create(wanted, Box::new(bound), key).await.map_err(|error| {
        let mut setback = Setback::from(error);
        if setback.cause == Cause::Refused {
            setback
                .why
                .push_str("; check `key_id` and `hmac_key` in [[acme_binding]], or get new ones from the CA");
        }
        setback
    })
}

fn account_setback(error: Error) -> Setback {
    let is_account_closed =
        matches!(&error, Error::Api(problem) if problem.r#type.as_deref() == Some(UNAUTHORIZED));
    Setback { is_account_closed, ..Setback::from(error) }
}

/// Returns an order, and the key that its certificate will have.
async fn resume_or_begin(
    name: &Arc<Name>,
    wanted: &Wanted,
    account: &Account,
) -> Result<(Order, String), Setback> {
    let follows = name.with_record(&wanted.directory, |record| record.issued_at());
    if let Some(unfinished) = name.read(|state| state.stored.unfinished.clone())
        && unfinished.follows == follows
        && unfinished.account_url == account.id()
    {
        match account.order(unfinished.url).await.map_err(Setback::from) {
            Ok(mut order) => {
                if order.state().status != OrderStatus::Invalid {
                    return Ok((order, unfinished.key));
                }
            }
            // The authority has forgotten it.
            Err(setback) if setback.cause == Cause::Refused => {}
            Err(setback) => return Err(setback),
        }
    }

    let key = new_key()?.serialize_pem();
    let identifiers = [Identifier::Dns(name.host.clone())];
    let order = account.new_order(&NewOrder::new(&identifiers)).await?;
    let unfinished = Unfinished {
        url: order.url().to_owned(),
        account_url: account.id().to_owned(),
        follows,
        key: key.clone(),
    };
    name.change(|state| state.stored.unfinished = Some(unfinished));
    name.save().await?;
    Ok((order, key))
}

/// Takes the order from any state to its end, and returns the chain.
async fn complete(order: &mut Order, authority: &Authority, request: &[u8]) -> Result<String, Setback> {
    if order.state().status == OrderStatus::Pending {
        ask_for_validation(order).await?;
    }
    let mut backoff = POLL_PAUSES;
    loop {
        let status = order.state().status;
        match status {
            OrderStatus::Pending | OrderStatus::Processing => {}
            OrderStatus::Ready => order.finalize_csr(request).await?,
            OrderStatus::Valid => {
                return order.certificate().await?.ok_or_else(|| useless("it has no certificate"));
            }
            OrderStatus::Invalid => return Err(why_invalid(order).await),
        }
        sleep(backoff.next_pause().max(authority.asked_poll_pause())).await;
        order.refresh().await?;
    }
}

async fn ask_for_validation(order: &mut Order) -> Result<(), Setback> {
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::Http01);
        let mut challenge = challenge.ok_or_else(|| useless("it offers no challenge over HTTP"))?;
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// The challenge's error says most, such as which address was tried.
async fn why_invalid(order: &mut Order) -> Setback {
    let general = order.state().error.clone();
    let mut authorizations = order.authorizations();
    if let Some(Ok(authorization)) = authorizations.next().await
        && let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.clone())
    {
        let mut setback = Setback::from(problem);
        setback.why.push_str("; it must reach an ingress on port 80, at each address of the name");
        return setback;
    }
    general.map_or_else(|| useless("it calls the order invalid, and gives no reason"), Setback::from)
}

pub(super) fn useless(why: &str) -> Setback {
    Setback::new(Cause::Refused, format!("the CA's answer is unusable: {why}"))
}
