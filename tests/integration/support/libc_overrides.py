"""The libc functions that the programs override."""

OVERRIDES = {"accept4", "bind", "close", "connect", "epoll_ctl", "epoll_wait", "recvmsg"}
