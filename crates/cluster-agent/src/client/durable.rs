//! `cluster durable`: the data of a group, through the routes of its layer.

mod groups;

use std::time::Duration;

use cluster_admin::internal::admin::CHANGE_TIMEOUT;
use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::spans::in_words;
use hyper::body::Bytes;
use serde::Deserialize;
use serde_json::{Value, json};

use super::ask::{AdminRequest, with_query};
use super::{Agent, note, parsed, print};
use crate::cli::{AskArgs, DurableCommand, KeysArgs, MendArgs, MessagesArgs, RetryArgs, StateArgs};
use crate::key_text;

const ROUTES: &str = "/layers/durable";

/// The most keys that a node lists or examines for one request.
const PAGE_LEN_MAX: u32 = 1_000;

/// The agent's own wait for the member that it asks.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize)]
struct Keys {
    keys: Vec<String>,
    next: Option<String>,
    /// Why the server's program would not store the state that is sought.
    misfit: Option<String>,
}

#[derive(Deserialize)]
struct State {
    is_stored: bool,
    state: Value,
    problem: Option<String>,
    /// The row, if it cannot be shown as JSON.
    hex: Option<String>,
}

#[derive(Deserialize)]
struct Messages {
    count: Option<u64>,
    messages: Vec<Message>,
    next: Option<String>,
}

#[derive(Deserialize)]
struct Message {
    id: String,
    key: String,
    age_ms: u64,
    due_in_ms: u64,
    #[serde(default)]
    is_held: bool,
    failures: u32,
    last_error: Option<String>,
    request: Value,
    hex: Option<String>,
}

pub(crate) async fn durable(agent: &Agent, mut command: DurableCommand) -> Result<(), Failure> {
    let are_quoted = command.output().quoted;
    super::unquote_keys(command.keys_mut(), are_quoted);
    match command {
        DurableCommand::Groups(output) => {
            let body = AdminRequest::get(ROUTES).with_timeout(READ_TIMEOUT).of(agent).await?.success()?;
            if output.json { print_json(&body) } else { print(&groups::text(parsed(&body)?)) }
        }
        DurableCommand::Keys(args) => keys(agent, args).await,
        DurableCommand::State(args) => state(agent, args).await,
        DurableCommand::Messages(args) => messages(agent, args).await,
        DurableCommand::Retry(args) => retry(agent, args).await,
        DurableCommand::Drop(args) => drop_message(agent, args).await,
        DurableCommand::Ask(args) => ask(agent, args).await,
    }
}

async fn read(agent: &Agent, route: &str, query: &[(&str, Option<String>)]) -> Result<Bytes, Failure> {
    AdminRequest::get(with_query(&format!("{ROUTES}/{route}"), query))
        .with_timeout(READ_TIMEOUT)
        .of(agent)
        .await?
        .success()
}

fn print_json(body: &[u8]) -> Result<(), Failure> {
    print(&(for_terminal(&String::from_utf8_lossy(body)) + "\n"))
}

/// JSON leaves some characters alone that would control a terminal.
fn for_terminal(json: &str) -> String {
    let is_safe = |c: char| c.is_ascii() && c != '\x7f' || plain(c.encode_utf8(&mut [0; 4])).starts_with(c);
    json.chars().map(|c| if is_safe(c) { c.to_string() } else { format!("\\u{:04x}", c as u32) }).collect()
}

async fn keys(agent: &Agent, args: KeysArgs) -> Result<(), Failure> {
    let KeysArgs { group, prefix, state, after: mut next, limit, output } = args;
    // A request examines only as many keys as its limit. A limit that is out of range goes to the node, which explains it.
    let mut page_len = if state.is_some() && (1..PAGE_LEN_MAX).contains(&limit) { PAGE_LEN_MAX } else { limit };
    let query = [("group", Some(group)), ("prefix", prefix), ("state", state)];
    let mut keys = Vec::new();
    // A search by state can leave a page short or empty, although more keys follow.
    loop {
        let range = [("limit", Some(page_len.to_string())), ("after", next.clone())];
        let page: Keys = match read(agent, "keys", &[&query[..], &range].concat()).await {
            // A long page of large states can take longer than the node waits.
            Err(_) if page_len > limit => {
                page_len = (page_len / 4).max(limit);
                continue;
            }
            answer => parsed(&answer?)?,
        };
        keys.extend(page.keys);
        next = page.next;
        if let Some(misfit) = page.misfit.filter(|_| next.is_none() && keys.is_empty()) {
            return Err(Failure::new(format!(
                "the state does not fit its type, and no key was found with it: {}; write it as `cluster durable state` shows one",
                plain(&misfit)
            )));
        }
        if next.is_none() || keys.len() >= limit as usize {
            break;
        }
    }
    if keys.len() > limit as usize {
        keys.truncate(limit as usize);
        next = keys.last().cloned();
    }
    if output.json {
        return print_json(json!({ "keys": keys, "next": next }).to_string().as_bytes());
    }
    let show = if output.quoted { key_text::show_unambiguously } else { key_text::show };
    print(&keys.iter().map(|key| show(key) + "\n").collect::<String>())?;
    if next.is_some() {
        let is_last_quoted = keys.last().is_some_and(|key| show(key) != *key);
        let flag = if is_last_quoted { ", with --quoted" } else { "" };
        note(&format!("there are more: give the last one to --after{flag}"));
    }
    Ok(())
}

async fn state(agent: &Agent, StateArgs { group, name, output }: StateArgs) -> Result<(), Failure> {
    let body = read(agent, "state", &[("group", Some(group)), ("key", Some(name))]).await?;
    if output.json {
        return print_json(&body);
    }
    let State { is_stored, state, problem, hex } = parsed(&body)?;
    if !is_stored {
        return Err(Failure::new("nothing is stored for this key, so its state is the default"));
    }
    match hex {
        Some(hex) => note(&format!("the row is {}", plain(&hex))),
        None => print(&(for_terminal(&format!("{state:#}")) + "\n"))?,
    }
    problem.map_or(Ok(()), |problem| Err(Failure::new(format!("this state has a problem: {}", plain(&problem)))))
}

async fn messages(agent: &Agent, args: MessagesArgs) -> Result<(), Failure> {
    let MessagesArgs { group, name, failing, due, after, limit, output } = args;
    let only =
        [("failing", failing), ("due", due)].into_iter().find(|(_, is_on)| *is_on).map(|(word, _)| word.to_owned());
    let query =
        [("group", Some(group)), ("key", name), ("only", only), ("after", after), ("limit", Some(limit.to_string()))];
    let body = read(agent, "messages", &query).await?;
    if output.json {
        return print_json(&body);
    }
    let Messages { count, messages, next } = parsed(&body)?;
    let mut parts = Vec::from_iter(messages.iter().map(Message::text));
    parts.extend(count.map(|count| format!("{count} in all\n")));
    parts.extend(next.map(|next| format!("for the next page, add --after {}\n", plain(&next))));
    print(&parts.join("\n"))
}

async fn retry(agent: &Agent, RetryArgs { message, ignore_unknown_fields }: RetryArgs) -> Result<(), Failure> {
    let mut request = parameters(&message);
    if ignore_unknown_fields {
        request["unknown_fields"] = json!("ignore");
        print_before_loss(agent, &message).await?;
        change(agent, "retry", request).await?;
        return if message.output.json { Ok(()) } else { print("\nthe message is applied\n") };
    }
    let body = change(agent, "retry", request).await?;
    if message.output.json { print_json(&body) } else { print("the message is applied\n") }
}

async fn drop_message(agent: &Agent, args: MendArgs) -> Result<(), Failure> {
    print_before_loss(agent, &args).await?;
    change(agent, "drop", parameters(&args)).await?;
    if args.output.json { Ok(()) } else { print("\nthe message is dropped\n") }
}

/// Prints a message whose content is about to be lost. Afterwards, a full disk or a lost answer would leave no copy.
async fn print_before_loss(agent: &Agent, args: &MendArgs) -> Result<(), Failure> {
    let query = [("group", &args.group), ("key", &args.name), ("id", &args.id)];
    let found = read(agent, "messages", &query.map(|(name, value)| (name, Some(value.clone())))).await?;
    let Some(message) = parsed::<Messages>(&found)?.messages.pop() else {
        return Err(Failure::new("the key has no such message: it may have been applied or dropped"));
    };
    if !args.output.json {
        return print(&message.text());
    }
    let found: Value = parsed(&found)?;
    print_json(json!({ "message": found["messages"][0] }).to_string().as_bytes())
}

async fn ask(agent: &Agent, AskArgs { group, name, request, id, output }: AskArgs) -> Result<(), Failure> {
    let body = change(agent, "ask", json!({ "group": group, "key": name, "id": id, "request": request })).await?;
    let answer: Value = parsed(&body)?;
    // A reply that JSON cannot show comes with its bytes and the reason.
    if output.json || answer["hex"].is_string() {
        return print_json(&body);
    }
    print_json(format!("{:#}", answer["reply"]).as_bytes())
}

fn parameters(MendArgs { group, name, id, .. }: &MendArgs) -> Value {
    json!({ "group": group, "key": name, "id": id })
}

async fn change(agent: &Agent, route: &str, request: Value) -> Result<Bytes, Failure> {
    let asked = AdminRequest::post(format!("{ROUTES}/{route}"), Some(request)).with_timeout(CHANGE_TIMEOUT);
    asked.of(agent).await?.success()
}

impl Message {
    fn text(&self) -> String {
        let span = |ms| in_words(Duration::from_millis(ms));
        let mut lines = vec![("key", key_text::show(&self.key)), ("id", plain(&self.id))];
        if self.failures > 0 || self.due_in_ms == 0 {
            lines.push(("age", span(self.age_ms)));
        }
        let next_run = match self.due_in_ms {
            _ if self.is_held => "after an earlier message of its sender".into(),
            0 => "it is due".into(),
            ms => format!("in {}", span(ms)),
        };
        lines.push(("next run", next_run));
        if self.failures > 0 {
            let error = self.last_error.as_deref().map_or_else(|| "not known until its next run".into(), plain);
            lines.extend([("failures", self.failures.to_string()), ("last error", error)]);
        }
        lines.push(match &self.hex {
            Some(hex) => ("raw bytes", plain(hex)),
            None => ("request", for_terminal(&self.request.to_string())),
        });
        lines.iter().map(|(name, value)| format!("{name:<11} {value}\n")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_stays_the_same_json_and_cannot_control_a_terminal() {
        let value = json!({ "é\u{202e}": "\u{1b}[2J\u{9b}\u{7f}\\😀" });
        let shown = for_terminal(&value.to_string());
        assert_eq!(shown, r#"{"é\u202e":"\u001b[2J\u009b\u007f\\😀"}"#);
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), value);
    }
}
