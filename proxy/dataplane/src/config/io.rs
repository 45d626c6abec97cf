//! The system interface that drives the proxy's sockets.

/// The system interface that drives the proxy's sockets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Io {
    /// io_uring if the machine allows it, else epoll.
    #[default]
    Auto,
    /// io_uring. The proxy does not start without it.
    Uring,
    /// Always epoll.
    Epoll,
}

codis_service::choices! {
    Io { Auto = "auto", Uring = "io_uring", Epoll = "epoll" }
    needs: "\"auto\", \"io_uring\" or \"epoll\"",
    unknown: |text| format!("\"{text}\" is neither \"auto\" nor \"io_uring\" nor \"epoll\""),
}
