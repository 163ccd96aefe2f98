//! Random numbers. [`Random`] has a seed (SplitMix64, Steele, Lea and Flood 2014): a machine with the same seed makes
//! the same decisions. Never use it for secrets. [`entropy`] comes from the system.
//!
//! A simulation calls [`seed_thread`], and then `entropy` follows from that seed too.

use std::cell::RefCell;

thread_local! {
    /// The generator of a thread that runs a simulation.
    static SEEDED: RefCell<Option<Random>> = const { RefCell::new(None) };
}

/// Derives all randomness of this thread from `seed`.
pub fn seed_thread(seed: u64) {
    SEEDED.set(Some(Random::new(seed)));
}

/// Draws from this thread's generator. None outside of simulations.
pub fn seeded<T>(draw: impl FnOnce(&mut Random) -> T) -> Option<T> {
    SEEDED.with_borrow_mut(|seeded| seeded.as_mut().map(draw))
}

/// Sixteen bytes that nobody can guess.
pub fn entropy() -> [u8; 16] {
    seeded(Random::bytes).unwrap_or_else(|| {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the system has a source of randomness");
        bytes
    })
}

/// A generator of pseudo-random numbers.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// A generator that starts at `seed`.
    pub const fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The current state. Given to [`new`](Self::new), it continues the same sequence.
    pub const fn seed(&self) -> u64 {
        self.0
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.next_u64() % bound as u64) as usize
    }

    /// A random element of `items`, which must not be empty.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// Shuffles `items`.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.below(last + 1));
        }
    }

    /// Sixteen bytes, for a uuid.
    pub fn bytes(&mut self) -> [u8; 16] {
        (u128::from(self.next_u64()) << 64 | u128::from(self.next_u64())).to_be_bytes()
    }
}
