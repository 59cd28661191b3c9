//! What a simulated disk keeps and loses.

use super::*;
use std::collections::BTreeSet;

/// The different contents that are read after many power cuts.
fn after_cuts(prepare: impl Fn(&mut Files), fault: Option<DiskFault>) -> BTreeSet<Option<Vec<u8>>> {
    let after = |seed| {
        let mut files = Files::default();
        prepare(&mut files);
        files.go_down(fault, Seed::new(seed));
        files.find("log").map(|log| files.contents(log).map(<[u8]>::to_vec)).transpose().ok().flatten()
    };
    (0..200).map(after).collect()
}

fn told(what: &[&[u8]]) -> BTreeSet<Option<Vec<u8>>> {
    what.iter().map(|bytes| Some(bytes.to_vec())).collect()
}

#[test]
fn synced_writes_survive_every_power_cut() {
    let synced = |files: &mut Files| {
        let log = files.open("log");
        files.write(log, None, b"one").unwrap();
        files.sync(log, None).unwrap();
    };
    assert_eq!(after_cuts(synced, None), told(&[b"one"]));
}

#[test]
fn unsynced_writes_are_lost_torn_kept_or_reordered() {
    let written = |files: &mut Files| {
        let log = files.open("log");
        files.write(log, None, b"1").unwrap();
        files.sync(log, None).unwrap();
        files.write(log, None, b"abcd").unwrap();
        files.write(log, None, b"wxyz").unwrap();
    };
    let left = after_cuts(written, None);
    let whole: [&[u8]; 6] = [b"1", b"1ab", b"1abcd", b"1abcdwx", b"1abcdwxyz", b"1\0\0\0\0wxyz"];
    assert_eq!(left, told(&whole));
}

#[test]
fn a_name_is_safe_with_its_file_and_another_name_with_its_directory() {
    let renamed = |synced: bool| {
        move |files: &mut Files| {
            let fresh = files.open("log.new");
            files.write(fresh, None, b"new").unwrap();
            files.sync(fresh, None).unwrap();
            files.rename("log.new", "log").unwrap();
            if synced {
                files.sync_names(None);
            }
        }
    };
    assert_eq!(after_cuts(renamed(true), None), told(&[b"new"]));
    assert_eq!(after_cuts(renamed(false), None), [None, Some(b"new".to_vec())].into());
    // If the file is renamed before it is synced, the name may survive with an empty file.
    let early = |files: &mut Files| {
        let fresh = files.open("log.new");
        files.write(fresh, None, b"new").unwrap();
        files.rename("log.new", "log").unwrap();
        files.sync_names(None);
    };
    assert!(after_cuts(early, None).contains(&Some(Vec::new())));
}

/// Name changes form a journal: a safe change implies all earlier ones, and none of those can override it later.
#[test]
fn a_name_that_is_given_anew_is_the_new_file() {
    let replaced = |files: &mut Files| {
        let old = files.open("log");
        files.write(old, None, b"old").unwrap();
        files.sync(old, None).unwrap();
        files.remove("log").unwrap();
        let new = files.open("log");
        files.write(new, None, b"new").unwrap();
        files.sync(new, None).unwrap();
    };
    let synced = |files: &mut Files| {
        replaced(files);
        files.sync_names(None);
    };
    assert_eq!(after_cuts(replaced, None), told(&[b"new"]));
    assert_eq!(after_cuts(synced, None), told(&[b"new"]));
    let rotated = |files: &mut Files| {
        let old = files.open("log");
        files.write(old, None, b"old").unwrap();
        files.sync(old, None).unwrap();
        files.rename("log", "log.1").unwrap();
        let new = files.open("log");
        files.write(new, None, b"new").unwrap();
        files.sync(new, None).unwrap();
        files.sync_names(None);
        files.go_down(None, Seed::new(1));
        assert_eq!(files.contents(files.find("log.1").unwrap()).unwrap(), b"old");
    };
    assert_eq!(after_cuts(rotated, None), told(&[b"new"]));
}

/// Whatever a lying disk acknowledged becomes true once it is mended: contents and names.
#[test]
fn a_name_that_a_lying_disk_has_promised_is_kept_when_it_is_mended() {
    let mended = |files: &mut Files| {
        let log = files.open("log");
        files.write(log, None, b"acknowledged").unwrap();
        files.sync(log, Some(DiskFault::LostSync)).unwrap();
        files.persist_acked();
    };
    assert_eq!(after_cuts(mended, None), told(&[b"acknowledged"]));
}

#[test]
fn a_disk_that_lies_about_syncing_loses_confirmed_writes_until_it_is_repaired() {
    let mended = std::cell::Cell::new(false);
    let synced = |files: &mut Files| {
        let log = files.open("log");
        files.sync(log, None).unwrap();
        files.write(log, None, b"acknowledged").unwrap();
        files.sync(log, Some(DiskFault::LostSync)).unwrap();
        if mended.get() {
            files.persist_acked();
        }
    };
    assert_eq!(after_cuts(synced, Some(DiskFault::LostSync)), told(&[b""]));
    mended.set(true);
    assert_eq!(after_cuts(synced, None), told(&[b"acknowledged"]));
}

#[test]
fn the_last_synced_writing_is_torn_where_a_disk_tears() {
    let synced = |files: &mut Files| {
        let log = files.open("log");
        files.write(log, None, b"first.").unwrap();
        files.write(log, None, b"second").unwrap();
        files.sync(log, Some(DiskFault::TornWrite)).unwrap();
    };
    assert_eq!(after_cuts(synced, Some(DiskFault::TornWrite)), told(&[b"first.sec"]));
}

#[test]
fn files_are_read_written_cut_removed_and_lost_with_their_disk() {
    let mut files = Files::default();
    let a = files.open("a");
    files.write(a, Some(2), b"xy").unwrap();
    assert_eq!(files.contents(a).unwrap(), b"\0\0xy");
    files.set_len(a, 3).unwrap();
    assert_eq!((files.open("a"), files.contents(a).unwrap()), (a, b"\0\0x".as_slice()));
    assert_eq!(files.rename("b", "c").unwrap_err().to_string(), "there is no file \"b\"");
    files.remove("a").unwrap();
    assert_eq!((files.find("a"), files.names()), (None, Vec::<String>::new()));
    // A process that has the file open can still read it.
    assert_eq!(files.contents(a).unwrap().len(), 3);
    files.wipe();
    assert!(files.contents(a).unwrap_err().to_string().contains("is gone"));
    assert_ne!(files.open("a"), a);
}
