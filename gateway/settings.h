/* The daemon's settings that the gateway needs for its own responses: CORS, and the challenge of a 401. They are
 * fetched again when the daemon's change counter increases, and otherwise once a second. Any thread may call in. */
#ifndef COVEY_GATEWAY_SETTINGS_H
#define COVEY_GATEWAY_SETTINGS_H

#include "request.h"

struct gateway_settings {
    bool known; /* the daemon has answered; otherwise the rest is empty */
    char *origin, *methods, *headers;
    bool credentials;
    struct param *challenge;
    size_t challenge_count;

    atomic_int refs;
    uint64_t changes;
    int64_t until_ms;
    struct arena arena;
};

/* Sets r->settings. False: the daemon is asked and the connection is suspended; its handler runs again then. */
bool settings_ready(struct request *r);
void settings_unref(struct gateway_settings *settings); /* NULL is fine */
void settings_forget(void);

#endif
