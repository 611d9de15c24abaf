//! Starts JetStream, and keeps the process responsive while it loads its streams.

use std::borrow::Cow;
use std::time::Duration;

use crossbeam_channel::{Receiver, never, select, tick};
use gnatsd_config::Prepared;
use gnatsd_core::port::PortKind;
use gnatsd_host::logging::Log;
use gnatsd_streams::interface::Phase;
use log::error;

use super::Server;
use super::signals::Signal;
use crate::jetstream::{JetStream, Store};

/// Time after which a load counts as long, and between two notices to the service manager.
const NOTICE_INTERVAL: Duration = Duration::from_millis(500);
/// Notice that gives the start another 30 s.
const LOADING: &str = "EXTEND_TIMEOUT_USEC=30000000";

/// Fatal error after a panic of the stream thread that no single stream has contained.
pub(super) const FAILED: &str = "a thread of JetStream has failed";

/// Fatal error that follows the lines with the causes and their remedies.
const NOT_TAKEN_OVER: &str =
    "Can't start JetStream: the streams of nats-server cannot be taken over";

/// How the wait for the streams has ended.
pub(super) enum Load {
    /// Clients can be served. A signal may have asked for a reload meanwhile.
    Done { wants_reload: bool },
    /// A signal has asked the server to stop.
    Interrupted,
}

/// Opens the store if JetStream is enabled, and returns it with the configuration for the shards. A
/// member runs without streams if that fails, because its clients can use those of the others.
///
/// # Errors
/// Returns a fatal error message for the caller to log.
pub(super) fn open_store(
    prepared: &Prepared,
) -> Result<(Cow<'_, Prepared>, Option<Store>), String> {
    match prepared
        .options
        .jetstream
        .as_ref()
        .map(Store::open)
        .transpose()
    {
        Err(reason) if prepared.options.is_stream_member() => {
            error!("{reason}");
            let reduced = prepared.without_store().map_err(|all| all.join("; "))?;
            Ok((Cow::Owned(reduced), None))
        }
        store => Ok((Cow::Borrowed(prepared), store?)),
    }
}

impl Server {
    /// Starts JetStream if it is enabled, and waits until it serves its streams.
    ///
    /// # Errors
    /// Returns a fatal error message for the caller to log.
    pub(super) fn load_streams(
        &mut self,
        prepared: &Prepared,
        store: Option<Store>,
        log: &Log,
    ) -> Result<Load, String> {
        let mut wants_reload = false;
        let Some(store) = store else {
            return Ok(Load::Done { wants_reload });
        };
        let name = &self.config.engine.info.server_name;
        let shards = self.runtime.handles();
        let jetstream = JetStream::start(store, prepared, name, shards)?;
        self.monitor.health().watch_streams(jetstream.handle());
        self.jetstream = Some(jetstream);
        let (phases, notices) = (self.stream_phases(), tick(NOTICE_INTERVAL));
        loop {
            select! {
                recv(phases) -> phase => return match phase {
                    Ok(Phase::Stopped) => Err(NOT_TAKEN_OVER.into()),
                    Ok(_) => Ok(Load::Done { wants_reload }),
                    Err(_) => Err(FAILED.into()),
                },
                recv(self.signals) -> signal => match signal {
                    Ok(Signal::Hangup) => wants_reload = true,
                    Ok(Signal::User1) => log.reopen(),
                    _ => return Ok(Load::Interrupted),
                },
                recv(self.runtime.failures()) -> failure => {
                    return Err(failure.map_or("a shard has ended".into(), |it| it.to_string()));
                }
                recv(notices) -> _ => {
                    self.notify_with_status(LOADING);
                    let is_monitor = |kind| kind == PortKind::Monitor;
                    self.listeners.serve(is_monitor, &mut self.acceptors, &prepared.ports)?;
                }
            }
        }
    }

    /// Returns the channel of [`JetStream::wanted_accounts`], or one that stays silent.
    pub(super) fn wanted_accounts(&self) -> Receiver<String> {
        self.jetstream
            .as_ref()
            .map_or_else(never, |it| it.wanted_accounts().clone())
    }

    /// Returns the channel of [`JetStream::phases`], or one that stays silent.
    pub(super) fn stream_phases(&self) -> Receiver<Phase> {
        self.jetstream
            .as_ref()
            .map_or_else(never, |it| it.phases().clone())
    }
}
