//! The turns of a stream while a client sends its backup.
//!
//! During a restore the stream is empty and detached. It only reserves its name and subjects.

mod upload;

use std::pin::pin;
use std::rc::Rc;

use self::upload::Step;
pub(crate) use self::upload::{Order, Restore};
use crate::api::{ApiError, Request, StreamEvent, StreamInfo};
use crate::files::Trust;
use crate::runtime::catch_panic;
use crate::services::Caller;
use crate::stream::{Command, Failure, Item, Stream};

impl Restore {
    /// Answers the request for a restore that announces `bytes` of messages. Returns `None` if that
    /// is refused, which ends the stream.
    pub(crate) fn start(
        stream: &mut Stream,
        caller: Caller,
        bytes: u64,
        order: Option<Rc<Order>>,
    ) -> Option<Self> {
        let account = stream.account().clone();
        let task = stream.task();
        let restore = Self::new(account, stream.contents().config(), task, &caller, order);
        let answer = restore
            .invite(bytes, stream.gate())
            .inspect_err(|_| stream.end());
        let restore = answer.is_ok().then_some(restore);
        let answer = answer.and_then(|body| caller.success(&body));
        stream.gate().answer(caller, answer);
        restore
    }

    /// Handles the input of the restore, and leaves the rest to a turn of the stream. Returns the
    /// restore if it goes on.
    pub(crate) async fn turn(mut self, stream: &mut Stream) -> Option<Self> {
        let mut others = Vec::new();
        let result = catch_panic(pin!(self.advance(stream, &mut others))).await;
        let rest = match result.unwrap_or_else(|panic| Some(Err(stream.contain(panic)))) {
            Some(result) => {
                self.conclude(result, stream.gate());
                None
            }
            None => Some(self),
        };
        stream.mailbox().put_back(others);
        stream.turn().await;
        rest
    }

    /// Returns the result if the restore ends. Commands for the stream itself go to `others`.
    async fn advance(
        &mut self,
        stream: &mut Stream,
        others: &mut Vec<Command>,
    ) -> Option<Result<StreamInfo, ApiError>> {
        let result = match self
            .handle_input(stream, others)
            .await
            .map_or_else(Step::Fail, |()| self.next_step())
        {
            Step::Wait => return None,
            Step::Fail(error) => Err(error),
            Step::Unpack(_only_one) => self.fill(stream).await.map_err(|it| it.split().0),
        };
        let name = stream.contents().name();
        match &result {
            Ok(info) => {
                log::info!("{name} is restored with {} message(s)", info.state.messages);
                if !self.is_ordered() {
                    stream.attach();
                }
                stream.gate().advise(StreamEvent::Created);
            }
            Err(error) => {
                log::warn!("{name} is not restored: {error}");
                match self.discard(stream.contents().directory()).await {
                    Ok(()) => stream.end(),
                    Err(error) => stream.go_offline(error.to_string()),
                }
            }
        }
        Some(result)
    }

    /// Empties the mailbox, unless an error ends the restore.
    async fn handle_input(
        &mut self,
        stream: &mut Stream,
        others: &mut Vec<Command>,
    ) -> Result<(), ApiError> {
        let mut result = Ok(());
        while result.is_ok() && !stream.mailbox().is_empty() {
            for item in stream.mailbox().take().drain() {
                match item {
                    Item::Message(..) if result.is_err() => {}
                    Item::Message(_, message) => {
                        result = self.receive(message, stream.gate()).await
                    }
                    Item::Command(command) => match *command {
                        Command::Api(caller, request) if result.is_ok() => {
                            let error = match request {
                                Request::StreamCreate(_) => ApiError::STREAM_NAME_IN_USE,
                                _ => ApiError::STREAM_NOT_FOUND,
                            };
                            stream.gate().answer(caller, Err(error));
                        }
                        // The link of the restore is about to close.
                        Command::Attach | Command::Dismiss(_) | Command::Drain | Command::Stop => {
                            result = result.and(Err(ApiError::TEMPORARILY_UNAVAILABLE));
                            others.push(*command);
                        }
                        _ => others.push(*command),
                    },
                }
            }
            stream.flush();
        }
        result
    }

    /// Unpacks the complete archive into the stream.
    async fn fill(&self, stream: &mut Stream) -> Result<StreamInfo, Failure> {
        let (unpacked, files) = self.unpack(stream.contents().definition()).await?;
        if let Some((directory, found)) = files {
            stream.recover(directory, found, Trust::AsTheyAre).await;
            stream.health().check_changeable()?;
        }
        self.take_over(unpacked, stream.contents()).await?;
        Ok(stream.info().await?)
    }
}
