//! A call to the node itself behaves like one to another member.

use std::sync::{Arc, Mutex};

use cluster_manager::pool::peer::NotSent;
use cluster_manager::{
    Cluster, Context, Message, OrderKey, Outcome, Priority, Received, Request, StreamOptions, message_fn, request_fn,
    stream_fn,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use super::rig::{Count, MS, OTHER, S, WORK, within, world};

#[test]
fn a_request_with_a_key_outlives_its_future() {
    let (mut world, [a, b, _]) = world();
    for to in [&b, &a] {
        let ended = Count::default();
        let counted = ended.clone();
        let work = request_fn(move |_, body| {
            let counted = counted.clone();
            async move {
                sleep(S).await;
                counted.add();
                Ok(body)
            }
        });
        to.router().on_request(WORK, work).unwrap();
        let call = a.call(to.node(), Request::new(WORK, "", 5 * S).with_order_key(OrderKey::of(1)));
        world.block_on(async { timeout(S / 2, call).await }).unwrap_err();
        world.run_until(S, |_| ended.get() == 1).expect("the handler ends its work");
    }
}

#[test]
fn a_message_to_the_node_itself_expires_in_the_queue() {
    let (mut world, [a, ..]) = world();
    let slow = message_fn(|_, _| async {
        sleep(S).await;
        Ok(())
    });
    a.router().on_message(WORK, slow).unwrap();
    let taken = Count::default();
    a.router().on_message(OTHER, taken.handler()).unwrap();
    let outcome = within(&mut world, 110 * MS, async {
        drop(a.send(a.node(), Message::new(WORK, "")).await.unwrap());
        a.send(a.node(), Message::new(OTHER, "").with_time_to_live(100 * MS)).await.unwrap().await
    });
    world.run_for(2 * S);
    assert_eq!((outcome, taken.get()), (Outcome::NotSent(NotSent::Expired), 0));
}

#[test]
fn a_deadline_in_a_week_reaches_the_handler() {
    let (mut world, [a, b, _]) = world();
    let week = (7 * 86_400 + 60) * S;
    let days_left = |context: Context| (context.time_left().unwrap().as_secs() / 86_400) as u8;
    for to in [&b, &a] {
        let answer = request_fn(move |context, _| async move { Ok(vec![days_left(context)].into()) });
        to.router().on_request(WORK, answer).unwrap();
        let write = stream_fn(move |context, mut stream| async move {
            stream.write_u8(days_left(context)).await.unwrap();
            stream.send.finish();
        });
        to.router().on_stream(WORK, write).unwrap();
        within(&mut world, S, async {
            let options = StreamOptions::new(S).with_deadline(Instant::now() + week);
            let mut stream = a.open_stream(to.node(), WORK, options).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), 7);
            assert_eq!(a.request(to.node(), WORK, "", week).await.unwrap().body[..], [7]);
        });
    }
}

/// Adds each message's first byte to a balance, with a wait between the read and the write.
fn keep_balance(node: &Cluster) -> Arc<Mutex<u8>> {
    let balance = Arc::new(Mutex::new(0));
    let shared = Arc::clone(&balance);
    let add = message_fn(move |_, message: Received| {
        let balance = Arc::clone(&shared);
        async move {
            let before = *balance.lock().unwrap();
            sleep(MS).await;
            *balance.lock().unwrap() = before + message.body[0];
            Ok(())
        }
    });
    node.router().on_message(WORK, add).unwrap();
    balance
}

fn deposit(amount: u8, priority: Priority) -> Message {
    Message::new(WORK, vec![amount]).with_priority(priority)
}

#[test]
fn handlers_of_messages_to_the_node_itself_do_not_overlap_whatever_their_priorities() {
    let (mut world, [a, ..]) = world();
    let balance = keep_balance(&a);
    within(&mut world, S, async {
        let mut tickets = Vec::new();
        for (amount, priority) in [(10, Priority::Normal), (5, Priority::High), (1, Priority::Low)].repeat(3) {
            tickets.push(a.send(a.node(), deposit(amount, priority)).await.unwrap());
        }
        futures_util::future::join_all(tickets).await;
    });
    assert_eq!(*balance.lock().unwrap(), 48);
}

#[test]
fn a_handler_lets_a_message_of_another_priority_run_only_by_awaiting_it() {
    for awaits in [true, false] {
        let (mut world, [a, ..]) = world();
        let balance = keep_balance(&a);
        let seen = Arc::clone(&balance);
        let send = message_fn(move |context: Context, _| {
            let seen = Arc::clone(&seen);
            async move {
                let node = Cluster::of(&context).unwrap();
                drop(node.send(node.node(), deposit(1, Priority::High)).await?);
                let ticket = node.send(node.node(), deposit(2, Priority::High)).await?;
                drop(node.send(node.node(), deposit(4, Priority::High)).await?);
                let mut following = tokio::task::JoinSet::new();
                if awaits {
                    ticket.await;
                } else {
                    following.spawn(ticket);
                }
                sleep(10 * MS).await;
                assert_eq!(*seen.lock().unwrap(), if awaits { 3 } else { 0 });
                Ok(())
            }
        });
        a.router().on_message(OTHER, send).unwrap();
        let outcome = within(&mut world, S, async { a.send(a.node(), Message::new(OTHER, "")).await.unwrap().await });
        assert_eq!(outcome, Outcome::Delivered { life: a.life() });
        world.run_until(S, |_| *balance.lock().unwrap() == 7).expect("the rest follows");
    }
}

#[test]
fn messages_that_one_handler_awaits_together_do_not_overlap() {
    let (mut world, [a, ..]) = world();
    let balance = keep_balance(&a);
    let send = message_fn(|context: Context, _| async move {
        let node = Cluster::of(&context).unwrap();
        let high = node.send(node.node(), deposit(1, Priority::High)).await?;
        let low = node.send(node.node(), deposit(2, Priority::Low)).await?;
        tokio::join!(high, low);
        Ok(())
    });
    a.router().on_message(OTHER, send).unwrap();
    within(&mut world, S, async { a.send(a.node(), Message::new(OTHER, "")).await.unwrap().await });
    assert_eq!(*balance.lock().unwrap(), 3);
}
