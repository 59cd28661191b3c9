//! `psql` is the oracle: whatever string and server it accepts, the store reaches the same database and schema, or names
//! the change that is needed.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use cluster_durable::store;
use outside_tools::openssl::Openssl;
use outside_tools::postgres::Postgres;
use outside_tools::{free_port, sized, skip_without};

use crate::node::Log;

const TABLE: &str = include_str!("strings.txt");

const LIKE_LIBPQ: &str = "uselibpqcompat=true";

/// Makes this test program try one string, since only a new process can have other variables.
const TO_TRY: &str = "STRING_TO_TRY";

/// Each password of the table begins so.
const SECRET: &str = "s3cr";

const SETUP: &str = r#"SET password_encryption = 'scram-sha-256';
    CREATE USER app SUPERUSER PASSWORD 's3cret'; CREATE USER "svc@project.iam" SUPERUSER PASSWORD 's3cret';
    CREATE USER odd SUPERUSER PASSWORD 's3cr @:/?&=#%''\x'; CREATE USER query SUPERUSER PASSWORD 's3cr?e#t';
    CREATE USER slash SUPERUSER PASSWORD 's3cr/et'; CREATE USER holder SUPERUSER; CREATE SCHEMA own"#;

struct Rig {
    server: Postgres,
    pki: Openssl,
    cases: usize,
}

struct Case {
    string: String,
    variables: Vec<(String, String)>,
}

impl Rig {
    async fn new() -> Self {
        let mut server = Postgres::new().await.unwrap();
        server.sql(SETUP).await.unwrap();
        for database in ["app", "\"my db\"", "\"a@b\""] {
            server.sql(&format!("CREATE DATABASE {database}")).await.unwrap();
        }
        server.port = free_port().unwrap();
        let pki = certificates();
        server.write("data/ca.crt", pki.read("ca.crt")).unwrap();
        for (name, text) in [
            ("passfile", format!("localhost:{}:*:app:s3cret\n", server.port)),
            ("home/.pgpass", "other:*:*:*:s3cry\n*:*:app:app:s3cret\n".into()),
            ("services", format!("[ours]\nhost=localhost\nport={}\nuser=app\npassword=s3cret\n", server.port)),
        ] {
            pki.write(name, text);
            fs::set_permissions(pki.path(name), fs::Permissions::from_mode(0o600)).unwrap();
        }
        Self { server, pki, cases: 0 }
    }

    /// Takes the name of the server's certificate, the type of its rule for TCP, and further options.
    async fn restart(&mut self, words: &str) {
        let [certificate, rule, options @ ..] = &Vec::from_iter(words.split_whitespace())[..] else {
            panic!("{words}")
        };
        let rules = format!(
            "local all all trust\nhostssl all holder 127.0.0.1/32 cert\n{rule} all all 127.0.0.1/32 scram-sha-256\n"
        );
        // Without TLS, the server refuses a rule that needs it.
        let has_tls = *certificate != "none";
        let rules =
            String::from_iter(rules.split_inclusive('\n').filter(|rule| has_tls || !rule.starts_with("hostssl")));
        self.server.write("data/pg_hba.conf", rules).unwrap();
        self.server.options = vec!["--listen_addresses=127.0.0.1".into()];
        if has_tls {
            for kind in ["crt", "key"] {
                self.server
                    .write(&format!("data/server.{kind}"), self.pki.read(&format!("{certificate}.{kind}")))
                    .unwrap();
            }
            self.server.options.extend(["--ssl=on".into(), "--ssl_ca_file=ca.crt".into()]);
        }
        self.server.options.extend(options.iter().map(ToString::to_string));
        self.server.restart().await.unwrap();
    }

    fn case(&self, text: &str) -> Case {
        let dir = self.server.host().to_str().unwrap();
        let text = text
            .replace("{url}", "postgres://app:s3cret@localhost:{port}/app")
            .replace("{port}", &self.server.port.to_string());
        let text = text
            .replace("{dir}", dir)
            .replace("{%dir}", &dir.replace('/', "%2F"))
            .replace("{pki}", self.pki.dir().to_str().unwrap());
        let (variables, string) = text.split_once(" $ ").unwrap_or(("", &text));
        let variables = variables.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        Case { string: string.into(), variables: variables.map(|(name, value)| (name.into(), value.into())).collect() }
    }

    fn command(&self, program: impl AsRef<std::ffi::OsStr>, case: &Case) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("HOME", self.pki.path("no home")).envs(case.variables.iter().cloned());
        command
    }

    fn psql(&self, case: &Case, query: &str) -> Result<String, String> {
        let mut psql = self.command(Postgres::find().unwrap().join("psql"), case);
        let output = psql.args(["-wXAtqc", query, "-d", &case.string]).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Opens a new group with the string and this option, and looks for it where `psql` arrives.
    fn reach(&mut self, case: &Case, option: &str) -> Result<(), String> {
        self.cases += 1;
        let separator = if !case.string.contains("://") {
            " "
        } else if case.string.contains('=') {
            "&"
        } else {
            "?"
        };
        let string =
            if option.is_empty() { case.string.clone() } else { format!("{}{separator}{option}", case.string) };
        let mut child = self.command(std::env::current_exe().unwrap(), case);
        child.args(["--exact", "strings::each_string_leads_where_it_leads_psql_or_names_its_change"]);
        child.args(["--include-ignored", "--nocapture"]);
        let output = child.env(TO_TRY, format!("{} {string}", self.cases)).output().unwrap();
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(!said.contains(SECRET), "the password was shown: {said}");
        assert!(output.status.success(), "{said}");
        if let Some((_, error)) = said.split_once("refused: ") {
            return Err(error.lines().next().unwrap().to_owned());
        }
        let found = self.psql(case, &format!("SELECT count(*) FROM durable_groups WHERE name = '{}'", self.cases));
        if found.as_deref() == Ok("1") { Ok(()) } else { Err(format!("it was accepted, and psql then said {found:?}")) }
    }

    fn judge(&mut self, verdict: &str, case: &Case) -> Result<(), String> {
        let (verdict, words) = verdict.split_once(' ').unwrap_or((verdict, ""));
        let by_psql = self.psql(case, "SELECT 1");
        if by_psql.is_ok() == (verdict == "refused") {
            return Err(format!("psql said {by_psql:?}"));
        }
        let mut names = |option: &str, words: &str| match self.reach(case, option) {
            Err(error) if error.contains(words) && !error.starts_with("it was accepted") => Ok(()),
            other => Err(format!("with {option:?}, it should be refused with {words:?}: {other:?}")),
        };
        match verdict {
            "same" => self.reach(case, "").and_then(|()| self.reach(case, LIKE_LIBPQ)),
            "option" => names("", LIKE_LIBPQ).and_then(|()| self.reach(case, LIKE_LIBPQ)),
            "add" => {
                names("", words).and_then(|()| self.reach(case, words)).and_then(|()| self.reach(case, LIKE_LIBPQ))
            }
            "advice" => names(LIKE_LIBPQ, words),
            "refused" => names("", "").and_then(|()| names(LIKE_LIBPQ, words)),
            _ => panic!("{verdict} is no verdict"),
        }
    }
}

fn certificates() -> Openssl {
    let pki = Openssl::new();
    pki.root("ca", "rsa:2048");
    pki.root("other", "ec:P-256");
    pki.member("named", "ca", "ec:P-256", "DNS:localhost");
    pki.member("rsa", "ca", "rsa:2048", "DNS:localhost");
    pki.member("alias", "ca", "ec:P-256", "DNS:instance.example");
    pki.key("common", "ec:P-256");
    pki.certificate_for("/CN=localhost", "common", "ca", "extendedKeyUsage=serverAuth", 9);
    pki.key("client", "ec:P-256");
    pki.certificate_for("/CN=localhost", "client", "ca", "extendedKeyUsage=clientAuth", 9);
    pki.intermediate("middle", "ca", "ec:P-256", "");
    pki.member("chained", "middle", "ec:P-256", "DNS:localhost");
    pki.write("chained.crt", pki.joined(&["chained.crt", "middle.crt"]));
    // As in PostgreSQL's manual. The forger gives his authority the name of ours.
    pki.run("req -new -x509 -days 9 -nodes -out self.crt -keyout self.key -subj /CN=localhost");
    pki.run("req -new -x509 -days 9 -nodes -out forger.crt -keyout forger.key -subj /CN=ca");
    for (name, subject, by, days) in [
        ("bare", "localhost", "ca", 9),
        ("holder", "holder", "ca", 9),
        ("forged", "localhost", "forger", 9),
        ("expired", "localhost", "ca", 0),
    ] {
        pki.key(name, "ec:P-256");
        pki.run(&format!("req -new -key {name}.key -subj /CN={subject} -out {name}.csr"));
        pki.run(&format!(
            "x509 -req -in {name}.csr -CA {by}.crt -CAkey {by}.key -CAcreateserial -days {days} -out {name}.crt"
        ));
    }
    pki.run("pkey -in holder.key -aes128 -passout pass:s3cret -out locked.key");
    pki.write("list.crl", pki.revocation_list("ca", &[]));
    fs::create_dir_all(pki.path("home/.postgresql")).unwrap();
    for (from, to) in [("ca.crt", "root.crt"), ("holder.crt", "postgresql.crt"), ("holder.key", "postgresql.key")] {
        fs::copy(pki.path(from), pki.path("home/.postgresql").join(to)).unwrap();
    }
    pki
}

#[expect(clippy::print_stdout, reason = "the parent reads it")]
async fn try_one(group: &str, string: &str) {
    let (log, _guard) = Log::capture();
    match store::connect(string).await {
        Ok(store) => drop(store.open(group, 1, 0).await.unwrap()),
        Err(error) => println!("refused: {error:?}"),
    }
    println!("{}", log.text());
}

#[tokio::test]
#[cfg_attr(not(long_tests), ignore = "long")]
async fn each_string_leads_where_it_leads_psql_or_names_its_change() {
    if let Ok(task) = std::env::var(TO_TRY) {
        let (group, string) = task.split_once(' ').unwrap();
        return try_one(group, string).await;
    }
    skip_without!(POSTGRES, OPENSSL);
    let mut rig = Rig::new().await;
    let mut wrong = Vec::new();
    let mut rows = 0;
    let mut server = None;
    for (number, line) in (1..).zip(TABLE.lines()).filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        if let Some(words) = line.strip_prefix("server ") {
            server = Some(words);
            continue;
        }
        rows += 1;
        if rows % sized(13, 1) > 0 {
            continue;
        }
        if let Some(words) = server.take() {
            rig.restart(words).await;
        }
        let (verdict, text) = line.split_once(" | ").unwrap();
        let case = rig.case(text);
        wrong.extend(rig.judge(verdict.trim(), &case).err().map(|why| format!("strings.txt:{number}: {why}")));
    }
    assert!(rows >= 80 && wrong.is_empty(), "of {rows} rows: {wrong:#?}");
}
