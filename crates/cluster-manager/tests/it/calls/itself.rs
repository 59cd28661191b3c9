//! A call to the node itself behaves like one to another member.

use cluster_manager::pool::peer::NotSent;
use cluster_manager::{Context, Headers, Message, OrderKey, Outcome, Request, message_fn, request_fn, stream_fn};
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
            let ends = Some(Instant::now() + week);
            let mut stream = a.open_stream_with(to.node(), WORK, Headers::new(), ends, S).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), 7);
            assert_eq!(a.request(to.node(), WORK, "", week).await.unwrap().body[..], [7]);
        });
    }
}
