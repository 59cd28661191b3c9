//! `cluster top`: a cluster as one agent sees it, in a terminal. Members with problems come first.

#[cfg(unix)]
mod keyboard;

use std::io::{IsTerminal, stdout};
use std::time::{Duration, UNIX_EPOCH};

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::signals::Stop;
use serde::Deserialize;

use super::ask::{AdminRequest, Answer};
use super::table::{self, Row};
use super::{Agent, parsed, print};
use crate::cli::TopArgs;

/// Switches to the alternate screen without a cursor, and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
/// Moves to the upper left; clears the rest of a line; clears the rest of the screen.
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K\n";
const CLEAR_REST: &str = "\x1b[J";

/// The size of a terminal that does not report it.
const USUAL: (usize, usize) = (24, 80);

/// An agent's health.
#[derive(Debug, Deserialize)]
struct State {
    node: String,
    cluster: String,
    ready: bool,
    problems: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Leaders {
    leaders: Vec<Leader>,
}

#[derive(Debug, Deserialize)]
struct Leader {
    name: String,
    node: String,
}

/// Restores the terminal on drop.
struct Screen;

impl Drop for Screen {
    fn drop(&mut self) {
        // Fails only if the terminal is gone.
        let _ = print(LEAVE);
    }
}

pub(crate) async fn top(agent: &Agent, args: TopArgs) -> Result<(), Failure> {
    let look = async || -> Result<Vec<String>, Failure> {
        let Answer { body, .. } = AdminRequest::get("/readyz").of(agent).await?;
        let members = AdminRequest::get("/members").of(agent).await?.success()?;
        let Leaders { leaders } = parsed(&AdminRequest::get("/leaders").of(agent).await?.success()?)?;
        Ok(lines(&parsed(&body)?, &leaders, table::rows(&members)?))
    };
    let mut seen = look().await?;
    if args.once || !stdout().is_terminal() {
        return print(&(seen.join("\n") + "\n"));
    }
    // Listens before it switches screens, so that the terminal is restored after any signal.
    let mut stop = Stop::listen()?;
    print(ENTER)?;
    let _screen = Screen;
    #[cfg(unix)]
    let mut quit = std::pin::pin!(keyboard::quit());
    #[cfg(not(unix))]
    let mut quit = std::future::pending::<()>();
    loop {
        print(&drawn(&seen, size()))?;
        let again = async {
            tokio::time::sleep(Duration::max(args.every.into(), Duration::from_millis(100))).await;
            look().await
        };
        tokio::select! {
            biased;
            () = stop.asked() => return Ok(()),
            () = &mut quit => return Ok(()),
            looked = again => match looked {
                Ok(lines) => seen = lines,
                // The last state stays on the screen, marked as old.
                Err(failure) => seen[0] = format!("{}: showing the last known state", plain(&failure.to_string())),
            },
        }
    }
}

/// Rows and columns.
fn size() -> (usize, usize) {
    terminal_size::terminal_size_of(stdout()).map_or(USUAL, |(columns, rows)| (rows.0.into(), columns.0.into()))
}

/// Sorts members that need attention first.
fn urgency(state: &str) -> usize {
    ["suspect", "failed", "alive"].iter().position(|known| *known == state).unwrap_or(3)
}

fn lines(state: &State, leaders: &[Leader], mut members: Vec<Row>) -> Vec<String> {
    let count = |state: &str| members.iter().filter(|member| member.state == state).count();
    let counted = ["alive", "suspect", "away", "failed", "left"].map(|state| (state, count(state)));
    let counted: Vec<String> =
        counted.iter().filter(|(_, count)| *count > 0).map(|(state, count)| format!("{count} {state}")).collect();
    let now = humantime::format_rfc3339_seconds(UNIX_EPOCH + UNIX_EPOCH.elapsed().unwrap_or_default());
    let State { node, cluster, ready, problems } = state;
    let ready = if *ready { "ready" } else { "not ready" };
    let mut lines = vec![format!("{now}  {cluster}, as {node} sees it: {}; {node} is {ready}", counted.join(", "))];
    lines.extend(problems.iter().map(|problem| format!("  {}", plain(problem))));
    if !leaders.is_empty() {
        let held = Vec::from_iter(leaders.iter().map(|Leader { name, node }| format!("{name} on {node}")));
        lines.push(plain(&format!("locks ({}): {}", held.len(), held.join(", "))));
    }
    lines.push(String::new());
    members.sort_by(|a, b| (urgency(&a.state), &a.node).cmp(&(urgency(&b.state), &b.node)));
    let causes: Vec<Option<String>> = [None].into_iter().chain(members.iter().map(|row| row.why.clone())).collect();
    for (line, why) in table::lines(members).iter().zip(causes) {
        lines.push(line.trim_end().to_owned());
        // On a line of its own: a narrow terminal cuts the end of a row.
        lines.extend(why.map(|why| format!("  {}", plain(&why))));
    }
    lines
}

/// As much as fits on the screen.
fn drawn(lines: &[String], (rows, columns): (usize, usize)) -> String {
    let cut = |line: &String| line.chars().take(columns).collect::<String>();
    let fits = lines.len() <= rows;
    let shown = if fits { lines.len() } else { rows.saturating_sub(1) };
    let mut screen: Vec<String> = lines[..shown].iter().map(cut).collect();
    if !fits {
        screen.push(cut(&format!("and {} more; `cluster members` shows all", lines.len() - shown)));
    }
    format!("{HOME}{}{CLEAR_REST}", screen.join(CLEAR_LINE))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen() -> Vec<String> {
        let state = State {
            node: "n1".into(),
            cluster: "prod".into(),
            ready: true,
            problems: vec!["its clock is 3 s ahead\u{1b}[2J".into()],
        };
        let member = |node: &str, state: &str| {
            format!(
                r#"{{"node":"{node}","addr":"10.0.0.1:7","state":"{state}","incarnation":1,"rtt_us":null,"meta":{{}}}}"#
            )
        };
        let members = [
            member("n1", "alive"),
            member("n2", "left"),
            member("n3", "suspect"),
            member("n4", "alive"),
            member("n5", "failed"),
        ];
        lines(&state, &[], table::rows(format!("[{}]", members.join(",")).as_bytes()).unwrap())
    }

    #[test]
    fn unhealthy_members_are_listed_first() {
        let seen = seen();
        assert!(
            seen[0].ends_with("Z  prod, as n1 sees it: 2 alive, 1 suspect, 1 failed, 1 left; n1 is ready"),
            "{}",
            seen[0]
        );
        assert_eq!(seen[1], "  its clock is 3 s ahead\\u{1b}[2J", "and no word of others moves the cursor");
        let nodes: Vec<&str> = seen[4..].iter().map(|line| line.split(' ').next().unwrap()).collect();
        assert_eq!(nodes, ["n3", "n5", "n1", "n4", "n2"]);
    }

    #[test]
    fn a_small_terminal_shows_what_fits() {
        let all = drawn(&seen(), (9, 200));
        assert_eq!((all.matches('\n').count(), all.contains("more;")), (8, false));
        let some = drawn(&seen(), (6, 12));
        assert!(some.ends_with(&format!("and 4 more; {CLEAR_REST}")), "{some:?}");
        assert_eq!(some.matches('\n').count(), 5);
    }
}
