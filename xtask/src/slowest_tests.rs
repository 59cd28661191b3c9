//! Finds the slowest tests in a report of cargo-nextest.

const COUNT: usize = 15;

/// The lines of the slowest tests that have passed, the slowest first.
pub(crate) fn table(report: &str) -> String {
    let mut passed = Vec::from_iter(report.lines().map(str::trim).filter_map(|line| Some((seconds(line)?, line))));
    passed.sort_by(|a, b| b.0.total_cmp(&a.0));
    passed.iter().take(COUNT).map(|(_, line)| format!("{line}\n")).collect()
}

fn seconds(line: &str) -> Option<f64> {
    line.strip_prefix("PASS [")?.split_once("s]")?.0.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tests_are_ordered_by_their_time_and_other_lines_are_left_out() {
        let report =
            "  PASS [   9.500s] a\n  SLOW [> 30.000s] b\n  PASS [  31.000s] b\n  Summary [  40.000s] 2 tests run\n";
        assert_eq!(table(report), "PASS [  31.000s] b\nPASS [   9.500s] a\n");
        assert_eq!(table(&report.repeat(COUNT)), "PASS [  31.000s] b\n".repeat(COUNT));
    }
}
