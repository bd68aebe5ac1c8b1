// Conventions of the runs of `nodelink agent upgrade`.
#ifndef NODELINK_COMMON_PROTO_UPGRADE_H
#define NODELINK_COMMON_PROTO_UPGRADE_H

// The label of their tasks. Its value is the start of the package's SHA-256 digest. From feature
// version 17 on, hosts that such a run cannot reach do not count toward its limit of failures.
#define NL_UPGRADE_LABEL "nodelink-upgrade"

// The target of their copy. The agent's systemd unit creates the parent directory, which only root
// can enter.
#define NL_UPGRADE_DIR "/var/lib/nodelink-agent/upgrade/"

#endif
