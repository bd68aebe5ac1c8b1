// The simulated socket between an agent's link process and its supervisor. Messages that the link
// process wrote before it exited are still delivered. All other messages are lost when a side
// exits.
#ifndef NODELINK_TESTS_SIM_SOCKET_H
#define NODELINK_TESTS_SIM_SOCKET_H

#include <nodelink/v1/supervisor.pb-c.h>

void sim_sockets_free(void);
void sim_socket_opened(unsigned agent);     // the link process receives SUP_UP
void sim_socket_closed(unsigned agent);     // the link process receives SUP_DOWN
void sim_socket_link_gone(unsigned agent);  // the link process has exited
void sim_socket_to_link(unsigned agent, const Nodelink__V1__FromSupervisor *message);
void sim_socket_to_supervisor(unsigned agent, const Nodelink__V1__ToSupervisor *message);

// Delivers a message to the supervisor. Implemented in host.c.
void sim_supervisor_hears(unsigned agent, const Nodelink__V1__ToSupervisor *message);

#endif
