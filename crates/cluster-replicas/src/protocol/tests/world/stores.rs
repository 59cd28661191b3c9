//! What each store does by itself: it announces, fetches, saves, copies and deletes.

use std::cell::RefCell;
use std::rc::Rc;

use cluster_sites::planted;

use super::{KEYS, MACHINES, S, World, machine_of};
use crate::protocol::fence::Fence;
use crate::protocol::layout::Layout;
use crate::protocol::record::Record;
use crate::protocol::tests::name;

/// One entry of a scan, for one disk.
type Entry = (usize, Fence, usize, u128);

impl World {
    pub(super) fn tick(&mut self, machine: usize) {
        if self.life(machine).is_none() {
            return;
        }
        self.announce(machine);
        if !self.is_faulty() || self.chance(self.odds.gossip) {
            let source = self.any_machine();
            if let Some(layout) = self.machines[source].process.as_ref().and_then(|process| process.known.clone()) {
                self.send(machine, move |world| world.learn(machine, &layout));
            }
        }
        self.save_news(machine);
        self.copy(machine);
        self.delete(machine);
        let process = self.process(machine);
        if let Some(proposal) = process.keeper.due_proposal(&process.notices)
            && self.chance(0.3)
        {
            self.propose(machine, proposal);
        }
    }

    /// Notices overtake each other, and outlive their process and their disk.
    fn announce(&mut self, machine: usize) {
        let notice = self.process(machine).keeper.notice(false);
        for hearer in 0..MACHINES {
            if self.chance(0.5) {
                self.send(machine, move |world| {
                    if let Some(process) = &mut world.machines[hearer].process {
                        process.notices.0.insert(name(machine), notice);
                    }
                });
            }
        }
    }

    pub(super) fn learn(&mut self, machine: usize, layout: &Layout) {
        let Some(process) = &mut self.machines[machine].process else { return };
        if layout.supersedes(process.known.as_ref()) {
            process.known = Some(layout.clone());
            self.save_news(machine);
        }
    }

    fn save_news(&mut self, machine: usize) {
        let process = self.process(machine);
        let record = process.keeper.record_with(process.known.as_ref());
        if !process.is_saving && record != *process.keeper.saved() {
            if planted!(UsesUnsavedLayout) {
                return process.keeper.handle_saved(record);
            }
            self.save(machine, record, |_| {});
        }
    }

    /// A write that fails may have changed the file all the same.
    pub(super) fn save(&mut self, machine: usize, record: Record, then: impl FnOnce(&mut Self) + 'static) {
        self.process(machine).is_saving = true;
        let delay = self.draws.below(if self.is_faulty() { self.odds.save_max } else { 10 });
        let end = move |world: &mut Self| {
            let has_failed = world.mishap(world.odds.loss / 4.0);
            world.process(machine).is_saving = false;
            if !has_failed || world.chance(0.5) {
                let saved = world.judge.saved.entry(record.disk).or_default();
                *saved = record.version().max(*saved);
                world.machines[machine].file = record.clone();
            }
            if !has_failed {
                world.process(machine).keeper.handle_saved(record);
                then(world);
            }
        };
        self.after(delay, self.within(machine, end));
    }

    fn copy(&mut self, machine: usize) {
        let process = self.process(machine);
        let due = process.keeper.due_copy().cloned();
        let Some(layout) = due.filter(|layout| process.scan != Some(layout.version())) else { return };
        process.scan = Some(layout.version());
        let mut entries = Vec::new();
        for key in (0..KEYS).filter(|key| self.machines[machine].data[*key] != 0) {
            for target in layout.copy_targets(self.machines[machine].file.disk, self.hashes[key]) {
                let fence = Fence::new(&layout, target.disk, self.hashes[key]);
                entries.push((machine_of(&target.name), fence, key, self.machines[machine].data[key]));
            }
        }
        self.send_entries(machine, layout.version(), Rc::new(RefCell::new(entries)));
    }

    /// Sends the entries again and again, until all are confirmed or the version has changed.
    fn send_entries(&mut self, machine: usize, version: u64, entries: Rc<RefCell<Vec<Entry>>>) {
        let keeper = &mut self.process(machine).keeper;
        if keeper.saved().version() > version {
            return;
        }
        if entries.borrow().is_empty() && keeper.saved().version() == version {
            keeper.handle_copied(version);
            return self.count("copies");
        }
        for entry @ (to, fence, key, bits) in entries.borrow().clone() {
            let entries = Rc::clone(&entries);
            self.request(to, fence, key, bits, move |_, _| entries.borrow_mut().retain(|other| *other != entry));
        }
        self.after(4 * S, self.within(machine, move |world| world.send_entries(machine, version, entries)));
    }

    fn delete(&mut self, machine: usize) {
        let Some(keys) = self.process(machine).keeper.begin_deletion() else { return };
        self.judge.note_deletion(self.machines[machine].file.disk);
        let delay = self.draws.below(if self.is_faulty() { self.odds.deletion_max } else { S });
        let end = move |world: &mut Self| {
            let has_succeeded = !world.mishap(0.1);
            for key in 0..KEYS {
                if keys.contains_hash(world.hashes[key]) && (has_succeeded || world.chance(0.5)) {
                    world.machines[machine].data[key] = 0;
                }
            }
            world.process(machine).keeper.handle_deletion_end(has_succeeded);
        };
        self.after(delay, self.within(machine, end));
    }
}
