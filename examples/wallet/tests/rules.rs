//! The wallet's rules, one run of a handler at a time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_durable::testing::{self, Handled};
use wallet::payouts::{ATTEMPTS_MAX, Answer, Pay, Payouts, Phase, Provider, Step};
use wallet::{Account, Command, Outcome, Wallet};

const NOW: SystemTime = UNIX_EPOCH;

async fn ask(account: Account, command: Command) -> Handled<Account, Outcome> {
    testing::ask(&Wallet, "ann", NOW, account, command).await.unwrap()
}

async fn with_100() -> Account {
    ask(Account::default(), Command::Deposit { amount: 100 }).await.state
}

fn payout(amount: u32) -> Command {
    Command::Payout { reference: "rent".into(), amount }
}

fn settle(is_paid: bool) -> Command {
    Command::Settle { reference: "rent".into(), is_paid }
}

#[tokio::test]
async fn a_hold_cannot_be_captured_from_its_expiry_on_even_before_its_timer() {
    let held = ask(with_100().await, Command::Hold { amount: 40, seconds: 15 }).await;
    let expiry = NOW + Duration::from_secs(15);
    assert_eq!((held.state.balance, held.messages::<Wallet>()[0].at), (60, Some(expiry)));
    let capture = Command::Capture { hold: 1, to: "bob".into() };
    let late = testing::ask(&Wallet, "ann", expiry, held.state, capture).await.unwrap();
    assert!(late.reply == Outcome::NoSuchHold && late.messages::<Wallet>().is_empty());
}

#[tokio::test]
async fn a_payout_sets_money_aside_until_it_is_settled_once() {
    assert_eq!(ask(with_100().await, payout(101)).await.reply, Outcome::InsufficientFunds);
    for (is_paid, balance) in [(true, 70), (false, 100)] {
        let begun = ask(with_100().await, payout(30)).await;
        assert_eq!((begun.state.balance, &*begun.messages::<Payouts>()[0].key), (70, "ann/rent"));
        let twice = ask(begun.state, payout(5)).await;
        assert_eq!(twice.reply, Outcome::ReferenceInUse);
        let settled = ask(ask(twice.state, settle(is_paid)).await.state, settle(false)).await;
        assert_eq!((settled.state.balance, settled.reply), (balance, Outcome::NoSuchPayout));
    }
}

struct Answers(Result<bool, &'static str>);

impl Provider for Answers {
    fn pay<'a>(&'a self, idempotency_key: &'a str, amount: u32) -> Answer<'a> {
        assert_eq!((idempotency_key, amount), ("ann/rent", 30));
        Box::pin(async { self.0.map_err(str::to_owned) })
    }
}

#[tokio::test]
async fn only_an_answer_of_the_provider_or_a_used_reference_settles_a_payout() {
    let pay = Pay { account: "ann".into(), reference: "rent".into(), amount: 30 };
    for (before, answer, attempt, expected) in [
        (Phase::Open, Ok(true), 1, Some((Phase::Paid, vec![settle(true)]))),
        (Phase::Open, Ok(false), 1, Some((Phase::Declined, vec![settle(false)]))),
        (Phase::Open, Err("down"), ATTEMPTS_MAX, None),
        (Phase::Open, Ok(true), ATTEMPTS_MAX + 1, Some((Phase::InDoubt, vec![]))),
        (Phase::Paid, Ok(true), 1, Some((Phase::Paid, vec![settle(false)]))),
    ] {
        let payouts = Payouts(Box::new(Answers(answer)));
        let handled = testing::deliver(&payouts, &pay.key(), NOW, before, Step::Pay(pay.clone()), attempt).await.ok();
        let sent = handled.iter().flat_map(Handled::messages::<Wallet>).map(|sent| sent.request).collect();
        assert_eq!(handled.map(|handled| (handled.state, sent)), expected);
    }
}

#[tokio::test]
async fn only_the_payment_that_is_given_up_leaves_a_reminder() {
    let pay = Pay { account: "ann".into(), reference: "rent".into(), amount: 30 };
    let payouts = Payouts(Box::new(Answers(Ok(true))));
    for (before, attempt, after, reminders, settlements) in [
        (Phase::Open, ATTEMPTS_MAX, Phase::Paid, 0, 1),
        (Phase::Open, ATTEMPTS_MAX + 1, Phase::InDoubt, 1, 0),
        (Phase::InDoubt, 1, Phase::InDoubt, 0, 1),
    ] {
        let handled =
            testing::deliver(&payouts, &pay.key(), NOW, before, Step::Pay(pay.clone()), attempt).await.unwrap();
        let sent = (handled.messages::<Payouts>().len(), handled.messages::<Wallet>().len());
        assert_eq!((handled.state, sent), (after, (reminders, settlements)));
    }
}

#[tokio::test]
async fn an_operator_settles_only_a_payout_in_doubt() {
    let payouts = Payouts(Box::new(Answers(Err("down"))));
    let ask = |phase, is_paid| testing::ask(&payouts, "shop/ann/rent", NOW, phase, Step::Settle { is_paid });
    for (is_paid, phase) in [(true, Phase::Paid), (false, Phase::Declined)] {
        let settled = ask(Phase::InDoubt, is_paid).await.unwrap();
        let sent = settled.messages::<Wallet>().remove(0);
        assert_eq!((settled.state, &*sent.key, sent.request), (phase, "shop/ann", settle(is_paid)));
    }
    for phase in [Phase::Open, Phase::Paid, Phase::Declined] {
        assert!(ask(phase, false).await.is_err());
    }
}

#[test]
fn a_payment_is_stored_without_a_tag() {
    let pay = Step::Pay(Pay { account: "ann".into(), reference: "rent".into(), amount: 30 });
    let stored = serde_json::json!({ "account": "ann", "reference": "rent", "amount": 30 });
    assert_eq!(serde_json::to_value(&pay).unwrap(), stored);
    assert_eq!(serde_json::from_value::<Step>(stored).unwrap(), pay);
}
