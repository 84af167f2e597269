//! Reverts of all machines, each followed by `mailrook recover`.

use chrono::Utc;

use super::{Site, settings::expect_settings};

const ADVICE: &str = "`mailrook recover --key backup.key`";

impl Site {
    pub(super) fn revert_to_one_moment(&mut self) {
        let (all, saved) = (self.members.clone(), self.change());
        self.machines.save(&all, &all);
        let kept = self.sent.len();
        self.change_and_back_up();
        let reverted = Utc::now();
        self.machines.revert(&all);
        self.machines.until_connected(&all);
        // This mail arrives before the new timeline begins.
        self.append();
        self.node().until_status("Mail that it lost is still in the backup");
        self.snapshot();
        self.unrestorable.push(reverted..Utc::now());
        self.restore_lost(kept, reverted);
        expect_settings(self.node(), &saved);
    }

    pub(super) fn revert_to_different_moments(&mut self) {
        let all = self.members.clone();
        for at in [all[2], all[0], all[1]] {
            self.append();
            self.machines.save(&[at], &all);
        }
        let latest = self.change_and_back_up();
        self.machines.revert(&all);
        for at in &all {
            self.machines.nodes[*at].until_status(ADVICE);
        }
        self.run_recover();
        self.machines.until_connected(&all);
        self.until_replicated();
        self.append();
        expect_settings(self.node(), &latest);
        self.snapshot();
    }
}
