//! Turns a documented range into values that must be accepted or refused.

use std::time::Duration;

use super::source::quoted;

/// A line of TOML. Durations, sizes and words need quotes there.
pub(super) fn assignment(key: &str, value: &str) -> String {
    let is_bare = value.parse::<f64>().is_ok() || value.parse::<bool>().is_ok();
    if is_bare { format!("{key} = {value}\n") } else { format!("{key} = '{value}'\n") }
}

/// The values on both sides of each end, and whether each is valid. `None` if the range is no interval.
pub(super) fn edges(range: &str, resolve: impl Fn(&str) -> String) -> Option<Vec<(String, bool)>> {
    let ends = Vec::from_iter(quoted(range).into_iter().map(resolve));
    let shape = Vec::from_iter(range.split('`').step_by(2)).join("_");
    let at = |end: usize, steps, is_valid| (moved(&ends[end], steps), is_valid);
    match shape.as_str() {
        "_ to _" => Some(vec![at(0, -1, false), at(0, 0, true), at(1, 0, true), at(1, 1, false)]),
        "above _, up to _" => Some(vec![at(0, 0, false), at(0, 1, true), at(1, 0, true), at(1, 1, false)]),
        "_ or more" => Some(vec![at(0, -1, false), at(0, 0, true), (i64::MAX.to_string(), true)]),
        _ => None,
    }
}

/// A number, size or duration, moved by so many of its smallest steps.
fn moved(value: &str, steps: i32) -> String {
    for (unit, shift) in [("", 0), (" KiB", 10), (" MiB", 20), (" GiB", 30)] {
        if let Some(Ok(count)) = value.strip_suffix(unit).map(str::parse::<i64>) {
            return ((count << shift) + i64::from(steps)).to_string();
        }
    }
    if let Ok(share) = value.parse::<f64>() {
        return format!("{:?}", share + f64::from(steps) * f64::EPSILON);
    }
    let duration: Duration = humantime::parse_duration(value).unwrap_or_else(|e| panic!("{value}: {e}"));
    format!("{}ns", duration.as_nanos().cast_signed() + i128::from(steps))
}
