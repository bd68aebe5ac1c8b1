// Overrides epoll_wait() to limit the events that libmicrohttpd handles at a time.
//
// MHD_run asks epoll again as long as the result fills its buffer. With a few hundred busy
// connections it never returns, and nothing else runs on the loop. With fewer events it returns,
// and handles the rest in its next run.
#ifndef NODELINK_COMMON_RPC_INTERPOSE_EPOLL_BATCH_H
#define NODELINK_COMMON_RPC_INTERPOSE_EPOLL_BATCH_H

// From now on, epoll_wait returns at most this many events to the calling thread. 0: no limit.
void nl_epoll_batch_limit(int events);

#endif
