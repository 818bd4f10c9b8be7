//! A small set of new units is placed whenever its conflicts allow that.

use model::{Change, ChangeSet};
use proptest::prelude::*;
use scheduler::{Planner, plan};
use test_cluster::TestCluster;

use crate::support::random::config;

const MACHINES: usize = 3;
const UNITS: usize = 8;

proptest! {
    #![proptest_config(config())]

    /// Each unit has a secret machine, and conflicts only with units of other machines.
    #[test]
    fn a_set_that_fits_is_placed(
        secret in prop::collection::vec(0..MACHINES, UNITS),
        conflicts in prop::collection::vec((0..UNITS, 0..UNITS), 10..50),
    ) {
        let mut test = TestCluster::default();
        for machine in 0..MACHINES {
            test.line(&format!("machine m{machine}"));
        }
        for unit in 0..UNITS {
            let others = conflicts
                .iter()
                .filter(|&&(one, other)| one == unit && secret[one] != secret[other]);
            let options = Vec::from_iter(others.map(|(_, it)| format!("Conflicts=u{it}.service")));
            test.line(&format!("unit u{unit}.service launched {}", options.join(" ")));
        }
        let planned = plan(&test.cluster, &test.context);
        prop_assert!(planned.pending.is_empty(), "{:?}", planned.pending);
        // the next plan would evict a unit that shares a machine with a conflicting one
        test.commit(&planned);
        prop_assert_eq!(plan(&test.cluster, &test.context).changes, vec![]);
    }

    /// The units come in batches, and many of them fit nowhere.
    #[test]
    fn the_search_moves_no_placed_unit_and_needs_no_cache(
        units in prop::collection::vec((prop::collection::vec(0..12, 0..8), 0..4), 12),
    ) {
        let (mut test, mut planner) = (TestCluster::default(), Planner::default());
        for machine in 0..MACHINES {
            test.line(&format!("machine m{machine}"));
        }
        test.changes = ChangeSet::All;
        for (unit, (conflicts, chance)) in units.iter().enumerate() {
            let options = Vec::from_iter(conflicts.iter().map(|it| format!("Conflicts=u{it}.service")));
            test.line(&format!("unit u{unit}.service launched {}", options.join(" ")));
            if *chance > 0 && unit + 1 < units.len() {
                continue;
            }
            let changes = std::mem::take(&mut test.changes);
            let planned = planner.plan(&test.cluster, &changes, &test.context);
            prop_assert_eq!(&planned, &plan(&test.cluster, &test.context));
            let is_move = |it: &Change| matches!(it, Change::Move { .. } | Change::Unassign { .. });
            prop_assert!(!planned.changes.iter().any(is_move), "{:?}", planned.changes);
            test.commit(&planned);
            prop_assert_eq!(plan(&test.cluster, &test.context).changes, vec![]);
        }
    }
}
