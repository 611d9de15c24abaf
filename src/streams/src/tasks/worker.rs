//! What a task owns between its turns.

use std::pin::Pin;

use crate::catalogue::Keeper;
use crate::interface::Nanos;
use crate::replica::{Conversion, Replica};
use crate::restore::Restore;
use crate::stream::Stream;

/// Future of one turn. It owns its worker, and returns it at the end.
pub(crate) type Turn = Pin<Box<dyn Future<Output = Option<Worker>>>>;

/// Puts a turn on the heap. With the allocation first, its kilobytes are not copied there.
#[inline(always)]
fn boxed<F: Future<Output = Option<Worker>> + 'static>(turn: impl FnOnce() -> F) -> Turn {
    let place = Box::new_uninit();
    let filled: Box<F> = Box::write(place, turn());
    Box::into_pin(filled)
}

/// The part that decides when a stream has its turn.
pub(crate) enum Driver {
    Restore(Box<Restore>),
    Replica(Box<Replica>),
    Catalogue(Box<Keeper>),
    Conversion(Box<Conversion>),
}

/// A stream, and its driver if it has one.
pub(crate) struct Worker {
    stream: Box<Stream>,
    driver: Option<Driver>,
}

impl Worker {
    pub(crate) fn new(stream: Box<Stream>, driver: Option<Driver>) -> Self {
        Self { stream, driver }
    }

    #[inline]
    pub(crate) fn stream(&self) -> &Stream {
        &self.stream
    }

    /// Lets a driver have the next turn, unless there is one.
    pub(crate) fn offer(&mut self, driver: Driver) {
        self.driver.get_or_insert(driver);
    }

    /// Returns when the worker needs a turn without new input.
    #[inline]
    pub(crate) fn next_timer(&self) -> Nanos {
        match &self.driver {
            None => self.stream.next_timer(),
            Some(Driver::Restore(restore)) => restore.timer(),
            Some(Driver::Replica(replica)) => replica.next_timer(),
            Some(Driver::Catalogue(keeper)) => keeper.next_timer(),
            Some(Driver::Conversion(_)) => 0,
        }
    }

    #[inline]
    pub(crate) fn turn(self) -> Turn {
        let mut stream = self.stream;
        match self.driver {
            None => boxed(|| async move {
                stream.turn().await;
                Some(Self::new(stream, None))
            }),
            Some(driver) => driver.turn(stream),
        }
    }
}

impl Driver {
    #[inline(never)]
    fn turn(self, mut stream: Box<Stream>) -> Turn {
        match self {
            Self::Replica(mut replica) => boxed(|| async move {
                replica.turn(&mut stream).await;
                Some(Worker::new(stream, Some(Self::Replica(replica))))
            }),
            Self::Catalogue(mut keeper) => boxed(|| async move {
                keeper.turn(&mut stream).await;
                Some(Worker::new(stream, Some(Self::Catalogue(keeper))))
            }),
            Self::Conversion(conversion) => boxed(|| async move {
                conversion.run(&mut stream).await;
                Some(Worker::new(stream, None))
            }),
            Self::Restore(restore) => boxed(|| async move {
                let rest = restore.turn(&mut stream).await;
                Some(Worker::new(stream, rest.map(|it| Self::Restore(it.into()))))
            }),
        }
    }
}
