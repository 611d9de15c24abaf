//! The sessions of MQTT clients.

mod config;

pub use config::MqttConfig;
