//! Decides whether a process has ended, from what the kernels of two machines report.
//!
//! Silence cannot tell a crash from a pause, but a kernel can. When a process ends, its kernel closes its connections
//! and refuses new ones. While the process is only stopped, the kernel keeps its connections open and accepts new ones.
//! To use this, an observer holds a *lifeline*, a TCP connection without any data, and investigates when it ends:
//!
//! | lifeline | a new connection is | the process | conclusion |
//! |---|---|---|---|
//! | closed in order | refused | does not answer | it has ended |
//! | any end, or none | accepted by the kernel | does not answer | it is stopped, or hangs |
//! | any end, or none | accepted by the kernel | answers, and one side rejects the other | it is running |
//! | any end, or none | not answered | does not answer | the machine or the path is down |
//!
//! A process does not end in a single moment: its kernel closes one socket after the other, and may still accept a new
//! connection after it has closed the lifeline. If the two signs disagree, the observer therefore tries again for one
//! second, which is how long the kernel takes to free ten gigabytes of memory.
//!
//! Each of these signs can be forged: firewalls refuse connections on behalf of live machines, proxies close idle
//! connections, and restarted routers forget their connections. So the end of a lifeline is only a reason to
//! investigate, an abrupt end is never evidence, and any packet from the process itself cancels the inquest.

use std::time::Duration;

use cluster_types::{Finding, Instant};

/// How a lifeline ended, when this side did not close it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LifelineEnd {
    /// Abruptly, or closed by a device in between: a reason to investigate.
    Broken,
    /// Closed in order by the remote kernel, as when a process ends.
    Closed,
}

/// The result of a new connection to the port on which the process listens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PortProbe {
    /// Refused at once: no process listens there.
    Refused,
    /// Accepted by the kernel. That says nothing about the process.
    Taken,
    /// The process itself answered, but one side rejected the other.
    Answered,
    /// No answer in time.
    Unanswered,
}

/// How long a kernel may take to close the sockets of a process that has ended.
const CLOSES_WITHIN: Duration = Duration::from_secs(1);

/// The delay before the first retry. It doubles with each retry, up to 64 times this value.
const AGAIN_AFTER: Duration = Duration::from_millis(1);

/// One observer's investigation of one process that may have ended. Drop it as soon as any packet arrives from the
/// process.
///
/// ```
/// use cluster_failure::{ExitCheck, PortProbe, LifelineEnd};
/// use cluster_failure::types::{Finding, Instant};
/// use std::time::Duration;
///
/// let (now, timeout) = (Instant::ORIGIN, Duration::from_millis(300));
/// let mut inquest = ExitCheck::new(now, timeout);
/// inquest.handle_end(now, LifelineEnd::Closed);
/// inquest.handle_port_probe(now, PortProbe::Refused);
/// assert_eq!(inquest.finding(), Some(Finding::ProcessEnded));
/// assert_eq!(inquest.over_at(), Some(now + timeout), "until then it may still answer");
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExitCheck {
    end: Option<LifelineEnd>,
    port_probe: Option<PortProbe>,
    began: Instant,
    timeout: Duration,
    /// When to try the next connection, and how many retries there were.
    again_at: Option<Instant>,
    asked_again: u32,
}

impl ExitCheck {
    /// Starts at `now`, when a ping has just been sent. `timeout` is the time allowed for its answer.
    #[must_use]
    pub const fn new(now: Instant, timeout: Duration) -> Self {
        Self { end: None, port_probe: None, began: now, timeout, again_at: None, asked_again: 0 }
    }

    /// A lifeline ended. If there were several, the one with the strongest evidence counts.
    pub fn handle_end(&mut self, now: Instant, end: LifelineEnd) {
        self.end = self.end.max(Some(end));
        if let Some(port_probe) = self.port_probe.take() {
            self.handle_port_probe(now, port_probe);
        }
    }

    /// The result of a connection attempt.
    pub fn handle_port_probe(&mut self, now: Instant, port_probe: PortProbe) {
        let may_be_closing = self.end == Some(LifelineEnd::Closed) && now < self.began + CLOSES_WITHIN;
        if port_probe == PortProbe::Taken && may_be_closing {
            self.again_at = Some(now + AGAIN_AFTER * 2_u32.pow(self.asked_again.min(6)));
            self.asked_again += 1;
        } else {
            self.port_probe = Some(port_probe);
        }
    }

    /// Whether to try another connection now. Returns true once for each retry.
    pub fn asks_again(&mut self, now: Instant) -> bool {
        self.again_at.take_if(|at| *at <= now).is_some()
    }

    /// When to act next if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.again_at.or_else(|| self.over_at())
    }

    /// The time allowed for the answer to the ping.
    #[must_use]
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// When the inquest is complete: the ping has had its time. `None` until there is a conclusive connection attempt.
    #[must_use]
    pub fn over_at(&self) -> Option<Instant> {
        self.port_probe.map(|_| self.began + self.timeout)
    }

    /// The conclusion, valid once the inquest [is over](Self::over_at). `None` if the signs contradict each other, as
    /// when a device in between answers for the machine.
    #[must_use]
    pub fn finding(&self) -> Option<Finding> {
        match (self.port_probe?, self.end) {
            (PortProbe::Refused, Some(LifelineEnd::Closed)) => Some(Finding::ProcessEnded),
            (PortProbe::Refused | PortProbe::Answered, _) => None,
            (PortProbe::Taken, _) => Some(Finding::ProcessHangs),
            (PortProbe::Unanswered, _) => Some(Finding::MachineSilent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::after_origin(Duration::from_millis(ms))
    }

    fn finding(ends: &[LifelineEnd], port_probe: PortProbe) -> Option<Finding> {
        let mut inquest = ExitCheck::new(at(0), Duration::from_millis(5));
        ends.iter().for_each(|end| inquest.handle_end(at(0), *end));
        while inquest.over_at().is_none() {
            let now = inquest.next_deadline().unwrap_or(at(1));
            inquest.asks_again(now);
            inquest.handle_port_probe(now, port_probe);
        }
        inquest.finding()
    }

    /// The table at the top of this file.
    #[test]
    fn only_an_orderly_end_and_a_refusal_together_are_a_death() {
        use Finding::{MachineSilent, ProcessEnded, ProcessHangs};
        use LifelineEnd::{Broken, Closed};
        let by_end = |ends: &[LifelineEnd]| {
            [PortProbe::Refused, PortProbe::Taken, PortProbe::Unanswered].map(|k| finding(ends, k))
        };
        assert_eq!(by_end(&[Closed]), [Some(ProcessEnded), Some(ProcessHangs), Some(MachineSilent)]);
        assert_eq!(finding(&[Closed], PortProbe::Answered), None, "it runs");
        for ends in [&[][..], &[Broken]] {
            assert_eq!(by_end(ends), [None, Some(ProcessHangs), Some(MachineSilent)], "{ends:?}");
        }
        assert_eq!(finding(&[Closed, Broken], PortProbe::Refused), Some(ProcessEnded), "in whatever order they come");
        assert_eq!(finding(&[Broken, Closed], PortProbe::Refused), Some(ProcessEnded));
    }

    #[test]
    fn it_lasts_until_the_ping_had_its_time_and_the_kernel_was_asked() {
        let mut inquest = ExitCheck::new(at(100), Duration::from_millis(5));
        inquest.handle_end(at(100), LifelineEnd::Closed);
        assert_eq!((inquest.over_at(), inquest.finding()), (None, None), "no port probe was made");
        inquest.handle_port_probe(at(101), PortProbe::Refused);
        assert_eq!((inquest.over_at(), inquest.finding()), (Some(at(105)), Some(Finding::ProcessEnded)));
    }

    /// The kernel has closed the lifeline but not yet the port. The two signs can arrive in either order.
    #[test]
    fn a_kernel_that_is_still_closing_is_asked_again() {
        for probe_first in [false, true] {
            let mut inquest = ExitCheck::new(at(0), Duration::from_millis(5));
            if probe_first {
                inquest.handle_port_probe(at(0), PortProbe::Taken);
                inquest.handle_end(at(0), LifelineEnd::Closed);
            } else {
                inquest.handle_end(at(0), LifelineEnd::Closed);
                inquest.handle_port_probe(at(0), PortProbe::Taken);
            }
            let mut asked = Vec::new();
            while let Some(next) = inquest.next_deadline().filter(|_| inquest.over_at().is_none()) {
                assert!(!inquest.asks_again(next - Duration::from_millis(1)) && inquest.asks_again(next));
                asked.push(next.since(at(0)).as_millis());
                inquest.handle_port_probe(next, if asked.len() < 5 { PortProbe::Taken } else { PortProbe::Refused });
            }
            assert_eq!(asked, [1, 3, 7, 15, 31]);
            assert_eq!(inquest.finding(), Some(Finding::ProcessEnded));
        }
    }
}
