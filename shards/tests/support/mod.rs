//! Shared code of the runtime's tests: a service that runs closures, pairs of connected sockets,
//! and measurements of the process.

// Each test binary uses only a part of this module.
#![allow(dead_code, unused_imports, unused_macros)]

use std::cell::RefCell;
use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use gnatsd_shards::{
    Config, DriverChoice, Handle, Io, Next, Ready, Runtime, Service, ShardId, Token, start,
};
use rustix::process::{Resource, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// Creates two tests for each given function, one per I/O driver. The function takes a
/// [`DriverChoice`].
macro_rules! on_both_drivers {
    ($($name:ident),* $(,)?) => {
        mod uring {
            $(#[test] fn $name() {
                if crate::support::has_uring() {
                    super::$name(gnatsd_shards::DriverChoice::Uring);
                }
            })*
        }
        mod epoll {
            $(#[test] fn $name() { super::$name(gnatsd_shards::DriverChoice::Epoll); })*
        }
    };
}
pub(crate) use on_both_drivers;

/// Timeout for all operations in these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// State available to the closures run by a [`Script`] test service.
#[derive(Default)]
pub(crate) struct State {
    /// Streams that are attached to the shard, by token index.
    pub(crate) streams: Vec<Option<(Token, Rc<TcpStream>)>>,
    /// All socket notifications received so far.
    pub(crate) ready: Vec<Ready>,
    /// Whether the test service leaves readiness events uncollected.
    pub(crate) ignores_ready: bool,
    /// What the shard does after each event loop iteration. If `None`, it sleeps with no deadline.
    pub(crate) next: Option<Next>,
    /// Closure to run once in the next event loop iteration, after control messages are handled and
    /// before the shard sleeps.
    pub(crate) in_turn: Option<Box<dyn FnOnce() + Send>>,
    pub(crate) turns: u64,
}

impl State {
    /// Attaches a stream to the shard and stores it.
    pub(crate) fn attach(&mut self, io: &mut dyn Io, stream: TcpStream) -> Token {
        stream.set_nonblocking(true).unwrap();
        let stream = Rc::new(stream);
        let token = io.attach(Rc::clone(&stream)).unwrap();
        if self.streams.len() <= token.index() {
            self.streams.resize_with(token.index() + 1, || None);
        }
        self.streams[token.index()] = Some((token, stream));
        token
    }

    pub(crate) fn stream(&self, token: Token) -> &TcpStream {
        &self.streams[token.index()].as_ref().unwrap().1
    }

    /// Shuts down a stream, detaches it from the shard and closes it.
    pub(crate) fn close(&mut self, io: &mut dyn Io, token: Token) {
        let (token, stream) = self.streams[token.index()].take().unwrap();
        let _ = stream.shutdown(std::net::Shutdown::Both);
        io.detach(token);
    }
}

/// Closure that a test runs on a shard.
pub(crate) type Step = Box<dyn FnOnce(&mut State, &mut dyn Io) + Send>;

/// Test service that runs the closures it receives as control messages.
#[derive(Default)]
pub(crate) struct Script(State);

impl Service for Script {
    type Control = Step;
    type Batch = ();

    fn control(&mut self, io: &mut impl Io, step: Step) {
        step(&mut self.0, io);
    }

    fn turn(&mut self, io: &mut impl Io) -> Next {
        self.0.turns += 1;
        if let Some(in_turn) = self.0.in_turn.take() {
            in_turn();
        }
        if !self.0.ignores_ready {
            io.take_ready(&mut self.0.ready);
        }
        self.0.next.unwrap_or(Next::Park(None))
    }
}

/// Runs closures on a shard and returns their results.
pub(crate) trait RunStep {
    fn run<R: Send + 'static>(
        &self,
        step: impl FnOnce(&mut State, &mut dyn Io) -> R + Send + 'static,
    ) -> R;

    /// Runs `step` on the shard repeatedly until it returns `Some`.
    fn wait_for<R: Send + 'static>(
        &self,
        step: impl Fn(&mut State, &mut dyn Io) -> Option<R> + Send + Clone + 'static,
    ) -> R {
        let end = Instant::now() + TIMEOUT;
        loop {
            let attempt = step.clone();
            if let Some(answer) = self.run(move |state, io| attempt(state, io)) {
                return answer;
            }
            assert!(Instant::now() < end, "waited in vain");
            std::thread::yield_now();
        }
    }
}

impl RunStep for Handle<Step> {
    fn run<R: Send + 'static>(
        &self,
        step: impl FnOnce(&mut State, &mut dyn Io) -> R + Send + 'static,
    ) -> R {
        let (sender, answer) = mpsc::channel();
        self.send(Box::new(move |state, io| {
            let _ = sender.send(step(state, io));
        }))
        .unwrap();
        answer
            .recv_timeout(TIMEOUT)
            .expect("no answer from the shard")
    }
}

pub(crate) fn config(shards: usize, driver: DriverChoice) -> Config {
    Config {
        shards,
        driver,
        pin: false,
        thread_name: "test".to_owned(),
        lanes: Vec::new(),
    }
}

/// Starts shards that run closures sent by the test.
pub(crate) fn script(shards: usize, driver: DriverChoice) -> Runtime<Step> {
    start(config(shards, driver), |_: ShardId, _| Script::default()).unwrap()
}

/// Stops the test shards and waits for them to exit.
pub(crate) fn stop(runtime: Runtime<Step>) {
    assert!(!runtime.wait_for_stop(Duration::ZERO), "the shards run");
    for handle in runtime.handles() {
        handle
            .send(Box::new(|state, _| state.next = Some(Next::Stop)))
            .unwrap();
    }
    assert!(runtime.wait_for_stop(Duration::from_secs(60)));
    runtime.join().unwrap();
}

/// Returns whether io_uring can be tested on this machine. If not, prints the reason.
pub(crate) fn has_uring() -> bool {
    match start(config(1, DriverChoice::Uring), |_: ShardId, _| {
        Script::default()
    }) {
        Ok(runtime) => {
            stop(runtime);
            true
        }
        Err(error) => {
            eprintln!("skipped: {error}");
            false
        }
    }
}

/// Returns `count` pairs of connected sockets: the server's end and the client's end.
pub(crate) fn pairs(count: usize) -> Vec<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    (0..count)
        .map(|_| {
            let peer = TcpStream::connect(address).unwrap();
            let (ours, _) = listener.accept().unwrap();
            ours.set_nodelay(true).unwrap();
            peer.set_nodelay(true).unwrap();
            (ours, peer)
        })
        .collect()
}

pub(crate) fn pair() -> (TcpStream, TcpStream) {
    pairs(1).remove(0)
}

/// Writes to a non-blocking socket until its send buffer and the peer's receive buffer are full.
/// Returns the number of bytes written.
pub(crate) fn fill(mut stream: &TcpStream) -> usize {
    let block = vec![7; 64 * 1024];
    let mut total = 0;
    // The system moves data to the other side for a short time.
    for _ in 0..10 {
        while let Ok(count) = stream.write(&block) {
            total += count;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    total
}

/// Raises the open-file limit as far as permitted and returns the new limit.
pub(crate) fn raise_nofile() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
    limit.current.unwrap_or(u64::MAX)
}

/// Returns the CPU time of the whole process.
pub(crate) fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(
        u64::try_from(time.tv_sec).unwrap(),
        u32::try_from(time.tv_nsec).unwrap(),
    )
}

/// Returns the resident memory of this process, in bytes.
pub(crate) fn resident_bytes() -> u64 {
    let statm = fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = statm.split(' ').nth(1).unwrap().parse().unwrap();
    pages * u64::try_from(rustix::param::page_size()).unwrap()
}

/// Returns the number of entries in a directory such as `/proc/self/fd`.
pub(crate) fn entries(directory: &str) -> usize {
    fs::read_dir(directory).unwrap().count()
}

/// Waits until `condition` returns `true`. The test fails after [`TIMEOUT`].
pub(crate) fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "never came true: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Echo server for tests. It keeps unsent data until the client reads.
#[derive(Default)]
pub(crate) struct Echo {
    connections: Vec<Option<RefCell<EchoConnection>>>,
    ready: Vec<Ready>,
    stopping: bool,
}

struct EchoConnection {
    stream: Rc<TcpStream>,
    pending: Vec<u8>,
}

pub(crate) enum EchoControl {
    Serve(TcpStream),
    Stop,
}

impl Echo {
    /// Performs one read and one write on a connection. Returns `false` if the connection is
    /// closed.
    fn serve(&self, io: &mut impl Io, token: Token) -> bool {
        use std::io::{ErrorKind, Read};
        let Some(connection) = &self.connections[token.index()] else {
            return true;
        };
        let connection = &mut *connection.borrow_mut();
        let mut stream = &*connection.stream;
        if connection.pending.is_empty() {
            let mut buffer = [0; 64 * 1024];
            match stream.read(&mut buffer) {
                Ok(0) => return false,
                Ok(count) => connection.pending.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return false,
            }
        }
        if !connection.pending.is_empty() {
            match stream.write(&connection.pending) {
                Ok(count) => drop(connection.pending.drain(..count)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return false,
            }
        }
        if connection.pending.is_empty() {
            io.arm_read(token);
        } else {
            io.arm_write(token);
        }
        true
    }
}

impl Service for Echo {
    type Control = EchoControl;
    type Batch = ();

    fn control(&mut self, io: &mut impl Io, message: EchoControl) {
        let EchoControl::Serve(stream) = message else {
            self.stopping = true;
            return;
        };
        stream.set_nonblocking(true).unwrap();
        let stream = Rc::new(stream);
        let token = io.attach(Rc::clone(&stream)).unwrap();
        io.arm_read(token);
        if self.connections.len() <= token.index() {
            self.connections.resize_with(token.index() + 1, || None);
        }
        self.connections[token.index()] = Some(RefCell::new(EchoConnection {
            stream,
            pending: Vec::new(),
        }));
    }

    fn turn(&mut self, io: &mut impl Io) -> Next {
        if self.stopping {
            return Next::Stop;
        }
        let mut ready = std::mem::take(&mut self.ready);
        io.take_ready(&mut ready);
        for Ready { token, .. } in ready.drain(..) {
            if !self.serve(io, token)
                && let Some(connection) = self.connections[token.index()].take()
            {
                let stream = connection.into_inner().stream;
                let _ = stream.shutdown(std::net::Shutdown::Both);
                io.detach(token);
            }
        }
        self.ready = ready;
        Next::Park(None)
    }
}
