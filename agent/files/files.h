// The subcommands `nodelink-agent receive` and `send`, which write and read the files of a copy on
// this host. Each runs as a separate process and uses blocking I/O.
#ifndef NODELINK_AGENT_FILES_FILES_H
#define NODELINK_AGENT_FILES_FILES_H

// receive [--many] [--preserve] [--mode OCTAL] [--owner USER[:GROUP]] [--key KEY] -- TARGET
int nl_files_receive(int argc, char **argv);
// send [--size] [--from PLACE] -- PATH...
int nl_files_send(int argc, char **argv);

#endif
