//! Tests of the search for inputs that need much memory.

use crate::Search;

#[test]
fn large_inputs_keep_the_bounds_and_replay_exactly() {
    let [first, second] = [(); 2].map(|()| {
        let mut search = Search::default();
        // Together, these inputs need memory of every owner.
        for seed in [23, 32, 72, 195, 366] {
            assert_eq!(search.try_input(seed), Ok(()));
        }
        search.to_string()
    });
    assert_eq!(first, second);
    assert!(!first.contains("nothing held"), "{first}");
}
