//! What an agent remembers of the fleet's past: the signed [`audit`] log, and the outcomes of [`rollouts`].

pub mod audit;
pub mod rollouts;
