//! A slow call that shows its progress and can be cancelled. `tests/recipes` runs it, so here it is only compiled.

use cluster_durable::{Channel, Durable, Entity, HandlerError, Settings, Turn};
use futures_util::stream::{BoxStream, StreamExt};
use serde::{Deserialize, Serialize};
use std::io;
use std::time::Duration;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum Answer {
    #[default]
    New,
    Running(String),
    Done(String),
    Cancelled,
    Failed,
}

/// Let clients send only `Start` and `Cancel`, with a new key for each question.
#[derive(Serialize, Deserialize)]
enum Command {
    Start(String),
    Cancel,
    Draft(String),
    Finish(Option<String>),
}

struct Answers;

impl Entity for Answers {
    const CHANNEL: Channel = Channel(22);
    type State = Answer;
    type Request = Command;
    /// Whether the call should go on.
    type Reply = bool;

    async fn handle(&self, turn: &mut Turn<Self>, answer: &mut Answer, command: Command) -> Result<bool, HandlerError> {
        match (&*answer, command) {
            (Answer::New, Command::Start(question)) => {
                turn.send_to::<Calls>(turn.key().to_owned(), question);
                *answer = Answer::Running(String::new());
            }
            (Answer::New | Answer::Running(_), Command::Cancel) => *answer = Answer::Cancelled,
            (Answer::Running(_), Command::Draft(text)) => *answer = Answer::Running(text),
            (Answer::Running(_), Command::Finish(text)) => *answer = text.map_or(Answer::Failed, Answer::Done),
            _ => {}
        }
        Ok(matches!(answer, Answer::Running(_)))
    }
}

/// Your client, which turns a question into the pieces of its answer. Dropping the stream must end the call.
type Model = Box<dyn Fn(&str) -> BoxStream<'static, io::Result<String>> + Send + Sync>;

struct Calls {
    answers: Durable<Answers>,
    model: Model,
}

impl Entity for Calls {
    const CHANNEL: Channel = Channel(23);
    const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
    type State = ();
    type Request = String;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, (): &mut (), question: String) -> Result<(), HandlerError> {
        let should_call = turn.attempt() <= 3 && self.report(turn.key(), "").await;
        let text = if should_call { self.call(turn.key(), &question).await? } else { None };
        turn.send_to::<Answers>(turn.key().to_owned(), Command::Finish(text));
        Ok(())
    }
}

impl Calls {
    /// Returns `None` if the answer is no longer wanted, or is too long.
    async fn call(&self, key: &str, question: &str) -> io::Result<Option<String>> {
        let mut pieces = (self.model)(question);
        let mut text = String::new();
        loop {
            let next_report = tokio::time::Instant::now() + Duration::from_millis(500);
            while let Ok(piece) = tokio::time::timeout_at(next_report, pieces.next()).await {
                let Some(piece) = piece else { return Ok(Some(text)) };
                text.push_str(&piece?);
                // A result that does not fit into a message would fail the run, and so repeat the call.
                if text.len() > 60_000 {
                    return Ok(None);
                }
            }
            if !self.report(key, &text).await {
                return Ok(None);
            }
        }
    }

    /// Stores a draft, and returns whether to go on. An error ends no call, because the call would be billed again.
    async fn report(&self, key: &str, draft: &str) -> bool {
        self.answers.ask(key, Command::Draft(draft.into()), Duration::from_secs(2)).await.unwrap_or(true)
    }

    /// Pass these to the calls' `serve`, so that a planned move waits for the calls that are running.
    fn settings() -> Settings {
        let mut settings = Settings::default();
        settings.messages_at_once = 50;
        settings.message_drain_time = Self::MESSAGE_TIMEOUT + Duration::from_secs(5);
        settings
    }
}
