//! Thread that polls all sockets of the monitoring port.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use gnatsd_access::auth::client_network;
use gnatsd_access::http::{Request, Response};
use gnatsd_edge::listen::is_shut_down;
use gnatsd_host::logging::LimitedLog;
use rustix::event::{PollFd, PollFlags};

use super::connection::{Connection, Need};
use super::connection_limit::{Place, connections_max, oversized, replaceable};
use super::events::{Event, EventSender, Events, Outcome};
use super::login::{Logins, Verdict, unauthorized};
use super::silent::{SilentConnection, SilentConnections};
use super::site::{Effort, Site};
use super::stream::Buffers;
use super::workers::{Job, TOO_MANY_REQUESTS, Work, Workers, survive};

/// Delay after the first failed accept. It doubles with each further failure, up to
/// [`RETRY_DELAY_MAX`].
const RETRY_DELAY_MIN: Duration = Duration::from_millis(10);
/// Longest delay after a failed accept.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// Handle for the threads that serve the monitoring port.
pub struct Port(EventSender);

impl Port {
    /// Accepts connections from `listener`, in place of the previous one. Open connections stay.
    pub fn listen(&self, listener: TcpListener) {
        self.0.send(Event::Listener(listener));
    }
}

/// Serves `site` on three threads that run until the process exits.
///
/// # Errors
///
/// Returns an error if the process runs out of threads or file descriptors.
pub(in crate::monitor) fn serve(site: Arc<dyn Site>) -> io::Result<Port> {
    let events = Events::new()?;
    let port = Port(events.sender());
    let mut server = Server {
        workers: Workers::start(&site, &port.0)?,
        site,
        events,
        logins: Logins::default(),
        listener: None,
        retry: None,
        silent: SilentConnections::new(),
        open: Vec::new(),
        open_max: connections_max(),
        refusal_log: LimitedLog::default(),
        last_id: 0,
        buffers: None,
    };
    let builder = thread::Builder::new().name("monitor".to_owned());
    let run = move || {
        loop {
            server.turn();
        }
    };
    builder.spawn(run).map(|_| port)
}

/// State of the polling thread.
struct Server {
    site: Arc<dyn Site>,
    events: Events,
    workers: Workers,
    logins: Logins,
    listener: Option<TcpListener>,
    /// Time of the last failed accept, and the delay after it. `None` after a success.
    retry: Option<(Instant, Duration)>,
    silent: SilentConnections,
    open: Vec<Connection>,
    /// Maximum length of `open`.
    open_max: usize,
    /// Log for wrong credentials.
    refusal_log: LimitedLog,
    /// Id of the newest connection.
    last_id: u64,
    buffers: Buffers,
}

impl Server {
    /// Waits until there is work, and makes one step for each connection that can make one.
    fn turn(&mut self) {
        let now = Instant::now();
        let retry_at = self.retry.map(|(failed, delay)| failed + delay);
        let retry_at = retry_at.filter(|at| now < *at);
        let (mut watched, mut dues) = (Vec::new(), Vec::new());
        for connection in &self.open {
            if let Some((socket, due)) = connection.interest(now) {
                watched.push(socket);
                dues.push((connection.id, due));
            }
        }
        watched.push(self.events.poll_fd());
        let listener = self.listener.as_ref().filter(|_| retry_at.is_none());
        watched.extend(listener.map(|listener| PollFd::new(listener, PollFlags::IN)));
        let until = dues.iter().map(|(_, due)| *due).chain(retry_at).min();
        let (speaking, is_ready) = self.silent.wait(&watched, until);
        let now = Instant::now();
        for (&(id, due), &is_ready) in dues.iter().zip(&is_ready) {
            if is_ready || due <= now {
                self.serve(id, Server::step);
            }
        }
        if is_ready[dues.len()] {
            for event in self.events.take() {
                self.handle_event(event);
            }
        }
        for connection in speaking {
            self.admit(connection);
        }
        while let Some(at) = oversized(&self.places()) {
            self.open.remove(at);
        }
        if is_ready.get(dues.len() + 1) == Some(&true) {
            self.accept();
        }
    }

    fn accept(&mut self) {
        let Some(listener) = &self.listener else {
            return;
        };
        let error = match listener.accept() {
            Ok((stream, peer)) => {
                self.retry = None;
                if stream.set_nonblocking(true).is_err() {
                    return;
                }
                return self.silent.add(SilentConnection {
                    stream,
                    network: client_network(peer.ip()),
                    accepted: Instant::now(),
                });
            }
            Err(error) => error,
        };
        match error.kind() {
            // A connection that the client has already closed is not an error of the server.
            ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::ConnectionAborted => {}
            _ if is_shut_down(listener, &error) => self.listener = None,
            _ => {
                let delay = self.retry.map_or(RETRY_DELAY_MIN, |(_, delay)| delay * 2);
                let delay = delay.min(RETRY_DELAY_MAX);
                log::error!(
                    "Cannot accept a monitoring connection, trying again in {delay:?}: {error}"
                );
                self.silent.drop_oldest();
                self.retry = Some((Instant::now(), delay));
            }
        }
    }

    /// Starts to serve a connection that has data. At the limit, it replaces another one. If none
    /// can be replaced, it only gets a response that needs no worker, and is closed.
    fn admit(&mut self, new: SilentConnection) {
        if self.open.len() >= self.open_max
            && let Some(at) = replaceable(&self.places(), new.network, Instant::now())
        {
            self.open.remove(at);
        }
        self.last_id += 1;
        if let Ok(connection) = Connection::new(self.last_id, new, self.site.tls().as_ref()) {
            self.open.push(connection);
            self.serve(self.last_id, Server::step);
            self.open.truncate(self.open_max);
        }
    }

    fn places(&self) -> Vec<Place> {
        self.open.iter().map(Connection::place).collect()
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Listener(listener) => {
                // A connection that is reset before it is accepted would otherwise block.
                let _ = listener.set_nonblocking(true);
                (self.listener, self.retry) = (Some(listener), None);
            }
            Event::Done(id, outcome) => {
                self.workers.finish(id);
                self.serve(id, |server, at| server.resume(at, outcome));
            }
        }
    }

    /// Runs `work` with the index of a connection, if it is still open. Then passes on what the
    /// connection needs, until it must wait.
    fn serve(&mut self, id: u64, work: impl FnOnce(&mut Self, usize) -> Need) {
        let Some(at) = self.open.iter().position(|open| open.id == id) else {
            return;
        };
        let need = survive(|| match work(self, at) {
            Need::Handshake(session) => self.submit(at, Work::Handshake(session)),
            Need::Response(request) => self.check_login(at, request),
            need => need,
        });
        if !matches!(need, Some(Need::Nothing)) {
            self.open.remove(at);
        }
    }

    fn step(&mut self, at: usize) -> Need {
        self.open[at].step(&mut self.buffers)
    }

    /// Continues with a connection for which another thread has worked.
    fn resume(&mut self, at: usize, outcome: Outcome) -> Need {
        match outcome {
            Outcome::Handshake(session, step) => self.open[at].resume_handshake(session, &step),
            Outcome::Login(attempt, login) => {
                let verdict = Logins::finish(*attempt, &login, |r| self.site.login(r));
                self.answer(at, verdict)
            }
            Outcome::Response(response) => {
                self.open[at].respond(response);
                self.step(at)
            }
            Outcome::Failed => Need::Close,
        }
    }

    fn check_login(&mut self, at: usize, request: Request) -> Need {
        let Some(authenticator) = self.site.login(&request) else {
            return self.answer(at, Verdict::Granted(request));
        };
        let (connection, events) = (&self.open[at], self.events.sender());
        let id = connection.id;
        let done =
            move |attempt, login| events.send(Event::Done(id, Outcome::Login(attempt, login)));
        let verdict = self
            .logins
            .check(authenticator, request, connection.socket(), done);
        self.answer(at, verdict)
    }

    /// Starts the response to a request. Returns [`Need::Nothing`] or [`Need::Close`].
    fn answer(&mut self, at: usize, verdict: Verdict) -> Need {
        let format = self.open[at].format();
        let response = match verdict {
            // The connection counts as idle, so wrong passwords cannot occupy the port.
            Verdict::Pending => return Need::Nothing,
            Verdict::PendingGuess => {
                self.record_refused_login(at);
                return Need::Nothing;
            }
            Verdict::Refused(response) => response,
            Verdict::Wrong => {
                self.record_refused_login(at);
                unauthorized()
            }
            Verdict::Granted(request) => match self.site.effort(&request) {
                Effort::None => self.site.response(&request),
                _ if at >= self.open_max => Response::error(503, TOO_MANY_REQUESTS),
                effort => {
                    self.open[at].mark_busy();
                    return self.submit(at, Work::Page(Box::new(request), format, effort));
                }
            },
        };
        self.open[at].respond(response.encode(format).into());
        self.step(at)
    }

    /// Counts and logs a request with wrong credentials. The user name is left out, because it may
    /// be a mistyped password.
    fn record_refused_login(&mut self, at: usize) {
        self.site.record_refused_login();
        let connection = &self.open[at];
        let peer = connection.socket().peer_addr();
        let peer = peer.map_or_else(|_| connection.network.to_string(), |peer| peer.to_string());
        let line = format_args!("{peer} - Wrong credentials on the monitoring port");
        self.refusal_log
            .error(line, "logins on the monitoring port", Instant::now());
    }

    /// Queues work for a connection. Returns [`Need::Nothing`].
    fn submit(&mut self, at: usize, work: Work) -> Need {
        let connection = &self.open[at];
        self.workers.submit(Job {
            id: connection.id,
            socket: Arc::downgrade(connection.socket()),
            network: connection.network,
            queued: Instant::now(),
            work,
        });
        Need::Nothing
    }
}
