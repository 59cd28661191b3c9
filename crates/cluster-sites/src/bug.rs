//! Every bug that a test can plant, grouped by the code that has it.
//!
//! To add one, give it a name here, ask [`planted!`](crate::planted) where the mistake would be, and let a test find it.

/// Declares the enum, and a list for each group, with which a test can check that it looks for all of them.
macro_rules! bugs {
    ($($(#[$about:meta])* $group:ident { $($(#[$doc:meta])* $name:ident,)+ })+) => {
        /// A wrong behaviour that the code shows only while a test has planted it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(missing_docs, reason = "the name of a bug in layouts says which rule it loses")]
        pub enum Bug {
            $($($(#[$doc])* $name,)+)+
        }

        impl Bug {
            $($(#[$about])* pub const $group: &[Self] = &[$(Self::$name),+];)+
        }
    };
}

bugs! {
    /// In the lease.
    LEASE {
        /// A voter grants as soon as it has started.
        GrantsAfterRestart,
        /// A holder counts the whole duration of a grant, as if all clocks agreed.
        IgnoresDrift,
        /// One vote less than a majority is enough.
        MinorityElects,
        /// A voter that restarts does not read its ceiling.
        ForgetsTokens,
        /// A new era begins while grants of the old one last.
        ChangesAtOnce,
        /// A voter endorses nodes that leave each other out.
        EndorsesAnyone,
        /// A voter without its record votes in any era that another node reports.
        TrustsLostRecord,
        /// A node adopts the era with the highest number, whatever its history.
        AdoptsAnyHistory,
        /// A voter grants parts of two layouts of one group.
        IgnoresLayouts,
    }

    /// In the membership core and the registry.
    MEMBERSHIP {
        /// A node does not refute accusations of itself.
        SkipRefutation,
        /// A claim with an equal incarnation always replaces the one that is held.
        AcceptEqualIncarnation,
        /// Every other member is missing from the rings.
        RingMissesMember,
        /// A leave is neither announced directly nor gossiped: others learn of it only when views are compared.
        StarvedLeave,
        /// Verdicts are two seconds early.
        VerdictBeforeP,
        /// A node that was stopped counts that time as silence of the others.
        WakingAccuses,
        /// Equal views have different roots.
        RootsNeverMatch,
        /// One accuser is enough for a verdict after P.
        OneVoteConvicts,
        /// A change of metadata is not announced.
        MetadataNotTold,
        /// Some members are recorded with a wrong address.
        WrongAddress,
        /// Some changes are published without an event.
        EventsLost,
        /// A refutation is sent only once, whether or not it was heard.
        RefutesOnce,
        /// A node that learns of a suspect counts the silence from that moment.
        NewcomerPutsOff,
        /// Accusations count even if the wrong node signed them.
        BelievesVotes,
        /// A member counts as left as soon as any node says so.
        BelievesLeaves,
        /// A node gives up its name because others mention an older process.
        NameLostUnseen,
        /// One observer that was told by the kernel is enough for a verdict.
        OneKernelConvicts,
        /// The end of a lifeline counts as the end of the process, whatever the kernel says.
        EndConvicts,
        /// A node that has lost most others takes the rest for the whole cluster, and considers itself in good standing.
        ForgetsTheMissing,
    }

    /// In the core of member keys.
    KEYS {
        /// Keys are accepted whatever their signature says.
        BelievesForwarders,
        /// An earlier version replaces a later one.
        AcceptsOlder,
        /// The version that was shown is forgotten while its member counts as failed.
        ForgetsFloor,
        /// The keys of a member stay when its life ends.
        KeepsTheDead,
        /// A lost message does not restart the conversation.
        IgnoresLoss,
        /// A subscription never moves, whatever other neighbours offer.
        NeverSwitches,
    }

    /// In the pool, where one of the fixed scenarios finds them.
    POOL {
        /// A link that lost against another one is never closed.
        KeepLoser,
        /// A link that lost against another one is closed together with its streams.
        DropLoserStreams,
        /// The end of a link removes its successor from the pool.
        EndHitsSuccessor,
        /// A dial belongs to the first caller: if that caller goes away, the dial is dropped and the other callers
        /// are not told.
        CallerCancelsDial,
        /// A failed dial keeps its permit in the pool.
        PermitLeak,
        /// A message that could not be written is sent after later ones.
        ReorderAfterReconnect,
        /// A cancelled stream looks as if it had been finished.
        CancelLooksComplete,
        /// A message that is rejected because the queue is full is not counted.
        RejectedUncounted,
        /// The link to a process stays in use after another process has replaced it.
        KeepsLinkToDeadLife,
        /// All streams of a link share a limited credit, which those that wait can use up.
        StreamsShareCredit,
    }

    /// In the pool, where only drawn applications and shutdowns find them.
    POOL_UNDER_LOAD {
        /// All requests to a member wait for the same 64 permits, also those that handlers make.
        RequestsSharePermits,
        /// Messages wait for ever in an inbox that nobody reads.
        InboxWaitsForEver,
        /// A queue holds a hundred messages, and handlers wait for room in it for ever.
        HandlersWaitToSend,
        /// All lanes share the room of one queue, which goes to whoever fits first.
        LanesShareRoom,
        /// The handlers of items with keys stand still while a reply to their sender is written.
        WritesStopHandlers,
        /// A shutdown neither waits for the data of finished streams nor reports its loss.
        CutsFinishedStreams,
    }

    /// In a client.
    CLIENT {
        /// A client holds every failed call against its host, and gives all its load to the first host that recovers.
        ClientLoadsOneHost,
        /// A client forgets that a dial has failed, and its calls wait a second for the next one.
        ClientAwaitsDeadHost,
        /// A client avoids a host for a minute after one outage, although it is back.
        ClientAvoidsRestartedHost,
        /// A client keeps calling a host that fails some of its calls, as long as it serves the others.
        ClientOverlooksPartialFaults,
        /// A client takes a node's link for that of an address at which only an earlier process of the node has answered.
        ClientTrustsFormerAddress,
    }

    /// In the manager's loop and its state file.
    MANAGER {
        /// The membership core is not told that a link is gone.
        ForgetLinkDown,
        /// A node that is told to leave stops without telling the others.
        SkipLeave,
        /// Members that were declared failed are not dialled any more.
        NeverReconnect,
        /// Peers' answers to requests never reach the core.
        LoseAnswers,
        /// The state file is neither read nor written.
        RememberNobody,
        /// A state file that is partly unreadable is treated as missing and overwritten.
        OverwriteDamaged,
        /// After a failed write, the state file is not written any more.
        DiskErrorEndsMemory,
    }

    /// In shards.
    SHARDS {
        /// A caller repeats a request that may have been handled.
        RepeatsUnknown,
        /// An owner goes on serving after its term.
        ServesAfterTerm,
        /// Passed state is used whichever terms came between.
        UsesStaleState,
        /// Requests wait for their handler until their deadline.
        NeverSheds,
        /// Every load begins as soon as its lease is granted.
        LoadsAllAtOnce,
        /// A request that closes a cycle waits like any other.
        IgnoresCycles,
        /// A successor that no longer wants a shard forgets the state that it has accepted.
        ForgetsArrivals,
    }

    /// In the protocol of layouts. Each is the loss of one rule of `docs/dev/layouts.md`.
    LAYOUTS {
        IgnoresDisk,
        SkipsCheckBefore,
        SkipsCheckAfter,
        ForgetsVote,
        ReadsNewRingWhileCopying,
        WritesOneRingWhileCopying,
        WritesOneRingWhileSwitching,
        EndsSwitchingAtOnce,
        SwitchesToSilentRing,
        TakesMajorityForCover,
        CopiesToOneDisk,
        CountsEarlierCopy,
        DeletesDuringChange,
        ServesKeysBeingDeleted,
        IgnoresHighestVote,
        BreaksPromise,
        VotesOnlyOnce,
        NeverResumesVote,
        CreatesByMajority,
        LetsOwnersFall,
        FirstLayoutDeletes,
        StrangerDeletes,
        TakesAnyName,
        AdoptsAnotherId,
    }

    /// In whoever drives the protocol of layouts.
    LAYOUT_DRIVER {
        UsesUnsavedLayout,
        ScansBeforeEnforcing,
        BallotLacksLife,
        NeverAbandons,
    }

    /// In durable state and its tool.
    DURABLE {
        /// A commit whose outcome is unknown is taken to have failed.
        AssumesCommitFailed,
        /// A read is answered without waiting for a commit.
        RevealsUncommitted,
        /// What a failed handler has changed is kept.
        KeepsFailedChanges,
        /// An evicted key is loaded from the store, although it has uncommitted changes.
        EvictsUncommitted,
        /// A request's id expires before its caller's deadline.
        ForgetsIdsEarly,
        /// A message is applied again if it was read from the store before its deletion was committed.
        RedeliversMessages,
        /// A state or an id is taken from any server that answers.
        TrustsStaleStates,
        /// A message is taken from any server that answers.
        TrustsStaleMessages,
        /// All messages of a key wait for its turn, in one queue with its requests.
        QueuesAllMessages,
        /// A request's id and its state are looked up one after the other, and each can be refused.
        AdmitsTwice,
        /// Commits may have their largest size, however long they take.
        CommitsGrow,
        /// A batch of look-ups that has failed is repeated unchanged.
        RepeatsFailedReads,
        /// No place is reserved for new messages.
        BacklogTakesAllPlaces,
        /// A member that is declared failed for its silence is evicted, although its heartbeat goes on.
        TrustsSilence,
        /// The time for which the store was down counts against the other nodes.
        EvictsAfterOutage,
        /// The store is made the arbiter of a group that has voters.
        IgnoresVoters,
        /// A message that has been read runs, although a turn has cancelled or erased it since.
        RunsWithdrawnMessages,
        /// A failing message does not hold back its sender's later ones.
        OvertakesFailed,
        /// A message uses an attempt if the store cannot read its key's state.
        CountsUnreadableState,
        /// A replica without its store passes requests to any member that says that it serves.
        TrustsStrangers,
        /// A member that only calls passes requests to the servers of any database.
        CallsAnySide,
        /// A server whose answers from the store come too late goes on beating, and goes on asking for its shards.
        KeepsUnservedShards,
        /// A shard's floor is raised to the time up to which commits are likely visible, instead of the one that is proven.
        RaisesFloorTooHigh,
        /// An owner keeps no floor, so each read of a key passes all its deleted messages.
        ForgetsFloors,
        /// The simulated store lets floors hold although a commit has added a message before them.
        KeepsFloorAfterLateCommit,
        /// A move trusts its phase, although a group that it has published is gone from the target.
        TrustsPhase,
    }

    /// In the programs and the disk with which the campaigns of `raft_kv` use it.
    RAFT_KV {
        /// Every node answers a client's reads from its own state.
        ClientReadsStale,
        /// A node answers its own reads from its own state.
        NodeReadsStale,
        /// A change that is sent again is applied again.
        AppliesTwice,
        /// A sync reports success, but does nothing.
        LosesSyncs,
    }
}
