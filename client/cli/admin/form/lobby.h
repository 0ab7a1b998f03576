/* The first host's session service: it authenticates joining hosts and holds their sessions. Handlers run on gRPC's
 * workers; the functions here are for the main thread. A process has one lobby. */
#ifndef COVEY_CLI_FORM_LOBBY_H
#define COVEY_CLI_FORM_LOBBY_H

#include "session.h"

/* An authenticated host. */
struct guest {
    struct session *session;
    const FormFacts *facts; /* from its arrival; they live as long as the session */
    struct error result;    /* what it is told when the lobby closes, if the run as a whole has no error */
};

struct lobby {
    struct guest guests[FORM_HOSTS_MAX - 1];
    size_t count;
};

/* Starts the service. Call lobby_close() afterwards, also after an error. */
int lobby_open(const struct form *form, struct error *err);
/* Answers discovery queries and admits hosts, until the expected hosts are present or the user presses Enter. Later
 * hosts are refused. `members` holds the existing members by name. */
int lobby_gather(struct form *form, const json_t *members, struct lobby *lobby, struct error *err);
/* Ends every session with `outcome` if that is an error, and otherwise with its own result. Stops the service. */
void lobby_close(struct lobby *lobby, const struct error *outcome);

#endif
