//! The proxy before a program that opens its own port. It inherits the service's sockets, starts the program on ports of
//! its own, and stands between the two.
//!
//! To the runners it is a service like any other, so switches, shares and adoption need nothing special.
//!
//! A request goes from `connections::serve` to `Client::answer` in `forwarding`, and by `Upstream::send` to the program.
//! Its response comes back through a `counting::Tap`, which counts it in the [`control::Report`] for the agent.
//!
//! "Route" has two meanings. A [`control::Route`] is the agent's instruction where to send requests. A request's route
//! is its method and the pattern of its path, such as `GET /users/*`, by which requests are counted.
//!
//! | module | job |
//! |---|---|
//! | [`process`] | its start and its end, and those of the program or container |
//! | `connections` | accepts clients, and lets them go without losing a request |
//! | `relay`, `subscriptions` | pass TCP, WebSockets and event streams on, and end idle ones when clients wait |
//! | `sniffing` | tells HTTP from the rest, for `protocol = "auto"` |
//! | `forwarding` | one request: what is refused, its headers, its upgrade |
//! | `forwarded` | what the program is told about its client, and whose word counts |
//! | `escaping` | lets quotes in a query pass |
//! | [`model`] | requests for a model: A/B, shadow, and what the answers say |
//! | `counting`, `failures` | watches bodies on their way; finds errors that no status shows |
//! | `tickets`, `ledger`, `routes` | counts requests by route, also while they hang; which route a request has |
//! | `redirects` | finds redirects that loop, or lead to a missing page |
//! | `repeating`, `budget` | gives a request that the new version has failed to the old one |
//! | `activity` | what a client's connection is doing, and its limits on time |
//! | `upstream`, `translating`, `readiness` | connections to the program; HTTP/2 to 1; whether it serves yet |
//! | [`folder`] | a program of our own to stand behind it: a server for static files |
//! | `hashed`, [`kept`] | which files have a hash in their names; those of other versions |
//! | `files`, `compressing` | conditions and ranges; gzip |
//! | [`front`] | another process, before all of a machine's proxies: HTTPS, by name and path |
//! | `shared` | what all connections share |
//! | [`control`], [`distribution`], [`figures`] | what the agent and a proxy tell each other; a model's answers in a few numbers |
//!
//! # Invariants
//! - **The proxy is part of its service, not of the agent.** The agent only sends it routes, which expire.
//! - **The front knows only its table** (`front/table.rs`), a file in memory that the agent replaces. It runs as the service
//!   `_front` under the usual runners, with a new key at each boot. A proxy recognises it by a source address in
//!   127.83.87.0/24, and by the user who owns the connection.
//! - **Fronts tunnel connections to each other.** The second front connects to its service before it accepts, and then
//!   relays bytes. So it declines before an upload begins, nothing is buffered for a retry, and there is never a second hop.
//!   Each tunnel costs a handshake.
//! - **No file of an earlier version is served from that version's directory.** The agent requests each version's hashed
//!   files as an anonymous client would, and stores the responses (`kept/`).

#![cfg(target_os = "linux")]

mod activity;
mod budget;
mod compressing;
mod connections;
pub mod control;
mod counting;
pub mod distribution;
mod escaping;
mod failures;
pub mod figures;
mod files;
pub mod folder;
mod forwarded;
mod forwarding;
pub mod front;
mod hashed;
pub mod kept;
mod ledger;
pub mod model;
pub mod process;
pub mod readiness;
mod redirects;
mod relay;
mod repeating;
mod routes;
mod shared;
mod sniffing;
mod subscriptions;
#[cfg(test)]
mod tests;
mod tickets;
mod translating;
mod upstream;
