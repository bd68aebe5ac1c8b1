// How a client addresses a unary call of ControlService to a node that it cannot reach.
#ifndef NODELINK_COMMON_PROTO_FORWARD_H
#define NODELINK_COMMON_PROTO_FORWARD_H

#define NL_METADATA_TO_NODE "nodelink-to-node"  // from clients: the ID of the node that must answer
// From the forwarding node, with its peer credential: the address of the client.
#define NL_METADATA_FORWARDED_FOR "nodelink-forwarded-for"

#endif
