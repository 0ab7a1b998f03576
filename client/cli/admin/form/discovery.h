/* Finds the first host on the local network by multicast. Answers are not authenticated: they only suggest where to
 * connect. Main thread. */
#ifndef COVEY_CLI_FORM_DISCOVERY_H
#define COVEY_CLI_FORM_DISCOVERY_H

#include "addresses.h"
#include "form.h"

enum {
    DISCOVERY_FAMILIES = 2,
    DISCOVERY_ANSWERS_MAX = 16, /* for one query; the next query may bring others */
};

struct discovery_answer {
    union ip_address address; /* with the port of the session service */
    char run_id[FORM_ID_SIZE];
    char name[FORM_NAME_MAX + 1];
};

/* Opens one socket for each address family and joins the group on every interface. A family that cannot be used gets
 * -1. Returns whether any interface receives queries. */
bool discovery_listen(int fds[DISCOVERY_FAMILIES]);
/* Reads one datagram, and answers it if it is a query. */
void discovery_answer(int fd, const char *run_id, const char *name);
void discovery_close(int fds[DISCOVERY_FAMILIES]);

/* Parses an answer's text. answer->address must be the sender's, and gets the announced port. */
bool discovery_parse_answer(const char *text, struct discovery_answer *answer);
/* Sends a query on every interface and waits up to `wait_ms` for answers. Returns their number, one for each run. */
size_t discovery_query(int64_t wait_ms, struct discovery_answer answers[DISCOVERY_ANSWERS_MAX]);

#endif
