//! All streams of a server.

use crate::interface::{Input, Nanos, Options, Output, Phase, Report, ReportRequest, Setup};

/// All streams and consumers of a server. They stay on the thread that has created them.
pub struct Streams {
    phase: Phase,
    _local: std::marker::PhantomData<std::rc::Rc<()>>,
}

impl Streams {
    /// Creates the streams. The first step starts to load them.
    pub fn new(_setup: Setup, _options: Options) -> Self {
        Self {
            phase: Phase::Running,
            _local: std::marker::PhantomData,
        }
    }

    /// Handles and removes all of `input`, and works for a few milliseconds at most. `now` must not
    /// go back.
    pub fn step(&mut self, _now: Nanos, input: &mut Vec<Input>, _output: &mut Output) {
        for input in input.drain(..) {
            match input {
                Input::Drain => self.phase = Phase::Drained,
                Input::Stop => self.phase = Phase::Stopped,
                _ => {}
            }
        }
    }

    /// Returns the phase after the last step.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the state for monitoring.
    pub fn report(&self, _request: &ReportRequest) -> Report {
        Report::default()
    }
}
