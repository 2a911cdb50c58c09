//! What agents show and tell to the outside: the web page in a browser, the history, messages, traces and metrics.

mod browser;
#[path = "../support/story.rs"]
mod fixture;
mod history;
mod monitoring;
mod notifications;
mod page;
mod receivers;
