/* What service.c shares with update.c. */
#ifndef COVEY_SERVER_SERVICES_PROFILES_PROFILE_H
#define COVEY_SERVER_SERVICES_PROFILES_PROFILE_H

#include "covey/v1/profile.rpc.h"
#include "server/core/base/settings.h"

/* Finds the profile that this name means in the project. Inside a transaction. */
int profile__find(struct sql *sql, const char *project, const char *name, int64_t *id, struct error *err);
/* Gives a profile that has its description these settings, and its ETag. */
void profile__show_settings(Covey__V1__Profile *profile, const struct spec *settings, struct arena *arena);
/* Emits a lifecycle event. `context` is JSON, or NULL. */
void profile__emit(struct rpc_call *call, const char *action, const char *project, const char *name,
                   const char *context);

Api_Profiles_UpdateProfile profile__update;

#endif
