//! What a stream without a group does before its first turn: it creates its files, or reads them.

use std::io;
use std::pin::pin;

use crate::api::{ApiError, StreamEvent, StreamInfo};
use crate::contents::Contents;
use crate::files::{self, Builder, Directory, Found, Trust};
use crate::runtime::{Panic, catch_panic};
use crate::services::Caller;
use crate::stream::{Failure, Stream};

/// Writes the directory of a new stream, and answers the request for it.
pub(crate) async fn create(stream: &mut Stream, caller: Caller) {
    let created = catch_panic(pin!(try_to_create(stream))).await;
    let answer = match created {
        Ok(Ok(info)) => caller.success(&info),
        Ok(Err(failure)) => {
            stream.end();
            Err(failure.split().0)
        }
        Err(panic) => Err(stream.contain(panic)),
    };
    stream.gate().answer(caller, answer);
}

async fn try_to_create(stream: &mut Stream) -> Result<StreamInfo, Failure> {
    let last = stream.contents().config().first_seq.saturating_sub(1);
    if let Some(directory) = stream.contents().directory() {
        let found = create_files(stream.contents(), directory.clone(), last).await?;
        stream.recover(directory, Ok(found), Trust::AsTheyAre).await;
    }
    stream.contents().skip_to(last, 0);
    stream.attach();
    stream.gate().advise(StreamEvent::Created);
    Ok(StreamInfo {
        did_create: true,
        ..stream.info().await?
    })
}

/// Reads the files of a stream at the start of the server. `opened` is the result of the job
/// that has read its journal.
pub(super) async fn load(
    stream: &mut Stream,
    directory: Directory,
    opened: Result<io::Result<Found>, Panic>,
) {
    let loaded = match opened {
        Ok(found) => catch_panic(pin!(stream.recover(directory, found, Trust::AfterSync))).await,
        Err(panic) => Err(panic),
    };
    if let Err(panic) = loaded {
        stream.contain(panic);
    }
}

/// Writes and opens the files of an empty stream whose last sequence is `last`.
async fn create_files(
    contents: &Contents,
    directory: Directory,
    last: u64,
) -> Result<Found, ApiError> {
    let definition = contents.definition();
    let job = contents.runtime().spawn(move |disk| {
        Builder::new(disk, directory.clone(), definition)?.finish(last, 0)?;
        files::open(disk, &directory, Trust::AsTheyAre)
            .inspect_err(|_| drop(directory.delete(disk)))
    });
    job.wait().await.map_err(|error| {
        log::error!("{} cannot be created: {error}", contents.name());
        ApiError::stream_create(error.kind())
    })
}
