//! A store over Raft, as processes on this machine: the cost of a write over links and over tonic, the effect of a
//! snapshot on writes, and how long no write succeeds after the leader is killed. The store, its disk and its Raft are
//! the same; only the transport between the nodes, and between nodes and clients, differs.
//!
//! `RAFT_OTHER` may name another build of this program. Its nodes, over links, then take the place of those over tonic.

pub(crate) mod clients;
mod death;
pub(crate) mod group;
pub(crate) mod node;
pub(crate) mod over_tonic;
pub(crate) mod path;
mod snapshot;
mod writes;

pub(crate) fn compare(part: Option<&str>) {
    let parts: [(&str, &str, &dyn Fn()); 4] = [
        ("writes", "Three processes, values of 100 bytes: by links / by the other", &writes::on_loopback),
        ("path", "The same, with 10 ms there and back between the nodes", &writes::on_a_path),
        ("death", "The leader of three processes stopped, and killed", &death::measure),
        ("snapshot", "A snapshot of a gibibyte for a fourth node, while 16 clients write", &snapshot::measure),
    ];
    for (word, title, measure) in parts {
        if part.is_none_or(|part| part == word) {
            println!("## {title}\n");
            measure();
            println!();
        }
    }
}
