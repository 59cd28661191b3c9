//! Tokens from keys that a program already has.

use cluster_identity::Token;

#[test]
fn a_token_from_bytes_has_them_as_its_key() {
    let token = Token::from_bytes(std::array::from_fn(|at| at as u8));
    assert_eq!(token.reveal(), "clt1_000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f630dcd29");
}
