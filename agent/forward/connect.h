// `nodelink-agent connect TARGET [multiplex]` relays forwarded connections between its standard
// streams and TARGET. See common/proto/streams.h.
#ifndef NODELINK_AGENT_FORWARD_CONNECT_H
#define NODELINK_AGENT_FORWARD_CONNECT_H

// Returns 0 after both directions have ended normally.
int nl_connect_main(int argc, char **argv);

#endif
