//! Appends to one member, several at a time. Each is a request of its own, and the replies are passed on in order.
//!
//! Whatever must be sent again only ends the pipeline: openraft begins the next one behind the last acknowledged entry.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesOrdered};
use futures_util::{FutureExt, StreamExt};
use openraft::alias::{LogIdOf, WatchReceiverOf};
use openraft::async_runtime::WatchReceiver;
use openraft::entry::RaftEntry;
use openraft::errors::RPCError;
use openraft::metrics::RaftDataMetrics;
use openraft::network::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use openraft::{LogIdOptionExt, RaftTypeConfig};
use tokio::time::Instant;

use crate::asking::APPEND_TIMEOUT;
use crate::encoding::{Choice, FormatError};
use crate::failed::{Failed, Unreadable};
use crate::member::Member;
use crate::wire::{self, Appended};
use crate::{RaftId, in_flight};

/// Appends in flight to one member: a quarter of the requests that a peer has in flight by default.
const APPENDS_MAX: usize = 16;

/// No further append begins while this many bytes are in flight. They fill 3 Gbit/s on a path of 10 ms.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// How long the news of a commit waits for entries to travel with.
const LINGER: Duration = Duration::from_millis(1);

/// Tells how far this node's own log goes.
pub(crate) type OwnLog<C> = WatchReceiverOf<C, RaftDataMetrics<C>>;

/// What this node has learned about a member's version.
#[derive(Debug)]
pub(crate) struct Abilities {
    pub(crate) choice: Choice,
    /// It knows no pipelined appends, or did not when it was last reached. A member of 0.9.0 may run openraft 0.9,
    /// which refuses them.
    pub(crate) one_at_a_time: bool,
}

/// An append in flight.
struct Flight<C: RaftTypeConfig> {
    previous: Option<LogIdOf<C>>,
    last: Option<LogIdOf<C>>,
    len: usize,
    /// It was sent while entries were in flight.
    behind: bool,
}

pub(crate) struct Pipeline<'a, C: RaftTypeConfig> {
    to: &'a Member,
    abilities: &'a mut Abilities,
    own_log: Option<OwnLog<C>>,
    /// How long openraft waits for a heartbeat.
    timeout: Duration,
    /// `None` once it has ended.
    input: Option<BoxStream<'static, AppendEntriesRequest<C>>>,
    /// The rest of a long request, or an empty one that lingers until then.
    held: Option<(AppendEntriesRequest<C>, Option<Instant>)>,
    flights: VecDeque<Flight<C>>,
    replies: FuturesOrdered<BoxFuture<'static, Result<Appended<C>, Failed>>>,
    /// Until the first success, the member may be away, lack entries, or need another format.
    answered: bool,
}

type Outcome<C> = Result<AppendResult<C>, RPCError<C>>;

enum Step<C: RaftTypeConfig> {
    Replied(Result<Appended<C>, Failed>),
    Taken(Option<AppendEntriesRequest<C>>),
    Due,
}

impl<'a, C: RaftTypeConfig<NodeId = RaftId>> Pipeline<'a, C> {
    pub(crate) fn new(
        (to, abilities): (&'a Member, &'a mut Abilities),
        own_log: Option<OwnLog<C>>,
        input: BoxStream<'static, AppendEntriesRequest<C>>,
        timeout: Duration,
    ) -> Self {
        let (flights, replies) = (VecDeque::new(), FuturesOrdered::new());
        Self { to, abilities, own_log, timeout, input: Some(input), held: None, flights, replies, answered: false }
    }

    /// The outcomes of the appends, up to the first that is not a success.
    pub(crate) fn outcomes(self) -> BoxStream<'a, Outcome<C>> {
        let next = |pipeline: Option<Self>| async move {
            let mut pipeline = pipeline?;
            let outcome = match pipeline.next().await {
                Ok(result) => Ok(result?),
                Err(failed) => Err(pipeline.failed(failed)?),
            };
            let goes_on = matches!(outcome, Ok(Ok(_))).then_some(pipeline);
            Some((outcome, goes_on))
        };
        futures_util::stream::unfold(Some(self), next).boxed()
    }

    async fn next(&mut self) -> Result<Option<AppendResult<C>>, Failed> {
        loop {
            match self.step().await {
                None => return Ok(None),
                Some(Step::Taken(None)) => self.input = None,
                Some(Step::Taken(Some(request))) => self.hold(request),
                Some(Step::Due) => self.send()?,
                Some(Step::Replied(reply)) => {
                    let Some(Flight { previous, last, behind, .. }) = self.flights.pop_front() else {
                        return Ok(None);
                    };
                    match (reply?, previous) {
                        (Appended::Success, _) => {
                            self.answered = true;
                            return Ok(Some(Ok(last)));
                        }
                        (Appended::HigherVote(vote), _) => {
                            return Ok(Some(Err(AppendError::HigherVote(vote))));
                        }
                        // It has overtaken another one, which says nothing about the member's log.
                        (Appended::Conflict, _) if behind => return Ok(None),
                        (Appended::Conflict, Some(previous)) => {
                            return Ok(Some(Err(AppendError::Conflict { log_id: previous, hint: None })));
                        }
                        // No member says these.
                        (Appended::Conflict | Appended::PartialSuccess(_), _) => {
                            return Err(Unreadable::from(FormatError::Misread).into());
                        }
                    }
                }
            }
        }
    }

    /// Waits until there is something to do; `None` if there never will be.
    async fn step(&mut self) -> Option<Step<C>> {
        let most = if self.answered && !self.abilities.one_at_a_time { APPENDS_MAX } else { 1 };
        let has_room =
            self.flights.len() < most && self.flights.iter().map(|flight| flight.len).sum::<usize>() < BYTES_MAX;
        let lingers = match &self.held {
            Some((_request, None)) if has_room => return Some(Step::Due),
            Some((_request, until)) => *until,
            None => None,
        };
        let takes = has_room && self.input.is_some();
        let sent = self.flights.back().map(|flight| flight.last.next_index());
        let (own_log, input) = (&mut self.own_log, &mut self.input);
        let take = async {
            // While appends are in flight, only new entries are worth another one: the news of a commit goes with them.
            if let (Some(sent), Some(own_log)) = (sent, own_log) {
                while own_log.borrow_and_update().last_log.next_index() <= sent && own_log.changed().await.is_ok() {}
            }
            input.as_mut()?.next().await
        };
        let lingered = async { tokio::time::sleep_until(lingers.unwrap_or_else(Instant::now)).await };
        tokio::select! {
            biased;
            Some(reply) = self.replies.next() => Some(Step::Replied(reply)),
            request = take, if takes => Some(Step::Taken(request)),
            () = lingered, if has_room && lingers.is_some() => Some(Step::Due),
            else => None,
        }
    }

    /// A request replaces an empty one that lingers, as it says all that the other does.
    fn hold(&mut self, request: AppendEntriesRequest<C>) {
        let lingers = self.held.take().and_then(|(_empty, until)| until);
        let is_news = self.answered && request.entries.is_empty();
        self.held = Some((request, is_news.then(|| lingers.unwrap_or_else(|| Instant::now() + LINGER))));
    }

    /// Sends the request that is held, or as much of it as fits.
    fn send(&mut self) -> Result<(), Failed> {
        let Some((mut request, _due)) = self.held.take() else { return Ok(()) };
        let group = &self.to.group;
        group.hearing.may_lead(group.id)?;
        let behind = self.flights.iter().any(|flight| flight.last != flight.previous);
        let (body, entries, checksum) = wire::append(&request, self.abilities.choice.format(), behind)?;
        group.traffic.note_append(entries, body.len());
        let previous = request.prev_log_id.clone();
        let last =
            request.entries.drain(..entries).next_back().map(|entry| entry.log_id()).or_else(|| previous.clone());
        self.flights.push_back(Flight { previous, last: last.clone(), len: body.len(), behind });
        self.replies.push_back(if entries == 0 && !self.answered {
            // A heartbeat is given up early, but a late reply still shows that the member hears this node.
            let reply = self.to.send(body, checksum, self.timeout.max(in_flight::BEAT_TIMEOUT));
            in_flight::begin(&*group.cluster()?.spawner(), reply).boxed()
        } else {
            self.to.send(body, checksum, APPEND_TIMEOUT).boxed()
        });
        if !request.entries.is_empty() {
            self.held = Some((AppendEntriesRequest { prev_log_id: last, ..request }, None));
        }
        Ok(())
    }

    /// What to tell openraft; `None` if the next pipeline will do it differently.
    fn failed(&mut self, failed: Failed) -> Option<RPCError<C>> {
        let failed = if failed.is_unknown(wire::BEHIND) {
            self.abilities.one_at_a_time = true;
            return None;
        } else if !failed.is_of_the_format() {
            // It may return in a newer version.
            self.abilities.one_at_a_time = false;
            failed
        } else if self.abilities.choice.fall_back() {
            return None;
        } else {
            Failed::Types(failed.into())
        };
        Some(self.to.failed(&failed, RPCTypes::AppendEntries, self.timeout))
    }
}
