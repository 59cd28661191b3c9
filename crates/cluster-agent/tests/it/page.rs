//! The status page in a real browser, if one is installed with its driver.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::time::Duration;

use axum::response::Html;
use axum::routing::get;
use axum::{Json, Router};
use outside_tools::{KilledOnDrop, skip_without, wait};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::agent::{Site, TIMEOUT, has};
use crate::saved::eventually;
use crate::shards::Server;

const PAGE: &str = include_str!("../../../cluster-admin/src/admin/page.html");

/// A script for the cells of the matrix that differ from what most members see.
const DISAGREEMENTS: &str = "[...document.querySelectorAll('.matrix .odd')].map(cell => cell.ariaLabel).join()";

/// A browser controlled through W3C WebDriver. Closed on drop.
pub(crate) struct Browser {
    _driver: KilledOnDrop,
    addr: String,
    session: String,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let free = SocketAddr::from(([127, 0, 0, 1], outside_tools::free_port().expect("a port")));
        let quiet = [Stdio::null(), Stdio::null(), Stdio::null()];
        let [stdin, stdout, stderr] = quiet;
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={}", free.port())).stdin(stdin).stdout(stdout).stderr(stderr);
        let driver = KilledOnDrop(command.spawn().expect("the driver starts"));
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut browser = Self { _driver: driver, addr: free.to_string(), session: String::new(), _profile: profile };
        eventually("the driver listens", || TcpStream::connect(free).is_ok());
        let profile = format!("--user-data-dir={}", browser._profile.path().display());
        let args = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-background-networking", &profile];
        let wanted = json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": { "args": args } } } });
        let session = browser.tell("POST", "", &wanted);
        session["sessionId"].as_str().expect("a session").clone_into(&mut browser.session);
        browser
    }

    fn tell(&self, method: &str, what: &str, body: &Value) -> Value {
        let parts = ["/session", &self.session, what];
        let path = parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/");
        let answer = self.ask(method, &path, &body.to_string()).unwrap_or_else(|error| panic!("{path}: {error}"));
        let answer: Value = serde_json::from_str(&answer).expect("JSON");
        assert!(answer["value"]["error"].is_null(), "{path}: {answer}");
        answer["value"].clone()
    }

    /// The driver keeps connections open in any case, so this reads as many bytes as the response announces.
    fn ask(&self, method: &str, path: &str, body: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect(&self.addr)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let (host, len) = (&self.addr, body.len());
        write!(stream, "{method} {path} HTTP/1.1\r\nHost: {host}\r\nContent-Length: {len}\r\n\r\n{body}")?;
        let (mut answer, mut len, mut line) = (BufReader::new(stream), 0, String::new());
        while answer.read_line(&mut line)? > 2 {
            if let Some((name, value)) =
                line.split_once(':').filter(|(name, _)| name.eq_ignore_ascii_case("content-length"))
            {
                len = value.trim().parse().unwrap_or_else(|e| panic!("{name}: {e}"));
            }
            line.clear();
        }
        let mut body = vec![0; len];
        answer.read_exact(&mut body)?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    pub(crate) fn open(&self, url: &str) {
        self.tell("POST", "url", &json!({ "url": url }));
    }

    /// The result of a script on the page.
    pub(crate) fn read(&self, script: &str) -> String {
        let told = self.tell("POST", "execute/sync", &json!({ "script": format!("return {script}"), "args": [] }));
        told.as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the headline contains these words.
    pub(crate) fn until_headline(&self, words: &str) {
        self.until("h1", words);
    }

    /// Waits until an element contains these words.
    pub(crate) fn until(&self, selector: &str, words: &str) {
        let script = format!("document.querySelector('{selector}')?.textContent");
        wait::until_blocking(TIMEOUT, Duration::from_millis(20), || has(self.read(&script), words));
    }

    /// Checks that the page needs no sideways scrolling on a phone or a laptop. Saves pictures of both if
    /// `PAGE_PICTURES` names a directory.
    pub(crate) fn check_fit(&self, name: &str) {
        for width in [320, 1_280] {
            let params = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": false });
            self.tell(
                "POST",
                "goog/cdp/execute",
                &json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": params }),
            );
            let widths = self.read("`${innerWidth} ${Math.max(innerWidth, document.documentElement.scrollWidth)}`");
            assert_eq!(widths, format!("{width} {width}"), "{name}");
            if let Ok(dir) = std::env::var("PAGE_PICTURES") {
                let picture = format!(
                    "<img src='data:image/png;base64,{}'>",
                    self.tell("GET", "screenshot", &json!({})).as_str().expect("a picture")
                );
                std::fs::write(format!("{dir}/{name}-{width}.html"), picture).expect("written");
            }
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // The browser is a child of the driver and ends only with its session.
        let _ = self.ask("DELETE", &format!("/session/{}", self.session), "");
    }
}

/// For a reader in a hurry: the first sentence says how the cluster is and, if something is wrong, which node is at
/// fault.
#[test]
fn the_status_page_says_how_the_cluster_is() {
    skip_without!(CHROMEDRIVER);
    let browser = Browser::start();
    let mut agents = Site::new("prod").cluster(3, &["--admin", "127.0.0.1:0"]);
    let admin = agents[0].admin.clone().expect("an admin address");
    browser.open(&format!("http://{admin}/"));
    browser.until_headline("3 members");
    browser.until(".from", "prod, as n1 sees it");
    browser.until(".table", &agents[1].bind);
    browser.read("document.querySelector('#show-sights').click()");
    browser.until(".matrix", "n3");
    assert_eq!(browser.read(DISAGREEMENTS), "");
    let batch = json!({ "set": { "web/a": "v".repeat(5_000) } }).to_string();
    assert_eq!(crate::admin::http(agents[1].admin.as_deref().expect("an address"), "POST", "/kv", &batch).0, 204);
    browser.read("document.querySelector('#show-keys').click()");
    browser.until("#keys", &format!("n2web/a{}…", "v".repeat(80)));
    browser.check_fit("keys");
    agents.pop().expect("the third").signal(Signal::KILL);
    browser.until_headline("n3 has failed");
    assert!(browser.read("document.title").contains("n1"), "{}", browser.read("document.title"));
    let events = browser.read("document.body.textContent");
    assert!(events.contains("n3 failed"), "{events}");
    // The reports of the joins arrive last, and y joined after x had failed.
    let order = browser.read(
        "[['failed', 'x', 2], ['joined', 'y', 3], ['joined', 'x', 1]].forEach(([event, node, at_ms], late) =>
            remember({ event, node, at_ms, time: new Date(at_ms).toISOString() }, 100 * late))
        ?? grouped([...page.events.values()]).slice(-3).map(line => `${line.nodes} ${line.event}`).join()",
    );
    assert_eq!(order, "y joined,x failed,x joined");
    // Nothing stays green when the agent stops answering.
    agents.clear();
    browser.until_headline("No answer from n1");
}

#[test]
fn the_page_shows_shards_their_moves_and_those_without_an_owner() {
    skip_without!(CHROMEDRIVER);
    let browser = Browser::start();
    let site = Site::new("prod");
    let voter = site.agent("n1", &["--roster", "n1", "--admin", "127.0.0.1:0"]);
    let old = Server::start(&site, "old", &voter);
    browser.open(&format!("http://{}/", voter.admin.as_ref().expect("an admin address")));
    browser.until("#shards", "Shards of orders 8 shards, 1 without an owner");
    let _new = Server::start(&site, "new", &voter);
    browser.until("#shards tbody", "new");
    old.shards.set_weight(0);
    browser.until("#shards tbody", &[["new", "7", "1", "0"], ["old", "0", "0", "7"]].concat().concat());
    let cells = |part: &str| {
        browser.read(&format!("[...document.querySelectorAll('#shards {part} i')].map(i => i.title.slice(6)).join()"))
    };
    assert_eq!(cells("tbody tr:first-child"), "1,2,3,4,5,6,7");
    assert_eq!(cells("tfoot"), "0");
    old.cluster.this_node().set_drained(true);
    browser.until("#shards tbody", "olddrained");
    browser.until("#voters", "Voting: 1 of 1. Locks and shards need 1.n1");
    assert_eq!(browser.read("[...document.querySelectorAll('.name:has(.tag) a')].map(a => a.text).join()"), "n1");
    browser.check_fit("shards");
}

/// Stands in for an agent of a cluster too large to start here. Only n2 holds n3 to have failed.
fn large_cluster(size: usize) -> Router {
    let names = || (1..=size).map(|n| format!("n{n}"));
    let member =
        |node| json!({ "node": node, "addr": "10.0.0.1:7000", "state": "alive", "for_ms": 60_000, "meta": {} });
    let sees = |node: &str| if node == "n2" { json!([{ "node": "n3", "state": "failed" }]) } else { json!([]) };
    let agents: Value = names().map(|node| json!({ "node": node, "sees": sees(&node) })).collect();
    let states: Value = names().map(|node| (node, "alive")).collect();
    let findings = json!([{ "level": "problem", "nodes": ["n3"], "what": "failed at n2, but it answers here" }]);
    let doctor = json!({ "asked": size, "answered": size, "states": states, "agents": agents, "findings": findings });
    let health = json!({
        "node": "n1", "cluster": "prod", "live": true, "ready": true, "problems": [], "diagnosis": [], "lost": 0,
        "shards": [],
    });
    Router::new()
        .route("/", get(Html(PAGE)))
        .route("/healthz", get(Json(health)))
        .route("/members", get(Json(names().map(member).collect::<Value>())))
        .route("/doctor", get(Json(doctor)))
}

#[test]
fn the_page_fits_a_phone_and_finds_one_disagreement_among_a_thousand() {
    skip_without!(CHROMEDRIVER);
    let browser = Browser::start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for (size, headline) in [(5, "5 members"), (50, "50 members"), (1_000, "1,000 members")] {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let addr = listener.local_addr().expect("an address");
        runtime.spawn(axum::serve(listener, large_cluster(size)).into_future());
        browser.open(&format!("http://{addr}/"));
        browser.until_headline(headline);
        browser.check_fit(&format!("members-{size}"));
        browser.read("document.querySelector('#show-sights').click()");
        browser.until(".matrix", "n3");
        assert_eq!(browser.read(DISAGREEMENTS), "n2 sees n3: failed");
        browser.check_fit(&format!("matrix-{size}"));
    }
}

/// A browser delivers only the kinds of server-sent events that a page names.
#[test]
fn the_page_listens_to_every_kind_of_event() {
    let listed = PAGE.split("const EVENTS = [").nth(1).and_then(|rest| rest.split(']').next()).expect("the list");
    for word in cluster_manager::EventKind::NAMES {
        assert!(listed.contains(&format!("{word:?}")), "{word}");
    }
}

/// Stands in for a replica that is not ready for this reason, and whose busiest window had 40 requests a second.
fn unready_replica(kind: &str, text: &str) -> Router {
    let diagnosis = json!([{ "kind": kind, "text": text }]);
    let health = json!({
        "node": "n1", "live": true, "ready": false, "problems": [text], "diagnosis": diagnosis, "lost": 0, "shards": [{}],
    });
    let mut group = json!({ "group": "g", "shards": 1, "shards_owned": 0, "busiest_keys": [], "problems": [] });
    for name in ["messages", "request_errors", "message_errors", "store_errors"] {
        group["history"][format!("{name}_per_second")] = json!([]);
    }
    for (name, values) in [("requests_per_second", [10, 40]), ("handler_ms", [0, 0]), ("commit_ms", [3, 2])] {
        group["history"][name] = json!(values);
    }
    let member = json!({ "node": "n1", "addr": "10.0.0.1:7000", "state": "alive", "for_ms": 60_000, "meta": {} });
    Router::new()
        .route("/", get(Html(PAGE)))
        .route("/healthz", get(Json(health)))
        .route("/members", get(Json(json!([member]))))
        .route("/shards", get(Json(json!([]))))
        .route("/layers/durable", get(Json(json!([{ "node": "n1", "problems": [], "groups": [group] }]))))
}

#[test]
#[cfg_attr(not(long_tests), ignore = "long")]
fn the_page_names_a_silent_database_scales_its_plots_and_shows_a_key_as_it_is() {
    skip_without!(CHROMEDRIVER);
    let browser = Browser::start();
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let (silent, unready) = ("The database does not answer", "n1 is not ready");
    for (kind, cause, first_words) in [
        ("durable_store_lost", "error connecting to server: Connection refused", silent),
        ("durable_store_awaited", "no answer within 5s", silent),
        ("durable_store_lost", "password authentication failed", unready),
        ("durable_store_lost", "the process was paused", unready),
        ("check", r#"no answer within 5s for the keys "a`b`c" and "\"`": run `cluster "x"`"#, unready),
    ] {
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).expect("a port");
        let addr = listener.local_addr().expect("an address");
        runtime.spawn(axum::serve(listener, unready_replica(kind, &format!("it waits: {cause}"))).into_future());
        browser.open(&format!("http://{addr}/"));
        browser.until_headline("it waits");
        let headline = browser.read("document.querySelector('h1').textContent");
        assert!(headline.starts_with(first_words), "{cause}: {headline}");
    }
    browser.until("#headline .note", r#"the keys "a`b`c" and "\"`": run cluster "x""#);
    assert_eq!(browser.read("document.querySelector('#headline .note code').textContent"), r#"cluster "x""#);
    browser.until("#durable", "Requests a second");
    let scales =
        "[...document.querySelectorAll('.plot:has(i)')].map(it => getComputedStyle(it, '::after').content).join()";
    assert_eq!(browser.read(scales), r#""0 to 40","0 to 3 ms""#);
    browser.check_fit("scales");
}
