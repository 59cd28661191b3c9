//! Members as a table for people.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::spans::in_words;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub(super) struct Row {
    pub(super) node: String,
    addr: String,
    pub(super) state: String,
    for_ms: Option<u64>,
    rtt_us: Option<u64>,
    meta: BTreeMap<String, serde_json::Value>,
    /// Why it is suspected or has failed.
    pub(super) why: Option<String>,
}

pub(super) fn table(body: &[u8]) -> Result<String, Failure> {
    Ok(lines(rows(body)?).concat())
}

pub(super) fn rows(body: &[u8]) -> Result<Vec<Row>, Failure> {
    serde_json::from_slice(body).map_err(|e| Failure::new(format!("the agent's answer is not a list of members: {e}")))
}

/// A heading, and a line for each member.
pub(super) fn lines(rows: Vec<Row>) -> Vec<String> {
    let heading = ["NODE", "STATE", "FOR", "ADDRESS", "RTT", "METADATA"].map(str::to_owned);
    let cells: Vec<[String; 6]> = std::iter::once(heading).chain(rows.into_iter().map(cells)).collect();
    aligned(&cells)
}

/// A line for each row, with the columns under each other.
pub(super) fn aligned<const N: usize>(cells: &[[String; N]]) -> Vec<String> {
    let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..N).map(width).collect();
    let line = |row: &[String; N]| {
        let padded: Vec<String> = row.iter().zip(&widths).map(|(cell, &width)| format!("{cell:<width$}")).collect();
        padded.join("  ").trim_end().to_owned() + "\n"
    };
    cells.iter().map(line).collect()
}

fn cells(row: Row) -> [String; 6] {
    let rtt = row.rtt_us.map_or_else(|| "-".to_owned(), |us| format!("{:.1} ms", us as f64 / 1_000.0));
    let pair =
        |(key, value): (&String, &serde_json::Value)| plain(&format!("{key}={}", value.as_str().unwrap_or_default()));
    let meta = row.meta.iter().map(pair).collect::<Vec<_>>().join(" ");
    let span = row.for_ms.map_or_else(|| "-".to_owned(), |ms| in_words(Duration::from_millis(ms)));
    [row.node, row.state, span, row.addr, rtt, meta]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_lines_up() {
        let body = br#"[
            {"node":"a","addr":"127.0.0.1:7001","state":"alive","for_ms":null,"rtt_us":null,"meta":{}},
            {"node":"long-name","addr":"127.0.0.1:7002","state":"suspect","for_ms":93784005,"rtt_us":1234,"meta":{"zone":"eu\\nn9  alive","role":"db"}}
        ]"#;
        insta::assert_snapshot!(table(body).unwrap());
        assert!(table(b"{}").unwrap_err().to_string().contains("not a list of members"));
    }
}
