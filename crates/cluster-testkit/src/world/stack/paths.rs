//! What can be done to the paths of a stack world.

use super::StackWorld;
use crate::net::{Effect, Group, LinkModel};
use crate::scenario::PathFault;

impl StackWorld {
    /// Delivers the packets that a node sent last once more, even if the process that sent them has ended.
    pub fn echo(&mut self, i: usize) {
        self.note(&format!("echo of {i}"));
        // Sending needs the world's clock.
        let _entered = self.runtime.enter();
        self.net.echo(i);
    }

    /// Changes the address that others see a node send from; see [`Act::Rebind`](crate::Act::Rebind).
    pub fn rebind(&mut self, i: usize) {
        self.note(&format!("rebind {i}"));
        if let Some(addr) = self.own_addr(i) {
            self.net.rebind(addr);
        }
    }

    /// A NAT forgets the links to a node: its answers come from another port, until the peer dials it again.
    pub fn forget_flows(&mut self, i: usize) {
        self.note(&format!("forget the flows of {i}"));
        if let Some(addr) = self.own_addr(i) {
            self.net.forget_flows(addr);
        }
    }

    /// Cuts every path between the two groups, in both directions.
    pub fn partition(&mut self, left: &[usize], right: &[usize]) {
        self.cut_one_way(left, right);
        self.cut_one_way(right, left);
    }

    /// Cuts every path from `from` to `to`. The opposite direction stays open.
    pub fn cut_one_way(&mut self, from: &[usize], to: &[usize]) {
        self.note(&format!("cut {from:?} -> {to:?}"));
        self.net.cut_one_way(Group::of(from.iter().copied()), Group::of(to.iter().copied())).keep();
    }

    /// Adds a fault to the paths from `from` to `to`. It lasts until [`mend`](Self::mend) is called with the same `id`.
    pub fn fault(&mut self, id: u32, from: &[usize], to: &[usize], fault: &PathFault) {
        self.note(&format!("fault {id}: {fault:?} {from:?} -> {to:?}"));
        let (from, to) = (Group::of(from.iter().copied()), Group::of(to.iter().copied()));
        self.faults.entry(id).or_default().push(self.net.rule(from, to, Effect::from(fault)));
    }

    /// Removes the faults with this `id`.
    pub fn mend(&mut self, id: u32) {
        self.note(&format!("mend {id}"));
        let _entered = self.runtime.enter();
        self.faults.remove(&id);
    }

    /// Removes every cut and fault.
    pub fn heal(&mut self) {
        self.note("heal");
        let _entered = self.runtime.enter();
        self.faults.clear();
        self.net.heal();
    }

    /// Applies `model` to all paths.
    pub fn set_link(&mut self, model: LinkModel) {
        self.note(&format!("links {model:?}"));
        self.net.set_model(model);
    }
}
