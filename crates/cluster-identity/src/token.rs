//! A token: one secret from which every node derives the same authority. `docs/dev/wire.md` has the derivation.
//!
//! It is never a passphrase: a node shows its certificate to anyone, who could then guess offline.

use std::fmt;
use std::str::FromStr;

use cluster_types::{Blame, Blamed, ClusterName};

use super::secret::parse_hex;
use super::{Authority, Identity, NodeSecret, PkiError, token_name};
use crate::crypto::{digest, hkdf};
use crate::input::{self, Secret, TOKEN_PREFIX};

/// The digits of the key, and of the checksum after it.
const KEY_DIGITS: usize = 64;
const CHECK_DIGITS: usize = 8;

/// The old token, the new one, and one more for a rotation that begins before the last has ended.
const TOKENS_MAX: usize = 3;

/// The secret of a cluster. **Whoever has it can take any name**, that of a member or of a client.
///
/// ```
/// use cluster_identity::{Token, TokenError, Tokens};
///
/// let (old, new) = (Token::generate()?, Token::generate()?);
/// // During a rotation: the first one signs, and both are accepted.
/// let both: Tokens = format!("{},{}", new.reveal(), old.reveal()).parse()?;
/// assert_eq!(both.fingerprints(), [new.fingerprint(), old.fingerprint()]);
/// assert_eq!("open sesame".parse::<Token>().unwrap_err(), TokenError::NotAToken);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
#[doc(alias = "shared secret")]
pub struct Token(Secret<[u8; 32]>);

/// Why a text is not a token. It quotes nothing of the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// There is nothing but blanks and comments.
    #[error("there is no token: make one with `cluster token new`")]
    Empty,
    /// The prefix is missing.
    #[error(
        "it is not a token, which begins with {TOKEN_PREFIX} and comes from `cluster token new`: give nothing else"
    )]
    NotAToken,
    /// It was cut short, or has something attached.
    #[error("the token has {found} characters instead of {}: copy it again, on one line", TOKEN_PREFIX.len() + KEY_DIGITS + CHECK_DIGITS)]
    Length {
        /// The number of its characters.
        found: usize,
    },
    /// A character has changed.
    #[error("the token has a wrong character, as its checksum shows: copy it again")]
    Checksum,
    /// There are more than three.
    #[error("there are {count} tokens, and at most {TOKENS_MAX} are allowed: remove the oldest")]
    TooMany {
        /// Their number.
        count: usize,
    },
    /// One of several lines is wrong.
    #[error("line {line}: {fault}")]
    InLine {
        /// Its number, from 1.
        line: usize,
        /// What is wrong with it.
        fault: Box<Self>,
    },
}

impl Blamed for TokenError {
    fn blame(&self) -> Blame {
        Blame::CallerMisused
    }
}

impl Token {
    /// A new token of 32 random bytes.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        let mut bytes = [0; 32];
        getrandom::fill(&mut bytes).map_err(|e| PkiError::Issue { reason: e.to_string() })?;
        Ok(Self(Secret(bytes)))
    }

    /// The token with this key, for a program that already has a secret. The bytes must be random: anyone who can reach
    /// a node can test guesses offline, so the hash of a passphrase is not enough.
    #[must_use]
    pub const fn from_bytes(key: [u8; 32]) -> Self {
        Self(Secret(key))
    }

    /// The token as text. This is the secret itself.
    #[must_use]
    pub fn reveal(&self) -> String {
        format!("{TOKEN_PREFIX}{}{}", hex::encode(*self.0), self.checksum())
    }

    /// Eight digits that tell tokens apart, and are no secret.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        hex::encode(&self.derive("fingerprint")[..4])
    }

    /// The authority that every holder derives for a cluster of this name.
    ///
    /// # Errors
    /// The cryptography of this build cannot use the key.
    pub fn authority(&self, cluster: &ClusterName) -> Result<Authority, PkiError> {
        let name = token_name::common_name(&self.fingerprint());
        Authority::from_seed(cluster.clone(), name, &self.derive(&format!("authority/{cluster}")))
    }

    /// The same after every restart, so that peers notice one at once.
    pub(super) fn secret_of(&self, holder: &Identity) -> NodeSecret {
        NodeSecret::from_bytes(self.derive(&format!("secret/{holder}")))
    }

    fn checksum(&self) -> String {
        hex::encode(&digest::digest(&digest::SHA256, &*self.0).as_ref()[..CHECK_DIGITS / 2])
    }

    fn derive(&self, purpose: &str) -> [u8; 32] {
        let (mut derived, info) = ([0; 32], [purpose.as_bytes()]);
        let key = hkdf::Salt::new(hkdf::HKDF_SHA256, b"cluster token 1").extract(&*self.0);
        key.expand(&info, hkdf::HKDF_SHA256).and_then(|made| made.fill(&mut derived)).expect("SHA-256 is 32 bytes");
        derived
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.fingerprint())
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim().to_ascii_lowercase();
        let digits = text.strip_prefix(TOKEN_PREFIX).ok_or(TokenError::NotAToken)?;
        if digits.chars().count() != KEY_DIGITS + CHECK_DIGITS {
            return Err(TokenError::Length { found: text.chars().count() });
        }
        let (key, checksum) = digits.split_at_checked(KEY_DIGITS).ok_or(TokenError::Checksum)?;
        let token = parse_hex(key).map(|key| Self(Secret(key)));
        token.filter(|token| token.checksum() == checksum).ok_or(TokenError::Checksum)
    }
}

/// One to three tokens. The first signs a node's certificate, and all are accepted. As text they have commas, blanks or
/// line ends between them, and comments after `#`. [`Token`] has an example.
#[derive(Debug, Clone)]
pub struct Tokens(Vec<Token>);

impl Tokens {
    /// The token that signs.
    #[must_use]
    pub fn first(&self) -> &Token {
        &self.0[0]
    }

    /// The fingerprint of each.
    #[must_use]
    pub fn fingerprints(&self) -> Vec<String> {
        self.0.iter().map(Token::fingerprint).collect()
    }

    /// The authority of each, of which the first signs.
    pub(super) fn authorities(&self, cluster: &ClusterName) -> Result<Vec<Authority>, PkiError> {
        self.0.iter().map(|token| token.authority(cluster)).collect()
    }
}

impl From<Token> for Tokens {
    fn from(token: Token) -> Self {
        Self(vec![token])
    }
}

impl FromStr for Tokens {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let has_lines = text.trim().contains('\n');
        let is_between = |c: char| c.is_whitespace() || ",;\"'“”‘’\u{feff}\u{200b}".contains(c);
        let mut tokens: Vec<Token> = Vec::new();
        for (line, entry) in input::entries(text) {
            let located = |fault| if has_lines { TokenError::InLine { line, fault: Box::new(fault) } } else { fault };
            for word in entry.split(is_between).filter(|word| !word.is_empty()) {
                tokens.push(word.parse().map_err(located)?);
            }
        }
        match tokens.len() {
            0 => Err(TokenError::Empty),
            1..=TOKENS_MAX => Ok(Self(tokens)),
            count => Err(TokenError::TooMany { count }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes 0 to 31.
    const KNOWN: &str = "clt1_000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f630dcd29";

    /// Nodes of all versions must derive the same. The values are from Python's `hmac` and from openssl.
    #[test]
    fn a_token_gives_the_same_authority_everywhere_and_always() {
        let token: Token = KNOWN.parse().unwrap();
        assert_eq!((token.reveal().as_str(), token.fingerprint().as_str()), (KNOWN, "3dea751f"));
        let of = |cluster: &str| hex::encode(token.authority(&cluster.parse().unwrap()).unwrap().certificate());
        let public_key = "c214c99540c7d85fd50e16830ba83e01fae07ada7b40a562e777146b62c4d102";
        assert!(of("prod").contains(public_key) && !of("test").contains(public_key));
        assert_eq!(of("prod"), of("prod"));
    }

    #[test]
    fn every_changed_or_missing_character_is_noticed() {
        for at in TOKEN_PREFIX.len()..KNOWN.len() {
            let (before, after) = (&KNOWN[..at], &KNOWN[at + 1..]);
            for other in ["7", "8", "x", "ü", "+"].into_iter().filter(|other| **other != KNOWN[at..=at]) {
                assert_eq!(format!("{before}{other}{after}").parse::<Token>().unwrap_err(), TokenError::Checksum);
            }
            assert_eq!(format!("{before}{after}").parse::<Token>().unwrap_err(), TokenError::Length { found: 76 });
        }
    }

    #[test]
    fn a_list_is_read_as_it_is_meant_and_an_error_names_its_line() {
        let other = Token::generate().unwrap();
        let (second, both) = (other.reveal(), vec!["3dea751f".to_owned(), other.fingerprint()]);
        for typed in [format!("{KNOWN},{second}"), format!("# new\r\n\"{KNOWN}\"\r\n\n {second} # old\n")] {
            assert_eq!(typed.parse::<Tokens>().unwrap().fingerprints(), both);
        }
        let error = |text: &str| text.parse::<Tokens>().unwrap_err().to_string();
        assert!(error(&format!("{KNOWN}\n\nhunter2")).starts_with("line 3: it is not a token"));
        assert!(error(" # none").starts_with("there is no token"));
        assert!(error(&[KNOWN; 4].join(" ")).starts_with("there are 4 tokens"));
    }

    #[test]
    fn a_token_is_not_printed_by_accident() {
        assert_eq!(format!("{:?}", KNOWN.parse::<Tokens>().unwrap()), "Tokens([Token(3dea751f)])");
        assert!(input::may_hold_key(KNOWN) && !input::may_hold_key("begins with clt1_ and"));
        assert_eq!(input::without_tokens(&format!("'{KNOWN}' or {}.", &KNOWN[..30])), "'clt1_…' or clt1_….");
    }
}
