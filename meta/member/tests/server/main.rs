//! The port of a member from the outside: real members in this process, real sockets, real clients.

mod admin;
mod change;
mod codis;
mod discovery;
mod group;
mod link;
mod member;
mod moves;
mod page;
mod pages;
mod placement;
mod port;
mod shape;
mod streams;
