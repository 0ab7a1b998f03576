/* Rules of projects with restricted=true; PERMISSION_DENIED names what is forbidden. Pure; admission.h applies them. */
#ifndef COVEY_SERVER_SERVICES_INSTANCES_POLICY_RESTRICTED_H
#define COVEY_SERVER_SERVICES_INSTANCES_POLICY_RESTRICTED_H

#include "server/core/base/restrictions.h"
#include "server/model/instances/instance_type.h"

struct restricted_subject {
    const char *name, *project;
    bool profile;            /* else an instance, with its expanded settings */
    enum instance_type type; /* of an instance */
    const struct restrictions *rules;
};

/* Checks the keys and devices of `spec` that differ from `before` (NULL: all of them). */
int restricted_check(const struct restricted_subject *subject, const struct spec *before, const struct spec *spec,
                     struct error *err);
/* Rules that released versions did not have. Values that `accepted` has despite the `former` rules may stay. */
int restricted_check_new(const struct restricted_subject *subject, const struct restrictions *former,
                         const struct spec *accepted, const struct spec *spec, struct error *err);
/* Refuses protected volatile.* keys of `next` that differ from `now`. */
int restricted_check_volatile(const struct restricted_subject *subject, const struct settings *now,
                              const struct settings *next, struct error *err);
/* Makes the protected volatile.* keys of `next` those of `now`. */
void restricted_keep_volatile(const struct restricted_subject *subject, const struct settings *now,
                              struct settings *next, struct arena *arena);

#endif
