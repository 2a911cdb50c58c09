//! The web page of a fleet: HTML made on the server from what an agent's control API says.
//!
//! An agent serves it to show the fleet. `swell web` serves the same page beside an operator's key, and can also sign.
//!
//! | module | job |
//! |---|---|
//! | [`feed`] | asks the agent, once for all readers |
//! | [`releases`] | fetches the signed releases behind a status |
//! | [`page`] | each page as a pure function of that, through [`groundswell_explain::model`]; also the pages that are saved as files |
//! | [`access`] | tokens, client certificates and TLS; slows wrong tries down |
//! | [`operations`] | what it asks of `swell web`: plans, progress and logs; tickets, by which a form acts once |
//! | [`server`] | connections, routes, and the stream of changes |
//!
//! The page reads the control API like any other client, so it cannot delay a rollout.
//!
//! All text reaches HTML through `maud`, which escapes it. Links are relative, so a proxy may serve the page under a path.

pub mod access;
pub mod feed;
pub mod operations;
pub mod page;
pub mod releases;
pub mod server;

/// Returns 128 random bits as hexadecimal digits.
pub fn random_token() -> String {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).expect("BUG: every supported system has random bytes");
    data_encoding::HEXLOWER.encode(&bytes)
}
