//! Released lines that still hold although rustdoc no longer lists them, each with its own proof.

use std::collections::BTreeSet;
use std::fs;

use super::rustdoc::Metadata;
use crate::Outcome;
use crate::shell::{output, text_of};

/// `impl From<A> for B` is listed under both types only while they are in one crate. It holds if `B` still has it.
pub(super) fn is_listed_under_its_type(line: &str, now: &BTreeSet<String>) -> bool {
    let Some((path, fact)) = line.split_once(": ").filter(|(_, fact)| fact.starts_with("impl From<")) else {
        return false;
    };
    let (within, of) = (path.split("::").next().unwrap_or(path), fact.rsplit(' ').next().unwrap_or(fact));
    let ending = format!("::{of}: {fact}");
    now.iter().any(|other| other.starts_with(within) && other.ends_with(&ending))
}

/// rustdoc leaves out the auto traits of a hidden type, so the compiler is asked. Returns the lines about auto traits
/// if all of them hold, and otherwise the compiler's errors.
pub(super) fn auto_traits<'a>(
    lines: impl Iterator<Item = &'a str>,
    metadata: &Metadata,
) -> Result<Vec<&'a str>, String> {
    let (lines, claims): (Vec<&str>, String) = lines.filter_map(|line| Some((line, claim(line)?))).unzip();
    compile(&claims, metadata).map(|()| lines)
}

/// Checks code that uses these crates. The error has the compiler's.
pub(super) fn compile(code: &str, metadata: &Metadata) -> Outcome {
    let dir = tempfile::tempdir().map_err(|e| format!("a temporary directory: {e}"))?;
    let source = dir.path().join("claims.rs");
    fs::write(&source, code).map_err(|e| format!("{}: {e}", source.display()))?;
    let mut args = vec![format!("--out-dir={}", text_of(dir.path())?)];
    for (name, file) in &metadata.crates {
        args.push(format!("--extern={name}={}", text_of(file)?));
    }
    for directory in &metadata.directories {
        args.push(format!("-Ldependency={}", text_of(directory)?));
    }
    let fixed = [text_of(&source)?, "--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"];
    // In the workspace, for its toolchain.
    output(&crate::root(), "rustc", &Vec::from_iter(fixed.into_iter().chain(args.iter().map(String::as_str))))?;
    Ok(())
}

/// Code that compiles only if a line `path: impl Send for Name` holds.
fn claim(line: &str) -> Option<String> {
    let (path, fact) = line.split_once(": ")?;
    let auto = ["Send", "Sync", "Unpin"].into_iter().find(|auto| fact.starts_with(&format!("impl {auto} for ")))?;
    Some(format!("const _: () = {{ const fn holds<T: {auto}>() {{}} holds::<{path}>() }};\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_compiler_says_whether_a_hidden_type_has_an_auto_trait() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a.rs"), "#[doc(hidden)] pub struct Once(std::cell::Cell<u8>);").unwrap();
        let [source, built] = ["a.rs", "liba.rmeta"].map(|name| dir.path().join(name));
        let args = [text_of(&source).unwrap(), "--crate-type=lib", "--emit=metadata", "-o", text_of(&built).unwrap()];
        output(&crate::root(), "rustc", &args).unwrap();
        let crates = Metadata { crates: [("a".to_owned(), built)].into(), ..Metadata::default() };
        let ask = |lines: &[&'static str]| auto_traits(lines.iter().copied(), &crates);
        let send = "a::Once: impl Send for Once";
        assert_eq!(ask(&[send, "a::Once: impl Clone for Once"]), Ok(vec![send]));
        assert!(ask(&["a::Once: impl Sync for Once"]).is_err_and(|why| why.contains("cannot be shared")));
        assert!(ask(&["a::Gone: impl Send for Gone"]).is_err());
    }

    #[test]
    fn a_conversion_holds_only_while_its_target_lists_it() {
        let now = BTreeSet::from(["a::B: impl From<A> for B".to_owned(), "a::A: impl From<A> for D".to_owned()]);
        assert!(is_listed_under_its_type("a::A: impl From<A> for B", &now));
        for lost in ["a::A: impl From<A> for C", "a::D: impl From<A> for D", "z::A: impl From<A> for B"] {
            assert!(!is_listed_under_its_type(lost, &now), "{lost}");
        }
    }
}
