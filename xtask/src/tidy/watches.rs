//! tokio's `watch` wakes the tasks that wait on it in an order that no seed controls. So code that runs in simulated
//! worlds may make such a channel only for a single task.

use proc_macro2::TokenTree;

use super::code;
use super::files::Source;

/// These run only on real sockets.
const NEVER_SIMULATED: [&str; 2] = ["cluster-admin", "cluster-agent"];

/// In these files, no two tasks wait on one channel.
const CHECKED: [&str; 3] = [
    "crates/cluster-manager/src/driver/lifeline_set.rs",
    "crates/cluster-manager/src/services/leading/flag.rs",
    "crates/cluster-raft/src/watch.rs",
];

/// A finding for each other file that makes a channel, or keeps its sender.
pub(super) fn check(sources: &[Source]) -> Vec<String> {
    let unchecked = sources.iter().filter(|source| is_simulated(source) && source.text.contains("watch::"));
    let found = unchecked.filter(|source| code::has::<4>(source.without_tests(), makes_channel));
    let advice = "use `Notify`, or list the file in xtask/src/tidy/watches.rs if only one task waits";
    found.map(|source| format!("{} has a `watch`, which wakes at random: {advice}", source.path.display())).collect()
}

fn is_simulated(source: &Source) -> bool {
    let parts: Vec<&str> = source.path.iter().filter_map(|part| part.to_str()).collect();
    let is_library = matches!(parts[..], ["crates", name, "src", ..] if !NEVER_SIMULATED.contains(&name));
    is_library && !source.is_test() && !CHECKED.iter().any(|checked| source.path.ends_with(checked))
}

fn makes_channel(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Ident(module), TokenTree::Punct(_), TokenTree::Punct(_), TokenTree::Ident(item)] = tokens else {
        return false;
    };
    module == "watch" && (item == "channel" || item == "Sender")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_is_found_only_in_simulated_code() {
        let count = |path: &str, text: &str| check(&[Source { path: path.into(), text: text.to_owned() }]).len();
        let library = "crates/cluster-shards/src/caller.rs";
        assert_eq!(count(library, "fn f() { let (a, b) = watch::channel(0); }"), 1);
        assert_eq!(count(library, "struct A(tokio::sync::watch::Sender<bool>);"), 1);
        assert_eq!(count(library, "// watch::channel\nuse super::watch::KeyEvent;"), 0);
        assert_eq!(count("crates/cluster-admin/src/node.rs", "struct A(watch::Sender<bool>);"), 0);
    }
}
