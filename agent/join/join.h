// `nodelink-agent join`, `renew` and `leave`: add this host to a cluster, renew its certificate,
// and remove it. These subcommands block and do not need a running agent.
#ifndef NODELINK_AGENT_JOIN_JOIN_H
#define NODELINK_AGENT_JOIN_JOIN_H

// argv starts with "join", "renew" or "leave". Each returns an exit code.
int nl_join_main(int argc, char **argv);
int nl_renew_main(int argc, char **argv);
int nl_leave_main(int argc, char **argv);
// For the link process: renews the certificate and CA of the profile in NL_LINK_RENEWAL_FILE, if
// that is due. The exit codes are those of `renew --if-due`.
int nl_renew_proven_main(const char *state_dir);

#endif
