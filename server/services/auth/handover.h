/* Secrets that move a browser login to another member when its own member is offline. A browser sends its cookie to one
 * host only, so its page needs something else to present there.
 *
 * A secret is "LOGIN.MEMBER.SIGNATURE", and is stored nowhere: the cluster's key signs the member and the digest of the
 * login's cookie. The handover replaces that cookie, so a secret works once and ends with its login. Any thread. */
#ifndef COVEY_SERVER_AUTH_HANDOVER_H
#define COVEY_SERVER_AUTH_HANDOVER_H

#include "proto/core/core.h"
#include "proto/core/error.h"

struct handover {
    const char *login; /* its ID */
    uint64_t member;   /* the member that serves the page */
    const char *signature;
};

/* `digest` is that of the login's cookie. *secret is in the arena. */
int handover_sign(const char *login, const char *digest, uint64_t member, char **secret, struct arena *arena,
                  struct error *err);
/* Returns false if the text has another form, such as that of a login link's secret. *out points into the arena. */
bool handover_parse(const char *secret, struct handover *out, struct arena *arena);
bool handover_is_authentic(const struct handover *handover, const char *digest, struct arena *arena);
/* FAILED_PRECONDITION while the member is online, so that a secret that has left the page is normally useless. */
int handover_check_member(const struct handover *handover, struct error *err);

#endif
