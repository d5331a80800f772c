//! What a worker does besides serving requests.

mod catalog;
