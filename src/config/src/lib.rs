//! Reads the command line and the configuration file, and returns the options of the server.
//!
//! These are the main modules:
//!
//! ```text
//! load                    command line to Outcome
//! file, flags, prepare    apply the file and the flags, then load certificates and users
//! dropped                 refuses a repeated key that takes a protection from a port
//! changes, ports          differences for a reload, and certificates and logins of each port
//! table, options/         definitions of all options
//! entries                 applies the entries of a block to its options
//! block                   Opt, the definition of one option
//! draft, settings         values while they are read, and the final Options
//! flag, cli               definition of one flag, and Go's rules for flags
//! url, values             conversion of single values
//! spelling                nearest name for a mistyped one
//! findings, error         errors and warnings
//! conf/                   parser for the configuration language
//! ```
//!
//! Each option is defined by one block below `options/`: its names, default, description, effect
//! and tests. A flag overrides the same setting in the file. This crate prints nothing and does
//! not end the process. It returns an [`Outcome`], and `main` acts on it.
//!
//! A module imports only modules of lower layers:
//!
//! ```text
//!   reference > load > file, flags, prepare > dropped > changes, ports, table, help_tls, digest >
//!   options > entries > block > draft > settings > flag > cli > url > values > spelling >
//!   findings > error > conf
//! ```
#![forbid(unsafe_code)]

mod block;
mod changes;
pub mod cli;
pub mod conf;
mod digest;
mod draft;
mod dropped;
mod entries;
mod error;
mod file;
mod findings;
mod flag;
mod flags;
mod help_tls;
mod load;
mod options;
mod ports;
mod prepare;
mod settings;
mod spelling;
mod table;
mod url;
mod values;

pub use changes::changes;
pub use error::{
    ClusterError, ConfigError, LoginError, PermissionError, Reason, TlsError, WebSocketError,
};
pub use flags::{flag_error, secret_values};
pub use load::{ConfigSource, Outcome, load, program_name};
pub use ports::{PortSettings, PortTls};
pub use prepare::Prepared;
pub use settings::{
    Advertise, Authorization, ClusterEntry, ClusterOptions, DefaultStore, GatewayOptions,
    HOST_DEFAULT, HandshakeFirst, JETSTREAM_API_LEVEL, JetStreamOptions, JwtSource, LeafOptions,
    MonitoringOptions, Options, PORT_DEFAULT, PORT_RANDOM, Pin, PortAddress, ProxyOptions,
    RemoteOptions, ResolverOptions, TlsOptions, UnservedStreams, UserEntry, VERSION,
    WebSocketOptions,
};
pub use url::Url;

#[cfg(test)]
mod reference;
#[cfg(test)]
mod test_support;
