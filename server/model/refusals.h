/* Actions as the remedies of an error; see proto/rpc/refusal.h for `fmt` and for the other remedies. Pure. */
#ifndef COVEY_SERVER_MODEL_REFUSALS_H
#define COVEY_SERVER_MODEL_REFUSALS_H

#include "proto/rpc/refusal.h"
#include "server/model/actions.h"

#define REMEDY(type, ...) (&(struct advised_action){ACTION_##type, __VA_ARGS__})

/* Advises an action: error_advise(err, REMEDY(CLUSTER_RESTORE, .member = name), "first run {}"). Returns the code. */
[[gnu::format(printf, 3, 4)]] int error_advise(struct error *err, const struct advised_action *action, const char *fmt,
                                               ...);
/* Names a member as the culprit. Returns the code. */
int error_blame_member(struct error *err, const char *member);

#endif
