//! The write set of a *turn*, which is one key's handling of one request or message. The journal adds it to its shard's
//! next commit, so it applies as a whole or not at all. A new kind of effect needs a field here, its share of `weight`,
//! and a step in `Journal::stage`.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::encoding::format::ROW_OVERHEAD;
use crate::encoding::message_id::Sender;
use crate::encoding::record::StoredState;
use crate::encoding::trace::Trace;
use crate::entity::erased::StateChange;
use crate::store::{Group, Message, Position, Receipt};

#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// The `Entity::VERSION` of the new state, and of the messages within the group.
    pub(crate) version: u32,
    pub(crate) state: StateChange,
    /// An unchanged state that is to stay in memory until the commit, because requests wait for it.
    pub(crate) pinned: Option<StoredState>,
    /// The request's id, and the reply to remember under it.
    pub(crate) receipt: Option<(Bytes, Receipt)>,
    /// Whether erasing the key also empties that receipt, which holds for an id that the user has chosen.
    pub(crate) is_receipt_erasable: bool,
    pub(crate) withdrawn: Vec<Withdrawal>,
    pub(crate) sent: Vec<NewMessage>,
    /// The trace that the new messages continue.
    pub(crate) trace: Option<Trace>,
    /// The row of the message that the turn has handled, which is deleted.
    pub(crate) consumed: Option<Position>,
    /// The new row of that message, if it is to be tried again.
    pub(crate) postponed: Option<Message>,
}

/// Pending messages of the key that must no longer run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Withdrawal {
    /// Named timers, by the prefixes of their ids. They come together, so that a turn passes the key's other messages once.
    Timers(BTreeSet<Bytes>),
    /// A message that an operator has dropped or run, by its id. The turn also consumes its row.
    Message(Bytes),
    /// An erasure, which also empties the key's receipts.
    All,
}

/// A message that has no id yet. The journal makes that from the number of the turn.
#[derive(Debug)]
pub(crate) struct NewMessage {
    pub(crate) kind: MessageKind,
    pub(crate) forward: Option<Forward>,
    /// The receiver's shard.
    pub(crate) shard: u32,
    pub(crate) key: String,
    /// In milliseconds since 1970.
    pub(crate) due: u64,
    pub(crate) value: Bytes,
}

#[derive(Debug)]
pub(crate) enum MessageKind {
    /// The message is due at once. With a sender, it waits for that sender's earlier ones even if they fail.
    Plain(Option<Sender>),
    /// The message is due at a set time.
    Timer,
    /// This holds the prefix of the id, which stands for the timer's name.
    NamedTimer(Bytes),
}

/// Says that a message is for another group.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Forward {
    /// The id of the sender's group, which keeps its messages' ids apart from those of the receiver's own.
    pub(crate) from: u32,
    pub(crate) to: Group,
    /// The receiver's `Entity::VERSION`.
    pub(crate) version: u32,
}

impl Effects {
    /// Replaces the row of a message, and does nothing else.
    pub(crate) fn replacing(position: &Position, message: Message) -> Self {
        Self { consumed: Some(position.clone()), postponed: Some(message), ..Self::default() }
    }

    pub(crate) fn changes_nothing(&self) -> bool {
        self.state == StateChange::Keep && self.sent.is_empty() && self.consumed.is_none() && self.withdrawn.is_empty()
    }

    /// The bytes that the turn takes of its commit's budget.
    pub(crate) fn weight(&self) -> usize {
        let state = if let StateChange::Write(value) = &self.state { value.len() } else { 0 };
        let pinned = self.pinned.as_ref().map_or(0, StoredState::len);
        let receipt = self.receipt.as_ref().map_or(0, |(_, receipt)| receipt.body.len());
        let postponed = self.postponed.as_ref().map_or(0, |message| message.body.len());
        let sent: usize = self.sent.iter().map(|message| message.value.len()).sum();
        let rows = |withdrawal: &Withdrawal| if let Withdrawal::Timers(names) = withdrawal { names.len() } else { 1 };
        let withdrawn: usize = self.withdrawn.iter().map(rows).sum();
        ROW_OVERHEAD * (1 + self.sent.len() + withdrawn) + state + pinned + receipt + postponed + sent
    }
}
