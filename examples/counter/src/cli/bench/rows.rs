//! What each row of the benchmark does to the system, and its target.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use clap::ValueEnum;
use cluster_manager::NodeId;
use futures_util::future::try_join_all;
use outside_tools::usage::peak_mib;
use tokio::time::{Instant, sleep};

use super::callers::SECOND;
use super::rig::{Rig, SERVERS};
use crate::cli::figures;
use crate::cli::fleet::{Fleet, PATIENCE, TIMEOUT};
use crate::cli::member::Failure;
use crate::cli::timed::{ListLoads, wall_time};

/// How long the load runs before a change or a fault.
const LEAD_IN: Duration = Duration::from_secs(2);

/// For how many seconds goodput is watched after the database's return: the target's 10, and 5 to see that it lasts.
const WATCHED: u32 = 15;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Row {
    /// One shard gets twice the load that it can serve.
    HotShard,
    /// All shards together get twice the load that the store can serve.
    Overload,
    /// Two servers join at once, at half of capacity.
    ScaleOut,
    /// Each server in turn shuts down and starts again, at half of capacity.
    RollingUpdate,
    /// The database crashes and is down for 20 s, at half of capacity.
    Outage,
    /// An owner gets `kill -9`, at half of capacity.
    Kill,
}

impl Row {
    pub(super) async fn measure(self, rig: &mut Rig) -> Result<(), Failure> {
        if matches!(self, Self::HotShard) {
            rig.callers.keys.truncate(1);
        }
        let peak = rig.peak().await?;
        match self {
            Self::HotShard | Self::Overload => overload(rig, peak).await,
            Self::ScaleOut => planned(rig, peak, scale_out).await,
            Self::RollingUpdate => planned(rig, peak, rolling_update).await,
            Self::Outage => outage(rig, peak).await,
            Self::Kill => kill(rig, peak).await,
        }
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        write!(f, "{}: {}", value.get_name(), value.get_help().ok_or(fmt::Error)?)
    }
}

async fn overload(rig: &mut Rig, peak: f64) -> Result<(), Failure> {
    let before = memory_peak_mib(&rig.fleet)?;
    let act = async {
        // Until the queues have filled, even a system that is about to collapse answers in time.
        sleep(5 * SECOND).await;
        let filled = memory_peak_mib(&rig.fleet)?;
        Ok((filled, watch(10 * SECOND).await))
    };
    let ((filled, window), _) = rig.callers.during(2.0 * peak, SECOND, act).await?;
    let after = memory_peak_mib(&rig.fleet)?;
    println!(
        "  the largest server's peak memory: {before:.1} MiB before, {filled:.1} after 5 s, {after:.1} after 15 s"
    );
    let goodput = rig.callers.goodput(window);
    println!("  goodput in the last 10 s: {goodput:.1} a second, {:.0} % of the peak", 100.0 * goodput / peak);
    judge("goodput above 80 % of the peak", goodput > 0.8 * peak);
    Ok(())
}

async fn planned(
    rig: &mut Rig,
    peak: f64,
    change: impl AsyncFnOnce(&mut Fleet) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let act = async {
        sleep(LEAD_IN).await;
        let began = Instant::now();
        change(&mut rig.fleet).await?;
        Ok(began.elapsed())
    };
    let (took, summary) = rig.callers.during(peak / 2.0, TIMEOUT, act).await?;
    println!("  settled after {took:.1?}, with these shards on each server: {:?}", shares(&rig.fleet).await);
    judge("no failed request, and the slowest within 1 s", summary.failed == 0 && summary.slowest <= SECOND);
    Ok(())
}

async fn scale_out(fleet: &mut Fleet) -> Result<(), Failure> {
    fleet.start("server-5")?;
    fleet.start("server-6")?;
    until_balanced(fleet).await
}

async fn rolling_update(fleet: &mut Fleet) -> Result<(), Failure> {
    for name in SERVERS {
        fleet.stop(name).await?;
        fleet.start(name)?;
        until_balanced(fleet).await?;
    }
    Ok(())
}

/// A pause between two moves must not end the measurement, so this also waits until no server has over 1.25 shares.
async fn until_balanced(fleet: &Fleet) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        fleet.settle().await?;
        let owned = shares(fleet).await;
        let total: usize = owned.iter().sum();
        if owned.iter().all(|count| *count <= (5 * total).div_ceil(4 * owned.len())) {
            return Ok(());
        }
        if began.elapsed() > PATIENCE {
            return Err(format!("the servers' shares are still {owned:?} after {PATIENCE:?}").into());
        }
    }
}

async fn outage(rig: &mut Rig, peak: f64) -> Result<(), Failure> {
    let act = async {
        sleep(SECOND).await;
        let healthy = watch(LEAD_IN).await;
        rig.database.crash();
        sleep(20 * SECOND).await;
        rig.database.restart().await?;
        Ok((healthy, watch(WATCHED * SECOND).await.start))
    };
    let ((healthy, back), _) = rig.callers.during(peak / 2.0, SECOND, act).await?;
    let before = rig.callers.goodput(healthy);
    let seconds = Vec::from_iter((0..WATCHED).map(|n| rig.callers.goodput(back + n * SECOND..back + (n + 1) * SECOND)));
    println!("  goodput: {before:.0} a second before, and in each second after the return {seconds:.0?}");
    let recovery = figures::recovery(before, &seconds);
    match recovery {
        Some(after) => println!("  it stayed at 95 % or more from {after} s after the return"),
        None => println!("  it did not settle at 95 % within {WATCHED} s"),
    }
    judge("95 % of goodput within 10 s", recovery.is_some_and(|after| after <= 10));
    Ok(())
}

async fn kill(rig: &mut Rig, peak: f64) -> Result<(), Failure> {
    let fleet = &mut rig.fleet;
    let mut keys = fleet.keys();
    let victim = fleet.counters.owner(&keys[0]).ok_or("shard 0 has no owner")?;
    let act = async {
        sleep(LEAD_IN).await;
        keys.retain(|key| fleet.counters.owner(key).as_ref() == Some(&victim));
        let killed = wall_time();
        fleet.kill(victim.as_str()).await?;
        try_join_all(keys.iter().map(|key| fleet.until_served(key))).await?;
        Ok(killed..wall_time())
    };
    let (unserved, _) = rig.callers.during(peak / 2.0, TIMEOUT, act).await?;
    let total = unserved.end.saturating_sub(unserved.start).as_millis();
    let loading = figures::covered(unserved, loads_of(fleet, &keys).await?).as_millis();
    println!("  all {} shards of {victim} answered after {total} ms; loads ran for {loading} ms of that", keys.len());
    judge("served again within 300 ms plus the loads", total <= 300 + loading);
    Ok(())
}

/// When the running servers loaded the shards of these keys.
async fn loads_of(fleet: &Fleet, keys: &[String]) -> Result<Vec<Range<Duration>>, Failure> {
    let shards = BTreeSet::from_iter(keys.iter().map(|key| fleet.counters.shard_of(key)));
    let mut spans = Vec::new();
    for name in SERVERS.into_iter().filter(|name| fleet.pid(name).is_some()) {
        let loads = fleet.cluster.ask(&name.parse::<NodeId>()?, &ListLoads, PATIENCE).await?;
        spans.extend(loads.into_iter().filter(|(shard, _)| shards.contains(shard)).map(|(_, span)| span));
    }
    Ok(spans)
}

async fn shares(fleet: &Fleet) -> Vec<usize> {
    fleet.cluster.health().await.shards.iter().flat_map(|group| &group.members).map(|member| member.owned).collect()
}

/// The highest resident memory that any server has had.
fn memory_peak_mib(fleet: &Fleet) -> Result<f64, Failure> {
    let mut highest = 0.0_f64;
    for pid in SERVERS.iter().filter_map(|name| fleet.pid(name)) {
        highest = highest.max(peak_mib(pid)?);
    }
    Ok(highest)
}

/// Lets the load run for a while, and returns when that was.
async fn watch(span: Duration) -> Range<Instant> {
    let began = Instant::now();
    sleep(span).await;
    began..began + span
}

fn judge(target: &str, is_met: bool) {
    println!("  target {}: {target}", if is_met { "met" } else { "MISSED" });
}
