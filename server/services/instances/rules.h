/* Pure rules: names, and what starts with its member. Configuration and devices: settings.h. */
#ifndef COVEY_SERVER_INSTANCES_RULES_H
#define COVEY_SERVER_INSTANCES_RULES_H

#include "proto/core/error.h"

int instance_name_check(const char *name, struct error *err); /* spec/api.md 7.3 */
/* Profiles, pools: not empty, no "/", not "." or "..", at most 128 bytes. */
int object_name_check(const char *what, const char *name, struct error *err);

struct autostart_facts {               /* of a stopped instance, when its member's daemon starts */
    const char *autostart;             /* boot.autostart; NULL: not set */
    const char *origin, *location;     /* where an evacuation has found it, NULL: none; where it is */
    bool ran;                          /* by its record, and no user's stop has reached it since */
    bool started_here;                 /* on this member, at some time */
    bool halted;                       /* as its host knows: nobody had asked it to end */
};
bool autostart_wanted(const struct autostart_facts *facts);

bool config_is_mac_key(const char *key); /* volatile.NAME.hwaddr */

#endif
