//! Callers with outdated layouts, and the handler of a store.

use std::cell::RefCell;
use std::rc::Rc;

use super::{KEYS, World, machine_of};
use crate::protocol::fence::Fence;
use crate::protocol::layout::{Access, Layout};

struct Call {
    layout: Layout,
    key: usize,
    /// 0 for a read.
    bit: u128,
    /// What was acknowledged when it began, and no reply has had.
    unseen: u128,
    missing: [usize; 2],
}

impl World {
    pub(super) fn call(&mut self) {
        self.judge_possible_reads();
        let lag = if self.is_faulty() { self.draws.below(self.odds.lag_max + 1) } else { 0 };
        let Some(layout) = self.judge.decided.iter().rev().take(lag as usize + 1).next_back().cloned() else { return };
        let key = self.draws.below(KEYS as u64) as usize;
        let access = if self.chance(0.75) { Access::Write } else { Access::Read };
        let bit = if access == Access::Write { 1 << self.judge.writes_begun[key].min(127) } else { 0 };
        self.judge.writes_begun[key] += u32::from(bit != 0);
        let mut route = layout.route(self.hashes[key], access);
        let unseen = self.judge.acknowledged[key];
        let call = Rc::new(RefCell::new(Call { layout: layout.clone(), key, bit, unseen, missing: route.needed }));
        self.draws.shuffle(&mut route.targets);
        let mut paused = 0;
        for (owner, counts_in) in route.targets {
            let (machine, fence) = (machine_of(&owner.name), Fence::new(&layout, owner.disk, self.hashes[key]));
            let call = Rc::clone(&call);
            let count = move |world: &mut Self, value| world.count_reply(&mut call.borrow_mut(), counts_in, value);
            self.after(paused, move |world| world.request(machine, fence, key, bit, count));
            paused += if self.is_faulty() { self.draws.below(self.odds.pause_max) } else { 0 };
        }
    }

    fn count_reply(&mut self, call: &mut Call, counts_in: [bool; 2], value: u128) {
        if call.missing == [0, 0] {
            return;
        }
        call.unseen &= !value;
        call.missing = [0, 1].map(|ring| call.missing[ring].saturating_sub(counts_in[ring].into()));
        if call.missing != [0, 0] {
            return;
        }
        if call.bit == 0 {
            self.count("reads");
            self.judge.note_read(&call.layout, call.unseen);
        } else {
            self.count("writes");
            self.judge.acknowledged[call.key] |= call.bit;
        }
        if self.judge.healed == Some(call.layout.version()) {
            self.judge.served.insert((call.key, call.bit == 0));
        }
    }

    /// Merges `bits` into a store's value. `confirmed` gets the result, if the store confirms it.
    pub(super) fn request(
        &mut self,
        machine: usize,
        fence: Fence,
        key: usize,
        bits: u128,
        confirmed: impl FnOnce(&mut Self, u128) + 'static,
    ) {
        let reply = move |world: &mut Self, value| {
            if world.process(machine).keeper.check_after(fence).is_ok() {
                world.send(machine, move |world| confirmed(world, value));
            }
        };
        let handle = move |world: &mut Self| {
            world.machines[machine].data[key] |= bits;
            let (value, delay) = (world.machines[machine].data[key], world.delay());
            world.after(delay, world.within(machine, move |world| reply(world, value)));
        };
        self.send(machine, move |world| {
            let process = world.machines[machine].process.as_ref();
            if process.is_some_and(|process| process.keeper.check_before(fence).is_ok()) {
                let delay = world.delay();
                world.after(delay, world.within(machine, handle));
            }
        });
    }
}
