//! A chat room whose history is in a table of its own. `tests/recipes` runs it, so here it is only compiled.

use cluster_durable::{Channel, Entity, HandlerError, Settings, Turn};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    number: i64,
    text: String,
}

struct Rooms;

impl Entity for Rooms {
    const CHANNEL: Channel = Channel(20);
    type State = VecDeque<Line>;
    type Request = String;
    /// The number of the new line.
    type Reply = i64;

    async fn handle(
        &self,
        turn: &mut Turn<Self>,
        recent: &mut VecDeque<Line>,
        text: String,
    ) -> Result<i64, HandlerError> {
        // PostgreSQL refuses a NUL in a text, so the archive would try such a line for ever.
        if text.len() > 2_000 || text.contains('\0') || turn.key().contains('\0') {
            return Err(HandlerError::rejected("the line is too long, or it or its room has a NUL"));
        }
        let number = recent.back().map_or(1, |last| last.number + 1);
        let line = Line { number, text };
        turn.send_to::<Archive>(turn.key().to_owned(), line.clone());
        recent.push_back(line);
        if recent.len() > 20 {
            recent.pop_front();
        }
        Ok(number)
    }
}

struct Archive {
    url: String,
}

impl Entity for Archive {
    const CHANNEL: Channel = Channel(21);
    type State = ();
    type Request = Line;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, (): &mut (), line: Line) -> Result<(), HandlerError> {
        self.insert(turn.key(), &line).await.map_err(|error| HandlerError::failed(format!("{error:?}")))
    }
}

impl Archive {
    async fn insert(&self, room: &str, line: &Line) -> Result<(), tokio_postgres::Error> {
        // In your program, take a connection from your pool instead.
        let (db, connection) = tokio_postgres::connect(&self.url, tokio_postgres::NoTls).await?;
        tokio::spawn(connection);
        let append = "INSERT INTO lines VALUES ($1, $2, $3) ON CONFLICT (room, number) DO NOTHING";
        db.execute(append, &[&room, &line.number, &line.text]).await?;
        let replace = "INSERT INTO last_lines VALUES ($1, $2, $3)
            ON CONFLICT (room) DO UPDATE SET number = $2, text = $3 WHERE last_lines.number < $2";
        db.execute(replace, &[&room, &line.number, &line.text]).await?;
        Ok(())
    }

    /// Pass these to the archive's `serve`, so that a backlog does not use up the database's connections.
    fn settings() -> Settings {
        let mut settings = Settings::default();
        settings.messages_at_once = 8;
        settings
    }
}
