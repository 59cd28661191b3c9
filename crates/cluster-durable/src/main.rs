//! The program `cluster-durable`.

fn main() -> std::process::ExitCode {
    cluster_durable::internal::tool::main()
}
