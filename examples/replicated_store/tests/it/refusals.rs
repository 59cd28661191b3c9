//! What the commands and the store refuse, and that they say why.

use std::fs;
use std::process::Stdio;

use outside_tools::KilledOnDrop;

use crate::fleet::{Fleet, http, until};

#[track_caller]
fn assert_refused(fleet: &Fleet, line: &str, words: &str) {
    let printed = fleet.try_run(line).expect_err(line);
    assert!(printed.contains(words), "cluster {line}: {printed}");
}

#[test]
fn a_wrong_command_says_what_is_wrong_and_changes_nothing() {
    let Some(mut fleet) = Fleet::new() else { return };
    assert_refused(&fleet, "layout", "no live member runs a store");
    fleet.set_metadata("a", "zone=north".into());
    fleet.start(&["a", "b", "c"]);
    let (status, body) = http(fleet.port("a"), "PUT", "/keys/ann", "1").unwrap();
    assert!(status == 503 && body.contains("cluster layout create"), "{status} {body}");
    assert_refused(&fleet, "layout apply --add c", "create");
    until(|| {
        let printed = fleet.try_run("layout create a nobody").expect_err("no store has that name");
        if printed.contains("the stores that are up: a, b, c") { Ok(()) } else { Err(printed) }
    });
    assert_refused(&fleet, "layout create a b --weight a=0", "weight");
    assert_refused(&fleet, "layout create --from-members role=store", "no member has the metadata role=store");

    assert!(fleet.run("layout create a b").contains("some stores have none (b)"));
    fleet.until_settled();
    let before = fleet.status()["layout"].take();
    assert_refused(&fleet, "layout create c", "layout");
    assert_refused(&fleet, "layout abandon", "--if-version");
    assert_refused(&fleet, "layout abandon --if-version 1", "stable");
    assert_refused(&fleet, "layout apply --remove b", "owners");
    assert_refused(&fleet, "layout apply --remove nobody", "nobody is not in the layout: choose among a, b");
    assert_refused(&fleet, "layout apply --add agent", "agent");
    assert_refused(&fleet, "layout apply --weight a", "STORE=VALUE");
    assert_refused(&fleet, "layout apply --add c --if-version 99", "not 99");
    assert!(fleet.run("layout apply --add c --dry-run").contains("about 100% of the keys"));
    assert_eq!(fleet.status()["layout"], before);
}

#[test]
fn a_store_whose_data_is_gone_does_not_start_under_its_old_layout_file() {
    let Some(mut fleet) = Fleet::new() else { return };
    fleet.start(&["a"]);
    fleet.kill(&["a"]);
    fs::remove_file(fleet.disk("a").join("data.redb")).unwrap();
    let mut store = KilledOnDrop(fleet.store_command("a").stderr(Stdio::piped()).spawn().unwrap());
    let status = until(|| store.0.try_wait().unwrap().ok_or_else(|| "it runs".to_owned()));
    let said = std::io::read_to_string(store.0.stderr.take().unwrap()).unwrap();
    assert!(!status.success() && said.contains("remove layout.json"), "{said}");
}
