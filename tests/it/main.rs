//! Integration tests of the server program. There is one module for each feature.

mod accounts;
mod callout;
mod cluster;
mod config;
mod connections;
mod gateways;
mod jetstream;
mod leaves;
mod logging;
mod memory;
mod monitoring;
mod mqtt;
mod operator;
mod protocol;
mod protocol_hostile;
mod reload;
mod security;
mod shards;
mod slow;
mod startup;
mod stop;
mod streams_soak;
mod system;
mod walls;
mod websocket;
