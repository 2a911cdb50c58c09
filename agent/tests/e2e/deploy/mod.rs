//! `swell init`, `swell deploy` and what follows them, on real agents that take any component.

mod acme;
mod compose_images;
mod deploying;
mod environments;
mod front_ends;
mod fronts;
mod gpus;
mod judging;
mod labels;
mod migrations;
mod naming;
mod neighbours;
mod own_certificates;
mod platforms;
mod processes;
mod project;
mod project_state;
mod purging;
mod recovering;
mod registries;
mod replicas;
mod schedules;
mod showing;
mod switches;
mod takeover;
mod variables;
