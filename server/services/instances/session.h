/* What commands and consoles have in common: sessions on the instance's member, with streams that clients open by a secret. */
#ifndef COVEY_SERVER_INSTANCES_SESSION_H
#define COVEY_SERVER_INSTANCES_SESSION_H

#include "instance.h"

/* One secret for each stream: "0" and "control" of a terminal, else "1" and "2" too. */
void session_secrets(struct settings *out, bool terminal, struct arena *arena);
json_t *session_fds(const struct settings *secrets); /* as the operation's metadata shows them; the caller's */
/* FAILED_PRECONDITION unless the instance runs. */
int session_check_running(const struct instance *instance, const Covey__Internal__V1__InstanceSpec *spec,
                          struct arena *arena, struct error *err);
/* The operation's cancellation ends its session on that member. */
void session_follow(struct op *op, uint64_t member);

#endif
