//! Starts a link: validates the settings, builds the swarm, opens the listeners and spawns the task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_config::addresses::{node_of, parse_bootstrap};
use groundswell_protocol::identity::NodeId;
use libp2p::metrics::Registry;
use libp2p::{Multiaddr, Swarm, relay, swarm};
use tokio::sync::{Semaphore, mpsc, watch};

use super::address_book::AddressBook;
use super::behaviour::{Behaviour, PENDING_MAX, links_max};
use super::gate::Gate;
use super::identity::keypair;
use super::listeners::Listeners;
use super::peer_cache::PeerCache;
use super::peers::QueryKind;
use super::random::Random;
use super::settings::{
    COMMANDS_MAX, CONFIGURED_ADDRESSES_MAX, DATAGRAMS_MAX, EVENTS_MAX, INCOMING_PIECES_MAX, LinkError,
    LinkSettings, OUTGOING_BYTES_MAX,
};
use super::shared_overlay::SharedOverlay;
use super::strangers::Screening;
use super::swarm::{Channels, DeviceLinks, SwarmTask, SwarmTaskSetup};
use super::topics::Topics;
use super::traffic::TrafficCounters;
use super::usage::Usage;
use super::{Channel, IncomingPieces, Link, LinkEvent, SharedLink, frames, peers, pieces, transport};

/// libp2p's timeout for idle connections is so long that they stay open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(365 * 24 * 3600);

/// Does the work of [`Link::start`].
pub(super) async fn start(
    settings: LinkSettings,
) -> Result<(Link, mpsc::Receiver<LinkEvent>, IncomingPieces), LinkError> {
    check_counts(&settings)?;
    let bootstrap = parse_bootstrap(&settings.bootstrap)?;
    let keypair = keypair(settings.seed);
    let own = node_of(&keypair.public().to_peer_id()).expect("BUG: an ed25519 key is a node's");
    let random = Random::new().map_err(|error| LinkError::Setup(format!("no randomness: {error}")))?;
    let overlay = SharedOverlay::new(own, &settings)?;

    // Build the swarm and open its sockets. Nothing after that can fail.
    let mut registry = Registry::default();
    let topics = Topics::new(&settings.fleet);
    let mut gate = Gate::new(own, bootstrap.iter().map(|(node, _)| *node).collect());
    gate.join_handler.clone_from(&settings.join_handler);
    let (members, admitted) = watch::channel(None);
    let (check_in_sender, check_ins) = mpsc::channel(PENDING_MAX as usize);
    let (devices, device_links) = watch::channel(DeviceLinks::default());
    let screening =
        Screening::new(settings.join_handler.clone(), admitted.clone(), check_in_sender, settings.is_device);
    let (relay_transport, relay_client) = relay::client::new(keypair.public().to_peer_id());
    let behaviour = Behaviour::new(&keypair, gate, &topics, &settings, relay_client, &mut registry)?;
    let mut swarm = Swarm::new(
        transport::build(&keypair, &settings, relay_transport, screening, &mut registry)?,
        behaviour,
        keypair.public().to_peer_id(),
        swarm::Config::with_tokio_executor().with_idle_connection_timeout(IDLE_TIMEOUT).with_smart_dial(),
    );
    let (listeners, early_events) = Listeners::open(&mut swarm, &settings.listen).await?;

    let now = Instant::now();
    let peer_cache = settings.peer_cache.clone().map(|path| PeerCache::new(path, now));
    let book = initial_address_book(own, bootstrap, peer_cache.as_ref(), now);
    let send_budget = Arc::new(Semaphore::new(OUTGOING_BYTES_MAX));
    let streams = swarm.behaviour().streams.new_control();
    let usage = Usage::default();
    let counters = Arc::new(TrafficCounters::default());

    // These channels connect the task with the handle, the driver and the helper tasks.
    let (commands, from_driver) = mpsc::channel(COMMANDS_MAX);
    let (events, to_driver) = mpsc::channel(EVENTS_MAX);
    let (linked_sender, linked) = watch::channel(Arc::default());
    let (addresses_sender, addresses) = watch::channel(Arc::default());
    let (notices_sender, notices) = watch::channel(Arc::default());
    let (discovered_sender, discovered) = watch::channel(Vec::new());
    let (inbound, from_readers) = mpsc::channel(frames::INBOUND_MAX);
    let (exchange_sender, exchange_events) = mpsc::channel(1);
    let (pieces_sender, incoming_pieces) = mpsc::channel(INCOMING_PIECES_MAX);
    let (calls_sender, calls) = mpsc::channel(DATAGRAMS_MAX);
    let (watch_sender, signs_of_life) = mpsc::channel(DATAGRAMS_MAX);

    let mut task = SwarmTask::new(SwarmTaskSetup {
        swarm,
        own,
        fleet: topics.fleet().to_owned(),
        topics,
        links_target: if settings.is_device { 0 } else { settings.connections_target },
        is_device: settings.is_device,
        links_max: links_max(&settings),
        meter: settings.dialer.meter.clone(),
        book,
        usage: usage.clone(),
        peer_cache,
        overlay: overlay.clone(),
        listeners,
        random,
        counters: Arc::clone(&counters),
        channels: Channels {
            commands: from_driver,
            admitted,
            device_links,
            inbound: from_readers,
            exchange_events,
            exchange_sender: exchange_sender.clone(),
            events,
            linked: linked_sender,
            addresses: addresses_sender,
            notices: notices_sender,
            discovered: discovered_sender,
            datagrams: [(Channel::Calls, calls_sender), (Channel::Watch, watch_sender)].into(),
            send_budget: Arc::clone(&send_budget),
        },
    });
    task.set_announced(&settings.announce);
    for event in early_events {
        task.on_swarm_event(event);
    }

    // One helper task accepts the streams of each protocol.
    let incoming = |protocol| streams.clone().accept(protocol).expect("BUG: each protocol is accepted once");
    task.spawn_helper(frames::accept(incoming(frames::PROTOCOL), inbound, Arc::clone(&counters)));
    task.spawn_helper(peers::accept(incoming(peers::PROTOCOL), QueryKind::Any, exchange_sender.clone()));
    task.spawn_helper(peers::accept(incoming(peers::LOOKUP), QueryKind::Lookup, exchange_sender));
    task.spawn_helper(pieces::accept(incoming(pieces::PROTOCOL), usage.clone(), pieces_sender));
    tokio::spawn(task.run());

    let shared = SharedLink {
        own,
        commands,
        members,
        linked,
        addresses,
        notices,
        discovered,
        devices,
        check_ins: Some(check_ins).into(),
        dialer: settings.dialer,
        streams,
        usage,
        send_budget,
        overlay,
        datagrams: BTreeMap::from([(Channel::Calls, calls), (Channel::Watch, signs_of_life)]).into(),
        counters,
        registry,
    };
    Ok((Link { shared: Arc::new(shared) }, to_driver, incoming_pieces))
}

/// Fills an address book with the bootstrap peers, and with those that an earlier run has cached.
fn initial_address_book(
    own: NodeId,
    bootstrap: BTreeSet<(NodeId, Multiaddr)>,
    cache: Option<&PeerCache>,
    now: Instant,
) -> AddressBook {
    let mut book = AddressBook::new(own);
    for (node, address) in bootstrap {
        book.add_bootstrap(node, address, now);
    }
    for (node, addresses) in cache.into_iter().flat_map(PeerCache::saved) {
        book.add_cached(*node, addresses.iter().cloned(), now);
    }
    book
}

/// Refuses settings that list too many addresses.
fn check_counts(settings: &LinkSettings) -> Result<(), LinkError> {
    let lists =
        [("listen", &settings.listen), ("announce", &settings.announce), ("bootstrap", &settings.bootstrap)];
    match lists.into_iter().find(|(_, list)| list.len() > CONFIGURED_ADDRESSES_MAX) {
        Some((what, list)) => Err(LinkError::TooManyAddresses { what, count: list.len() }),
        None => Ok(()),
    }
}
