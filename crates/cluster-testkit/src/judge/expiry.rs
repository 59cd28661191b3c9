//! The check that expired certificates are refused.

use cluster_types::EventKind;

use super::finding::{Finding, Findings};
use super::history::{ms, short, subject};
use super::locks::{Lock, Locks};
use super::truth::Truth;
use crate::world::Reported;

/// How long after the expiry of a certificate a new link may still be reported: certificates count in whole seconds,
/// and a handshake that ended in time is reported afterwards.
const REPORTED_MS: u64 = 3_000;

impl Locks {
    /// Checks that no link comes up with an expired certificate.
    pub(super) fn check(&self, truth: &Truth, reports: &[Reported], findings: &mut Findings) {
        for reported in reports {
            let (EventKind::LinkUp { .. }, Some(about)) = (&reported.kind, subject(reported)) else { continue };
            let (by, at) = (reported.by, ms(reported));
            let concerns = |lock: &&Lock| [by, about].contains(&lock.node) && lock.span.contains(at);
            for lock in self.expired.iter().filter(concerns) {
                let late = REPORTED_MS + truth.allowance(lock.span.from, at);
                let awake = [by, about].iter().all(|node| truth.is_up_between(*node, lock.span.from, at));
                if awake && at > lock.span.from + late {
                    let what = format!(
                        "at {:.3} s node {by}: {}, but the certificate of {} expired at {:.3} s",
                        at as f64 / 1e3,
                        short(&reported.kind),
                        lock.node,
                        lock.span.from as f64 / 1e3
                    );
                    findings
                        .add(Finding::new("nobody links with an expired certificate", what).at(at).by(by).about(about));
                }
            }
        }
    }
}
