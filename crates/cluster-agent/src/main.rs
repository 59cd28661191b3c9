//! The `cluster` binary. Every command exits with 0 if it succeeded, 1 if it failed, with the reason, and 2 if it was
//! not understood.

mod cli;
mod client;
mod completions;
mod config_check;
#[cfg(unix)]
mod demo;
mod key_text;
mod pki;
// Other systems lack some metrics of the process.
#[cfg(all(test, target_os = "linux"))]
mod reference;
mod token_command;

use std::process::{ExitCode, Termination};

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::{agent, logging};

use cli::{AdminArgs, Cli, Command, ConfigCommand};
// Only the tests behind `process-tests` use these, so plain `cargo test` would warn that they are unused.
#[cfg(test)]
use {cluster_shards as _, cluster_testkit as _, outside_tools as _};

#[expect(clippy::print_stderr, reason = "the one place that tells people why a command failed")]
fn main() -> ExitCode {
    let outcome = client::become_command().and_then(|()| {
        let cli = Cli::from_command_line();
        if matches!(cli.command, Command::Lock(_))
            && let Some(code) = client::delegate_to_watcher()?
        {
            return Ok(code);
        }
        logging::start().and_then(|()| run(cli.command))
    });
    logging::finish();
    match outcome {
        Ok(code) => code,
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::from(failure.code)
        }
    }
}

fn run(command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Agent(args) => block_on(agent::run(args))?,
        Command::Members(args) => ask(args.admin.clone(), async |agent| client::members(agent, args).await),
        Command::Explain(args) => ask(args.admin.clone(), async |agent| client::explain(agent, args).await),
        Command::Health(args) => ask(args.admin.clone(), async |agent| client::health(agent, args).await),
        Command::Doctor(args) => ask(args.admin.clone(), async |agent| client::doctor(agent, args).await),
        Command::Events(args) => ask(args, client::events),
        Command::Send(args) => ask(args.admin.clone(), async |agent| client::send(agent, args).await),
        Command::Request(args) => ask(args.admin.clone(), async |agent| client::request(agent, args).await),
        Command::Join(args) => ask(args.admin.clone(), async |agent| client::join(agent, args).await),
        Command::Forget(args) => ask(args.admin.clone(), async |agent| client::forget(agent, args).await),
        Command::Meta(args) => ask(args.admin.clone(), async |agent| client::meta(agent, args).await),
        Command::Kv(command) => ask(command.admin().clone(), async |agent| client::kv(agent, command).await),
        Command::Watch(args) => ask(args.admin.clone(), async |agent| client::watch(agent, args).await),
        Command::Owner(args) => ask(args.admin.clone(), async |agent| client::owner(agent, args).await),
        Command::Targets(args) => ask(args.admin.clone(), async |agent| client::targets(agent, args).await),
        Command::Broadcast(args) => ask(args.admin.clone(), async |agent| client::broadcast(agent, args).await),
        Command::Lock(args) => ask(args.admin.clone(), async |agent| client::lock(agent, args).await),
        Command::Leaders(args) => ask(args.admin.clone(), async |agent| client::leaders(agent, args).await),
        Command::Roster(args) => ask(args.admin.clone(), async |agent| client::roster(agent, args).await),
        Command::Recover(args) => ask(args.admin.clone(), async |agent| client::recover(agent, args).await),
        Command::Shards(args) => ask(args.admin.clone(), async |agent| client::shards(agent, args).await),
        Command::Drain(args) => ask(args.admin.clone(), async |agent| client::drain(agent, args).await),
        Command::Undrain(args) => ask(args, client::undrain),
        Command::Durable(command) => ask(command.admin().clone(), async |agent| client::durable(agent, command).await),
        Command::Layout(args) => {
            let command = args.into_command();
            ask(command.output().admin.clone(), async |agent| client::layout(agent, command).await)
        }
        Command::Log(args) => ask(args.admin.clone(), async |agent| client::log(agent, args).await),
        Command::Reload(args) => ask(args, client::reload),
        Command::Leave(args) => ask(args.admin.clone(), async |agent| client::leave(agent, args).await),
        Command::Top(args) => ask(args.admin.clone(), async |agent| client::top(agent, args).await),
        Command::Page(args) => ask(args.admin.clone(), async |agent| client::page(agent, args).await),
        Command::Debug(args) => ask(args.admin.clone(), async |agent| client::debug(agent, args).await),
        Command::Token(command) => done(token_command::run(command)),
        Command::Pki(command) => done(pki::run(command)),
        Command::Config(ConfigCommand::Check { file }) => done(config_check::run(&file)),
        Command::Completions { shell } => done(completions::print(shell)),
        Command::Man { dir } => done(completions::manual(&dir)),
        #[cfg(unix)]
        Command::Demo(args) => done(block_on(demo::run(args))?),
        #[cfg(not(unix))]
        Command::Demo(_) => Err(Failure::new("the demo sends Unix signals to its agents: run it in WSL")),
    }
}

/// Runs a command that asks an agent, and closes the connection to the agent afterwards.
fn ask<T: Termination>(
    admin: AdminArgs,
    command: impl AsyncFnOnce(&client::Agent) -> Result<T, Failure>,
) -> Result<ExitCode, Failure> {
    block_on(async {
        let agent = client::Agent::of(admin).await?;
        let done = command(&agent).await;
        agent.leave().await;
        done.map(Termination::report)
    })?
}

fn done(outcome: Result<(), Failure>) -> Result<ExitCode, Failure> {
    outcome.map(|()| ExitCode::SUCCESS)
}

fn block_on<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::new(format!("cannot start the async runtime: {e}")))?;
    let done = runtime.block_on(work);
    // A blocked standard output must not delay the exit.
    runtime.shutdown_background();
    Ok(done)
}
