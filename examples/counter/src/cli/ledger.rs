//! Compares the values of one counter with what its only caller, which adds 1 at a time, was told before.

#[derive(Debug, Default)]
pub(super) struct Ledger {
    value: u64,
    /// Additions with an unknown outcome that have not shown up. Each may do so once.
    in_doubt: u64,
    pub(super) acknowledged: u64,
    pub(super) lost: u64,
    pub(super) applied_twice: u64,
}

impl Ledger {
    pub(super) const fn note_unknown(&mut self) {
        self.in_doubt += 1;
    }

    pub(super) fn note_acknowledged(&mut self, value: u64) {
        self.acknowledged += 1;
        self.value += 1;
        self.note_value(value);
    }

    pub(super) fn note_value(&mut self, value: u64) {
        let surplus = value.saturating_sub(self.value);
        let explained = surplus.min(self.in_doubt);
        self.in_doubt -= explained;
        self.applied_twice += surplus - explained;
        self.lost += self.value.saturating_sub(value);
        self.value = value;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is lost and applied twice, given the replies; 0 stands for an unknown outcome.
    fn check(replies: &[u64]) -> (u64, u64) {
        let mut ledger = Ledger::default();
        for reply in replies {
            if *reply == 0 { ledger.note_unknown() } else { ledger.note_acknowledged(*reply) }
        }
        (ledger.lost, ledger.applied_twice)
    }

    #[test]
    fn an_unknown_outcome_explains_one_step_and_no_loss() {
        assert_eq!(check(&[1, 0, 2, 4]), (0, 0));
        assert_eq!(check(&[1, 0, 3, 5]), (0, 1));
        assert_eq!(check(&[1, 2, 0, 1]), (2, 0));
    }
}
