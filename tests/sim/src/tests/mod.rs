//! Tests that run whole simulations. They are part of the library's test program, so that the
//! engine is compiled only once for the simulator.

mod accounts;
mod clusters;
mod disruptions;
mod moves;
mod mutants;
mod search;
mod seeds;
