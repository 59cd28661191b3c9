//! What a client's link knows of its lifeline. `pool::client_lifelines` admits it on the server, and `client::lifeline`
//! holds it.

use cluster_lifeline::Keys;
use cluster_transport::{CloseCode, Connection};

use super::Link;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LifelineState {
    /// No task holds a lifeline for this link, or tries to.
    Unwanted,
    Missing,
    Held,
    /// The lifeline has reported the exit of the process.
    ProcessEnded,
    /// The process has been silent since, so the link is closed.
    EndConfirmed,
}

/// The labels of the question's key and the answer's, which are part of the wire format.
const LABELS: [&str; 2] = ["cluster client lifeline question", "cluster client lifeline answer"];

/// Both ends of a connection derive the same keys from it, and no one else can.
pub(crate) fn keys_of(connection: &dyn Connection) -> Option<Keys> {
    let [question, answer] = LABELS.map(|label| connection.secret(label));
    Some(Keys { question: question?, answer: answer? })
}

impl Link {
    /// The keys of the link's lifeline, if the server offers one. Only the first caller gets them.
    pub(crate) fn claim_lifeline(&self) -> Option<Keys> {
        if !self.remote().offers_lifelines {
            return None;
        }
        let keys = keys_of(self.connection())?;
        let mut state = self.0.lifeline.lock();
        (*state == LifelineState::Unwanted).then(|| {
            *state = LifelineState::Missing;
            keys
        })
    }

    pub(crate) fn lifeline(&self) -> LifelineState {
        *self.0.lifeline.lock()
    }

    pub(crate) fn wants_lifeline(&self) -> bool {
        self.lifeline() != LifelineState::Unwanted
    }

    pub(crate) fn note_lifeline(&self, state: LifelineState) {
        *self.0.lifeline.lock() = state;
    }

    /// Winds the link down, and does not close it yet: a firewall can forge the report, and then the calls in flight finish.
    pub(crate) fn note_process_ended(&self) {
        self.wind_down(CloseCode::DONE);
        self.note_lifeline(LifelineState::ProcessEnded);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_labels_are_those_of_0_9_0() {
        assert_eq!(super::LABELS, ["cluster client lifeline question", "cluster client lifeline answer"]);
    }
}
