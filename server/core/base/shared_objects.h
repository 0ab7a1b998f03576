/* A project without one of the features for images, profiles and volumes uses those of the project `default`. They are
 * read-only for its restricted clients, unless these are also operators of `default`. */
#ifndef COVEY_SERVER_CORE_BASE_SHARED_OBJECTS_H
#define COVEY_SERVER_CORE_BASE_SHARED_OBJECTS_H

#include "daemon.h"

struct shared_kind {
    const char *feature, *plural;
};
extern const struct shared_kind shared_images, shared_profiles, shared_volumes;

/* Whether the caller may change the objects of `default`. Pure. */
bool shared_objects_are_writable(const struct caller *caller);
/* Sets PERMISSION_DENIED. */
int shared_objects_refuse(const struct shared_kind *kind, const char *project, struct error *err);
/* Refuses a caller who may not change the objects that the project uses. Inside a transaction. */
int shared_objects_check_writer(struct sql *sql, const struct caller *caller, const struct shared_kind *kind,
                                const char *project, struct error *err);

#endif
