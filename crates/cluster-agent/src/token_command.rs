//! `cluster token`: makes a token, names it, and issues certificates from it.

use std::io::Write;

use cluster_admin::internal::failure::Failure;
use cluster_admin::internal::plain::plain;
use cluster_admin::internal::token::{CAUTION, Variable, source};
use cluster_manager::pool::identity::Validity;
use cluster_manager::{Pki, Token, TokenSource};

use crate::cli::TokenCommand;
use crate::pki::expiry_of;

pub(crate) fn run(command: TokenCommand) -> Result<(), Failure> {
    let failed = |e| Failure::from_error(&e);
    let required = |file| {
        source(file, &Variable::read(), false)?
            .ok_or_else(|| Failure::usage("there is no token: set CLUSTER_TOKEN, or give --token-file"))
    };
    let said = match command {
        TokenCommand::New => Token::generate().map_err(failed)?.reveal(),
        TokenCommand::Show { token_file } => {
            let fingerprints = required(token_file)?.tokens().map_err(failed)?.fingerprints();
            let role = |at| if at == 0 { "signs" } else { "is accepted" };
            let line = |(at, fingerprint)| format!("token {fingerprint} {}; {CAUTION}", role(at));
            fingerprints.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
        }
        TokenCommand::Issue { dir, whom, cluster, lifetime, token_file } => {
            let source = cluster.into_iter().fold(required(token_file)?.holder(whom.role()?), TokenSource::cluster);
            let (tokens, holder) = (source.tokens().map_err(failed)?, source.identity().map_err(failed)?);
            let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            let pki = Pki::new(dir);
            pki.issue_from_token(&tokens, &holder, Validity::lasting(now, *lifetime)).map_err(failed)?;
            let certificate = pki.certificate_path(holder.role);
            plain(&format!("issued {}{}", certificate.display(), expiry_of(&certificate, now)))
        }
    };
    // A token that was not written must not look like a success.
    writeln!(std::io::stdout(), "{said}").map_err(|e| Failure::new(format!("standard output cannot be written: {e}")))
}
