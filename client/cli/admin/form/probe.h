/* Checks that full-sized datagrams pass between the hosts' tunnel ports, before an overlay depends on that. All hosts
 * open their socket first and then run the probe at the same time. Main thread. */
#ifndef COVEY_CLI_FORM_PROBE_H
#define COVEY_CLI_FORM_PROBE_H

#include "addresses.h"
#include "form.h"

struct probe {
    int fd; /* -1 if it is closed */
    union ip_address own;
    bool listening; /* false if the port is in use, as on a member with an overlay; the host then only sends */
};

/* Opens the socket. A port of 0 leaves it closed, and the probe then does nothing. */
void probe_open(struct probe *probe, const char *member_address, unsigned port);
/* Sends to all other hosts and fails unless a datagram of each arrives. Closes the socket. */
int probe_run(struct probe *probe, const Covey__Internal__V1__FormationProbe *request, struct error *err);
void probe_close(struct probe *probe);

#endif
